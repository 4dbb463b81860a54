"""Parses a plan from its table, which a user may have edited.

`table.positions(column, names)` converts each cell of a column to its index among the names.

The columns determine the kind of plan. On a graph, `path` gives a plan of paths, and otherwise the
rows are amounts per source and link. On a fabric:

- `from leaf` gives an aggregated plan, with amounts per pair of leaves and spine;
- `path` gives a tiered plan, for a fat-tree or planes;
- any other table gives an explicit plan, with one spine per subflow.

With `queue pairs`, or with `ECMP` in place of a spine, the last two leave flows to hashing.

`uplink` and `downlink` choose the lane: one of the parallel links, or the plane. `core uplink` and
`core downlink` choose among the parallel links of a core switch.
"""

import re
from collections import defaultdict
from itertools import pairwise

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.edited_table import EditedTable, only_a_summary
from planner.models.flow_splitting.evaluation.labels import Labels
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.routes import Routes
from planner.models.flow_splitting.network.traffic import Flows
from planner.models.flow_splitting.plan import (
    ECMP_NAME,
    LEFT_TO_ECMP,
    MAX_QUEUE_PAIRS,
    AggregatedArcsPlan,
    AggregatedPlan,
    ExplicitPathsPlan,
    ExplicitPlan,
    FlowPlan,
    PathsByStepPlan,
    TieredPlan,
)
from planner.models.flow_splitting.reporting.metrics import size_unit
from planner.models.flow_splitting.reporting.table import table as table_of
from planner.models.topologies.fabrics.arrays import ArcNetwork, Fabric

_PLANE, _POD = re.compile(r"^plane\d+/"), re.compile(r"^pod\d+/")
_CORE = re.compile(r"/core(\d{1,9})$")


def from_table(instance: FlowSplitting, table: EditedTable) -> FlowPlan:
    """Return the plan of a table, inferring its kind from the columns.

    `from` and `to` are ignored, as they follow from `flow`. A plan that was stored as a routing
    rule comes back with one row per subflow.
    """
    view = instance.view
    labels = Labels(instance)  # Its `ends` are the names of the leaves, or of a graph's nodes.
    size = table.numbers("size", size_unit(instance))
    step_labels = [step.label for step in view.steps]
    step = np.zeros(len(table), dtype=np.int64)
    if len(view.steps) > 1:
        step = table.positions("step", step_labels)
    if view.network is not None:  # The topology is a graph, not a fabric.
        return _on_graph(instance, view.network, table, labels, step)

    # Planes are parallel copies of the fabric, and striped flows use all of them equally. On two
    # tiers, their table therefore has spines and no paths.
    has_two_tiers = instance.topology.kind == "leaf_spine"
    if view.is_striped and has_two_tiers and "path" in table and len(table):
        fix = "Solve again, or set `planes.striped: false` to score these paths."
        raise table.error(0, "path", "the table chooses ports, but flows are striped", fix)

    if "from leaf" in table:
        amounts = {
            "step": step,
            "source": table.positions("from leaf", labels.ends),
            "target": table.positions("to leaf", labels.ends),
            "spine": table.positions("spine", labels.spines),
        }
        return AggregatedPlan.model_validate(_merge_duplicates(amounts, size))

    subflows = {"step": step, "flow": _flow_indices(instance, table, step)}
    for field, column in (("up_lane", "uplink"), ("down_lane", "downlink")):
        if column in table:
            subflows[field] = table.integers(column)

    kind: type[ExplicitPlan | TieredPlan] = ExplicitPlan
    if "path" in table:
        kind = TieredPlan
        assert view.fabric is not None
        subflows["spine"], core_switch = _switches(instance, table, labels)
        lanes = (_core_lanes(table, name, view.fabric) for name in ("core uplink", "core downlink"))
        subflows["core"] = Routes(view.fabric).core_number(core_switch, *lanes)
        # The paths are checked before rows are merged, while each subflow still matches its row.
        _check_paths(instance, table, TieredPlan.model_validate({**subflows, "size": size}))
    elif "queue pairs" in table or (view.may_hash and ECMP_NAME in table.texts("spine")):
        # `LEFT_TO_ECMP` is -1, so the shift maps the first name to it and the spines to 0, 1, ...
        subflows["spine"] = table.positions("spine", [ECMP_NAME, *labels.spines]) + LEFT_TO_ECMP
    else:
        subflows["spine"] = table.positions("spine", labels.spines)

    hashed_rows = np.flatnonzero(subflows["spine"] == LEFT_TO_ECMP)
    if "queue pairs" in table or len(hashed_rows):
        queue_pairs = _queue_pairs(table, hashed_rows)
        return kind.model_validate({**subflows, "size": size, "queue_pairs": queue_pairs})
    return kind.model_validate(_merge_duplicates(subflows, size))


def _queue_pairs(table: EditedTable, hashed_rows: IntArray) -> int:
    """Return the queue pairs per connection, which NCCL sets for a whole job."""
    if "queue pairs" not in table:
        column = "path" if "path" in table else "spine"
        fix = "Add the column, with 16 in every row."
        raise table.error(int(hashed_rows[0]), column, "a hashed flow needs `queue pairs`", fix)

    counts = table.integers("queue pairs").tolist()
    for row, count in enumerate(counts):
        if count != counts[0] or not 1 <= count <= MAX_QUEUE_PAIRS:
            fix = f"Write the same number from 1 to {MAX_QUEUE_PAIRS} in every row."
            raise table.error(row, "queue pairs", f"this flow cannot have {count}", fix)
    return int(max(counts, default=0))


def _merge_duplicates(
    columns: dict[str, IntArray], size: FloatArray
) -> dict[str, IntArray | FloatArray]:
    """Return the columns with `size`; rows that an edit has put on one path become one row."""
    rows = np.column_stack(list(columns.values()))
    _, first, group = np.unique(rows, axis=0, return_index=True, return_inverse=True)
    total = np.bincount(group.ravel(), weights=size, minlength=len(first))

    # `unique` sorts the rows, so restore the order in which they first appear.
    order = np.argsort(first)
    merged = {name: column[first[order]] for name, column in columns.items()}
    return {**merged, "size": total[order]}


def _flow_indices(instance: FlowSplitting, table: EditedTable, step: IntArray) -> IntArray:
    """Return the number of each row's flow within its step."""
    steps = instance.view.steps
    traffic = steps[0].traffic
    if isinstance(traffic, Flows) and traffic.names is not None:  # The flows go by name.
        return table.positions("flow", traffic.names)

    flow = table.integers("flow")
    flows_per_step = np.array([len(each_step.traffic) for each_step in steps])
    count = flows_per_step[step]  # For each row, the number of flows in its step.
    unknown = np.flatnonzero((flow < 0) | (flow >= count))
    if len(unknown):
        row = int(unknown[0])
        fix = f"Write a number from 0 to {count[row] - 1}."
        raise table.error(row, "flow", f"there is no flow {flow[row]}", fix)
    return flow


def _hops(table: EditedTable) -> list[list[str]]:
    """Return the switch names of each row's path, which is written as `leaf0 > spine1 > leaf2`."""
    return [[hop.strip() for hop in path.split(" > ")] for path in table.texts("path")]


def _switches(
    instance: FlowSplitting, table: EditedTable, labels: Labels
) -> tuple[IntArray, IntArray]:
    """Return the spine and the core of each path; 0 for a tier that it does not reach."""
    spine = np.zeros(len(table), dtype=np.int64)
    core = np.zeros(len(table), dtype=np.int64)
    real_names = getattr(instance.topology, "real_names", {})
    position_of = {name: position for position, name in real_names.items()}
    for row, names in enumerate(_hops(table)):
        in_plane = [_PLANE.sub("", name) for name in names]
        hops = [position_of.get(name, name) for name in in_plane]

        # The spine is the second switch. An unknown name gives 0, which `_check_paths` refuses.
        if hops[1:-1] == [ECMP_NAME]:
            spine[row] = LEFT_TO_ECMP
        elif len(hops) > 1:
            spine_name = _POD.sub("", hops[1])
            spine[row] = labels.spines.find(spine_name) or 0

        # A core switch can only be the middle one.
        match = _CORE.search(hops[len(hops) // 2])
        if match:
            core[row] = int(match[1])
    return spine, core


def _core_lanes(table: EditedTable, column: str, fabric: Fabric) -> IntArray:
    """Return a column of lanes, which a table has only if the core has parallel links."""
    if fabric.core_lanes == 1:
        return np.zeros(len(table), dtype=np.int64)

    lanes = table.integers(column)
    for row in np.flatnonzero((lanes < 0) | (lanes >= fabric.core_lanes)).tolist():
        fix = f"Write a number from 0 to {fabric.core_lanes - 1}."
        raise table.error(row, column, f"there is no parallel link {lanes[row]}", fix)
    return lanes


def _check_paths(instance: FlowSplitting, table: EditedTable, plan: TieredPlan) -> None:
    """Refuse a written path that differs from the one which the parsed `plan` would print."""
    fix = "Name the same spine on the way up and down; `uplink` and `downlink` choose the plane."
    try:
        paths = next(column for column in table_of(instance, plan).columns if column.name == "path")
    except (IndexError, ValueError):
        raise table.error(
            0, "path", "a path names a core switch or parallel link that does not exist", fix
        ) from None

    for row, (hops, path) in enumerate(zip(_hops(table), paths.values, strict=True)):
        if " > ".join(hops) != path:
            raise table.error(
                row, "path", f"this is not a valid path for the flow; an example is `{path}`", fix
            )


def _on_graph(
    instance: FlowSplitting, network: ArcNetwork, table: EditedTable, labels: Labels, step: IntArray
) -> ExplicitPathsPlan | AggregatedArcsPlan:
    """Return a plan in path form if the table has a `path` column, else in arc form."""
    arcs_between = defaultdict(list)
    for arc, (tail, head) in enumerate(zip(network.tail, network.head, strict=True)):
        arcs_between[labels.ends[int(tail)], labels.ends[int(head)]].append(arc)

    def arc_of(row: int, column: str, ends: tuple[str, str]) -> int:
        arcs = arcs_between.get(ends, [])
        if len(arcs) > 1:
            raise only_a_summary(f"parallel links join `{ends[0]}` and `{ends[1]}`")
        if not arcs:
            message = f"no link leads from `{ends[0]}` to `{ends[1]}`"
            raise table.error(row, column, message, "Follow links of the topology that are up.")
        return arcs[0]

    size = table.numbers("size", size_unit(instance))
    if "path" not in table:
        links = zip(table.texts("link from"), table.texts("link to"), strict=True)
        return AggregatedArcsPlan(
            # So that no path leads through a host, it may be divided into a sending and a receiving
            # node of the same name. The receiving nodes come last, so removing repeated names keeps
            # the numbers of the senders.
            source=table.positions("source", list(dict.fromkeys(labels.ends))),
            arc=np.array([arc_of(row, "link to", ends) for row, ends in enumerate(links)]),
            size=size,
        )

    paths = []
    for row, hops in enumerate(_hops(table)):
        paths.append([arc_of(row, "path", ends) for ends in pairwise(hops)])

    # The arcs of all paths are stored in one list, in which path i begins at `path_start[i]`.
    subflows = ExplicitPathsPlan(
        flow=_flow_indices(instance, table, step),
        size=size,
        path_start=np.cumsum([0, *map(len, paths)]),
        arcs=np.array([arc for path in paths for arc in path]),
    )
    if len(instance.view.steps) == 1:
        return subflows
    return PathsByStepPlan(
        step=step, flow=subflows.flow, size=size, path_start=subflows.path_start, arcs=subflows.arcs
    )
