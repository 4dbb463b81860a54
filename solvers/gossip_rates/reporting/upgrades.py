"""The bottlenecks of a plan, ranked by the gain from upgrading them alone or with others.

Dual variables divide the bound among equally slow links, although none may gain anything alone.
So each upgrade is tried, in one of two modes: rates are optimised again (`Gains.reoptimises`),
whereas a plan in rounds is kept, and only timed again.

A *field* is a path such as `budget.node`, and its *attribute* is the last name in it.
"""

from collections.abc import Iterator
from typing import NamedTuple

import numpy as np

from planner.models.base.defaults import steps_of, value_at
from planner.models.base.evaluation import Reason
from planner.models.gossip_rates.input.columns import edge_columns
from planner.models.gossip_rates.instance import GossipRates
from planner.models.gossip_rates.plan import GossipPlan
from planner.models.gossip_rates.proofs.certificate import GossipCertificate
from planner.models.gossip_rates.reporting import explain as bottlenecks
from planner.solvers.gossip_rates.reporting.upgrade_gains import Gains, gains_for
from planner.solvers.headline import joined

MIN_GAIN = bottlenecks.MIN_SHARE
"""Gain that is worth reporting; doubling a limit gains at most its share of the bound."""
MIN_LINK_GAIN = bottlenecks.MIN_EXCHANGE_SHARE
"""The same for a link that the dual variables do not name."""
LINK_WORK = 500
"""Limit on the number of links that are upgraded on trial, times the number of edges."""
UPGRADES = {
    "bandwidth": "Twice the bandwidth",
    "nic_rate": "Twice the NIC's rate",
    "latency": "Half the latency",
    "node": "Twice the limit, with `budget.bandwidth: true`,",
    "concurrency": "Twice the first worker's limit, with `budget.bandwidth: true`,",
    "clock": "Twice this clock rate",
}
"""The attributes that can be upgraded, each with the words for that change."""


class _Upgrade(NamedTuple):
    """The gain from upgrading a bottleneck alone, and with each group that adds to it."""

    bottleneck: Reason
    gain: float
    gain_by_group: dict[str, float]
    best_gain: float


def explain(
    instance: GossipRates, plan: GossipPlan, certificate: GossipCertificate | None
) -> list[Reason]:
    """Return the binding constraints; those that can be upgraded are ranked by their gains."""
    reasons = bottlenecks.explain(instance, plan, certificate)
    gains = gains_for(instance, plan)
    if gains is None:
        return reasons

    # Only a new solve can show that another link is worth upgrading, or that an upgrade is useless.
    if gains.reoptimises:
        if any(reason.code == "slow-exchange" for reason in reasons):
            named = {reason.constraint for reason in reasons}
            links = _best_links(instance, gains)
            reasons += [link for link in links if link.constraint not in named]
        reasons = [reason for reason in reasons if not _is_useless(instance, reason, gains)]

    # Upgrades are sorted among themselves; other limits keep the places that their duals gave.
    places = [place for place, reason in enumerate(reasons) if _can_upgrade(instance, reason)]
    upgrades = [_evaluate(instance, reasons[place], gains) for place in places]
    upgrades.sort(key=lambda each: (round(each.gain, 3), round(each.best_gain, 3)), reverse=True)
    for place, upgrade in zip(places, upgrades, strict=True):
        reasons[place] = _worded(upgrade, reoptimises=gains.reoptimises)
    return reasons


def _is_useless(instance: GossipRates, limit: Reason, gains: Gains) -> bool:
    return _can_upgrade(instance, limit) and _evaluate(instance, limit, gains).best_gain < MIN_GAIN


def _can_upgrade(instance: GossipRates, reason: Reason) -> bool:
    # Only a faster exchange shortens a round of matchings.
    if instance.view.is_matching and reason.code != "slow-exchange":
        return False
    return steps_of(reason.constraint)[-1] in UPGRADES


def _evaluate(instance: GossipRates, bottleneck: Reason, gains: Gains) -> _Upgrade:
    """Upgrade a bottleneck alone, and then with ever larger groups."""
    gain = gains.of(bottleneck.constraint)
    best_gain = gain
    gain_by_group = {}
    for name, fields in _groups(instance, bottleneck.constraint):
        if len(fields) > 1 and gains.of(*fields) >= best_gain + MIN_GAIN:
            best_gain = gains.of(*fields)
            gain_by_group[name] = best_gain
    return _Upgrade(bottleneck, gain, gain_by_group, best_gain)


def _worded(upgrade: _Upgrade, *, reoptimises: bool) -> Reason:
    """Return the bottleneck with a sentence for each gain."""
    field = upgrade.bottleneck.constraint
    change = UPGRADES[steps_of(field)[-1]]
    if field.startswith("topology.edges["):
        change += " of this link"
    effect = "improves the optimum" if reoptimises else "speeds up a round"

    message = f"{change} {effect} by {100 * upgrade.gain:.1f} %."
    if upgrade.bottleneck.message:
        message = f"{upgrade.bottleneck.message} {message}"
    for group, gain in upgrade.gain_by_group.items():
        message += f" Doing so for {group} gains {100 * gain:.1f} %."

    # `constraint` is shown to the user as the field to change. If that gains nothing alone, point
    # to the network as a whole instead.
    if upgrade.gain < MIN_GAIN:
        field = "topology"
    return upgrade.bottleneck.model_copy(update={"constraint": field, "message": message})


def _best_links(instance: GossipRates, gains: Gains) -> Iterator[Reason]:
    """Try upgrading each of the slowest links, used or not; yield up to two that gain the most."""
    listed = getattr(instance.topology, "edges", ())
    if not listed:
        return

    _, columns = edge_columns(instance)
    slowest = np.argsort(columns["bandwidth"], kind="stable")[: LINK_WORK // instance.view.edges]
    links = {f"topology.edges[{index}].bandwidth": listed[index] for index in slowest}
    best_first = sorted(links, key=lambda field: round(gains.of(field), 3), reverse=True)
    for field in best_first[:2]:
        if gains.of(field) >= MIN_LINK_GAIN:
            where = f"{links[field].a} - {links[field].b}"
            yield Reason(code="slow-exchange", constraint=field, where=where, message="")


def _groups(instance: GossipRates, field: str) -> Iterator[tuple[str, list[str]]]:
    """Yield the name and the fields of each group to upgrade with `field`, the smaller first."""
    attribute = steps_of(field)[-1]
    if attribute == "clock":
        yield "every worker", _worker_fields(instance, "budget.clock", "clock")
    elif attribute in ("node", "concurrency"):
        yield "every worker", _worker_fields(instance, "budget.node", "concurrency")
    else:
        equally_slow = _slow_fields(instance, field, bottlenecks.NEARLY_SLOWEST)
        yield "every link or NIC that is about as slow or slower", list(equally_slow)

        # These become the bottleneck once `field` is twice as fast.
        overtaken = _slow_fields(instance, field, fraction=1 / 2)
        if len(equally_slow) < len(overtaken) <= bottlenecks.MAX_NAMED:
            label = joined(list(overtaken.values()))
            yield label, list(overtaken)


def _worker_fields(instance: GossipRates, default: str, attribute: str) -> list[str]:
    """Return the stated fields of a limit on workers: its default, and their own values."""
    workers = range(len(getattr(instance.topology, "workers", ())))
    fields = [default, *(f"topology.workers[{index}].{attribute}" for index in workers)]
    return [field for field in fields if value_at(instance, steps_of(field))]


def _slow_fields(instance: GossipRates, field: str, fraction: float) -> dict[str, str]:
    """Return {field: name} of each link or NIC whose slowness exceeds `fraction` of `field`'s.

    Slowness is the latency if `field` is a latency, and otherwise the inverse of the bandwidth.
    """
    attribute = "latency" if field.endswith("latency") else "bandwidth"
    names = {f"topology.{attribute}": f"`topology.{attribute}`"}
    for index, link in enumerate(getattr(instance.topology, "edges", ())):
        names[f"topology.edges[{index}].{attribute}"] = f"{link.a} - {link.b}"
    if attribute == "bandwidth":
        for index, worker in enumerate(getattr(instance.topology, "workers", ())):
            names[f"topology.workers[{index}].nic_rate"] = f"the NIC of {worker.node}"

    slowness = {}
    for each in names:
        if value := value_at(instance, steps_of(each)):
            slowness[each] = value if attribute == "latency" else 1 / value
    limit = fraction * slowness.get(field, np.inf)
    return {each: names[each] for each in slowness if slowness[each] > limit}
