"""The best placement of whole flows, by CP-SAT.

Identical flows are counted, numbers are whole and exact, spines that can change places are
ordered, and the search starts from the best plan known. It ends when the plan meets a bound.

The model has one count per lot and spine; every link takes at most `time` times its rate. Parallel
links are links of their own: the counts of a spine are dealt to its lanes, upwards and downwards
apart.
"""

import itertools
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.rounding import lower
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.topologies.fabrics.arrays import Fabric
from planner.solvers.contract import Answer, Run
from planner.solvers.engines.cp_model import load_cp_model
from planner.solvers.flow_splitting.exact import assignment
from planner.solvers.flow_splitting.exact.assignment import Finding, Question, solve_whole
from planner.solvers.flow_splitting.exact.integers import Scale, find_scale
from planner.solvers.flow_splitting.exact.lots import (
    Choices,
    Lots,
    choices,
    parts_of_counts,
    table_of,
    twin_spines,
)
from planner.solvers.flow_splitting.explicit import StepParts

if TYPE_CHECKING:
    from ortools.sat.python.cp_model import CpModel

CHOICES = 200_000
"""Most choices of flow and spine in a step."""
Split = dict[int, list[tuple[int, Any]]]
"""For choices with parallel links: (lane, variable) of each."""


@dataclass(frozen=True, eq=False)
class WholeModel:
    """The model and the variables to read the answer from."""

    model: "CpModel"
    scale: Scale
    lots: Lots
    choices: Choices
    counts: list[Any]
    """Variable of each choice: how many flows of the lot take the spine."""
    lanes: tuple[Split, Split]
    """How the counts are dealt to parallel links, upwards and downwards."""
    twins: list[IntArray]
    """Groups of spines that can change places."""


def refuses(instance: FlowSplitting) -> str | None:
    """Say why an instance is not for this method, or return `None`."""
    return assignment.refuses(instance, CHOICES)


def solve(instance: FlowSplitting, run: Run) -> Answer:
    """Return the best plan of whole flows, and what proves it."""
    return solve_whole(instance, run, _search, "CP-SAT", refuses(instance))


def _search(question: Question, run: Run) -> Finding:
    from planner.solvers.engines.cpsat import solve_cpsat

    whole = build_model(question.lots, question.fabric, question.floor)
    if whole is None:
        return Finding()
    add_hint(whole, question.fabric, question.start)
    options: dict[str, Any] = {}
    if question.seconds is not None:
        options["max_time_in_seconds"] = question.seconds

    def on_solution(values: FloatArray, objective: float, bound: float | None) -> None:
        question.on_plan(read_parts(whole, question.fabric, values))

    def to_time(bound: float) -> float:
        return lower(bound * whole.scale.shrink, 4)

    outcome = solve_cpsat(
        whole.model,
        run=run,
        scale=1.0 / whole.scale.unit,
        on_solution=on_solution,
        on_bound=lambda bound: question.on_bound(to_time(bound)),
        options=options,
    )
    stopped_by = outcome.stopped_by
    if stopped_by == "interrupt" and run.stopping() is None and question.seconds is not None:
        stopped_by = "time"
    values = outcome.values
    return Finding(
        parts=None if values is None else read_parts(whole, question.fabric, values),
        bound=None if outcome.bound is None else to_time(outcome.bound),
        stopped_by=stopped_by,
        backends=outcome.backends,
        is_deterministic=run.budget.workers == 1,
    )


def build_model(lots: Lots, fabric: Fabric, floor: float) -> WholeModel | None:
    """Build the model that minimises the time, or `None` where the numbers grow too large.

    `floor` is a time below which nothing is gained: a bound, or the NIC time.
    """
    cp_model = load_cp_model()

    scale = find_scale(lots, fabric)
    if scale is None:
        return None
    ways, model = choices(lots, fabric), cp_model.CpModel()
    counts = assignment_block(model, lots, ways)
    ceiling = int(lots.count @ scale.size) * scale.multiple
    lowest = min(int(floor / scale.unit * (1 + 1e-12) + 1e-9), ceiling)
    time = model.new_int_var(lowest, ceiling, "time")
    lanes = []
    for end, rate, links in (
        (lots.source, fabric.up, scale.up),
        (lots.target, fabric.down, scale.down),
    ):
        split = lane_block(model, lots, ways, counts, rate[end[ways.lot], ways.spine] > 0)
        capacity_block(model, terms(lots, ways, counts, (end, rate), split), scale, links, time)
        lanes.append(split)
    twins = twin_spines(fabric, lots.pinned)
    order_block(model, lots, ways, counts, twins)
    model.minimize(time)
    return WholeModel(model, scale, lots, ways, counts, (lanes[0], lanes[1]), twins)


def assignment_block(model: "CpModel", lots: Lots, ways: Choices) -> list[Any]:
    """Every flow takes one spine: the counts of a lot sum to its flows."""
    counts = [
        model.new_int_var(0, int(lots.count[lot]), f"count[{lot},{spine}]")
        for lot, spine in zip(ways.lot.tolist(), ways.spine.tolist(), strict=True)
    ]
    first = np.searchsorted(ways.lot, np.arange(len(lots) + 1)).tolist()
    for lot, flows in enumerate(lots.count.tolist()):
        model.add(sum(counts[first[lot] : first[lot + 1]]) == flows)
    return counts


def lane_block(
    model: "CpModel", lots: Lots, ways: Choices, counts: list[Any], present: "np.ndarray[Any, Any]"
) -> Split:
    """Where there are parallel links, every flow takes one of them: `present[choice, lane]`."""
    split: Split = {}
    for choice in np.flatnonzero(present.sum(axis=1) > 1).tolist():
        most = int(lots.count[ways.lot[choice]])
        split[choice] = [
            (lane, model.new_int_var(0, most, f"lane[{choice},{lane}]"))
            for lane in np.flatnonzero(present[choice]).tolist()
        ]
        model.add(sum(variable for _, variable in split[choice]) == counts[choice])
    return split


def terms(
    lots: Lots, ways: Choices, counts: list[Any], side: tuple[IntArray, FloatArray], split: Split
) -> dict[tuple[int, int, int], list[tuple[int, Any]]]:
    """Return (lot, variable) of all counts on each link (leaf, spine, lane) of one side."""
    end, rate = side
    leaf, lot = end[ways.lot].tolist(), ways.lot.tolist()
    lone = (rate[end[ways.lot], ways.spine] > 0).argmax(axis=1).tolist()
    found: dict[tuple[int, int, int], list[tuple[int, Any]]] = {}
    for choice, spine in enumerate(ways.spine.tolist()):
        for lane, variable in split.get(choice, [(lone[choice], counts[choice])]):
            found.setdefault((leaf[choice], spine, lane), []).append((lot[choice], variable))
    return found


def capacity_block(
    model: "CpModel",
    loads: dict[tuple[int, int, int], list[tuple[int, Any]]],
    scale: Scale,
    links: IntArray,
    time: Any,
) -> None:
    """No link is busy for longer than `time`."""
    size = scale.size.tolist()
    for link, load in loads.items():
        total = sum(size[lot] * variable for lot, variable in load)
        model.add(total * (scale.multiple // int(links[link])) <= time)


def order_block(
    model: "CpModel", lots: Lots, ways: Choices, counts: list[Any], twins: list[IntArray]
) -> None:
    """Spines that can change places are ordered by how many flows the busiest leaf gives them."""
    mine = lots.source[ways.lot] == busiest_leaf(lots)
    for group in twins:
        sums = [
            sum(counts[choice] for choice in np.flatnonzero(mine & (ways.spine == spine)))
            for spine in group.tolist()
        ]
        for before, after in itertools.pairwise(sums):
            model.add(before >= after)


def busiest_leaf(lots: Lots) -> int:
    """Return the leaf that sends the most flows."""
    return int(np.bincount(lots.source, lots.count).argmax())


def read_parts(whole: WholeModel, fabric: Fabric, values: FloatArray) -> StepParts:
    """Return the parts of a solution, `values` being those of the model's variables."""
    counts = _values(values, whole.counts)
    lanes = []
    sides = ((whole.lots.source, fabric.up), (whole.lots.target, fabric.down))
    for (end, rate), split in zip(sides, whole.lanes, strict=True):
        lone = (rate[end[whole.choices.lot], whole.choices.spine] > 0).argmax(axis=1)
        lane = np.repeat(lone, counts)
        start = np.cumsum(counts) - counts
        for choice, options in split.items():
            numbers = _values(values, [variable for _, variable in options])
            dealt = np.repeat([number for number, _ in options], numbers)
            lane[start[choice] : start[choice] + len(dealt)] = dealt
        lanes.append(lane)
    return parts_of_counts(whole.lots, whole.choices, counts, (lanes[0], lanes[1]))


def add_hint(whole: WholeModel, fabric: Fabric, parts: StepParts) -> None:
    """Offer whole flows as a first solution, twin spines swapped as the model orders them."""
    table = table_of(whole.lots, parts.flow, parts.spine, fabric.spines)
    mine = table[whole.lots.source == busiest_leaf(whole.lots)].sum(axis=0)
    for group in whole.twins:
        table[:, group] = table[:, group[np.argsort(-mine[group], kind="stable")]]
    counts = table[whole.choices.lot, whole.choices.spine].tolist()
    for variable, count in zip(whole.counts, counts, strict=True):
        whole.model.add_hint(variable, count)


def _values(values: FloatArray, variables: list[object]) -> IntArray:
    index = [variable.index for variable in variables]  # type: ignore[attr-defined]
    return np.rint(values[index]).astype(np.int64)
