"""The search state of the method `halving`, which can aggregate very many flows.

An aggregated step has one flow per pair of leaves, on a fabric whose parallel links are merged. Its
subflows are then the entries of an `AggregatedPlan`.
"""

import functools
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Self

import numpy as np

from planner.models.base.artefacts import Plan
from planner.models.flow_splitting.evaluation.caching import cached_per_view
from planner.models.flow_splitting.network.traffic import Flows, Step, leaf_demand
from planner.models.flow_splitting.plan import AggregatedPlan
from planner.models.flow_splitting.proofs.certificate import StepProof
from planner.models.flow_splitting.view import View
from planner.solvers.contract import Run
from planner.solvers.flow_splitting.common.fabric_state import FabricState
from planner.solvers.flow_splitting.search.by_pair.flow_lp import FlowLP, FractionalSolution
from planner.solvers.flow_splitting.search.by_pair.rounding import FlowRounder

MAX_LISTED_FLOWS = 2_000_000
"""Flows of a workload above which its plan is aggregated."""


@cached_per_view
def is_aggregated(view: View) -> bool:
    """Return whether the plan gives amounts per pair of leaves, instead of listing subflows."""
    return sum(len(step.traffic) for step in view.steps) > MAX_LISTED_FLOWS


class LinearState(FabricState):
    """A fabric state with the flow LP of its step, and the means to round its solutions."""

    def __init__(self, view: View, step: Step, proof: StepProof, run: Run) -> None:
        super().__init__(view, step, proof, run)

        if is_aggregated(view):
            fabric = self.fabric
            demand = leaf_demand(step.traffic, fabric.leaves)
            source, target = np.nonzero(demand)
            no_host = np.full(len(source), -1)
            self.flows = Flows(source, target, demand[source, target], no_host, no_host)
            # Rates are by [leaf, spine, lane]. Each bundle becomes one lane with its total rate.
            self.fabric = replace(
                fabric, up=fabric.up_bundle_rate[..., None], down=fabric.down_bundle_rate[..., None]
            )

        self.rounder = FlowRounder(
            self.fabric, self.flows, step.traffic.equal_size, is_aggregated=is_aggregated(view)
        )
        self.fractional: FractionalSolution | None = None
        """The latest solution of the LP, exact or approximate."""

    @functools.cached_property
    def lp(self) -> FlowLP:
        """The flow LP of the step."""
        return FlowLP(self.view, self.step)

    def relax(self, solve: Callable[[Run], FractionalSolution]) -> FractionalSolution:
        """Call one of the solvers of `lp`, submit its proof, and return its solution."""
        self.fractional = solve(self.run)
        self.backends |= self.fractional.backends  # The versions of the libraries used.
        self.submit_proof(self.fractional.proof)
        return self.fractional

    @classmethod
    def build_plan(cls, states: Sequence[Self]) -> Plan:
        """Return the explicit or aggregated plan with the best subflows of every step."""
        if not is_aggregated(states[0].view):
            return super().build_plan(states)

        return AggregatedPlan(
            step=np.repeat(np.arange(len(states)), [len(state.best.flow) for state in states]),
            source=np.concatenate([state.flows.source[state.best.flow] for state in states]),
            target=np.concatenate([state.flows.target[state.best.flow] for state in states]),
            spine=np.concatenate([state.best.route for state in states]),
            size=np.concatenate([state.best.size for state in states]),
        )
