"""The gain of a plan over the baselines that its headline names."""

import math
import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from planner.catalog import get
from planner.catalog.problem import resolve
from planner.models.base.errors import PlannerError
from planner.models.base.evaluation import Objective, Violation
from planner.models.base.instance import Instance
from planner.models.base.rounding import CONTINUOUS
from planner.results import shown
from planner.results.recompute import recompute
from planner.solvers.contract import Answer, Run
from planner.solvers.headline import FASTER, Baseline, Headline

FACTOR_FROM = 2.0
"""Ratio from which a gain is a factor rather than a percentage."""
SPEEDUP_FROM = 1.1
"""The same for times."""
NEGLIGIBLE = 0.001
"""Relative difference below which no percentage is given."""


@dataclass(frozen=True, slots=True)
class Reached:
    """A baseline's objective (the mean, if it is stochastic) and its first violation."""

    value: float | None
    violation: Violation | None


def reached(instance: Instance, baseline: Baseline) -> Reached | None:
    """Run a baseline in this process and evaluate its plan; `None` where it has no plan."""
    if baseline.value is not None:
        return Reached(baseline.value, None)
    problem = get(instance.problem)
    methods = {each.name: each for each in problem.solver_package().METHODS}
    method = None if baseline.method is None else methods[baseline.method]
    if method is not None and method.refuses(instance) is not None:
        return None
    try:
        if baseline.plan is not None:
            answer = Answer(plan=baseline.plan())
        else:
            assert method is not None, "a baseline has a method or a plan"
            answer = resolve(method.entry)(instance, Run(options=baseline.options))
        evaluation, _ = recompute(problem, instance, Answer(plan=answer.plan))
    except PlannerError:
        return None
    if evaluation is None:
        return None
    spread = answer.statistics.get(evaluation.objective.name)
    value = evaluation.objective.value if spread is None else spread.mean
    violations = (each for each in evaluation.violations if each.code not in baseline.exempt)
    return Reached(value, next(violations, None))


@contextmanager
def cpu_time_limit(seconds: float | None) -> Iterator[None]:
    """Raise `TimeoutError` in the block after `seconds` of CPU time.

    A `Run` would not do: a baseline that it stops returns a worse plan, and many never poll it.
    """
    is_main = threading.current_thread() is threading.main_thread()
    if seconds is None or not is_main or not hasattr(signal, "setitimer"):
        yield
        return

    def expire(number: int, frame: object) -> None:
        raise TimeoutError

    before = signal.signal(signal.SIGPROF, expire)
    signal.setitimer(signal.ITIMER_PROF, seconds)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_PROF, 0)
        signal.signal(signal.SIGPROF, before)


def gain_words(
    instance: Instance,
    headline: Headline,
    objective: Objective,
    method: str,
    text_of: Callable[[float], str],
) -> str:
    """Return what follows the objective: `, 1.4x faster than ZeRO-3 (2 s); DDP does not fit`.

    `method` made the plan, and `text_of` writes a value of the objective.
    """
    planned = objective.value if headline.compared is None else headline.compared
    assert planned is not None
    failed = ""
    feasible: dict[str, float] = {}
    others = [baseline for baseline in headline.baselines if baseline.method != method]
    for baseline in others:
        outcome = reached(instance, baseline)
        if outcome is None:
            continue
        if outcome.violation is None and outcome.value is not None:
            feasible[baseline.name] = outcome.value
        elif outcome.violation is not None and not (failed or feasible):
            general = f"violates `{outcome.violation.constraint}`"
            failed = f"; {baseline.name} {headline.failures.get(outcome.violation.code, general)}"
    if not feasible:
        return failed
    best = min if objective.sense == "min" else max
    name = best(feasible, key=feasible.__getitem__)
    other = feasible[name]
    if math.isclose(planned, other, rel_tol=CONTINUOUS):
        return f", the same as {name}{failed}"
    better, worse = headline.comparative
    word = better if best(planned, other) == planned else worse
    startup, is_speed = headline.startup, headline.comparative == FASTER
    amount = _difference_text(planned + startup, other + startup, is_speed=is_speed)
    value = f"{text_of(other)} plus start-up" if startup else text_of(other)
    return f", {amount}{word} than {name} ({value}){failed}"


def _difference_text(planned: float, other: float, *, is_speed: bool) -> str:
    """Return `1.4x ` or `12 % `; nothing where one of the two is zero."""
    low, high = sorted((planned, other))
    if low <= 0:
        return ""
    ratio = high / low
    if ratio >= (SPEEDUP_FROM if is_speed else FACTOR_FROM):
        return f"{ratio:.1f}x " if ratio < 10 else f"{shown.number(ratio, 2)}x "
    share = ratio - 1 if is_speed else abs(planned - other) / other
    return "under 0.1 % " if share < NEGLIGIBLE else f"{shown.number(100 * share, 2)} % "
