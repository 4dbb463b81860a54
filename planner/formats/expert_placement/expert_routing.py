"""A trace or counts as a plain array, such as ExFlow's `.npy`, or vLLM's history of loads.

Tables are read like the data files of an instance, and may also lack a header. Numbers in the
headers (`e0`, `e1`, ...) give the order of the columns; others, such as `total`, are ignored with a
note. A count such as `6.100` between semicolons or tabs is refused as ambiguous.

The files of a folder are successive windows, in the natural order of their names.
"""

import re
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray

from planner.formats.accounting import note, note_unused, note_unused_keys, unknown_keys
from planner.formats.expert_placement import maps
from planner.formats.expert_placement.files import read_bytes, read_values, reading, sources
from planner.formats.expert_placement.recorded import OPTIONS, instance_of, joined, named_model
from planner.formats.format import Format
from planner.formats.options import Options
from planner.formats.pasted import pasted_text
from planner.formats.sample import Match, Sample
from planner.formats.yaml_writer import InstanceData
from planner.loading.data_files.columns import Columns
from planner.loading.data_files.decimal_signs import ambiguous_points, write_points
from planner.loading.data_files.npz import read_npy, read_npz
from planner.loading.data_files.tables import Row, TableError, find_separator, read_rows, trimmed
from planner.loading.limits import CELL
from planner.loading.words import choices, fold
from planner.models.base.sidecar import SidecarContent
from planner.models.expert_placement.input.arrays import from_archive
from planner.models.expert_placement.input.fields import MAX_SIZE
from planner.models.expert_placement.input.tables import labels
from planner.models.expert_placement.input.tables.layouts import from_table

FORMAT = Format(
    name="expert-routing",
    summary="An MoE routing trace, expert loads or transition counts, as arrays or tables.",
    problems=maps.PROBLEMS,
    suffixes=(".npy", ".npz", ".csv", ".json", ".pt"),
    read=f"{__name__}:read",
    signature="planner.formats.expert_placement.expert_routing:signature",
    options={
        **OPTIONS,
        "kind": (
            "`trace`, `loads` or `transitions`; required unless the file's array or column "
            "names say so"
        ),
        "array": "name of the array to read from a file with several; several names are stacked",
        "header": "whether the table has a header (default: true if its first line contains names)",
    },
)

_KINDS = ("trace", "loads", "transitions")
_EXPECTED = "a trace, loads or transitions as an array of numbers"
_EXPERT_COLUMNS = ("expert_id", "e0", "expert0", "token", "token_id")
"""A table of routing data has one of these columns next to the layer."""
_NUMBER = re.compile(r"[-+.\d][-+.,\deE\s'\u2019]*")


def signature(sample: Sample) -> Match:
    """Match arrays and tables that name their contents; bare numbers are a possible match."""
    arrays = {name.removesuffix(".npy") for name in sample.members if name.endswith(".npy")}
    is_pickle = any(name.endswith("/data.pkl") for name in sample.members)
    names = "|".join(_KINDS)
    is_named = (
        arrays & set(_KINDS)
        or sample.has_keys("load_history")
        or sample.has(rf'"({names})"\s*:\s*\[\s*\[')
        or sample.has_columns({"layer": ("layer_id",), "expert": _EXPERT_COLUMNS})
        or sample.has(r'(?i)\b(e|expert[ _]?)\d+"?[,;\t] ?"?(e|expert[ _]?)\d+\b')
    )
    is_array = arrays or is_pickle or sample.head.startswith(b"\x93NUMPY")
    is_nested_list = sample.has(r"\A\s*\[\s*\[[\s\[]*\d")
    return Match.of(is_named, possible=is_array or is_nested_list or _is_count_table(sample))


def _is_count_table(sample: Sample) -> bool:
    """Return whether the text is a rectangle of integers, with at most a header and row labels."""
    rows = [re.findall(r'[^\s,;"]+', " ".join(words)) for words in sample.words[1:]]
    is_rectangle = len({len(row) for row in rows}) == 1 and len(rows[0]) > 1
    if not is_rectangle or _is_edge_list(rows):
        return False
    return all(re.fullmatch(r"\d+(\.0)?", cell) for row in rows for cell in row[1:])


def _is_edge_list(rows: list[list[str]]) -> bool:
    """Return whether the lines after the first are pairs of node numbers of a connected graph."""
    most_nodes = len(rows) + 2
    nodes = set(map(str, range(most_nodes + 1)))
    return all(len(row) == 2 and nodes.issuperset(row) for row in rows)


def read(source: Path, options: Options) -> InstanceData:
    """Return the instance of an array, or of a folder of them; raises `InputError`."""
    paths = sources(source, *(f"*{suffix}" for suffix in FORMAT.suffixes))
    kinds, arrays = zip(*(_read_file(path, options) for path in paths), strict=True)
    kind, array = kinds[0], arrays[0]
    if len(paths) > 1:
        names = [path.name for path in paths]
        with reading(source, "one file per time window, each with all ranks and layers"):
            if len(set(re.findall(r"(?i)(?:rank|gpu|layer)[-_ ]?\d+", "/".join(names)))) > 1:
                raise ValueError(f"{choices(names)} are named after ranks or layers")
            if set(kinds) not in ({"loads"}, {"trace"}):
                raise ValueError("several files must be all loads or all traces")
            array = joined(list(arrays), kind)
        note(f"Read as time windows, in this order: {choices(names, most=30)}.")
    with reading(source, _EXPECTED):
        return instance_of(source, options, kind, array)


def _read_file(path: Path, options: Options) -> tuple[str, NDArray[Any]]:
    kind = options.choice("kind", _KINDS, "") if "kind" in options else None
    with reading(path, _EXPECTED):
        if _is_table(Sample(path)):
            return _table(path, kind, options)
        arrays = _arrays(path)
        names = tuple(re.findall(r"[^\s,\[\]']+", options.text("array", "")))
        kind = kind or _kind([each for each in _KINDS if each in (names or arrays)], options)
        array = from_archive(arrays, names[0] if len(names) == 1 else names, kind)
        read = names or ([kind] if kind in arrays else arrays)
        note_unused_keys(unknown_keys(arrays, read), is_warning=False)
        return kind, array


def _is_table(sample: Sample) -> bool:
    if sample.suffix in (".json", ".npy", ".npz", ".pt", ".pth"):
        return False
    return sample.suffix in (".csv", ".tsv", ".txt") or sample.has(r"\A\s*[^\s\[{]")


def _kind(indicated: list[str], options: Options) -> str:
    if len(indicated) != 1:
        fix = "Give `--option kind=trace`, `loads` or `transitions`."
        raise options.refuse(
            "kind", "the file does not say whether it holds a trace, loads or transitions", fix
        )
    return indicated[0]


def _arrays(path: Path) -> dict[str, NDArray[Any]]:
    sample = Sample(path)
    if sample.suffix == ".npy" or sample.head.startswith(b"\x93NUMPY"):
        return read_npy(read_bytes(path), path.name)[0]
    if sample.suffix == ".npz" or any(name.endswith(".npy") for name in sample.members):
        return read_npz(read_bytes(path), path.name)[0]
    values = read_values(path)
    if not isinstance(values, dict):
        return {"array": np.asarray(values)}
    if "load_history" in values:
        read = ("load_history", "logical_expert_load")
        note_unused_keys(unknown_keys(values, read), is_warning=False)
        return {"loads": np.array([step["logical_expert_load"] for step in values["load_history"]])}
    return {str(name): np.asarray(value) for name, value in values.items()}


def _table(path: Path, kind: str | None, options: Options) -> tuple[str, NDArray[Any]]:
    """Return kind and array of a table, with or without a header."""
    text = pasted_text(read_bytes(path))
    if not re.search(r"^[^#\n]*[,;\t]", text, re.MULTILINE):
        text = re.sub(r"(?<=[^\s#]) +(?=\S)", ",", text)
    separator = find_separator(text)
    header, rows = _header_and_rows(text, separator, options)
    width = len(header or rows[0].cells)
    for row in rows:
        if len(row.cells) < width or any(row.cells[width:]):
            message = f"this line has {len(row.cells)} cells, and the first has {width}"
            raise TableError(message, "Give every line the same number of cells.", row.line)
    write_points(rows, range(width), separator)
    indicated = {"trace": {"token", "tokenid"}, "loads": {"count", "load", "tokens"}}
    folded = set(map(fold, header))
    kind = kind or _kind([each for each, words in indicated.items() if words & folded], options)
    names = header or [f"column {at + 1}" for at in range(width)]
    if len(set(names)) < width or "" in names[1:]:
        raise ValueError("two columns share a name, or one has none")
    columns = Columns({name: _column(rows, at) for at, name in enumerate(names)})
    experts = options.whole("experts", named_model(options).experts or 0, least=1, most=MAX_SIZE)
    content = SidecarContent("", columns, [row.line for row in rows])
    array = from_table(content, kind, experts or None)
    points = None if separator == "," else ambiguous_points(text)
    if points and points.may_affect(array):
        raise TableError(points.message, points.fix, points.line)
    # pandas writes its index as a first column without a name.
    note_unused(names, rows, set(filter(None, columns.unused())))
    return kind, array


def _header_and_rows(text: str, separator: str, options: Options) -> tuple[list[str], list[Row]]:
    """Return the names of the columns, none without a header, and the rows of numbers."""
    rows = trimmed(read_rows(text, separator))
    if not rows:
        raise ValueError("the table is empty")
    first = rows[0]
    has_names = not all(map(_NUMBER.fullmatch, first.cells))
    if options.flag("header") if "header" in options else has_names:
        return first.cells, rows[1:]
    if "header" in options:
        return [], rows
    # `numpy.savetxt` writes its header as a comment.
    above = "\n".join(text.split("\n", first.line)[: first.line - 1])
    for comment in read_rows(above, separator, is_headed_by_comment=True)[-1:]:
        if len(comment.cells) == len(first.cells) and labels.numbers_of(
            labels.array_columns(comment.cells, None)
        ):
            return comment.cells, rows
    counting = list(map(str, range(len(first.cells))))
    if first.cells in (counting, sorted(counting)):
        message = "the first line counts from 0, and may be a header or numbers"
        raise options.refuse("header", message, "Give `--option header=true` or `false`.")
    return [], rows


def _column(rows: list[Row], place: int) -> NDArray[Any]:
    """Return a column as numbers, or else as text."""
    cells = [row.cells[place] for row in rows]
    try:
        return np.array(cells, dtype=float)
    except ValueError:
        return np.array([cell[:CELL] for cell in cells])
