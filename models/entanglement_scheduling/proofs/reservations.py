"""Lagrangian bounds for standing reservations, as a multiple-choice, multidimensional knapsack.

With standing reservations, each admitted demand keeps its own memories (communication qubits) along
its routes. Demand j chooses one candidate k, which has the value v_jk and holds h_jkn memories at
node n. Node n has C_n memories, and a qubit budget may add S spare ones anywhere. For any dual
variables y_n >= 0, no plan is worth more than

    sum_n y_n C_n + S max_n y_n + sum_j max_k (v_jk - sum_n y_n h_jkn),

where rejecting a demand counts as a candidate without memories. A certificate is a branch-and-bound
tree with such dual variables at each leaf, and `check_memories` verifies it.
"""

import math
from collections import Counter

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray
from planner.models.base.evaluation import CheckedBound
from planner.models.base.refusals import compare_values, refused
from planner.models.base.rounding import keeps_digits, lower, upper
from planner.models.entanglement_scheduling.costs.bursts import Claim
from planner.models.entanglement_scheduling.costs.reservations import (
    SCOPE,
    Candidate,
    candidates_of,
)
from planner.models.entanglement_scheduling.costs.reserved_route import memories_held
from planner.models.entanglement_scheduling.costs.values import demand_values
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.proofs.branching import (
    Fixings,
    covers_all_admissions,
    leaf_fixings,
)
from planner.models.entanglement_scheduling.proofs.certificate import MemoryCertificate
from planner.models.entanglement_scheduling.proofs.diagnosis.reservations import mandatory_reasons
from planner.models.entanglement_scheduling.proofs.utilisation import round_down
from planner.models.entanglement_scheduling.view import View


class Knapsack:
    """The knapsack of an instance, in which every demand takes exactly one of its columns.

    With d demands, the columns 0 to d - 1 stand for rejecting one of them. The candidates of demand
    0 follow, then those of demand 1, and so on. Branching decisions (`Fixings`) map a column to
    whether it is taken.
    """

    def __init__(self, view: View) -> None:
        self.network = view.network
        self.demand_value = demand_values(view)

        demands = range(len(view.demands))
        candidates: list[Candidate] = []
        for demand in demands:
            candidates += candidates_of(view, demand)
        # A candidate consists of the reservations of one demand, and a rejection has none.
        owners = [candidate.reservations[0].demand for candidate in candidates]

        rejection = Candidate((), memories_held(view, ()), Claim(Counter()))
        self.columns = [rejection] * len(demands) + candidates
        self.demand = np.array([*demands, *owners])
        """(columns,): the demand of each column."""
        self.held = np.array([column.held for column in self.columns])
        """(columns, nodes): the memories that each column holds."""

        total_value = float(self.demand_value.sum())
        self.penalty = 2 * total_value if total_value else 1.0
        """Cost of rejecting a mandatory demand. It exceeds the value of all demands, so a negative
        bound proves infeasibility."""
        rejection_cost = np.where([spec.mandatory for spec in view.demands], self.penalty, 0.0)
        self.value = np.concatenate([-rejection_cost, self.demand_value[owners]])
        """(columns,): the objective coefficient of each column."""

    def allowed(self, fixings: Fixings) -> BoolArray:
        """Return which columns may be taken under some branching decisions, (columns,)."""
        # First exclude all columns of each demand that has a taken column. Then set each fixed
        # column to its own decision, which allows the taken ones again.
        taken = [column for column, is_taken in fixings.items() if is_taken]
        allowed = ~np.isin(self.demand, self.demand[taken])
        allowed[list(fixings)] = list(fixings.values())
        return allowed

    def bound(self, fixings: Fixings, duals: FloatArray) -> float:
        """Return an upper bound for any non-negative duals (nodes,); negative if infeasible."""
        # Each demand takes its allowed column of the highest reduced value.
        allowed = self.allowed(fixings)
        cost = self.held @ duals
        gain = np.full(len(self.demand_value), -np.inf)
        np.maximum.at(gain, self.demand[allowed], (self.value - cost)[allowed])

        # C_n is `minimum`, and the S spare qubits are worth most at the node with the largest dual.
        capacity_value = duals @ self.network.minimum + self.network.spare_qubits * duals.max()

        # Allow for the rounding errors of the sums, and of 16 further operations. `upper(x, k)` is
        # x plus the largest error of k floating-point operations.
        magnitude = float(capacity_value + np.abs(self.value).sum() + cost.sum())
        rounding_margin = upper(magnitude, len(gain) + len(duals) + 16) - magnitude
        bound = float(capacity_value + gain.sum()) + rounding_margin

        # No feasible plan has a negative value, or more than that of all demands together.
        # A plan's value is a multiple of the gcd of the demands' values, so the bound is rounded
        # down to such a multiple.
        if bound < 0:
            return -self.penalty
        return min(round_down(bound, self.demand_value), math.fsum(self.demand_value))


def check_memories(instance: EntanglementScheduling, proof: MemoryCertificate) -> CheckedBound:
    """Verify that a branch-and-bound tree is complete, and return its weakest leaf bound.

    For each leaf, `proof.admitted` lists the columns that are taken, `proof.left_out` those that
    are excluded, and `proof.price` the dual variable of each node.
    """
    if not instance._allows_reservations:
        return refused("certificate-kind", "the instance asks for a timetable")

    view = instance.view
    knapsack = Knapsack(view)
    leaf_count = len(proof.admitted)
    nodes = len(view.network.names)
    dual_shape = (leaf_count, nodes)
    has_one_row_per_leaf = len(proof.left_out) == leaf_count and proof.price.shape == dual_shape
    leaves = leaf_fixings(proof) if has_one_row_per_leaf else None
    if not leaves or any(column >= len(knapsack.value) for leaf in leaves for column in leaf):
        return refused("certificate-shape", "the leaves do not match the candidates and nodes")
    # `keeps_digits` refuses numbers so small or large that the rounding margin would not hold.
    if (proof.price < 0).any() or not keeps_digits(proof.price):
        return refused("certificate-price", "a dual variable is negative or out of range")
    if not covers_all_admissions(leaves):
        return refused("certificate-cases", "the leaves do not cover all branches of a tree")

    value = max(
        knapsack.bound(fixings, duals) for fixings, duals in zip(leaves, proof.price, strict=True)
    )
    is_infeasible = value < 0

    # The bound holds only for plans of these candidates, which is its scope. The exception is a
    # bound that equals the value of all demands, up to rounding error: no plan can exceed that.
    holds_for_all_plans = value >= lower(math.fsum(knapsack.demand_value), len(view.demands))
    return CheckedBound(
        bounds={} if is_infeasible else {instance.objective: value},
        scope=None if holds_for_all_plans else SCOPE,
        infeasible=is_infeasible,
        reasons=mandatory_reasons(view) if is_infeasible else (),
        violations=tuple(compare_values(instance.objective, proof.value, value)),
    )
