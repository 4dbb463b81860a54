"""Time-indexed Lagrange multipliers by subgradient steps; for the weighted tardiness also trees."""

import math
from collections.abc import Callable, Iterator
from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.rcpsp import tardiness, tree
from planner.models.rcpsp.certificate import Lagrangian, OverrunProof, TardinessProof
from planner.models.rcpsp.prices import no_prices
from planner.models.rcpsp.project import Project
from planner.models.rcpsp.tardiness import SCALE, Multipliers, Relaxation
from planner.solvers.rcpsp.modes.proofs import Trees

Proved = tuple[int, TardinessProof]

_MEMORY = 0.7
"""Share of the last direction in the next one; it damps the zigzag of subgradients."""
_PATIENCE = 15
"""Steps without a better bound after which the step length shrinks."""
_RECENT = 50
"""Steps over which the solutions of the relaxation are averaged."""
_CLEAR = 0.1
"""A bound that stays positive when the multipliers are rounded."""


@dataclass(frozen=True, slots=True)
class Guide:
    """A fractional schedule, near which good plans are likely."""

    share: FloatArray
    """(M,): the weight of each mode within its activity."""
    start: FloatArray
    """(n,): mean starts."""


def without_resources(project: Project) -> Proved:
    """Return the weighted tardiness if every activity ends as early as lags and breaks allow."""
    none = np.zeros(0, np.int64)
    proof = TardinessProof(
        periods=none,
        horizon=0,
        budgets=0 * project.capacity[~project.renewable],
        arcs=0 * project.arcs[:, 0],
        kept=none,
    )
    return tardiness.proved(project, proof, 0), proof


def lagrangian(
    project: Project, end: IntArray, steps: int, stop: Callable[[], bool]
) -> tuple[Proved, Guide]:
    """Return the best bound within some `steps`, which aim at a plan with the ends `end` (n,)."""
    target = project.value(end)
    horizon = min(int(end.max()), tardiness.longest_horizon(project))
    found, guide = _ascend(project, horizon, target, target - 0.9, steps, stop)
    proof = TardinessProof(**dict(found))
    if not tardiness.is_shaped(project, proof):
        return without_resources(project), guide
    return (tardiness.proved(project, proof, 0), proof), guide


def overruns(
    project: Project, floor: int, ceiling: int, steps: int, stop: Callable[[], bool]
) -> Iterator[tuple[OverrunProof | None, Guide]]:
    """Try horizons from `floor` on and below `ceiling`; each refutation is of a later one."""
    ceiling = min(ceiling, tardiness.longest_horizon(project) + 1)
    target = 0.6 * project.duration.mean()
    while floor < ceiling and not stop():
        # A success ends early and a failure does not, so that small steps are cheaper.
        horizon = (3 * floor + ceiling) // 4
        found, guide = _ascend(project, horizon, target, _CLEAR, steps, stop)
        proof = OverrunProof(**dict(found))
        if tardiness.is_shaped(project, proof) and tardiness.overruns(project, proof):
            floor = horizon + 1
            yield proof, guide
        else:
            ceiling = horizon
            yield None, guide


def _ascend(
    project: Project,
    horizon: int,
    target: float,
    enough: float,
    steps: int,
    stop: Callable[[], bool],
) -> tuple[Lagrangian, Guide]:
    """Return the best multipliers of some steps towards the bound `target` (Polyak's rule)."""
    kept = _tightest_forest(project)
    rounded = _roundings(project)
    relaxation = Relaxation(project, horizon, kept, rounded)
    resources = len(relaxation.capacity)
    # Each constraint is divided by a typical violation, so that one step length suits all.
    size = np.r_[
        np.tile(np.maximum(relaxation.capacity, 1), horizon),
        np.maximum(project.capacity[~project.renewable], 1) / math.sqrt(len(project.first)),
        np.full(len(project.arcs), 2 * project.duration.mean() + 1),
    ]
    cuts = [horizon * resources, len(size) - len(project.arcs)]
    prices = best_prices = direction = np.zeros(len(size))
    best, length, stalled = -math.inf, 0.5, 0
    guide = Guide(np.zeros(len(project.owner)), project.early.astype(float))
    for done in range(1, steps + 1):
        periods, budgets, arcs = np.split(prices, cuts)
        by_period = periods.reshape(horizon, resources)
        cost, offset = relaxation.priced(Multipliers(by_period, budgets, arcs))
        value = relaxation.least(cost) + offset
        stalled += 1
        if value > best:
            best, best_prices, stalled = value, prices, 0
        elif stalled % _PATIENCE == 0:
            length *= 0.6
        if best > enough or length < 1e-3 or stop():
            break
        own_mode, start = relaxation.cheapest(cost)
        is_chosen = np.bincount(project.first + own_mode, minlength=len(project.owner))
        guide.share[:] += (is_chosen - guide.share) / min(done, _RECENT)
        guide.start[:] += (start - guide.start) / min(done, _RECENT)
        excess = _excess(project, relaxation, own_mode, start, horizon) / size
        direction = _MEMORY * direction + (1 - _MEMORY) * excess
        direction[(prices == 0) & (direction < 0)] = 0
        if not direction.any():
            break
        step = length * (target - value) / float(np.square(direction).sum())
        prices = np.maximum(prices + (1 - _MEMORY) * step * direction / size, 0)
    on_periods, on_budgets, on_arcs = np.split(np.rint(best_prices * SCALE).astype(np.int64), cuts)
    proof = Lagrangian(
        periods=on_periods,
        horizon=horizon,
        budgets=on_budgets,
        arcs=on_arcs,
        kept=kept,
        rounded=rounded,
    )
    return proof, guide


def by_trees(
    project: Project, known: Proved, ceiling: int, work: int, stop: Callable[[], bool]
) -> Iterator[Proved]:
    """Yield ever better bounds up to `ceiling`, which is tried first, within `work` of effort."""
    if not tree.fits(project, project.horizon):
        return
    floor, proof = known
    trees = Trees(project, no_prices(project), stop)
    passes = min(work, tree.WORK) // tree.effort(project, project.horizon)
    goal = ceiling
    while floor < goal and passes > 0 and not stop():
        rules = tardiness.Rules(project, proof, goal - 1)
        branches = trees.search(rules, passes * 2 // 3)
        passes -= rules.passes + 1
        if branches is None:
            ceiling = goal - 1
        else:
            floor = goal
            yield floor, proof.model_copy(update={"branches": branches})
        goal = floor + math.ceil((ceiling - floor) / 3)


def _excess(
    project: Project, relaxation: Relaxation, own_mode: IntArray, start: IntArray, horizon: int
) -> FloatArray:
    """Return by how much the relaxation's solution violates each constraint with a multiplier."""
    modes = project.first + own_mode
    change = np.zeros((horizon + 1, len(relaxation.capacity)))
    np.add.at(change, start, relaxation.held[modes])
    np.subtract.at(change, relaxation.end[modes, start], relaxation.held[modes])
    overload = change.cumsum(axis=0)[:-1] - relaxation.capacity
    overspent = (project.demand[modes].sum(axis=0) - project.capacity)[~project.renewable]
    too_early = [
        reach[own_mode[source], start[source]] - start[target]
        for reach, (source, target) in zip(
            relaxation.reach, project.arcs[:, :2].tolist(), strict=True
        )
    ]
    return np.concatenate([overload.ravel(), overspent, too_early])


def _roundings(project: Project) -> IntArray:
    """Return the rounded copies of resources in which some share is larger than in the original.

    For the makespan they only slowed the ascent down, so it gets none.
    """
    resources = int(project.renewable.sum())
    numbers = np.arange(tardiness.ROUNDINGS * resources * project.minimises_tardiness)
    held, capacity = tardiness.capacities(project, numbers)
    share = held / np.maximum(capacity, 1)
    is_larger = share[:, resources:] > share[:, numbers % max(resources, 1)]
    useful: IntArray = numbers[is_larger.any(axis=0)]
    return useful


def _tightest_forest(project: Project) -> IntArray:
    """Return the arcs of a spanning forest with little slack at the earliest starts (Kruskal)."""
    source, target, weight = project.relaxed.arcs.T
    slack = project.early[target] - project.early[source] - weight
    component = np.arange(len(project.first))
    kept = []
    for arc in np.argsort(slack, kind="stable").tolist():
        if component[source[arc]] != component[target[arc]]:
            component[component == component[source[arc]]] = component[target[arc]]
            kept.append(arc)
    return np.array(kept, np.int64)
