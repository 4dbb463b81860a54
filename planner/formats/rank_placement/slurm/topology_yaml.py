"""One topology of Slurm's `topology.yaml`, as the entries of a `topology.conf`.

    - topology: fabric
      cluster_default: true
      tree:
        switches:
          - {switch: rack1, nodes: "gpu[1-4]"}
          - {switch: core, children: rack1}

The first switch becomes `{"switchname": "rack1", "switches": "", "nodes": "gpu[1-4]"}`. Instead of
`tree`, a topology may have `block`, with `blocks` and `block_sizes`.
"""

from collections.abc import Iterator

from pydantic import AliasPath, BaseModel, Field, RootModel

from planner.formats.accounting import note, note_unused_keys, unknown_keys
from planner.formats.source import Source
from planner.loading.words import choices, quote
from planner.models.base.record import Name

YAML_ENTRY = r"""(^[ \t]*-[ \t{]+["']?topology|^[^#\n]{0,200}cluster_default)["']?[ \t]*:"""
"""The start of a topology, or a later key, since some writers sort the keys."""
_FIX = "Correct the entry, or import the output of `scontrol show topology`."
_Names = str | int | list[str | int] | None


class _Switch(BaseModel, defer_build=True, extra="forbid"):
    switch: Name
    children: _Names = None
    nodes: _Names = None


class _Block(BaseModel, defer_build=True, extra="forbid"):
    block: Name
    nodes: _Names = None


class _Topology(BaseModel, defer_build=True):
    topology: Name
    cluster_default: bool = False
    switches: list[_Switch] = Field([], validation_alias=AliasPath("tree", "switches"))
    blocks: list[_Block] = Field([], validation_alias=AliasPath("block", "blocks"))
    block_sizes: _Names = Field(None, validation_alias=AliasPath("block", "block_sizes"))


def yaml_records(source: Source, name: str) -> Iterator[tuple[None, dict[str, str]]]:
    """Yield the entries of the topology `name`, each after its line number, which is unknown."""
    data = source.document(_FIX)
    topologies = source.record(RootModel[list[_Topology]], data, _FIX).root
    known = {*_Topology.model_fields, *_Switch.model_fields, "tree", "block", "flat"}
    note_unused_keys(unknown_keys(data, known))

    chosen = _choose(source, topologies, name)
    empty = [switch.switch for switch in chosen.switches if not (switch.nodes or switch.children)]
    if empty:
        note(f"Switches without `nodes` or `children`: {choices(empty)}.")

    for switch in chosen.switches:
        below = {"switches": _text(switch.children), "nodes": _text(switch.nodes)}
        yield None, {"switchname": switch.switch, **below}
    for block in chosen.blocks:
        yield None, {"blockname": block.block, "nodes": _text(block.nodes)}
    if chosen.block_sizes:
        yield None, {"blocksizes": _text(chosen.block_sizes)}


def _choose(source: Source, topologies: list[_Topology], name: str) -> _Topology:
    """Return the topology `name`. If that is empty, return the default, or else the first."""
    usable = [entry for entry in topologies if entry.switches or entry.blocks]
    matching = [entry for entry in usable if not name or entry.topology == name]
    if not matching:
        message = f"the file has no tree or block topology {quote(name) if name else 'with nodes'}"
        fix = f"Choose from {choices(entry.topology for entry in usable)}." if usable else _FIX
        source.stop("import-unsupported", message, fix)

    chosen = next((entry for entry in matching if entry.cluster_default), matching[0])
    if others := [entry.topology for entry in topologies if entry is not chosen]:
        note(
            f"Read {quote(chosen.topology)}, not {choices(others)}; the option `topology` chooses."
        )
    return chosen


def _text(names: _Names) -> str:
    """Return a value as `topology.conf` writes it, with commas between the items of a list."""
    if isinstance(names, list):
        return ",".join(map(str, names))
    return str(names or "")
