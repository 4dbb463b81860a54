"""The iteration time of a 1F1B pipeline, as the objective and timing constraints of an ILP.

The ILP itself chooses among *alternatives*, such as the layers or the GPUs of a stage.

Sets       stages s; passes and transfers u, v; alternatives a
Data       D[u,a]   seconds of u under alternative a, and C[s,a] those of the gradient
                    synchronisation and update of stage s
Variables  y[a]     the binary of alternative a, which the caller has created
           d[u]     duration of u: a `forward` or `backward` pass, a `transfer` on its link,
                    or the further `delay` until the data arrive
           c[s]     `closing`, the time of stage s after its last pass
           t[u]     `start` of u
           T        `scaled_time`, the iteration time

Minimise T subject to

    (1) duration     d[u] = sum_a D[u,a] y[a],  c[s] = sum_a C[s,a] y[a]
    (2) precedence   t[v] >= t[u] + d[u]          if v needs the result of u, or follows it on its
                                                  stage; a blocking send waits for both stages
    (3) finish       T >= t[u] + d[u] + c[s]      for the last pass u of each stage s

The order of the passes on each stage is fixed, so T is a longest path. Where v waits for one thing
only, its start is an expression and needs no variable.
"""

import math
from collections.abc import Iterator
from functools import partial
from itertools import count
from typing import Any, NamedTuple

from planner.solvers.engines.pulp_model import Problem, Variable, pulp
from planner.solvers.heterogeneous_training.formulation.durations import (
    Duration,
    Durations,
    time_unit,
)
from planner.solvers.heterogeneous_training.formulation.pass_times import (
    DurationVariables,
    PassTimes,
)


class Detail(NamedTuple):
    """Limits on the size of a program. Beyond them, its objective is only an estimate."""

    passes: int
    """The most passes that get a start time. A longer schedule is cut to fewer micro-batches, and
    each omitted one adds the pipeline's time per micro-batch in the steady state."""
    contents: int
    """The most alternatives for the layers of a stage, summed over the stages. If there would be
    more, all layers are treated as equal, with the mean costs."""


FULL = Detail(passes=8_000, contents=5_000)
QUICK = Detail(passes=200, contents=200)
"""For the method `ilp`, which solves dozens of programs and simulates each plan."""


class Schedule(NamedTuple):
    """The objective of a program: the iteration time, in units of `unit` seconds."""

    time: Variable
    unit: float
    estimate: str | None
    """Why the objective is not exactly the iteration time, if it is not."""

    def limit(self, seconds: float) -> None:
        """Exclude the solutions that take longer, which a search has no use for.

        An estimate may be too high, so it is not limited.
        """
        if math.isfinite(seconds) and not self.estimate:
            self.time.upBound = seconds / self.unit


def add_schedule(problem: Problem, durations: Durations, detail: Detail) -> Schedule:
    """Add constraints (1) to (3), and make the iteration time the objective."""
    unit = time_unit(durations)
    variables = DurationVariables(
        forward=_duration(problem, "forward", durations.forward, unit),
        backward=_duration(problem, "backward", durations.backward, unit),
        link_time=_duration(problem, "transfer", durations.link_time, unit),
        delay=_duration(problem, "delay", durations.delay, unit),
    )

    # `PassTimes` walks through the schedule. Wherever a start is the maximum of several times, it
    # calls `_precedence`, whose variables `count` numbers.
    passes = PassTimes(durations, variables, maximum=partial(_precedence, problem, count()))
    ends = passes.ends(detail.passes)  # t[u] + d[u] of the last pass of each stage.

    time = problem.add_variable("scaled_time", 0)
    closing = _duration(problem, "closing", durations.closing, unit)
    _finish(problem, time, ends, closing)

    problem += time
    return Schedule(time, unit, passes.estimate)


def _duration(
    problem: Problem, name: str, durations: list[Duration], unit: float
) -> list[Variable]:
    """(1) Return a variable for each duration, in units of `unit` seconds.

    A `Duration` is the seconds D[u,a] and the binaries y[a] of its alternatives. With a variable
    for their sum, the many constraints (2) need not repeat it.
    """
    variables = []
    for index, (seconds, binaries) in enumerate(durations):
        units = [float(time) / unit for time in seconds]
        limits = min(units, default=0), max(units, default=0)
        variable = problem.add_variable(f"{name}({index})", *limits)
        problem += variable == pulp.lpDot(units, binaries), f"duration_{name}_{index}"
        variables.append(variable)
    return variables


def _precedence(problem: Problem, numbers: Iterator[int], *times: Any) -> Variable:
    """(2) Return a new start time that is at least each of some times."""
    start = problem.add_variable(f"start({next(numbers)})", 0)
    for index, time in enumerate(times):
        problem += start >= time, f"precedence_{start.name}_{index}"
    return start


def _finish(problem: Problem, time: Variable, ends: list[Any], closing: list[Variable]) -> None:
    """(3) The iteration lasts until every stage has updated its weights."""
    for stage, (end, closing_time) in enumerate(zip(ends, closing, strict=True)):
        problem += time >= end + closing_time, f"finish_{stage}"
