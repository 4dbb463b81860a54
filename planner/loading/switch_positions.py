"""Migration of a fat-tree's former field `switch_names` to `real_names`.

Beside the former field, the spine of a failure, an override or a pin was always a position, even if
another switch had that text as its real name. Such *shadowed* positions get a spelling that no name
has. Overrides are left as they are, except for those of a study, which is a file of its own.
"""

from collections.abc import Callable, Iterator
from typing import Any

from planner.loading.documents.document import Document
from planner.loading.documents.paths import Path, format_path
from planner.loading.documents.tree import at, put, remove
from planner.models.descriptions.switch_names import in_every_pod, shadowed_by

_FORMER_KEY = "switch_names"
_KEY = "real_names"
_TOPOLOGY: Path = ("topology",)
_LISTS = ("failed_links", "link_overrides", "failed_core_links")


class PositionNote(str):
    """A note that a position is another switch's real name; even a study's variants show it."""

    axis_path: Path = ()
    """Where the position stands if a study has set it, and otherwise empty."""


def with_real_names(document: Document, respell: Callable[[Document], Document]) -> Document:
    """Return an instance or a cluster without `switch_names`, and with the same meaning.

    `respell` gives the document's keys their standard spelling.
    """
    for fabric in _fabrics(document.data):
        names = at(document.data, (*fabric, _FORMER_KEY))
        later_names = at(document.data, (*fabric, _KEY)) or {}
        if not isinstance(names, dict) or not isinstance(later_names, dict):
            continue
        if later_names and not document.has_override_in((*fabric, _KEY)):
            continue  # With both keys the meaning is open, and validation refuses the former.

        data = remove(document.data, (*fabric, _FORMER_KEY))
        document = respell(document.changed(put(data, (*fabric, _KEY), names | later_names)))
        document = _with_positions_spelled_out(document, fabric)
    return document


def with_former_names(data: dict[str, Any]) -> dict[str, Any]:
    """Return an instance's data as it was before the migration, if that form has its meaning."""
    names = at(data, (*_TOPOLOGY, _KEY))
    if not names:
        return data

    shadowed = _shadowed(names)
    bare_position = {in_every_pod(spine): spine for spine in shadowed}
    former: dict[str, Any] = put(remove(data, (*_TOPOLOGY, _KEY)), (*_TOPOLOGY, _FORMER_KEY), names)
    for path in _spine_paths(data, _TOPOLOGY):
        spine = at(data, path)
        if spine in shadowed:  # It is a real name here, and would be a position there.
            return data
        if spine in bare_position:
            former = put(former, path, bare_position[spine])
    return former


def _fabrics(data: Any) -> Iterator[Path]:
    """Yield the path of an instance's topology, and of each fabric of a cluster."""
    yield _TOPOLOGY
    for parent in (("fabrics",), ("cluster", "fabrics")):
        fabrics = at(data, parent)
        if isinstance(fabrics, dict):
            yield from ((*parent, name) for name in fabrics)


def _shadowed(names: dict[Any, Any]) -> set[str]:
    """Return the bare positions of spines that read like the real name of some switch."""
    bare_positions = {part for position in names for part in str(position).split("/")}
    return bare_positions.intersection(shadowed_by(map(str, names.values())))


def _spine_paths(data: Any, fabric: Path) -> Iterator[Path]:
    """Yield the path of each text that names a spine of the fabric."""
    # An instance's own topology changes the fabric of its cluster.
    for owner in dict.fromkeys([fabric, _TOPOLOGY]):
        for field in _LISTS:
            entries = at(data, (*owner, field))
            if not isinstance(entries, list):
                continue
            for number, entry in enumerate(entries):
                if isinstance(entry, dict):
                    yield *owner, field, number, "b" if "b" in entry else "spine"
                else:
                    yield *owner, field, number, 1

    pins = at(data, ("pin",))
    if not isinstance(pins, dict):
        return
    for flow, via in pins.items():
        yield ("pin", flow, 0) if isinstance(via, list) else ("pin", flow)


def _with_positions_spelled_out(document: Document, fabric: Path) -> Document:
    """Respell the shadowed positions, with one note for each switch that is thereby meant."""
    data = document.data
    names = at(data, (*fabric, _KEY))
    shadowed = _shadowed(names)
    keeps_overrides = document.touched_by != "study" and not document.is_overridden(fabric)

    notes: dict[tuple[str, str, Path], PositionNote] = {}
    for path in _spine_paths(data, fabric):
        spine = at(data, path)
        if not isinstance(spine, str) or spine not in shadowed:
            continue
        if keeps_overrides and document.is_overridden(path):
            continue

        data = put(data, path, in_every_pod(spine))
        meant = [str(names.get(f"pod{pod}/{spine}", spine)) for pod in _pods(data, fabric, path)]
        if meant and meant != [spine]:
            switches = " or ".join(f"`{name}`" for name in meant)
            note = PositionNote(
                f"`{spine}` in `{format_path(path)}` means the switch {switches}, and not the "
                f"switch `{spine}`: beside `{_FORMER_KEY}`, spines are named by position. Import "
                "the fabric again to name them as they are called."
            )
            if document.touched_by == "study" and document.is_overridden(path):
                note.axis_path = path
            notes.setdefault((spine, switches, note.axis_path), note)
    return document.changed(data, notes=tuple(notes.values()))


def _pods(data: Any, fabric: Path, spine_path: Path) -> list[int]:
    """Return the pod of the entry that names a spine, or all pods if it does not tell."""
    pods = at(data, (*fabric, "pods"))
    if not isinstance(pods, int):
        return []  # Validation reports this.

    entry = at(data, spine_path[:-1])
    if isinstance(pod := at(entry, ("pod",)), int):
        return [pod]

    leaf = at(entry, ("leaf",)) or at(entry, ("a",)) or at(entry, (0,))
    leaves = at(data, (*fabric, "leaves"))
    if isinstance(leaves, list) and leaf in leaves:
        return [leaves.index(leaf) * pods // len(leaves)]
    return list(range(min(pods, len(at(data, (*fabric, _KEY))))))
