"""Exact traffic minimisation: linear assignment, and the Viterbi algorithm over partitions.

The objectives `affinity` and `max_link` count the tokens that change GPU between consecutive
layers, in total or for the costliest pair of GPUs. `fan_out` counts the GPUs or nodes that tokens
reach within a layer.

`assignment` needs one expert per GPU. Each pair of consecutive layers is then an independent
matching.

In `viterbi`, a *state* is a partition of a layer's experts over the GPUs, and the optimum is a
shortest path through one state per layer. States that differ only by a permutation of
interchangeable GPUs form an *orbit*. They are reached at the same cost, so that cost is computed
only for one *representative* of each orbit. `relabelled` finally renames interchangeable GPUs, so
that the fewest experts move from the current placement.
"""

import functools
from collections.abc import Iterator
from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.expert_placement.plan import into_slots
from planner.models.expert_placement.proofs.certificate import (
    PartitionCertificate,
    Window,
    WindowCertificate,
)
from planner.models.expert_placement.proofs.locality.windows import chain_bound, levels
from planner.models.expert_placement.proofs.partitions import labelled_partitions
from planner.models.expert_placement.view import View
from planner.solvers.contract import Answer, Run
from planner.solvers.expert_placement.common.answers import answer_of, infeasible_answer, method
from planner.solvers.expert_placement.common.symmetry import linear_assignment, relabelled
from planner.solvers.expert_placement.search.traffic.bounds import column_duals

BLOCK_ENTRIES = 500_000
"""Pairs of states whose costs are computed together, which limits the memory."""
MIN_BLOCK_ROWS = 16
"""Fewest target states in such a block."""


@method
def assignment(view: View, run: Run) -> Answer:
    """Match each layer's experts to the next layer's so that the most tokens stay on their GPU."""
    gpu_level, _ = levels(view)  # The GPUs and the nodes, as two levels at which tokens can stay.
    transitions = gpu_level.padded(view.profile.transitions)  # Dummy experts fill empty GPUs.
    gpu_of = np.tile(np.arange(view.gpus), (view.layers, 1))  # [L, expert]

    windows = []
    for layer, counts in enumerate(transitions):
        if run.stopping():
            break
        # Each expert's successor in the next layer joins it on its GPU.
        successor = linear_assignment(-counts)
        gpu_of[layer + 1, successor] = gpu_of[layer]

        # The duals of the matching prove it optimal for this *window* of two layers, and
        # `chain_bound` combines the windows into a lower bound on the objective.
        is_matched = np.eye(view.gpus, dtype=bool)[successor]
        windows.append(Window(layers=2, prices=column_duals(counts, is_matched)))

    proof = WindowCertificate(bound=chain_bound(view, windows, ()), gpus=tuple(windows))
    return answer_of(view, relabelled(view, into_slots(view, gpu_of)), proof)


@method
def viterbi(view: View, run: Run) -> Answer:
    """Compute the minimum cost of reaching each state, layer by layer, and backtrack."""
    states = all_states(view)

    # `path_cost` [L, orbits] starts with the costs within each layer.
    path_cost = np.array([states.orbit_costs(layer) for layer in range(view.layers)])
    is_infeasible = np.isinf(path_cost).all(axis=1)
    if is_infeasible.any():
        # Of the layers without a feasible state, report the most overloaded one.
        min_utilisation = states.min_utilisation()
        return infeasible_answer(int(np.where(is_infeasible, min_utilisation, -1).argmax()))

    # Under `fan_out` the layers are independent, so no layer's cost depends on the one before.
    is_chain = view.fields.objective != "fan_out"
    layers_with_successor = range(view.layers - 1 if is_chain else 0)

    # Forward pass: add the cost of the cheapest path into each orbit.
    for layer in layers_with_successor:
        if run.stopping():
            break
        cost_by_state = path_cost[layer, states.orbit]
        blocks = states.transition_costs(layer, targets=states.representatives)
        # A block is [representative in the next layer, state of this layer].
        cheapest = [(block + cost_by_state).min(axis=1) for block in blocks]
        path_cost[layer + 1] += np.concatenate(cheapest)
    is_complete = not run.stopping()

    # Backward pass: start from each layer's cheapest state, and then replace it by the best
    # predecessor of the next layer's state. After a stop, this is greedy in the layers not reached.
    path = states.representatives[path_cost.argmin(axis=1)]
    for layer in reversed(layers_with_successor):
        (block,) = states.transition_costs(layer, targets=path[[layer + 1]])
        cost_to_successor = block[0]
        path[layer] = (cost_to_successor + path_cost[layer, states.orbit]).argmin()

    # A placement marks an empty slot with -1.
    path_experts = states.experts[path]
    placed = np.where(path_experts < view.experts, path_experts, -1)

    optimum = path_cost[-1].min() if is_chain else path_cost.min(axis=1).sum()
    proof = PartitionCertificate(bound=float(optimum)) if is_complete else None
    return answer_of(view, relabelled(view, placed), proof)


@dataclass(frozen=True, eq=False)
class PartitionStates:
    """All partitions of a layer's experts over the GPUs, grouped into orbits."""

    view: View
    experts: IntArray
    """[states, G, c] expert in each slot; numbers from E on stand for empty slots."""
    orbit: IntArray
    """[states] orbit of each state."""
    representatives: IntArray
    """[orbits] one state of each orbit."""

    @functools.cached_property
    def holds(self) -> FloatArray:
        """[states, G, E]: 1 where a GPU holds an expert, else 0."""
        # The numbers of the experts and of the empty slots together run up to G c.
        holds = np.zeros((*self.experts.shape[:2], self.view.slots_per_layer))
        np.put_along_axis(holds, self.experts, 1.0, axis=2)
        return np.ascontiguousarray(holds[:, :, : self.view.experts])

    def orbit_costs(self, layer: int) -> FloatArray:
        """Return [orbits]: the cost within a layer, which is zero except under `fan_out`.

        It is infinite if a GPU exceeds the load cap, or holds an expert that is pinned elsewhere.
        """
        view = self.view
        holds = self.holds[self.representatives]

        gpu_loads = holds @ view.profile.loads[layer]  # [orbits, G]
        is_infeasible = (gpu_loads > view.load_cap[layer] * view.speed).any(axis=1)
        if view.pin_mask is not None:
            breaks_pin = (holds > 0) & ~view.pin_mask[layer]
            is_infeasible |= breaks_pin.any(axis=(1, 2))

        costs: FloatArray = np.where(is_infeasible, np.inf, 0.0)
        if view.fields.objective == "fan_out":
            costs += _fan_out_costs(view, layer, holds)
        return costs

    def transition_costs(self, layer: int, targets: IntArray) -> Iterator[FloatArray]:
        """Yield the costs [some targets, states] of the traffic from a layer to the next.

        The layer is in any state, and the next layer in one of the states `targets`. The rows come
        in blocks, in the order of `targets`.
        """
        view = self.view
        holds = self.holds
        counts = view.profile.transitions[layer]  # Tokens by [expert, expert of the next layer].
        block_costs = _affinity_costs if view.fields.objective == "affinity" else _max_link_costs
        block_rows = max(MIN_BLOCK_ROWS, BLOCK_ENTRIES // len(holds))

        for first in range(0, len(targets), block_rows):
            received = holds[targets[first : first + block_rows]] @ counts.T
            yield block_costs(view, holds, received)

    def min_utilisation(self) -> FloatArray:
        """Return [L]: the busiest GPU's load relative to the load cap, in a layer's best state."""
        view = self.view
        loads = view.profile.loads / np.maximum(view.load_cap, 1e-300)[:, None]
        # The utilisation is [orbits, G, L].
        utilisation = self.holds[self.representatives] @ loads.T / view.speed[:, None]
        return np.asarray(utilisation.max(axis=1).min(axis=0))


def _affinity_costs(view: View, holds: FloatArray, received: FloatArray) -> FloatArray:
    """Return [targets, states]: the tokens between two layers, weighted by their distance.

    `holds` [states, G, E] describes the earlier layer. `received` [targets, G, E] counts the tokens
    that each GPU of the later layer receives from each expert of the earlier one.
    """
    # [targets, G, E]: the cost of an expert's outgoing tokens if it is on a given GPU. A state's
    # cost sums the entries for which its `holds` is 1.
    expert_costs = view.distance @ received
    costs: FloatArray = expert_costs.reshape(len(received), -1) @ holds.reshape(len(holds), -1).T
    return costs


def _max_link_costs(view: View, holds: FloatArray, received: FloatArray) -> FloatArray:
    """Return [targets, states]: as `_affinity_costs`, but only for the costliest pair of GPUs."""
    costliest = np.zeros((len(received), len(holds)))
    for sender, receiver in np.argwhere(view.distance):
        distance = view.distance[sender, receiver]
        link_costs = distance * received[:, receiver] @ holds[:, sender].T
        np.maximum(costliest, link_costs, out=costliest)
    return costliest


def _fan_out_costs(view: View, layer: int, holds: FloatArray) -> FloatArray:
    """Return the cost of the GPUs and nodes that a layer's tokens reach, in each state of `holds`.

    Sets of experts are bit masks. A token with the experts 0 and 2 (0b101) reaches a GPU with the
    experts 1 and 2 (0b110), because the masks intersect. The same holds for a node.
    """
    expert_bits = 1 << np.arange(view.experts)
    gpu_masks = holds @ expert_bits

    # Tokens with the same set are counted together. Padding is -1, and selects the appended zero.
    chosen_experts = view.profile.trace_or_steps[:, layer]  # [tokens, experts per token]
    token_masks = np.append(expert_bits, 0)[chosen_experts].sum(axis=1)
    distinct_masks, token_counts = np.unique(token_masks, return_counts=True)

    costs = np.zeros(len(holds))
    for part_cost, part_of_gpu in view.fan_out_levels:  # The parts are the GPUs, or the nodes.
        is_in_part = np.eye(part_of_gpu.max() + 1)[part_of_gpu]  # [G, parts]
        masks_by_state = (gpu_masks @ is_in_part).astype(np.int64)  # [states, parts]
        fan_outs = []
        for part_masks in masks_by_state:
            is_reached = (part_masks[:, None] & distinct_masks) > 0
            fan_outs.append((is_reached @ token_counts).sum())
        costs += part_cost * np.array(fan_outs)
    return costs


def all_states(view: View) -> PartitionStates:
    """Return the states of an instance that is small enough to enumerate them."""
    experts = labelled_partitions(view.gpus, view.slots)  # [states, G, c]

    # Write each GPU's experts as a bit mask. Sorting the masks within each class of interchangeable
    # GPUs then gives all states of an orbit the same row.
    masks = (1 << experts).sum(axis=2)
    for gpus in view.gpu_classes:
        masks[:, gpus] = np.sort(masks[:, gpus], axis=1)
    _, representatives, orbit = np.unique(masks, axis=0, return_index=True, return_inverse=True)
    return PartitionStates(view, experts, orbit.ravel(), representatives)
