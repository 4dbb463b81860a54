"""The switches or blocks in `topology.conf` and in the output of `scontrol show topology`."""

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
"""A command line that was copied with its output."""
COPY_AGAIN = "Correct the line, or copy the file again if it is cut off."

_KEYS = {
    "switchname": ("switchname", "nodes", "switches", "linkspeed", "level"),
    "blockname": ("blockname", "nodes", "blockindex", "blocksize"),
    "aggregatedblock": ("aggregatedblock", "nodes", "blockindex", "blocksize"),
    "blocksizes": ("blocksizes",),
}
"""The keys of an entry, by its first key."""
_PAIR = re.compile(r'\s*(\w+)\s*=\s*(?:"([^"]*)"|([^\s="]+))(?!\S)')
_NAME = re.compile(r"[^\s,;\[\]=\\]{1,200}")
_MOST_LEVELS = 32


@dataclass(frozen=True, slots=True)
class Switch:
    """A switch or block, with the names of its children."""

    line: int | None
    nodes: Sequence[str]
    switches: Sequence[str]


@dataclass(frozen=True, slots=True)
class Tree:
    """Switches without a cycle. A node or switch may have several parents."""

    is_blocks: bool
    level: Mapping[str, int]
    """Of each switch: 0 for a leaf, else one more than its highest child."""
    below: Mapping[str, frozenset[str]]
    """The nodes under each switch."""
    parents: Mapping[str, Sequence[str]]

    def groups(self, level: int, hosts: Sequence[str]) -> dict[str, list[str]]:
        """Return the hosts grouped by the set of their highest switches up to a level."""
        above: dict[str, list[str]] = {host: [] for host in hosts}
        for name in sorted(self.level, key=natural):
            is_highest = all(self.level[parent] > level for parent in self.parents[name])
            if self.level[name] <= level and is_highest:
                for host in filter(above.__contains__, self.below[name]):
                    above[host].append(name)
        members = defaultdict(list)
        for host in sorted(hosts, key=natural):
            members[tuple(above[host])].append(host)
        groups: dict[str, list[str]] = {}
        for switches in sorted(members, key=lambda names: natural(" ".join(names))):
            name = "+".join(switches)
            if len(name) > 80 or name in groups:
                name = f"{switches[0][:80]}+{len(switches) - 1}more/{len(groups)}"
            groups[name] = members[switches]
        return groups


def host_names(source: Source, line: int | None, text: str) -> list[str]:
    """Return the names in a host list at a line of a file; raises `InputError`."""
    if text.endswith(","):
        source.stop("import-syntax", "the list ends with a comma", COPY_AGAIN, line=line)
    try:
        names = [] if text == "(null)" else expand_hostlist(text)
    except PydanticCustomError as error:
        source.stop("import-syntax", error.message(), COPY_AGAIN, line=line)
    if odd := [name for name in names if not _NAME.fullmatch(name)]:
        source.stop("import-syntax", f"{quote(odd[0])} is not a name", COPY_AGAIN, line=line)
    return names


def read_tree(source: Source, topology: str = "") -> Tree:
    """Return the tree of a file. Raises `InputError` with the first error and its line."""
    switches: dict[str, Switch] = {}
    kinds = set()
    block_sizes: dict[str, int | None] = {}  # The line of each size.
    listed = 0
    for line, fields in _entries(source, topology):
        kind, name = next(iter(fields.items()))
        if odd := [key for key in fields if key not in _KEYS.get(kind, ())]:
            fix = "Start the line with `SwitchName` or `BlockName`, then `Nodes` or `Switches`."
            source.stop("import-syntax", f"the key `{odd[0]}` is unexpected", fix, line=line)
        kinds.add("tree" if kind == "switchname" else "blocks")
        if len(kinds) > 1:
            message = "the file has both switches and blocks"
            source.stop("import-unsupported", message, "Keep one topology.", line=line)
        if sizes := fields.get("blocksizes") or fields.get("blocksize"):
            block_sizes |= dict.fromkeys(sizes.split(","), line)
        if kind in ("blocksizes", "aggregatedblock"):
            continue
        if name in switches:
            where = f" in line {switches[name].line}" if line else ""
            message = f"{quote(name)} is already defined{where}"
            source.stop("import-syntax", message, "Define it once.", line=line)
        switches[name] = _switch(source, line, name, fields)
        listed += len(switches[name].nodes) + len(switches[name].switches)
        if listed > 4 * MAX_HOSTS:
            message = f"the file lists more than {4 * MAX_HOSTS:,} names"
            source.stop("import-size", message, "Check the ends of its ranges.", line=line)
    if not any(switch.nodes for switch in switches.values()):
        fix = "Give `topology.conf`, or the output of `scontrol show topology`."
        source.stop("import-syntax", "the file has no switch or block with nodes", fix)
    if block_sizes:
        text = ",".join(sorted(block_sizes, key=natural))
        switches |= _aggregated(source, list(switches), [*block_sizes.values()][-1], text)
    return _linked(source, switches, is_blocks="blocks" in kinds)


def _switch(source: Source, line: int | None, name: str, fields: Mapping[str, str]) -> Switch:
    if not _NAME.fullmatch(name):
        source.stop("import-syntax", f"{quote(name)} is not a name", COPY_AGAIN, line=line)
    # Generators pad a list of blocks with empty ones.
    if "switchname" in fields and not fields.keys() & {"nodes", "switches"}:
        message = f"the switch {quote(name)} has neither `Nodes` nor `Switches`"
        source.stop("import-syntax", message, COPY_AGAIN, line=line)
    nodes = host_names(source, line, fields.get("nodes", ""))
    return Switch(line, nodes, host_names(source, line, fields.get("switches", "")))


def _entries(source: Source, topology: str) -> Iterator[tuple[int | None, dict[str, str]]]:
    if re.search(YAML_ENTRY, source.text, re.MULTILINE):
        return yaml_records(source, topology)
    if topology:
        source.stop("option-value", "this file has no named topologies", "Leave out `topology`.")
    return _records(source)


def _records(source: Source) -> Iterator[tuple[int, dict[str, str]]]:
    """Yield the first line and the fields of each entry, with keys in lower case."""
    text = ""
    first = 0
    for number, line in enumerate(source.text.rstrip().split("\n"), start=1):
        first = first if text else number
        text += line.partition("#")[0].rstrip()
        if text.endswith("\\"):
            text = text[:-1]
            continue
        if COMMAND.match(line[:300]) and number == first:
            text = ""
        if re.match(r"\s*include\s", text, re.IGNORECASE):
            fix = "Paste the included file here, or import the output of `scontrol show topology`."
            source.stop("import-unsupported", "`Include` is not followed", fix, line=first)
        fields: dict[str, str] = {}
        text = text.strip()
        while text:
            pair = _PAIR.match(text)
            if pair is None or pair[1].lower() in fields:
                message = f"expected a new `Key=value`, found {quote(text.strip())}"
                source.stop("import-syntax", message, COPY_AGAIN, line=first)
            fields[pair[1].lower()] = pair[2] or pair[3] or ""
            text = text[pair.end() :]
        if fields:
            yield first, fields
    if text:
        source.stop("import-syntax", "the file ends in a continued line", COPY_AGAIN, line=first)


def _aggregated(
    source: Source, blocks: list[str], line: int | None, text: str
) -> dict[str, Switch]:
    """Return the larger blocks that the node counts in `text` make of consecutive blocks."""
    sizes = [whole(word) or 0 for word in text.split(",")]
    larger: dict[str, Switch] = {}
    for size, previous in zip(sizes, [sizes[0], *sizes], strict=False):
        if not size or size % previous:
            fix = "Write node counts, each a multiple of the one before."
            source.stop("import-syntax", f"{quote(text)} are not block sizes", fix, line=line)
        if (count := size // previous) > 1:
            parts = [blocks[at : at + count] for at in range(0, len(blocks), count)]
            blocks = [f"size{size}-{at}" for at in range(len(parts))]
            larger |= {
                name: Switch(line, (), part) for name, part in zip(blocks, parts, strict=True)
            }
    return larger


def _linked(source: Source, switches: Mapping[str, Switch], *, is_blocks: bool) -> Tree:
    parents: dict[str, list[str]] = {name: [] for name in switches}
    for name, switch in switches.items():
        if missing := [child for child in switch.switches if child not in switches]:
            message = f"{quote(name)} lists {quote(hostlist(missing))}, which no line defines"
            source.stop("import-reference", message, COPY_AGAIN, line=switch.line)
        for child in switch.switches:
            parents[child].append(name)
    children = {name: switch.switches for name, switch in switches.items()}
    try:
        upwards = list(graphlib.TopologicalSorter(children).static_order())
    except graphlib.CycleError as error:
        cycle = error.args[1][::-1]
        message = f"the switches form a cycle: {' lists '.join(map(quote, cycle[:12]))}"
        fix = "List under `Switches` only the switches one level down."
        source.stop("import-unsupported", message, fix, line=switches[cycle[0]].line)
    level: dict[str, int] = {}
    below: dict[str, frozenset[str]] = {}
    for name in upwards:
        switch = switches[name]
        level[name] = max((level[child] + 1 for child in switch.switches), default=0)
        if level[name] > _MOST_LEVELS:
            message = f"the tree has more than {_MOST_LEVELS} levels"
            source.stop("import-size", message, "Check the lists of switches.", line=switch.line)
        # `scontrol` repeats the nodes of the children, which shows whether a leaf is cut off.
        lists = [below[child] for child in switch.switches] or [frozenset(switch.nodes)]
        below[name] = frozenset().union(*lists)
        if stray := [node for node in switch.nodes if node not in below[name]]:
            message = f"{quote(name)} lists {quote(hostlist(stray))}, but none of its switches does"
            source.stop("import-reference", message, COPY_AGAIN, line=switch.line)
    return Tree(is_blocks, level, below, parents)
