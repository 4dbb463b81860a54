"""Lagrangian bounds of the multiple-choice, multidimensional knapsack over the candidates."""

import math

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray
from planner.models.base.evaluation import CheckedBound
from planner.models.base.refusals import compare_values, refused
from planner.models.base.rounding import keeps_digits, lower, upper
from planner.models.entanglement_scheduling.costs.reservations import (
    SCOPE,
    Candidate,
    candidates_of,
    memories_held,
)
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
    """Every demand takes one column: column j rejects demand j, and the candidates follow."""

    def __init__(self, view: View) -> None:
        self.network, self.demand_value = view.network, demand_values(view)
        demands = range(len(view.demands))
        candidates = [each for demand in demands for each in candidates_of(view, demand)]
        owners = [each.reservations[0].demand for each in candidates]
        self.columns = [Candidate((), memories_held(view, ()))] * len(demands) + candidates
        self.demand = np.array([*demands, *owners])
        self.held = np.array([each.held for each in self.columns])
        """(columns, nodes): memories."""
        self.penalty = 2 * float(self.demand_value.sum()) or 1.0
        """Cost of rejecting a mandatory demand; a negative bound thus proves infeasibility."""
        rejection = [-self.penalty * spec.mandatory for spec in view.demands]
        self.value = np.concatenate([rejection, self.demand_value[owners]])

    def allowed(self, fixings: Fixings) -> BoolArray:
        """Return the columns that branching decisions leave."""
        taken = [column for column, is_taken in fixings.items() if is_taken]
        allowed = ~np.isin(self.demand, self.demand[taken])
        allowed[list(fixings)] = list(fixings.values())
        return allowed

    def bound(self, fixings: Fixings, duals: FloatArray) -> float:
        """Return an upper bound for any non-negative duals (nodes,) of the memories."""
        allowed, cost = self.allowed(fixings), self.held @ duals
        gain = np.full(len(self.demand_value), -np.inf)
        np.maximum.at(gain, self.demand[allowed], (self.value - cost)[allowed])
        # A budget's spare qubits are worth most at the node with the largest dual.
        capacity = duals @ self.network.minimum + self.network.spare * duals.max()
        magnitude = float(capacity + np.abs(self.value).sum() + cost.sum())
        slack = upper(magnitude, len(gain) + len(duals) + 16) - magnitude
        bound = float(capacity + gain.sum()) + slack
        if bound < 0:
            return -self.penalty
        return min(round_down(bound, self.demand_value), math.fsum(self.demand_value))


def check_memories(instance: EntanglementScheduling, proof: MemoryCertificate) -> CheckedBound:
    """Return the weakest bound among the leaves of a complete branch-and-bound tree."""
    if not instance._allows_reservations:
        return refused("certificate-kind", "the instance asks for a timetable")
    view, knapsack, count = instance.view, Knapsack(instance.view), len(proof.admitted)
    fits = len(proof.left_out) == count and proof.price.shape == (count, len(view.network.names))
    leaves = leaf_fixings(proof) if fits else None
    if not leaves or any(column >= len(knapsack.value) for leaf in leaves for column in leaf):
        return refused("certificate-shape", "the leaves do not match the candidates and nodes")
    if (proof.price < 0).any() or not keeps_digits(proof.price):
        return refused("certificate-price", "a dual variable is negative or out of range")
    if not covers_all_admissions(leaves):
        return refused("certificate-cases", "the leaves do not cover all branches of a tree")
    value = max(map(knapsack.bound, leaves, proof.price))
    # No plan of any mode serves more than all demands.
    is_general = value >= lower(math.fsum(knapsack.demand_value), len(view.demands))
    return CheckedBound(
        bounds={} if value < 0 else {instance.objective: value},
        scope=None if is_general else SCOPE,
        infeasible=value < 0,
        reasons=mandatory_reasons(view) if value < 0 else (),
        violations=tuple(compare_values(instance.objective, proof.value, value)),
    )
