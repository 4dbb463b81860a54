"""Master ILP of the qubit allocation: a protocol for each demand, and the size of each pool."""

import math
from collections.abc import Collection
from typing import Any, NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.entanglement_scheduling.compiled.network import apportion
from planner.models.entanglement_scheduling.compiled.shape import peak_use
from planner.models.entanglement_scheduling.view import View
from planner.solvers.contract import Run
from planner.solvers.engines.cp_model import load_cp_model
from planner.solvers.engines.cpsat import solve_cpsat
from planner.solvers.engines.outcome import Status
from planner.solvers.entanglement_scheduling.common.jobs import Job, JobSet, Mode, Starts


class Choice(NamedTuple):
    """One protocol for one demand; arrays go by pool."""

    literal: Any
    job: Job
    mode: Mode
    peak: IntArray
    """Most qubits held at once."""
    reserved: IntArray
    """Qubit-slots per period that the ILP sets aside."""


class Proposal(NamedTuple):
    """A solution of the ILP."""

    allocation: IntArray | None
    """(nodes,): communication qubits; `None` if there is no solution."""
    bound: float
    """On the relaxation's objective, which is negated for latency."""
    starts: Starts | None = None
    """Unless relaxed, a schedule: the chosen protocols all start with their periods."""


def propose(
    view: View, jobs: JobSet, tried: Collection[tuple[int, ...]], run: Run, *, is_relaxed: bool
) -> Proposal:
    """Return the best allocation that could improve on those `tried`.

    A pool must hold the sum of the chosen protocols' peaks, which guarantees a schedule. If
    `is_relaxed`, it need only hold each single peak and the total mean use, which gives a bound.
    """
    model = load_cp_model().CpModel()
    min_size = view.network.with_qubits(view.network.minimum).capacity
    budget = int(view.network.minimum.sum()) + view.network.spare
    size = [model.new_int_var(*ends, "") for ends in zip(min_size, view.capacity, strict=True)]
    communication = size[::2]
    model.add(sum(communication) <= budget)
    choices = _add_choices(model, view, jobs, is_relaxed=is_relaxed)
    _add_capacities(model, size, choices, view.hyperperiod)
    usable = sum((choice.peak for choice in choices), np.zeros_like(min_size))[::2]
    for other in tried:  # Only more qubits at a node that can use them may do better.
        extra = [communication[v] - int(other[v]) for v in np.flatnonzero(usable > other)]
        model.add_max_equality(model.new_int_var(1, budget, ""), [0, *extra])
    value = (-1 if jobs.minimises else 1) * sum(
        choice.mode.value * choice.literal for choice in choices
    )
    # Unless the bound is needed, the fewest qubits break ties.
    model.maximize(value if is_relaxed else value * budget - sum(communication))

    outcome = solve_cpsat(model, run=run, scale=jobs.scale)
    if (values := outcome.values) is None:
        return Proposal(None, -math.inf if outcome.status is Status.INFEASIBLE else math.inf)
    chosen = [choice for choice in choices if values[choice.literal.index] > 0.5]
    load: FloatArray = np.zeros(len(min_size))
    for choice in chosen:
        load += choice.reserved / choice.job.period
        min_size = np.maximum(min_size, choice.peak)
    # The ILP leaves unneeded qubits anywhere; the fullest nodes make better use of them.
    allocation = apportion(min_size[::2], budget, load[::2])
    if tuple(allocation) in tried:
        solved = np.rint([values[variable.index] for variable in communication]).astype(np.int64)
        allocation = apportion(solved, budget, load[::2])
    starts: Starts = {choice.job.demand: (choice.mode.alternative, (0,)) for choice in chosen}
    bound = math.inf if outcome.bound is None else outcome.bound
    return Proposal(allocation, bound, None if is_relaxed else starts)


def _add_choices(model: Any, view: View, jobs: JobSet, *, is_relaxed: bool) -> list[Choice]:
    """Give each demand at most one protocol, and a mandatory demand exactly one."""
    choices, pools = [], len(view.pools)
    for job in jobs.jobs:
        literals = [model.new_bool_var("") for _ in job.modes]
        model.add_linear_constraint(sum(literals), int(job.mandatory), 1)
        for mode, literal in zip(job.modes, literals, strict=True):
            shape = view.shapes[job.demand][mode.alternative]
            peak = peak_use(shape, pools)
            reserved = shape.busy(pools) if is_relaxed else peak * job.period
            choices.append(Choice(literal, job, mode, peak, reserved))
    return choices


def _add_capacities(model: Any, size: list[Any], choices: list[Choice], hyperperiod: int) -> None:
    """Let each pool hold every chosen peak, and the qubit-slots reserved over a hyperperiod."""
    slots: list[list[Any]] = [[] for _ in size]
    for choice in choices:
        repetitions = hyperperiod // choice.job.period
        for pool in np.flatnonzero(choice.peak).tolist():
            model.add(size[pool] >= int(choice.peak[pool]) * choice.literal)
            slots[pool].append(int(choice.reserved[pool]) * repetitions * choice.literal)
    for reserved, qubits in zip(slots, size, strict=True):
        model.add(sum(reserved) <= hyperperiod * qubits)
