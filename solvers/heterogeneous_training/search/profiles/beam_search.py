"""Beam search for fast plans in a stage graph, from the last pipeline stage to the first.

A `StageGraph` lists the *candidates* of each stage (GPUs and a range of layers) and the boundaries
that can join them. The search repeatedly prepends a candidate to each pipeline *suffix*, and ranks
the longer suffixes by an estimate of the iteration time for m micro-batches and v chunks per stage:

    round trip of one micro-batch  +  (m - 1 / v) period  +  tail

The round trip goes through one chunk of each stage, which is 1 / v of a micro-batch's work there.
The other m - 1 / v micro-batches each add a *period*, the time per micro-batch in the steady state.

The period is at least the time of the slowest stage, and slow transfers can lengthen it further. A
*run* is a range of consecutive stages. Under 1F1B, a run of k stages holds only k micro-batches at
once (more with extra warm-up), and each stays for a round trip through the run. So, for every run,

    period >= round trip through the run / micro-batches in flight in the run.

The *tail* is the gradient synchronisation and update that remain after the last backward pass. For
the stages before the suffix, the estimate uses the least round trip that the graph allows.

The estimate is not a bound, so several suffixes are kept per *node*: the GPUs, first layer and
extra warm-up of the front stage. Extra warm-up is the number of forward passes, beyond those of
standard 1F1B, that a stage makes before its first backward pass.
"""

from collections.abc import Callable
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.heterogeneous_training.proofs.profiles.contiguous.path_bounds import ROUND_TRIP
from planner.models.heterogeneous_training.proofs.profiles.contiguous.stage_graph import (
    StageGraph,
    label,
)

# All of these are tuning values.
_SUFFIXES_PER_NODE = 6
_BEAM_WIDTH = 1_500
_MAX_PLANS = 256
_MAX_PLANS_WITH_EXTRA_WARMUP = 16


class _SuffixTimes(NamedTuple):
    """The terms of the estimate, with one entry per suffix. Times are in seconds."""

    round_trip: FloatArray
    period: FloatArray
    tail: FloatArray
    run_time: FloatArray
    """The round trip through the slowest run of stages that begins at the front stage."""
    run_in_flight: FloatArray
    """The micro-batches that can be in that run at once."""
    front_work: FloatArray
    """The time for which one micro-batch occupies the front stage."""
    front_extra_warmup: FloatArray


def beam_search(
    graph: StageGraph, tick: Callable[[], None], *, is_closed_form: bool = False
) -> tuple[IntArray, FloatArray]:
    """Return complete plans and their estimated times, the best first.

    Parameters
    ----------
    tick
        Called once per stage; it may raise an exception to stop the search.
    is_closed_form
        Whether to use the usual closed form instead, whose period is the slowest stage and whose
        tail is the longest synchronisation.

    Returns
    -------
    trail
        The plans as `[2, stage, plan]`: the index of each stage's candidate, and of the boundary
        that follows it.
    estimates
        The seconds of each plan.
    """
    tables = graph.tables
    periods = tables.batches - 1 / graph.config.interleave

    # Begin with a single empty suffix. `beam` has one row per field of `_SuffixTimes`.
    trail = np.zeros((2, 0, 1), np.int64)
    beam = np.zeros((len(_SuffixTimes._fields), 1))
    for stage in reversed(range(graph.config.stages)):
        tick()

        # One entry per longer suffix: the suffix that it extends, the candidate at its front, and
        # the boundary between the two.
        parents, fronts = graph.extensions(trail)
        rows, arcs = fronts
        later = _SuffixTimes._make(beam[:, parents])
        times = _prepend_stage(graph, stage, rows, arcs, later, is_closed_form)

        # `graph.prefix` has the shortest critical paths of any stages before each candidate.
        earlier_round_trip = graph.prefix[stage][ROUND_TRIP, rows]
        estimates = earlier_round_trip + times.round_trip + periods * times.period + times.tail

        if stage > 0:
            keep = _best_per_node(graph, stage, rows, estimates)
        else:
            max_plans = _MAX_PLANS_WITH_EXTRA_WARMUP if tables.max_extra_warmup else _MAX_PLANS
            keep = np.argsort(estimates, kind="stable")[:max_plans]

        beam = np.array(times)[:, keep]
        front_stages = fronts[:, None, keep]  # [2, 1, kept suffix]
        later_stages = trail[:, :, parents[keep]]  # [2, later stage, kept suffix]
        trail = np.concatenate([front_stages, later_stages], axis=1)
    return trail, estimates[keep]


def _prepend_stage(
    graph: StageGraph,
    stage: int,
    rows: IntArray,
    arcs: IntArray,
    later: _SuffixTimes,
    is_closed_form: bool,
) -> _SuffixTimes:
    """Return the times of the suffixes: candidate `rows[i]`, boundary `arcs[i]`, `later[i]`."""
    view = graph.tables.view
    chunks = graph.config.interleave
    candidates = graph.stages[stage]
    work = candidates.work[rows]  # Both passes of one micro-batch, through all chunks.
    extra_warmup = candidates.extra_warmup[rows].astype(float)

    # A transfer occupies its link for `busy`, and arrives after a further `delay`.
    busy = graph.boundaries[stage].busy[arcs]
    delay = graph.boundaries[stage].delay[arcs]
    transfer = busy + delay

    # The boundary adds `one_way` to the round trip in each direction. That is the whole transfer,
    # unless one of the cases below counts a part of it in `work`.
    one_way = transfer

    period, tail = later.period, later.tail
    run_time, run_in_flight = later.run_time, later.run_in_flight
    if view.sailor_fits:
        # The instance uses the network model of the planner Sailor, which charges `busy` to this
        # stage and `delay` to the next one. So a round trip has each of them once.
        work = work + busy
        one_way = delay / 2
        period = np.maximum(period, later.front_work + delay)
    elif not is_closed_form:
        # The later stages already synchronise during the last transfer to this stage and its last
        # backward pass, which shortens their tail. That pass belongs to the stage's first chunk.
        # `lead` is the time of both passes of this chunk, and `lead_forward` of its forward pass.
        last_backward = candidates.lead[rows] - candidates.lead_forward[rows]
        tail = tail - (last_backward + transfer)

        if view.blocks_sends(chunks):
            # Sends block: both stages wait for the transfer, so it adds to the work of each. Of
            # the two transfers of a round trip, `work` then has one, and `2 * one_way` the other.
            period = np.maximum(period, later.front_work + transfer)
            work = work + transfer
            one_way = transfer / 2
        else:
            # Transfers overlap with passes, but the link carries one for each chunk.
            period = np.maximum(period, busy * chunks)
            if chunks == 1:
                run_time, run_in_flight = _slowest_run(work, transfer, extra_warmup, later)
                period = np.maximum(period, run_time / run_in_flight)

    return _SuffixTimes(
        round_trip=later.round_trip + work / chunks + 2 * one_way,
        period=np.maximum(period, work),
        tail=np.maximum(tail, candidates.sync[rows] + candidates.update[rows]),
        run_time=run_time,
        run_in_flight=run_in_flight,
        front_work=work,
        front_extra_warmup=extra_warmup,
    )


def _slowest_run(
    work: FloatArray, transfer: FloatArray, extra_warmup: FloatArray, later: _SuffixTimes
) -> tuple[FloatArray, FloatArray]:
    """Return the round trip and the micro-batches in flight of the slowest run from a new stage.

    Only two runs are compared: the new stage with the next stage's slowest run, and the new stage
    with the next stage alone. The slower is the one with more time per micro-batch in flight.
    """
    # The new stage holds one micro-batch more than the next, plus any further extra warm-up.
    more_in_flight = 1 + extra_warmup - later.front_extra_warmup
    long_mean = (later.run_time + work + 2 * transfer) / (later.run_in_flight + more_in_flight)
    short_mean = (later.front_work + work + 2 * transfer) / (1 + more_in_flight)

    is_long = long_mean > short_mean
    run_time = np.where(is_long, later.run_time, later.front_work) + work + 2 * transfer
    run_in_flight = np.where(is_long, later.run_in_flight, 1) + more_in_flight
    return run_time, run_in_flight


def _best_per_node(
    graph: StageGraph, stage: int, rows: IntArray, estimates: FloatArray
) -> IntArray:
    """Return the suffixes that stay in the beam: the best of each node, then each second best, ...

    `rows` holds the candidate at the front of each suffix.
    """
    # One integer per node, from its GPUs, its first layer and its extra warm-up.
    candidates = graph.stages[stage]
    start_labels = label(candidates.state[rows], candidates.start[rows])
    nodes = start_labels * (graph.tables.max_extra_warmup + 1) + candidates.extra_warmup[rows]

    # Sorted by node and then by estimate, a suffix's rank is its distance from its node's first.
    order = np.lexsort((estimates, nodes))
    ranks = np.arange(len(order)) - nodes[order].searchsorted(nodes[order])
    is_kept = ranks < _SUFFIXES_PER_NODE
    order, ranks = order[is_kept], ranks[is_kept]

    by_rank = np.lexsort((estimates[order], ranks))
    return np.asarray(order[by_rank[:_BEAM_WIDTH]])
