"""Subgradient optimisation of the Lagrange multipliers of "one start in each window".

An admitted demand starts one of its alternatives (candidate protocols) once in each of its windows,
which last one period. The pools of qubits are grouped, and each group has a multiplier y >= 0 for
each window. The relaxation has two kinds of subproblem, whose optima add up to an upper bound:

- A demand gains the value of one alternative, but pays the multipliers of all its windows to each
  group that this alternative uses (`LagrangianRelaxation.surplus`). A rejected one gains zero.
- A group earns a window's multiplier for each start that it makes in that window. Its starts must
  not collide on its pools (`LongestPaths`).

In the shapes of arrays, there are A alternatives, W windows and H slots in all.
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
UNDAMPED_STARTS = 2
"""Starts that may fit into a window before the steps of its multiplier are shortened."""
AVERAGING = 0.05
"""Weight of the latest step in the moving average of the admitted fractions."""


def pool_groups(windows: WindowModel, run: Run) -> dict[tuple[int, ...], Automaton]:
    """Return groups of pools whose automata are small enough, with these automata.

    A group's collision automaton has a path for each sequence of starts that do not collide on its
    pools. One group of all pools is preferred, then one of all communication qubits. Otherwise
    groups are grown greedily around the busiest pools.
    """
    view, table = windows.view, windows.table
    used = np.unique(table.pools).tolist()
    # Communication qubits are named `<node>-C...`.
    communication = [pool for pool in used if view.pools[pool].rpartition("-")[2].startswith("C")]
    for pools in (used, communication):
        if automaton := build_automaton(windows.shapes, windows.collide, pools, windows.max_edges):
            return {tuple(pools): automaton}
    return _grow_groups(windows, communication, run)


def _grow_groups(
    windows: WindowModel, pools: list[int], run: Run
) -> dict[tuple[int, ...], Automaton]:
    """Return groups of the given pools, each grown from the busiest pool that is in none yet."""
    view, table = windows.view, windows.table

    # (A, pools): the mean number of qubits that each alternative holds.
    use = np.zeros((len(table.demand), len(view.pools)))
    np.add.at(use, (table.owner, table.pools), table.share)
    load = use.sum(axis=0)
    max_edges = windows.max_edges // MAX_GROUPS

    groups: dict[tuple[int, ...], Automaton] = {}
    for seed in sorted(pools, key=lambda pool: -load[pool]):
        if len(groups) == MAX_GROUPS or run.stopping() is not None:
            break
        if any(seed in group for group in groups):
            continue

        # A pool is near the seed if much of the seed's load comes from alternatives that use both.
        # `shared_load` is that load, per pool. The seed itself sorts first.
        shared_load = use[:, seed] @ (use > 0)
        nearest = sorted(pools, key=lambda pool: (pool != seed, -shared_load[pool]))

        # Add the nearest pools for as long as the automaton stays small enough.
        largest = {}
        for size in range(1, np.count_nonzero(shared_load[pools]) + 1):
            grown = build_automaton(windows.shapes, windows.collide, nearest[:size], max_edges)
            if grown is None or run.stopping() is not None:
                break
            largest = {tuple(nearest[:size]): grown}
        groups |= largest
    return groups


class LongestPaths:
    """The subproblem of one group: the longest path in its automaton, by dynamic programming.

    The automaton merges protocols that behave alike into K *kinds*. Each of its edges makes a
    *move*, which starts a set of kinds, and then waits for some slots.

    Attributes
    ----------
    kind
        (A,): the kind of each alternative; -1 if the automaton ignores it.
    to_go
        At the index `slot * states + state`: the most that a path can still earn from there on,
        under the multipliers of the last `solve`. Entry 0 is thus the group's optimum.
    """

    def __init__(self, windows: WindowModel, automaton: Automaton) -> None:
        self.windows = windows
        self.automaton = automaton
        self.states = len(automaton.states)
        self.kind = automaton.kind[windows.shape]
        self._alternatives_of_kind = [
            np.flatnonzero(self.kind == kind) for kind in range(len(automaton.forbids))
        ]

        # The last edges may end after slot H, so `to_go` has zeros for one more protocol's length.
        longest_protocol = windows.collide.shape[2] // 2  # That axis has the offsets -L to L.
        self.to_go = np.zeros((windows.view.hyperperiod + longest_protocol + 1) * self.states)

        # An edge that leaves in slot t arrives at the index `t * states + _arrival` of `to_go`.
        self._arrival = automaton.slots * self.states + automaton.target
        # The edges are sorted by source; those of state s begin at `_first_edge[s]`.
        self._first_edge = np.searchsorted(automaton.source, np.arange(self.states + 1)).tolist()

    def solve(
        self, multipliers: FloatArray, allowed: Flags, temperature: float = 1.0
    ) -> FloatArray:
        """Fill `to_go`; return how often a longest path starts in each window, (W,).

        `multipliers` (W,) are those of this group, and `allowed` (A, H) are the permitted starts.
        """
        window = self.windows.window  # (A, H)

        # A start earns its window's multiplier. One that is not allowed gets a negative reward, so
        # that no longest path makes it.
        forbidden_reward = -1.0 - multipliers.max()
        reward = np.where(allowed, multipliers[window], forbidden_reward)  # (A, H)

        # A kind earns the best reward of its alternatives, and a move the sum over its kinds.
        kinds_of_move = self.automaton.moves  # (moves, K): 1 for the kinds that a move starts.
        kind_reward = np.stack(
            [reward[alternatives].max(axis=0) for alternatives in self._alternatives_of_kind]
        )  # (K, H)
        move_reward = kind_reward.T @ kinds_of_move.T  # (H, moves)

        # Find a longest path, and list the slot and the kind of each of its starts.
        self._fill_to_go(move_reward)
        slot, kind = np.nonzero(kinds_of_move[self._best_moves(move_reward)])

        # Several alternatives of that kind may compete for a start. Share it by a softmax, since
        # giving it all to the best would make the multipliers of equivalent demands oscillate.
        competes = (self.kind[:, None] == kind) & allowed[:, slot]  # (A, starts)
        below_best = reward[:, slot] - kind_reward[kind, slot]
        weight = np.exp(np.where(competes, below_best, -np.inf) / temperature)
        weight /= np.maximum(1.0, weight.sum(axis=0))  # The sum is below 1 only if none competes.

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

        # Steps are measured in the mean value of a start. Each start in a window lowers its
        # multiplier by one step, so demands whose windows have room for many get shorter steps.
        mean_length = np.mean([shape.length for shape in windows.shapes])
        undamped_length = UNDAMPED_STARTS * mean_length
        damping = np.sqrt(np.minimum(1.0, undamped_length / windows.view.period))
        self._step_unit = self._mean_start_value * damping

    def root(self, run: Run) -> DualNode:
        """Return the root node, with the better of two guesses of what each demand should pay."""
        windows, table = self.windows, self.windows.table

        # First guess: the mean value of a start for each window, but at most the demand's value.
        by_mean_value = np.minimum(self.demand_value, self._mean_start_value * windows.count)

        # Second guess: the cost of the demand's cheapest alternative, with the same limit. Qubits
        # are priced by the duals of the LP that limits their mean utilisation.
        utilisation, _ = solve_utilisation_lp(windows.view, table, (), run)
        by_lp_cost = self.demand_value.copy()
        np.minimum.at(by_lp_cost, table.demand, table.cost(utilisation.price))

        # A descent of one step only evaluates the bound.
        nodes = []
        for payment in (by_mean_value, by_lp_cost):
            guess = DualNode({}, self._spread_evenly(payment), math.inf, np.ones(len(payment)))
            nodes.append(self.descend(guess, steps=1, size=1.0, goal=math.inf, run=run))
        return min(nodes, key=lambda node: node.bound)

    def _spread_evenly(self, payment: FloatArray) -> FloatArray:
        """Return multipliers (groups, W) that spread each demand's payment over its windows.

        Only the groups that the demand may use take part. For example, a payment of 12 with 2 such
        groups and 3 windows gives six multipliers of 2.
        """
        demand = self.windows.table.demand
        may_use = np.stack(
            [np.bincount(demand, uses, len(payment)) > 0 for uses in self.uses_group]
        )  # (groups, demands)
        group_count = np.maximum(1, may_use.sum(axis=0))
        fraction = may_use / group_count / self.windows.count
        return np.asarray((fraction * payment)[:, self._demand_of_window])

    def surplus(self, multipliers: FloatArray, allowed: Flags) -> tuple[FloatArray, FloatArray]:
        """Return each alternative's reduced value, and each demand's *surplus*, the best of these.

        The reduced value is the value less the payments, or -inf if no start is allowed.
        """
        table = self.windows.table
        # Sum over the windows of each demand, which are consecutive: (groups, demands).
        by_demand = np.add.reduceat(multipliers, self.windows.first, axis=1)
        payment = (by_demand[:, table.demand] * self.uses_group).sum(axis=0)
        reduced_value = np.where(allowed.any(axis=1), table.value - payment, -np.inf)

        best = np.full(len(self.demand_value), -np.inf)
        np.maximum.at(best, table.demand, reduced_value)
        return reduced_value, best

    def descend(self, node: DualNode, steps: int, size: float, goal: float, run: Run) -> DualNode:
        """Return the node after `steps` subgradient steps, or once its bound is below `goal`.

        `size` is the first step size, as a fraction of the mean value of a start.
        """
        allowed = self.windows.allowed(node.fixings)
        required = self.windows.required(node.fixings)
        min_surplus = np.where(required, -np.inf, 0.0)  # Rejecting an optional demand gains zero.

        multipliers = best_multipliers = node.multipliers
        best_bound = node.bound
        mean_admitted = node.admitted_fraction
        for step in range(steps):
            if run.stopping() is not None:
                break
            step_size = size * STEP_DECAY ** (step / steps)
            temperature = SOFTMAX_TEMPERATURE * step_size * self._mean_start_value

            # Solve the subproblems. `starts` (groups, W) counts the starts in each window.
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

            # Lowering a multiplier reduces a group's earnings once per start in that window, so
            # `starts` is a subgradient. After a step against it, the proximal step raises the
            # multipliers of the demands that are left with a surplus.
            demand_step = step_size * self._step_unit
            lowered = multipliers - demand_step[self._demand_of_window] * starts
            multipliers, admitted = self._proximal_step(lowered, demand_step, allowed, required)
            mean_admitted = mean_admitted + AVERAGING * (admitted - mean_admitted)

        return DualNode(node.fixings, best_multipliers, best_bound, mean_admitted)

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
        min_fraction = np.where(required, 1.0, 0.0)
        fraction = np.clip(surplus / full_step_cost, min_fraction, 1.0)
        increase = (pays * demand_step * fraction)[:, self._demand_of_window]
        return np.maximum(0.0, multipliers + increase), fraction
