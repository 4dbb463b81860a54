"""Which bottlenecks of a plan are most worth upgrading, and what each upgrade gains.

The certificate's duals name the bottlenecks, but do not give their gains. If a round waits for two
equally slow links, upgrading one gains nothing, whereas upgrading both may double the speed. So
each bottleneck is upgraded on trial: alone, and then with *groups* of similar links or workers.

A bottleneck is a `Reason`, whose `constraint` is the field that the user would change.
"""

from typing import NamedTuple

import numpy as np

from planner.models.base.evaluation import Reason
from planner.models.gossip_rates.input.columns import edge_columns
from planner.models.gossip_rates.instance import GossipRates
from planner.models.gossip_rates.plan import GossipPlan
from planner.models.gossip_rates.proofs.certificate import GossipCertificate
from planner.models.gossip_rates.reporting import explain as dual_analysis
from planner.solvers.gossip_rates.reporting.upgrade_gains import (
    Gains,
    attribute_of,
    gains_for,
)
from planner.solvers.gossip_rates.reporting.upgrade_groups import groups_of

MIN_GAIN = dual_analysis.MIN_SHARE
"""The smallest gain that is worth reporting."""
MIN_LINK_GAIN = dual_analysis.MIN_EXCHANGE_SHARE
"""The same for a link that the dual variables do not name."""
MAX_FURTHER_LINKS = 2
"""How many of the links that gain most are reported, even if no dual variable names them."""
MAX_TRIAL_EDGES = 500
"""Limit on the edges of all solves that look for such links: 10 solves of a network with 50."""
GAIN_DECIMALS = 3
"""Gains are ranked as they are printed, to 0.1 %."""
SLOW_EXCHANGE = "slow-exchange"
"""The code of a bottleneck that is the duration of an exchange, and not a budget."""
UPGRADE_WORDS = {
    "bandwidth": "Twice the bandwidth",
    "nic_rate": "Twice the NIC's rate",
    "latency": "Half the latency",
    "node": "Twice the limit, with `budget.bandwidth: true`,",
    "concurrency": "Twice the first worker's limit, with `budget.bandwidth: true`,",
    "clock": "Twice this clock rate",
}
"""The attributes that can be upgraded, each with the words for that change."""


class _Trial(NamedTuple):
    """The gains from upgrading one bottleneck."""

    bottleneck: Reason
    gain_alone: float
    gain_by_group: dict[str, float]
    """By label, for each group that gains notably more than the smaller upgrades before it."""
    best_gain: float

    def rank(self) -> tuple[float, float]:
        return round(self.gain_alone, GAIN_DECIMALS), round(self.best_gain, GAIN_DECIMALS)


def explain(
    instance: GossipRates, plan: GossipPlan, certificate: GossipCertificate | None
) -> list[Reason]:
    """Return the bottlenecks of a plan; those that can be upgraded are ranked by their gains."""
    bottlenecks = dual_analysis.explain(instance, plan, certificate)
    gains = gains_for(instance, plan)
    if gains is None:
        return bottlenecks

    # Only a new solve can show that another link is worth upgrading, or that an upgrade is useless.
    # A plan in rounds is merely timed again, so it keeps its bottlenecks.
    if gains.reoptimises:
        bottlenecks += _further_links(instance, bottlenecks, gains)
        bottlenecks = [each for each in bottlenecks if not _is_useless(instance, each, gains)]
    return _ranked_by_gain(instance, bottlenecks, gains)


def _further_links(instance: GossipRates, bottlenecks: list[Reason], gains: Gains) -> list[Reason]:
    """If exchanges are slow, return other links whose bandwidth is worth doubling, used or not."""
    if not any(bottleneck.code == SLOW_EXCHANGE for bottleneck in bottlenecks):
        return []

    links = _slowest_links(instance)
    links.sort(key=lambda link: round(gains.of(link.constraint), GAIN_DECIMALS), reverse=True)
    known_fields = {bottleneck.constraint for bottleneck in bottlenecks}
    return [
        link
        for link in links[:MAX_FURTHER_LINKS]
        if link.constraint not in known_fields and gains.of(link.constraint) >= MIN_LINK_GAIN
    ]


def _slowest_links(instance: GossipRates) -> list[Reason]:
    """Return the links of the lowest bandwidth, as candidate bottlenecks."""
    links = getattr(instance.topology, "edges", ())
    if not links:  # A generated topology, such as a ring, has no field for a single link.
        return []

    _ends, link_attributes = edge_columns(instance)
    slowest_first = np.argsort(link_attributes["bandwidth"], kind="stable")
    max_solves = MAX_TRIAL_EDGES // instance.view.edges
    return [
        Reason(
            code=SLOW_EXCHANGE,
            constraint=f"topology.edges[{index}].bandwidth",
            where=f"{links[index].a} - {links[index].b}",
            message="",
        )
        for index in slowest_first[:max_solves]
    ]


def _is_useless(instance: GossipRates, bottleneck: Reason, gains: Gains) -> bool:
    """Return whether a bottleneck has an upgrade, but that gains too little even in a group."""
    if not _can_upgrade(instance, bottleneck):
        return False
    return _try_upgrade(instance, bottleneck, gains).best_gain < MIN_GAIN


def _can_upgrade(instance: GossipRates, bottleneck: Reason) -> bool:
    # Only a faster exchange shortens a round of matchings.
    if instance.view.is_matching and bottleneck.code != SLOW_EXCHANGE:
        return False
    return attribute_of(bottleneck.constraint) in UPGRADE_WORDS


def _try_upgrade(instance: GossipRates, bottleneck: Reason, gains: Gains) -> _Trial:
    """Upgrade a bottleneck alone, and then with ever larger groups; `gains` caches each solve."""
    gain_alone = gains.of(bottleneck.constraint)
    best_gain = gain_alone
    gain_by_group = {}
    for group in groups_of(instance, bottleneck.constraint):
        if len(group.fields) <= 1:
            continue
        gain = gains.of(*group.fields)
        if gain >= best_gain + MIN_GAIN:
            gain_by_group[group.label] = gain
            best_gain = gain
    return _Trial(bottleneck, gain_alone, gain_by_group, best_gain)


def _ranked_by_gain(instance: GossipRates, bottlenecks: list[Reason], gains: Gains) -> list[Reason]:
    """Sort the upgradable bottlenecks and state their gains; the others keep their positions."""
    positions = [index for index, each in enumerate(bottlenecks) if _can_upgrade(instance, each)]
    trials = [_try_upgrade(instance, bottlenecks[position], gains) for position in positions]
    trials.sort(key=_Trial.rank, reverse=True)

    effect = "improves the optimum" if gains.reoptimises else "speeds up a round"
    ranked = list(bottlenecks)
    for position, trial in zip(positions, trials, strict=True):
        ranked[position] = _with_gains_stated(trial, effect)
    return ranked


def _with_gains_stated(trial: _Trial, effect: str) -> Reason:
    """Return the bottleneck with sentences such as "Half the latency <effect> by 20.0 %"."""
    field = trial.bottleneck.constraint
    upgrade = UPGRADE_WORDS[attribute_of(field)]
    if field.startswith("topology.edges["):
        upgrade += " of this link"

    message = f"{upgrade} {effect} by {100 * trial.gain_alone:.1f} %."
    if trial.bottleneck.message:
        message = f"{trial.bottleneck.message} {message}"
    for label, gain in trial.gain_by_group.items():
        message += f" Doing so for {label} gains {100 * gain:.1f} %."

    # If changing this field alone is of no use, point the user to the network as a whole.
    if trial.gain_alone < MIN_GAIN:
        field = "topology"
    return trial.bottleneck.model_copy(update={"constraint": field, "message": message})
