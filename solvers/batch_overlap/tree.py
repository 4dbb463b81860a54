"""Branch and bound for the cyclic job shop: finds a schedule of a given period, or refutes it.

A *task* is one operation of one part of the batch, and repeats once per period. An arc a -> b of
*height* h says that a ends before the run of b that is h periods later:

    start[b] >= start[a] + time[a] - h * period

Two tasks that share a resource need an arc in each direction, with heights that add up to 1. The
search chooses these heights depth first. A node of its tree is the matrix of longest paths under
the arcs chosen so far, so that paths[a, b] <= start[b] - start[a]. A node branches on a triple
(a, b, h): the run of b that is h periods later comes either before a, or after it. A branch is
infeasible if its arc closes a cycle of positive length. If all are, the triples prove that there is
no schedule.

Times are integers, with `TICKS` ticks per period, so all arithmetic is exact.
"""

from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.batch_overlap.layer import TICKS, Layer
from planner.solvers.batch_overlap import SECONDS_PER_CASE
from planner.solvers.contract import Run

STEPS_PER_CLOCK_CHECK = 256


@dataclass(frozen=True, slots=True)
class Verdict:
    """A schedule, or a proof that there is none; neither if the steps or the time ran out."""

    start: FloatArray | None = None
    """[tasks]: the start of each task, in periods."""
    cases: IntArray | None = None
    """[nodes, 3]: the triple (a, b, h) of each node, in depth-first order."""


def decide_period(layer: Layer, period: float, max_steps: int, run: Run) -> Verdict:
    """Search for a schedule of this period in at most `max_steps` nodes, each in O(tasks^2)."""
    ticks, root_paths = layer.longest_paths(period)

    # Arrays over the ordered pairs (a, b) of tasks that share a resource.
    a, b = layer.competing_pairs()
    index_in_paths = a * len(ticks) + b
    reverse_pair = np.lexsort((a, b))  # The position of (b, a).
    ticks_a = ticks[a]
    ticks_b = ticks[b]

    dead_ends = np.ones(len(ticks))  # By task; they start at one because they serve as weights.
    open_nodes = [root_paths]
    cases = np.empty((max_steps, 3), np.int64)

    for step in range(max_steps):
        # Every node lengthens the proof, whose verification must also fit in the time limit.
        run.reserve += SECONDS_PER_CASE
        if step % STEPS_PER_CLOCK_CHECK == 0 and run.stopping():
            break

        # `height` is the smallest h for which b, h periods later, cannot end before a starts. So
        # the arc a -> b of this height is implied. It would lengthen the path by `lengthening`.
        paths = open_nodes.pop()
        lag = paths.take(index_in_paths)
        height = np.floor((-ticks_b - lag) / TICKS) + 1
        lengthening = ticks_a - height * TICKS - lag

        # The pair's final height lies between 1 - height(b, a) and height(a, b).
        heights_left = height + height[reverse_pair]

        tightest_pair = heights_left.argmin()
        most_lengthened_pair = lengthening.argmax()
        if heights_left[tightest_pair] < 1:
            # A dead end: both branches on this pair close a positive cycle.
            pair = tightest_pair
            dead_ends[[a[pair], b[pair]]] += 1
        elif lengthening[most_lengthened_pair] > 0:
            # Propagation: of the two branches on this pair, only the implied arc is feasible.
            pair = most_lengthened_pair
        elif heights_left.max() == 1:
            # All pairs are ordered, so the longest paths from task 0 are feasible start times.
            return Verdict(start=paths[0] / TICKS)
        else:
            # Branch on an undecided pair of long tasks that have often led to dead ends, in the
            # direction with more slack. Lowering the height makes both branches a restriction.
            weight = np.minimum(ticks_a, ticks_b) * (dead_ends[a] + dead_ends[b])
            pair = np.where(heights_left > 1, weight, -1).argmax()
            if lengthening[reverse_pair[pair]] < lengthening[pair]:
                pair = reverse_pair[pair]
            height[pair] -= 1

        task_a, task_b, offset = a[pair], b[pair], height[pair]
        cases[step] = task_a, task_b, offset

        # Keep each branch whose arc closes no positive cycle. The last one is explored first.
        b_before_a = (task_b, task_a, ticks[task_b] + offset * TICKS)
        a_before_b = (task_a, task_b, ticks[task_a] - offset * TICKS)
        for tail, head, length in (b_before_a, a_before_b):
            if length + paths[head, tail] <= 0:
                paths_via_arc = paths[:, tail, None] + length + paths[head]
                open_nodes.append(np.maximum(paths, paths_via_arc))

        if not open_nodes:
            return Verdict(cases=cases[: step + 1].copy())

    return Verdict()
