"""The switches or blocks in `topology.conf` and in the output of `scontrol show topology`.

A file describes either a tree of switches or a list of blocks:

    SwitchName=rack1 Nodes=gpu[1-4]             BlockName=b1 Nodes=gpu[1-4]
    SwitchName=rack2 Nodes=gpu[5-8]             BlockName=b2 Nodes=gpu[5-8]
    SwitchName=core Switches=rack[1-2]          BlockSizes=4,8

Both become a `Tree`. A block is read as a leaf switch, and each larger block size adds a level of
switches that join consecutive blocks.
"""

import graphlib
import re
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from pydantic_core import PydanticCustomError

from planner.formats.rank_placement.slurm.topology_yaml import YAML_ENTRY, yaml_records
from planner.formats.source import Source, whole
from planner.loading.words import quote
from planner.models.descriptions.hostlist import MAX_HOSTS, expand_hostlist, hostlist, natural

COMMAND = re.compile(r"[^=]*[$#%>]\s*(sudo\s+)?(scontrol|sinfo|cat)(\s|$)")
"""A command line that was copied with its output, such as `me@login$ scontrol show topology`."""
COPY_AGAIN = "Correct the line, or copy the file again if it is cut off."

_KEYS = {
    "switchname": ("switchname", "nodes", "switches", "linkspeed", "level"),
    "blockname": ("blockname", "nodes", "blockindex", "blocksize"),
    "aggregatedblock": ("aggregatedblock", "nodes", "blockindex", "blocksize"),
    "blocksizes": ("blocksizes",),
}
"""The keys of an entry, by its first key."""
_PAIR = re.compile(r'\s*(?P<key>\w+)\s*=\s*(?:"(?P<quoted>[^"]*)"|(?P<bare>[^\s="]+))(?!\S)')
"""`Key=value` or `Key="value"`."""
_NAME = re.compile(r"[^\s,;\[\]=\\]{1,200}")
"""One name, such as `gpu01`; not a list such as `gpu[01-04]`."""
_MOST_LEVELS = 32
_MAX_LISTED_NAMES = 4 * MAX_HOSTS
"""The most names in a file. It exceeds `MAX_HOSTS`, as `scontrol` repeats nodes on every level."""
_MAX_GROUP_NAME = 80


@dataclass(frozen=True, slots=True)
class Switch:
    """A switch or block, with the names of its children."""

    line: int | None
    """The line that defines it; `None` in YAML."""
    nodes: Sequence[str]
    switches: Sequence[str]


@dataclass(frozen=True, slots=True)
class Tree:
    """Switches without a cycle. A node or switch may have several parents."""

    is_blocks: bool
    """Whether the file lists blocks instead of switches."""
    level: Mapping[str, int]
    """Of each switch: 0 for a leaf, else one more than its highest child."""
    below: Mapping[str, frozenset[str]]
    """The nodes under each switch."""
    parents: Mapping[str, Sequence[str]]

    def groups(self, level: int, hosts: Sequence[str]) -> dict[str, list[str]]:
        """Return the groups of hosts that the tree has if it is cut off above `level`.

        Hosts form a group if they lie under the same roots of what remains. The group is named
        after these switches: `rack1` on level 0, say, and `spine1+spine2` on level 1.
        """
        roots_of_host: dict[str, list[str]] = {host: [] for host in hosts}
        for root in self._roots_up_to(level):
            for host in self.below[root]:
                if host in roots_of_host:
                    roots_of_host[host].append(root)

        hosts_by_roots = defaultdict(list)
        for host in sorted(hosts, key=natural):  # `natural` sorts `gpu2` before `gpu10`.
            hosts_by_roots[tuple(roots_of_host[host])].append(host)

        groups: dict[str, list[str]] = {}
        for roots in sorted(hosts_by_roots, key=lambda names: natural(" ".join(names))):
            name = "+".join(roots)
            if len(name) > _MAX_GROUP_NAME or name in groups:
                # Shorten it, as in `spine1+15more/0`. The group's index at the end makes it unique.
                name = f"{roots[0][:_MAX_GROUP_NAME]}+{len(roots) - 1}more/{len(groups)}"
            groups[name] = hosts_by_roots[roots]
        return groups

    def _roots_up_to(self, level: int) -> Iterator[str]:
        """Yield the switches that are left without a parent if all above `level` are removed."""
        for name in sorted(self.level, key=natural):
            loses_all_parents = all(self.level[parent] > level for parent in self.parents[name])
            if self.level[name] <= level and loses_all_parents:
                yield name


def host_names(source: Source, line: int | None, text: str) -> list[str]:
    """Return the names in a host list at a line of a file; raises `InputError`."""
    if text.endswith(","):
        source.stop("import-syntax", "the list ends with a comma", COPY_AGAIN, line=line)

    try:
        # `scontrol` prints an empty list as `(null)`.
        names = [] if text == "(null)" else expand_hostlist(text)
    except PydanticCustomError as error:
        source.stop("import-syntax", error.message(), COPY_AGAIN, line=line)

    if invalid := [name for name in names if not _NAME.fullmatch(name)]:
        source.stop("import-syntax", f"{quote(invalid[0])} is not a name", COPY_AGAIN, line=line)
    return names


def read_tree(source: Source, topology: str = "") -> Tree:
    """Return the tree of a file; `topology` names an entry of `topology.yaml`.

    Raises `InputError` with the first error and its line.
    """
    switches: dict[str, Switch] = {}
    has_switches = has_blocks = False
    line_of_block_size: dict[str, int | None] = {}
    listed_names = 0
    for line, fields in _entries(source, topology):
        # The first pair says what an entry is: `SwitchName=rack1` gives "switchname" and "rack1".
        kind, name = next(iter(fields.items()))
        _check_keys(source, line, kind, fields)

        if kind == "switchname":
            has_switches = True
        else:
            has_blocks = True
        if has_switches and has_blocks:
            message = "the file has both switches and blocks"
            source.stop("import-unsupported", message, "Keep one topology.", line=line)

        # `topology.conf` has one line `BlockSizes=4,8`; `scontrol` prints `BlockSize=4` per block.
        if sizes := fields.get("blocksizes") or fields.get("blocksize"):
            for size in sizes.split(","):
                line_of_block_size[size] = line
        if kind == "blocksizes":
            continue
        if kind == "aggregatedblock":  # `scontrol` prints these; they are rebuilt from the sizes.
            continue

        if name in switches:
            message = f"{quote(name)} is already defined"
            if line:
                message += f" in line {switches[name].line}"
            source.stop("import-syntax", message, "Define it once.", line=line)
        switches[name] = _switch(source, line, name, fields)

        listed_names += len(switches[name].nodes) + len(switches[name].switches)
        if listed_names > _MAX_LISTED_NAMES:
            message = f"the file lists more than {_MAX_LISTED_NAMES:,} names"
            source.stop("import-size", message, "Check the ends of its ranges.", line=line)

    if not any(switch.nodes for switch in switches.values()):
        fix = "Give `topology.conf`, or the output of `scontrol show topology`."
        source.stop("import-syntax", "the file has no switch or block with nodes", fix)

    if line_of_block_size:
        switches |= _aggregated_blocks(source, list(switches), line_of_block_size)
    return _linked(source, switches, is_blocks=has_blocks)


def _check_keys(source: Source, line: int | None, kind: str, fields: Mapping[str, str]) -> None:
    if unexpected := [key for key in fields if key not in _KEYS.get(kind, ())]:
        fix = "Start the line with `SwitchName` or `BlockName`, then `Nodes` or `Switches`."
        source.stop("import-syntax", f"the key `{unexpected[0]}` is unexpected", fix, line=line)


def _switch(source: Source, line: int | None, name: str, fields: Mapping[str, str]) -> Switch:
    if not _NAME.fullmatch(name):
        source.stop("import-syntax", f"{quote(name)} is not a name", COPY_AGAIN, line=line)

    # Only a block may be empty, since generators pad a list of blocks with empty ones.
    if "switchname" in fields and not fields.keys() & {"nodes", "switches"}:
        message = f"the switch {quote(name)} has neither `Nodes` nor `Switches`"
        source.stop("import-syntax", message, COPY_AGAIN, line=line)

    nodes = host_names(source, line, fields.get("nodes", ""))
    children = host_names(source, line, fields.get("switches", ""))
    return Switch(line, nodes, children)


def _entries(source: Source, topology: str) -> Iterator[tuple[int | None, dict[str, str]]]:
    """Return the line and the fields of each entry, from `topology.yaml` or `Key=value` text."""
    if re.search(YAML_ENTRY, source.text, re.MULTILINE):
        return yaml_records(source, topology)
    if topology:
        source.stop("option-value", "this file has no named topologies", "Leave out `topology`.")
    return _records(source)


def _records(source: Source) -> Iterator[tuple[int, dict[str, str]]]:
    """Yield the first line and the fields of each entry, with keys in lower case."""
    entry = ""
    first_line = 0
    for number, line in enumerate(source.text.rstrip().split("\n"), start=1):
        # A backslash at the end of a line continues the entry on the next.
        if not entry:
            first_line = number
        entry += line.partition("#")[0].rstrip()
        if entry.endswith("\\"):
            entry = entry[:-1]
            continue

        # Skip a copied shell command. Only the start of a line is matched, as lines can be long.
        is_command = number == first_line and COMMAND.match(line[:300])
        if not is_command:
            fields = _fields(source, first_line, entry)
            if fields:
                yield first_line, fields
        entry = ""

    if entry:
        message = "the file ends in a continued line"
        source.stop("import-syntax", message, COPY_AGAIN, line=first_line)


def _fields(source: Source, line: int, entry: str) -> dict[str, str]:
    """Return the `Key=value` pairs of an entry, with keys in lower case."""
    if re.match(r"\s*include\s", entry, re.IGNORECASE):
        fix = "Paste the included file here, or import the output of `scontrol show topology`."
        source.stop("import-unsupported", "`Include` is not followed", fix, line=line)

    fields: dict[str, str] = {}
    unread = entry.strip()
    while unread:
        pair = _PAIR.match(unread)
        if pair is None or pair["key"].lower() in fields:
            message = f"expected a new `Key=value`, found {quote(unread.strip())}"
            source.stop("import-syntax", message, COPY_AGAIN, line=line)
        fields[pair["key"].lower()] = pair["quoted"] or pair["bare"] or ""
        unread = unread[pair.end() :]
    return fields


def _aggregated_blocks(
    source: Source, base_blocks: list[str], line_of_size: Mapping[str, int | None]
) -> dict[str, Switch]:
    """Return the larger blocks, as switches that join consecutive blocks of the next smaller size.

    Sizes count nodes, and the smallest is that of the base blocks. With the sizes 4 and 8, the
    block `size8-0` joins the first two base blocks, `size8-1` the next two, and so on.
    """
    words = sorted(line_of_size, key=natural)
    sizes = [whole(word) or 0 for word in words]  # 0 marks a word that is no number.
    *_, line = line_of_size.values()  # Errors are reported at the line of the last size.

    aggregated: dict[str, Switch] = {}
    children = base_blocks
    child_size = sizes[0]
    for size in sizes:
        if not size or size % child_size:
            message = f"{quote(','.join(words))} are not block sizes"
            fix = "Write node counts, each a multiple of the one before."
            source.stop("import-syntax", message, fix, line=line)

        fanout = size // child_size  # It is 1 for the base blocks, which exist already.
        if fanout > 1:
            parents = {}
            for index, start in enumerate(range(0, len(children), fanout)):
                joined = children[start : start + fanout]
                parents[f"size{size}-{index}"] = Switch(line, nodes=(), switches=joined)
            aggregated |= parents
            children = list(parents)
        child_size = size
    return aggregated


def _children_first(source: Source, switches: Mapping[str, Switch]) -> list[str]:
    """Return the switches in topological order; raises `InputError` for a cycle."""
    children = {name: switch.switches for name, switch in switches.items()}
    try:
        return list(graphlib.TopologicalSorter(children).static_order())
    except graphlib.CycleError as error:
        cycle = error.args[1][::-1]  # `graphlib` lists each child before its parent.
        message = f"the switches form a cycle: {' lists '.join(map(quote, cycle[:12]))}"
        fix = "List under `Switches` only the switches one level down."
        source.stop("import-unsupported", message, fix, line=switches[cycle[0]].line)


def _linked(source: Source, switches: Mapping[str, Switch], *, is_blocks: bool) -> Tree:
    """Check that the switches form a hierarchy, and compute each one's level and nodes."""
    parents: dict[str, list[str]] = {name: [] for name in switches}
    for name, switch in switches.items():
        if missing := [child for child in switch.switches if child not in switches]:
            message = f"{quote(name)} lists {quote(hostlist(missing))}, which no line defines"
            source.stop("import-reference", message, COPY_AGAIN, line=switch.line)
        for child in switch.switches:
            parents[child].append(name)

    level: dict[str, int] = {}
    below: dict[str, frozenset[str]] = {}
    for name in _children_first(source, switches):
        switch = switches[name]
        level[name] = max((level[child] + 1 for child in switch.switches), default=0)
        if level[name] > _MOST_LEVELS:
            message = f"the tree has more than {_MOST_LEVELS} levels"
            source.stop("import-size", message, "Check the lists of switches.", line=switch.line)

        if switch.switches:
            below[name] = frozenset().union(*(below[child] for child in switch.switches))
        else:
            below[name] = frozenset(switch.nodes)

        # `scontrol` lists the nodes of an upper switch too. Each must be under one of its children.
        if stray := [node for node in switch.nodes if node not in below[name]]:
            message = f"{quote(name)} lists {quote(hostlist(stray))}, but none of its switches does"
            source.stop("import-reference", message, COPY_AGAIN, line=switch.line)
    return Tree(is_blocks=is_blocks, level=level, below=below, parents=parents)
