"""The metrics of a result as a row keeps them: each is a single number or name.

A list with a value per item, such as `job_times`, becomes `job_times.NAME` for each item, and
`job_times` for the worst. Other lists are dropped.
"""

from collections.abc import Mapping
from typing import Any

from planner.models.base.measures import JOBS_TIMED_UNDER
from planner.results.claims import RUN_METRICS
from planner.results.instance import instance_of
from planner.results.performance import mean_metrics
from planner.results.result import Result
from planner.results.shown import measures_of, metric


def row_metrics(result: Result, metrics: Mapping[str, Any]) -> dict[str, Any]:
    """Return the single values among `metrics`, and the values of the result's items."""
    return _scalar_metrics(result, metrics) | _item_metrics(result)


def _scalar_metrics(result: Result, metrics: Mapping[str, Any]) -> dict[str, Any]:
    """Return the metrics that are single values; an index into a list of names becomes a name."""
    measures = measures_of(result.problem)
    scalars = {}
    for name, value in metrics.items():
        if isinstance(value, list | None):
            continue
        if name in RUN_METRICS:  # These count changes since an earlier attempt at the same case.
            continue

        # A measure defines a metric. If it has `names`, an integer value is an index into them.
        is_index = name in measures and measures[name].names is not None
        scalars[name] = metric(value, measures[name], instance_of(result)) if is_index else value
    return scalars


def _item_metrics(result: Result) -> dict[str, Any]:
    """Return the value of each item, and the worst; `None` where one is unknown."""
    metrics = mean_metrics(result)
    flat: dict[str, Any] = {}
    if JOBS_TIMED_UNDER in metrics:
        flat[JOBS_TIMED_UNDER] = metrics[JOBS_TIMED_UNDER]

    for name, measure in measures_of(result.problem).items():
        itemised = measure.itemised
        if itemised is None or name not in metrics:
            continue

        items = itemised.names(instance_of(result))
        listed = metrics[itemised.listed_by] if itemised.listed_by else items
        values = dict.fromkeys(items, itemised.if_unlisted)
        if metrics[name] is not None:
            values.update(zip(listed, metrics[name], strict=True))

        # Otherwise a design could win by rejecting the demand with the worst value.
        known = [value for value in values.values() if value is not None]
        worst_of = max if measure.sense == "min" else min
        flat[name] = worst_of(known, default=None) if len(known) == len(values) else None
        flat |= {f"{name}.{item}": value for item, value in values.items()}
    return flat
