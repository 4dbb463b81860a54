"""Measured times of one layer: the columns `operation`, `resource`, `tokens` and `time_us`.

Operations run in the order of their rows for the smallest size. The time may also be `time_ns`,
`time_ms`, `time_s`, or `time` with a unit in each cell. Names must be unique: a second row with the
same name and size is an error, unless `repeats=median` marks it as a repeated measurement. Sizes
that some operation lacks are left out, with a warning.
"""

# A *size* is a number of tokens. This example has two operations at two sizes:
#
#     operation,resource,tokens,time_us
#     attention,compute,64,50
#     dispatch,network,64,40
#     attention,compute,128,60
#     dispatch,network,128,45

from pathlib import Path

from pydantic_core import PydanticCustomError

from planner.formats.accounting import note
from planner.formats.format import Format
from planner.formats.options import Options
from planner.formats.sample import Match, Sample
from planner.formats.source import Source, whole_cell
from planner.formats.yaml_writer import InstanceData
from planner.loading.words import quote
from planner.models.base.lookalikes import lookalike_notes
from planner.models.base.quantities import DURATION, parse

FORMAT = Format(
    name="operation-times",
    summary=(
        "Measured operation times of one layer: a table with operation, resource, tokens, time_us."
    ),
    problems=("batch_overlap",),
    suffixes=(".csv", ".tsv"),
    read="planner.formats.batch_overlap.operation_times:read",
    signature="planner.formats.batch_overlap.operation_times:signature",
    options={
        "repeats": (
            "repeated rows for one operation and size: `refuse` (default) or take their `median`"
        )
    },
)

# The name of each column, with the other headings that are accepted for it.
_KEY_COLUMNS = {
    "operation": ("op", "name", "kernel"),
    "resource": ("stream",),
    "tokens": ("num_tokens", "batch", "batch_size"),
}
_TIME_COLUMNS = {
    f"time{unit}": (f"duration{unit}", f"latency{unit}") for unit in ("_us", "_ns", "_ms", "_s", "")
}
_FORMAT_HINT = (
    "Write `operation,resource,tokens,time_us`, then rows such as `attention,compute,64,50`."
)

_Measurements = dict[int, dict[str, list[float]]]
"""The measured seconds, by token count and then by the name of the operation."""


def signature(sample: Sample) -> Match:
    """Match a table with operations, resources and token counts."""
    return Match.of(sample.has_columns(_KEY_COLUMNS))


def read(source: Path, options: Options) -> InstanceData:
    """Return the instance data; raises `InputError` (`import-syntax`) with every faulty line."""
    from statistics import median

    file = Source(source)
    may_repeat = options.choice("repeats", ("refuse", "median"), "refuse") == "median"
    resource_of, seconds = _read_rows(file, may_repeat=may_repeat)

    # A size is complete if every operation has a time for it.
    complete_sizes = sorted(size for size in seconds if len(seconds[size]) == len(resource_of))

    # Names that differ only in spelling are a likely reason for an incomplete size.
    notes = lookalike_notes(resource_of, "operations")
    notes += lookalike_notes(resource_of.values(), "resources")
    if not complete_sizes:
        fix = " ".join(notes) or _FORMAT_HINT
        file.stop("import-syntax", "no size has a time for every operation", fix)

    for name in resource_of:
        if missing := [size for size in seconds if name not in seconds[size]]:
            notes.append(f"Left out: {sorted(missing)} tokens, for which `{name}` has no time.")
    for text in notes:
        note(text)

    operations = []
    # The rows of the smallest complete size give the order of the operations.
    for name in seconds[complete_sizes[0]]:
        times = {
            str(size): f"{median(seconds[size][name]) * 1e6:.12g} us" for size in complete_sizes
        }
        operations.append({"name": name, "resource": resource_of[name], "times": times})

    values = {
        "problem": "batch_overlap",
        "schema_version": 2,
        "name": source.stem,
        "source": source.name,
        "operations": operations,
        "slowdown": {},
    }
    hint = "Slowdown factors while the batch is split, as in {compute: 1.21, network: 1.07}."
    return InstanceData(values, comments={"slowdown": hint})


def _read_rows(file: Source, *, may_repeat: bool) -> tuple[dict[str, str], _Measurements]:
    """Return the resource of each operation, and the measurements."""
    # Microseconds may be written with the micro sign or with the Greek letter mu.
    file.text = file.text.replace("\u00b5s", "us").replace("\u03bcs", "us")
    table = file.table(
        {**_KEY_COLUMNS, **_TIME_COLUMNS}, needed=_KEY_COLUMNS, numbers=("tokens", *_TIME_COLUMNS)
    )

    # Headings are matched without their punctuation, so the plural `times` would pass for `time_s`.
    time_columns = [name for name in table.columns if name in _TIME_COLUMNS]
    plural_headings = {"times", "durations"} & {cell.lower() for cell in table.header.cells}
    if len(time_columns) != 1 or plural_headings:
        message = "exactly one column of times is needed, with its unit"
        file.stop("import-syntax", message, _FORMAT_HINT, line=table.header.line)
    time_column = time_columns[0]
    _, _, column_unit = time_column.partition("_")  # Empty for the column `time`.

    resource_of: dict[str, str] = {}
    seconds: _Measurements = {}
    for line, cells in table.records():
        name = _as_name(cells["operation"])
        resource = _as_name(cells["resource"]).lower()
        tokens = whole_cell(cells["tokens"]) or 0  # 0 marks a cell that is no positive integer.
        resource_of.setdefault(name, resource)

        # A cell without a unit of its own has that of the column.
        time_text = cells[time_column]
        if time_text[-1:].isdigit():
            time_text = f"{time_text} {column_unit}"
        try:
            time = parse(time_text, DURATION)
        except PydanticCustomError as error:
            file.add_error("import-syntax", error.message(), _FORMAT_HINT, line=line)
            continue

        is_valid = {
            "operation": name != "",
            "resource": resource != "",
            "tokens": tokens != 0,
            time_column: time > 0,
        }
        invalid_columns = [column for column in is_valid if not is_valid[column]]
        is_repeat = name in seconds.get(tokens, ())
        if invalid_columns:
            column = invalid_columns[0]
            fix = "A row needs both names, an integer number of tokens and a time above zero."
            file.add_error("import-syntax", f"`{column}` is {quote(cells[column])}", fix, line=line)
        elif resource != resource_of[name] or (is_repeat and not may_repeat):
            message = f"`{name}` already appears with this size, or with another resource"
            fix = "Give each operation its own name; for repeats, add the option `repeats=median`."
            file.add_error("import-syntax", message, fix, line=line)
        else:
            seconds.setdefault(tokens, {}).setdefault(name, []).append(time)

    file.stop_if_faulty()
    return resource_of, seconds


def _as_name(cell: str) -> str:
    """Return the text of a cell with underscores in place of commas and spaces."""
    return "_".join(cell.replace(",", " ").split())
