"""Linear costs (Sivtsov, Katrutsa and Oseledets, arXiv 2508.09229) as a min-cost flow.

Each expert sends one unit through a GPU's slots in its layer, then through that GPU's memory.
"""

import importlib.metadata
from dataclasses import replace

import numpy as np
from ortools.graph.python.min_cost_flow import SimpleMinCostFlow

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.errors import BackendError
from planner.models.expert_placement.certificate import PriceCertificate
from planner.models.expert_placement.check import price_bound
from planner.models.expert_placement.costs import by_expert
from planner.models.expert_placement.plan import into_slots
from planner.models.expert_placement.proofs.pinned import distinct_rows
from planner.models.expert_placement.view import BoolArray, View
from planner.solvers.contract import Answer, Run
from planner.solvers.expert_placement.answers import answer_of, method
from planner.solvers.expert_placement.labels import relabelled

LARGEST = 2.0**40
"""Cost of an arc; others than whole ones below it are scaled to it and rounded."""


@method
def solve(view: View, run: Run) -> Answer:
    """Return the optimal placement with the prices that prove it."""
    costs = view.profile.loads[:, :, None] * view.detour[:, None]
    is_whole = costs.max() <= LARGEST and (costs == np.rint(costs)).all()
    unit = 1.0 if is_whole else costs.max() / LARGEST
    costs = np.rint(costs / unit)
    if view.allowed is not None:
        costs[~view.allowed.swapaxes(1, 2)] = np.inf
    home = _flow(view, costs)
    slots, gpus = (unit * prices for prices in _prices(view, costs, home))
    bound = price_bound(view, slots, gpus)
    proof = PriceCertificate(bound=bound, slot_prices=slots, gpu_prices=gpus)
    answer = answer_of(view, relabelled(view, into_slots(view, home)), proof)
    return replace(answer, backends={"ortools": importlib.metadata.version("ortools")})


def _flow(view: View, costs: FloatArray) -> IntArray:
    """Return the GPU [L, E] of each expert at whole `costs` [L, E, G], infinite off a pin.

    GPUs that are equally far in a layer, and alike in its pins, share one node, which saves
    most arcs.
    """
    layers, experts, gpus = costs.shape
    network, sink, arcs = SimpleMinCostFlow(), gpus, []
    kinds = []

    def connect(*columns: IntArray | FloatArray | BoolArray | int) -> IntArray:
        flat = (each.ravel().astype(np.int64) for each in np.broadcast_arrays(*columns))
        return np.asarray(network.add_arcs_with_capacity_and_unit_cost(*flat))

    connect(np.arange(gpus), sink, view.capacity[0], 0)
    for layer, detour in enumerate(view.detour):
        kind = np.unique(detour, return_inverse=True)[1]
        if view.allowed is not None:
            kind = kind * gpus + distinct_rows(view.allowed[layer])[1]
        _, first, kind = np.unique(kind, return_index=True, return_inverse=True)
        sources = network.num_nodes() + np.arange(experts)
        classes = sources[-1] + 1 + np.arange(len(first))
        offers = costs[layer][:, first]
        is_open = np.isfinite(offers)
        choices = connect(sources[:, None], classes, is_open, np.where(is_open, offers, 0))
        arcs.append((choices, connect(classes[kind], np.arange(gpus), view.slots, 0)))
        kinds.append(kind)
        network.set_nodes_supplies(sources, np.ones(experts, dtype=np.int64))
    network.set_node_supply(sink, -layers * experts)
    if (status := network.solve()) != network.OPTIMAL:
        raise BackendError(f"the min-cost flow of OR-Tools ended with {status}")
    home = np.empty((layers, experts), dtype=np.int64)
    for layer, nearest in enumerate(np.argsort(kinds, axis=1, kind="stable")):
        chosen, taken = map(network.flows, arcs[layer])
        by_class = np.argsort(chosen.reshape(experts, -1).argmax(axis=1), kind="stable")
        home[layer, by_class] = nearest.repeat(taken[nearest])
    return home


def _prices(view: View, costs: FloatArray, home: IntArray) -> tuple[FloatArray, FloatArray]:
    """Return the least prices of slots [L, G] and GPUs [G] at which no expert would move."""
    used = by_expert(home, view.gpus)
    saving = np.take_along_axis(costs, home[:, :, None], axis=2) - costs
    whole, gpus = np.zeros(used.shape), np.zeros(view.gpus)
    changed = np.arange(view.layers)
    for _ in range(used.size + view.gpus):
        before = whole.copy()
        paid = whole[changed[:, None], home[changed], None]
        whole[changed] = np.maximum(whole[changed], (saving[changed] + paid).max(axis=1))
        # Slots that are not all taken are free: their price is the GPU's.
        gpus = (whole * (used < view.slots)).max(axis=0)
        whole = np.maximum(whole, gpus)
        changed = np.flatnonzero((whole > before).any(axis=1))
        if not len(changed):
            break
    return whole - gpus, gpus
