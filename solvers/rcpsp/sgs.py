"""Schedules from priority rules, then from random changes of them, each pushed to both ends."""

from collections.abc import Iterator

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.errors import refuse
from planner.models.rcpsp.bounds import best_bound, find_impossible
from planner.models.rcpsp.instance import Rcpsp
from planner.models.rcpsp.lags import heads, tails
from planner.models.rcpsp.view import View
from planner.solvers.contract import Answer, Run
from planner.solvers.rcpsp.answers import IMPOSSIBLE, answer_for, impossible
from planner.solvers.rcpsp.generation import Network, has_cycle, mirrored, network, parallel, serial

RULES = ("lft", "lst", "mts", "grpw", "spt")
"""Latest finish, latest start, most total successors, greatest rank positional weight (Kolisch
1996), shortest processing time."""
SAMPLES = 200
"""Random samples unless the option says otherwise."""
LARGEST = 3000
"""Activities up to which the method is quick enough to be of use."""


def refuses(instance: Rcpsp) -> str | None:
    """Say why an instance is not for this method, or return `None`."""
    if instance.view.activities > LARGEST:
        return f"it handles up to {LARGEST:,} activities; use `cpsat`"
    if instance.project.dates.has_deadlines:
        return "meeting a `latest_end` needs search; use `cpsat`"
    if has_cycle(instance.view):
        return "maximum lags form a cycle, which needs search; use `cpsat`"
    return None


def fits(instance: Rcpsp) -> str | None:
    """Say why generation is the best method, which it is where it meets a bound at once."""
    view = instance.view
    if find_impossible(view) is not None:
        return IMPOSSIBLE
    start = serial(network(view), priorities(view, RULES[0]))
    return (
        "a generated schedule meets a bound"
        if makespan(view, start) <= best_bound(view, 0)[0]
        else None
    )


def solve(instance: Rcpsp, run: Run) -> Answer:
    """Return the best of many generated schedules, with the best bound that arithmetic gives."""
    view = instance.view
    none = impossible(view)
    if none is not None:
        return none
    samples = count(run, "samples", SAMPLES)
    floor, _ = best_bound(view, 0)
    best: IntArray | None = None
    for start in schedules(view, run, samples):
        if best is None or makespan(view, start) < makespan(view, best):
            best = start
            run.report("schedules", answer=answer_for(view, start, None))
        if makespan(view, best) <= floor or run.stopping() is not None:
            break
    assert best is not None  # The first rule is tried whatever the limits.
    ended = run.stopping()
    proved = best_bound(view, makespan(view, best)) if ended is None else best_bound(view, 0)
    return answer_for(view, best, proved, stopped_by=ended)


def count(run: Run, name: str, default: int) -> int:
    """Return an option; raises `InputError` (`option-value`) for what is no count."""
    given = run.options.get(name, default)
    text = str(given)
    if isinstance(given, bool) or not text.isascii() or not text.isdigit() or len(text) > 7:
        message = f"the option `{name}` is {given!r}"
        raise refuse("option-value", message, "Give a non-negative integer.", path=name)
    return int(text)


def makespan(view: View, start: IntArray) -> int:
    """Return the end of the last activity."""
    return int((start + view.duration).max())


def schedules(view: View, run: Run, samples: int) -> Iterator[IntArray]:
    """Yield a schedule at once, then improved ones: two per rule and `samples` random ones.

    A sample adds noise to the latest finishes, or to the order of the best schedule so far.
    """
    forward, backward = network(view), mirrored(view)
    best = serial(forward, priorities(view, RULES[0]))
    yield best
    for priority, scheme in _orders(view, run, samples):
        if scheme == "near":
            spread = view.duration.mean() + 1.0
            start = serial(forward, best + priority * spread)
        else:
            start = (parallel if scheme == "parallel" else serial)(forward, priority)
        start = justify(view, forward, backward, start)
        if makespan(view, start) <= makespan(view, best):
            best = start
        yield start


def justify(view: View, forward: Network, backward: Network, start: IntArray) -> IntArray:
    """Return a schedule no longer: pushed to the end in order of ends, and back (Valls 2005)."""
    while True:
        length = makespan(view, start)
        late = serial(backward, -(start + view.duration).astype(np.float64))
        turned = makespan(view, late) - late - view.duration
        early = serial(forward, turned.astype(np.float64))
        if makespan(view, early) >= length:
            return early if makespan(view, early) == length else start
        start = early


def _orders(view: View, run: Run, samples: int) -> Iterator[tuple[FloatArray, str]]:
    for rule in RULES:
        priority = priorities(view, rule)
        yield priority, "serial"
        yield priority, "parallel"
    rng = run.rng("samples")
    latest = priorities(view, "lft")
    spread = 0.2 * (latest.max() - latest.min() + 1.0)
    for number in range(samples):
        if number % 3:
            yield rng.normal(0.0, 1.0, view.activities), "near"
        else:
            noise = rng.uniform(0.0, spread, view.activities)
            yield latest + noise, "serial" if number % 2 else "parallel"


def priorities(view: View, rule: str) -> FloatArray:
    """Return the values (n,) of a rule of `RULES`; ties go to the longer tail."""
    tail = tails(view).length.astype(np.float64)
    if rule == "spt":
        value = view.duration.astype(np.float64)
    elif rule == "lst":
        value = -tail
    elif rule == "lft":
        value = view.duration - tail
    elif rule == "mts":
        value = -_followers(view).sum(axis=1).astype(np.float64)
    else:
        direct = np.zeros((view.activities,), np.float64)
        source, target, _ = view.arcs.T
        np.add.at(direct, source, view.duration[target])
        value = -(view.duration + direct)
    spread = 1.0 + float(tail.max())
    found: FloatArray = value - tail / spread / 2
    return found


def _followers(view: View) -> NDArray[np.bool_]:
    """Return who comes after whom (n, n), directly or not."""
    table = np.zeros((view.activities, view.activities), dtype=bool)
    order = np.argsort(heads(view).length, kind="stable")[::-1]
    source, target, _ = view.arcs.T
    after: list[list[int]] = [[] for _ in view.names]
    for first, second in zip(source.tolist(), target.tolist(), strict=True):
        after[first].append(second)
    changed = True
    while changed:
        changed = False
        for node in order.tolist():
            row = table[node].copy()
            for each in after[node]:
                row[each] = True
                row |= table[each]
            if (row != table[node]).any():
                table[node], changed = row, True
    return table
