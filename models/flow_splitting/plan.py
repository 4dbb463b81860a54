"""Plan representations: the subflows of each flow and their paths, listed or in compact form.

Leaf-spine fabrics have the kinds `explicit`, `aggregated` and `rule`; fat-trees and planes have
`tiered`. Graphs have `explicit_paths` and `aggregated_arcs`, or `paths_by_step` for several steps.
Each step numbers its flows from 0. Traffic within one leaf takes no path and is omitted.

A multi-plane fabric consists of parallel copies (planes) of the network, each with a port of every
NIC. Its lanes are the planes.
"""

from typing import Literal, TypeGuard

import numpy as np
from pydantic import Field

from planner.models.base.arrays import BoolArray, Floats, Integers
from planner.models.base.artefacts import Plan
from planner.models.base.record import Count, Record

NO_LANES = np.zeros(0, dtype=np.int64)
LEFT_TO_ECMP, ECMP_NAME = -1, "ECMP"
"""Stands for the spine of a flow that is left to ECMP: as a number in plans, as text in tables."""
MAX_QUEUE_PAIRS = 128
"""The most queue pairs that NCCL opens for one connection."""


class ExplicitPlan(Plan):
    """Flow, size and spine of every subflow. Each column has one entry per subflow."""

    kind: Literal["explicit"] = "explicit"
    step: Integers
    """Which step of the workload."""
    flow: Integers
    """Which flow of that step."""
    spine: Integers
    size: Floats
    """Size of the subflow, in bytes (or the normalised unit)."""
    up_lane: Integers = Field(default=NO_LANES, validate_default=True)
    """Which of the parallel links from the leaf to the spine; empty where there are none."""
    down_lane: Integers = Field(default=NO_LANES, validate_default=True)
    """Which of the parallel links from the spine to the leaf; empty where there are none."""
    hashed: bool = Field(default=False, exclude_if=lambda is_hashed: not is_hashed)
    """Whether it is a sample of ECMP, in which subflows of one flow may share a path."""
    queue_pairs: int = Field(
        default=0, ge=0, le=MAX_QUEUE_PAIRS, exclude_if=lambda count: not count
    )
    """Queue pairs of each flow that is left to ECMP (`NCCL_IB_QPS_PER_CONNECTION`); 0 if the plan
    leaves none to it. These are the flows with the spine -1, and those pinned to a failed link."""


class TieredPlan(ExplicitPlan):
    """Every subflow on a fat-tree or multi-plane fabric.

    If a path uses no spine or no core switch, that column holds 0. With planes, the lane is the
    plane, and flows within a leaf are listed too because they choose a port.
    """

    kind: Literal["tiered"] = "tiered"  # type: ignore[assignment]
    core: Integers
    """Which of the core switches of the spine. With n `core_parallel_links`, it is
    (switch * n + lane up) * n + lane down."""


class AggregatedPlan(Plan):
    """Amounts per pair of leaves and spine, one entry per (step, source, target, spine).

    The flows of a pair are concatenated in order and split at the boundaries between these amounts,
    in the order of the entries (McNaughton's wrap-around rule). Parallel links share the amount of
    their spine in proportion to their rates.
    """

    kind: Literal["aggregated"] = "aggregated"
    step: Integers
    source: Integers
    """Leaf the traffic comes from."""
    target: Integers
    """Leaf the traffic goes to."""
    spine: Integers
    size: Floats
    """Amount, in bytes (or the normalised unit)."""


class Rule(Record):
    """How one step chooses the spine of each flow.

    The rule uses s spines. `local`: nothing crosses the fabric. `source_index`: the spine is the
    index of the sending host on its leaf, mod s. `target_index`: the same with the receiving host
    (destination-mod-k). `rotation`: the L leaves in use are numbered from 0, and each sends n flows
    to each other one. Flow number t from leaf i to leaf j takes spine
    (t + n ((j - i) mod L)) mod s.
    """

    rule: Literal["local", "rotation", "source_index", "target_index"]
    spines: Count | None = None
    """The number of spines that the rule uses, s."""


class RulePlan(Plan):
    """One routing rule per step; flows are not split."""

    kind: Literal["rule"] = "rule"
    rules: tuple[Rule, ...]


class ExplicitPathsPlan(Plan):
    """Every subflow with its path through a graph; the paths are concatenated lists of arcs."""

    kind: Literal["explicit_paths"] = "explicit_paths"
    flow: Integers
    size: Floats
    path_start: Integers
    """Index in `arcs` at which each subflow's path begins, plus one final entry for the end."""
    arcs: Integers
    hashed: bool = Field(default=False, exclude_if=lambda is_hashed: not is_hashed)
    """Whether it is a sample of ECMP, in which subflows of one flow may share a path."""


class AggregatedArcsPlan(Plan):
    """Traffic of each source node on each arc, summed over targets."""

    kind: Literal["aggregated_arcs"] = "aggregated_arcs"
    source: Integers
    arc: Integers
    size: Floats


class PathsByStepPlan(ExplicitPathsPlan):
    """Every subflow with its path through a graph with hosts, for a workload of several steps."""

    kind: Literal["paths_by_step"] = "paths_by_step"  # type: ignore[assignment]
    step: Integers
    """Which step of the workload."""


GraphPlan = ExplicitPathsPlan | AggregatedArcsPlan
FlowPlan = ExplicitPlan | AggregatedPlan | RulePlan | ExplicitPathsPlan | AggregatedArcsPlan
PLANS = (
    ExplicitPlan,
    AggregatedPlan,
    RulePlan,
    ExplicitPathsPlan,
    AggregatedArcsPlan,
    TieredPlan,
    PathsByStepPlan,
)


def uses_ecmp(plan: object) -> TypeGuard[ExplicitPlan]:
    """Return whether a plan may leave flows to ECMP, so that its time is a mean over hashes."""
    return isinstance(plan, ExplicitPlan) and plan.queue_pairs > 0


def pinned_part(plan: ExplicitPlan) -> ExplicitPlan:
    """Return the plan without the flows that it leaves to ECMP."""
    pinned = with_selected_rows(plan, plan.spine != LEFT_TO_ECMP)
    return pinned.model_copy(update={"queue_pairs": 0, "hashed": False})


def with_selected_rows[PlanT: ExplicitPlan](plan: PlanT, is_selected: BoolArray) -> PlanT:
    """Return the plan with only some of its subflows."""
    # The columns of lanes are empty on a fabric without parallel links.
    columns = {
        name: column[is_selected]
        for name, column in plan
        if isinstance(column, np.ndarray) and len(column)
    }
    return plan.model_copy(update=columns)
