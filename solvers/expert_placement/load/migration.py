"""Re-planning with few moves: ever better placements of each layer, and a knapsack over them."""

from collections.abc import Iterator

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.expert_placement.costs import by_expert, split_peaks
from planner.models.expert_placement.evaluate import surplus_groups
from planner.models.expert_placement.proofs.peaks import least_peaks
from planner.models.expert_placement.view import BoolArray, View, holdings
from planner.solvers.contract import Run
from planner.solvers.expert_placement.labels import cheapest
from planner.solvers.expert_placement.pins import layer_within, on_nodes

SHORTLIST = 24
"""Changes of each kind that a step evaluates exactly under a replica rule."""


def within_moves(
    view: View, fresh: IntArray, run: Run, starts: IntArray | None = None
) -> IntArray | None:
    """Return [L, G, c] with low peaks plus prices; `None` if none is found within the limit.

    Each layer takes a placement on its path from the one in force, or the `fresh` one. `starts`
    is the result of `repaired`, if the caller has it.
    """
    paths = [[start] for start in (repaired(view, fresh) if starts is None else starts)]
    least, budget = least_peaks(view), view.fields.limits.moves
    walks = [_walk(view, layer, path[0], least[layer]) for layer, path in enumerate(paths)]
    # Step by step through all layers, so that a time limit leaves none of them untouched.
    for _ in range(view.width if budget is None else min(view.width, 2 * budget)):
        for path, walk in zip(paths, walks, strict=True):
            if not run.stopping() and (step := next(walk, None)) is not None:
                path.append(step)
    moves, costs = [], []
    for layer, path in enumerate(paths):
        path.append(fresh[layer])
        is_new = ~view.held[layer]
        moves.append(np.array([(holdings(each, view.experts) & is_new).sum() for each in path]))
        weights = np.tile(view.profile.weights[layer], (len(path), 1))
        costs.append(split_peaks(view, weights, np.array(path)) + view.price * moves[-1])
    chosen = _knapsack(moves, costs, budget)
    return None if chosen is None else np.array([paths[at][step] for at, step in enumerate(chosen)])


def _knapsack(moves: list[IntArray], costs: list[FloatArray], most: int | None) -> list[int] | None:
    """Return one choice for each layer, of the least cost in all, with `most` moves at most."""
    free = [int(each.argmin()) for each in costs]
    if most is None or sum(each[at] for each, at in zip(moves, free, strict=True)) <= most:
        return free
    best, choices = np.zeros(most + 1), np.zeros((len(moves), most + 1), dtype=np.int32)
    for counts, values, choice in zip(moves, costs, choices, strict=True):
        before, best = best, np.full(most + 1, np.inf)
        for at in np.flatnonzero(counts <= most):
            count = counts[at]
            offer = before[: most + 1 - count] + values[at]
            choice[count:][offer < best[count:]] = at
            np.minimum(best[count:], offer, out=best[count:])
    if np.isinf(best[most]):
        return None
    chosen = []
    for counts, choice in zip(moves[::-1], choices[::-1], strict=True):
        chosen.append(int(choice[most]))
        most -= int(counts[chosen[-1]])
    return chosen[::-1]


def repaired(view: View, fresh: IntArray) -> IntArray:
    """Return the placement in force, brought within the rules by few moves."""
    current = view.current
    assert current is not None
    is_sound = np.asarray((view.held.sum(axis=1).min(axis=1) > 0) & (current.min(axis=(1, 2)) >= 0))
    is_sound &= current.shape == fresh.shape
    if view.fields.limits.distinct_gpus:
        is_sound &= (view.held.sum(axis=2) == view.slots).all(axis=1)
    if view.groups:
        is_sound &= (surplus_groups(view, current) <= 0).all(axis=1)
    if view.allowed is not None:
        is_sound &= ~(view.held & ~view.allowed).any(axis=(1, 2))
    return np.array(
        [current[at] if ok else _repair(view, at, fresh[at]) for at, ok in enumerate(is_sound)]
    )


def _repair(view: View, layer: int, fresh: IntArray) -> IntArray:
    """Give each expert one slot by an assignment, and fill the others with what is at hand."""
    held, weights = view.held[layer], view.profile.weights[layer]
    allowed, distinct = _allowed(view, layer, held), view.fields.limits.distinct_gpus
    if view.allowed is not None and layer_within(view, layer, fresh, allowed) is None:
        allowed = _allowed(view, layer, holdings(fresh, view.experts))
    held = held & allowed
    kept = held.sum(axis=1) if distinct else np.where(held.any(axis=1), view.slots, view.slots - 1)
    # A slot beyond those that a GPU can fill from its own takes a move whatever comes into it.
    is_open = (np.arange(view.slots) >= kept[:, None]).reshape(-1, 1)
    is_held = held.repeat(view.slots, axis=0)
    costs = np.where(is_open, 0.5 / view.width, ~is_held * 1.0)
    # Among equals, heavy experts that were lost go to light GPUs.
    load = held @ (weights / np.maximum(held.sum(axis=0), 1)) / view.speed
    strain = np.outer(load.repeat(view.slots), weights) * ~is_held
    costs += 0.1 / view.width * strain / max(strain.max(), 1e-300)
    costs[~allowed.repeat(view.slots, axis=0)] = np.inf
    slots = np.full((view.gpus, view.slots), -1)
    slots.ravel()[cheapest(costs.T)] = np.arange(view.experts)
    copies = np.ones(view.experts)
    for gpu, slot in np.argwhere(slots < 0):
        has = holdings(slots[gpu], view.experts)
        wishes = (held[gpu] & ~has, has & (not distinct), allowed[gpu] & ~has)
        options = np.flatnonzero(next(wish for wish in wishes if wish.any()))
        slots[gpu, slot] = expert = options[(weights / copies)[options].argmax()]
        copies[expert] += 1
    return slots


def _allowed(view: View, layer: int, held: BoolArray) -> BoolArray:
    """Return [G, E]: where experts may be if each group takes the node that holds most of it."""
    if not view.groups:
        return np.ones_like(held) if view.allowed is None else view.allowed[layer]
    by_group = held.reshape(view.nodes, -1, view.groups, view.experts // view.groups)
    return on_nodes(view, layer, by_group.sum(axis=(1, 3)))


def _walk(view: View, layer: int, slots: IntArray, least: float) -> Iterator[IntArray]:
    """Yield placements [G, c]; each relieves the busiest GPU with the most gain per move."""
    allowed = _allowed(view, layer, holdings(slots, view.experts))
    while True:
        step = _Step(view, layer, slots, allowed, least)
        gain, slots = max(step.swap(), step.copy(), key=lambda found: found[0])
        if gain <= 1e-9 * step.strain(step.load).sum():
            return
        yield slots


class _Step:
    """The changes of one layer that concern its busiest GPU, each with its gain per move."""

    def __init__(
        self, view: View, layer: int, slots: IntArray, allowed: BoolArray, least: float
    ) -> None:
        self.slots, self.speed, self.least = slots, view.speed, least
        self.weights, self.is_new = view.profile.weights[layer], ~view.held[layer] * 1.0
        self.count = by_expert(slots, view.experts)
        self.copies = self.count.sum(axis=0)
        self.each = self.weights / self.copies
        self.rule = view.planning_rule
        self.slot_load = self.each[slots]
        if self.rule is not None:
            self.slot_load = self.weights[slots] * self.rule.shares(slots[None])[0]
        self.load = self.slot_load.sum(axis=1)
        self.top = int((self.load / self.speed).argmax())
        self.may = allowed & ((self.count == 0) | (not view.fields.limits.distinct_gpus))
        self.gpu, self.expert = np.arange(slots.size) // view.slots, slots.ravel()

    def strain(self, load: FloatArray, gpu: IntArray | int | slice = slice(None)) -> FloatArray:
        """Return the cube of the time above the bound, which unlike the peak tells ties apart."""
        excess = np.maximum(load / self.speed[gpu] - self.least, 0.0)
        return np.asarray(excess * excess * excess)

    def swap(self) -> tuple[float, IntArray]:
        """Exchange one of its copies for one of another GPU."""
        top, gpu, taken, is_new = self.top, self.gpu, self.expert, self.is_new
        given, before = self.slots[top, :, None], self.strain(self.load)
        shift = self.slot_load[top, :, None] - self.slot_load.ravel()
        after = self.strain(self.load[top] - shift, top) + self.strain(self.load[gpu] + shift, gpu)
        moves = is_new[gpu, given] + is_new[top, taken] - is_new[top, given] - is_new[gpu, taken]
        gain = (before[top] + before[gpu] - after) / np.maximum(moves, 0.5)
        is_legal = self.may[gpu, given] & self.may[top, taken] & (gpu != top)
        gain *= is_legal
        if self.rule is not None:
            return self._best_of(self._swap_trials(np.where(is_legal, gain, -np.inf)))
        here, there = np.unravel_index(gain.argmax(), gain.shape)
        slots = self.slots.copy()
        slots[top, here], slots.ravel()[there] = taken[there], given[here, 0]
        return float(gain.max()), slots

    def copy(self) -> tuple[float, IntArray]:
        """Give a redundant slot to one of its heavy experts, or one of its own to a light one."""
        spare, own = np.flatnonzero(self.copies[self.expert] > 1), self.slots[self.top]
        light = np.argsort(np.where(self.may[self.top], self.each, np.inf))[:16]
        wanted = np.append(own[np.argsort(-self.each[own])[:8]], light)
        is_near = (self.gpu[spare, None] == self.top) | (self.count[self.top, wanted] > 0)
        is_legal = self.may[self.gpu[spare, None], wanted] & (self.expert[spare, None] != wanted)
        which, what = np.nonzero(is_near & is_legal)
        if not len(which):
            return 0.0, self.slots
        gpu, old, new = self.gpu[spare[which]], self.expert[spare[which]], wanted[what]
        fewer = self.weights[old] / (self.copies[old] - 1)
        more = self.weights[new] / (self.copies[new] + 1)
        load = self.load + self.count.T[old] * (fewer - self.each[old])[:, None]
        load += self.count.T[new] * (more - self.each[new])[:, None]
        load[np.arange(len(gpu)), gpu] += more - fewer
        gain = (self.strain(self.load) - self.strain(load)).sum(axis=1)
        gain /= np.maximum(self.is_new[gpu, new] - self.is_new[gpu, old], 0.5)
        if self.rule is not None:
            best = np.argsort(-gain)[:SHORTLIST]
            trials = np.tile(self.expert, (len(best), 1))
            trials[np.arange(len(best)), spare[which[best]]] = new[best]
            return self._best_of(trials)
        slots = self.slots.copy()
        slots.ravel()[spare[which[gain.argmax()]]] = new[gain.argmax()]
        return float(gain.max()), slots

    def _swap_trials(self, estimate: FloatArray) -> IntArray:
        """Return layers [m, G c] after one swap each; `estimate` [c, G c] assumes fixed shares."""
        per_gpu = self.slots.shape[1]
        partners = np.argsort(-estimate, axis=1)[:, : max(SHORTLIST // per_gpu, 2)]
        source = (self.top * per_gpu + np.arange(per_gpu)).repeat(partners.shape[1])
        target = partners.ravel()
        # A replica with more than an equal share is also relieved if another of its expert moves.
        surplus = self.slot_load[self.top] - self.each[self.slots[self.top]]
        if surplus.max() > 1e-9 * self.load[self.top]:
            expert = self.slots[self.top, surplus.argmax()]
            siblings = np.flatnonzero(self.expert == expert)
            load_after = self.load[:, None] - self.slot_load + self.each[expert]
            given_back = np.abs(load_after - self.least * self.speed[:, None]).argmin(axis=1)
            hosts = np.argsort(self.load / self.speed)[: max(2 * SHORTLIST // len(siblings), 1)]
            source = np.append(source, siblings.repeat(len(hosts)))
            target = np.append(target, np.tile(hosts * per_gpu + given_back[hosts], len(siblings)))
        trials = np.tile(self.expert, (len(source), 1))
        trials[np.arange(len(source)), source] = self.expert[target]
        trials[np.arange(len(source)), target] = self.expert[source]
        may_go = self.may[self.gpu[target], self.expert[source]]
        may_come = self.may[self.gpu[source], self.expert[target]]
        return np.asarray(trials[may_go & may_come])

    def _best_of(self, trials: IntArray) -> tuple[float, IntArray]:
        """Return the highest gain per move among layers [m, G c] under the rule, and that layer."""
        assert self.rule is not None
        if not len(trials):
            return 0.0, self.slots
        placed = trials.reshape(-1, *self.slots.shape)
        load = (self.weights[placed] * self.rule.shares(placed)).sum(axis=2)
        moves = (self.is_new[self.gpu, trials] - self.is_new[self.gpu, self.expert]).sum(axis=1)
        gain = (self.strain(self.load) - self.strain(load)).sum(axis=1) / np.maximum(moves, 0.5)
        return float(gain.max()), placed[gain.argmax()].copy()
