"""The tree of a cloud allocation, from each node's path of switches.

The importers for AWS and Kubernetes list the nodes. This module selects those of one instance type,
groups them on each level of their paths, and fills in the hardware of a known instance type. A
`Level` maps the name of each group to its nodes, and `level_of` builds one from each node's group.
"""

from collections import Counter
from collections.abc import Callable, Container, Mapping, Sequence
from typing import Any, NamedTuple

from planner.formats.accounting import note
from planner.formats.fabrics.hosts import selected_hosts
from planner.formats.fabrics.outputs import CLUSTER_OPTIONS
from planner.formats.options import Options
from planner.formats.rank_placement.trees.output import TREE_OPTIONS, tree_data
from planner.formats.source import Source
from planner.formats.yaml_writer import InstanceData
from planner.loading.words import choices, quote
from planner.models.descriptions.cluster import cluster_fields_of
from planner.models.descriptions.hardware import catalog
from planner.models.descriptions.hostlist import natural
from planner.models.descriptions.levels import Level, level_of
from planner.models.descriptions.names import matches
from planner.models.descriptions.tables import table

CLOUD_OPTIONS = TREE_OPTIONS | {
    "instance_type": "the type of the nodes to use (default: the commonest known GPU machine)"
}


class Node(NamedTuple):
    """A node of the allocation; an unknown value is empty or zero."""

    name: str
    path: tuple[str, ...]
    """Its switches or groups, from the top level down."""
    machine: str
    """Its instance type."""
    domain: str = ""
    """Its NVLink domain."""
    gpu: str = ""
    """The model of its GPUs."""
    gpus: int = 0


def cloud_data(source: Source, nodes: Sequence[Node], options: Options) -> InstanceData:
    """Return a cluster description of the selected nodes; raises `InputError`.

    With the option `workload`, the result is an instance of rank placement instead.
    """
    listed = Counter(node.name for node in nodes)
    if twice := [name for name, count in listed.items() if count > 1]:
        source.stop("import-syntax", f"{quote(twice[0])} is listed twice", "List each node once.")

    # `selected` maps the nodes that the user has named, if any, to the user's spelling.
    selected = selected_hosts(options, listed)
    if selected:
        nodes = [node for node in nodes if node.name in selected]

    # The built-in cluster descriptions list instance types as their aliases.
    cluster_of_machine = {
        alias: name
        for name, entry in table("clusters").items()
        for alias in entry.get("aliases", ())
    }
    nodes = _of_one_type(nodes, cluster_of_machine, options)

    nodes.sort(key=_tree_order)

    # Keep the user's names and order, unless none of the remaining nodes was named.
    remaining = {node.name: node.name for node in nodes}
    names = {host: name for host, name in selected.items() if host in remaining} or remaining

    height = max(len(node.path) for node in nodes)
    levels = [_level(nodes, depth) for depth in range(height, 0, -1)]  # From the leaves up.
    domains = level_of({node.name: node.domain or node.name for node in nodes})
    if len(domains) == len(nodes):  # No domain has several nodes.
        domains = {}

    # `CLUSTER_OPTIONS` apply only to a cluster description. Those that the user has not given are
    # taken from the hardware.
    hardware = _hardware(nodes[0], cluster_of_machine)
    if "workload" not in options:
        defaults = [name for name in CLUSTER_OPTIONS if name in hardware and name not in options]
        options = options.extended({name: hardware[name] for name in defaults})

    about = {"name": source.path.stem, "source": source.name}
    nics = hardware.get("nics", ())
    return tree_data(levels, blocks=domains, names=names, about=about, options=options, nics=nics)


def _tree_order(node: Node) -> list[list[str | int]]:
    """Sort from the top switch down to the node's own name, with `node2` before `node10`."""
    return [natural(name) for name in (*node.path, node.domain, node.name)]


def _of_one_type(
    nodes: Sequence[Node], known_machines: Container[str], options: Options
) -> list[Node]:
    """Return the nodes of the chosen instance type that have all their GPUs."""
    counts = Counter(node.machine for node in nodes)
    known = [machine for machine in counts if machine in known_machines]
    default = max(known or list(counts), key=lambda machine: counts[machine])
    machine = options.choice("instance_type", list(counts), default)
    reason = f"are not of the `instance_type` {machine}"
    same_type = keep_nodes(nodes, lambda node: node.machine == machine, reason)

    gpus = max(node.gpus for node in same_type)
    return keep_nodes(same_type, lambda node: node.gpus == gpus, f"have fewer than {gpus} GPUs")


def _hardware(node: Node, cluster_of_machine: Mapping[str, str]) -> dict[str, Any]:
    """Return the fields of a pool of such nodes. What the node reports overrides its type."""
    pool: dict[str, Any] = {}
    if node.machine in cluster_of_machine:
        pool = cluster_fields_of(cluster_of_machine[node.machine])["pools"][0]

    # The reported GPU name counts only if it identifies one entry of the catalog.
    models = matches(node.gpu, catalog("gpus"))
    if len(models) == 1:
        pool["gpu"] = models[0]
    if node.gpus:
        pool["gpus_per_node"] = node.gpus
    return pool


def keep_nodes[Named: Any](
    nodes: Sequence[Named], is_kept: Callable[[Named], object], reason: str
) -> list[Named]:
    """Return the nodes that pass `is_kept`, and name the others in a note with this `reason`."""
    if others := [node.name for node in nodes if not is_kept(node)]:
        note(f"Left out, as they {reason}: {choices(others)}.")
    return list(filter(is_kept, nodes))


def _level(nodes: Sequence[Node], depth: int) -> Level:
    """Return the groups at a depth, 1 for the top. A name under several parents gets a number."""
    paths = dict.fromkeys(node.path[:depth] for node in nodes)
    uses = Counter(path[-1] for path in paths)
    group_name = {
        path: path[-1] if uses[path[-1]] == 1 else f"{path[-1]}/{index}"
        for index, path in enumerate(paths)
    }
    return level_of({node.name: group_name[node.path[:depth]] for node in nodes})
