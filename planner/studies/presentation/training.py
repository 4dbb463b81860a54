"""What a study of training jobs shows besides the compared values: duration, cost and idle GPUs.

A training study is recognised by its metrics, above all `idle_gpus`. For any other study, these
functions add nothing. The modules of the training problem are imported only when they are needed.
"""

from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace
from typing import TYPE_CHECKING, cast

from planner.models.base.instance import Instance
from planner.results import shown
from planner.results.durations import spelt_out
from planner.results.instance import instance_of
from planner.results.outline import Row, under, without_asides
from planner.results.result import Result
from planner.studies.presentation.entries import Entry
from planner.studies.presentation.sheet import Column
from planner.studies.presentation.table import CaseTable

if TYPE_CHECKING:
    from planner.models.heterogeneous_training.instance import HeterogeneousTraining

IDLE = "idle_gpus"


def idle_gpus(entry: Entry) -> int:
    """Return the GPUs that the plan of a case leaves unused."""
    return int(entry.row.metrics.get(IDLE, 0)) if entry.row else 0


def is_stalled(entry: Entry) -> bool:
    """Return whether checkpoints and lost work take all the time of a case."""
    return entry.row is not None and entry.row.metrics.get("checkpoint_overhead") == 1


def run_totals(table: CaseTable) -> list[str]:
    """Return the metrics of a whole training run that the cases have: duration and cost."""
    return [name for name in ("duration", "cost") if {name, IDLE} <= set(table.metrics)]


def duration_and_cost(texts: Mapping[str, str]) -> str | None:
    """Return a phrase such as `about 17.5 days, at a cost of 134,000`, given values by metric.

    Returns `None` unless the metrics are the duration and either cost or GPU-hours.
    """
    if set(texts) not in ({"duration", "cost"}, {"duration", "gpu_hours"}):
        return None

    cost = texts.get("cost") or f"{texts['gpu_hours']} GPU-hours"
    return f"about {spelt_out(texts['duration'])}, at a cost of {cost}"


def columns(table: CaseTable, without: Collection[str]) -> Iterator[Column]:
    """Yield columns of GPU-hours and idle GPUs, if the cases have any and `without` lacks them."""
    if "gpu_hours" in table.metrics and "gpu_hours" not in without:
        yield replace(table.series("gpu_hours").column(), role="detail")
    if any(map(idle_gpus, table)) and IDLE not in without:
        yield table.series(IDLE).column()


def as_layouts(table: CaseTable, plans: Column) -> Column:
    """Return the column of plans under the name `layout`; a case that cannot train says why."""
    if IDLE not in table.metrics:
        return plans

    texts = []
    for entry, plan in zip(table, plans.values, strict=True):
        if is_stalled(entry):
            texts.append("fails too often to checkpoint")
        elif entry.status == "infeasible":
            texts.append("does not fit")
        else:
            texts.append(plan)
    return Column("layout", texts)


def job_rows(table: CaseTable, instance: Instance) -> list[Row]:
    """Return the job and the cluster of a training study, as `train` states them."""
    if "tokens_per_second" not in table.metrics or IDLE not in table.metrics:
        return []
    from planner.api.training.question import assumptions_if_trainable
    from planner.api.training.summary.assumptions import without_published_runs
    from planner.api.training.summary.words import head_lines

    job = cast("HeterogeneousTraining", instance)
    assumed = under("assumed", without_published_runs(job))
    if run_totals(table):  # A purchase also rests on the hardware that was filled in.
        assumed = without_asides(under("assumed", assumptions_if_trainable(job)))
    return under("job", head_lines(job)) + assumed


def remarks(table: CaseTable) -> Iterator[str]:
    """Yield the clauses of a table's title on prices, failures and idle GPUs."""
    runs = [entry.row for entry in table if entry.row and "duration" in entry.row.metrics]
    if not runs:
        return

    prices = _hourly_prices(table)
    gpu_types = {gpu_type for gpu_type, _ in prices}
    if prices and len(prices) == len(gpu_types):  # Each type has one price.
        listed = ", ".join(f"{price} per {gpu_type}" for gpu_type, price in sorted(prices))
        yield f"hourly price {listed}"

    has_checkpoints = ["checkpoint_overhead" in row.metrics for row in runs]
    if all(has_checkpoints):
        yield "with checkpoints and failures"
    elif any(has_checkpoints):
        yield "only some cases with checkpoints and failures"
    else:
        yield "without checkpoints and failures"

    if any(map(idle_gpus, table)):
        yield "idle GPUs are paid for only on nodes in use"


def _hourly_prices(table: CaseTable) -> set[tuple[str, str]]:
    """Return the pairs of GPU type and price per GPU-hour that occur in the cases."""
    if IDLE not in table.metrics:
        return set()
    variants = {entry.variant for entry in table if entry.row and entry.row.metrics.get("cost")}

    prices = set()
    for variant in variants:
        if job := cast("HeterogeneousTraining | None", table.study._instance_of(variant)):
            pools = (pool for pool in job.clusters if pool.nodes and pool.price)
            prices |= {(pool.gpu.name, f"{pool.price:g}") for pool in pools}
    return prices


def premises(result: Result) -> Iterator[tuple[str, str]]:
    """Yield the job and the assumptions behind the duration and the cost of a result."""
    if "duration" not in result.metrics:
        return
    from planner.api.training.question import assumptions_if_trainable
    from planner.api.training.summary.words import head_lines, short_count

    instance = cast("HeterogeneousTraining", instance_of(result))
    tokens = short_count(instance.view.run_tokens or 0)
    yield "job", f"{'; '.join(head_lines(instance))}; {tokens} tokens in all."

    if "checkpoint_overhead" in result.metrics:
        interval = shown.quantity(cast("float", result.metrics["checkpoint_interval"]), "s", 2)
        overhead = shown.percent(cast("float", result.metrics["checkpoint_overhead"]))
        yield "checkpoints", f"Every {interval}; with lost work they take {overhead} of the time."
        yield "excluded", "Queueing, start-up, restarts and evaluation."
    else:
        yield "excluded", "Queueing, start-up, checkpoints, failures, restarts and evaluation."

    yield "assumed", " ".join(assumptions_if_trainable(instance))
