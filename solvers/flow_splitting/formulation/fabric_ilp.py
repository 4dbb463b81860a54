"""The ILP of unsplittable flows in one step on two tiers, in PuLP.

Sets
    f   classes of N[f] identical flows of size D[f]; in `planner.formulate`, N[f] = 1
    k   spines with working links to both leaves of a class
    l   lanes: the parallel links between a leaf and a spine
    e   the lanes of all leaves and spines, up and down, of rate c[e]

Variables
    share[f, k] in 0..N[f]                 the flows of class f on spine k
    up[f, k, l], down[f, k, l] in 0..N[f]  those on lane l; with one lane, share[f, k] itself
    step_time >= 1                         in units of a lower bound R

Objective
    minimise step_time

Constraints, numbered as in `program.py`; (2) and (3) hold likewise for `down`
    (1) assignment   sum over k of share[f, k] = N[f]                                  for each f
    (2) capacity     sum over f on e of D[f] up[f, k, l] / (c[e] R) <= step_time       for each e
    (3) lanes        sum over l of up[f, k, l] = share[f, k]                           for each f, k
"""

from dataclasses import dataclass
from typing import Any, NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.topologies.fabrics.arrays import Fabric
from planner.solvers.flow_splitting.common.flow_classes import (
    FlowClasses,
    SpineChoices,
    spine_choices,
)

Variables = dict[tuple[int, ...], Any]


@dataclass(frozen=True, eq=False, slots=True)
class FabricIlp:
    """The program of one step, with its data, variables and capacity rows."""

    problem: Any
    classes: FlowClasses
    """By class: its `source` and `target` leaf, its `size` D[f] and its `count` N[f]."""
    fabric: Fabric
    choices: SpineChoices
    """The pairs (class f, spine k) with working links to both leaves."""
    reference: float
    """The lower bound R on the step's duration."""
    time: Any
    """The variable step_time, in units of R."""
    shares: Variables
    """By (class, spine), in the order of `choices`."""
    lanes: list[Variables]
    """Upwards and downwards, by (class, spine, lane)."""
    capacity: list[Variables]
    """The rows of uplinks and downlinks, by (leaf, spine, lane)."""


class _Side(NamedTuple):
    """The uplinks or the downlinks."""

    name: str
    leaf: IntArray
    """By class: its source leaf for the uplinks, or its target leaf for the downlinks."""
    rate: FloatArray
    """Rate[leaf, spine, lane]; 0 where a link is absent or down."""


def build_fabric_ilp(
    classes: FlowClasses, fabric: Fabric, reference: float, problem: Any = None
) -> FabricIlp:
    """Build the program in `problem`, or a new one; `reference` is a lower bound on its time."""
    from planner.solvers.engines.pulp_model import Problem

    if problem is None:
        problem = Problem("whole_flows")
    choices = spine_choices(classes, fabric)
    time = problem.add_variable("time", lowBound=1.0)
    shares = _share_variables(problem, classes, choices)
    problem.setObjective(time)

    add_assignment(problem, classes, shares)

    lanes = []
    capacity = []
    for side in _Side("up", classes.source, fabric.up), _Side("down", classes.target, fabric.down):
        on_lane = add_lanes(problem, classes, shares, side)
        lanes.append(on_lane)
        capacity.append(add_capacity(problem, classes.size / reference, on_lane, side, time))
    return FabricIlp(problem, classes, fabric, choices, reference, time, shares, lanes, capacity)


def add_assignment(problem: Any, classes: FlowClasses, shares: Variables) -> None:
    """(1) Every flow takes one spine: the shares of a class sum to its flows."""
    from pulp import lpSum

    by_class: dict[int, list[Any]] = {}
    for (flow_class, _), share in shares.items():
        by_class.setdefault(flow_class, []).append(share)

    for flow_class, class_shares in by_class.items():
        flows = int(classes.count[flow_class])
        problem += lpSum(class_shares) == flows, f"assignment_{flow_class}"


def add_capacity(
    problem: Any, sizes: FloatArray, lanes: Variables, side: _Side, time: Any
) -> Variables:
    """(2) No link is busy for longer than `time`; return the rows. `sizes` are D[f] / R."""
    from pulp import lpSum

    loads: dict[tuple[int, int, int], list[Any]] = {}
    for (flow_class, spine, lane), variable in lanes.items():
        link = int(side.leaf[flow_class]), spine, lane
        loads.setdefault(link, []).append(float(sizes[flow_class] / side.rate[link]) * variable)

    rows: Variables = {}
    for (leaf, spine, lane), load in loads.items():
        name = f"capacity_{side.name}_{leaf}_{spine}_{lane}"
        rows[leaf, spine, lane] = problem.addConstraint(lpSum(load) <= time, name)
    return rows


def add_lanes(problem: Any, classes: FlowClasses, shares: Variables, side: _Side) -> Variables:
    """(3) Every flow takes one of the parallel links; return variables by (class, spine, lane)."""
    from pulp import lpSum

    lanes: Variables = {}
    for (flow_class, spine), share in shares.items():
        working = np.flatnonzero(side.rate[side.leaf[flow_class], spine]).tolist()
        if len(working) == 1:
            lanes[flow_class, spine, working[0]] = share
            continue

        name = f"{side.name}_{flow_class}_{spine}"
        flows = int(classes.count[flow_class])
        for lane in working:
            variable = problem.add_variable(f"{name}_{lane}", 0, flows, cat="Integer")
            lanes[flow_class, spine, lane] = variable
        total = lpSum(lanes[flow_class, spine, lane] for lane in working)
        problem += total == share, f"lanes_{name}"
    return lanes


def _share_variables(problem: Any, classes: FlowClasses, choices: SpineChoices) -> Variables:
    pairs = zip(choices.flow_class.tolist(), choices.spine.tolist(), strict=True)
    return {
        (flow_class, spine): problem.add_variable(
            f"n_{flow_class}_{spine}", 0, int(classes.count[flow_class]), cat="Integer"
        )
        for flow_class, spine in pairs
    }
