"""Simulates every variant that keeps the limits: all of them, or those of one published method.

DiLoCo: arXiv 2311.08105. Streaming, with overlap and with 4 bits: arXiv 2501.18512, sections 2.2
and 2.3. CO2: arXiv 2401.16265.
"""

import functools

import numpy as np

from planner.models.base.rounding import COMBINATORIAL, agrees
from planner.models.wan_training.bounds import capacity_bound
from planner.models.wan_training.certificate import (
    CapacityCertificate,
    EnumerationCertificate,
    ExhaustedCertificate,
)
from planner.models.wan_training.costs import Worth, candidates, keeps_limits, worth_of
from planner.models.wan_training.infeasible import explain_none
from planner.models.wan_training.instance import WanTraining
from planner.models.wan_training.plan import SchedulePlan, Variant, family, plan_of
from planner.solvers.contract import Answer, Run, StopReason
from planner.solvers.wan_training.ring import with_ring


def _exhaustive(instance: WanTraining, run: Run) -> Answer:
    """Return the best variant with the front of all of them; interrupted, the best so far."""
    found = candidates(instance)
    worths: list[Worth] = []
    best_value: float | None = None
    # The check of the proof plays the variants again, and may take as long as the search.
    search = run.part(0.5)
    for _, plan in found:
        stopped_by = search.stopping()
        if stopped_by is not None:
            return _unfinished(instance, found, worths, stopped_by)
        worths.append(worth_of(instance, plan))
        best_value = _better(instance, best_value, worths[-1].value)
        run.report("simulating", objective=best_value)
    place = _best(instance, worths)
    if place is None:
        return Answer(
            infeasible=True,
            certificate=ExhaustedCertificate(variants=len(found)),
            reasons=explain_none(instance),
        )
    variants = [variant for variant, _ in found]
    return Answer(
        plan=found[place][1],
        objective=worths[place].value,
        certificate=_enumerated(instance, variants, worths, place),
    )


def _published(name: str, instance: WanTraining, run: Run) -> Answer:
    """Return the best variant of a method that keeps the limits, else the first of them."""
    plans = [plan_of(each, instance.model.layers) for each in family(instance, name)]
    kept = [plan for plan in plans if keeps_limits(instance, plan)] or plans[:1]
    worths = []
    for plan in kept:
        worths.append(worth_of(instance, plan))
        if run.stopping() is not None:
            break
    place = _best(instance, worths)
    return Answer(
        plan=kept[place or 0],
        objective=None if place is None else worths[place].value,
        certificate=capacity_certificate(instance),
        stopped_by=run.stopping() if len(worths) < len(kept) else None,
    )


# The entries of `METHODS`, which says what each of them is.
solve = functools.partial(with_ring, _exhaustive)
dp = functools.partial(with_ring, functools.partial(_published, "dp"))
diloco = functools.partial(with_ring, functools.partial(_published, "diloco"))
streaming = functools.partial(with_ring, functools.partial(_published, "streaming"))
overlap = functools.partial(with_ring, functools.partial(_published, "overlap"))
fp4 = functools.partial(with_ring, functools.partial(_published, "fp4"))
co2 = functools.partial(with_ring, functools.partial(_published, "co2"))


def _enumerated(
    instance: WanTraining, variants: list[Variant], worths: list[Worth], place: int
) -> EnumerationCertificate:
    """Return the certificate for variants that were all simulated; `place` is the best."""
    kept = _front(instance, worths)
    value = worths[place].value
    assert value is not None
    return EnumerationCertificate(
        value=value,
        variants=len(worths),
        front_variant=tuple(str(variants[each]) for each in kept),
        front_value=np.array([worths[each].value for each in kept], dtype=np.float64),
        front_memory=np.array([worths[each].memory for each in kept], dtype=np.float64),
        front_period=np.array([worths[each].period for each in kept], dtype=np.int64),
        front_staleness=np.array([worths[each].staleness for each in kept], dtype=np.int64),
    )


def capacity_certificate(instance: WanTraining) -> CapacityCertificate | None:
    """Return the bound that needs no simulation; `None` where no variant keeps the limits."""
    variants = [variant for variant, _ in candidates(instance)]
    if not variants:
        return None
    return CapacityCertificate(value=capacity_bound(instance, variants))


def _better(instance: WanTraining, one: float | None, other: float | None) -> float | None:
    """Return the better of two objectives, of which either may be unknown."""
    known = [value for value in (one, other) if value is not None]
    pick = max if instance.objective == "utilisation" else min
    return pick(known, default=None)


def _unfinished(
    instance: WanTraining,
    found: list[tuple[Variant, SchedulePlan]],
    worths: list[Worth],
    stopped_by: StopReason,
) -> Answer:
    place = _best(instance, worths)
    return Answer(
        plan=None if place is None else found[place][1],
        objective=None if place is None else worths[place].value,
        certificate=capacity_certificate(instance),
        stopped_by=stopped_by,
        notes=(f"{len(worths)} of {len(found)} variants were simulated.",),
    )


def _best(instance: WanTraining, worths: list[Worth]) -> int | None:
    """Return which is best, or `None` if none reaches the target.

    Values within a relative 1e-9 are ties, which go to the smaller memory overhead, then to the
    shorter period, to the smaller staleness, and to the first.
    """
    is_max = instance.objective == "utilisation"
    values = [worth.value for worth in worths if worth.value is not None]
    if not values:
        return None
    goal = max(values) if is_max else min(values)
    ties = [
        place
        for place, worth in enumerate(worths)
        if worth.value is not None and agrees(worth.value, goal)
    ]
    return min(ties, key=lambda place: (worths[place].costs, place))


def _front(instance: WanTraining, worths: list[Worth]) -> list[int]:
    """Return the variants that no other beats in value and every cost, best first.

    Of several equal ones the first is kept. Figures within a relative 1e-9 count as equal.
    """
    sign = -1.0 if instance.objective == "utilisation" else 1.0
    known = [place for place, worth in enumerate(worths) if worth.value is not None]
    rows = [(sign * (worths[place].value or 0.0), *worths[place].costs) for place in known]
    kept: list[int] = []
    table = np.array(rows, dtype=np.float64).reshape(-1, 4)
    slack = COMBINATORIAL * np.abs(table)
    for row, place in enumerate(known):
        no_worse = (table <= table[row] + slack[row]).all(axis=1)
        better = (table < table[row] - slack[row]).any(axis=1)
        equal_before = no_worse & ~better & (np.arange(len(known)) < row)
        if not (no_worse & better).any() and not equal_before.any():
            kept.append(place)
    return sorted(kept, key=lambda place: (rows[known.index(place)], place))
