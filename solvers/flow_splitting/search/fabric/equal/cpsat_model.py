"""CP-SAT model of equal splits on two tiers, minimising the time or the number of subflows.

Flows of one size between the same leaves form a class. Of each class, n(k) flows are split into k
subflows, and x(k, p) of those flows have a subflow on path p:

    sum over k of n(k) = flows of the class,  sum over p of x(k, p) = k n(k),  x(k, p) <= n(k)

A link carries the sum of size / k * x(k, p). Any such counts can be realised: list the subflows
path by path and assign them to the flows cyclically, so that no flow gets a path twice
(McNaughton's wrap-around rule).
"""

import itertools
from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.grouping import rank_by
from planner.models.base.rounding import lower
from planner.models.flow_splitting.network.routes import Routed, Routes
from planner.models.topologies.fabrics.arrays import Fabric
from planner.solvers.engines.cp_model import load_cp_model
from planner.solvers.engines.outcome import Outcome
from planner.solvers.flow_splitting.common.fabric_state import FabricState
from planner.solvers.flow_splitting.common.flow_classes import FlowClasses, group_flows
from planner.solvers.flow_splitting.common.integer_scaling import IntegerScale, find_scale
from planner.solvers.flow_splitting.common.subflows import on_paths

if TYPE_CHECKING:
    from ortools.sat.python.cp_model import CpModel

Path = tuple[int, int, int]
"""Spine, lane upwards, lane downwards."""
MAX_VARIABLES = 12_000
"""Most variables of a model."""
TIME_STAGE_SHARE, SUBFLOW_STAGE_SHARE = 0.7, 0.9
"""Shares of the remaining time for minimising the time, and then the subflows."""
MAX_DETERMINISTIC_TIME = 20.0
"""Deterministic time of CP-SAT for one search where the run has no time limit."""


@dataclass(frozen=True, eq=False)
class SplitOptions:
    """One entry per flow class and possible number of subflows, k."""

    classes: FlowClasses
    paths: list[list[Path]]
    """The paths of each class."""
    flow_class: IntArray
    subflows: IntArray

    def pieces(self) -> FlowClasses:
        """Return a class per entry, holding the subflows if all its flows were split that way."""
        classes, flow_class = self.classes, self.flow_class
        return FlowClasses(
            source=classes.source[flow_class],
            target=classes.target[flow_class],
            size=classes.size[flow_class] / self.subflows,
            count=classes.count[flow_class] * self.subflows,
            flow=np.zeros(0, dtype=np.int64),
        )


def count_columns(classes: FlowClasses, fabric: Fabric) -> int:
    """Return the number of variables of a model of all splits, without listing them."""
    sends, takes = ((rate > 0).sum(axis=2) for rate in (fabric.up, fabric.down))
    paths = (sends[classes.source] * takes[classes.target]).sum(axis=1)
    return int((paths * (paths + 1)).sum())


def split_options(classes: FlowClasses, fabric: Fabric) -> SplitOptions:
    """Return every number of subflows that the flows of each class can have: up to their paths."""
    paths_by_ends: dict[tuple[int, int], list[Path]] = {}
    paths = []
    for ends in zip(classes.source.tolist(), classes.target.tolist(), strict=True):
        if ends not in paths_by_ends:
            paths_by_ends[ends] = _paths(fabric, *ends)
        paths.append(paths_by_ends[ends])
    number = np.array([len(own_paths) for own_paths in paths], dtype=np.int64)
    flow_class = np.repeat(np.arange(len(classes)), number)
    return SplitOptions(classes, paths, flow_class, rank_by(flow_class) + 1)


def _paths(fabric: Fabric, source: int, target: int) -> list[Path]:
    return [
        (spine, int(up), int(down))
        for spine in range(fabric.spines)
        for up in np.flatnonzero(fabric.up[source, spine])
        for down in np.flatnonzero(fabric.down[target, spine])
    ]


@dataclass(frozen=True, eq=False)
class EqualSplitModel:
    """The model and the variables to read the answer from."""

    model: "CpModel"
    scale: IntegerScale
    splits: SplitOptions
    time: Any
    flows: list[Any]
    """n(k), by entry of `splits`."""
    on_path: list[list[Any]]
    """x(k, p), by entry of `splits` and path."""


def build_model(
    splits: SplitOptions, fabric: Fabric, lower_bound: float, cutoff: float
) -> EqualSplitModel | None:
    """Build the model of all plans that take at least `lower_bound` and at most `cutoff`.

    It has no objective yet. `None` where the numbers grow too large.
    """
    cp_model = load_cp_model()

    pieces = splits.pieces()
    scale = find_scale(pieces, fabric)
    if scale is None:
        return None
    model = cp_model.CpModel()
    # Rounding must not cut off the plan that the cutoff comes from.
    high = int(cutoff / scale.unit * (1 + 1e-12) + 1e-9)
    low = min(int(lower_bound / scale.unit * (1 + 1e-12) + 1e-9), high)
    time = model.new_int_var(low, high, "time")
    flows, on_path = _splitting_block(model, splits)
    for end, (side, links) in enumerate(((pieces.source, scale.up), (pieces.target, scale.down))):
        _capacity_block(model, splits, on_path, (side, end), scale, links, time)
    return EqualSplitModel(model, scale, splits, time, flows, on_path)


def _splitting_block(model: "CpModel", splits: SplitOptions) -> tuple[list[Any], list[list[Any]]]:
    """Every flow is split in one way, and its subflows take different paths."""
    flows: list[Any] = []
    on_path: list[list[Any]] = []
    for flow_class, subflows in zip(
        splits.flow_class.tolist(), splits.subflows.tolist(), strict=True
    ):
        class_size = int(splits.classes.count[flow_class])
        split_flows = model.new_int_var(0, class_size, f"cut[{flow_class},{subflows}]")
        taken = [
            model.new_int_var(0, class_size, f"path[{flow_class},{subflows},{p}]")
            for p in splits.paths[flow_class]
        ]
        model.add(sum(taken) == subflows * split_flows)
        if 1 < subflows < len(taken):
            for variable in taken:
                model.add(variable <= split_flows)
        elif subflows > 1:
            for variable in taken:
                model.add(variable == split_flows)
        flows.append(split_flows)
        on_path.append(taken)
    first = np.searchsorted(splits.flow_class, np.arange(len(splits.classes) + 1)).tolist()
    for flow_class, count in enumerate(splits.classes.count.tolist()):
        model.add(sum(flows[first[flow_class] : first[flow_class + 1]]) == count)
    return flows, on_path


def _capacity_block(
    model: "CpModel",
    splits: SplitOptions,
    on_path: list[list[Any]],
    side: tuple[IntArray, int],
    scale: IntegerScale,
    links: IntArray,
    time: Any,
) -> None:
    """No link at one end (0: upwards, 1: downwards) is busy for longer than `time`."""
    leaf, end = side
    loads: dict[tuple[int, int, int], list[Any]] = {}
    rows = zip(leaf.tolist(), splits.flow_class.tolist(), scale.size.tolist(), on_path, strict=True)
    for link_leaf, flow_class, size, taken in rows:
        for (spine, *lanes), variable in zip(splits.paths[flow_class], taken, strict=True):
            loads.setdefault((link_leaf, spine, lanes[end]), []).append(size * variable)
    for link, load in loads.items():
        model.add(sum(load) * (scale.multiple // int(links[link])) <= time)


def subflow_objective(built: EqualSplitModel) -> Any:
    """Return the lexicographic objective: subflows, split flows, most subflows of a flow."""
    splits, model = built.splits, built.model
    subflows, flows = splits.subflows.tolist(), built.flows
    total_flows = int(splits.classes.count.sum())
    max_subflows = int(splits.subflows.max())
    largest = model.new_int_var(1, max_subflows, "most parts")
    for count in range(2, max_subflows + 1):
        same = [flow for flow, k in zip(flows, subflows, strict=True) if k == count]
        is_used = model.new_bool_var(f"used[{count}]")
        model.add(sum(same) <= total_flows * is_used)
        model.add(largest >= count * is_used)
    extra = sum((k - 1) * flow for k, flow in zip(subflows, flows, strict=True))
    split = sum(flow for k, flow in zip(subflows, flows, strict=True) if k > 1)
    return extra * (total_flows + 1) * (max_subflows + 1) + split * (max_subflows + 1) + largest


def read_subflows(built: EqualSplitModel, fabric: Fabric, values: FloatArray) -> Routed:
    """Return the subflows of a solution, `values` being those of the model's variables."""
    splits, classes = built.splits, built.splits.classes
    flow: list[IntArray] = []
    path: list[Path] = []
    size: list[FloatArray] = []
    start = (np.cumsum(classes.count) - classes.count).tolist()
    for entry, (flow_class, subflows) in enumerate(
        zip(splits.flow_class.tolist(), splits.subflows.tolist(), strict=True)
    ):
        number = round(float(values[built.flows[entry].index]))
        taken = [round(float(values[option.index])) for option in built.on_path[entry]]
        if not number:
            continue
        members = classes.flow[start[flow_class] : start[flow_class] + number]
        start[flow_class] += number
        flow.append(members[np.arange(number * subflows) % number])
        path += itertools.chain.from_iterable(
            [option] * times for option, times in zip(splits.paths[flow_class], taken, strict=True)
        )
        size.append(np.full(number * subflows, classes.size[flow_class] / subflows))
    spine, up_lane, down_lane = np.array(path, dtype=np.int64).T
    return on_paths(fabric, np.concatenate(flow), spine, np.concatenate(size), up_lane, down_lane)


def add_hint(built: EqualSplitModel, fabric: Fabric, subflows: Routed) -> None:
    """Hint a solution to the solver."""
    splits, classes = built.splits, built.splits.classes
    class_of = np.zeros(int(classes.flow.max()) + 1, dtype=np.int64)
    class_of[classes.flow] = np.repeat(np.arange(len(classes)), classes.count)
    count = np.bincount(subflows.flow, minlength=len(class_of))
    up_lane, spine, _, down_lane = Routes(fabric).choices(subflows.route)
    keys = zip(
        class_of[subflows.flow].tolist(),
        count[subflows.flow].tolist(),
        zip(spine.tolist(), up_lane.tolist(), down_lane.tolist(), strict=True),
        strict=True,
    )
    taken: dict[tuple[int, int, Path], int] = {}
    for key in keys:
        taken[key] = taken.get(key, 0) + 1
    built.model.clear_hints()
    for entry, (flow_class, k) in enumerate(
        zip(splits.flow_class.tolist(), splits.subflows.tolist(), strict=True)
    ):
        used = [taken.get((flow_class, k, path), 0) for path in splits.paths[flow_class]]
        built.model.add_hint(built.flows[entry], sum(used) // k)
        for variable, times in zip(built.on_path[entry], used, strict=True):
            built.model.add_hint(variable, times)


def minimise_time_by_cpsat(state: FabricState) -> None:
    """Search a small step for its fastest equal splits."""
    built = _build_if_small(state, state.bound)
    if built is None:
        return

    def on_bound(bound: float) -> None:
        # If subflows may differ in size, a plan outside this model may be faster.
        if state.view.splitting == "equal":
            time = lower(bound * built.scale.unit * built.scale.shrink, 4)
            state.submit_solver_bound(time, "CP-SAT")

    built.model.minimize(built.time)
    outcome = _solve(state, built, TIME_STAGE_SHARE, on_bound)
    if outcome.bound is not None:
        on_bound(outcome.bound)


def minimise_subflows_by_cpsat(state: FabricState) -> None:
    """Search a small step for the fewest subflows that keep its present time."""
    if (built := _build_if_small(state, state.time)) is not None:
        built.model.minimize(subflow_objective(built))
        # The objective is lexicographic, so any relative gap would ignore its lower ranks.
        _solve(state, built, SUBFLOW_STAGE_SHARE, None, relative_gap_limit=0.0)


def _build_if_small(state: FabricState, lower_bound: float) -> EqualSplitModel | None:
    classes = group_flows(state.flows)
    if count_columns(classes, state.fabric) > MAX_VARIABLES:
        return None
    return build_model(split_options(classes, state.fabric), state.fabric, lower_bound, state.time)


def _solve(
    state: FabricState,
    built: EqualSplitModel,
    share: float,
    on_bound: Callable[[float], None] | None,
    **options: float,
) -> Outcome:
    """Solve from the incumbent within a `share` of the step's time, submitting every solution."""
    from planner.solvers.engines.cpsat import solve_cpsat

    add_hint(built, state.fabric, state.best)
    if (remaining := state.run.remaining()) is None:
        options["max_deterministic_time"] = MAX_DETERMINISTIC_TIME
    else:
        options["max_time_in_seconds"] = remaining * share * state.time_share

    def on_solution(values: FloatArray, *_: float | None) -> None:
        state.submit_subflows(read_subflows(built, state.fabric, values))

    outcome = solve_cpsat(
        built.model, run=state.run, on_solution=on_solution, on_bound=on_bound, options=options
    )
    state.backends |= outcome.backends
    state.is_deterministic &= state.run.budget.workers == 1
    return outcome
