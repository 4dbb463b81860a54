"""Verification of the rows that earlier releases stored, whenever a study is read.

A row keeps its recorded values, and nothing is written back. `study run` confirms or replaces each
such row, after which it belongs to this release.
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
from planner.studies.storage.rows import Row, unpack
from planner.studies.storage.store import Store

log = logging.getLogger(__name__)

ROWS_PER_REPORT = 500
"""Rows between two reports of progress; they take a few seconds."""


def with_earlier_rows_verified(
    store: Store, rows: Sequence[Row | None], readers: Sequence[SidecarReader]
) -> list[Row | None]:
    """Return the rows of a study's cases; `readers` has each case's reader of data files."""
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
        verified[row.id] = _verified(row, store.document(row.id), reader)
    return [row and verified.get(row.id, row) for row in rows]


def _verified(row: Row, document: bytes | None, reader: SidecarReader) -> Row:
    """Return a row with today's warnings; that of an outdated one says so."""
    recorded = None
    if document is not None:
        with suppress(InputError):
            recorded = unpack(document, reader)
    if recorded is None:
        release, _, _ = row.version.partition("+")
        message = f"Release {release} recorded these values without a plan that can be verified."
        return _as_outdated(row, message)

    today = as_judged_today(recorded)
    if cause := why_outdated(recorded):
        performance = row.performance or figures_of(recorded)
        return _as_outdated(replace(row, performance=performance), cause)

    # A recorded comparison stays, with a note, until the study runs its baselines again.
    performance = row.performance if row.has_earlier_baseline else figures_of(today)

    # The row gains the metrics that its release did not have, or left unknown.
    metrics = dict(row.metrics)
    for name, value in row_metrics(today, today.metrics).items():
        if metrics.get(name) is None:
            metrics[name] = value
    return replace(row, warnings=today.warnings, performance=performance, metrics=metrics)


def _as_outdated(row: Row, cause: str) -> Row:
    warning = PlanWarning(code=OUTDATED, field="", message=cause)
    return replace(row, warnings=(warning, *(row.warnings or ())), verified=False)
