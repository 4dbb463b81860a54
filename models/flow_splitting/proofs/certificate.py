"""Certificates: a lower-bound proof for each step, or a flow that has no path.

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

    Any non-negative lengths give a bound. Leaves and spines of one class share a length, which
    keeps the proof small on symmetric fabrics.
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
    """One length per arc of a graph, or per link and direction of a fat-tree or of planes."""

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
    """Any faster plan has more subflows than `limits` allow."""

    proof: Literal["budget"] = "budget"
    value: float


StepProof = Annotated[
    DegreeProof | CountingProof | MetricProof | ArcMetricProof | EnumerationProof | BudgetProof,
    Field(discriminator="proof"),
]


class BoundsCertificate(Certificate):
    """Lower bounds on the objective and on the subflows of plans that reach it."""

    kind: Literal["bounds"] = "bounds"
    value: float
    """Lower bound on the objective: the bounds of the steps, weighted by their repeats."""
    steps: tuple[StepProof, ...]
    parts: int | None = None
    """Lower bound on the subflows of any plan whose objective is at most `parts_at`."""
    parts_at: float | None = None


class UnreachableCertificate(Certificate):
    """A flow whose target is unreachable from its source, which proves infeasibility."""

    kind: Literal["unreachable"] = "unreachable"
    step: int
    flow: int
    """A flow of that step, numbered as in `Flows` or `AllPairs`."""


CERTIFICATES = (BoundsCertificate, UnreachableCertificate)
