"""Decomposition of a project with maximum time lags into cycle structures.

The lag graph has an arc (i, j, w) for each constraint S_j - S_i >= w on the starts. A maximum lag
is a backward arc, and so closes a cycle. A *cycle structure* is a strongly connected component of
this graph. A project is feasible if and only if each cycle structure is feasible by itself, because
they can run one after another (Bartusch, Moehring, Radermacher 1988; Neumann, Zhan 1995).

`strong_components` finds them, and `join` combines their schedules into one for the project.
"""

from collections.abc import Iterable, Iterator
from dataclasses import replace

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.rcpsp.lags import tails
from planner.models.rcpsp.view import View
from planner.solvers.rcpsp.generation import Profile, mirrored, network


def strong_components(view: View) -> list[IntArray]:
    """Return the activities of each component, including single ones, in topological order.

    Subject to that order, components with a long path to the end of the project come first.
    """
    # Kosaraju's algorithm takes less time than importing SciPy's. It yields a topological order.
    successors = network(view).outgoing
    postorder = []
    for tree in _depth_first_trees(successors, range(view.activities)):
        postorder += tree
    predecessors = mirrored(view).outgoing
    components = list(_depth_first_trees(predecessors, reversed(postorder)))

    # Make each component at least as urgent as its successors, so the stable sort keeps it first.
    urgency = tails(view).length.copy()
    for members in reversed(components):
        following = [successor for member in members for successor in successors[member]]
        urgency[members] = urgency[members + following].max()
    components.sort(key=lambda members: -urgency[members[0]])
    return [np.sort(members) for members in components]


def _depth_first_trees(neighbours: list[list[int]], roots: Iterable[int]) -> Iterator[list[int]]:
    """Yield the nodes of each tree of a depth-first search, in postorder."""
    unvisited = {node: iter(adjacent) for node, adjacent in enumerate(neighbours)}
    for root in roots:
        if root not in unvisited:
            continue

        tree = []
        path = [(root, unvisited.pop(root))]
        while path:
            node, untried_neighbours = path[-1]
            neighbour = next(untried_neighbours, None)
            if neighbour is None:
                tree.append(node)
                path.pop()
            elif neighbour in unvisited:
                path.append((neighbour, unvisited.pop(neighbour)))
        yield tree


def join(view: View, components: list[IntArray], local_start: IntArray) -> IntArray:
    """Return starts (n,) in which each component, moved as a rigid block, is as early as it fits.

    `components` are those of `strong_components`. `local_start` (n,) has each activity's start in a
    schedule of its component alone.
    """
    profile = Profile(view.capacity)
    start = local_start.copy()
    incoming = network(view).incoming
    for members in components:
        # The least shift keeps all starts non-negative, and meets the lags from earlier components.
        member_set = set(members.tolist())
        shift = int(-local_start[members].min())
        for target in member_set:
            for source, weight in incoming[target]:
                if source not in member_set:
                    shift = max(shift, int(start[source] + weight - local_start[target]))

        # The block's resource usage is a step function, whose last step is zero and is dropped.
        block = replace(view, arcs=view.arcs[:0]).restricted_to(members)
        times, usage = block.usage(local_start[members])
        steps = list(zip(times.tolist(), np.diff(times).tolist(), usage, strict=False))

        # Delay the block until all its steps fit at the same shift.
        previous_shift = None
        while shift != previous_shift:
            previous_shift = shift
            for time, length, demand in steps:
                shift = profile.earliest(time + shift, length, demand) - time

        for time, length, demand in steps:
            profile.book(time + shift, length, demand)
        start[members] += shift
    return start
