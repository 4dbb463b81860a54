"""Exact traffic minimisation: linear assignment, and the Viterbi algorithm over partitions.

With one expert per GPU, each pair of consecutive layers is an independent matching. Otherwise, a
state is a partition of a layer's E experts over G GPUs of c slots, and the optimum is a shortest
path through one state per layer.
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
from planner.models.expert_placement.view import BoolArray, View
from planner.solvers.contract import Answer, Run
from planner.solvers.expert_placement.common.answers import answer_of, infeasible_answer, method
from planner.solvers.expert_placement.common.symmetry import linear_assignment, relabelled
from planner.solvers.expert_placement.search.traffic.bounds import column_duals


@method
def assignment(view: View, run: Run) -> Answer:
    """Match each layer's experts to the next layer's so that the most tokens stay on their GPU."""
    gpu_of, windows = np.tile(np.arange(view.gpus), (view.layers, 1)), []
    for layer, counts in enumerate(levels(view)[0].padded(view.profile.transitions)):
        if run.stopping():
            break
        successor = linear_assignment(-counts)
        gpu_of[layer + 1, successor] = gpu_of[layer]
        duals = column_duals(counts, np.eye(view.gpus, dtype=bool)[successor])
        windows.append(Window(layers=2, prices=duals))
    proof = WindowCertificate(bound=chain_bound(view, windows, ()), gpus=tuple(windows))
    return answer_of(view, relabelled(view, into_slots(view, gpu_of)), proof)


@dataclass(frozen=True, eq=False)
class PartitionStates:
    """All partitions of a layer. Those in one orbit differ by permuting interchangeable GPUs."""

    view: View
    members: IntArray
    """[states, G, c] expert in each slot; ids from E on stand for empty slots."""
    orbit: IntArray
    """[states] orbit of each state."""
    leaders: IntArray
    """[orbits] representative state of each orbit."""

    @functools.cached_property
    def holds(self) -> FloatArray:
        """[states, G, E]: 1 where a GPU holds an expert, else 0."""
        holds = np.zeros((*self.members.shape[:2], self.view.width))
        np.put_along_axis(holds, self.members, 1.0, axis=2)
        return np.ascontiguousarray(holds[:, :, : self.view.experts])

    def violates_pins(self, layer: int) -> BoolArray:
        """Return [orbits]: whether an expert is off its pin."""
        if self.view.allowed is None:
            return np.zeros(len(self.leaders), dtype=bool)
        return np.asarray((self.holds[self.leaders] > self.view.allowed[layer]).any(axis=(1, 2)))

    def state_costs(self, layer: int) -> FloatArray:
        """Return [orbits]: the fan-out if it is the objective; infinite if a cap or pin fails."""
        view, holds = self.view, self.holds[self.leaders]
        is_over = holds @ view.profile.loads[layer] > view.load_cap[layer] * view.speed
        costs = np.where(is_over.any(axis=1), np.inf, 0.0)
        costs[self.violates_pins(layer)] = np.inf
        if view.fields.objective == "fan_out":
            bits = np.append(1 << np.arange(view.experts), 0)
            wanted = bits[view.profile.records[:, layer]].sum(axis=1)
            sets, tokens = np.unique(wanted, return_counts=True)
            for cost, part in view.fan_out_levels:
                held = (holds @ bits[:-1] @ np.eye(part.max() + 1)[part]).astype(np.int64)
                costs += cost * np.array(
                    [((row[:, None] & sets > 0) @ tokens).sum() for row in held]
                )
        return costs

    def transition_costs(
        self, sources: IntArray, counts: FloatArray, distance: FloatArray
    ) -> Iterator[FloatArray]:
        """Yield [some sources, states]: what the transitions `counts` cost between partitions."""
        holds = self.holds
        rows = max(16, 500_000 // len(holds))
        for start in range(0, len(sources), rows):
            sent = holds[sources[start : start + rows]] @ counts
            if self.view.fields.objective == "affinity":
                yield (distance.T @ sent).reshape(len(sent), -1) @ holds.reshape(len(holds), -1).T
                continue
            worst = np.zeros((len(sent), len(holds)))
            for one, other in np.argwhere(distance):
                np.maximum(
                    worst, distance[one, other] * sent[:, one] @ holds[:, other].T, out=worst
                )
            yield worst


def all_states(view: View) -> PartitionStates:
    """Return the partitions of an instance whose `work` is finite."""
    members = labelled_partitions(view.gpus, view.slots)
    sets = (1 << members).sum(axis=2)
    for gpus in view.gpu_classes:
        sets[:, gpus] = np.sort(sets[:, gpus], axis=1)
    _, leaders, orbit = np.unique(sets, axis=0, return_index=True, return_inverse=True)
    return PartitionStates(view, members, orbit.ravel(), leaders)


@method
def viterbi(view: View, run: Run) -> Answer:
    """Compute the minimum cost of reaching each state, layer by layer, and backtrack.

    All states of an orbit are reached at the same cost, so only its representative is evaluated.
    """
    states, is_chain = all_states(view), view.fields.objective != "fan_out"
    path_cost = np.array([states.state_costs(layer) for layer in range(view.layers)])
    if (is_blocked := np.isinf(path_cost).all(axis=1)).any():
        loads = view.profile.loads / np.maximum(view.load_cap, 1e-300)[:, None]
        peaks = (states.holds[states.leaders] @ loads.T / view.speed[:, None]).max(axis=1)
        min_peaks = peaks.min(axis=0)
        return infeasible_answer(int(np.where(is_blocked, min_peaks, -1).argmax()))
    backwards = view.profile.transitions.swapaxes(1, 2)[: view.layers if is_chain else 0]
    for layer, counts in enumerate(backwards):
        if run.stopping():
            break
        before = path_cost[layer, states.orbit]
        steps = states.transition_costs(states.leaders, counts, view.distance.T)
        path_cost[layer + 1] += np.concatenate([(block + before).min(axis=1) for block in steps])
    # After a stop backtracking is greedy in the layers that were not reached.
    is_complete, path = not run.stopping(), states.leaders[path_cost.argmin(axis=1)]
    for layer in reversed(range(len(backwards))):
        (step,) = states.transition_costs(path[[layer + 1]], backwards[layer], view.distance.T)
        path[layer] = (step[0] + path_cost[layer, states.orbit]).argmin()
    placed = np.where(states.members[path] < view.experts, states.members[path], -1)
    optimum = path_cost[-1].min() if is_chain else path_cost.min(axis=1).sum()
    proof = PartitionCertificate(bound=float(optimum)) if is_complete else None
    return answer_of(view, relabelled(view, placed), proof)
