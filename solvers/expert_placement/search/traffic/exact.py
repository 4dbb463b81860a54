"""Exact traffic minimisation: linear assignment, and the Viterbi algorithm over partitions.

Each of L layers has E experts on G GPUs with c slots. The objectives `affinity` and `max_link`
count the tokens that change GPU between consecutive layers, in total or for the costliest pair of
GPUs. `fan_out` counts the GPUs or nodes that tokens reach within a layer.

`assignment` needs one expert per GPU. Each pair of consecutive layers is then an independent
matching.

In `viterbi`, a *state* is a partition of a layer's experts over the GPUs, and the optimum is a
shortest path through one state per layer. States that differ only by a permutation of
interchangeable GPUs form an *orbit*. They are reached at the same cost, so that cost is computed
only for one *representative* of each orbit.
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
from planner.models.expert_placement.proofs.locality import chain_bound, levels
from planner.models.expert_placement.proofs.partitions import labelled_partitions
from planner.models.expert_placement.view import View
from planner.solvers.contract import Answer, Run
from planner.solvers.expert_placement.common.answers import answer_of, infeasible_answer, method
from planner.solvers.expert_placement.common.symmetry import linear_assignment, relabelled
from planner.solvers.expert_placement.search.traffic.bounds import column_duals

BLOCK_ENTRIES = 500_000
"""Pairs of states whose costs are computed together, which limits the memory. A tuning value."""
MIN_BLOCK_ROWS = 16
"""Fewest target states in such a block. A tuning value."""


@method
def assignment(view: View, run: Run) -> Answer:
    """Match each layer's experts to the next layer's so that the most tokens stay on their GPU."""
    # `transitions` [L - 1, G, G] counts the tokens from each expert to each one of the next layer.
    gpu_level, _ = levels(view)
    transitions = gpu_level.padded(view.profile.transitions)  # Dummy experts fill empty GPUs.
    gpu_of = np.tile(np.arange(view.gpus), (view.layers, 1))

    windows = []
    for layer, counts in enumerate(transitions):
        if run.stopping():
            break
        successor = linear_assignment(-counts)
        gpu_of[layer + 1, successor] = gpu_of[layer]

        # The duals of the matching prove it optimal for this window of two layers.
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

    # Under `fan_out` the layers are independent, so there are no transitions between them.
    is_chain = view.fields.objective != "fan_out"
    transitions = view.layers - 1 if is_chain else 0
    for layer in range(transitions):
        if run.stopping():
            break
        cost_so_far = path_cost[layer, states.orbit]
        blocks = states.transition_costs(layer, targets=states.representatives)
        cheapest = [(block + cost_so_far).min(axis=1) for block in blocks]
        path_cost[layer + 1] += np.concatenate(cheapest)
    is_complete = not run.stopping()

    # After a stop, the backtracking is merely greedy in the layers that were not reached.
    path = states.representatives[path_cost.argmin(axis=1)]
    for layer in reversed(range(transitions)):
        (block,) = states.transition_costs(layer, targets=path[[layer + 1]])
        path[layer] = (block[0] + path_cost[layer, states.orbit]).argmin()

    # A placement marks an empty slot with -1.
    placed = np.where(states.experts[path] < view.experts, states.experts[path], -1)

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
        # The numbers of experts and of empty slots together run up to `width`, which is G c.
        holds = np.zeros((*self.experts.shape[:2], self.view.width))
        np.put_along_axis(holds, self.experts, 1.0, axis=2)
        return np.ascontiguousarray(holds[:, :, : self.view.experts])

    def orbit_costs(self, layer: int) -> FloatArray:
        """Return [orbits]: the cost within a layer, which is zero except under `fan_out`.

        It is infinite if a GPU exceeds the load cap, or holds an expert that is pinned elsewhere.
        """
        view = self.view
        holds = self.holds[self.representatives]

        gpu_loads = holds @ view.profile.loads[layer]
        is_infeasible = (gpu_loads > view.load_cap[layer] * view.speed).any(axis=1)
        if view.allowed is not None:
            is_infeasible |= (holds > view.allowed[layer]).any(axis=(1, 2))
        costs = np.where(is_infeasible, np.inf, 0.0)
        if view.fields.objective != "fan_out":
            return costs

        # Sets of experts are bit masks, and tokens with the same set are counted together. A token
        # with fewer experts than others is padded with -1, which selects the appended zero.
        expert_bits = 1 << np.arange(view.experts)
        chosen_experts = view.profile.records[:, layer]  # [tokens, experts per token]
        token_masks = np.append(expert_bits, 0)[chosen_experts].sum(axis=1)
        distinct_masks, tokens = np.unique(token_masks, return_counts=True)

        # A token reaches a part, which is a GPU or a node, if their sets of experts intersect.
        gpu_masks = holds @ expert_bits
        for part_cost, part_of_gpu in view.fan_out_levels:
            is_in_part = np.eye(part_of_gpu.max() + 1)[part_of_gpu]  # [G, parts]
            fan_outs = []
            for part_masks in (gpu_masks @ is_in_part).astype(np.int64):
                is_reached = (part_masks[:, None] & distinct_masks) > 0
                fan_outs.append((is_reached @ tokens).sum())
            costs += part_cost * np.array(fan_outs)
        return costs

    def transition_costs(self, layer: int, targets: IntArray) -> Iterator[FloatArray]:
        """Yield the costs [some targets, states] of the traffic from a layer to the next.

        The layer is in any state, and the next layer in one of the states `targets`. The rows come
        in blocks, in the order of `targets`.
        """
        view = self.view
        holds = self.holds
        counts = view.profile.transitions[layer]
        block_rows = max(MIN_BLOCK_ROWS, BLOCK_ENTRIES // len(holds))

        for first in range(0, len(targets), block_rows):
            # `received` [targets, G, E] counts a GPU's tokens from each expert of the layer before.
            received = holds[targets[first : first + block_rows]] @ counts.T
            if view.fields.objective == "affinity":
                # `expert_costs` [targets, G, E] is the cost of an expert's outgoing tokens if it is
                # on a given GPU. A state's cost sums the entries for which its `holds` is 1.
                expert_costs = view.distance @ received
                yield expert_costs.reshape(len(received), -1) @ holds.reshape(len(holds), -1).T
                continue

            # Under `max_link`, take the maximum over all pairs of GPUs at a non-zero distance.
            costliest = np.zeros((len(received), len(holds)))
            for sender, receiver in np.argwhere(view.distance):
                distance = view.distance[sender, receiver]
                link_costs = distance * received[:, receiver] @ holds[:, sender].T
                np.maximum(costliest, link_costs, out=costliest)
            yield costliest

    def min_utilisation(self) -> FloatArray:
        """Return [L]: the busiest GPU's load relative to the load cap, in a layer's best state."""
        view = self.view
        loads = view.profile.loads / np.maximum(view.load_cap, 1e-300)[:, None]
        utilisation = self.holds[self.representatives] @ loads.T / view.speed[:, None]
        return np.asarray(utilisation.max(axis=1).min(axis=0))


def all_states(view: View) -> PartitionStates:
    """Return the states of an instance that is small enough to enumerate them."""
    experts = labelled_partitions(view.gpus, view.slots)

    # Write each GPU's experts as a bit mask. Sorting the masks of interchangeable GPUs then gives
    # all states of an orbit the same row.
    masks = (1 << experts).sum(axis=2)
    for gpus in view.gpu_classes:
        masks[:, gpus] = np.sort(masks[:, gpus], axis=1)
    _, representatives, orbit = np.unique(masks, axis=0, return_index=True, return_inverse=True)
    return PartitionStates(view, experts, orbit.ravel(), representatives)
