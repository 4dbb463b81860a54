"""The tables of a store, and how a `Row` is encoded in them.

    results(id, problem, method, ..., metrics, document, sha256)   One row for each solved case.
    studies(study, sidecars)                    The digests of a study's data files, as JSON.
    cases(study, number, id, key, labels)       The cases of a study; `id` refers to `results`.
    meta(key, value)                            The version of this format.

`sha256` is a digest of all other columns of a result, by which damage is detected.
"""

import hashlib
import json
from collections.abc import Sequence
from dataclasses import fields
from typing import Any

from pydantic_core import from_json, to_json

from planner.models.base.evaluation import PlanWarning
from planner.models.base.performance import Performance
from planner.studies.storage.rows import Row, Running

FORMAT = 1
APPLICATION_ID = b"topo"
"""Marks an SQLite file as a store."""

_IN_METRICS = ("warnings", "performance", "running")
"""Fields of `Row` for which format 1 has no column: they are kept in the JSON of the metrics."""
COLUMNS = tuple(field.name for field in fields(Row) if field.name not in _IN_METRICS)
"""The columns of `results`, without `sha256`. The last is `document`."""

# Columns have no types, so that SQLite returns every value as it was given and digests agree.
SCHEMA = f"""
BEGIN IMMEDIATE;
PRAGMA application_id = {int.from_bytes(APPLICATION_ID)};
CREATE TABLE IF NOT EXISTS meta(key PRIMARY KEY, value);
INSERT OR IGNORE INTO meta VALUES ('format', {FORMAT});
CREATE TABLE IF NOT EXISTS results({", ".join(COLUMNS)}, sha256, PRIMARY KEY(id));
CREATE TABLE IF NOT EXISTS studies(study PRIMARY KEY, sidecars);
CREATE TABLE IF NOT EXISTS cases(study, number, id, key, labels, PRIMARY KEY(study, number));
COMMIT;
"""

CHECKS = {"studies": "is_json(sidecars)", "cases": "is_json(labels)"}
"""The SQL condition that an intact row of each table meets; checked when a writer opens a store."""
RESULT_CHECK = {"results": f"sha256 = digest({', '.join(COLUMNS)})"}
"""The same for results. It would hash the whole file, so only a repair applies it to all rows."""


def encode(row: Row) -> tuple[Any, ...]:
    """Return the values of `COLUMNS` for a row, followed by their digest."""
    columns = {name: getattr(row, name) for name in COLUMNS}
    columns["verified"] = int(row.verified)
    without_column = {name: getattr(row, name) for name in _IN_METRICS}
    columns["metrics"] = to_json({**row.metrics, **without_column}).decode()

    values = list(columns.values())
    return *values, row_digest(values)


def decode(columns: dict[str, Any]) -> Row:
    """Return the row that has these values of `COLUMNS`."""
    metrics = from_json(columns["metrics"])
    warnings = metrics.pop("warnings", None)
    performance = metrics.pop("performance", None)
    running = metrics.pop("running", None)

    decoded: dict[str, Any] = {
        "verified": bool(columns["verified"]),
        "metrics": metrics,
        "warnings": None if warnings is None else tuple(map(PlanWarning.model_validate, warnings)),
        "performance": Performance.model_validate(performance) if performance else None,
        "running": Running(**running) if running else None,
    }
    return Row(**(columns | decoded))


def row_digest(values: Sequence[Any]) -> str:
    """Return the SHA-256 of the values of `COLUMNS`, which may be damaged and of any type."""
    *other_values, document = values
    content = document if isinstance(document, bytes) else b""
    return hashlib.sha256(json.dumps(other_values, default=repr).encode() + content).hexdigest()


def is_json(value: Any) -> bool:
    """Return whether a stored value is valid JSON."""
    try:
        from_json(value)
    except (TypeError, ValueError):
        return False
    return True
