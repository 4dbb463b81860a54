"""CP-SAT model of unsplittable flows on two tiers, minimising the time of the busiest link.

Identical flows form a class, and n(class, spine) counts those that take a spine:

    minimise    time
    subject to  sum over spines of n(class, spine) = flows of the class
                sum over classes of size * n(class, spine) <= time * rate    (each link)

With parallel links, each count is divided among the lanes, separately up and down. Sizes and rates
are scaled to integers, interchangeable spines are ordered to break symmetry, and the incumbent is
the hint.
"""

import itertools
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.rounding import lower
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.routes import Routed
from planner.models.topologies.fabrics.arrays import Fabric
from planner.solvers.contract import Answer, Run
from planner.solvers.engines.cp_model import load_cp_model
from planner.solvers.flow_splitting.common.answer import precheck
from planner.solvers.flow_splitting.common.fabric_state import FabricState
from planner.solvers.flow_splitting.common.flow_classes import (
    FlowClasses,
    SpineChoices,
    counts_of_subflows,
    group_flows,
    interchangeable_spines,
    spine_choices,
    subflows_of_counts,
)
from planner.solvers.flow_splitting.common.integer_scaling import IntegerScale, find_scale
from planner.solvers.flow_splitting.search.fabric.unsplittable import exact_search
from planner.solvers.flow_splitting.search.fabric.unsplittable.exact_search import (
    solve_unsplittable,
)

if TYPE_CHECKING:
    from ortools.sat.python.cp_model import CpModel

MAX_CHOICES = 200_000
"""Most choices of flow and spine in a step."""
LaneVariables = dict[int, list[tuple[int, Any]]]
"""For choices with parallel links: (lane, variable) of each."""


@dataclass(frozen=True, eq=False)
class AssignmentModel:
    """The model and the variables to read the answer from."""

    model: "CpModel"
    scale: IntegerScale
    classes: FlowClasses
    choices: SpineChoices
    counts: list[Any]
    """Variable of each choice: how many flows of the class take the spine."""
    lanes: tuple[LaneVariables, LaneVariables]
    """The division of the counts among parallel links, up and down."""
    twins: list[IntArray]
    """Groups of interchangeable spines."""


def refuses(instance: FlowSplitting) -> str | None:
    """Return why the method does not support the instance, or `None`."""
    return exact_search.refuses(instance, MAX_CHOICES)


def solve(instance: FlowSplitting, run: Run) -> Answer:
    """Return the best plan of unsplit flows, with its bounds."""
    if (infeasible := precheck(instance, refuses(instance))) is not None:
        return infeasible
    return solve_unsplittable(instance.view, run, solve_by_cpsat)


def solve_by_cpsat(state: FabricState) -> None:
    """Solve the model of one step, within its share of the remaining time."""
    from planner.solvers.engines.cpsat import solve_cpsat

    run, remaining = state.run, state.run.remaining()
    built = build_model(group_flows(state.flows), state.fabric, state.bound)
    if built is None:
        return
    add_hint(built, state.fabric, state.best)

    def on_solution(values: FloatArray, *_: float | None) -> None:
        state.submit_subflows(read_subflows(built, state.fabric, values))

    def on_bound(bound: float) -> None:
        state.submit_solver_bound(lower(bound * built.scale.shrink, 4), "CP-SAT")

    outcome = solve_cpsat(
        built.model,
        run=run,
        scale=1.0 / built.scale.unit,
        on_solution=on_solution,
        on_bound=on_bound,
        options={} if remaining is None else {"max_time_in_seconds": remaining * state.time_share},
    )
    state.record(outcome)
    state.is_deterministic &= run.budget.workers == 1
    if outcome.stopped_by == "interrupt" and run.stopping() is None and remaining is not None:
        state.stopped_by = "time"  # Only the step's share has run out, not the run's time.
    if outcome.values is not None:
        on_solution(outcome.values)
    if outcome.bound is not None:
        on_bound(outcome.bound)


def build_model(classes: FlowClasses, fabric: Fabric, lower_bound: float) -> AssignmentModel | None:
    """Build the model that minimises the time, or `None` where the numbers grow too large.

    `lower_bound` is a time below which nothing is gained: a bound, or the NIC time.
    """
    cp_model = load_cp_model()

    scale = find_scale(classes, fabric)
    if scale is None:
        return None
    choices, model = spine_choices(classes, fabric), cp_model.CpModel()
    counts = assignment_block(model, classes, choices)
    cutoff = int(classes.count @ scale.size) * scale.multiple
    lowest = min(int(lower_bound / scale.unit * (1 + 1e-12) + 1e-9), cutoff)
    time = model.new_int_var(lowest, cutoff, "time")
    lanes = []
    for end, rate, links in (
        (classes.source, fabric.up, scale.up),
        (classes.target, fabric.down, scale.down),
    ):
        lane_counts = lane_block(
            model, classes, choices, counts, rate[end[choices.flow_class], choices.spine] > 0
        )
        capacity_block(
            model,
            link_terms(classes, choices, counts, (end, rate), lane_counts),
            scale,
            links,
            time,
        )
        lanes.append(lane_counts)
    twins = interchangeable_spines(fabric, classes.pinned)
    symmetry_block(model, classes, choices, counts, twins)
    model.minimize(time)
    return AssignmentModel(model, scale, classes, choices, counts, (lanes[0], lanes[1]), twins)


def assignment_block(model: "CpModel", classes: FlowClasses, choices: SpineChoices) -> list[Any]:
    """Every flow takes one spine: the counts of a class sum to its flows."""
    counts = [
        model.new_int_var(0, int(classes.count[flow_class]), f"count[{flow_class},{spine}]")
        for flow_class, spine in zip(
            choices.flow_class.tolist(), choices.spine.tolist(), strict=True
        )
    ]
    first = np.searchsorted(choices.flow_class, np.arange(len(classes) + 1)).tolist()
    for flow_class, flows in enumerate(classes.count.tolist()):
        model.add(sum(counts[first[flow_class] : first[flow_class + 1]]) == flows)
    return counts


def lane_block(
    model: "CpModel",
    classes: FlowClasses,
    choices: SpineChoices,
    counts: list[Any],
    present: "np.ndarray[Any, Any]",
) -> LaneVariables:
    """Where there are parallel links, every flow takes one of them: `present[choice, lane]`."""
    lane_counts: LaneVariables = {}
    for choice in np.flatnonzero(present.sum(axis=1) > 1).tolist():
        flows = int(classes.count[choices.flow_class[choice]])
        lane_counts[choice] = [
            (lane, model.new_int_var(0, flows, f"lane[{choice},{lane}]"))
            for lane in np.flatnonzero(present[choice]).tolist()
        ]
        model.add(sum(variable for _, variable in lane_counts[choice]) == counts[choice])
    return lane_counts


def link_terms(
    classes: FlowClasses,
    choices: SpineChoices,
    counts: list[Any],
    side: tuple[IntArray, FloatArray],
    lane_counts: LaneVariables,
) -> dict[tuple[int, int, int], list[tuple[int, Any]]]:
    """Return (class, variable) of all counts on each link (leaf, spine, lane) of one side."""
    end, rate = side
    leaf, flow_class = end[choices.flow_class].tolist(), choices.flow_class.tolist()
    first_lane = (rate[end[choices.flow_class], choices.spine] > 0).argmax(axis=1).tolist()
    by_link: dict[tuple[int, int, int], list[tuple[int, Any]]] = {}
    for choice, spine in enumerate(choices.spine.tolist()):
        for lane, variable in lane_counts.get(choice, [(first_lane[choice], counts[choice])]):
            by_link.setdefault((leaf[choice], spine, lane), []).append(
                (flow_class[choice], variable)
            )
    return by_link


def capacity_block(
    model: "CpModel",
    loads: dict[tuple[int, int, int], list[tuple[int, Any]]],
    scale: IntegerScale,
    links: IntArray,
    time: Any,
) -> None:
    """No link is busy for longer than `time`."""
    size = scale.size.tolist()
    for link, load in loads.items():
        total = sum(size[flow_class] * variable for flow_class, variable in load)
        model.add(total * (scale.multiple // int(links[link])) <= time)


def symmetry_block(
    model: "CpModel",
    classes: FlowClasses,
    choices: SpineChoices,
    counts: list[Any],
    twins: list[IntArray],
) -> None:
    """Order interchangeable spines by the number of flows that the busiest leaf sends them."""
    of_busiest_leaf = classes.source[choices.flow_class] == busiest_leaf(classes)
    for spines in twins:
        sums = [
            sum(
                counts[choice]
                for choice in np.flatnonzero(of_busiest_leaf & (choices.spine == spine))
            )
            for spine in spines.tolist()
        ]
        for before, after in itertools.pairwise(sums):
            model.add(before >= after)


def busiest_leaf(classes: FlowClasses) -> int:
    """Return the leaf that sends the most flows."""
    return int(np.bincount(classes.source, classes.count).argmax())


def read_subflows(built: AssignmentModel, fabric: Fabric, values: FloatArray) -> Routed:
    """Return the subflows of a solution, `values` being those of the model's variables."""
    counts = _values(values, built.counts)
    lanes = []
    sides = ((built.classes.source, fabric.up), (built.classes.target, fabric.down))
    for (end, rate), lane_counts in zip(sides, built.lanes, strict=True):
        first_lane = (rate[end[built.choices.flow_class], built.choices.spine] > 0).argmax(axis=1)
        lane = np.repeat(first_lane, counts)
        start = np.cumsum(counts) - counts
        for choice, options in lane_counts.items():
            numbers = _values(values, [variable for _, variable in options])
            assigned = np.repeat([number for number, _ in options], numbers)
            lane[start[choice] : start[choice] + len(assigned)] = assigned
        lanes.append(lane)
    return subflows_of_counts(fabric, built.classes, built.choices, counts, lanes)


def add_hint(built: AssignmentModel, fabric: Fabric, subflows: Routed) -> None:
    """Hint a solution, with interchangeable spines permuted to satisfy `symmetry_block`."""
    table = counts_of_subflows(built.classes, fabric, subflows)
    of_busiest_leaf = table[built.classes.source == busiest_leaf(built.classes)].sum(axis=0)
    for spines in built.twins:
        table[:, spines] = table[:, spines[np.argsort(-of_busiest_leaf[spines], kind="stable")]]
    counts = table[built.choices.flow_class, built.choices.spine].tolist()
    for variable, count in zip(built.counts, counts, strict=True):
        built.model.add_hint(variable, count)


def _values(values: FloatArray, variables: list[object]) -> IntArray:
    index = [variable.index for variable in variables]  # type: ignore[attr-defined]
    return np.rint(values[index]).astype(np.int64)
