"""Slurm's topology as groups of nodes. It has no cables or rates, so it gives no fabric."""

import re
from pathlib import Path

from planner.formats.accounting import note
from planner.formats.fabrics.hosts import hostlist, selected_hosts
from planner.formats.fabrics.outputs import (
    CLUSTER_OPTIONS,
    TRAINING_OPTIONS,
    cluster_data,
    refuse_unused,
    training_workload,
)
from planner.formats.format import Format
from planner.formats.options import Options
from planner.formats.rank_placement.slurm.sinfo import free_nodes
from planner.formats.rank_placement.slurm.switches import YAML_ENTRY, Tree, read_tree
from planner.formats.sample import Match, Sample
from planner.formats.source import Source
from planner.formats.yaml_writer import InstanceData
from planner.loading.words import quote
from planner.models.base.readable import counted
from planner.models.descriptions.hostlist import natural

FORMAT = Format(
    name="slurm-topology",
    summary="Slurm's topology.conf or `scontrol show topology`, tree or block, as groups of nodes.",
    problems=("rank_placement",),
    suffixes=(".conf",),
    read="planner.formats.rank_placement.slurm_topology:read",
    signature="planner.formats.rank_placement.slurm_topology:signature",
    options={
        "workload": "`training` for a rank_placement instance (default: a cluster description)",
        "problem": "only `rank_placement`, because the file has no cables",
        "level": (
            "the level whose switches are the groups, 0 for leaves (default: the highest that "
            "divides the selected nodes; for blocks 0)"
        ),
        "sinfo": "a file with the output of `sinfo`, to select the idle nodes instead of `hosts`",
        "partition": "the partition in `sinfo` (default: the one with a star)",
        **TRAINING_OPTIONS,
        **CLUSTER_OPTIONS,
    },
)


def signature(sample: Sample) -> Match:
    """Match a line that defines a switch, a block or a topology."""
    return Match.of(sample.has(rf"(?i)^[ \t]*(SwitchName|BlockName)[ \t]*=|{YAML_ENTRY}"))


def read(source: Path, options: Options) -> InstanceData:
    """Return a cluster description with `groups`, or a `rank_placement` instance.

    Raises `InputError` with the first error in the topology, the `sinfo` file or the options.
    """
    tree = read_tree(file := Source(source))
    if speeds := set(re.findall(r'(?im)^[^#\n]*\bLinkSpeed\s*=\s*"?(\w+)', file.text)):
        # `scontrol` prints `LinkSpeed=1` where none is configured.
        note("`LinkSpeed` is not used: all switches count alike.", is_warning=speeds != {"1"})
    for name, only in {"workload": "training", "problem": "rank_placement"}.items():
        if options.text(name, only) != only:
            fix = f"Write `{only}`, or import the fabric's `ibnetdiscover` output."
            raise options.refuse(name, "Slurm's topology has no cables or rates", fix)
    names, selection = _selected(tree, options)
    levels = [tree.groups(level, list(names)) for level in range(max(tree.level.values()) + 1)]
    # Groups that remain apart at the top are separate networks, not a level to choose.
    dividing = [at for at, groups in enumerate(levels) if len(groups) > len(levels[-1])]
    default = 0 if tree.is_blocks else max(dividing, default=0)
    level = options.whole("level", default, least=0, most=len(levels) - 1)
    if not tree.is_blocks and not any(names.keys() <= nodes for nodes in tree.below.values()):
        note(
            "warning: no switch is above all selected nodes, so Slurm may not run one job on them; "
            "check that the file is complete, or select nodes with `hosts` or `sinfo`"
        )
    counts = ", ".join(f"level {at}: {len(groups):,}" for at, groups in enumerate(levels))
    summary = f"{selection} in {counted(len(levels[level]), 'group')} of level {level} ({counts})"
    note(chosen := f"{summary}; the option `level` chooses")
    header = [chosen, "Slurm's topology has no cables or rates, so it gives no times."]
    groups = {
        group: hostlist(names[host] for host in hosts) for group, hosts in levels[level].items()
    }
    hosts = list(names.values())
    about = {"name": source.stem, "source": f"{source.name} (Slurm topology)"}
    if "workload" not in options:
        refuse_unused(options, ["problem"], "with `workload=training`")
        pool = {"name": "nodes", "hosts": hostlist(hosts)}
        return cluster_data(options, [pool], about | {"groups": groups}, header=header)
    refuse_unused(options, CLUSTER_OPTIONS, "without `workload`")
    values = {
        "problem": "rank_placement",
        "schema_version": 1,
        **about,
        "topology": {"kind": "groups", "groups": groups},
        "workload": training_workload(options, hosts),
    }
    return InstanceData(values, header=header)


def _selected(tree: Tree, options: Options) -> tuple[dict[str, str], str]:
    """Return the user's name of each selected node by its name in the tree, and a description."""
    known = frozenset().union(*tree.below.values())
    if "sinfo" not in options:
        refuse_unused(options, ["partition"], "with `sinfo`")
        everything = sorted(known, key=natural)
        # NVIDIA's Topograph pads blocks to equal size with the nodes of a partition `fake`.
        real = {name: name for name in everything if not re.fullmatch(r"fake[-_]?\d+", name)}
        names = selected_hosts(options, everything)
        if not names and 0 < len(real) < len(everything):
            padding = quote(hostlist(name for name in everything if name not in real))
            note(f"Left out the placeholder nodes {padding}; `sinfo` or `hosts` selects nodes.")
        names = names or real or {name: name for name in everything}
        return names, counted(len(names), "node")
    refuse_unused(options, ["hosts", "hostfile"], "without `sinfo`")
    partition, free = free_nodes(options)
    if absent := sorted(free - known, key=natural):
        message = f"the topology lacks the idle nodes {quote(hostlist(absent))}"
        if not free & known:
            raise options.refuse("sinfo", message, "Give both files of the same cluster.")
        note(f"warning: {message}; they are left out")
    names = {name: name for name in sorted(free & known, key=natural)}
    return names, f"{counted(len(names), 'idle node')} of the partition {quote(partition)}"
