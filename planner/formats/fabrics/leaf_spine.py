"""Recognises a leaf-spine fabric in a wiring, with its failures and odd links."""

import itertools
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from fractions import Fraction

from planner.formats.fabrics.units import rate_text, time_text
from planner.formats.fabrics.wiring import Cable, Shape, Wiring, most_common, ranges

LEAST_LINKED = Fraction(1, 2)
"""Share of the leaf-spine pairs that must be linked; the others count as failed links."""

Bundle = tuple[Fraction, int]
"""Rate of one link in bit/s, and number of parallel links."""


class NotLeafSpine(Exception):
    """The wiring has another shape; the message says what does not fit."""


@dataclass(frozen=True, slots=True)
class _Tiers:
    """Leaves and spines by device number, and the bundle of links between each two."""

    leaves: tuple[int, ...]
    spines: tuple[int, ...]
    below: Mapping[int, list[int]]
    """Hosts by leaf."""
    nics: Mapping[int, Fraction]
    """Rate by host."""
    bundles: Mapping[tuple[int, int], Bundle]


def recognise(wiring: Wiring) -> Shape:
    """Return the wiring as a leaf-spine topology; raise `NotLeafSpine` with the reason otherwise.

    Leaves are the switches with hosts, ordered by name or else by their first host; spines the
    other switches, by number. A pair without a link is a failed link, a repeated link a parallel
    link.
    """
    tiers = _tiers(wiring)
    names = dict(enumerate(wiring.names)) or {
        **{leaf: f"leaf{place}" for place, leaf in enumerate(tiers.leaves)},
        **{spine: f"spine{place}" for place, spine in enumerate(tiers.spines)},
        **{host: f"host{host}" for host in wiring.hosts},
    }
    usual = _usual_bundles(tiers, all_alike=bool(wiring.names)) if tiers.spines else []
    topology: dict[str, object] = {"kind": "leaf_spine", "leaves": len(tiers.leaves)}
    topology |= _spine_fields(tiers, usual) if usual else {"spines": 0}
    topology |= _host_fields(tiers, names)
    notes = []
    if wiring.names:
        topology["leaves"] = [names[leaf] for leaf in tiers.leaves]
        topology["spines"] = [names[spine] for spine in tiers.spines] or 0
    else:
        latencies = [cable.latency for cable in wiring.cables]
        topology["latency"] = time_text(max(latencies))
        notes.append(
            f"Device numbers: leaves {ranges(list(tiers.leaves))}, spines "
            f"{ranges(list(tiers.spines))}, hosts {ranges(list(wiring.hosts))}, in this order."
        )
        if len(set(latencies)) > 1:
            notes.append("The links have different latencies; `latency` is the largest of them.")
    topology |= _odd_links(tiers, usual, names) | wiring.server_field()
    hosts = tuple(names[host] for host in sorted(wiring.hosts))
    return Shape(topology=topology, hosts=hosts, notes=tuple(notes))


def _tiers(wiring: Wiring) -> _Tiers:
    """Sort the switches into leaves and spines."""
    is_host = set(wiring.hosts)
    leaf_of: dict[int, int] = {}
    nics = {}
    fabric = []
    for cable in wiring.cables:
        ends = [end for end in (cable.a, cable.b) if end in is_host]
        if not ends:
            fabric.append(cable)
            continue
        host, switch = ends[0], cable.b if cable.a == ends[0] else cable.a
        if len(ends) == 2 or host in leaf_of:
            raise NotLeafSpine(f"host {host} is not attached to exactly one switch by one link")
        leaf_of[host] = switch
        nics[host] = cable.rate
    if len(leaf_of) < len(is_host) or not is_host:
        raise NotLeafSpine("a host is not attached to any switch")
    below: defaultdict[int, list[int]] = defaultdict(list)
    for host in sorted(leaf_of):
        below[leaf_of[host]].append(host)
    leaves = tuple(below)
    if wiring.names:
        # A real fabric can have a leaf whose servers are all switched off.
        above = {end for c in fabric if c.a in below or c.b in below for end in (c.a, c.b)}
        leaves = tuple(each for each in wiring.switches if each in below or each not in above)
    spines = tuple(sorted(set(wiring.switches) - set(leaves)))
    bundles = _bundles(fabric, set(leaves), wiring.names)
    is_rail_only = wiring.names and not fabric and len(leaves) > 1
    if len(bundles) < LEAST_LINKED * len(leaves) * len(spines) or not (bundles or is_rail_only):
        raise NotLeafSpine("fewer than half of the leaf-spine pairs are linked")
    if wiring.names and spines:
        reach = {frozenset(spine for spine in spines if (leaf, spine) in bundles) for leaf in below}
        if any(one.isdisjoint(other) for one, other in itertools.combinations(reach, 2)):
            raise NotLeafSpine("some leaves have no spine in common")
    return _Tiers(leaves, spines, below, nics, bundles)


def _bundles(
    fabric: list[Cable], leaves: set[int], names: Sequence[str]
) -> dict[tuple[int, int], Bundle]:
    def name(device: int) -> object:
        return names[device] if names else device

    rates: defaultdict[tuple[int, int], list[Fraction]] = defaultdict(list)
    for cable in fabric:
        if (cable.a in leaves) == (cable.b in leaves):
            lower = "switches with hosts" if names else "leaves"
            tier = lower if cable.a in leaves else "switches without hosts"
            raise NotLeafSpine(f"{name(cable.a)} and {name(cable.b)}, both {tier}, are linked")
        ends = (cable.a, cable.b) if cable.a in leaves else (cable.b, cable.a)
        rates[ends].append(cable.rate)
    for (leaf, spine), given in rates.items():
        if len(set(given)) > 1:
            pair = f"{name(leaf)}-{name(spine)}"
            raise NotLeafSpine(f"the parallel links {pair} have different rates")
    return {ends: (given[0], len(given)) for ends, given in rates.items()}


def _usual_bundles(tiers: _Tiers, *, all_alike: bool) -> list[Bundle]:
    """Return the most frequent bundle of each spine; of equally frequent ones, the usual one.

    Named spines are `all_alike`, because `spine_groups` cannot have names.
    """
    by_spine: defaultdict[int, list[Bundle]] = defaultdict(list)
    for (_, spine), bundle in tiers.bundles.items():
        by_spine[spine].append(bundle)
    everywhere = most_common(list(tiers.bundles.values()))
    if all_alike:
        return [everywhere] * len(tiers.spines)
    return [most_common(by_spine[spine], first=everywhere) for spine in tiers.spines]


def _spine_fields(tiers: _Tiers, usual: list[Bundle]) -> dict[str, object]:
    if len(set(usual)) == 1:
        rate, links = usual[0]
        fields: dict[str, object] = {"spines": len(usual), "link_rate": rate_text(rate)}
        return fields | ({"parallel_links": links} if links > 1 else {})
    groups: list[dict[str, object]] = []
    previous = None
    for rate, links in usual:
        if (rate, links) == previous:
            groups[-1]["count"] = int(str(groups[-1]["count"])) + 1
        else:
            extra = {"parallel_links": links} if links > 1 else {}
            groups.append({"count": 1, "link_rate": rate_text(rate)} | extra)
        previous = (rate, links)
    return {"spine_groups": groups}


def _host_fields(tiers: _Tiers, names: Mapping[int, str]) -> dict[str, object]:
    """Return the fields that place the hosts and give their rates."""
    below = {names[leaf]: [names[host] for host in tiers.below[leaf]] for leaf in tiers.leaves}
    in_order = [host for hosts in below.values() for host in hosts]
    sizes = {len(hosts) for hosts in below.values()}
    is_regular = len(sizes) == 1 and in_order == [f"host{at}" for at in range(len(in_order))]
    fields: dict[str, object] = {"hosts_per_leaf": sizes.pop()} if is_regular else {"hosts": below}
    usual = most_common(list(tiers.nics.values()))
    fields["nic_rate"] = rate_text(usual)
    odd = {names[host]: rate_text(rate) for host, rate in tiers.nics.items() if rate != usual}
    return fields | ({"host_rates": odd} if odd else {})


def _odd_links(tiers: _Tiers, usual: list[Bundle], names: Mapping[int, str]) -> dict[str, object]:
    failed, overrides = [], []
    for leaf in tiers.leaves:
        for k, spine in enumerate(tiers.spines):
            link: dict[str, object] = {"leaf": names[leaf], "spine": names[spine]}
            bundle = tiers.bundles.get((leaf, spine))
            if bundle is None:
                failed.append(link)
            elif bundle != usual[k]:
                rate, links = bundle
                if rate != usual[k][0]:
                    link |= {"up_rate": rate_text(rate), "down_rate": rate_text(rate)}
                if links != usual[k][1]:
                    link["parallel_links"] = links
                overrides.append(link)
    found = {"link_overrides": overrides, "failed_links": failed}
    return {field: links for field, links in found.items() if links}
