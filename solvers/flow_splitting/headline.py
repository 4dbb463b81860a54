"""The headline: how flows are pinned or split, against the fabric's tables or ECMP."""

from planner.models.base.readable import counted
from planner.models.flow_splitting.caveats import FULL, share_words
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.plan import FlowPlan
from planner.solvers.flow_splitting.baselines import tables
from planner.solvers.flow_splitting.baselines.ecmp import DRAWS, is_hashed
from planner.solvers.headline import LOWER, Baseline, Headline, Outcome

MOST_HASHES = 2_000_000
"""Flows, or links if those are more, that all samples of ECMP hash together."""
FEWEST_SAMPLES = 20
"""With fewer the mean of ECMP says too little."""
TIERED_SAMPLES = 100
"""Samples of all steps together on fat-trees, planes and graphs; each is routed by itself."""
MOST_NODES = 150
MOST_PATHS = 500
"""Of a graph: nodes for ECMP, and demands for routing one after another."""


def headline(instance: FlowSplitting, plan: FlowPlan, outcome: Outcome) -> Headline:
    """Return the routing, and say so if it overloads the network."""
    flows = sum(len(step.traffic) for step in instance.view.steps)
    if not is_hashed(instance.view):
        return _on_graph(instance, flows, outcome)
    split = outcome.metrics["split_flows"]
    if outcome.method == "ecmp":
        decision = f"Hash {counted(flows, 'flow')} with ECMP (one random sample)"
    elif outcome.method == "tables":
        decision = f"Route {counted(flows, 'flow')} by the forwarding tables"
    elif split is None:
        over = "the spines" if instance.view.network is None else "many paths"
        decision = f"Spread {counted(flows, 'flow')} over {over}"
    elif split:
        splits = f"splitting {split:,.0f} into up to {outcome.metrics['max_parts']:.0f} subflows"
        decision = f"Pin {counted(flows, 'flow')} to paths, {splits}"
    else:
        decision = f"Pin {counted(flows, 'flow')} to one path each"
    baselines = _static(instance, flows, outcome) or _hashed(instance, flows)
    return Headline(decision=decision, outcome="completion time {}", baselines=baselines)


def _static(instance: FlowSplitting, flows: int, outcome: Outcome) -> list[Baseline]:
    """Return the fabric's own tables, unless they are outdated by a failure or take too long."""
    if outcome.method == "tables" or flows > MOST_HASHES or tables.refuses(instance) is not None:
        return []
    return [Baseline(name="the fabric's forwarding tables", method="tables")]


def _hashed(instance: FlowSplitting, flows: int) -> list[Baseline]:
    view = instance.view
    fabric, steps = view.fabric, len(view.steps)
    if fabric is None:
        assert view.network is not None
        if view.network.nodes > MOST_NODES:
            return []
        links = len(view.network.rate)
    else:
        links = fabric.up.size
    samples = min(DRAWS, MOST_HASHES // max(flows, steps * links, 1))
    if fabric is None or fabric.is_tiered:
        samples = min(samples // 4, max(FEWEST_SAMPLES, TIERED_SAMPLES // steps))
    if samples < FEWEST_SAMPLES or steps > TIERED_SAMPLES:
        return []
    return [Baseline(name="ECMP on average", method="ecmp", options={"draws": samples})]


def _on_graph(instance: FlowSplitting, flows: int, outcome: Outcome) -> Headline:
    view = instance.view
    assert view.network is not None
    is_steady = instance.workload.is_steady
    demands = counted(flows, "demand" if is_steady else "flow")
    if outcome.method == "ecmp":
        decision = f"Route {demands} with ECMP"
    elif outcome.metrics["split_flows"] == 0:
        decision = f"Route {demands} on one path each"
    else:
        decision = f"Route {demands} with multipath splitting"
    # ECMP splits at every node, so it is a baseline only where the plan may do that too.
    if view.splitting == "free":
        baselines = [Baseline(name="ECMP", method="ecmp")]
    else:
        greedy = Baseline(name="greedy least-loaded routing", method="greedy_paths")
        baselines = [greedy] if flows <= MOST_PATHS else []
    if view.network.nodes > MOST_NODES:
        baselines = []
    words = "the busiest link takes {}" if view.unit == "s" else "maximum load/capacity {}"
    remark = ""
    if is_steady and outcome.value > FULL:
        fitting = share_words(1 / outcome.value)
        remark = f"The network is overloaded: {fitting} of the demand fits on these paths."
    return Headline(
        decision=decision,
        outcome="maximum link utilisation {}" if is_steady else words,
        is_share=is_steady,
        baselines=baselines,
        comparative=LOWER,
        remark=remark,
    )
