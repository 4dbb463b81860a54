"""Every combination of parallelism degrees, with its time or the reason it was rejected."""

from itertools import product
from pathlib import Path
from typing import TYPE_CHECKING, Any

from planner.formats.csv_file import write_csv
from planner.formats.format import Format
from planner.formats.frameworks.launch.ranks import (
    PROBLEMS,
)
from planner.formats.options import Options
from planner.models.base.errors import CapabilityError

if TYPE_CHECKING:
    from planner.models.heterogeneous_training import Instance
    from planner.results.result import Result

FORMAT = Format(
    name="settings-csv",
    summary="Up to 20,000 parallelism configurations with their bounds, and why each was rejected.",
    problems=PROBLEMS,
    suffixes=(".csv",),
    write="planner.formats.heterogeneous_training.settings_csv:write",
    check="planner.formats.heterogeneous_training.settings_csv:check",
    has_alternatives=True,
)
_COLUMNS = (
    *("tensor", "pipeline", "data", "micro_batch", "interleave", "recompute", "sharded_optimizer"),
    *("verdict", "bytes_lacking", "bound", "iteration_time"),
    *("context", "expert", "expert_tensor", "sharding", "shard_group"),
)
_UNITS = {"bound": "s", "iteration_time": "s"}
_MOST_ROWS = 20_000


def check(result: "Result", instance: "Instance") -> None:
    """Refuse what `write` would, without its search."""
    if not instance.clusters:
        raise CapabilityError("only an instance with `clusters` has settings; export `table`")


def write(result: "Result", instance: "Instance", path: Path, options: Options) -> list[Path]:
    """Write a row per setting in seconds and bytes; `pipeline` is empty where any is."""
    from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
    from planner.models.heterogeneous_training.proofs.rejections import verdicts
    from planner.solvers.heterogeneous_training.search.profiles.method import runners_up

    check(result, instance)
    plan, rows = result.plan, []
    time = result.value if not result.violations else None
    if instance.view.costs.prices_layouts:
        return write_csv(
            path, _COLUMNS, _layout_rows(instance, plan if time else None, time), _UNITS
        )
    near = runners_up(instance, 1.1 * time) if time else {}
    for setting, reason, lacking, bound in verdicts(instance.view):
        tensors, data, batch, chunks, recomputes, sharded, stages = setting
        found = near.get(setting)
        if (
            time
            and isinstance(plan, PipelinePlan)
            and (
                (data, batch, chunks, sharded, stages)
                == (
                    plan.data,
                    plan.micro_batch,
                    plan.interleave,
                    plan.sharded_optimizer,
                    len(plan.stages),
                )
                and plan.stages[0].tensor in tensors
                and plan.stages[0].recompute in recomputes
            )
        ):
            reason, found = "chosen", time
        elif reason is None and time and bound and bound > time and not found:
            reason = "its bound is above the plan's time"
        elif reason is None:
            reason = "alternative" if found else "no plan found" + " within 10 %" * bool(time)
        rows.append(
            (
                "/".join(map(str, tensors)),
                stages or None,
                data,
                batch,
                chunks,
                "/".join(recomputes),
                sharded,
                reason,
                lacking,
                bound,
                found,
            )
        )
    rows.sort(key=lambda row: (row[-1] is None, row[-1] or row[-2] or float("inf")))
    return write_csv(path, _COLUMNS[:11], rows, _UNITS)


def _layout_rows(instance: "Instance", plan: Any, time: float | None) -> list[list[object]]:
    """Return the rows of a `model`: of the settings that its framework can run, the best."""
    import numpy as np

    from planner.models.heterogeneous_training.costs.degrees import Degrees
    from planner.models.heterogeneous_training.proofs.layouts.infeasibility import shortfalls
    from planner.models.heterogeneous_training.proofs.layouts.table import table_of
    from planner.solvers.heterogeneous_training.search.layouts.method import times_below

    view = instance.view
    table = table_of(view)
    settings = table.configurations(np.flatnonzero(np.isfinite(table.bounds)))
    settings = settings.take(np.argsort(settings.bound, kind="stable")[:_MOST_ROWS])
    settings, lacking = shortfalls(table, settings, precision=1e-8)
    bounds = dict(zip(table.degrees(settings), settings.bound.tolist(), strict=True))
    lacks = dict(zip(bounds, lacking.tolist(), strict=True))
    times = times_below(instance, 1.1 * time) if time else {}
    chosen = None
    if time:
        chosen = Degrees.of(plan)
        if "tensor" in view.search.per_stage:
            chosen = chosen._replace(tensors=tuple(view.tensors))
        if "recompute" in view.search.per_stage:
            chosen = chosen._replace(recomputes=tuple(view.recomputes))
        times[chosen] = time

    def verdict(degrees: Degrees) -> str:
        if degrees in times:
            return "chosen" if degrees == chosen else "alternative"
        if lacks[degrees]:
            return (
                "out of memory" if lacks[degrees] < np.inf else "these degrees do not fit the GPUs"
            )
        if time and bounds[degrees] > time:
            return "its bound is above the plan's time"
        return "no plan found" + " within 10 %" * bool(time)

    rows: list[list[object]] = [
        [
            "/".join(map(str, x.tensors)),
            *(x.stages, x.data, x.micro_batch, x.interleave),
            "/".join(x.recomputes),
            x.sharding != "none",
            verdict(x),
            lacks[x] if 0 < lacks.get(x, 0) < np.inf else None,
            *(bounds.get(x), times.get(x)),
            *(x.context, x.expert, x.expert_tensor, x.sharding, x.shard_group),
        ]
        for x in dict.fromkeys(
            [*sorted(times, key=times.__getitem__), *sorted(bounds, key=bounds.__getitem__)]
        )
    ]
    for data, micro_batch in product(view.datas, view.micro_batches):
        if why := view.indivisible(data, micro_batch, 1, 1):
            known = {"data": data, "micro_batch": micro_batch, "verdict": why}
            rows.append([known.get(column) for column in _COLUMNS])
    return rows
