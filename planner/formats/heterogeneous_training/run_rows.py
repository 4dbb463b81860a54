"""Reads a table of measured training runs, each row as an instance, a plan and its step time.

    model,gpus,sequence,global_batch,micro_batch,tensor,iteration_time_s
    llama-3-8b,16,8192,128,1,2,9.7

A setting of a run comes from its cell, else from an option of the import, else from a default.
A note lists the defaults that were assumed, since a wrong one would distort the calibration.
`run_columns` lists and parses the columns, and `run_measurement` converts a parsed row.
"""

import re
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from planner.formats.accounting import note
from planner.formats.heterogeneous_training import fine_tuning_rows as fine_tuning
from planner.formats.heterogeneous_training.run_columns import (
    COLUMNS,
    EMPTY_MEANS,
    KERNEL_FLAGS,
    NEEDED,
    NEEDED_WITH_NAME,
    NUMERIC,
    SECONDS_PER_UNIT,
    THROUGHPUT,
    Columns,
    RowError,
    parse_cells,
)
from planner.formats.heterogeneous_training.run_measurement import measurement_of
from planner.formats.options import Options
from planner.formats.source import Source
from planner.loading.data_files.tables import Table, TableError, read_table
from planner.loading.words import choices, fold, in_lines, quote
from planner.models.base.quantities import LINK_RATE

if TYPE_CHECKING:
    from planner.solvers.heterogeneous_training.calibration.measurement import Measurement

_COLUMN_OF_OPTION = {"bandwidth": "nic_gbps", "sharded_optimizer": "sharding"}
"""The column that gives an option's setting per run, where their names differ."""
_SIGNS_OF_RECENT_SOFTWARE = {"framework", "sharding", "precision", "context", "expert"}
"""Runs in a table with one of these columns use FlashAttention and sequence parallelism, unless
stated otherwise."""
_FILL = "Fill in every row, also below merged cells, or give the column's option if it has one."


class Runs(NamedTuple):
    """A table that was read."""

    runs: list["Measurement"]
    cells: list[dict[str, str]]
    """The cells of each run, by column."""
    notes: list[str]
    """Sentences on the defaults that were assumed."""


def read_runs(source: Path, options: Options, *, keep_untimed: bool = False) -> Runs:
    """Return the runs of a file; raises `InputError` with the line of each invalid row.

    With `keep_untimed`, runs that failed or have no throughput are returned too, with NaN seconds.
    """
    file = Source(source)
    readable, required = _expected_columns(file)
    table = _read_table(file, options, readable=readable, required=required)

    defaults = _defaults(options, table.columns)
    for name in _implied_settings(readable):
        if name not in options:  # A mere default must not override the implied value.
            del defaults[name]
    notes = _assumptions(table.columns, options, defaults)
    for text in notes:
        note(text)
    defaults["nic_unit"] = _nic_unit(table)

    runs = []
    cells_of_runs = []
    skipped_lines = []
    first_spellings: dict[str, str] = {}
    for line, cells in table.records():
        try:
            row = defaults | parse_cells({name: cells[name] for name in cells if name in readable})

            # Constants are fitted by GPU name, so all rows must spell the same GPU alike.
            row["gpu"] = first_spellings.setdefault(_catalog_name(row["gpu"]), row["gpu"])

            if (_is_timed(row) or keep_untimed) and fine_tuning.is_modelled(row):
                runs.append(measurement_of(row))
                cells_of_runs.append(cells)
            else:
                skipped_lines.append(line)
        except RowError as error:
            file.add_error("import-syntax", *error.args, line=line)
    file.stop_if_faulty()

    if skipped_lines:
        note(
            "Left out, as the run failed, has no time, offloads its weights or updates them in "
            f"the backward pass: {in_lines(skipped_lines)}."
        )
    if not runs:
        fix = f"Give them in a column `iteration_time_s`, `iteration_time_ms` or `{THROUGHPUT}`."
        file.stop("import-syntax", "there are no measured times", fix)
    return Runs(runs, cells_of_runs, notes)


def _implied_settings(readable: Columns) -> list[str]:
    """Return the settings that follow from others in a table that may have these columns."""
    implied = []
    if "model" in readable:  # A named model has its own vocabulary and feed-forward block.
        implied += ["vocabulary", "gated"]
    if "master_weights" in readable:  # In fine-tuning, this decides the width of the gradients.
        implied.append("gradient_bytes")
    return implied


def _is_timed(row: Mapping[str, Any]) -> bool:
    has_finished = row.get("outcome", True)  # The cell `ran` is parsed as true, `failed` as false.
    return has_finished and any(name in row for name in (*SECONDS_PER_UNIT, THROUGHPUT))


def _nic_unit(table: Table) -> str:
    """Return the unit of `nic_gbps`. Headings are matched without case, but `GBps` means bytes."""
    is_in_bytes = any(fold(cell) == "nicgbps" and "Bp" in cell for cell in table.header.cells)
    return "GB/s" if is_in_bytes else "Gbit/s"


def _expected_columns(file: Source) -> tuple[Columns, Columns]:
    """Return the columns that are read if present, and those of them that the file must have.

    Both map the name of a column to its other accepted headings.
    """
    # The table is not parsed yet, so any cell between any separators may be a heading.
    folded_cells = {fold(cell) for cell in re.split(r"[,;|\t\n]", file.text)}

    def has_heading(*spellings: str) -> bool:
        return any(fold(spelling) in folded_cells for spelling in spellings)

    basic_columns = dict(COLUMNS)
    if has_heading(*SECONDS_PER_UNIT):  # A time takes precedence over a throughput.
        del basic_columns[THROUGHPUT]
    with_fine_tuning = {**basic_columns, **fine_tuning.COLUMNS}

    # A table that names its models need not give their shape.
    if has_heading("model") and not has_heading("layers", *NEEDED["layers"]):
        return {**with_fine_tuning, **NEEDED_WITH_NAME}, NEEDED_WITH_NAME

    if _is_fine_tuning_table(file, with_fine_tuning):
        return with_fine_tuning, NEEDED
    return basic_columns, NEEDED


def _is_fine_tuning_table(file: Source, columns: Columns) -> bool:
    """Return whether a table that gives its models by shape lists fine-tuning runs."""
    try:
        return fine_tuning.describes_fine_tuning(read_table(file.text, columns, needed=NEEDED))
    except TableError:  # `_read_table` reports it.
        return False


def _read_table(file: Source, options: Options, readable: Columns, required: Columns) -> Table:
    """Return the table, and tell the user of options and columns that others override."""
    option_names = _defaults(options, columns=()).keys()
    given_options = {
        name: quote(options.text(name, "")) for name in option_names if name in options
    }

    may_be_empty = {
        column: meaning
        for column, meaning in _meanings_of_empty_cells(given_options).items()
        if column in readable and column not in required
    }
    numbers = [name for name in NUMERIC if name in readable]
    table = file.table(
        readable, needed=required, numbers=numbers, empty=may_be_empty, empty_fix=_FILL
    )

    overridden = [name for name in given_options if _has_column(name, table.columns)]
    if overridden:
        note(f"The columns take precedence over these options: {choices(overridden)}.")
    for preferred, ignored in (
        ("iteration_time_s", "iteration_time_ms"),
        ("sharding", "sharded_optimizer"),
    ):
        if preferred in table.columns and ignored in table.columns:
            note(f"Columns not used: `{ignored}`, as there is `{preferred}`.")
    return table


def _meanings_of_empty_cells(given_options: dict[str, str]) -> dict[str, str]:
    """Return, by column, the text that tells the user how its empty cells are read.

    Some columns have a fixed meaning, such as "1" for `context`. A given option also supplies the
    value for its column: with the option `gpu=H100`, an empty cell of `gpu` means H100.
    """
    meanings = EMPTY_MEANS | given_options
    for option, value in given_options.items():
        if option in _COLUMN_OF_OPTION:
            meanings[_COLUMN_OF_OPTION[option]] = value
    return meanings


def _has_column(option: str, columns: tuple[str, ...]) -> bool:
    """Return whether one of the columns replaces an option."""
    return option in columns or _COLUMN_OF_OPTION.get(option) in columns


def _catalog_name(gpu: str) -> str:
    """Return one name for `h100` and `H100-80G`; an unknown name stays, and is refused later."""
    from planner.models.descriptions import names
    from planner.models.descriptions.hardware import catalog

    matches = names.matches(gpu, catalog("gpus"))
    return matches[0] if len(matches) == 1 else gpu


def _defaults(options: Options, columns: tuple[str, ...]) -> dict[str, Any]:
    """Return the settings that apply where a row has no cell: the options, or their defaults."""
    defaults: dict[str, Any] = {
        "gpu": options.text("gpu", "A100-80G"),
        "gpus_per_node": options.whole("gpus_per_node", 8, least=1, most=1024),
        "bandwidth": options.quantity("bandwidth", LINK_RATE, "800 Gbit/s"),
        "recompute": options.choice("recompute", ("none", "selective", "full"), "full"),
        "vocabulary": options.whole("vocabulary", 51200, least=1, most=10**7),
        "gradient_bytes": options.positive("gradient_bytes", 2),
    }

    is_recent = not _SIGNS_OF_RECENT_SOFTWARE.isdisjoint(columns)
    for name in KERNEL_FLAGS:  # FlashAttention and sequence parallelism.
        defaults[name] = options.flag(name) if name in options else is_recent
    for name in ("sharded_optimizer", "overlap_gradients", "gated"):
        defaults[name] = options.flag(name)
    return defaults


def _assumptions(
    columns: tuple[str, ...], options: Options, defaults: Mapping[str, Any]
) -> list[str]:
    """Return a sentence that lists the defaults in use, if there are any."""
    gigabits_per_second = defaults["bandwidth"] * 8e-9  # From bytes per second.
    shown = {**defaults, "bandwidth": f"{gigabits_per_second:g} Gbit/s"}
    assumed = []
    for name, value in shown.items():
        if name not in options and not _has_column(name, columns):
            text = str(value).lower() if isinstance(value, bool) else value
            assumed.append(f"{name}={text}")

    if not assumed:
        return []
    return [f"Assumed, as no column or option gives it: {', '.join(assumed)}."]
