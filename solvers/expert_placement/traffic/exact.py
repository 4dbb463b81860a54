"""The cases with an exact algorithm: one expert per GPU, and few partitions of a layer."""

import functools
from collections.abc import Iterator
from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.expert_placement.certificate import (
    PartitionCertificate,
    Window,
    WindowCertificate,
)
from planner.models.expert_placement.plan import into_slots
from planner.models.expert_placement.proofs.partitions import labelled_partitions
from planner.models.expert_placement.proofs.staying import chain_bound, levels
from planner.models.expert_placement.view import BoolArray, View
from planner.solvers.contract import Answer, Run
from planner.solvers.expert_placement.answers import answer_of, impossible, method
from planner.solvers.expert_placement.labels import cheapest, relabelled
from planner.solvers.expert_placement.traffic.bounds import column_prices


@method
def assignment(view: View, run: Run) -> Answer:
    """Match each layer to the next; only their relative order counts, so that this is optimal."""
    home, windows = np.tile(np.arange(view.gpus), (view.layers, 1)), []
    for layer, counts in enumerate(levels(view)[0].padded(view.profile.transitions)):
        if run.stopping():
            break
        follower = cheapest(-counts)
        home[layer + 1, follower] = home[layer]
        prices = column_prices(counts, np.eye(view.gpus, dtype=bool)[follower])
        windows.append(Window(layers=2, prices=prices))
    proof = WindowCertificate(bound=chain_bound(view, windows, ()), gpus=tuple(windows))
    return answer_of(view, relabelled(view, into_slots(view, home)), proof)


@dataclass(frozen=True, eq=False)
class States:
    """The partitions of a layer. Those of one orbit differ in the order of twin GPUs alone."""

    view: View
    members: IntArray
    """[states, G, c]."""
    orbit: IntArray
    """[states]."""
    leaders: IntArray
    """[orbits]: a state of each."""

    @functools.cached_property
    def holds(self) -> FloatArray:
        """[states, G, E] of 0 and 1."""
        holds = np.zeros((*self.members.shape[:2], self.view.width))
        np.put_along_axis(holds, self.members, 1.0, axis=2)
        return np.ascontiguousarray(holds[:, :, : self.view.experts])

    def break_pins(self, layer: int) -> BoolArray:
        """Return [orbits]: whether an expert is off its pin."""
        if self.view.allowed is None:
            return np.zeros(len(self.leaders), dtype=bool)
        return np.asarray((self.holds[self.leaders] > self.view.allowed[layer]).any(axis=(1, 2)))

    def own_costs(self, layer: int) -> FloatArray:
        """Return [orbits]: the fan-out if that counts, and infinity off a cap or a pin."""
        view, holds = self.view, self.holds[self.leaders]
        is_over = holds @ view.profile.loads[layer] > view.load_cap[layer] * view.speed
        costs = np.where(is_over.any(axis=1), np.inf, 0.0)
        costs[self.break_pins(layer)] = np.inf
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

    def step_costs(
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


def all_states(view: View) -> States:
    """Return the partitions of an instance whose `work` is finite."""
    members = labelled_partitions(view.gpus, view.slots)
    sets = (1 << members).sum(axis=2)
    for twins in view.twins:
        sets[:, twins] = np.sort(sets[:, twins], axis=1)
    _, leaders, orbit = np.unique(sets, axis=0, return_index=True, return_inverse=True)
    return States(view, members, orbit.ravel(), leaders)


@method
def viterbi(view: View, run: Run) -> Answer:
    """Find the cheapest way to each partition, layer after layer, and walk back from the best.

    Partitions of one orbit are reached at the same cost, so that only one of each is priced.
    """
    states, is_chain = all_states(view), view.fields.objective != "fan_out"
    reach = np.array([states.own_costs(layer) for layer in range(view.layers)])
    if (is_blocked := np.isinf(reach).all(axis=1)).any():
        loads = view.profile.loads / np.maximum(view.load_cap, 1e-300)[:, None]
        peaks = (states.holds[states.leaders] @ loads.T / view.speed[:, None]).max(axis=1)
        least = peaks.min(axis=0)
        return impossible(int(np.where(is_blocked, least, -1).argmax()))
    backwards = view.profile.transitions.swapaxes(1, 2)[: view.layers * is_chain]
    for layer, counts in enumerate(backwards):
        if run.stopping():
            break
        before = reach[layer, states.orbit]
        steps = states.step_costs(states.leaders, counts, view.distance.T)
        reach[layer + 1] += np.concatenate([(block + before).min(axis=1) for block in steps])
    # After a stop the way back is greedy in the layers that were not reached.
    is_whole, path = not run.stopping(), states.leaders[reach.argmin(axis=1)]
    for layer in reversed(range(len(backwards))):
        (step,) = states.step_costs(path[[layer + 1]], backwards[layer], view.distance.T)
        path[layer] = (step[0] + reach[layer, states.orbit]).argmin()
    placed = np.where(states.members[path] < view.experts, states.members[path], -1)
    least = reach[-1].min() if is_chain else reach.min(axis=1).sum()
    proof = PartitionCertificate(bound=float(least)) if is_whole else None
    return answer_of(view, relabelled(view, placed), proof)
