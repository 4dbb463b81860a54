"""Writes the wiring of a real fabric as a `fat_tree`, if that holds every cable with its rate.

Spines are the neighbours of the switches with hosts, and form the pods with these. Any other switch
is a core switch, or a leaf without hosts if it joins spines of one pod. The spines that share core
switches, one of each pod, have the same *position*. Missing cables become failed links.
"""

import itertools
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from planner.formats.fabrics.leaf_spine import leaf_spine_shape
from planner.formats.fabrics.tiers import Switches, usual_count
from planner.formats.fabrics.two_tiers import (
    LEAST_LINKED,
    Bundle,
    NotLeafSpine,
    Tiers,
    attach_hosts,
    find_bundles,
)
from planner.formats.fabrics.units import rate_text
from planner.formats.fabrics.wiring import Shape, Wiring
from planner.models.topologies.fabrics.validation.tiers import MOST_ROUTES

Bundles = Mapping[tuple[int, int], Bundle]
"""By (leaf or core switch, spine)."""


class NotFatTree(Exception):
    """The wiring has three tiers, but no `fat_tree` holds it; the message says why."""


class _Tree(NamedTuple):
    """The switches of a fat-tree, by device number."""

    leaves: list[list[int]]
    """By pod."""
    spines: list[tuple[int, ...]]
    """By position and then by pod."""
    cores: list[list[int]]
    """By position."""


def recognise_fat_tree(wiring: Wiring) -> Shape | None:
    """Return a wiring with names as a fat-tree; `None` if it has no core switches between pods."""
    try:
        hosts_by_leaf, host_rates, switch_cables = attach_hosts(wiring)
    except NotLeafSpine:
        return None
    switches = Switches(wiring)
    leaves, cores = _leaves_and_cores(switches, set(hosts_by_leaf))
    if not cores:
        return None

    try:
        bundles = find_bundles(switch_cables, leaves | cores, hosts_by_leaf.keys(), wiring.names)
    except NotLeafSpine as reason:
        raise NotFatTree(reason) from None
    tree = _arrange(switches, leaves, cores)
    _check_paths(tree, bundles, set(hosts_by_leaf))

    # Below the core, the pods are one leaf-spine fabric. The first pod's spines stand for all.
    first_pod = {spine: spines[0] for spines in tree.spines for spine in spines}
    tiers = Tiers(
        leaves=tuple(itertools.chain(*tree.leaves)),
        spines=tuple(spines[0] for spines in tree.spines),
        hosts_by_leaf=hosts_by_leaf,
        host_rates=host_rates,
        bundles={(a, first_pod[b]): bundle for (a, b), bundle in bundles.items() if a in leaves},
    )
    shape = leaf_spine_shape(wiring, tiers, dict(enumerate(wiring.names)))

    fields: dict[str, object] = {
        "kind": "fat_tree",
        "pods": len(tree.leaves),
        "spines": len(tree.spines),
    }
    fields |= _with_own_spines(shape.topology, tree, wiring)
    fields |= _core_fields(tree, bundles, wiring.names)
    fields["real_names"] = _real_names(tree, wiring)
    topology = {**shape.topology, **fields}
    _check_path_count(topology)
    return replace(shape, topology=topology)


def _leaves_and_cores(switches: Switches, with_hosts: set[int]) -> tuple[set[int], set[int]]:
    """Return the switches other than the spines; there are no core switches above a single pod."""
    pods = switches.with_their_spines(with_hosts)
    if len(pods) < 2:
        return with_hosts, set()

    pod_of = {switch: number for number, pod in enumerate(pods) for switch in pod}
    leaves = set(with_hosts)
    for switch in switches.neighbours.keys() - pod_of.keys():
        # A leaf without hosts has several spines in one pod, whereas a core has one in each.
        spine_pods = [pod_of[peer] for peer in switches.neighbours[switch] if peer in pod_of]
        if len(spine_pods) > 1 and len(set(spine_pods)) == 1:
            leaves.add(switch)

    # Such a leaf may be the only one that is still cabled to some spine.
    in_pods = itertools.chain.from_iterable(switches.with_their_spines(leaves))
    return leaves, switches.neighbours.keys() - in_pods


def _arrange(switches: Switches, leaves: set[int], cores: set[int]) -> _Tree:
    """Return the pods and positions; raises `NotFatTree` unless they are all alike."""
    pods = switches.with_their_spines(leaves)
    pod_of = {switch: number for number, pod in enumerate(pods) for switch in pod}
    tree = _Tree([sorted(leaves.intersection(pod)) for pod in pods], [], [])
    if len(set(map(len, tree.leaves))) > 1:
        raise NotFatTree("the pods have different numbers of leaves")

    for group in switches.with_their_spines(cores):
        spines = sorted(set(group) - cores, key=pod_of.__getitem__)
        if [pod_of[spine] for spine in spines] != list(range(len(pods))):
            raise NotFatTree("some core switches do not join exactly one spine of each pod")
        tree.spines.append(tuple(spines))
        tree.cores.append(sorted(cores.intersection(group)))

    if len(tree.spines) * len(pods) < len(pod_of) - len(leaves):
        raise NotFatTree("a spine has no cable to a core switch")
    if len(set(map(len, tree.cores))) > 1:
        raise NotFatTree("the spines have different numbers of core switches")
    return tree


def _check_paths(tree: _Tree, bundles: Bundles, with_hosts: set[int]) -> None:
    """Raise `NotFatTree` if most links are missing, or traffic would need a detour."""
    switches_per_spine = len(tree.leaves[0]) + len(tree.cores[0])
    if len(bundles) < LEAST_LINKED * len(tree.spines) * len(tree.leaves) * switches_per_spine:
        raise NotFatTree("fewer than half of its links are cabled")

    # Two leaves need a common spine within a pod, and a common core switch otherwise.
    reaches = set()  # Of each leaf: the switches that it reaches upwards.
    for pod, leaves in enumerate(tree.leaves):
        for leaf in with_hosts.intersection(leaves):
            reached = set()
            for spines, cores in zip(tree.spines, tree.cores, strict=True):
                if (leaf, spines[pod]) in bundles:
                    reached.add(spines[pod])
                    reached.update(core for core in cores if (core, spines[pod]) in bundles)
            reaches.add(frozenset(reached))
    if any(one.isdisjoint(other) for one, other in itertools.combinations(reaches, 2)):
        raise NotFatTree("some leaves have no spine and no core switch in common")


def _with_own_spines(topology: Mapping[str, Any], tree: _Tree, wiring: Wiring) -> dict[str, object]:
    """Return the lists of irregular links, with each leaf's own spine for that of the first pod."""
    names = wiring.names
    pod_of = {names[leaf]: pod for pod, leaves in enumerate(tree.leaves) for leaf in leaves}
    in_each_pod = {names[spines[0]]: spines for spines in tree.spines}

    def with_own_spine(entry: dict[str, str]) -> dict[str, str]:
        spine = in_each_pod[entry["spine"]][pod_of[entry["leaf"]]]
        return entry | {"spine": names[spine]}

    fields = [field for field in ("link_overrides", "failed_links") if field in topology]
    return {field: list(map(with_own_spine, topology[field])) for field in fields}


def _core_fields(tree: _Tree, bundles: Bundles, names: Sequence[str]) -> dict[str, object]:
    """Return the fields of the core; raises `NotFatTree` if its cables differ by more than gaps."""
    by_place = {}  # The bundle or `None`, by pod, position and core switch.
    for position, (spines, cores) in enumerate(zip(tree.spines, tree.cores, strict=True)):
        for (pod, spine), (number, core) in itertools.product(enumerate(spines), enumerate(cores)):
            by_place[pod, position, number] = bundles.get((core, spine))

    cabled = [bundle for bundle in by_place.values() if bundle is not None]
    lanes = usual_count(bundle.links for bundle in cabled)
    if len({bundle.rate for bundle in cabled}) > 1:
        raise NotFatTree("the cables to the core switches have different rates")
    if any(bundle.links > lanes for bundle in cabled):
        raise NotFatTree(f"a spine has more cables to a core switch than the usual {lanes}")

    failed = []
    for (pod, position, core), bundle in sorted(by_place.items()):
        spine = tree.spines[position][pod]
        entry: dict[str, object] = {
            "spine": names[spine],
            "core": names[tree.cores[position][core]],
        }
        if bundle is None:
            failed.append(entry)
        elif bundle.links < lanes:
            failed.append(entry | {"links": lanes - bundle.links})

    fields: dict[str, object] = {"cores_per_spine": len(tree.cores[0])}
    fields["core_rate"] = rate_text(cabled[0].rate)
    if lanes > 1:
        fields["core_parallel_links"] = lanes
    if failed:
        fields["failed_core_links"] = failed
    return fields


def _real_names(tree: _Tree, wiring: Wiring) -> dict[str, str]:
    names = {}
    for pod in range(len(tree.leaves)):
        for position, spines in enumerate(tree.spines):
            names[f"pod{pod}/spine{position}"] = wiring.names[spines[pod]]
    for position, cores in enumerate(tree.cores):
        for number, core in enumerate(cores):
            names[f"spine{position}/core{number}"] = wiring.names[core]
    return names


def _check_path_count(topology: Mapping[str, Any]) -> None:
    """Raise `NotFatTree` if two hosts have more paths than a `fat_tree` may have."""
    lanes = topology.get("parallel_links", 1) * topology.get("core_parallel_links", 1)
    paths = topology["spines"] * topology["cores_per_spine"] * lanes**2
    if paths > MOST_ROUTES:
        raise NotFatTree(f"two hosts have {paths:,} paths, and the limit is {MOST_ROUTES:,}")
