"""Link loads, subflow counts and violations of aggregated plans.

Such a plan gives the traffic of each pair of leaves on each spine. Its subflows follow from
McNaughton's wrap-around rule (`plans/wrap_around.py`). A pair is numbered
source * leaves + target.
"""

from collections.abc import Iterator

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.evaluation import Violation
from planner.models.base.grouping import least_by, sum_by
from planner.models.flow_splitting.evaluation.labels import name_each
from planner.models.flow_splitting.evaluation.loads import busiest_link, shared_loads
from planner.models.flow_splitting.evaluation.outcome import (
    DEMAND_TOLERANCE,
    EvaluationContext,
    StepOutcome,
    rounding_error,
)
from planner.models.flow_splitting.evaluation.subflows import EQUAL_SIZE_TOLERANCE, SubflowCounts
from planner.models.flow_splitting.network.traffic import AllPairs, Traffic, leaf_demand
from planner.models.flow_splitting.plan import AggregatedPlan
from planner.models.flow_splitting.plans.wrap_around import (
    Cuts,
    Entries,
    cuts_of,
    flow_intervals,
    with_lanes,
)

VIOLATIONS = {
    "flow-unserved": (
        "Some or all of a flow is not sent; the amount is the shortfall.",
        "0.5 MB of 1 MB planned",
    ),
    "flow-overserved": (
        "More is sent than the flow's size; the amount is the surplus.",
        "a flow sent twice",
    ),
    "flow-split": (
        "A flow is split despite `splitting: whole`.",
        "two spines for one flow",
    ),
    "parts-unequal": ("Subflows differ in size despite `splitting: equal`.", "0.4 MB and 0.6 MB"),
    "part-not-positive": ("A subflow has zero or negative size.", "`size: 0`"),
    "part-repeated": ("Two subflows of one flow take the same path.", "the same spine twice"),
    "unknown-flow": ("The plan names a flow that the step does not have.", "`flow: -1`"),
    "unknown-spine": ("The plan names a spine that the fabric does not have.", "`spine: 16` of 16"),
}


def evaluate_aggregated(
    context: EvaluationContext, plan: AggregatedPlan, step: int, rows: IntArray
) -> StepOutcome:
    """Evaluate one step, whose entries are the given `rows` of the plan."""
    fabric = context.fabric
    demand = leaf_demand(context.steps[step].traffic, fabric.leaves).ravel()
    entries, violations = _sorted_entries(context, plan, step, rows, demand)
    violations += _service_violations(context, step, entries, demand)
    source, target = np.divmod(entries.pair, fabric.leaves)
    up, down = (
        sum_by(leaf * fabric.spines + entries.spine, entries.size, fabric.leaves, fabric.spines)
        for leaf in (source, target)
    )
    violations += context.absent_violations(up, down)
    parts, split_violations = _count_subflows(context, step, entries)
    busiest = busiest_link(fabric, shared_loads(fabric, up, down), context.labels)
    return StepOutcome(busiest, parts, (*violations, *split_violations))


def _sorted_entries(
    context: EvaluationContext, plan: AggregatedPlan, step: int, rows: IntArray, demand: FloatArray
) -> tuple[Entries, list[Violation]]:
    """Return the valid entries of a step, sorted by pair, and the violations of the others."""
    fabric, leaves = context.fabric, context.fabric.leaves
    source, target = plan.source[rows], plan.target[rows]
    spine, size = plan.spine[rows], plan.size[rows]
    inside = (source >= 0) & (source < leaves) & (target >= 0) & (target < leaves)
    pair = np.where(inside, source * leaves + target, 0)
    has_demand = inside & (demand[pair] > 0)
    known = (spine >= 0) & (spine < fabric.spines)
    positive = size > 0
    violations: list[Violation] = []
    for is_valid, code, column in (
        (has_demand, "unknown-flow", "source"),
        (known, "unknown-spine", "spine"),
        (positive, "part-not-positive", "size"),
    ):
        violations += _bad_entries(context, step, rows[~is_valid], code, column)
    keep = np.flatnonzero(has_demand & known & positive)
    keep = keep[np.argsort(pair[keep], kind="stable")]
    path = pair[keep] * fabric.spines + spine[keep]
    order = np.argsort(path, kind="stable")
    repeated = order[1:][path[order[1:]] == path[order[:-1]]]
    violations += _bad_entries(context, step, rows[keep[repeated]], "part-repeated", "spine")
    lane = np.zeros(len(keep), dtype=np.int64)
    return Entries(pair[keep], spine[keep], size[keep], lane, lane), violations


def _bad_entries(
    context: EvaluationContext, step: int, rows: IntArray, code: str, column: str
) -> Iterator[Violation]:
    label = context.labels.step(step)
    return name_each(code, f"plan.{column}", rows, lambda row: f"{label}, entry {row} of the plan")


def _service_violations(
    context: EvaluationContext, step: int, entries: Entries, demand: FloatArray
) -> Iterator[Violation]:
    """Yield the pairs whose planned traffic differs from their demand."""
    leaves, pairs = context.fabric.leaves, len(demand)
    served = sum_by(entries.pair, entries.size, pairs)
    terms, smallest = _flows_by_pair(context.steps[step].traffic, leaves)
    terms += np.bincount(entries.pair, minlength=pairs)
    # The tolerance follows the smallest flow, so that large flows cannot hide its loss.
    allowed = np.minimum(
        DEMAND_TOLERANCE * smallest + rounding_error(demand, terms), DEMAND_TOLERANCE * demand
    )
    for code, excess in (("flow-unserved", demand - served), ("flow-overserved", served - demand)):
        offending = np.flatnonzero(excess > allowed)
        yield from name_each(
            code,
            "workload",
            offending,
            lambda pair: context.labels.pair(step, *divmod(pair, leaves)),
            excess[offending],
            context.unit,
        )


def _flows_by_pair(traffic: Traffic, leaves: int) -> tuple[IntArray, FloatArray]:
    """Return the number of terms in each pair's demand, and the size of its smallest flow."""
    if isinstance(traffic, AllPairs):
        # Their demand is a product, which rounds once.
        return np.ones(leaves**2, dtype=np.int64), np.full(leaves**2, traffic.size)
    pair = traffic.source * leaves + traffic.target
    return np.bincount(pair, minlength=leaves**2), least_by(pair, traffic.size, leaves**2)


def _count_subflows(
    context: EvaluationContext, step: int, entries: Entries
) -> tuple[SubflowCounts, list[Violation]]:
    """Return the subflow counts under the wrap-around rule, and any forbidden splits."""
    traffic, leaves = context.steps[step].traffic, context.fabric.leaves
    cuts = cuts_of(traffic, with_lanes(context.fabric, entries), leaves)
    first = np.flatnonzero(_starts(cuts.pair, cuts.flow))
    counts = np.diff(first, append=len(cuts.pair))
    flows = len(traffic)
    most = 1 + int(counts.max(initial=0)) if flows else 0
    subflows = SubflowCounts(total=flows + len(cuts.pair), split=len(first), most=most)
    if context.splitting == "free" or not len(first):
        return subflows, []
    return subflows, _split_violations(context, step, cuts, first, counts)


def _starts(pair: IntArray, flow: IntArray) -> NDArray[np.bool_]:
    """Return where a new flow begins in cuts that are sorted by flow."""
    if not len(pair):
        return np.zeros(0, dtype=np.bool_)
    changes = (pair[1:] != pair[:-1]) | (flow[1:] != flow[:-1])
    return np.concatenate([[True], changes])


def _split_violations(
    context: EvaluationContext, step: int, cuts: Cuts, first: IntArray, counts: IntArray
) -> list[Violation]:
    """Return forbidden splits; each split flow has `counts` cuts, from index `first` on."""
    traffic, leaves = context.steps[step].traffic, context.fabric.leaves
    group = np.repeat(np.arange(len(first)), counts)
    rank = np.arange(len(cuts.pair)) - first[group] + 1
    pieces = counts[group] + 1
    # With p equal subflows, cut k lies at the fraction k / p of the flow.
    uneven = np.unique(group[np.abs(cuts.share * pieces - rank) > EQUAL_SIZE_TOLERANCE * pieces])
    if not isinstance(traffic, AllPairs):
        order, intervals = flow_intervals(traffic, leaves)
        flow = order[np.searchsorted(intervals.pair, cuts.pair[first]) + cuts.flow[first]]
        return context.split_violations(step, flow, flow[uneven])
    code, offending = (
        ("flow-split", first) if context.splitting == "whole" else ("parts-unequal", first[uneven])
    )

    def where(cut: int) -> str:
        pair = context.labels.pair(step, *divmod(int(cuts.pair[cut]), leaves))
        return f"{pair}, flow {cuts.flow[cut]} of the pair"

    return list(name_each(code, "workload.splitting", offending, where))
