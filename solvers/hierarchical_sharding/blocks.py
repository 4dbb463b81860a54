"""Plans whose groups are all runs of neighbouring devices: few enough on any machine."""

import itertools
from dataclasses import replace

import numpy as np

from planner.models.base.errors import CapabilityError
from planner.models.hierarchical_sharding.divisors import Numbers, Vectors
from planner.models.hierarchical_sharding.instance import HierarchicalSharding
from planner.models.hierarchical_sharding.plan import UniformPlan
from planner.models.hierarchical_sharding.view import View
from planner.solvers.contract import Answer, Run
from planner.solvers.hierarchical_sharding import named
from planner.solvers.hierarchical_sharding.answers import (
    answer_with,
    floor_proof,
    infeasible,
    without_uniform,
)
from planner.solvers.hierarchical_sharding.mixed import HASTE
from planner.solvers.hierarchical_sharding.search.exhaustive import BLOCK, Space
from planner.solvers.hierarchical_sharding.search.front import empty

MOST_CHAINS = 1_000_000
"""Most plans of this kind that are looked at; those that split the optimizer most come first."""


def refuses(instance: HierarchicalSharding) -> str | None:
    """Return why plans of neighbours cannot be looked at, or `None`."""
    return named.refuses(instance)


def solve(instance: HierarchicalSharding, run: Run) -> Answer:
    """Return the fastest plan that fits among those whose groups are runs of neighbours."""
    if (reason := refuses(instance)) is not None:
        raise CapabilityError(reason)
    view = instance.view
    if (nothing := infeasible(view)) is not None:
        return nothing
    found = _fastest(view, run)
    if found.plan is None:
        return without_uniform(instance, run)
    assert isinstance(found.plan, UniformPlan)
    answer = answer_with(instance, run, found.plan)
    return replace(answer, stopped_by=found.stopped_by)


def opening(instance: HierarchicalSharding, run: Run) -> None:
    """Report the fastest such plan that is soon found; it is not evaluated, which takes longer."""
    view = instance.view
    if refuses(instance) is not None or infeasible(view) is not None:
        return
    found, proof = _fastest(view, run.part(seconds=HASTE)), floor_proof(view)
    if found.plan is not None:
        note = "This is the initial plan, found with little or no search."
        answer = replace(found, certificate=proof, stopped_by=None, notes=(note,))
        run.report("first plan", answer=answer, bound=None if proof is None else proof.value)


def _fastest(view: View, run: Run) -> Answer:
    """Return the fastest plan that fits, of the first block of plans at least, without a proof."""
    space = Space(view)
    plans = _chains(space.vectors, secondary=view.secondary)
    front, stopped_by = empty(), None
    for first in range(0, len(plans), BLOCK):
        if first and (stopped_by := run.stopping()) is not None:
            break
        part = _rows(plans, np.arange(first, min(first + BLOCK, len(plans))))
        for place, variant in enumerate(space.variants):
            memory, time = space.costs(part, variant)
            front = front.merge(memory, time, first, place)
    best = front.within(view.memory)
    if best is None:
        return Answer()
    variant = space.variants[int(front.variant[best])]
    plan = space.plan_of(_rows(plans, front.plan[[best]]), variant)
    return Answer(plan=plan, objective=float(front.time[best]), stopped_by=stopped_by)


def _rows(plans: Numbers, rows: np.ndarray[tuple[int], np.dtype[np.int64]]) -> Numbers:
    return plans.take(rows)


def _chains(vectors: Vectors, *, secondary: bool) -> Numbers:
    """Return every chain of runs of neighbours, at most `MOST_CHAINS` of them."""
    blocks = [vectors.vector(row) for row in np.flatnonzero(vectors.is_block).tolist()]
    divides = {upper: [lower for lower in blocks if _divides(lower, upper)] for upper in blocks}
    chains = (
        (p, q, g, o, _quotient(o, g), _quotient(o, p))
        for o in reversed(blocks)
        for g in divides[o]
        for p in divides[g]
        for q in (divides[p] if secondary else (p,))
    )
    rows = list(itertools.islice(chains, MOST_CHAINS))
    columns = [[vectors.number(vector) for vector in column] for column in zip(*rows, strict=True)]
    return Numbers(*[np.array(column) for column in columns])


def _divides(lower: tuple[int, ...], upper: tuple[int, ...]) -> bool:
    return all(b % a == 0 for a, b in zip(lower, upper, strict=True))


def _quotient(upper: tuple[int, ...], lower: tuple[int, ...]) -> tuple[int, ...]:
    return tuple(b // a for a, b in zip(lower, upper, strict=True))
