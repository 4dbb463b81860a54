"""Slurm's topology as groups of nodes. It has no cables or rates, so it gives no fabric."""

# An example of `topology.conf`. Instead of switches, it may have lines `BlockName=b1 Nodes=...`.
#
#     SwitchName=rack1 Nodes=gpu[1-4]
#     SwitchName=rack2 Nodes=gpu[5-8]
#     SwitchName=core Switches=rack[1-2]

import re
from pathlib import Path

from planner.formats.accounting import note
from planner.formats.fabrics.hosts import selected_hosts
from planner.formats.fabrics.outputs import refuse_unused
from planner.formats.format import Format
from planner.formats.options import Options
from planner.formats.rank_placement.slurm.sinfo import free_nodes
from planner.formats.rank_placement.slurm.switches import Tree, read_tree
from planner.formats.rank_placement.slurm.topology_yaml import YAML_ENTRY
from planner.formats.rank_placement.trees.output import TREE_OPTIONS, tree_data
from planner.formats.sample import Match, Sample
from planner.formats.source import Source
from planner.formats.yaml_writer import InstanceData
from planner.loading.words import quote
from planner.models.descriptions.hostlist import hostlist, natural

FORMAT = Format(
    name="slurm-topology",
    summary="Slurm's topology.conf, topology.yaml or `scontrol show topology`, as groups of nodes.",
    problems=("rank_placement",),
    suffixes=(".conf", ".yaml"),
    read="planner.formats.rank_placement.slurm_topology:read",
    signature="planner.formats.rank_placement.slurm_topology:signature",
    options={
        **TREE_OPTIONS,
        "topology": "the entry of topology.yaml (default: the cluster's, else the first usable)",
        "sinfo": "a file with the output of `sinfo`, to select the idle nodes instead of `hosts`",
        "partition": "the partition in `sinfo` (default: the one with a star)",
    },
)


def signature(sample: Sample) -> Match:
    """Match a line that defines a switch, a block or a topology."""
    return Match.of(sample.has(rf"(?i)^[ \t]*(SwitchName|BlockName)[ \t]*=|{YAML_ENTRY}"))


def read(source: Path, options: Options) -> InstanceData:
    """Return a cluster description with `groups`, or a `rank_placement` instance.

    Raises `InputError` with the first error in the topology, the `sinfo` file or the options.
    """
    file = Source(source)
    tree = read_tree(file, options.text("topology", ""))
    if speeds := set(re.findall(r'(?im)^[^#\n]*\bLinkSpeed\s*=\s*"?(\w+)', file.text)):
        # `scontrol` prints `LinkSpeed=1` where none is configured.
        note("`LinkSpeed` is not used: all switches count alike.", is_warning=speeds != {"1"})

    names = _idle_nodes(tree, options) if "sinfo" in options else _listed_nodes(tree, options)
    levels = [tree.groups(level, list(names)) for level in range(max(tree.level.values()) + 1)]
    has_common_switch = any(nodes.issuperset(names) for nodes in tree.below.values())
    if not tree.is_blocks and not has_common_switch:
        note(
            "warning: no switch is above all selected nodes, so Slurm may not run one job on them; "
            "check that the file is complete, or select nodes with `hosts` or `sinfo`"
        )

    blocks = levels[0] if tree.is_blocks else {}
    about = {"name": source.stem, "source": f"{source.name} (Slurm topology)"}
    return tree_data(levels, blocks=blocks, names=names, about=about, options=options)


def _listed_nodes(tree: Tree, options: Options) -> dict[str, str]:
    """Return the user's name of each node in `hosts`, by its name in the tree; by default all."""
    refuse_unused(options, ["partition"], "with `sinfo`")
    all_nodes = sorted(frozenset().union(*tree.below.values()), key=natural)
    if selected := selected_hosts(options, all_nodes):
        return selected

    # NVIDIA's Topograph pads blocks to equal size with the nodes of a partition `fake`.
    placeholders = [name for name in all_nodes if re.fullmatch(r"fake[-_]?\d+", name)]
    left_out: set[str] = set()
    if 0 < len(placeholders) < len(all_nodes):
        left_out = set(placeholders)
        padding = quote(hostlist(placeholders))
        note(f"Left out the placeholder nodes {padding}; `sinfo` or `hosts` selects nodes.")
    return {name: name for name in all_nodes if name not in left_out}


def _idle_nodes(tree: Tree, options: Options) -> dict[str, str]:
    """Return the nodes of the tree that `sinfo` lists as idle, each mapped to its own name."""
    refuse_unused(options, ["hosts", "hostfile"], "without `sinfo`")
    in_tree = frozenset().union(*tree.below.values())
    partition, idle = free_nodes(options)
    if absent := sorted(idle - in_tree, key=natural):
        message = f"the topology lacks the idle nodes {quote(hostlist(absent))}"
        if not idle & in_tree:
            raise options.refuse("sinfo", message, "Give both files of the same cluster.")
        note(f"warning: {message}; they are left out")

    note(f"The nodes are the idle ones of the partition {quote(partition)}.")
    return {name: name for name in sorted(idle & in_tree, key=natural)}
