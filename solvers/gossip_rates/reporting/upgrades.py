"""The bottlenecks of a plan, with the gain from relaxing them, found by solving again.

Dual variables divide the bound among equally slow links, although none may gain anything alone.
"""

from collections.abc import Callable, Iterator, Sequence
from functools import cache

import numpy as np

from planner.models.base.defaults import steps_of, value_at, with_value
from planner.models.base.evaluation import Reason
from planner.models.gossip_rates.evaluation.constraints import round_times
from planner.models.gossip_rates.evaluation.slow_links import subgraph
from planner.models.gossip_rates.evaluation.warnings import overload_warnings
from planner.models.gossip_rates.input.columns import edge_columns
from planner.models.gossip_rates.input.fields import SYNCHRONOUS
from planner.models.gossip_rates.instance import GossipRates
from planner.models.gossip_rates.plan import GossipPlan, MatchingPlan
from planner.models.gossip_rates.proofs.certificate import GossipCertificate
from planner.models.gossip_rates.reporting import explain as bottlenecks
from planner.solvers.contract import Run
from planner.solvers.gossip_rates.search.exact import iterates
from planner.solvers.gossip_rates.search.exact.incumbent import minimising_sign
from planner.solvers.gossip_rates.search.exact.programs import rates_model
from planner.solvers.headline import joined

MAX_EDGES = 120
"""Size up to which a solve takes about a second."""
LINK_WORK = 500
"""Limit on the number of links that are upgraded on trial, times the number of edges."""
CHANGES = {
    "bandwidth": (2, "Twice the bandwidth"),
    "nic_rate": (2, "Twice the NIC's rate"),
    "latency": (0.5, "Half the latency"),
    "node": (2, "Twice the limit, with `budget.bandwidth: true`,"),
    "concurrency": (2, "Twice the first worker's limit, with `budget.bandwidth: true`,"),
    "clock": (2, "Twice this clock rate"),
}
"""By the name of a field, the factor that relaxes it and the words for that change."""
_OPTIMUM = "improves the optimum by"
_ROUND = "speeds up a round by"


def explain(
    instance: GossipRates, plan: GossipPlan, certificate: GossipCertificate | None
) -> list[Reason]:
    """Return the binding constraints; those in `CHANGES` are ranked by their evaluated gains."""
    reasons = bottlenecks.explain(instance, plan, certificate)
    view = instance.view
    if isinstance(plan, MatchingPlan) or view.objective in SYNCHRONOUS:
        effect = _ROUND
    elif (
        view.objective == "edge_selection"
        or any(overload_warnings(instance, plan.rate))
        or view.edges > MAX_EDGES
    ):
        return reasons
    else:
        effect = _OPTIMUM

    speed = cache(lambda *fields: _speed(_relaxed(instance, fields), plan, effect))

    def gain(*fields: str) -> float:
        return max(speed(*fields) / speed() - 1, 0)

    if effect == _OPTIMUM and any(reason.code == "slow-exchange" for reason in reasons):
        named = {reason.constraint for reason in reasons}
        reasons += [link for link in _best_links(instance, gain) if link.constraint not in named]

    explained: list[Reason] = []
    gains = {}  # The gain alone and the best gain, by position in `explained`.
    for reason in reasons:
        is_relaxable = steps_of(reason.constraint)[-1] in CHANGES
        if is_relaxable and (reason.code == "slow-exchange" or not view.is_matching):
            upgraded, best_gain = _with_gains(instance, reason, effect, gain)
            # The other effects keep the plan, so they do not show that a change is useless.
            if effect != _OPTIMUM or best_gain >= bottlenecks.MIN_SHARE:
                gains[len(explained)] = round(gain(reason.constraint), 3), round(best_gain, 3)
                explained.append(upgraded)
        else:
            explained.append(reason)

    # A limit without an evaluated gain keeps the position that its dual variable gives it.
    ranked = iter(sorted(gains, key=gains.__getitem__, reverse=True))
    return [explained[next(ranked) if i in gains else i] for i in range(len(explained))]


def _with_gains(
    instance: GossipRates, reason: Reason, effect: str, gain: Callable[..., float]
) -> tuple[Reason, float]:
    """Return the reason with the gains of its field alone and with others, and the largest gain."""
    field = reason.constraint
    _, change = CHANGES[steps_of(field)[-1]]
    if field.startswith("topology.edges["):
        change += " of this link"
    best_gain = gain(field)
    message = f"{reason.message} {change} {effect} {100 * best_gain:.1f} %.".lstrip()

    for words, group in _joint_upgrades(instance, field):
        if len(group) > 1 and gain(*group) >= best_gain + bottlenecks.MIN_SHARE:
            best_gain = gain(*group)
            message += f" Doing so for {words} gains {100 * best_gain:.1f} %."
    if gain(field) < bottlenecks.MIN_SHARE:
        field = "topology"
    return reason.model_copy(update={"constraint": field, "message": message}), best_gain


def _joint_upgrades(instance: GossipRates, field: str) -> Iterator[tuple[str, list[str]]]:
    """Yield the words for each group to relax with `field`, and its fields; the smaller first."""
    attribute = steps_of(field)[-1]
    if attribute in ("node", "concurrency", "clock"):
        default, own = ("clock", "clock") if attribute == "clock" else ("node", "concurrency")
        workers = range(len(getattr(instance.topology, "workers", ())))
        fields = [f"budget.{default}", *(f"topology.workers[{i}].{own}" for i in workers)]
        yield "every worker", [each for each in fields if value_at(instance, steps_of(each))]
        return

    equally_slow = _slower(instance, field, bottlenecks.NEARLY_SLOWEST)
    yield "every link or NIC that is about as slow or slower", list(equally_slow)

    # These become the bottleneck once `field` is twice as fast.
    overtaken = _slower(instance, field, 0.5)
    if len(equally_slow) < len(overtaken) <= bottlenecks.MAX_NAMED:
        yield joined(list(overtaken.values())), list(overtaken)


def _best_links(instance: GossipRates, gain: Callable[[str], float]) -> Iterator[Reason]:
    """Yield the two links whose bandwidth gains most, of the slowest ones, even if unused."""
    listed = getattr(instance.topology, "edges", ())
    _, columns = edge_columns(instance)
    tried = np.argsort(columns["bandwidth"], kind="stable")[: LINK_WORK // instance.view.edges]
    links = {f"topology.edges[{index}].bandwidth": listed[index] for index in tried if listed}
    for field in sorted(links, key=lambda field: -round(gain(field), 3))[:2]:
        if gain(field) >= bottlenecks.MIN_EXCHANGE_SHARE:
            where = f"{links[field].a} - {links[field].b}"
            yield Reason(code="slow-exchange", constraint=field, where=where, message="")


def _slower(instance: GossipRates, field: str, fraction: float) -> dict[str, str]:
    """Return the links and NICs that are over `fraction` times as slow, as names by field."""
    attribute = "latency" if field.endswith("latency") else "bandwidth"
    names = {f"topology.{attribute}": f"`topology.{attribute}`"}
    for index, link in enumerate(getattr(instance.topology, "edges", ())):
        names[f"topology.edges[{index}].{attribute}"] = f"{link.a} - {link.b}"
    if attribute == "bandwidth":
        for index, worker in enumerate(getattr(instance.topology, "workers", ())):
            names[f"topology.workers[{index}].nic_rate"] = f"the NIC of {worker.node}"

    values = {each: value_at(instance, steps_of(each)) for each in names}
    power = 1 if attribute == "latency" else -1
    slowness = {each: value**power for each, value in values.items() if value}
    limit = fraction * slowness.get(field, np.inf)
    return {each: names[each] for each in slowness if slowness[each] > limit}


def _relaxed(instance: GossipRates, fields: Sequence[str]) -> GossipRates:
    """Return the instance with `fields` relaxed, and its rates kept within the bandwidths."""
    changed: GossipRates = with_value(instance, ["budget", "bandwidth"], value=True)
    for steps in map(steps_of, fields):
        factor, _ = CHANGES[steps[-1]]
        value = value_at(instance, steps) or value_at(instance.topology, steps[-1:])
        changed = with_value(changed, steps, value and factor * value)
    return changed


def _speed(instance: GossipRates, plan: GossipPlan, effect: str) -> float:
    """Return the quantity that `effect` names, on the plan's links; higher is better."""
    if isinstance(plan, MatchingPlan):
        return 1 / float(instance.view.duration.max())
    if effect == _ROUND:
        return 1 / float(round_times(instance.view, plan.rate != 0).max())

    view = subgraph(instance.view, plan.dropped)
    model = rates_model(view)
    assert model is not None, "the plan's rates remain feasible"
    optimum = iterates.optimise(view, model, Run(), quiet=True).objective
    return float(optimum ** -minimising_sign(view))
