"""Subgradient optimisation of the Lagrange multipliers of "one start in each window".

An admitted demand starts one of its alternatives (candidate protocols) once in each of its windows,
which last one period. There are A alternatives and W windows in all, and H slots. The pools of
qubits are watched in groups, and each group has a multiplier y >= 0 for each window. The relaxation
then separates into two kinds of subproblem, whose optima add up to an upper bound:

- A demand pays the multipliers of all its windows to each group that its alternative uses. The
  value less these payments is the alternative's reduced value. The demand gains the best of them,
  its surplus, or zero if it is rejected.
- A group earns a window's multiplier for each start in that window. It earns at most the longest
  path in its collision automaton, whose paths are the sequences of starts that do not collide.

The bound is minimised in alternating steps. Lowering a multiplier reduces a group's earnings once
for each start that its longest path makes in that window. Raising the multipliers of a demand
reduces its surplus. `proofs.sequences` verifies the result.
"""

import math
from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.entanglement_scheduling.proofs.automaton import (
    Automaton,
    Flags,
    build_automaton,
)
from planner.models.entanglement_scheduling.proofs.branching import Fixings
from planner.models.entanglement_scheduling.proofs.sequences import WindowModel
from planner.solvers.contract import Run
from planner.solvers.entanglement_scheduling.common.utilisation_lp import solve_utilisation_lp

# All constants are tuning values.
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
    # Communication qubits are named `<node>-C...`.
    communication = [pool for pool in used if view.pools[pool].rpartition("-")[2].startswith("C")]
    for pools in (used, communication):
        if automaton := build_automaton(windows.shapes, windows.collide, pools, windows.max_edges):
            return {tuple(pools): automaton}

    # (A, pools): the mean number of qubits that each alternative holds.
    use = np.zeros((len(table.demand), len(view.pools)))
    np.add.at(use, (table.owner, table.pools), table.share)
    load = use.sum(axis=0)
    max_edges = windows.max_edges // MAX_GROUPS

    groups: dict[tuple[int, ...], Automaton] = {}
    for seed in sorted(communication, key=lambda pool: -load[pool]):
        if len(groups) == MAX_GROUPS or run.stopping() is not None:
            break
        if any(seed in group for group in groups):
            continue

        # A pool is near the seed if much of the seed's load comes from alternatives that use both.
        # `shared_load` is that load, per pool. The seed itself sorts first.
        shared_load = use[:, seed] @ (use > 0)
        nearest = sorted(communication, key=lambda pool: (pool != seed, -shared_load[pool]))

        # Add the nearest pools for as long as the automaton stays small enough.
        largest = {}
        for size in range(1, np.count_nonzero(shared_load[communication]) + 1):
            grown = build_automaton(windows.shapes, windows.collide, nearest[:size], max_edges)
            if grown is None or run.stopping() is not None:
                break
            largest = {tuple(nearest[:size]): grown}
        groups |= largest
    return groups


class LongestPaths:
    """The backward dynamic program over the states of one automaton and the slots.

    The automaton merges protocols that behave alike into K kinds. Each of its edges makes a move,
    which starts a set of kinds, and then waits for some slots.
    """

    def __init__(self, windows: WindowModel, automaton: Automaton) -> None:
        self.windows = windows
        self.automaton = automaton
        self.states = len(automaton.states)
        self.kind = automaton.kind[windows.shape]
        """(A,): the kind of each alternative; -1 if the automaton ignores it."""
        self._alternatives_of_kind = [
            np.flatnonzero(self.kind == kind) for kind in range(len(automaton.forbids))
        ]

        # `to_go` is a table (slots, states), flattened. An edge lasts `automaton.slots`, so in the
        # part of the table that begins at its slot of departure, it arrives at this index.
        self._arrival = automaton.slots * self.states + automaton.target
        # The edges are sorted by source; those of state s begin at `_first_edge[s]`.
        self._first_edge = np.searchsorted(automaton.source, np.arange(self.states + 1)).tolist()

        longest_shape = windows.collide.shape[2] // 2  # That axis has the offsets -L to L.
        self.to_go = np.zeros((windows.view.hyperperiod + longest_shape + 1) * self.states)
        """The most that a path can still earn from a slot and state on, under the multipliers of
        the last `solve`. It is zero after the hyperperiod, where the last edges may arrive."""

    def solve(
        self, multipliers: FloatArray, allowed: Flags, temperature: float = 1.0
    ) -> FloatArray:
        """Fill `to_go`; return how often a longest path starts in each window, (W,).

        `multipliers` (W,) are those of this group, and `allowed` (A, H) are the permitted starts. A
        start is shared among the competing windows by a softmax of their multipliers. Giving it all
        to the largest would make the multipliers of equivalent demands oscillate.
        """
        window = self.windows.window  # (A, H)

        # A start earns its window's multiplier. One that is not allowed gets a negative reward, so
        # that no longest path makes it. A kind earns the best reward of its alternatives, and a
        # move the sum over its kinds, which are the ones in its row of `automaton.moves`.
        forbidden_reward = -1.0 - multipliers.max()
        reward = np.where(allowed, multipliers[window], forbidden_reward)  # (A, H)
        kind_reward = np.stack(
            [reward[alternatives].max(axis=0) for alternatives in self._alternatives_of_kind]
        )  # (K, H)
        move_reward = kind_reward.T @ self.automaton.moves.T  # (H, moves)

        self._fill_to_go(move_reward)
        is_started = self.automaton.moves[self._best_moves(move_reward)]  # (H, K)
        slot, kind = np.nonzero(is_started)

        # (A, starts): the softmax of each start over the alternatives that could make it.
        # The best of them has the weight 1, so `maximum` only guards against a start without any.
        competes = (self.kind[:, None] == kind) & allowed[:, slot]
        below_best = reward[:, slot] - kind_reward[kind, slot]
        weight = np.exp(np.where(competes, below_best, -np.inf) / temperature)
        weight /= np.maximum(1.0, weight.sum(axis=0))

        by_window = np.bincount(window[:, slot].ravel(), weight.ravel(), len(multipliers))
        return by_window.astype(np.float64)

    def _fill_to_go(self, move_reward: FloatArray) -> None:
        """Compute, from the last slot back, each state's best edge reward plus value on arrival."""
        to_go, states, arrival = self.to_go, self.states, self._arrival
        source, move = self.automaton.source, self.automaton.move

        to_go[:] = 0.0
        for slot in range(len(move_reward) - 1, -1, -1):
            from_now = to_go[slot * states :]
            np.maximum.at(from_now, source, from_now[arrival] + move_reward[slot][move])

    def _best_moves(self, move_reward: FloatArray) -> IntArray:
        """Return the move of a longest path in each slot, (H,); move 0 starts nothing."""
        automaton, to_go, states, arrival = self.automaton, self.to_go, self.states, self._arrival
        move = automaton.move
        slots = len(move_reward)

        moves = np.zeros(slots, np.int64)
        slot = state = 0
        while slot < slots:
            edges = slice(self._first_edge[state], self._first_edge[state + 1])
            values = to_go[slot * states :][arrival[edges]] + move_reward[slot][move[edges]]
            edge = edges.start + values.argmax()
            moves[slot] = move[edge]
            slot += automaton.slots.item(edge)
            state = automaton.target.item(edge)
        return moves


@dataclass(frozen=True, slots=True)
class DualNode:
    """A branch-and-bound node with the best multipliers found for it."""

    fixings: Fixings
    """The branching decisions: demand -> whether it is admitted."""
    multipliers: FloatArray
    """(groups, W)."""
    bound: float
    """In plain floating point; the certificate recomputes it with outward rounding."""
    admitted_fraction: FloatArray
    """Per demand, an estimate of its admitted fraction in the relaxation."""


class LagrangianRelaxation:
    """Minimises the Lagrangian bound of a node by proximal subgradient steps."""

    def __init__(self, windows: WindowModel, automata: list[Automaton]) -> None:
        self.windows = windows
        self.paths = [LongestPaths(windows, automaton) for automaton in automata]
        self.uses_group = np.stack([paths.kind >= 0 for paths in self.paths])
        """(groups, A): whether an alternative uses a group, and so pays its multipliers."""

        table, window_count = windows.table, windows.count
        self.demand_value = np.zeros(len(window_count))
        """Per demand, the highest value of its alternatives."""
        np.maximum.at(self.demand_value, table.demand, table.value)
        self._demand_of_window = np.repeat(np.arange(len(window_count)), window_count)
        self._mean_start_value = float(np.mean(table.value / window_count[table.demand]))

        # A path can start about period / mean_length times in one window, and each start lowers
        # the window's multiplier. Beyond two starts, the step falls as 1 / sqrt(starts).
        mean_length = np.mean([shape.length for shape in windows.shapes])
        damping = np.sqrt(np.minimum(1.0, 2 * mean_length / windows.view.period))
        self._step_scale = self._mean_start_value * damping

    def root(self, run: Run) -> DualNode:
        """Return the root node, with the better of two initial guesses of the multipliers.

        Each guess sets a total payment for each demand, and spreads it evenly over the demand's
        windows and groups. In the first guess, a demand pays the mean value of a start for each of
        its windows. In the second, it pays for the qubits of its cheapest alternative, at the duals
        of the utilisation LP. In neither does it pay more than its own value.
        """
        windows, table = self.windows, self.windows.table
        demands = len(self.demand_value)

        # Both are (groups, demands). `is_user` says whether any alternative of a demand uses a
        # group, and `share` is the part of the demand's payment for one window in that group.
        is_user = np.stack([np.bincount(table.demand, row, demands) > 0 for row in self.uses_group])
        share = is_user / np.maximum(1, is_user.sum(axis=0)) / windows.count

        by_mean_value = np.minimum(self.demand_value, self._mean_start_value * windows.count)
        utilisation, _ = solve_utilisation_lp(windows.view, table, (), run)
        by_lp_cost = self.demand_value.copy()
        np.minimum.at(by_lp_cost, table.demand, table.cost(utilisation.price))

        # A descent of one step only evaluates the bound.
        nodes = []
        for payment in (by_mean_value, by_lp_cost):
            multipliers = (share * payment)[:, self._demand_of_window]
            guess = DualNode({}, multipliers, math.inf, np.ones(demands))
            nodes.append(self.descend(guess, steps=1, size=1.0, goal=math.inf, run=run))
        return min(nodes, key=lambda node: node.bound)

    def surplus(self, multipliers: FloatArray, allowed: Flags) -> tuple[FloatArray, FloatArray]:
        """Return each alternative's reduced value, and each demand's best; -inf without starts."""
        table = self.windows.table
        # Sum over the windows of each demand, which are consecutive: (groups, demands).
        by_demand = np.add.reduceat(multipliers, self.windows.first, axis=1)
        payment = (by_demand[:, table.demand] * self.uses_group).sum(axis=0)
        reduced_value = np.where(allowed.any(axis=1), table.value - payment, -np.inf)

        best = np.full(len(self.demand_value), -np.inf)
        np.maximum.at(best, table.demand, reduced_value)
        return reduced_value, best

    def descend(self, start: DualNode, steps: int, size: float, goal: float, run: Run) -> DualNode:
        """Return the node after `steps` subgradient steps, or once its bound is below `goal`.

        `size` is the first step size, as a fraction of the mean value of a start.
        """
        allowed = self.windows.allowed(start.fixings)
        required = self.windows.required(start.fixings)
        min_surplus = np.where(required, -np.inf, 0.0)  # Rejecting an optional demand gains zero.

        multipliers = best_multipliers = start.multipliers
        best_bound = start.bound
        mean_admitted = start.admitted_fraction
        for step in range(steps):
            if run.stopping() is not None:
                break
            step_size = size * STEP_DECAY ** (step / steps)
            temperature = SOFTMAX_TEMPERATURE * step_size * self._mean_start_value

            # Solve the subproblems. `starts` is (groups, W), and `to_go[0]` a whole longest path.
            groups = zip(self.paths, multipliers, strict=True)
            starts = np.stack([paths.solve(row, allowed, temperature) for paths, row in groups])
            _, surplus = self.surplus(multipliers, allowed)
            bound = float(np.maximum(min_surplus, surplus).sum())
            bound += sum(paths.to_go.item(0) for paths in self.paths)
            if bound < best_bound:
                best_bound = bound
                best_multipliers = multipliers
            if best_bound < goal:
                break

            # `starts` is a subgradient of the groups' earnings, so step against it. The proximal
            # step then raises the multipliers of the demands that are left with a surplus.
            demand_step = step_size * self._step_scale
            lowered = multipliers - demand_step[self._demand_of_window] * starts
            multipliers, admitted = self._proximal_step(lowered, demand_step, allowed, required)
            mean_admitted = mean_admitted + AVERAGING * (admitted - mean_admitted)

        return DualNode(start.fixings, best_multipliers, best_bound, mean_admitted)

    def _proximal_step(
        self, multipliers: FloatArray, demand_step: FloatArray, allowed: Flags, required: Flags
    ) -> tuple[FloatArray, FloatArray]:
        """Raise each demand's multipliers until its surplus is zero, by at most `demand_step`.

        Return the new multipliers, and the fraction of its step that each demand has taken, which
        estimates how far it is admitted. A required demand always takes the full step.
        """
        demand = self.windows.table.demand
        reduced_value, surplus = self.surplus(multipliers, allowed)

        # (groups, demands): 1 for the groups that the demand's best alternative pays.
        is_best = reduced_value == surplus[demand]
        pays = np.zeros((len(multipliers), len(surplus)))
        pays[:, demand[is_best]] = self.uses_group[:, is_best]

        # A full step raises the multiplier of each window in each paid group by `demand_step`, and
        # lowers the surplus by the sum of these rises.
        full_step_cost = demand_step * self.windows.count * np.maximum(1, pays.sum(axis=0))
        fraction = np.clip(surplus / full_step_cost, np.where(required, 1.0, 0.0), 1.0)
        increase = (pays * demand_step * fraction)[:, self._demand_of_window]
        return np.maximum(0.0, multipliers + increase), fraction
