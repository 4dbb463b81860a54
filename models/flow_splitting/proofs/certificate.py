"""Certificates: a lower-bound proof for each step, or a flow that has no path.

The `value` of a proof is a lower bound on the time of its step under any allowed routing.
Verification recomputes it from the instance and the proof's other fields.
`docs/problems/flow_splitting.md` gives the main arguments.
"""

from typing import Annotated, Literal

from pydantic import Field

from planner.models.base.arrays import Floats, FloatTable, Integers
from planner.models.base.artefacts import Certificate
from planner.models.base.record import Record


class DegreeProof(Record):
    """No NIC, leaf or pair of leaves can exceed the total capacity of its links."""

    proof: Literal["degree"] = "degree"
    value: float


class CountingProof(Record):
    """A counting bound for unsplittable flows.

    In time T, a link of rate c carries at most floor(T c / f) flows of size f.
    """

    proof: Literal["counting"] = "counting"
    value: float


class MetricProof(Record):
    """Lengths of uplinks and downlinks (dual variables of the flow LP).

    Any non-negative lengths give a bound. With d_f the length of the shortest path of flow f, and
    l_e that of link e, the time is at least sum_f (size_f d_f) / sum_e (rate_e l_e).

    Leaves and spines of one class share a length, which keeps the proof small on symmetric fabrics.
    """

    proof: Literal["metric"] = "metric"
    value: float
    leaf_class: Integers
    """Class of each leaf."""
    spine_class: Integers
    """Class of each spine."""
    up: FloatTable
    """Length of an uplink, by leaf class and spine class."""
    down: FloatTable
    """Length of a downlink, by leaf class and spine class."""


class ArcMetricProof(Record):
    """The bound of `MetricProof`, with a separate length for each link and direction.

    It serves graphs, fat-trees and fabrics with several planes.
    """

    proof: Literal["arc_metric"] = "arc_metric"
    value: float
    length: Floats


class EnumerationProof(Record):
    """Every assignment of unsplittable or equally split flows was enumerated.

    Verification repeats this.
    """

    proof: Literal["enumeration"] = "enumeration"
    value: float


class BudgetProof(Record):
    """Any plan faster than `value` has more subflows than the instance's `limits` allow."""

    proof: Literal["budget"] = "budget"
    value: float


class RuledCutProof(Record):
    """No leaf or pod can exceed the capacity that `constraints` leave to its flows."""

    proof: Literal["ruled_cut"] = "ruled_cut"
    value: float
    by_phase: bool = False
    """Whether it adds up such bounds over the phases of a job."""


StepProof = Annotated[
    DegreeProof
    | CountingProof
    | MetricProof
    | ArcMetricProof
    | EnumerationProof
    | BudgetProof
    | RuledCutProof,
    Field(discriminator="proof"),
]


class BoundsCertificate(Certificate):
    """A lower bound on the objective, and possibly one on the number of subflows."""

    kind: Literal["bounds"] = "bounds"
    value: float
    """Lower bound on the objective: the bounds of the steps, weighted by their repeats."""
    steps: tuple[StepProof, ...]
    parts: int | None = None
    """Lower bound on the number of subflows of any plan whose objective is at most `parts_at`."""
    parts_at: float | None = None


class UnreachableCertificate(Certificate):
    """A flow whose target is unreachable from its source, which proves infeasibility."""

    kind: Literal["unreachable"] = "unreachable"
    step: int
    flow: int
    """Index of the flow in that step. An all-to-all orders its flows by source, then by target."""


CERTIFICATES = (BoundsCertificate, UnreachableCertificate)
