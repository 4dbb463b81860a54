"""Evaluates the plan of an intact system after a failure, before anyone plans again.

A problem's hook `failover` models how a deployed plan reacts on its own, for example by moving
the traffic of a failed link to the remaining paths.
"""

from planner.catalog import get
from planner.models.base.instance import Instance
from planner.models.constraints.check import VIOLATED
from planner.results.instance import instance_of
from planner.results.judge import Circumstances, judge
from planner.results.performance import declared_figures, uncompared
from planner.results.result import Result
from planner.solvers.contract import Answer
from planner.solvers.failover import Failover
from planner.studies.storage.metrics import row_metrics
from planner.studies.storage.rows import Running


def failover_of(intact: Result) -> Failover | None:
    """Return how the plan of a result reacts to failures; `None` if that is not modelled."""
    hook = get(intact.problem).solver.failover
    return hook(instance_of(intact), intact.plan) if hook else None


def evaluate_failover(failover: Failover | None, failed: Instance) -> Running:
    """Return the values of the running plan, which are unknown if it cannot run."""
    if failover is None:
        return Running()

    instance, plan = failover.after(failed)
    circumstances = Circumstances(method="given", may_break_limits=True)
    result = judge(instance, Answer(plan=plan), circumstances)
    if any(violation.code != VIOLATED for violation in result.violations) or result.value is None:
        return Running()

    performance = uncompared(result, declared_figures(result))
    metrics = row_metrics(result, result.metrics)
    values = {name: value for name, value in metrics.items() if isinstance(value, float)}
    for figure in (performance.figure, *performance.others):
        if figure.value is not None:
            values[figure.name] = figure.value

    missed = get(result.problem).missed_requirement(result.warnings) or ""
    if result.violations:  # The system keeps running, but outside the user's `constraints`.
        missed = missed or f"violates `{result.violations[0].constraint}`"
    return Running(values=values, assumption=failover.assumption, missed_requirement=missed)
