"""Reads a table of measured training runs, each row as an instance, a plan and its step time.

    model,gpus,sequence,global_batch,micro_batch,tensor,iteration_time_s
    llama-3-8b,16,8192,128,1,2,9.7

A setting of a run comes from its cell, else from an option of the import, else from a default.
A note lists the defaults that were assumed, since a wrong one would distort the calibration.
`run_columns` lists and parses the columns, and `run_measurement` converts a parsed row.
"""

import contextlib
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
"""The columns that replace an option of another name."""
_IMPLIED_BY = {"vocabulary": "model", "gated": "model", "gradient_bytes": "master_weights"}
"""By option, a column that implies its value: a named model has its own vocabulary, for example.
The option's default is dropped if the file is read with that column, so as not to override it."""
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
    # Both map the name of a column to its other accepted headings; `needed` are the required ones.
    known, needed = _columns_of(file)
    table = _read_table(file, options, known, needed)

    defaults = _defaults(options, table.columns)
    for name, implying_column in _IMPLIED_BY.items():
        if implying_column in known and name not in options:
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
            row = defaults | parse_cells({name: cells[name] for name in cells if name in known})
            # Constants are fitted by GPU name, so all rows must spell the same GPU alike.
            row["gpu"] = first_spellings.setdefault(_catalog_name(row["gpu"]), row["gpu"])
            # The cost model lacks runs that offload weights, or update them in the backward pass.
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


def _is_timed(row: Mapping[str, Any]) -> bool:
    has_finished = row.get("outcome", True)  # The cell `ran` is parsed as true, `failed` as false.
    return has_finished and any(name in row for name in (*SECONDS_PER_UNIT, THROUGHPUT))


def _nic_unit(table: Table) -> str:
    """Return the unit of `nic_gbps`. Headings are matched without case, but `GBps` means bytes."""
    is_in_bytes = any(fold(cell) == "nicgbps" and "Bp" in cell for cell in table.header.cells)
    return "GB/s" if is_in_bytes else "Gbit/s"


def _columns_of(file: Source) -> tuple[Columns, Columns]:
    """Return the columns that are read from a file, and those of them that it must have.

    A table gives its models by name (`NEEDED_WITH_NAME`) or by shape (`NEEDED`). The columns of
    fine-tuning are read in the first case, and in the second only if the table describes that.
    """
    # The table is not parsed yet, so the text is split at every possible separator, and any cell
    # may be a heading. `fold` drops case and punctuation.
    headings = {fold(cell) for cell in re.split(r"[,;|\t\n]", file.text)}

    plain = dict(COLUMNS)
    if headings.intersection(map(fold, SECONDS_PER_UNIT)):  # A time wins over a throughput.
        del plain[THROUGHPUT]
    with_fine_tuning = {**plain, **fine_tuning.COLUMNS}

    layer_headings = ("layers", *NEEDED["layers"])
    has_layers = not headings.isdisjoint(map(fold, layer_headings))
    if "model" in headings and not has_layers:  # The models are named, and not given by shape.
        return {**with_fine_tuning, **NEEDED_WITH_NAME}, NEEDED_WITH_NAME

    with contextlib.suppress(TableError):  # `_read_table` reports it.
        table = read_table(file.text, with_fine_tuning, needed=NEEDED)
        if fine_tuning.describes_fine_tuning(table):
            return with_fine_tuning, NEEDED
    return plain, NEEDED


def _read_table(file: Source, options: Options, known: Columns, needed: Columns) -> Table:
    """Return the table, and tell the user of options and columns that others override."""
    # The keys of `_defaults` are the names of all options.
    given_options = {
        name: quote(options.text(name, "")) for name in _defaults(options, ()) if name in options
    }

    # A cell may be empty if that has a meaning, or if an option gives its value. `empty` has these
    # columns, each with a text that tells the user what its empty cells are read as.
    meanings = EMPTY_MEANS | given_options
    meanings |= {_COLUMN_OF_OPTION.get(name, name): text for name, text in given_options.items()}
    empty = {name: text for name, text in meanings.items() if name in known and name not in needed}
    numbers = [name for name in NUMERIC if name in known]
    table = file.table(known, needed=needed, numbers=numbers, empty=empty, empty_fix=_FILL)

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
    shown = {**defaults, "bandwidth": f"{defaults['bandwidth'] * 8e-9:g} Gbit/s"}
    assumed = []
    for name, value in shown.items():
        if name not in options and not _has_column(name, columns):
            text = str(value).lower() if isinstance(value, bool) else value
            assumed.append(f"{name}={text}")

    if not assumed:
        return []
    return [f"Assumed, as no column or option gives it: {', '.join(assumed)}."]
