"""The tree of a cloud allocation, from each node's path of switches."""

from collections import Counter
from collections.abc import Callable, Sequence
from typing import Any, NamedTuple, TypeVar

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
Named = TypeVar("Named", bound=Any)


class Node(NamedTuple):
    """A node, with its `path` from the top level down; an unknown value is empty."""

    name: str
    path: tuple[str, ...]
    machine: str
    domain: str = ""
    gpu: str = ""
    gpus: int = 0


def cloud_data(source: Source, nodes: Sequence[Node], options: Options) -> InstanceData:
    """Return the selected nodes of one instance type, by path; raises `InputError`."""
    listed = Counter(node.name for node in nodes)
    if twice := [name for name, count in listed.items() if count > 1]:
        source.stop("import-syntax", f"{quote(twice[0])} is listed twice", "List each node once.")
    selected = selected_hosts(options, listed)
    nodes = [node for node in nodes if node.name in (selected or listed)]
    known = {x: key for key, entry in table("clusters").items() for x in entry.get("aliases", ())}
    machines = Counter(node.machine for node in nodes)
    usual = max(machines, key=lambda machine: (machine in known, machines[machine]))
    machine = options.choice("instance_type", list(machines), usual)
    nodes = only(nodes, lambda x: x.machine == machine, f"are not of the `instance_type` {machine}")
    gpus = max(node.gpus for node in nodes)
    nodes = only(nodes, lambda node: node.gpus == gpus, f"have fewer than {gpus} GPUs")
    nodes.sort(key=lambda node: [natural(name) for name in (*node.path, node.domain, node.name)])
    kept = {node.name: node.name for node in nodes}
    names = {host: name for host, name in selected.items() if host in kept} or kept
    height = max(len(node.path) for node in nodes)
    levels = [_level(nodes, depth) for depth in range(height, 0, -1)]
    domains = level_of({node.name: node.domain or node.name for node in nodes})
    pool = cluster_fields_of(known[machine])["pools"][0] if machine in known else {}
    if len(models := matches(nodes[0].gpu, catalog("gpus"))) == 1:
        pool["gpu"] = models[0]
    if gpus:
        pool["gpus_per_node"] = gpus
    if "workload" not in options:
        stated = [name for name in CLUSTER_OPTIONS if name in pool and name not in options]
        options = options.extended({name: pool[name] for name in stated})
    about = {"name": source.path.stem, "source": source.name}
    blocks = domains if len(domains) < len(nodes) else {}
    return tree_data(levels, blocks, names, about, options, pool.get("nics", ()))


def only(nodes: Sequence[Named], is_kept: Callable[[Named], object], reason: str) -> list[Named]:
    """Return some of the nodes, and name the others."""
    if others := [node.name for node in nodes if not is_kept(node)]:
        note(f"Left out, as they {reason}: {choices(others)}.")
    return list(filter(is_kept, nodes))


def _level(nodes: Sequence[Node], depth: int) -> Level:
    """Return the groups at a depth. A name that recurs under other parents gets a number."""
    paths = dict.fromkeys(node.path[:depth] for node in nodes)
    uses = Counter(path[-1] for path in paths)
    name = {x: x[-1] if uses[x[-1]] == 1 else f"{x[-1]}/{at}" for at, x in enumerate(paths)}
    return level_of({node.name: name[node.path[:depth]] for node in nodes})
