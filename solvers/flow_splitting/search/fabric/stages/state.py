"""The search state of one step on a fabric, which the stages of the method `routing` share."""

from dataclasses import replace

from planner.models.base.rounding import CONTINUOUS
from planner.models.flow_splitting.evaluation.budgets import overruns
from planner.models.flow_splitting.network.routes import Routed
from planner.models.flow_splitting.network.traffic import Step
from planner.models.flow_splitting.proofs.bounds import subflow_bound
from planner.models.flow_splitting.proofs.certificate import StepProof
from planner.models.flow_splitting.view import View
from planner.solvers.contract import Run
from planner.solvers.flow_splitting.common.fabric_state import FabricState
from planner.solvers.flow_splitting.common.heuristics.construction import (
    TIME_SLACK,
    merge_subflows,
    random_routes,
    serves_every_flow,
)

SOLVER_SECONDS = 10.0
"""Time for all steps' LPs, and again for their MILPs, without a time limit."""

TARGET_FACTOR = 1 + 1e-8
"""A time within this factor of the time aimed at, such as the bound, counts as reaching it."""


class RoutingState(FabricState):
    """The best solution of one step within the budgets, and the routings that stages start from.

    The first solution puts every flow on a random path. Stages may ignore the budgets, since
    `submit_subflows` rejects any solution that exceeds them.

    Attributes
    ----------
    objective
        The time of the busiest link under the `best` subflows.
    bound
        A lower bound on the time of the step, including the time that the hosts' NICs need.
    time
        The time of the step, which is the larger of `objective` and `bound`.
    routes
        The candidate paths.
    """

    def __init__(self, view: View, step: Step, proof: StepProof, run: Run) -> None:
        super().__init__(view, step, proof, run)

        self.gap = _allowed_gap(view, run.budget.gap)

        self.rng = run.rng("routing")
        start = random_routes(self.routes, self.rng)
        self.submit(start, self.routes.time(start))

        # The random routing is a placeholder for these three, until a stage replaces it.
        self.coloured = start
        """The unsplit routing by edge colouring; it may use failed links."""
        self.unsplit = start
        """The fastest unsplit routing."""
        self.lp_start = start
        """The routing from which column generation starts; it may exceed the budgets."""
        self.has_lp_bound = False
        """Whether a stage has already run the LP relaxation for its bound."""

    def submit_subflows(self, subflows: Routed | None) -> bool:
        """Submit subflows that carry every flow within the budgets; return if they are kept."""
        if subflows is None or not serves_every_flow(self.routes, subflows):
            return False
        if any(overruns(self.view.limits, self.flows, subflows.flow)):
            return False

        # A slower solution is rejected before the work of merging the subflows that one flow has on
        # the same path.
        time = self.routes.time(subflows)
        return time <= self.time * TIME_SLACK and self.submit(merge_subflows(subflows), time)


def _allowed_gap(view: View, requested_gap: float) -> float:
    """Return the relative gap at which a step is closed."""
    # A gap within the tolerance of LPs, `CONTINUOUS`, asks for the optimum.
    asks_for_optimum = requested_gap <= CONTINUOUS

    # Split flows can meet the bound exactly, so their gap is tightened to rounding error. Unsplit
    # flows of many sizes only approach the bound.
    if asks_for_optimum and view.splitting != "whole":
        return TARGET_FACTOR - 1
    return requested_gap


def min_subflows(state: RoutingState) -> int:
    """Return a lower bound on the routed subflows of any plan as fast as the best solution."""
    # `subflow_bound` counts every flow at least once, even one that uses no link of the fabric.
    flows_without_path = len(state.flows) - len(state.routes.flows_to_route)
    return subflow_bound(single_step_view(state), state.time) - flows_without_path


def is_plain_leaf_spine(view: View) -> bool:
    """Return whether the fabric has no core switches and no planes, and no flow is pinned."""
    # Exactly these three features make an LP bound need a length (dual variable) for every link.
    return not view.has_route_lengths


def single_step_view(state: RoutingState) -> View:
    """Return the instance in which the state's step runs alone and once."""
    return replace(state.view, steps=(replace(state.step, repeat=1),))


def limited_run(run: Run, share: float, seconds: float) -> Run:
    """Return a sub-run with a `share` of the remaining time, or of `seconds` if it is unlimited."""
    if run.remaining() is None:
        return run.part(share, share * seconds)
    return run.part(share)


def solver_run(state: RoutingState) -> Run:
    """Return a sub-run with one step's share of the time for LPs or MILPs."""
    return state.track(limited_run(state.run, 1 / len(state.view.steps), SOLVER_SECONDS))
