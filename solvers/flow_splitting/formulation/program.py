"""Flow splitting as a linear program; an integer one for unsplittable flows or routes per target.

Sets
    t   steps, each repeated n[t] times
    f   the flows of a step, of size D[f]
    k   spines with working links to both leaves of a flow
    e   directed links, of rate c[e]

Variables
    share[f, k]    the fraction of flow f on spine k; binary if flows are unsplittable. With core
                   switches or planes, it is a sum of variables for the paths over k
    share[f, e]    the resulting fraction on link e; on a graph, this is the variable
    step_time[t]   the duration of step t, or `max_utilisation` for rates

Objective
    minimise the sum over t of n[t] step_time[t]

Constraints
    (1) assignment     sum over k of share[f, k] = 1                         for each f
    (2) capacity       sum over f of D[f] share[f, e] <= c[e] step_time[t]   for each t, e
    (3) lanes          an unsplittable flow takes one of the parallel links to its spine, and one
                       from it
    (4) next_hop       share[f, k] = share[g, k], with routes per target, for all flows f and g
                       from one leaf to one target, across steps
    (5) conservation   on a graph, instead of (1): inflow - outflow of share[f, e] is 1 at the
                       target of f, -1 at its source, and 0 at other nodes

A pinned flow has no share off its path, and a step lasts at least as long as its busiest NIC.

Only (4) couples the steps, and is added here. The others are in the model of each step:

    path_lp.py      fabrics in general                (1), (2)
    fabric_ilp.py   unsplittable flows on two tiers   (1), (2), (3)
    graph_ilp.py    any graph                         (2), (5)
"""

from typing import Any

from planner.models.flow_splitting.costs.nic_time import nic_time
from planner.models.flow_splitting.network.routes import Routes
from planner.models.flow_splitting.network.traffic import Step
from planner.models.flow_splitting.plans.next_hops import targets
from planner.models.flow_splitting.view import View
from planner.solvers.flow_splitting.formulation.names import step_prefix
from planner.solvers.flow_splitting.formulation.steps import StepModel


def join_steps(
    problem: Any, view: View, models: list[StepModel], lower_bounds: list[float]
) -> float:
    """Complete the PuLP problem that holds the models of the steps; return its objective's unit.

    `lower_bounds` has one time per step, which is the unit of the time variable in its model.
    """
    for number, (step, model) in enumerate(zip(view.steps, models, strict=True)):
        is_splittable = view.splitting != "whole"
        if is_splittable:  # Only then is the model an LP, whose dual values this step protects.
            bound_by_nic_time(view, step, model, lower_bounds[number])
        if prefix := step_prefix(view, number):
            for member in model.members:
                member.name = prefix + member.name

    if view.per_target:  # A switch has one next hop per target, which is a flow's destination.
        add_next_hop(problem, view, models)
    return set_objective(problem, view, models, lower_bounds)


def set_objective(
    problem: Any, view: View, models: list[StepModel], lower_bounds: list[float]
) -> float:
    """Minimise the time of all steps with their repeats; return the unit of that sum."""
    from planner.solvers.engines.pulp_model import weighted_sum

    weights = [
        step.repeat * lower_bound
        for step, lower_bound in zip(view.steps, lower_bounds, strict=True)
    ]
    scale = sum(weights) or 1.0
    terms = [(model.time, weight / scale) for model, weight in zip(models, weights, strict=True)]
    problem.setObjective(weighted_sum(terms))
    return scale


def add_next_hop(problem: Any, view: View, models: list[StepModel]) -> None:
    """(4) All flows from one leaf to one target take the same spine, in every step."""
    assert view.fabric is not None

    # Each share is tied to the first one with the same (leaf, target, spine).
    first_share: dict[tuple[int, int, int], Any] = {}
    for number, (step, model) in enumerate(zip(view.steps, models, strict=True)):
        flows = step.flows
        # The models number only the flows that leave their leaf.
        leaf = flows.source[flows.crossing_ids]
        target = targets(Routes(view.fabric, flows))[flows.crossing_ids]
        for (flow, spine), share in model.shares.items():
            earlier = first_share.setdefault((leaf[flow], target[flow], spine), share)
            if earlier is not share:
                problem += share == earlier, f"next_hop_{number}_{flow}_{spine}"


def bound_by_nic_time(view: View, step: Step, model: StepModel, lower_bound: float) -> None:
    """Bound the time of a step by that of its busiest NIC, instead of by `lower_bound`."""
    # If the optimum equals `lower_bound`, a limit on the variable at that value is binding too. The
    # solver may then give the dual value to this limit, and none to the busiest links.
    busiest_nic_time = nic_time(view, step) or 0.0  # It is `None` if NICs have no rate limit.
    time_unit = lower_bound or 1.0
    model.time.lowBound = busiest_nic_time / time_unit
