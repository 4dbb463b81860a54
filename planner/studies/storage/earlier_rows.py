"""Verification of the rows that earlier releases stored, whenever a study is read.

A row keeps its recorded values, and nothing is written back. What qualifies these values becomes a
warning of the row, which tables show like any other. `study run` confirms or replaces each such
row, after which it belongs to this release.
"""

import logging
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace

from planner.models.base.errors import InputError
from planner.models.base.evaluation import PlanWarning
from planner.models.base.sidecar import SidecarReader
from planner.results.outdated import as_judged_today, why_outdated
from planner.results.outdated_words import OUTDATED
from planner.results.performance import figures_of
from planner.results.version import is_earlier
from planner.studies.storage.metrics import row_metrics
from planner.studies.storage.rows import FIGURES_CHANGED, Row, unpack
from planner.studies.storage.store import Store

log = logging.getLogger(__name__)

WARNINGS = {
    "figures-changed": (
        "Some cases were solved with catalog data or defaults that have since changed.",
        "a corrected data sheet of a GPU",
        "Run the study again.",
    ),
}

ROWS_PER_REPORT = 500
"""Rows between two reports of progress; they take a few seconds."""


def with_earlier_rows_verified(
    store: Store, rows: Sequence[Row | None], readers: Sequence[SidecarReader], run_again: str
) -> list[Row | None]:
    """Return the rows of a study's cases; `readers` has each case's reader of data files.

    `run_again` is the sentence with which the warning of an outdated row ends.
    """
    earlier = {
        row.id: (row, reader)
        for row, reader in zip(rows, readers, strict=True)
        if row is not None and row.outcome == "answered" and is_earlier(row.version)
    }

    verified = {}
    for done, (row, reader) in enumerate(earlier.values()):
        if len(earlier) > ROWS_PER_REPORT and done % ROWS_PER_REPORT == 0:
            log.warning(
                "verified %d of %d cases of an earlier release; running the study ends this wait",
                done,
                len(earlier),
            )
        verified[row.id] = _verified(row, store.document(row.id), reader, run_again)
    return [row and verified.get(row.id, row) for row in rows]


def with_changed_figures(row: Row, run_again: str) -> Row:
    """Return a row that was solved with other catalog data or defaults, with that warning."""
    if row.is_outdated:
        return row
    message = (
        "shown as stored, but the built-in data or defaults behind the `instance` have changed "
        f"since. {run_again}."
    )
    warning = PlanWarning(code=FIGURES_CHANGED, field="instance", message=message)
    return replace(row, warnings=(warning, *(row.warnings or ())))


def _verified(row: Row, document: bytes | None, reader: SidecarReader, run_again: str) -> Row:
    """Return a row with today's warnings; that of an outdated one says so."""
    recorded = None
    if document is not None:
        with suppress(InputError):
            recorded = unpack(document, reader)
    if recorded is None:
        release, _, _ = row.version.partition("+")
        message = f"Release {release} recorded these values without a plan that can be verified."
        return _as_outdated(row, message, run_again)

    today = as_judged_today(recorded)
    if cause := why_outdated(recorded):
        performance = row.performance or figures_of(recorded)
        return _as_outdated(replace(row, performance=performance), cause, run_again)

    # A recorded comparison stays, with a note, until the study runs its baselines again.
    performance = row.performance if row.has_earlier_baseline else figures_of(today)

    # The row gains the metrics that its release did not have, or left unknown.
    metrics = dict(row.metrics)
    for name, value in row_metrics(today, today.metrics).items():
        if metrics.get(name) is None:
            metrics[name] = value
    return replace(row, warnings=today.warnings, performance=performance, metrics=metrics)


def _as_outdated(row: Row, cause: str, run_again: str) -> Row:
    message = f"{cause} The table shows only the recorded values. {run_again}."
    warnings = (PlanWarning(code=OUTDATED, field="", message=message), *(row.warnings or ()))

    # Today's baselines cannot be compared with the recorded values, so none are left to run.
    performance = row.performance
    if performance is not None and not performance.is_final:
        performance = performance.model_copy(update={"skipped": None})
    return replace(row, warnings=warnings, performance=performance, verified=False)
