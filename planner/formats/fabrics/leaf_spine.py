"""Writes a wiring as a `leaf_spine` topology: a regular fabric, followed by its exceptions.

A *bundle* is the set of parallel links between a leaf and a spine. The most frequent bundle and
host rate describe the regular fabric. Pairs without a link become `failed_links`, other bundles
`link_overrides`, and other rates of hosts `host_rates`.

A `Wiring` lists hosts and switches by number, and their cables. Its `names` are indexed by these
numbers, and are empty if the file has none. `Tiers` divides the switches into leaves and spines,
and holds the `bundles` by (leaf, spine). A host is one port of a server.
"""

import itertools
from collections import defaultdict
from collections.abc import Mapping

from planner.formats.fabrics.two_tiers import Bundle, Tiers, find_tiers
from planner.formats.fabrics.units import rate_text, time_text
from planner.formats.fabrics.wiring import Shape, Wiring, most_common, ranges


def recognise(wiring: Wiring) -> Shape:
    """Return the wiring as a leaf-spine topology; raises `NotLeafSpine` with the reason."""
    tiers = find_tiers(wiring)
    return leaf_spine_shape(wiring, tiers, _device_names(wiring, tiers))


def leaf_spine_shape(wiring: Wiring, tiers: Tiers, names: Mapping[int, str]) -> Shape:
    """Return the topology of these tiers, whose devices have the given names."""
    usual_bundles = _usual_bundles(tiers, has_names=bool(wiring.names))

    topology: dict[str, object] = {"kind": "leaf_spine", "leaves": len(tiers.leaves)}
    topology |= _spine_fields(usual_bundles)
    topology |= _host_fields(tiers, names)

    # The dump of a real fabric has names, and a simulator's input has numbers and latencies.
    notes = []
    if wiring.names:
        topology["leaves"] = [names[leaf] for leaf in tiers.leaves]
        if tiers.spines:
            topology["spines"] = [names[spine] for spine in tiers.spines]
    else:
        latencies = [cable.latency for cable in wiring.cables]
        topology["latency"] = time_text(max(latencies))
        notes.append(
            f"Device numbers: leaves {ranges(list(tiers.leaves))}, spines "
            f"{ranges(list(tiers.spines))}, hosts {ranges(list(wiring.hosts))}, in this order."
        )
        if len(set(latencies)) > 1:
            notes.append("The links have different latencies; `latency` is the largest of them.")

    topology |= _link_exceptions(tiers, usual_bundles, names)
    # The field `servers` lists the hosts of each server that has several ports.
    topology |= wiring.server_field()
    hosts = tuple(names[host] for host in sorted(wiring.hosts))
    return Shape(topology=topology, hosts=hosts, notes=tuple(notes))


def _device_names(wiring: Wiring, tiers: Tiers) -> dict[int, str]:
    if wiring.names:
        return dict(enumerate(wiring.names))
    return {
        **{leaf: f"leaf{index}" for index, leaf in enumerate(tiers.leaves)},
        **{spine: f"spine{index}" for index, spine in enumerate(tiers.spines)},
        **{host: f"host{host}" for host in wiring.hosts},
    }


def _usual_bundles(tiers: Tiers, *, has_names: bool) -> list[Bundle]:
    """Return the regular bundle of each spine, in the order of the spines."""
    if not tiers.spines:
        return []

    # Only `spine_groups` can give spines different regular bundles, and that field has no place
    # for names. Named spines therefore all share one regular bundle.
    usual_overall = most_common(list(tiers.bundles.values()))
    if has_names:
        return [usual_overall] * len(tiers.spines)

    by_spine: defaultdict[int, list[Bundle]] = defaultdict(list)
    for (_, spine), bundle in tiers.bundles.items():
        by_spine[spine].append(bundle)
    # `preferred` wins a tie, and stands in for a spine without links.
    return [most_common(by_spine[spine], preferred=usual_overall) for spine in tiers.spines]


def _spine_fields(usual_bundles: list[Bundle]) -> dict[str, object]:
    """Return `spines` if all spines are alike, and otherwise a group per run of equal spines."""
    if not usual_bundles:
        return {"spines": 0}
    if len(set(usual_bundles)) == 1:
        return {"spines": len(usual_bundles), **_bundle_fields(usual_bundles[0])}

    groups = [
        {"count": len(list(run)), **_bundle_fields(bundle)}
        for bundle, run in itertools.groupby(usual_bundles)
    ]
    return {"spine_groups": groups}


def _bundle_fields(bundle: Bundle) -> dict[str, object]:
    fields: dict[str, object] = {"link_rate": rate_text(bundle.rate)}
    if bundle.links > 1:
        fields["parallel_links"] = bundle.links
    return fields


def _host_fields(tiers: Tiers, names: Mapping[int, str]) -> dict[str, object]:
    """Return the fields that place the hosts and give their rates."""
    hosts_by_leaf = {
        names[leaf]: [names[host] for host in tiers.hosts_by_leaf.get(leaf, [])]
        for leaf in tiers.leaves
    }

    # `hosts_per_leaf` stands for equally large leaves with the hosts `host0`, `host1`, ...
    fields: dict[str, object] = {}
    leaf_sizes = {len(hosts) for hosts in hosts_by_leaf.values()}
    all_hosts = [host for hosts in hosts_by_leaf.values() for host in hosts]
    has_default_names = all_hosts == [f"host{index}" for index in range(len(all_hosts))]
    if len(leaf_sizes) == 1 and has_default_names:
        fields["hosts_per_leaf"] = leaf_sizes.pop()
    else:
        fields["hosts"] = hosts_by_leaf

    usual_rate = most_common(list(tiers.host_rates.values()))
    fields["nic_rate"] = rate_text(usual_rate)
    other_rates = {}
    for host, rate in tiers.host_rates.items():
        if rate != usual_rate:
            other_rates[names[host]] = rate_text(rate)
    if other_rates:
        fields["host_rates"] = other_rates
    return fields


def _link_exceptions(
    tiers: Tiers, usual_bundles: list[Bundle], names: Mapping[int, str]
) -> dict[str, object]:
    """Return the fields `link_overrides` and `failed_links`, where they have entries."""
    overrides = []
    failed = []
    for leaf in tiers.leaves:
        for spine, usual in zip(tiers.spines, usual_bundles, strict=True):
            entry: dict[str, object] = {"leaf": names[leaf], "spine": names[spine]}
            bundle = tiers.bundles.get((leaf, spine))
            if bundle is None:
                failed.append(entry)
            elif bundle != usual:
                if bundle.rate != usual.rate:
                    entry["up_rate"] = entry["down_rate"] = rate_text(bundle.rate)
                if bundle.links != usual.links:
                    entry["parallel_links"] = bundle.links
                overrides.append(entry)

    fields = {"link_overrides": overrides, "failed_links": failed}
    return {name: entries for name, entries in fields.items() if entries}
