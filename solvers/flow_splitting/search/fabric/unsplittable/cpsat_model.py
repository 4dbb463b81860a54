"""CP-SAT model of unsplittable flows on two tiers.

Flows with the same `source` leaf, `target` leaf and `size` form a class of `count` flows. A choice
is a `flow_class` with a `spine` that it can use. `FlowClasses` and `SpineChoices` hold these fields
as arrays. The variable n(class, spine) counts the flows that make a choice:

    minimise    time
    subject to  sum over spines of n(class, spine) = flows of the class
                sum over classes of size * n(class, spine) <= time * rate    (each link)

Where a leaf has parallel links (lanes) to a spine, further variables divide n among the lanes,
separately upwards and downwards. Sizes and rates are scaled to integers, interchangeable spines are
ordered to break symmetry, and the best heuristic solution is the solver's hint.
"""

import itertools
from collections import defaultdict
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.flow_splitting.network.routes import Routed
from planner.models.topologies.fabrics.arrays import Fabric
from planner.solvers.engines.cp_model import load_cp_model
from planner.solvers.flow_splitting.common.flow_classes import (
    FlowClasses,
    SpineChoices,
    counts_of_subflows,
    interchangeable_spines,
    spine_choices,
    subflows_of_counts,
)
from planner.solvers.flow_splitting.common.integer_scaling import IntegerScale, find_scale

if TYPE_CHECKING:
    from ortools.sat.python.cp_model import CpModel

LaneVariables = dict[int, dict[int, Any]]
"""Variable[choice][lane] that counts the flows on a lane, for the choices with several lanes."""


@dataclass(frozen=True, eq=False)
class AssignmentModel:
    """The model and the variables to read the answer from."""

    model: "CpModel"
    scale: IntegerScale
    """The integer size[class], and the integer rates `up` and `down`, by [leaf, spine, lane]."""
    classes: FlowClasses
    choices: SpineChoices
    counts: list[Any]
    """The variable n of each choice."""
    up_lanes: LaneVariables
    down_lanes: LaneVariables
    identical_spines: list[IntArray]
    """Groups of interchangeable spines."""


def build_model(classes: FlowClasses, fabric: Fabric, lower_bound: float) -> AssignmentModel | None:
    """Build the model, or return `None` if the scaled numbers would overflow CP-SAT's integers.

    `lower_bound` is a time below which nothing is gained: a proven bound, or the time that the
    hosts' own links need for their traffic.
    """
    cp_model = load_cp_model()

    scale = find_scale(classes, fabric)
    if scale is None:
        return None

    model = cp_model.CpModel()
    choices = spine_choices(classes, fabric)
    counts = add_assignment(model, classes, choices)

    # To be an integer, the model's time is load * `scale.multiple` / rate, where `multiple` is a
    # common multiple of the integer rates. It is largest if all flows share one link of rate 1.
    max_time = int(classes.count @ scale.size) * scale.multiple

    # One unit of the model's time is the real time `scale.unit`. The margins keep a bound that is
    # an integer in these units from being truncated to the number below.
    min_time = min(int(lower_bound / scale.unit * (1 + 1e-12) + 1e-9), max_time)
    time = model.new_int_var(min_time, max_time, "time")

    # Limit the load of the uplinks, and then that of the downlinks.
    lane_variables = []
    for leaf, rate, scaled_rate in (
        (classes.source, fabric.up, scale.up),
        (classes.target, fabric.down, scale.down),
    ):
        is_working = _working_lanes(choices, leaf, rate)
        lanes = add_lanes(model, classes, choices, counts, is_working)
        loads = link_loads(choices, leaf, scale.size, counts, lanes, is_working)
        add_capacities(model, loads, scale.multiple, scaled_rate, time)
        lane_variables.append(lanes)
    up_lanes, down_lanes = lane_variables

    # Spines with identical links are interchangeable, unless the user has pinned flows to them.
    identical_spines = interchangeable_spines(fabric, classes.pinned)
    add_symmetry_breaking(model, classes, choices, counts, identical_spines)

    model.minimize(time)
    return AssignmentModel(
        model, scale, classes, choices, counts, up_lanes, down_lanes, identical_spines
    )


def _working_lanes(choices: SpineChoices, leaf: IntArray, rate: FloatArray) -> NDArray[np.bool_]:
    """Mark the working [choice, lane], from leaf[class] and rate[leaf, spine, lane] of one side."""
    is_working: NDArray[np.bool_] = rate[leaf[choices.flow_class], choices.spine] > 0
    return is_working


def add_assignment(model: "CpModel", classes: FlowClasses, choices: SpineChoices) -> list[Any]:
    """Add and return the variable n of each choice, so that every flow takes one spine."""
    counts = []
    for flow_class, spine in zip(choices.flow_class.tolist(), choices.spine.tolist(), strict=True):
        class_size = int(classes.count[flow_class])
        counts.append(model.new_int_var(0, class_size, f"count[{flow_class},{spine}]"))

    # The choices are sorted by class, so those of one class are consecutive.
    first_choice = np.searchsorted(choices.flow_class, np.arange(len(classes) + 1)).tolist()
    for flow_class, flows in enumerate(classes.count.tolist()):
        model.add(sum(counts[first_choice[flow_class] : first_choice[flow_class + 1]]) == flows)
    return counts


def add_lanes(
    model: "CpModel",
    classes: FlowClasses,
    choices: SpineChoices,
    counts: list[Any],
    is_working: NDArray[np.bool_],
) -> LaneVariables:
    """Add and return the variables that divide a choice's flows among several working lanes."""
    lanes: LaneVariables = {}
    for choice in np.flatnonzero(is_working.sum(axis=1) > 1).tolist():
        class_size = int(classes.count[choices.flow_class[choice]])
        lanes[choice] = {
            lane: model.new_int_var(0, class_size, f"lane[{choice},{lane}]")
            for lane in np.flatnonzero(is_working[choice]).tolist()
        }
        model.add(sum(lanes[choice].values()) == counts[choice])
    return lanes


def link_loads(
    choices: SpineChoices,
    leaf: IntArray,
    size: IntArray,
    counts: list[Any],
    lanes: LaneVariables,
    is_working: NDArray[np.bool_],
) -> dict[tuple[int, int, int], list[Any]]:
    """Return the terms size * variable in the load of each link (leaf, spine, lane) of one side.

    `leaf` and the integer `size` are given by class.
    """
    leaf_of_choice = leaf[choices.flow_class].tolist()
    size_of_choice = size[choices.flow_class].tolist()
    first_lane = is_working.argmax(axis=1).tolist()

    loads: dict[tuple[int, int, int], list[Any]] = defaultdict(list)
    for choice, spine in enumerate(choices.spine.tolist()):
        # A choice with a single lane puts all its flows there.
        count_by_lane = lanes.get(choice, {first_lane[choice]: counts[choice]})
        for lane, count in count_by_lane.items():
            loads[leaf_of_choice[choice], spine, lane].append(size_of_choice[choice] * count)
    return loads


def add_capacities(
    model: "CpModel",
    loads: dict[tuple[int, int, int], list[Any]],
    common_multiple: int,
    rate: IntArray,
    time: Any,
) -> None:
    """Require load / rate <= time on each link; a common multiple of the rates scales the time."""
    for link, terms in loads.items():
        model.add(sum(terms) * (common_multiple // int(rate[link])) <= time)


def add_symmetry_breaking(
    model: "CpModel",
    classes: FlowClasses,
    choices: SpineChoices,
    counts: list[Any],
    identical_spines: list[IntArray],
) -> None:
    """Order interchangeable spines by the number of flows that the busiest leaf sends them."""
    is_from_busiest_leaf = classes.source[choices.flow_class] == busiest_leaf(classes)
    for spines in identical_spines:
        flows_by_spine = []
        for spine in spines.tolist():
            selected = np.flatnonzero(is_from_busiest_leaf & (choices.spine == spine))
            flows_by_spine.append(sum(counts[choice] for choice in selected))

        for before, after in itertools.pairwise(flows_by_spine):
            model.add(before >= after)


def busiest_leaf(classes: FlowClasses) -> int:
    """Return the leaf that sends the most flows."""
    return int(np.bincount(classes.source, classes.count).argmax())


def read_subflows(built: AssignmentModel, fabric: Fabric, values: FloatArray) -> Routed:
    """Return the routed flows of a solution, given the value of each variable by its index."""
    # The flows are listed choice by choice.
    counts = _integer_values(values, built.counts)
    first_flow = np.cumsum(counts) - counts

    up_and_down = []
    for leaf, rate, lanes in (
        (built.classes.source, fabric.up, built.up_lanes),
        (built.classes.target, fabric.down, built.down_lanes),
    ):
        # Flows take the first working lane of their choice, unless the choice has lane variables.
        first_lane = _working_lanes(built.choices, leaf, rate).argmax(axis=1)
        lane_of_flow = np.repeat(first_lane, counts)
        for choice, variable_by_lane in lanes.items():
            flows_by_lane = _integer_values(values, list(variable_by_lane.values()))
            assigned = np.repeat(list(variable_by_lane), flows_by_lane)  # A lane for each flow.
            lane_of_flow[first_flow[choice] : first_flow[choice] + len(assigned)] = assigned
        up_and_down.append(lane_of_flow)

    return subflows_of_counts(fabric, built.classes, built.choices, counts, up_and_down)


def add_hint(built: AssignmentModel, fabric: Fabric, subflows: Routed) -> None:
    """Hint a solution, with interchangeable spines permuted into the order that the model needs."""
    flow_count = counts_of_subflows(built.classes, fabric, subflows)  # By [class, spine].
    from_busiest_leaf = flow_count[built.classes.source == busiest_leaf(built.classes)].sum(axis=0)
    for spines in built.identical_spines:
        fullest_first = spines[np.argsort(-from_busiest_leaf[spines], kind="stable")]
        flow_count[:, spines] = flow_count[:, fullest_first]

    counts = flow_count[built.choices.flow_class, built.choices.spine].tolist()
    for variable, count in zip(built.counts, counts, strict=True):
        built.model.add_hint(variable, count)


def _integer_values(values: FloatArray, variables: list[Any]) -> IntArray:
    index = [variable.index for variable in variables]
    return np.rint(values[index]).astype(np.int64)
