"""Among packings with nearly the same peak, finds one whose GPU loads vary least between steps.

With the covariance C of the experts' loads and the shares x of them that a GPU takes, its load has
the variance x' C x. So experts that are busy together are parted. Only the profile is read.
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.expert_placement.costs import peaks, shares_of, slot_loads, split_peaks
from planner.models.expert_placement.routing import Routing, pair_counts
from planner.models.expert_placement.view import View
from planner.solvers.contract import Run
from planner.solvers.expert_placement.load.greedy import eplb
from planner.solvers.expert_placement.load.replica_layout import out_of_range, swap_ranges

SLACK = 0.005
"""Share by which a peak on the profile may rise."""
STEPS = 4096
"""A trace is cut into about so many at most."""
CELLS = 4_000_000
"""Of the covariances of the layers that are searched together."""


def covariance(routing: Routing, layer: int) -> FloatArray:
    """Return [E, E]: the covariance of the experts' tokens in a step, times steps squared.

    Independent tokens give one estimate, from the experts that a token picks together. The steps
    give another, which knows of requests but is noisy; it counts as far as it differs from the
    first by more than its noise (Ledoit and Wolf, J. Multivariate Analysis 88, 2004).
    """
    batch = max(routing.fields.workload.batch_tokens, len(routing.records) // STEPS)
    loads, steps = routing.loads[layer], routing.by_step(layer, batch)
    total, count = loads.sum() or 1.0, len(steps)
    if routing.trace is None:
        prior = np.diag(loads) - np.outer(loads, loads) / total
    else:
        chosen = routing.trace[:, layer]
        prior = pair_counts(chosen, chosen, len(loads)) - np.outer(loads, loads) / len(chosen)
    if count < 3:
        return np.asarray(prior * count)
    # A step that is merely larger loads all GPUs alike.
    excess = steps - np.outer(steps.sum(axis=1), loads / total)
    seen, squares = excess.T @ excess, excess**2
    noise = (squares.T @ squares - seen**2 / count) * count**3 / ((count - 1) ** 2 * (count - 2))
    news, is_own = seen * count / (count - 1) - prior, np.eye(len(loads), dtype=bool)
    own, mutual = (
        np.clip(1 - noise[cells].sum() / ((news[cells] ** 2).sum() or 1.0), 0, 1)
        for cells in (is_own, ~is_own)
    )
    return np.asarray((prior + np.where(is_own, own, mutual) * news) * count)


def steadied(view: View, best: IntArray, greedy: IntArray, rounds: int, run: Run) -> IntArray:
    """Return `best` [L, G, c] with steadier layers where they promise a lower peak in a step.

    No peak rises by more than `SLACK`, or above EPLB's. The search starts from `greedy` where it
    may, whose copies are those of the busiest experts. In each round the GPUs pair off at random,
    within their node where groups stay on nodes.
    """
    rng, result, weights = run.rng("steady"), best.copy(), view.profile.weights
    groups, nodes = (view.groups, view.nodes) if view.groups else (1, 1)
    theirs = peaks(weights, eplb(weights, view.gpus, view.slots, groups, nodes), view.speed)
    least = split_peaks(view, weights, best)
    most = np.clip(theirs, least, least * (1 + SLACK))
    start = np.where((split_peaks(view, weights, greedy) <= most)[:, None, None], greedy, best)
    size, together = view.gpus // nodes, max(CELLS // view.experts**2, 1)
    for first in range(0, view.layers if min(size, view.slots) > 1 else 0, together):
        layers = np.arange(first, min(first + together, view.layers))
        tables = np.array(
            [covariance(view.profile, at) for at in layers.tolist() if not run.stopping()]
        )
        if run.stopping():
            break
        old, new = (
            _Packings(view, layers, each[layers], tables, most[layers]) for each in (best, start)
        )
        gpus = np.arange(len(layers) * view.gpus).reshape(-1, size)
        for _ in range(rounds):
            if run.stopping():
                break
            new.swap(rng.permuted(gpus, axis=1)[:, : size - size % 2].reshape(-1, 2))
        pays = new.likely_peaks() < old.likely_peaks()
        result[layers[pays]] = new.placed.reshape(-1, view.gpus, view.slots)[pays]
    return result


class _Packings:
    """Some layers that are changed in place. GPUs are counted through all of them."""

    def __init__(
        self, view: View, layers: IntArray, placed: IntArray, tables: FloatArray, most: FloatArray
    ) -> None:
        weights = view.profile.weights[layers]
        self.view, self.tables, self.placed = view, tables, placed.reshape(-1, view.slots)
        shares = shares_of(view, placed)
        self.each = slot_loads(weights, placed, shares).reshape(self.placed.shape)
        self.share = slot_loads(np.ones_like(weights), placed, shares).reshape(self.placed.shape)
        self.most = np.outer(most, view.speed).ravel()
        self.barred = None
        if view.allowed is not None:
            self.barred = ~view.allowed[layers].reshape(-1, view.experts)
        self.ranges = None
        if rule := view.planning_rule:
            self.ranges = swap_ranges(rule, placed).reshape(-1, view.slots, 2)

    def _blocks(self, gpus: IntArray) -> FloatArray:
        """Return [n, m c, m c]: the covariances of the slots of GPUs [n, m], of one layer each."""
        view = self.view
        experts = self.placed[gpus].reshape(len(gpus), -1)
        share = self.share[gpus].reshape(experts.shape)
        rows = (gpus[:, :1] // view.gpus * view.experts + experts) * view.experts
        block: FloatArray = self.tables.take(rows[:, :, None] + experts[:, None])
        block *= share[:, :, None] * share[:, None]
        return block

    def likely_peaks(self) -> FloatArray:
        """Return, by layer, the peak plus the standard deviation of a mean GPU's load."""
        speed, blocks = self.view.speed, self._blocks(np.arange(len(self.placed))[:, None])
        variance = (blocks.sum(axis=(1, 2)).reshape(-1, len(speed)) / speed**2).mean(axis=1)
        times = self.each.sum(axis=1).reshape(-1, len(speed)) / speed
        return np.asarray(times.max(axis=1) + np.sqrt(np.maximum(variance, 0)))

    def swap(self, pairs: IntArray) -> None:
        """Make in each pair [n, 2] of GPUs the swap that most lowers their squared variances."""
        view, slots, count = self.view, self.view.slots, len(pairs)
        experts, block = self.placed[pairs].reshape(count, -1), self._blocks(pairs)
        own, each = np.einsum("nii->ni", block), self.each[pairs]
        apart = own[:, :slots, None] + own[:, None, slots:] - 2 * block[:, :slots, slots:]
        shift = each[:, 1, None] - each[:, 0, :, None]
        change = np.zeros_like(apart)
        for side, sign in enumerate((1, -1)):
            held, gpus = slice(side * slots, (side + 1) * slots), pairs[:, side, None, None]
            pull = np.einsum("nij->nj", block[:, held])
            before = pull[:, held].sum(axis=1)[:, None, None]
            after = before + apart + 2 * sign * (pull[:, None, slots:] - pull[:, :slots, None])
            change += (after**2 - before**2 * (1 - 1e-9)) / view.speed[gpus % view.gpus] ** 4
            load = each[:, side].sum(axis=1)[:, None, None]
            change[load + sign * shift > self.most[gpus]] = np.inf
        is_same = experts[:, :slots, None] == experts[:, None, slots:]
        change[is_same.any(axis=2)[:, :, None] | is_same.any(axis=1)[:, None]] = np.inf
        if self.ranges is not None:
            first, second = pairs.T
            cannot_go = out_of_range(self.ranges[first], second % view.gpus)
            cannot_come = out_of_range(self.ranges[second], first % view.gpus)
            change[cannot_go[:, :, None] | cannot_come[:, None]] = np.inf
        if self.barred is not None:
            cannot_go = self.barred[pairs[:, 1:], experts[:, :slots]]
            cannot_come = self.barred[pairs[:, :1], experts[:, slots:]]
            change[cannot_go[:, :, None] | cannot_come[:, None]] = np.inf
        gains = change.min(axis=(1, 2)) < 0
        out, back = np.divmod(change.reshape(count, -1).argmin(axis=1)[gains], slots)
        one, other = pairs[gains].T
        for table in (self.placed, self.each, self.share, self.ranges):
            if table is not None:
                table[one, out], table[other, back] = table[other, back], table[one, out]
