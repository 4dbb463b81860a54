"""Subgradient optimisation of the Lagrange multipliers of "one start in each window".

The pools of qubits are grouped, and each group has a multiplier y >= 0 for each window. The
relaxation has two kinds of subproblem, whose optima add up to an upper bound:

- A demand gains the value of one alternative, but pays the multipliers of all its windows to each
  group that this alternative uses (`LagrangianRelaxation.surplus`). A rejected one gains zero.
- A group earns a window's multiplier for each start that it makes in that window. Its starts must
  not collide on its pools (`LongestPaths`).

In the shapes of arrays, there are A alternatives, W windows and H time slots in all.
"""

import math
from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.entanglement_scheduling.proofs.automaton import Automaton, Flags
from planner.models.entanglement_scheduling.proofs.branching import Fixings
from planner.models.entanglement_scheduling.proofs.sequences import WindowModel
from planner.solvers.contract import Run
from planner.solvers.entanglement_scheduling.common.utilisation_lp import solve_utilisation_lp
from planner.solvers.entanglement_scheduling.search.bounds.sequences.longest_paths import (
    LongestPaths,
)

SOFTMAX_TEMPERATURE = 0.3
"""Temperature at which a start is shared among windows, as a fraction of the step size."""
STEP_DECAY = 0.05
"""The last step of a descent, as a share of its first."""
UNDAMPED_STARTS = 2
"""Starts that may fit into a window before the steps of its multiplier are shortened."""
AVERAGING = 0.05
"""Weight of the latest step in the moving average of the admitted fractions."""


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
    """Minimises the Lagrangian bound of a node by proximal subgradient steps.

    Parameters
    ----------
    windows
        Its `table` has the `demand` and the `value` of each alternative. Its `count` and `first`
        are the number of each demand's windows, and the index of the first one.
    automata
        For each group, the automaton whose paths are its sequences of starts without collisions.
    """

    def __init__(self, windows: WindowModel, automata: list[Automaton]) -> None:
        self.windows = windows
        self.paths = [LongestPaths(windows, automaton) for automaton in automata]
        # `kind` is -1 for the alternatives that a group's automaton ignores.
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
        # A protocol's `length` and each demand's `period` are in slots.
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

        `allowed` (A, H) says in which slots each alternative may start. The reduced value is the
        value less the payments, or -inf if no start is allowed.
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
        allowed = self.windows.allowed(node.fixings)  # (A, H): the starts that remain possible.
        required = self.windows.required(node.fixings)  # Demands mandatory or fixed as admitted.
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
            # After `solve`, entry 0 of `to_go` is the most that the group can earn.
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
