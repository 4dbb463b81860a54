"""The names and units under which `planner.formulate` shows variables and constraints."""

from collections import Counter
from collections.abc import Sequence
from typing import Any

from planner.models.flow_splitting.evaluation.labels import Labels
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.traffic import Flows, Step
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
    """Return the shares by the names of flow and spine or arc, and the ends of each flow."""
    choices, nodes = _choice_names(instance), Labels(instance).ends
    shares, ends = dict[tuple[object, ...], object](), dict[str, tuple[str, str]]()
    for number, (step, model) in enumerate(zip(steps, models, strict=True)):
        prefix = step_prefix(instance.view, number)
        names = [prefix + name for name in _flow_names(step.flows)]
        pairs = zip(names, *step.flows.crossing[:2], strict=True)
        ends |= {name: (nodes[source], nodes[target]) for name, source, target in pairs}
        shares |= {
            (names[flow], *choices[choice]): variable
            for (flow, choice), variable in model.shares.items()
        }
    return shares, ends


def named_times(
    view: View, models: list[StepModel], lower_bounds: list[float], busy: dict[Any, Any]
) -> dict[str, Any]:
    """Return the times of steps and links (`busy`), or the utilisations, in the user's units."""
    times = [
        lower_bound * model.time for lower_bound, model in zip(lower_bounds, models, strict=True)
    ]
    if view.objective == "completion_time":
        name_variables({"scaled_time": dict(enumerate(model.time for model in models))})
        return {"step_time": dict(enumerate(times)), "link_time": busy}
    name_variables({"scaled_utilisation": models[0].time})
    return {"max_utilisation": times[0], "utilisation": busy}


def named_link_rows(
    instance: FlowSplitting, models: list[StepModel], lower_bounds: list[float]
) -> tuple[dict[Any, Any], dict[Any, Any], Limit]:
    """Return by directed link the capacity row and load / rate, and the unit of their prices."""
    view, labels, arcs = instance.view, Labels(instance), _choice_names(instance)
    unit, size = ("unit of rate", 1.0) if instance.is_normalised else ("Gbit/s", 1e9 / 8)
    rows, busy, slack, markers = {}, {}, {}, dict[Any, Any]()
    for number, model in enumerate(models):
        for link, row in model.capacity.items():
            if view.fabric is not None:
                is_down, leaf, spine, *lane = link
                rate = (view.fabric.down if is_down else view.fabric.up)[(leaf, spine, *lane)].sum()
                ends = labels.ends[leaf], labels.spine_above(leaf, spine)
                key: Any = ends[::-1] if is_down else ends
                key = (*key, lane[0] + 1) if any(lane) else key
            elif view.network is not None:
                key, rate = arcs[link[0]], view.network.rate[link[0]]
            key, weight = (number, *key) if len(models) > 1 else key, -row[model.time]
            rows[key] = row
            marker = model.problem.add_variable(f"link_marker_{len(markers)}", 0, 0)
            marker.varValue = 0.0
            load = (row.expr + weight * model.time) * (lower_bounds[number] / weight)
            busy[key], markers[key] = load + marker, (marker, load * float(-size / rate))
            # A binding row is load / rate = time, so a unit of rate adds time / rate to its slack.
            slack[key] = float(weight * size / rate) * model.time
    name_variables({"capacity": rows})
    return rows, busy, Limit(unit, lambda key: slack[key].value(), markers)


def _flow_names(flows: Flows) -> list[str]:
    """Return the names of the flows that leave their leaf or node."""
    return [flows.names[flow] if flows.names else f"flow{flow}" for flow in flows.crosses.tolist()]


def _choice_names(instance: FlowSplitting) -> list[tuple[Any, ...]]:
    """Return each spine, or the ends of each arc; further arcs between them add 2, 3, ..."""
    labels, network = Labels(instance), instance.view.network
    if network is None:
        return [(labels.spines[spine],) for spine in range(len(labels.spines))]
    nodes, seen = labels.ends, Counter[tuple[str, str]]()
    names: list[tuple[Any, ...]] = []
    for tail, head in zip(network.tail.tolist(), network.head.tolist(), strict=True):
        ends = nodes[tail], nodes[head]
        seen[ends] += 1
        names.append(ends if seen[ends] == 1 else (*ends, seen[ends]))
    return names
