"""Divides the switches of a wiring into leaves and spines, or says why that is impossible.

Leaves are the switches with hosts, and spines the others. Each host must have one cable, and all
other cables must run between a leaf and a spine. Devices are numbers, and a cable joins `a` to `b`.

A wiring with device names is the dump of a real fabric; one without comes from a simulator's input.
Only a real fabric may have leaves without hosts, or no spines at all.
"""

import itertools
from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from fractions import Fraction
from typing import NamedTuple

from planner.formats.fabrics.wiring import Cable, Wiring

LEAST_LINKED = Fraction(1, 2)
"""Share of the leaf-spine pairs that must be linked; the others count as failed links."""


class NotLeafSpine(Exception):
    """The wiring has another shape; the message says what does not fit."""


class Bundle(NamedTuple):
    """The parallel links between two switches."""

    rate: Fraction
    """The bit/s of one link."""
    links: int


@dataclass(frozen=True, slots=True)
class Tiers:
    """A leaf-spine fabric, with its devices given by number."""

    leaves: tuple[int, ...]
    spines: tuple[int, ...]
    hosts_by_leaf: Mapping[int, list[int]]
    """A leaf without hosts has no entry."""
    host_rates: Mapping[int, Fraction]
    bundles: Mapping[tuple[int, int], Bundle]
    """By (leaf, spine); a pair without a link has no entry."""


def find_tiers(wiring: Wiring) -> Tiers:
    """Return the leaves and spines; raise `NotLeafSpine` with the reason if there are none.

    Leaves with names keep the wiring's order, and others are ordered by their first host. Spines
    are ordered by number.
    """
    is_real_fabric = bool(wiring.names)
    hosts_by_leaf, host_rates, switch_cables = attach_hosts(wiring)

    leaves = tuple(hosts_by_leaf)
    if is_real_fabric:
        leaves = _with_idle_leaves(wiring.switches, hosts_by_leaf.keys(), switch_cables)
    spines = tuple(sorted(set(wiring.switches) - set(leaves)))
    bundles = find_bundles(switch_cables, set(leaves), hosts_by_leaf.keys(), wiring.names)

    # In a rail-only fabric, port k of every server goes to leaf k, and no cables join the switches.
    is_rail_only = is_real_fabric and not switch_cables and len(leaves) > 1
    is_sparse = not bundles or len(bundles) < LEAST_LINKED * len(leaves) * len(spines)
    if is_sparse and not is_rail_only:
        raise NotLeafSpine("fewer than half of the leaf-spine pairs are linked")

    if is_real_fabric and spines:
        _check_common_spines(hosts_by_leaf.keys(), spines, bundles)
    return Tiers(leaves, spines, hosts_by_leaf, host_rates, bundles)


def attach_hosts(wiring: Wiring) -> tuple[dict[int, list[int]], dict[int, Fraction], list[Cable]]:
    """Return the hosts of each leaf, the rate of each host, and the cables between switches."""
    hosts = set(wiring.hosts)
    leaf_of: dict[int, int] = {}
    host_rates = {}
    switch_cables = []
    for cable in wiring.cables:
        if cable.a in hosts:
            host, peer = cable.a, cable.b
        elif cable.b in hosts:
            host, peer = cable.b, cable.a
        else:
            switch_cables.append(cable)
            continue

        if peer in hosts or host in leaf_of:
            raise NotLeafSpine(f"host {host} is not attached to exactly one switch by one link")
        leaf_of[host] = peer
        host_rates[host] = cable.rate
    if len(leaf_of) < len(hosts) or not hosts:
        raise NotLeafSpine("a host is not attached to any switch")

    hosts_by_leaf: dict[int, list[int]] = {}
    for host in sorted(leaf_of):
        hosts_by_leaf.setdefault(leaf_of[host], []).append(host)
    return hosts_by_leaf, host_rates, switch_cables


def _with_idle_leaves(
    switches: Sequence[int], with_hosts: Collection[int], switch_cables: Sequence[Cable]
) -> tuple[int, ...]:
    """Return the leaves, including those whose servers are all switched off.

    Such a leaf has no hosts in the dump, just like a spine. But a spine is cabled to some switch in
    `with_hosts`, and a leaf is not.
    """
    next_to_hosts = set()
    for cable in switch_cables:
        if cable.a in with_hosts:
            next_to_hosts.add(cable.b)
        if cable.b in with_hosts:
            next_to_hosts.add(cable.a)
    return tuple(
        switch for switch in switches if switch in with_hosts or switch not in next_to_hosts
    )


def find_bundles(
    switch_cables: Sequence[Cable],
    leaves: set[int],
    with_hosts: Collection[int],
    names: Sequence[str],
) -> dict[tuple[int, int], Bundle]:
    """Return the bundle of each linked pair (leaf, spine); raise `NotLeafSpine` for other links."""

    def name(device: int) -> object:
        return names[device] if names else device

    rates_by_pair: defaultdict[tuple[int, int], list[Fraction]] = defaultdict(list)
    for cable in switch_cables:
        if (cable.a in leaves) == (cable.b in leaves):
            tier = "switches without hosts"
            if cable.a in with_hosts:
                tier = "switches with hosts" if names else "leaves"
            raise NotLeafSpine(f"{name(cable.a)} and {name(cable.b)}, both {tier}, are linked")
        leaf, spine = (cable.a, cable.b) if cable.a in leaves else (cable.b, cable.a)
        rates_by_pair[leaf, spine].append(cable.rate)

    bundles = {}
    for (leaf, spine), rates in rates_by_pair.items():
        if len(set(rates)) > 1:
            pair = f"{name(leaf)}-{name(spine)}"
            raise NotLeafSpine(f"the parallel links {pair} have different rates")
        bundles[leaf, spine] = Bundle(rate=rates[0], links=len(rates))
    return bundles


def _check_common_spines(
    leaves: Collection[int], spines: Sequence[int], linked_pairs: Collection[tuple[int, int]]
) -> None:
    """Raise `NotLeafSpine` unless every two of these leaves share a spine."""
    spine_sets = set()
    for leaf in leaves:
        spine_sets.add(frozenset(spine for spine in spines if (leaf, spine) in linked_pairs))
    if any(one.isdisjoint(other) for one, other in itertools.combinations(spine_sets, 2)):
        raise NotLeafSpine("some leaves have no spine in common")
