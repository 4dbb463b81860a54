"""The bottlenecks of a plan, ranked by the gain from upgrading them alone or with others.

Dual variables divide the bound among equally slow links, although none may gain anything alone.
The gains therefore come from `upgrade_gains`. A *field* is a path such as `budget.node`, and its
*attribute* is the last name in it.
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

    if gains.reoptimises and any(reason.code == "slow-exchange" for reason in reasons):
        named = {reason.constraint for reason in reasons}
        reasons += [link for link in _best_links(instance, gains) if link.constraint not in named]

    entries: list[Reason | _Upgrade] = []
    for reason in reasons:
        if not _can_upgrade(instance, reason):
            entries.append(reason)
            continue
        # Only a new solve can show that an upgrade is useless.
        upgrade = _evaluate(instance, reason, gains)
        is_useless = gains.reoptimises and upgrade.best_gain < bottlenecks.MIN_SHARE
        if not is_useless:
            entries.append(upgrade)

    return [
        _worded(entry, reoptimises=gains.reoptimises) if isinstance(entry, _Upgrade) else entry
        for entry in _ranked(entries)
    ]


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
        if len(fields) > 1 and gains.of(*fields) >= best_gain + bottlenecks.MIN_SHARE:
            best_gain = gains.of(*fields)
            gain_by_group[name] = best_gain
    return _Upgrade(bottleneck, gain, gain_by_group, best_gain)


def _ranked(entries: list[Reason | _Upgrade]) -> list[Reason | _Upgrade]:
    """Sort the upgrades by gain; other limits keep the places that their dual variables gave."""
    upgrades = [entry for entry in entries if isinstance(entry, _Upgrade)]
    upgrades.sort(key=lambda each: (round(each.gain, 3), round(each.best_gain, 3)), reverse=True)
    best_first = iter(upgrades)
    return [next(best_first) if isinstance(entry, _Upgrade) else entry for entry in entries]


def _worded(upgrade: _Upgrade, *, reoptimises: bool) -> Reason:
    """Return the bottleneck with a sentence for each gain."""
    field = upgrade.bottleneck.constraint
    change = UPGRADES[steps_of(field)[-1]]
    if field.startswith("topology.edges["):
        change += " of this link"
    effect = "improves the optimum" if reoptimises else "speeds up a round"

    message = f"{upgrade.bottleneck.message} {change} {effect} by {100 * upgrade.gain:.1f} %."
    for group, gain in upgrade.gain_by_group.items():
        message += f" Doing so for {group} gains {100 * gain:.1f} %."

    # `constraint` is shown to the user as the field to change. If that gains nothing alone, point
    # to the network as a whole instead.
    if upgrade.gain < bottlenecks.MIN_SHARE:
        field = "topology"
    return upgrade.bottleneck.model_copy(update={"constraint": field, "message": message.lstrip()})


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
        if gains.of(field) >= bottlenecks.MIN_EXCHANGE_SHARE:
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
        overtaken = _slow_fields(instance, field, 0.5)
        if len(equally_slow) < len(overtaken) <= bottlenecks.MAX_NAMED:
            yield joined(list(overtaken.values())), list(overtaken)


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
