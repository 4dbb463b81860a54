"""Divides groups of flows among their routes in given proportions, and splits few of the flows."""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.grouping import sum_by
from planner.models.flow_splitting.network.routes import Routed, Routes
from planner.solvers.flow_splitting.common.heuristics.construction import merge_subflows
from planner.solvers.flow_splitting.common.heuristics.mcnaughton import wrap_around


def divide_by_weight(routes: Routes, group: IntArray, weight: FloatArray) -> Routed:
    """Return the subflows that divide each group in proportion to weight[group, route].

    `group` has an entry for each of `routes.flows_to_route`. The flows of a group are laid end to
    end, and are cut where the amount of a route ends (McNaughton's wrap-around rule).
    """
    flow = routes.flows_to_route
    size = routes.flows.size[flow]
    group_size = sum_by(group, size, len(weight))
    amount = group_size[:, None] * weight / weight.sum(axis=1, keepdims=True)
    group_of_path, route = np.nonzero(amount)

    by_group = np.argsort(group, kind="stable")
    position, path, subflow_size = wrap_around(
        item_group=group[by_group],
        item_size=size[by_group],
        bin_group=group_of_path,
        bin_capacity=amount[group_of_path, route],
    )
    return merge_subflows(Routed(flow[by_group[position]], route[path], subflow_size))
