"""The names and units under which `planner.formulate` shows variables and constraints.

The model of a step indexes flows, spines and arcs by number, and measures time in multiples of the
step's lower bound. Users index them by the names in their input, as in `share["flow0", "spine1"]`,
and read times in the unit of the objective. This file translates.
"""

from collections import Counter
from collections.abc import Sequence
from typing import Any

from planner.models.flow_splitting.costs.constraints.quantities import crossing_names
from planner.models.flow_splitting.evaluation.labels import Labels
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.routes import Routes
from planner.models.flow_splitting.network.traffic import Step
from planner.models.flow_splitting.view import View
from planner.solvers.engines.names import name_variables
from planner.solvers.flow_splitting.formulation.steps import StepModel
from planner.solvers.formulation import Limit


def step_prefix(view: View, number: int) -> str:
    """Return what precedes the names of a step's flows, variables and constraints."""
    return f"step{number}_" if len(view.steps) > 1 else ""


def named_shares(
    instance: FlowSplitting, steps: Sequence[Step], models: list[StepModel]
) -> tuple[dict[tuple[object, ...], object], dict[str, tuple[str, str]]]:
    """Return the share variables by (flow, spine) or (flow, tail, head), and each flow's ends.

    A share is the fraction of a flow that takes one *choice*: a spine, or an arc of a graph.
    """
    choice_names = _choice_names(instance)
    node_names = Labels(instance).ends  # Of the leaves of a fabric, or the nodes of a graph.

    shares: dict[tuple[object, ...], object] = {}
    ends: dict[str, tuple[str, str]] = {}
    for number, (step, model) in enumerate(zip(steps, models, strict=True)):
        prefix = step_prefix(instance.view, number)
        flow_names = [prefix + name for name in crossing_names(step.flows)]

        # Like the model, `crossing` has only the flows that leave their leaf or node.
        sources, targets, _ = step.flows.crossing
        for name, source, target in zip(flow_names, sources, targets, strict=True):
            ends[name] = node_names[source], node_names[target]
        for (flow, choice), variable in model.shares.items():
            shares[(flow_names[flow], *choice_names[choice])] = variable
    return shares, ends


def named_times(
    view: View, models: list[StepModel], lower_bounds: list[float], link_times: dict[Any, Any]
) -> dict[str, Any]:
    """Return expressions for the times of steps and links; utilisations if demands are rates.

    `model.time` is in multiples of the step's lower bound, so users get its product with that
    bound. The variable itself is renamed in place, which shows only in solver files.
    """
    times = [
        lower_bound * model.time for lower_bound, model in zip(lower_bounds, models, strict=True)
    ]
    if view.objective == "completion_time":
        name_variables({"scaled_time": dict(enumerate(model.time for model in models))})
        return {"step_time": dict(enumerate(times)), "link_time": link_times}

    # A workload of rates has a single step.
    name_variables({"scaled_utilisation": models[0].time})
    return {"max_utilisation": times[0], "utilisation": link_times}


def named_link_rows(
    instance: FlowSplitting, models: list[StepModel], lower_bounds: list[float]
) -> tuple[dict[Any, Any], dict[Any, Any], Limit]:
    """Name the capacity rows, and say how they depend on the link rates.

    Returns
    -------
    rows
        The capacity row of each directed link. A key has the names of the link's ends, after the
        number of the step if there are several.
    link_times
        An expression for load / rate, under the same keys.
    limit
        The data that turn dual values into shadow prices. The shadow price of a link is the change
        of the objective if its rate grows by one unit: 1 Gbit/s, or 1 in a normalised instance.
        One part of it comes from the slack that the link's capacity row gains (`_added_slack`).
        The other comes from the user's own rows that contain the link's time (`_add_marker`).
    """
    from planner.solvers.engines.pulp_model import weighted_sum

    view = instance.view
    labels = Labels(instance)
    arc_names = _choice_names(instance)
    if instance.is_normalised:
        unit, unit_rate = "unit of rate", 1.0
    else:
        unit, unit_rate = "Gbit/s", 1e9 / 8  # Rates are stored in bytes per second.

    rows: dict[Any, Any] = {}
    link_times: dict[Any, Any] = {}
    slack_per_unit: dict[Any, Any] = {}
    markers: dict[Any, Any] = {}
    for number, model in enumerate(models):
        for link, row in model.capacity.items():
            if model.routes is None:
                assert view.network is not None
                key, rate = arc_names[link], view.network.rate[link]
            else:
                key, rate = _link_name_and_rate(model.routes, labels, link)
            if len(models) > 1:
                key = (number, *key)
            rows[key] = row

            # The row is `scaled_load - time_coefficient * model.time <= 0`. Indexing an
            # expression by a variable gives that variable's coefficient.
            left_side = weighted_sum(row.items())
            time_coefficient = -left_side[model.time]
            scaled_load = left_side + time_coefficient * model.time

            # The unit of `model.time` is the step's lower bound.
            link_time = scaled_load * (lower_bounds[number] / time_coefficient)
            marker = _add_marker(model, len(markers))
            link_times[key] = link_time + marker

            # The time is load / rate, so its derivative by the rate is -time / rate.
            time_per_unit = link_time * float(-unit_rate / rate)
            markers[key] = marker, time_per_unit
            slack_per_unit[key] = _added_slack(model, time_coefficient, rate, unit_rate)

    name_variables({"capacity": rows})

    # The slack is a PuLP expression, whose value is read once the model is solved.
    return rows, link_times, Limit(unit, lambda key: slack_per_unit[key].value(), markers)


def _add_marker(model: StepModel, number: int) -> Any:
    """Add a variable that is fixed at zero, to measure the effect of a link's time in user rows.

    1. Users are given the link's time plus this marker, which does not change its value.
    2. If a user writes `2 * link_time <= 5`, the marker too is in that row, with the coefficient 2.
    3. So the marker's reduced cost is the change of the objective, through all such rows, if the
       link's time grows by 1.
    """
    marker = model.problem.add_variable(f"link_marker_{number}", 0, 0)
    marker.varValue = 0.0
    return marker


def _added_slack(model: StepModel, time_coefficient: float, rate: float, added_rate: float) -> Any:
    """Return the slack that a capacity row gains from `added_rate`, to first order.

    1. The row's scaled load is proportional to 1 / rate, so the share `added_rate / rate` of it
       becomes slack.
    2. Only a binding row has a price, and there the scaled load is `time_coefficient * model.time`.
    """
    return float(time_coefficient * added_rate / rate) * model.time


def _link_name_and_rate(routes: Routes, labels: Labels, link: int) -> tuple[tuple[Any, ...], float]:
    """Return the name and the rate of a fabric's link."""
    tail, head, lane = labels.link(routes, link)

    # The second parallel link gets the suffix 2, and so on. A plane is part of the switches' names.
    has_suffix = lane > 0 and routes.fabric.port is None
    name = (tail, head, lane + 1) if has_suffix else (tail, head)
    return name, routes.rate[link]


def _choice_names(instance: FlowSplitting) -> list[tuple[Any, ...]]:
    """Return (name,) for each spine, or (tail, head) for each arc of a graph.

    The second of several parallel arcs is (tail, head, 2), and so on.
    """
    labels = Labels(instance)
    network = instance.view.network
    if network is None:
        return [(labels.spines[spine],) for spine in range(len(labels.spines))]

    node_names = labels.ends
    arcs_between = Counter[tuple[str, str]]()
    names: list[tuple[Any, ...]] = []
    for tail, head in zip(network.tail.tolist(), network.head.tolist(), strict=True):
        ends = node_names[tail], node_names[head]
        arcs_between[ends] += 1
        names.append(ends if arcs_between[ends] == 1 else (*ends, arcs_between[ends]))
    return names
