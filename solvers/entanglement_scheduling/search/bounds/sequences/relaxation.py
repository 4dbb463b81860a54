"""Subgradient optimisation of the Lagrange multipliers of "one start in each window".

There is a multiplier for each group of qubit pools and each of the W windows (periods) of the
demands. The relaxation separates into a longest path in each group's collision automaton, and each
demand's choice among the A alternatives (protocols). `proofs.sequences` verifies the bound.
"""

import math
from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.entanglement_scheduling.proofs.automaton import (
    Automaton,
    Flags,
    build_automaton,
)
from planner.models.entanglement_scheduling.proofs.branching import Fixings
from planner.models.entanglement_scheduling.proofs.sequences import WindowModel
from planner.solvers.contract import Run
from planner.solvers.entanglement_scheduling.common.utilisation_lp import solve_utilisation_lp

MAX_GROUPS = 8
"""Most groups of pools."""
SOFTMAX_TEMPERATURE = 0.3
"""Temperature at which a start is shared among windows, as a fraction of the step size."""
STEP_DECAY = 0.05
"""The last step of a descent, as a share of its first."""
AVERAGING = 0.05
"""Weight of the latest step in the moving average of the admitted fractions."""


def pool_groups(windows: WindowModel, run: Run) -> dict[tuple[int, ...], Automaton]:
    """Return groups of pools whose automata are small enough, with these automata.

    One group of all pools is preferred, then one of all communication qubits. Otherwise groups are
    grown greedily around the busiest pools.
    """
    view, table = windows.view, windows.table
    used = np.unique(table.pools).tolist()
    communication = [pool for pool in used if view.pools[pool].rpartition("-")[2].startswith("C")]
    for pools in (used, communication):
        if automaton := build_automaton(windows.shapes, windows.collide, pools, windows.max_edges):
            return {tuple(pools): automaton}
    use = np.zeros((len(table.demand), len(view.pools)))
    np.add.at(use, (table.owner, table.pools), table.share)
    load = use.sum(axis=0)
    groups: dict[tuple[int, ...], Automaton] = {}
    for seed in sorted(communication, key=lambda pool: -load[pool]):
        if len(groups) == MAX_GROUPS or run.stopping() is not None:
            break
        if any(seed in group for group in groups):
            continue
        shared = use[:, seed] @ (use > 0)
        near = sorted(communication, key=lambda pool: (pool != seed, -shared[pool]))
        largest = {}
        for size in range(1, np.count_nonzero(shared[communication]) + 1):
            max_edges = windows.max_edges // MAX_GROUPS
            grown = build_automaton(windows.shapes, windows.collide, near[:size], max_edges)
            if grown is None or run.stopping() is not None:
                break
            largest = {tuple(near[:size]): grown}
        groups |= largest
    return groups


class LongestPaths:
    """The backward dynamic program over the states of one automaton and the slots."""

    def __init__(self, windows: WindowModel, automaton: Automaton) -> None:
        self.windows, self.automaton = windows, automaton
        self.kind = automaton.kind[windows.shape]
        self.states = len(automaton.states)
        self._alternatives = [
            np.flatnonzero(self.kind == kind) for kind in range(len(automaton.forbids))
        ]
        self._ahead = automaton.slots * self.states + automaton.target
        self._edges = np.searchsorted(automaton.source, np.arange(self.states + 1)).tolist()
        slots = windows.view.hyperperiod + windows.collide.shape[2] // 2 + 1
        self.to_go = np.zeros(slots * self.states)
        """Value to go at index slot * states + state, for the multipliers of the last `solve`."""

    def solve(
        self, multipliers: FloatArray, allowed: Flags, temperature: float = 1.0
    ) -> FloatArray:
        """Fill `to_go`; return how often a longest path starts in each window, (W,).

        A start is shared among the competing windows by a softmax of their multipliers. Giving it
        all to the largest would make the multipliers of equivalent demands oscillate.
        """
        automaton, states, to_go, ahead = self.automaton, self.states, self.to_go, self._ahead
        window, move, source = self.windows.window, automaton.move, automaton.source
        slots = window.shape[1]
        reward = np.where(allowed, multipliers[window], -1.0 - multipliers.max())
        best = np.stack([reward[alternatives].max(axis=0) for alternatives in self._alternatives])
        gains = best.T @ automaton.moves.T
        to_go[:] = 0.0
        for slot in range(slots - 1, -1, -1):
            rest = to_go[slot * states :]
            np.maximum.at(rest, source, rest[ahead] + gains[slot][move])
        taken = np.zeros(slots, np.int64)
        slot = state = 0
        while slot < slots:
            edges = slice(self._edges[state], self._edges[state + 1])
            edge = (
                edges.start
                + (to_go[slot * states :][ahead[edges]] + gains[slot][move[edges]]).argmax()
            )
            taken[slot] = move[edge]
            slot, state = slot + automaton.slots.item(edge), automaton.target.item(edge)
        when, kind = np.nonzero(automaton.moves[taken])
        bids = (self.kind[:, None] == kind) & allowed[:, when]
        weight = np.exp(np.where(bids, reward[:, when] - best[kind, when], -np.inf) / temperature)
        weight /= np.maximum(1.0, weight.sum(axis=0))
        return np.bincount(window[:, when].ravel(), weight.ravel(), len(multipliers)).astype(
            np.float64
        )


@dataclass(frozen=True, slots=True)
class DualNode:
    """A branch-and-bound node with the best multipliers found for it."""

    fixings: Fixings
    multipliers: FloatArray
    """(groups, W)."""
    bound: float
    """In plain floating point; the certificate recomputes it with outward rounding."""
    share: FloatArray
    """Per demand, an estimate of its admitted fraction in the relaxation."""


class LagrangianRelaxation:
    """Minimises the Lagrangian bound of a node by proximal subgradient steps."""

    def __init__(self, windows: WindowModel, automata: list[Automaton]) -> None:
        self.windows = windows
        self.paths = [LongestPaths(windows, automaton) for automaton in automata]
        self.pays = np.stack([paths.kind >= 0 for paths in self.paths])
        """(groups, A): whether an alternative pays a group."""
        table, count = windows.table, windows.count
        self.demand_value = np.zeros(len(count))
        np.maximum.at(self.demand_value, table.demand, table.value)
        self._owner = np.repeat(np.arange(len(count)), count)
        self._unit = float(np.mean(table.value / count[table.demand]))
        # A path can start many times in a long window, so its multiplier needs smaller steps.
        length = np.mean([shape.length for shape in windows.shapes])
        self._step_scale = self._unit * np.sqrt(np.minimum(1.0, 2 * length / windows.view.period))

    def root(self, run: Run) -> DualNode:
        """Return the root node, with the better of two initial guesses of the multipliers.

        Each demand spreads either its value or its LP dual cost evenly over its windows and groups.
        """
        windows, table, count = self.windows, self.windows.table, len(self.demand_value)
        uses = np.stack([np.bincount(table.demand, row, count) > 0 for row in self.pays])
        spread = uses / np.maximum(1, uses.sum(axis=0)) / windows.count
        pools, _ = solve_utilisation_lp(windows.view, table, (), run)
        cost = self.demand_value.copy()
        np.minimum.at(cost, table.demand, table.cost(pools.price))
        guesses = [
            DualNode({}, (spread * paid)[:, self._owner], math.inf, np.ones(count))
            for paid in (np.minimum(self.demand_value, self._unit * windows.count), cost)
        ]
        tried = [self.descend(guess, 1, 1.0, math.inf, run) for guess in guesses]
        return min(tried, key=lambda node: node.bound)

    def surplus(self, multipliers: FloatArray, allowed: Flags) -> tuple[FloatArray, FloatArray]:
        """Return the reduced value of each alternative and each demand; -inf if it cannot start."""
        table = self.windows.table
        paid = np.add.reduceat(multipliers, self.windows.first, axis=1)[:, table.demand] * self.pays
        reduced_value = np.where(allowed.any(axis=1), table.value - paid.sum(axis=0), -np.inf)
        best = np.full(len(self.demand_value), -np.inf)
        np.maximum.at(best, table.demand, reduced_value)
        return reduced_value, best

    def descend(self, start: DualNode, steps: int, size: float, goal: float, run: Run) -> DualNode:
        """Return the node after `steps` subgradient steps, or once its bound is below `goal`.

        `size` is the first step size, as a fraction of the mean value of a repetition.
        """
        windows, demand = self.windows, self.windows.table.demand
        allowed, required = windows.allowed(start.fixings), windows.required(start.fixings)
        min_surplus = np.where(required, -np.inf, 0.0)
        multipliers = start.multipliers
        share = start.share
        bound = start.bound
        best = start.multipliers
        for step in range(steps):
            if run.stopping() is not None:
                break
            step_size = size * STEP_DECAY ** (step / steps)
            temperature = SOFTMAX_TEMPERATURE * step_size * self._unit
            starts = np.stack(
                [
                    p.solve(row, allowed, temperature)
                    for p, row in zip(self.paths, multipliers, strict=True)
                ]
            )
            value = float(np.maximum(min_surplus, self.surplus(multipliers, allowed)[1]).sum())
            value += sum(paths.to_go.item(0) for paths in self.paths)
            if value < bound:
                bound, best = value, multipliers
            if bound < goal:
                break
            demand_step = step_size * self._step_scale
            multipliers = multipliers - demand_step[self._owner] * starts
            # Proximal step: each demand raises its multipliers, by at most one step, until its
            # surplus is zero.
            reduced_value, surplus = self.surplus(multipliers, allowed)
            chosen = reduced_value == surplus[demand]
            pays = np.zeros((len(multipliers), len(surplus)))
            pays[:, demand[chosen]] = self.pays[:, chosen]
            full_step = demand_step * windows.count * np.maximum(1, pays.sum(axis=0))
            admitted = np.clip(surplus / full_step, required, 1.0)
            multipliers = np.maximum(
                0.0, multipliers + (pays * demand_step * admitted)[:, self._owner]
            )
            share = share + AVERAGING * (admitted - share)
        return DualNode(start.fixings, best, bound, share)
