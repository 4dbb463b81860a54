"""The one-sentence summary of a gossip plan, compared with uniform rates or Metropolis weights."""

import numpy as np

from planner.models.base.arrays import BoolArray
from planner.models.base.readable import counted
from planner.models.gossip_rates import evaluate
from planner.models.gossip_rates.evaluation.bandwidth import (
    faster_all_reduce,
    overload_warnings,
    suggested_fix,
)
from planner.models.gossip_rates.evaluation.constraints import node_loads
from planner.models.gossip_rates.evaluation.objectives import matching_rates
from planner.models.gossip_rates.fields import ACCELERATED, SYNCHRONOUS
from planner.models.gossip_rates.instance import GossipRates
from planner.models.gossip_rates.laplacian.resistances import resistances
from planner.models.gossip_rates.plan import GossipPlan, MatchingPlan, RatesPlan
from planner.models.gossip_rates.slow_links import edge_names, slow_sets, subgraph
from planner.models.gossip_rates.view import NetworkView
from planner.solvers.gossip_rates.baselines.rules import equal_plan, metropolis_plan
from planner.solvers.gossip_rates.matchings import greedy_pairs
from planner.solvers.headline import FASTER, LOWER, Baseline, Figures, Headline, Outcome, named

MAX_NODES = 1_000
MAX_EDGES = 20_000
"""Sizes up to which the eigenvalues of the baseline are computed."""

_OUTCOMES = {
    "fastest_mixing": ("algebraic connectivity {}, 1e-6 MSE after {figure}", FASTER),
    "edge_selection": ("algebraic connectivity {}, 1e-6 MSE after {figure}", FASTER),
    "gradient_rate": ("sustainable gradient rate {}, 1e-6 MSE after {figure}", FASTER),
    "fewest_messages": ("communication cost {} per gradient round", LOWER),
    "total_resistance": ("total effective resistance {}", LOWER),
}


def headline(instance: GossipRates, plan: GossipPlan, outcome: Outcome) -> Headline:
    """Return which edges gossip, and how fast the workers then agree."""
    view = instance.view
    if outcome.objective in SYNCHRONOUS and isinstance(plan, RatesPlan):
        return _weights(instance, plan, outcome)
    baseline = Baseline(name="uniform rates", method="uniform", plan=lambda: equal_plan(view))
    tuned = Baseline(
        name="degree-based rates", method="metropolis", plan=lambda: metropolis_plan(view)
    )
    if isinstance(plan, MatchingPlan):
        decision = (
            f"Gossip in {counted(len(plan.share), 'matching')} over {_edges(instance, outcome)}"
        )
    elif outcome.objective == "edge_selection":
        decision = f"Select {_edges(instance, outcome)}"
    else:
        unit = "/s" if view.unit == "1/s" else ""
        highest = f"{float(f'{plan.rate.max():.3g}'):g}{unit}"
        decision = f"Gossip on {_edges(instance, outcome)} at up to {highest}"
    words, comparative = _OUTCOMES[outcome.objective]
    is_small = view.nodes <= MAX_NODES and view.edges <= MAX_EDGES
    remarks = [faster_all_reduce(outcome.metrics) or _training_remark(instance, outcome)]
    if isinstance(plan, RatesPlan) and outcome.objective == "gradient_rate":
        remarks.insert(0, _dropped_remark(instance, plan))
    rate = matching_rates(view, plan) if isinstance(plan, MatchingPlan) else plan.rate
    if any(overload_warnings(instance, rate)):
        _, fix = suggested_fix(instance)
        remarks.insert(0, f"These rates exceed the stated bandwidths. {fix}")
    # The constants of accelerated gossip hold only at the planned rates.
    is_greedy = outcome.objective not in ACCELERATED and greedy_pairs.refuses(view) is None
    return Headline(
        decision=decision,
        outcome=words,
        baselines=[baseline, tuned] if is_small else [],
        is_too_large=not is_small,
        comparative=comparative,
        remark=" ".join(filter(None, remarks)),
        overview=_overview(instance, plan),
        exports=["gossip-schedule"] if is_greedy else None,
        export_options={"pairs": "greedy"} if is_greedy else {},
    )


def figures(instance: GossipRates, plan: GossipPlan, outcome: Outcome) -> Figures:
    """Return the time to average, or else the rounds; an objective that is a cost comes first."""
    time = outcome.metrics.get("consensus_time")
    if outcome.objective in SYNCHRONOUS and isinstance(plan, RatesPlan):
        short = f"weights on {counted(int((plan.rate != 0).sum()), 'edge')}"
        return Figures(plan=short, figures=["consensus_time", "rounds_to_1e-6"])
    short = _edges(instance, outcome)
    if time is None or _OUTCOMES[outcome.objective][1] != FASTER:
        return Figures(plan=short, figures=[outcome.objective, "consensus_time"])
    # The error decays at a rate that is proportional to these objectives.
    return Figures(
        plan=short, figures=["consensus_time"], convert=lambda rate: time * outcome.value / rate
    )


def _dropped_remark(instance: GossipRates, plan: RatesPlan) -> str:
    """Return which links the plan leaves out, and which are bridges only because of that."""
    view = instance.view
    kept = subgraph(view, plan.dropped).usable
    if not len(dropped := np.flatnonzero(view.usable & ~kept)):
        return ""
    is_slow = any(slow[dropped].all() for slow in slow_sets(view))
    links = "slow " * is_slow + ("link" if len(dropped) == 1 else "links")
    remark = f"The plan leaves out the {links} {named(edge_names(instance, dropped))}"
    bridges = np.flatnonzero(_bridges(view, kept) & ~_bridges(view, view.usable))
    if len(bridges):
        remark += f"; then {named(edge_names(instance, bridges))} would have no alternative path"
    return f"{remark}."


def _bridges(view: NetworkView, kept: BoolArray) -> BoolArray:
    """Return the bridges (m,): at unit rates their resistance is 1, any other 1 - 1/n at most."""
    resistance = np.zeros(view.edges)
    resistance[kept] = resistances(view.nodes, view.ends[kept], np.ones(kept.sum()))
    return resistance > 1 - 0.5 / view.nodes


def _weights(instance: GossipRates, plan: RatesPlan, outcome: Outcome) -> Headline:
    metrics = dict(outcome.metrics)
    if "metropolis_rounds" not in metrics:  # A result of an earlier version.
        metrics |= evaluate(instance, plan).metrics
    rounds, edges = metrics["rounds_to_1e-6"], counted(instance.view.edges, "edge")
    speed = f"1e-6 MSE after {counted(rounds, 'round')}" if rounds else "no convergence"
    theirs, is_timed = metrics["metropolis_rounds"], "consensus_time" in outcome.metrics
    if theirs and is_timed:
        theirs *= float(node_loads(instance.view, 1.0 * instance.view.usable).max())
    baseline = Baseline(
        name="Metropolis weights",
        method="metropolis_hastings",
        value=metrics["metropolis_radius"],
        figure=theirs,
        is_advised=instance.algorithm == "gradient_tracking",
    )
    return Headline(
        decision=f"Average with weights on {(plan.rate != 0).sum():,} of {edges}",
        outcome=f"convergence factor {outcome.value:.3g}, {speed}" + " in {figure}" * is_timed,
        baselines=[baseline] if rounds and theirs else [],
        comparative=FASTER if is_timed else ("fewer", "more"),
        remark=f"{faster_all_reduce(metrics)} {_training_remark(instance, outcome)}".strip(),
        overview=_overview(instance, plan),
    )


def _training_remark(instance: GossipRates, outcome: Outcome) -> str:
    if instance.algorithm is None or outcome.method == "metropolis_hastings":
        return ""
    if instance.algorithm != "gradient_tracking":
        return "Any gain is in averaging; training may gain less."
    return (
        "Any gain is in averaging: with stochastic gradients, Metropolis weights train as well "
        "under gradient tracking, so prefer them (`--method metropolis_hastings`)."
    )


def _overview(instance: GossipRates, plan: GossipPlan) -> list[tuple[str, str]]:
    """Return the edges in use that have the highest, the median and the lowest rate."""
    view, names = instance.view, instance.topology.names()
    rate = matching_rates(view, plan) if isinstance(plan, MatchingPlan) else plan.rate
    if not rate.any():
        return []
    noun = "weight" if view.objective in SYNCHRONOUS else "rate"
    unit = view.unit.removeprefix("1") if noun == "rate" else ""
    order = rate.argsort(kind="stable")
    used, rows = order[rate[order] != 0], []
    for label, rank in (("highest", -1), ("median", len(used) // 2), ("lowest", 0)):
        ends = " - ".join(names[node] for node in view.ends[used[rank]].tolist())
        rows.append((f"{label} {noun}", f"{rate[used[rank]]:.3g}{unit} on {ends}"))
    return rows


def _edges(instance: GossipRates, outcome: Outcome) -> str:
    return f"{outcome.metrics['edges_used']:,} of {counted(instance.view.edges, 'edge')}"
