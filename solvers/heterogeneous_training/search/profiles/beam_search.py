"""Beam search for fast plans in a stage graph, from the last pipeline stage to the first.

A pipeline suffix is ranked by an estimate of the iteration time: the round trip of one micro-batch,
a period for each further one, and the exposed gradient sync and update (the tail). The period of
1F1B is the largest mean time of any run of consecutive stages, with its boundaries counted both
ways. The estimate is no bound, so several suffixes are kept per node.
"""

from collections.abc import Callable

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.heterogeneous_training.proofs.profiles.contiguous.path_bounds import ROUND_TRIP
from planner.models.heterogeneous_training.proofs.profiles.contiguous.stage_graph import (
    StageGraph,
    label,
)

_PER_STATE, _WIDTH, _PLANS = 6, 1_500, 256
"""Suffixes kept per node and per stage, and plans returned."""


def beam_search(
    graph: StageGraph, tick: Callable[[], None], *, is_closed_form: bool = False
) -> tuple[IntArray, FloatArray]:
    """Return complete plans as a trail of the graph, and their estimated times, the best first.

    A trail has the shape (2, stages, plans): the row of each stage among its candidates, and the
    arc to the next stage. `extra` counts a stage's additional warm-up micro-batches.
    The closed form knows only the slowest stage and the longest synchronisation.
    """
    tables, chunks = graph.tables, graph.config.interleave
    trail, labels = np.zeros((2, 0, 1), np.int64), np.zeros((7, 1))
    for stage in reversed(range(graph.config.stages)):
        tick()
        parent, head = graph.extensions(trail)
        candidates, boundaries = graph.stages[stage], graph.boundaries[stage]
        rows, arcs = head
        work, busy, delay = candidates.work[rows], boundaries.busy[arcs], boundaries.delay[arcs]
        trip, period, tail, run_time, run_length, next_work, next_extra = labels[:, parent]
        transfer, extra = busy + delay, candidates.extra_warmup[rows]
        if tables.view.sailor_fits:
            work, transfer = work + busy, delay / 2
            period = np.maximum(period, next_work + delay)
        elif not is_closed_form and tables.view.blocks_sends(chunks):
            # Each of the two stages waits for the exchange.
            tail = tail - (candidates.lead[rows] - candidates.lead_forward[rows] + transfer)
            period = np.maximum(period, next_work + transfer)
            work, transfer = work + transfer, transfer / 2
        elif not is_closed_form:
            tail = tail - (candidates.lead[rows] - candidates.lead_forward[rows] + transfer)
            period = np.maximum(period, busy * chunks)
            if chunks == 1:
                # The slowest run from this stage is taken to go on with the next one's, or to end.
                slack = 1 + extra - next_extra
                extended_mean = (run_time + work + 2 * transfer) / (run_length + slack)
                extends_run = extended_mean > (next_work + work + 2 * transfer) / (1 + slack)
                run_time = np.where(extends_run, run_time, next_work) + work + 2 * transfer
                run_length = np.where(extends_run, run_length, 1) + slack
                period = np.maximum(period, run_time / run_length)
        trip, period = trip + work / chunks + 2 * transfer, np.maximum(period, work)
        tail = np.maximum(tail, candidates.sync[rows] + candidates.update[rows])
        estimate = (
            graph.prefix[stage][ROUND_TRIP, rows]
            + trip
            + (tables.batches - 1 / chunks) * period
            + tail
        )
        if stage:
            state = (
                label(candidates.state[rows], candidates.start[rows])
                * (tables.max_extra_warmup + 1)
                + extra
            )
            order = np.lexsort((estimate, state))
            rank = np.arange(len(order)) - state[order].searchsorted(state[order])
            order, rank = order[rank < _PER_STATE], rank[rank < _PER_STATE]
            keep = order[np.lexsort((estimate[order], rank))[:_WIDTH]]
        else:
            keep = np.argsort(estimate, kind="stable")[
                : _PLANS // (16 if tables.max_extra_warmup else 1)
            ]
        labels = np.array([trip, period, tail, run_time, run_length, work, extra])[:, keep]
        trail = np.concatenate([head[:, None, keep], trail[:, :, parent[keep]]], axis=1)
    return trail, estimate[keep]
