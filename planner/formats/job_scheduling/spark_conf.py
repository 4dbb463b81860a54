"""The number of executors and the scheduler mode, as lines of `spark-defaults.conf`."""

from pathlib import Path
from typing import Any

from planner.formats.format import Format
from planner.formats.options import Options
from planner.loading.output import write_file
from planner.models.base.errors import CapabilityError

FORMAT = Format(
    name="spark-conf",
    summary="Spark properties: the most executors, and the scheduler mode.",
    problems=("job_scheduling",),
    suffixes=(".conf",),
    write="planner.formats.job_scheduling.spark_conf:write",
)


def write(result: Any, instance: Any, path: Path, options: Options) -> list[Path]:
    """Write the properties; raises `CapabilityError` without a plan that Spark can follow."""
    plan = result.plan
    if plan is None or result.value is None or result.violations:
        raise CapabilityError(f"the result is {result.status}; export a plan that keeps the limits")
    if plan.rule not in ("fifo", "fair"):
        fix = "solve with `--method fifo` or `--method fair`"
        raise CapabilityError(f"Spark has no rule `{plan.rule}`; {fix}")
    mean = result.objectives[-1].value
    lines = [
        f"# Mean completion {mean:.6g} s; tasks per executor: {instance.cores}.",
        f"spark.dynamicAllocation.maxExecutors {plan.executors}",
        f"spark.scheduler.mode {plan.rule.upper()}",
    ]
    if plan.rule == "fair":
        lines.append("# Give each job its own spark.scheduler.pool: within a pool it is FIFO.")
    return write_file(path, "\n".join(lines) + "\n")
