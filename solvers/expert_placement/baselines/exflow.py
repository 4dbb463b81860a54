"""ExFlow's integer program (Yao et al., arXiv 2401.08383), first for nodes and then for GPUs.

ExFlow places the E experts of each of L layers so that few tokens change GPU from one layer to the
next. It first partitions the experts among the nodes, and then each node's experts among its GPUs.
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
NODE_TIME_SHARE = 0.5
"""Share of the time for the partition among nodes."""
GPU_TIME_SHARE = 0.9
"""Share of the remaining time that is divided among the remaining nodes."""


@method
def solve(view: View, run: Run) -> Answer:
    """Return the best placement that the solver finds, starting from experts in index order."""
    counts = view.profile.transitions  # [L - 1, E, E] tokens from expert to expert
    ilp_run = run.part(seconds=run.remaining() or DEFAULT_SECONDS)
    gpu_of = np.tile(np.arange(view.experts) // view.slots, (view.layers, 1))
    run.report("build", answer=answer_of(view, into_slots(view, gpu_of)))

    outcomes = []
    node_of = view.node_of_gpu[gpu_of]
    if view.nodes > 1:
        # All layers start alike, so layer 0 gives the initial partition.
        node_of, outcome = _partition(counts, node_of[0], ilp_run.part(NODE_TIME_SHARE))
        outcomes.append(outcome)

    layer = np.arange(view.layers)[:, None]
    node_sizes = np.bincount(view.node_of_gpu)
    for node, gpus in enumerate(node_sizes):
        # Select the node's m experts [L, m] and the tokens [L - 1, m, m] between them.
        _, flat_experts = np.nonzero(node_of == node)
        experts = flat_experts.reshape(view.layers, -1)
        from_expert = experts[:-1, :, None]  # [L - 1, m, 1]
        to_expert = experts[1:, None]  # [L - 1, 1, m]
        from_layer = layer[:-1, None]  # [L - 1, 1, 1]
        node_counts = counts[from_layer, from_expert, to_expert]

        node_run = ilp_run.part(GPU_TIME_SHARE / (view.nodes - node))
        gpu_in_node, outcome = _partition(node_counts, np.arange(gpus).repeat(view.slots), node_run)
        first_gpu = node_sizes[:node].sum()
        gpu_of[layer, experts] = first_gpu + gpu_in_node
        outcomes.append(outcome)

    stopped_by = next((result.stopped_by for result in outcomes if result.stopped_by), None)
    answer = answer_of(view, into_slots(view, gpu_of))
    return replace(answer, stopped_by=stopped_by, backends=outcome.backends)


def _partition(counts: FloatArray, start: IntArray, run: Run) -> tuple[IntArray, Outcome]:
    """Return the part (node or GPU) [L, n] of each of n experts, and the solver's outcome.

    `start` [n] is a partition for every layer. It sets the sizes of the parts, is the solver's
    initial solution, and is returned if the solver has none.
    """
    problem, in_part, crossings = build_partition_ilp(counts, np.bincount(start).tolist())

    hint = {}
    for (_, expert, part), variable in np.ndenumerate(in_part):
        hint[variable.name] = float(start[expert] == part)
    for (_, expert, next_expert), crosses in crossings.items():
        hint[crosses.name] = float(start[expert] != start[next_expert])

    outcome = solve_pulp(problem, run=run, hint=hint)
    if not outcome.has_solution:
        return np.tile(start, (len(in_part), 1)), outcome
    return chosen_parts(in_part), outcome
