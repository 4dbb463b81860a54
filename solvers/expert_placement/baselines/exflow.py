"""ExFlow's integer program (Yao et al., arXiv 2401.08383), first for nodes and then for GPUs.

It partitions each layer's experts into P parts of fixed size, minimising the tokens whose experts
in consecutive layers are in different parts; x[j, i, p] = 1 if expert i of layer j is in part p.
Tokens with the same two experts share one variable, which changes no optimum. The LP relaxation has
the value 0 (x = 1 / P everywhere), so the solver's bound is weak.
"""

from dataclasses import replace
from typing import Any

import numpy as np
import pulp
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.expert_placement.plan import into_slots
from planner.models.expert_placement.view import View
from planner.solvers.contract import Answer, Run
from planner.solvers.engines.outcome import Outcome
from planner.solvers.engines.pulp_engine import solve_pulp
from planner.solvers.expert_placement.common.answers import answer_of, method

DEFAULT_SECONDS = 60.0
"""Seconds for all programs together if there is no time limit."""


@method
def solve(view: View, run: Run) -> Answer:
    """Return the best placement that the solver finds from the contiguous one."""
    remaining, counts = run.remaining(), view.profile.transitions
    ilp_run, layer = run.part(seconds=remaining or DEFAULT_SECONDS), np.arange(view.layers)[:, None]
    gpu_of = np.tile(np.arange(view.experts) // view.slots, (view.layers, 1))
    run.report("build", answer=answer_of(view, into_slots(view, gpu_of)))
    sizes, node, outcomes = np.bincount(view.node), view.node[gpu_of], []
    if view.nodes > 1:
        node, outcome = _partition(counts, node[0], ilp_run.part(0.5))
        outcomes.append(outcome)
    for index, gpus in enumerate(sizes):
        members = np.nonzero(node == index)[1].reshape(view.layers, -1)
        inner = counts[layer[:-1, None], members[:-1, :, None], members[1:, None]]
        node_run = ilp_run.part(0.9 / (view.nodes - index))
        gpu, outcome = _partition(inner, np.arange(gpus).repeat(view.slots), node_run)
        gpu_of[layer, members] = sizes[:index].sum() + gpu
        outcomes.append(outcome)
    stopped = next((result.stopped_by for result in outcomes if result.stopped_by), None)
    answer = answer_of(view, into_slots(view, gpu_of))
    return replace(answer, stopped_by=stopped, backends=outcome.backends)


def add_assignment(problem: pulp.LpProblem, layers: int, sizes: list[int]) -> NDArray[Any]:
    """Add binaries [layer, expert, part]: an expert is in one part, and parts have their sizes."""
    x = np.empty((layers, sum(sizes), len(sizes)), dtype=object)
    for j, i, p in np.ndindex(x.shape):
        x[j, i, p] = problem.add_variable(f"x_{j}_{i}_{p}", cat="Binary")
    for j, layer in enumerate(x):
        for i, of_expert in enumerate(layer):
            problem += pulp.lpSum(of_expert) == 1, f"assignment_{j}_{i}"
        for p, size in enumerate(sizes):
            problem += pulp.lpSum(layer[:, p]) == size, f"slots_{j}_{p}"
    return x


def add_crossings(
    problem: pulp.LpProblem, counts: FloatArray, x: NDArray[Any], name: str
) -> dict[tuple[int, int, int], pulp.LpVariable]:
    """Add a binary by (layer, expert, next layer's expert): whether the two parts differ."""
    crossings = {}
    for j, i, k in np.argwhere(counts).tolist():
        crosses = crossings[j, i, k] = problem.add_variable(f"{name}_{j}_{i}_{k}", cat="Binary")
        for p, (here, there) in enumerate(zip(x[j, i], x[j + 1, k], strict=True)):
            problem += crosses >= here - there, f"crossing_{crosses.name}_from_{p}"
            problem += crosses >= there - here, f"crossing_{crosses.name}_to_{p}"
    return crossings


def _partition(counts: FloatArray, start: IntArray, run: Run) -> tuple[IntArray, Outcome]:
    """Return the part [L, n] of each expert; parts are as large as in `start` [n]."""
    problem = pulp.LpProblem("exflow")
    x = add_assignment(problem, len(counts) + 1, np.bincount(start).tolist())
    crossings = add_crossings(problem, counts, x, "r")
    problem += pulp.lpSum(float(counts[pair]) * crosses for pair, crosses in crossings.items())
    hint = {binary.name: float(start[i] == p) for (_, i, p), binary in np.ndenumerate(x)}
    hint |= {crosses.name: float(start[i] != start[k]) for (_, i, k), crosses in crossings.items()}
    outcome = solve_pulp(problem, run=run, hint=hint)
    if not outcome.has_solution:
        return np.tile(start, (len(x), 1)), outcome
    values = np.array([binary.value() for binary in x.flat]).reshape(x.shape)
    return values.argmax(axis=2), outcome
