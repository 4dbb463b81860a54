"""ExFlow's integer program (Yao et al., arXiv 2401.08383), first for nodes and then for GPUs.

Each stage solves the partitioning program of `formulation/affinity_ilp.py`.
"""

from dataclasses import replace

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.expert_placement.plan import into_slots
from planner.models.expert_placement.view import View
from planner.solvers.contract import Answer, Run
from planner.solvers.engines.outcome import Outcome
from planner.solvers.engines.pulp_engine import solve_pulp
from planner.solvers.expert_placement.common.answers import answer_of, method
from planner.solvers.expert_placement.formulation.affinity_ilp import build_partition_ilp
from planner.solvers.expert_placement.formulation.decoding import chosen_parts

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


def _partition(counts: FloatArray, start: IntArray, run: Run) -> tuple[IntArray, Outcome]:
    """Return the part [L, n] of each expert; parts are as large as in `start` [n]."""
    problem, x, crossings = build_partition_ilp(counts, np.bincount(start).tolist())
    hint = {binary.name: float(start[i] == p) for (_, i, p), binary in np.ndenumerate(x)}
    hint |= {crosses.name: float(start[i] != start[k]) for (_, i, k), crosses in crossings.items()}
    outcome = solve_pulp(problem, run=run, hint=hint)
    if not outcome.has_solution:
        return np.tile(start, (len(x), 1)), outcome
    return chosen_parts(x), outcome
