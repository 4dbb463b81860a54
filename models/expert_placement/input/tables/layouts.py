"""Recognises the layout of a CSV table by its headings, and passes it to that layout's reader.

`path` is the dotted name of the field, such as `workload.loads`. The layouts are tried in order:

1. A *labelled matrix* has the same names on its rows and columns.
2. A *long trace*, for the field `trace`, has `token`, `layer` and one or more columns of experts.
3. *Long loads*, for the field `loads`, have `expert` and one column of counts.
4. A *wide* table has a line per row of the array, and a column per expert, layer, slot or GPU.

*Key* columns (`token`, `step`, `layer`, `gpu`) say where a line belongs. Their ids need not be
consecutive: each is replaced by its *rank* among the distinct ids of the column.
"""

import re
from typing import Any

from numpy.typing import NDArray

from planner.models.base.sidecar import SidecarContent
from planner.models.expert_placement.input.tables.column_order import unknown_layout
from planner.models.expert_placement.input.tables.columns import rank_column
from planner.models.expert_placement.input.tables.long import read_long_loads, read_long_trace
from planner.models.expert_placement.input.tables.wide import from_labelled_matrix, from_wide_table

_KEYS = ("token", "step", "layer", "gpu")
_COUNTS = ("count", "load", "tokens")
"""Headings of the column with the token counts in a long table."""
_EXPERT_ID_NAME = re.compile(r"(expert|e|top)[-_ ]?\d*")
"""Names of the columns with expert ids in a long trace, such as `expert`, `e0` or `top_2`."""
_ID_SUFFIX = re.compile(r"(?<=\w{3})[-_ ]?(id|idx|index)$")
"""The end of a heading such as `layer_id` or `token index`, after at least three characters."""


def from_table(content: SidecarContent, path: str, experts: int | None) -> NDArray[Any]:
    """Return the array of a CSV table, whose columns are `content.arrays`.

    Only the columns that are used are looked up, so that the loader can name the others.
    """
    if "corner" in content.arrays and "matrix" in content.arrays:
        return from_labelled_matrix(content, path)

    heading_of = _headings_by_name(content)
    keys = {
        name: rank_column(content, heading_of[name], path) for name in _KEYS if name in heading_of
    }
    value_headings = [heading_of[name] for name in heading_of if name not in (*keys, "expert")]

    is_trace = path.endswith("trace")
    if is_trace and list(keys) == ["token", "layer"]:
        id_headings = [heading_of[name] for name in heading_of if _EXPERT_ID_NAME.fullmatch(name)]
        if id_headings:
            return read_long_trace(content, keys, id_headings, path)

    if path.endswith("loads") and "expert" in heading_of:
        count_heading = _count_heading(value_headings)
        if count_heading is not None:
            expert_heading = heading_of["expert"]
            return read_long_loads(content, keys, expert_heading, count_heading, path, experts)

    # Any other table must be wide. A wide trace has one line per token, and so no other key.
    has_extra_keys = is_trace and any(name != "token" for name in keys)
    if "expert" in heading_of or not value_headings or has_extra_keys:
        raise unknown_layout(list(heading_of), path)
    return from_wide_table(content, value_headings, keys, path, experts)


def _count_heading(value_headings: list[str]) -> str | None:
    """Return the only heading that names counts, or else the only heading; `None` if unclear."""
    named_as_counts = [heading for heading in value_headings if heading.lower() in _COUNTS]
    candidates = named_as_counts or value_headings
    return candidates[0] if len(candidates) == 1 else None


def _headings_by_name(content: SidecarContent) -> dict[str, str]:
    """Return the table's headings by their plain names, such as `{"layer": "Layer_ID"}`."""
    headings: dict[str, str] = {}
    for heading in content.arrays:
        name = _ID_SUFFIX.sub("", heading.lower())

        # An index takes precedence: beside `token_idx`, a `token_id` is that of the vocabulary.
        has_index_column = headings.get(name, "").lower().endswith(("idx", "index"))
        if not has_index_column:
            headings[name] = heading
    return headings
