"""Min-cost flow for the objective `distance` (Sivtsov, Katrutsa and Oseledets, arXiv 2508.09229).

Each of the E experts of L layers is placed on one of G GPUs. A token's *detour* leads from the GPU
that dispatches it, through its expert's GPU, to the GPU that collects it. An expert costs its
tokens times that detour, which is linear in the placement. Each expert sends one unit of flow:

    expert -> class of GPUs     capacity 1, at the expert's cost on those GPUs
    class  -> GPU               capacity: the GPU's slots in the expert's layer
    GPU    -> sink              capacity: the experts that fit in the GPU over all layers

A *class* has the GPUs that are alike in one layer, which saves most arcs. The dual variables of the
two capacities prove that the placement is optimal.
"""

import importlib.metadata
from dataclasses import replace
from typing import NamedTuple

import numpy as np
from ortools.graph.python.min_cost_flow import SimpleMinCostFlow

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.errors import BackendError
from planner.models.expert_placement.costs.replicas import sum_by_expert
from planner.models.expert_placement.plan import into_slots
from planner.models.expert_placement.proofs.certificate import PriceCertificate
from planner.models.expert_placement.proofs.check import lagrangian_bound
from planner.models.expert_placement.proofs.pinned import distinct_rows
from planner.models.expert_placement.view import View
from planner.solvers.contract import Answer, Run
from planner.solvers.expert_placement.common.answers import answer_of, method
from planner.solvers.expert_placement.common.symmetry import relabelled

MAX_ARC_COST = 2.0**40
"""The solver needs integer costs. Larger or fractional ones are scaled to this and rounded."""


class _LayerArcs(NamedTuple):
    """The arcs of one layer, by their numbers in the network."""

    expert_to_class: IntArray
    """[E x classes] arcs, expert by expert."""
    class_to_gpu: IntArray
    """[G] the arc into each GPU."""
    class_of_gpu: IntArray
    """[G] the class of each GPU."""


@method
def solve(view: View, run: Run) -> Answer:
    """Return the optimal placement, with the dual variables that prove it."""
    # Tokens [L, E] times detours [L, G] give the costs [L, E, G], which are rounded to `unit`s.
    costs = view.profile.loads[:, :, None] * view.detour[:, None]
    is_integral = costs.max() <= MAX_ARC_COST and (costs == np.rint(costs)).all()
    unit = 1.0 if is_integral else costs.max() / MAX_ARC_COST
    costs = np.rint(costs / unit)

    if view.pin_mask is not None:
        costs[~view.pin_mask.swapaxes(1, 2)] = np.inf

    gpu_of = _solve_flow(view, costs)

    slot_duals, gpu_duals = (unit * duals for duals in _capacity_duals(view, costs, gpu_of))
    bound = lagrangian_bound(view, slot_duals, gpu_duals)
    proof = PriceCertificate(bound=bound, slot_prices=slot_duals, gpu_prices=gpu_duals)

    # `relabelled` permutes equivalent GPUs, so that few experts move from the current placement.
    placed = relabelled(view, into_slots(view, gpu_of))  # [L, G, slots]: the expert in each slot.
    answer = answer_of(view, placed, proof)
    return replace(answer, backends={"ortools": importlib.metadata.version("ortools")})


def _solve_flow(view: View, costs: FloatArray) -> IntArray:
    """Return the GPU [L, E] of each expert, for integer `costs` that are infinite if forbidden."""
    layers, experts, gpus = costs.shape

    # The vertices 0 to G - 1 are the GPUs, and the sink follows them.
    network = SimpleMinCostFlow()
    sink = gpus
    experts_per_gpu, _ = view.capacity  # The limit over all layers, and the field that sets it.
    _add_arcs(network, np.arange(gpus), sink, capacities=experts_per_gpu)

    layer_arcs = []
    for layer, detour in enumerate(view.detour):
        layer_arcs.append(_add_layer(network, view, layer, detour, costs[layer]))
    network.set_node_supply(sink, -layers * experts)

    status = network.solve()
    if status != network.OPTIMAL:
        raise BackendError(f"the min-cost flow of OR-Tools ended with {status}")

    gpu_of = np.empty((layers, experts), dtype=np.int64)
    for layer, arcs in enumerate(layer_arcs):
        # Each expert's unit of flow takes one of the arcs in its row of [E, classes].
        class_of_expert = network.flows(arcs.expert_to_class).reshape(experts, -1).argmax(axis=1)
        experts_on_gpu = network.flows(arcs.class_to_gpu)

        # With both sorted by class, each GPU takes as many of the next experts as flow into it.
        sorted_experts = np.argsort(class_of_expert, kind="stable")
        sorted_gpus = np.argsort(arcs.class_of_gpu, kind="stable")
        gpu_of[layer, sorted_experts] = sorted_gpus.repeat(experts_on_gpu[sorted_gpus])
    return gpu_of


def _add_layer(
    network: SimpleMinCostFlow, view: View, layer: int, detour: FloatArray, costs: FloatArray
) -> _LayerArcs:
    """Add the experts and classes of a layer, given its `detour` [G] and its `costs` [E, G]."""
    # GPUs form a class if they have the same detour, and the pins allow them the same experts.
    _, key = np.unique(detour, return_inverse=True)
    if view.pin_mask is not None:
        _, pin_pattern = distinct_rows(view.pin_mask[layer])  # [G]: equal rows get equal numbers.
        key = key * view.gpus + pin_pattern
    _, representatives, class_of_gpu = np.unique(key, return_index=True, return_inverse=True)

    expert_vertices = network.num_nodes() + np.arange(view.experts)
    class_vertices = expert_vertices[-1] + 1 + np.arange(len(representatives))
    class_costs = costs[:, representatives]
    is_allowed = np.isfinite(class_costs)

    expert_to_class = _add_arcs(
        network,
        expert_vertices[:, None],
        class_vertices,
        capacities=np.where(is_allowed, 1, 0),
        costs=np.where(is_allowed, class_costs, 0),
    )
    class_to_gpu = _add_arcs(
        network, class_vertices[class_of_gpu], np.arange(view.gpus), capacities=view.slots
    )
    network.set_nodes_supplies(expert_vertices, np.ones(view.experts, dtype=np.int64))
    return _LayerArcs(expert_to_class, class_to_gpu, class_of_gpu)


def _add_arcs(
    network: SimpleMinCostFlow,
    tails: IntArray,
    heads: IntArray | int,
    capacities: IntArray | int,
    costs: FloatArray | int = 0,
) -> IntArray:
    """Add one arc for each element of the broadcast arguments; return the arcs' numbers."""
    columns = np.broadcast_arrays(tails, heads, capacities, costs)
    flat_columns = (column.ravel().astype(np.int64) for column in columns)
    return np.asarray(network.add_arcs_with_capacity_and_unit_cost(*flat_columns))


def _capacity_duals(
    view: View, costs: FloatArray, gpu_of: IntArray
) -> tuple[FloatArray, FloatArray]:
    """Return the smallest duals of the slots [L, G] and of the GPUs' total capacities [G].

    A GPU's *potential* in a layer is the sum of its two duals. The potentials prove `gpu_of`
    optimal if no expert has a lower cost plus potential on another GPU. Bellman-Ford raises them
    from zero until that holds.
    """
    # `sum_by_expert` counts how often each number occurs in each row. Here the numbers are GPUs.
    experts_on_gpu = sum_by_expert(gpu_of, view.gpus)  # [L, G]
    has_free_slot = experts_on_gpu < view.slots
    # `saving` [L, E, G] is by how much an expert's cost would fall on another GPU.
    saving = np.take_along_axis(costs, gpu_of[:, :, None], axis=2) - costs

    potential = np.zeros(experts_on_gpu.shape)
    gpu_duals = np.zeros(view.gpus)
    changed_layers = np.arange(view.layers)
    for _ in range(potential.size + view.gpus):
        before = potential.copy()

        # An expert on GPU g does not prefer GPU h if potential[h] >= its saving on h +
        # potential[g]. `present_potential` [changed layers, E, 1] is each expert's potential[g],
        # and `required` [changed layers, G] is the largest right-hand side over the experts.
        present_potential = potential[changed_layers[:, None], gpu_of[changed_layers], None]
        required = (saving[changed_layers] + present_potential).max(axis=1)
        potential[changed_layers] = np.maximum(potential[changed_layers], required)

        # By complementary slackness the slots' dual is zero where a slot is free. The potential
        # there must come from the GPU's dual, which applies to all layers.
        gpu_duals = np.where(has_free_slot, potential, 0.0).max(axis=0)
        potential = np.maximum(potential, gpu_duals)

        changed_layers = np.flatnonzero((potential > before).any(axis=1))
        if not len(changed_layers):
            break
    return potential - gpu_duals, gpu_duals
