"""Min-cost flow for the objective `distance` (Sivtsov, Katrutsa and Oseledets, arXiv 2508.09229).

An expert costs its tokens times the detour through its GPU, which is linear in the placement. Each
of the E experts of L layers sends one unit of flow through the slots of one of G GPUs in its layer,
and then through that GPU's memory.
"""

import importlib.metadata
from dataclasses import replace

import numpy as np
from ortools.graph.python.min_cost_flow import SimpleMinCostFlow

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.errors import BackendError
from planner.models.expert_placement.costs.objectives import by_expert
from planner.models.expert_placement.plan import into_slots
from planner.models.expert_placement.proofs.certificate import PriceCertificate
from planner.models.expert_placement.proofs.check import lagrangian_bound
from planner.models.expert_placement.proofs.pinned import distinct_rows
from planner.models.expert_placement.view import BoolArray, View
from planner.solvers.contract import Answer, Run
from planner.solvers.expert_placement.common.answers import answer_of, method
from planner.solvers.expert_placement.common.symmetry import relabelled

MAX_ARC_COST = 2.0**40
"""Maximum arc cost; larger or fractional costs are scaled to it and rounded."""


@method
def solve(view: View, run: Run) -> Answer:
    """Return the optimal placement, with the dual variables that prove it."""
    costs = view.profile.loads[:, :, None] * view.detour[:, None]
    is_integral = costs.max() <= MAX_ARC_COST and (costs == np.rint(costs)).all()
    unit = 1.0 if is_integral else costs.max() / MAX_ARC_COST
    costs = np.rint(costs / unit)
    if view.allowed is not None:
        costs[~view.allowed.swapaxes(1, 2)] = np.inf
    gpu_of = _solve_flow(view, costs)
    slot_duals, gpu_duals = (unit * duals for duals in _capacity_duals(view, costs, gpu_of))
    bound = lagrangian_bound(view, slot_duals, gpu_duals)
    proof = PriceCertificate(bound=bound, slot_prices=slot_duals, gpu_prices=gpu_duals)
    answer = answer_of(view, relabelled(view, into_slots(view, gpu_of)), proof)
    return replace(answer, backends={"ortools": importlib.metadata.version("ortools")})


def _solve_flow(view: View, costs: FloatArray) -> IntArray:
    """Return the GPU [L, E] of each expert for integer `costs` [L, E, G], infinite off a pin.

    GPUs with the same detour and pins in a layer share one vertex, which saves most arcs.
    """
    layers, experts, gpus = costs.shape
    network, sink, arcs = SimpleMinCostFlow(), gpus, []
    kinds = []

    def connect(*columns: IntArray | FloatArray | BoolArray | int) -> IntArray:
        """Add arcs from tails, heads, capacities and costs, broadcast together."""
        flat = (column.ravel().astype(np.int64) for column in np.broadcast_arrays(*columns))
        return np.asarray(network.add_arcs_with_capacity_and_unit_cost(*flat))

    connect(np.arange(gpus), sink, view.capacity[0], 0)
    for layer, detour in enumerate(view.detour):
        kind = np.unique(detour, return_inverse=True)[1]
        if view.allowed is not None:
            kind = kind * gpus + distinct_rows(view.allowed[layer])[1]
        _, first, kind = np.unique(kind, return_index=True, return_inverse=True)
        sources = network.num_nodes() + np.arange(experts)
        classes = sources[-1] + 1 + np.arange(len(first))
        arc_costs = costs[layer][:, first]
        is_allowed = np.isfinite(arc_costs)
        choices = connect(sources[:, None], classes, is_allowed, np.where(is_allowed, arc_costs, 0))
        arcs.append((choices, connect(classes[kind], np.arange(gpus), view.slots, 0)))
        kinds.append(kind)
        network.set_nodes_supplies(sources, np.ones(experts, dtype=np.int64))
    network.set_node_supply(sink, -layers * experts)
    if (status := network.solve()) != network.OPTIMAL:
        raise BackendError(f"the min-cost flow of OR-Tools ended with {status}")
    gpu_of = np.empty((layers, experts), dtype=np.int64)
    for layer, nearest in enumerate(np.argsort(kinds, axis=1, kind="stable")):
        chosen, taken = map(network.flows, arcs[layer])
        by_class = np.argsort(chosen.reshape(experts, -1).argmax(axis=1), kind="stable")
        gpu_of[layer, by_class] = nearest.repeat(taken[nearest])
    return gpu_of


def _capacity_duals(
    view: View, costs: FloatArray, gpu_of: IntArray
) -> tuple[FloatArray, FloatArray]:
    """Return the minimal duals of slot [L, G] and memory [G] capacities, by Bellman-Ford."""
    used = by_expert(gpu_of, view.gpus)
    saving = np.take_along_axis(costs, gpu_of[:, :, None], axis=2) - costs
    potential, gpu_duals = np.zeros(used.shape), np.zeros(view.gpus)
    changed = np.arange(view.layers)
    for _ in range(used.size + view.gpus):
        before = potential.copy()
        paid = potential[changed[:, None], gpu_of[changed], None]
        potential[changed] = np.maximum(potential[changed], (saving[changed] + paid).max(axis=1))
        # Complementary slackness: with a free slot, only the GPU's dual can be positive.
        gpu_duals = (potential * (used < view.slots)).max(axis=0)
        potential = np.maximum(potential, gpu_duals)
        changed = np.flatnonzero((potential > before).any(axis=1))
        if not len(changed):
            break
    return potential - gpu_duals, gpu_duals
