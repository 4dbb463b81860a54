"""Multiple-choice knapsack ILP of per-layer shardings (`policy.mixed`).

Sets
    c    layer classes; class c has N[c] layers
    j    the shardings that a layer of a class may take, enumerated and priced beforehand
    g    process groups

Data
    f[c,j], b[c,j]    a layer's seconds in the forward and backward pass of one micro-batch; with
                      overlap, at least those of its own compute
    o[c,j]            its seconds once per step
    m[c,j]            its bytes per device
    A                 micro-batches of the schedule, which is fixed
    M                 memory, less activations and reserve

Variables
    x[c,j]     integer (`layers`): the layers of class c with sharding j
    F, B       the seconds of all forward and of all backward passes
    u[g]       binary: whether group g is used
    G, R       the bytes of the all-gather and of the reduce-scatter buffer
    y[c], w[c] binary: whether class c needs the one or the other buffer

Minimise    F + B + sum o[c,j] x[c,j]

    1. assignment      sum_j x[c,j] = N[c]
    2. memory          sum m[c,j] x[c,j] + G + R <= M
    3. pass            F >= A sum f[c,j] x[c,j], and F >= the compute time; without overlap, F is
                       their sum. Likewise for B.
    4. group_used      x[c,j] <= N[c] u[g], for each group g of sharding j
    5. communicators   sum u[g] <= `limits.communicators`
    6. gather          sum of x[c,j] over the j that need the buffer <= N[c] y[c], and
                       G >= y[c] times two gather units of class c
    7. scatter         the same with w[c], and R >= w[c] times one unit of class c

A *gather unit* is a set of parameters that is all-gathered at once. The code calls a sharding j an
*option*. A `Branch` of the search fixes the schedule, G and R, and so needs neither 6 nor 7.
"""

from collections.abc import Hashable, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any

import numpy as np

from planner.models.hierarchical_sharding.costs.options import (
    BACKWARD,
    FORWARD,
    GATHER,
    ONCE,
    SCATTER,
    STATE,
    LayerOptions,
)
from planner.models.hierarchical_sharding.input.training import Schedule
from planner.models.hierarchical_sharding.proofs.lagrangian import (
    BufferSizes,
    has_overlap,
    state_budget,
)
from planner.models.hierarchical_sharding.view import View
from planner.solvers.hierarchical_sharding.common.branches import Branch
from planner.solvers.hierarchical_sharding.formulation.columns import ClassColumns
from planner.solvers.hierarchical_sharding.formulation.scaling import (
    ROW_SCALE,
    scaled,
    scaled_memory_limit,
    scaled_time_limit,
)


@dataclass(slots=True)
class KnapsackProgram:
    """The ILP of a branch, or its LP relaxation; times are in multiples of `unit` seconds."""

    view: View
    branch: Branch
    classes: Sequence[ClassColumns]
    """For each class, N[c] as `layers`, and the process `groups` and the `terms` of its options.
    `terms` is [option, term], with f, b, o and m at FORWARD, BACKWARD, ONCE and STATE."""
    unit: float
    problem: Any
    """The `pulp.LpProblem`."""
    x: list[list[Any]]
    """The variables, by class and option."""
    time: Any = field(init=False)
    """The objective, as an expression."""

    @property
    def schedule(self) -> Schedule:
        """The micro-batches and recomputation that the branch fixes."""
        return self.view.schedules[self.branch.schedule]

    def budget(self) -> float:
        """Return the bytes left for state, beside the buffers that the branch fixes."""
        buffer_sizes = self.branch.case
        return state_budget(self.view, self.schedule, buffer_sizes)


def build_knapsack(
    view: View,
    branch: Branch,
    classes: Sequence[ClassColumns],
    unit: float,
    *,
    integer: bool,
    buffer_options: Sequence[LayerOptions] | None = None,
) -> KnapsackProgram:
    """Build the ILP of a branch or, without `integer`, its LP relaxation.

    `buffer_options` says for each class which of its options need which buffer. If it is given, G
    and R become variables, so the branch must reserve no memory for them. The limits `view.memory`
    and `view.communicators` are `None` if the input sets none.
    """
    from planner.solvers.engines.pulp_model import Problem

    problem = Problem("mixed_sharding")
    x = _layer_variables(problem, classes, "Integer" if integer else "Continuous")
    program = KnapsackProgram(view, branch, classes, unit, problem, x)

    _add_assignment(program)
    if view.memory is not None:
        _add_memory(program, view.memory)
    passes = _add_pass(program)
    # The LP relaxation omits 4 and 5, as the Lagrangian bound has no multipliers for them.
    if view.communicators is not None and integer:
        used = _add_group_used(program)
        _add_communicators(program, used, view.communicators)
    if view.memory is not None and buffer_options is not None:
        _add_gather(program, buffer_options)
        _add_scatter(program, buffer_options)

    program.time = passes + _term_sum(program, ONCE, 1 / unit)
    program.problem += program.time
    return program


def _add_assignment(program: KnapsackProgram) -> None:
    """1. Every layer takes one sharding."""
    from pulp import lpSum

    for index, columns in enumerate(program.classes):
        program.problem += lpSum(program.x[index]) == columns.layers, f"assignment_{index}"


def _add_memory(program: KnapsackProgram, memory: float) -> None:
    """2. The state fits on a device. Constraints 6 and 7 add G and R to this row."""
    # Rows in bytes are scaled so that the budget counts as `ROW_SCALE`, which makes the solver's
    # tolerance a relative one. The limit leaves a tiny share of the device's `memory` for it.
    budget = program.budget()
    row_units_per_byte = scaled(1, budget)
    state = _term_sum(program, STATE, row_units_per_byte)
    program.problem += state <= scaled_memory_limit(budget, memory), "memory"


def _add_pass(program: KnapsackProgram) -> Any:
    """3. With overlap, a pass waits for both its compute and its collectives. Return F + B."""
    schedule = program.schedule
    factor = schedule.microbatches / program.unit
    if not has_overlap(program.view):
        # F and B are sums, which need neither variables nor rows. The other objective, the
        # communication time, leaves out the compute.
        compute = schedule.forward + schedule.backward if program.view.minimises_step_time else 0.0
        communication = _term_sum(program, FORWARD, factor) + _term_sum(program, BACKWARD, factor)
        return communication + compute * factor

    passes = []
    for term, name in ((FORWARD, "forward"), (BACKWARD, "backward")):
        compute_bound = getattr(schedule, name) * factor  # The variable's lower bound.
        duration = program.problem.add_variable(name, compute_bound)
        program.problem += duration >= _term_sum(program, term, factor), f"pass_{name}"
        passes.append(duration)
    return sum(passes)


def _add_group_used(program: KnapsackProgram) -> Iterable[Any]:
    """4. A sharding uses all its process groups. Return the variables u."""
    used: dict[Hashable, Any] = {}
    for index, columns in enumerate(program.classes):
        for option, groups in enumerate(columns.groups):
            for number, group in enumerate(groups):
                if group not in used:
                    used[group] = program.problem.add_variable(f"u_{len(used)}", cat="Binary")
                row = program.x[index][option] <= columns.layers * used[group]
                program.problem += row, f"group_used_{index}_{option}_{number}"
    return used.values()


def _add_communicators(program: KnapsackProgram, used: Iterable[Any], limit: int) -> None:
    """5. At most `limit` process groups are used."""
    from pulp import lpSum

    program.problem += lpSum(used) <= limit, "communicators"


def _add_gather(program: KnapsackProgram, options: Sequence[LayerOptions]) -> None:
    """6. G is large enough for each class that gathers parameters without keeping them."""
    needs = [BufferSizes(gather_unit=each.layer.largest_unit, scatter_unit=0.0) for each in options]
    _add_buffer(program, "gather", GATHER, options, needs)


def _add_scatter(program: KnapsackProgram, options: Sequence[LayerOptions]) -> None:
    """7. R is large enough for each class that shards gradients."""
    needs = [BufferSizes(gather_unit=0.0, scatter_unit=each.layer.largest_unit) for each in options]
    _add_buffer(program, "scatter", SCATTER, options, needs)


def _add_buffer(
    program: KnapsackProgram,
    name: str,
    flag: int,
    options: Sequence[LayerOptions],
    needs: Sequence[BufferSizes],
) -> None:
    """Add constraint 6 or 7, and the buffer's variable to the memory row.

    `options` and `needs` have one entry per class. An option uses the buffer if its bit mask in
    `buffers` has the bit `flag`. If any layer takes such an option, its class `needs` that size.
    """
    from pulp import lpSum

    problem = program.problem
    budget = program.budget()
    buffer = problem.add_variable(f"{name}_buffer", 0)
    problem.get_constraint_by_name("memory").addInPlace(buffer)

    for index, (class_options, need) in enumerate(zip(options, needs, strict=True)):
        # The buffer's bytes are the amount by which it reduces the budget.
        size = budget - state_budget(program.view, program.schedule, need)
        using_options = np.flatnonzero(class_options.buffers & flag)
        users = lpSum(program.x[index][option] for option in using_options)
        is_needed = problem.add_variable(f"needs_{name}_{index}", cat="Binary")
        problem += users <= class_options.layer.count * is_needed, f"{name}_users_{index}"
        problem += buffer >= scaled(size, budget) * is_needed, f"{name}_size_{index}"


def minimise_memory(program: KnapsackProgram, time: float) -> None:
    """Change the program to break ties: it finds the least memory within `time` seconds."""
    program.problem += ROW_SCALE * program.time <= scaled_time_limit(time, program.unit), "time"

    # Dividing by the largest state that a class can have keeps the objective near 1.
    largest = max(
        float(columns.terms[:, STATE].max()) * columns.layers for columns in program.classes
    )
    program.problem.setObjective(_term_sum(program, STATE, 1 / largest))


def _layer_variables(
    problem: Any, classes: Sequence[ClassColumns], category: str
) -> list[list[Any]]:
    """Return the variables x, by class and option."""
    return [
        [
            problem.add_variable(f"x_{index}_{option}", 0, columns.layers, cat=category)
            for option in range(len(columns.terms))
        ]
        for index, columns in enumerate(classes)
    ]


def _term_sum(program: KnapsackProgram, term: int, factor: float) -> Any:
    """Return `factor` times one cost term, summed over all layers, as an expression."""
    from planner.solvers.engines.pulp_model import weighted_sum

    coefficients = []
    for columns, variables in zip(program.classes, program.x, strict=True):
        for variable, value in zip(variables, columns.terms[:, term], strict=True):
            if value:
                coefficients.append((variable, float(value) * factor))
    return weighted_sum(coefficients)
