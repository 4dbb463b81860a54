"""The number of executors and the scheduler mode, as lines of `spark-defaults.conf`."""

# For example:
#
#   spark.executor.instances 8
#   spark.executor.cores 4
#   spark.scheduler.mode FIFO

from pathlib import Path
from typing import Any

from planner.formats.format import Format, Target
from planner.formats.options import Options
from planner.loading.output import write_file
from planner.models.base.errors import CapabilityError

FORMAT = Format(
    name="spark-conf",
    summary="Spark properties: the number of executors, their cores and the scheduler mode.",
    problems=("job_scheduling",),
    suffixes=(".conf",),
    write="planner.formats.job_scheduling.spark_conf:write",
    options={"task_cpus": "the application's `spark.task.cpus` (default: 1)"},
    target=Target(
        program="Spark",
        loaded_in=("Spark 4.3.0",),
        test="test_spark_conf.py::test_eight_executors_of_four_slots",
        note="In local mode, it requests the planned executors and cores.",
    ),
)


def write(result: Any, instance: Any, path: Path, options: Options) -> list[Path]:
    """Write the properties; raises `CapabilityError` without a plan that Spark can follow."""
    from planner.models.job_scheduling.plan import SPARK_RULES
    from planner.models.job_scheduling.replay import Replay

    plan = result.plan
    if plan is None or result.value is None or result.violations:
        raise CapabilityError(f"the result is {result.status}; export a feasible plan")

    fix = "solve with `--set scheduler=spark`"
    if plan.rule not in SPARK_RULES:
        fix += ", `--method fifo` or `--method fair`"
        raise CapabilityError(f"Spark has no rule `{plan.rule}`; {fix}")

    # The plan may assume another order of stages than Spark's, so simulate it as Spark would run.
    total = Replay(instance, plan, in_spark=True).total
    mean = instance.view.mean(total)
    if total > instance.view.allowed:
        cause = f"in Spark's order of stages the mean is {mean:.6g} s"
        raise CapabilityError(f"{cause}, above `limits.mean_completion`; {fix}")

    # The planner's cores are task slots, each of which takes `task_cpus` of Spark's cores.
    task_cpus = options.whole("task_cpus", 1, least=1, most=1024)
    cores = instance.cores * task_cpus
    lines = [
        f"# Mean completion {mean:.6g} s in Spark, once all executors are up.",
        f"spark.executor.instances {plan.executors}",
        f"spark.executor.cores {cores}",
        f"spark.task.cpus {task_cpus}",
        "# A standalone cluster is sized by total cores.",
        f"spark.cores.max {plan.executors * cores}",
        "# The plan has a fixed size. The cap applies only if you turn dynamic allocation on.",
        "spark.dynamicAllocation.enabled false",
        f"spark.dynamicAllocation.maxExecutors {plan.executors}",
        f"spark.scheduler.mode {plan.rule.upper()}",
    ]
    if plan.rule == "fair":
        lines.append("# Give each job its own spark.scheduler.pool: within a pool it is FIFO.")
        lines.append("# Ties go to the first pool by name, so name them in order of arrival.")
    return write_file(path, "\n".join(lines) + "\n")
