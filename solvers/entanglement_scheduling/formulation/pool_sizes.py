"""Master ILP of the qubit allocation, for CP-SAT: a protocol for each demand, and each pool's size.

Sets and data
    j, m    demands with period p_j, and their candidate protocols with value v_jm
    q       pools; protocol m holds at most P_jmq of their qubits at once, and u_jmq on average

Variables
    x_jm in {0, 1}, and the integer size c_q of each pool

Objective
    maximise sum_jm v_jm x_jm

Constraints
    1. budget        the c_q of communication qubits add up to at most `qubit_budget`
    2. one protocol  sum_m x_jm <= 1, with equality for a mandatory demand
    3. capacity      sum_jm P_jmq x_jm <= c_q, which guarantees a schedule; the relaxation, which
                     gives a bound, has only P_jmq x_jm <= c_q and sum_jm u_jmq x_jm <= c_q
    4. Benders cuts  some node that can use more qubits gets more than in a tried allocation
"""

from collections.abc import Collection
from typing import Any, NamedTuple

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.entanglement_scheduling.compiled.shape import peak_use
from planner.models.entanglement_scheduling.view import View
from planner.solvers.engines.cp_model import load_cp_model
from planner.solvers.entanglement_scheduling.common.jobs import Job, JobSet, Mode


class Choice(NamedTuple):
    """One protocol for one demand; arrays go by pool."""

    literal: Any
    job: Job
    mode: Mode
    peak: IntArray
    """Most qubits held at once."""
    reserved: IntArray
    """Qubit-slots per period that the ILP sets aside."""


class PoolModel(NamedTuple):
    """The ILP with its variables."""

    model: Any
    communication: list[Any]
    """Per node, the size of its pool of communication qubits."""
    choices: list[Choice]


def build_model(
    view: View, jobs: JobSet, tried: Collection[tuple[int, ...]], *, is_relaxed: bool
) -> PoolModel:
    """Return the ILP of the allocations that could improve on those `tried`."""
    model, budget = load_cp_model().CpModel(), total_budget(view)
    size = [
        model.new_int_var(*ends, "") for ends in zip(min_sizes(view), view.capacity, strict=True)
    ]
    communication = size[::2]

    model.add(sum(communication) <= budget)  # (1)
    choices = _add_one_protocol(model, view, jobs, is_relaxed=is_relaxed)
    _add_capacity(model, size, choices, view.hyperperiod)
    ilp = PoolModel(model, communication, choices)
    _add_benders_cuts(ilp, view, tried)

    value = (-1 if jobs.minimises else 1) * sum(
        choice.mode.value * choice.literal for choice in choices
    )
    # Unless the bound is needed, the fewest qubits break ties.
    model.maximize(value if is_relaxed else value * budget - sum(communication))
    return ilp


def _add_one_protocol(model: Any, view: View, jobs: JobSet, *, is_relaxed: bool) -> list[Choice]:
    """(2) Give each demand at most one protocol, and a mandatory demand exactly one."""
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


def _add_capacity(model: Any, size: list[Any], choices: list[Choice], hyperperiod: int) -> None:
    """(3) Let each pool hold every chosen peak, and the qubit-slots reserved over a hyperperiod."""
    slots: list[list[Any]] = [[] for _ in size]
    for choice in choices:
        repetitions = hyperperiod // choice.job.period
        for pool in np.flatnonzero(choice.peak).tolist():
            model.add(size[pool] >= int(choice.peak[pool]) * choice.literal)
            slots[pool].append(int(choice.reserved[pool]) * repetitions * choice.literal)
    for reserved, qubits in zip(slots, size, strict=True):
        model.add(sum(reserved) <= hyperperiod * qubits)


def _add_benders_cuts(ilp: PoolModel, view: View, tried: Collection[tuple[int, ...]]) -> None:
    """(4) Require more qubits than in each tried allocation at some node that can use them."""
    usable = sum((choice.peak for choice in ilp.choices), np.zeros_like(view.capacity))[::2]
    for other in tried:
        extra = [ilp.communication[v] - int(other[v]) for v in np.flatnonzero(usable > other)]
        ilp.model.add_max_equality(ilp.model.new_int_var(1, total_budget(view), ""), [0, *extra])


def min_sizes(view: View) -> IntArray:
    """Return (pools,): the qubits that each pool has in any allocation."""
    return view.network.with_qubits(view.network.minimum).capacity


def total_budget(view: View) -> int:
    """Return the communication qubits of all nodes together."""
    return int(view.network.minimum.sum()) + view.network.spare
