"""One topology of Slurm's `topology.yaml`, as the entries of a `topology.conf`."""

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
    """Yield the entries of the named topology, else of the default or first that has any."""
    data = source.document(_FIX)
    listed = source.record(RootModel[list[_Topology]], data, _FIX).root
    known = {*_Topology.model_fields, *_Switch.model_fields, "tree", "block", "flat"}
    note_unused_keys(unknown_keys(data, known))
    usable = [each for each in listed if each.switches or each.blocks]
    matching = [each for each in usable if name in ("", each.topology)]
    if not matching:
        message = f"the file has no tree or block topology {quote(name) if name else 'with nodes'}"
        fix = f"Choose from {choices(each.topology for each in usable)}." if usable else _FIX
        source.stop("import-unsupported", message, fix)
    chosen = max(matching, key=lambda each: each.cluster_default)
    if others := [each.topology for each in listed if each is not chosen]:
        note(
            f"Read {quote(chosen.topology)}, not {choices(others)}; the option `topology` chooses."
        )
    if empty := [each.switch for each in chosen.switches if not (each.nodes or each.children)]:
        note(f"Switches without `nodes` or `children`: {choices(empty)}.")
    for switch in chosen.switches:
        below = {"switches": _text(switch.children), "nodes": _text(switch.nodes)}
        yield None, {"switchname": switch.switch, **below}
    for block in chosen.blocks:
        yield None, {"blockname": block.block, "nodes": _text(block.nodes)}
    if chosen.block_sizes:
        yield None, {"blocksizes": _text(chosen.block_sizes)}


def _text(names: _Names) -> str:
    return ",".join(map(str, names)) if isinstance(names, list) else str(names or "")
