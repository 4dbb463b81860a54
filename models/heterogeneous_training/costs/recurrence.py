"""Vectorised simulation of the 1F1B pipeline schedule, as a longest-path (max-plus) recurrence.

`finish_times` gives the time at which each stage ends its last pass, for many plans at once. In
1F1B (Narayanan et al. 2021, section 2.2), a stage first makes a number of forward passes, its
*depth*, and then alternates one backward and one forward pass. A pass starts when its stage is free
and its input has arrived:

    end of a pass = max(end of the stage's previous pass, arrival of its input) + its duration.

The model is divided into *chunks*, and with p stages chunk c is on stage c mod p. Plain 1F1B has
one chunk per stage, and interleaved 1F1B has several. With C chunks in all, a micro-batch takes 2 C
*steps*: the forward passes of chunks 0 to C - 1, then their backward passes in reverse.

A transfer occupies the link between two stages for its *busy* time, and arrives after a further
*delay*. A link carries one transfer at a time in each direction.
"""

import functools
import operator
from collections import deque
from collections.abc import Callable
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray

_MAX_SCALAR_PLANS = 4
"""Up to this many plans are simulated one by one, on Python floats; a tuning value."""
_PASSES_PER_TICK = 8_192
_TURNS_PER_TICK = 256
"""The work between two calls of `tick`, with overlapping and with blocking sends; tuning values."""
_TURNS_PER_CHECK = 8
"""The turns between two tests for a steady state; a tuning value."""
_SAME_PERIOD = 1e-13
"""Relative difference between the periods of two stages that is only rounding."""


def usual_depth(stage: Any, stages: int, interleave: int) -> Any:
    """Return how many forward passes a stage makes before its first backward pass.

    `stage` is an index or an array of indices, and `interleave` the number of chunks per stage.
    """
    if interleave == 1:
        return stages - stage

    # Megatron-LM's interleaved warm-up, plus the forward pass that begins the steady state.
    return 2 * (stages - stage - 1) + (interleave - 1) * stages + 1


def finish_times(
    forward: FloatArray,
    backward: FloatArray,
    busy: FloatArray,
    delay: FloatArray,
    depths: tuple[int, ...],
    batches: int,
    tick: Callable[[], None] = lambda: None,
    *,
    blocking: bool = False,
) -> FloatArray:
    """Return when each stage ends its last backward pass, in seconds, with shape (stages, plans).

    Parameters
    ----------
    forward, backward
        Seconds of the passes of each chunk, in the model's order; shape (chunks, plans).
    busy, delay
        Seconds of the transfer after each chunk but the last; shape (chunks - 1, plans).
    depths
        For each stage, the number of forward passes before its first backward pass.
    batches
        The number of micro-batches.
    tick
        Called at intervals, so that the caller can count work or enforce a time limit.
    blocking
        Whether both neighbours wait for every transfer to end. This is for plain 1F1B alone.
    """
    if blocking:
        return _simulate_blocking(forward, backward, busy + delay, batches, tick)

    stages = len(depths)
    chunks, plans = forward.shape
    order = pass_order(depths, chunks // stages, batches)

    # Shape (steps, plans). No transfer follows the last forward or the last backward step.
    no_transfer = np.zeros((1, plans))
    tables = [
        np.vstack([forward, backward[::-1]]),
        np.vstack([busy, no_transfer, busy[::-1], no_transfer]),
        np.vstack([delay, no_transfer, delay[::-1], no_transfer]),
    ]

    if plans > _MAX_SCALAR_PLANS:
        array_tables = [list(np.ascontiguousarray(table)) for table in tables]
        return np.array(simulate_passes(array_tables, order, stages, np.maximum, tick))

    finish = []
    for plan in range(plans):
        scalar_tables = [table[:, plan].tolist() for table in tables]
        finish.append(simulate_passes(scalar_tables, order, stages, max, tick, operator.gt))
    return np.array(finish).T


@functools.lru_cache(maxsize=16)
def pass_order(depths: tuple[int, ...], chunks: int, batches: int) -> list[int]:
    """Return the step of every pass, in a topological order of the schedule.

    Here `chunks` is the number per stage. Each step occurs `batches` times, once per micro-batch.
    """
    stages = len(depths)
    passes_per_direction = batches * chunks  # On one stage.
    steps = 2 * stages * chunks
    waiting = [batches] + [0] * steps  # The micro-batches that are ready for each step.
    forwards_done = [0] * stages
    backwards_done = [0] * stages

    # Sweep down and up the pipeline. Each stage makes passes until it lacks an input.
    order: list[int] = []
    while len(order) < steps * batches:
        length_before_sweep = len(order)
        for stage in (*range(stages), *reversed(range(stages))):
            while backwards_done[stage] < passes_per_direction:
                # A stage keeps its forward passes `depth` ahead of its backward passes.
                # `first_step` is its earliest step in the direction whose pass is due.
                forwards_due = min(passes_per_direction, backwards_done[stage] + depths[stage])
                if forwards_done[stage] < forwards_due:
                    done = forwards_done
                    first_step = stage
                else:
                    done = backwards_done
                    first_step = steps // 2 + stages - 1 - stage

                # A stage moves on to its next chunk after every `stages` micro-batches, and begins
                # again after its last chunk. Its chunks lie `stages` steps apart. So with 4 stages
                # and 2 chunks, stage 1 makes the forward steps 1, 1, 1, 1, 5, 5, 5, 5, 1, ...
                # The stage's current chunk is number `done[stage] // stages % chunks`.
                step = first_step + done[stage] // stages % chunks * stages
                if not waiting[step]:
                    break

                waiting[step] -= 1
                waiting[step + 1] += 1
                done[stage] += 1
                order.append(step)
        assert len(order) > length_before_sweep, "depths never rise along a pipeline"
    return order


def simulate_passes(
    tables: list[list[Any]],
    order: list[int],
    stages: int,
    maximum: Callable[[Any, Any], Any],
    tick: Callable[[], None] = lambda: None,
    may_outlast: Callable[[Any, Any], Any] = lambda transfer, work: np.any(transfer > work),
) -> list[Any]:
    """Return when each stage ends its passes, if transfers overlap with computation.

    The times may be numbers, arrays with one entry per plan, or a solver's variables.

    Parameters
    ----------
    tables
        Three lists with one time per step: the pass, and the busy time and delay of its transfer.
    order
        The result of `pass_order`.
    stages
        The number of stages.
    maximum
        Returns the later of two times.
    tick
        Called at intervals, as in `finish_times`.
    may_outlast
        Returns whether a transfer's busy time can exceed the time of a pass.
    """
    work, busy, delay = tables
    steps = len(work)
    chunks = steps // 2
    # The forward step c and the backward step `steps - 1 - c` both belong to chunk c.
    stage_of = [min(step, steps - 1 - step) % stages for step in range(steps)]
    # Each stage sends on two links: number `stage` forwards, and `stages + stage` backwards.
    link_of = stage_of[:chunks] + [stages + stage for stage in stage_of[chunks:]]

    # Two transfers on one link are at least one pass of their stage apart. So a transfer can find
    # its link still busy only if some transfer there takes longer than some pass that sends on it.
    # Only such links have a queue; the others need no `maximum`, which saves work below.
    queued_links = set()
    for step in range(steps):
        for other_step in range(step % stages, steps, stages):
            if link_of[step] == link_of[other_step] and may_outlast(busy[step], work[other_step]):
                queued_links.add(link_of[step])
    is_queued = [link in queued_links for link in link_of]
    is_queued[chunks - 1] = is_queued[-1] = False  # These two steps send nothing.
    transfer_time = [busy[step] + delay[step] for step in range(steps)]

    # The arrival times of the inputs of each step. A last queue discards finished micro-batches.
    arrivals: list[deque[Any]] = [deque() for _ in range(steps)] + [deque(maxlen=0)]
    clock = [0.0] * stages
    link_free = [0.0] * (2 * stages)
    for first in range(0, len(order), _PASSES_PER_TICK):
        tick()
        for step in order[first : first + _PASSES_PER_TICK]:
            stage = stage_of[step]
            # Step 0 needs no input from another stage.
            start = maximum(clock[stage], arrivals[step].popleft()) if step else clock[stage]
            end = clock[stage] = start + work[step]

            if is_queued[step]:
                link = link_of[step]
                sent = link_free[link] = maximum(end, link_free[link]) + busy[step]
                arrivals[step + 1].append(sent + delay[step])
            else:
                arrivals[step + 1].append(end + transfer_time[step])
    return clock


def _simulate_blocking(
    forward: FloatArray,
    backward: FloatArray,
    exchange: FloatArray,
    batches: int,
    tick: Callable[[], None],
) -> FloatArray:
    """Return `finish_times` for plain 1F1B in which both neighbours wait for every transfer.

    The schedule proceeds in turns. In turn k, stage s makes forward pass k, exchanges with stage
    s + 1, and makes backward pass k - (number of later stages), as far as these passes exist. An
    exchange needs both stages, so it ends at

        E[s] = max(E[s - 1] + forward[s], clock[s + 1]) + exchange[s],

    where `clock` is the end of each stage's previous turn, and E[-1] = clock[0]. Subtracting the
    prefix sums P = cumsum(forward + exchange) from both sides gives

        E[s] - P[s] = max(E[s - 1] - P[s - 1], clock[s + 1] + exchange[s] - P[s]).

    This is a running maximum, which numpy vectorises:

        E[s] = P[s] + max(clock[0], max over j <= s of (clock[j + 1] + exchange[j] - P[j])).

    `exchange` has the seconds of each boundary, and is infinite where stages are not connected.
    """
    stages = len(forward)
    is_disconnected = ~np.isfinite(exchange).all(axis=0)

    # The last stage exchanges with itself in no time. All times then have shape (stages, plans).
    exchange = np.vstack([np.where(is_disconnected, 0.0, exchange), np.zeros_like(forward[:1])])
    next_stage = np.minimum(np.arange(1, stages + 1), stages - 1)
    later_stages = np.arange(stages)[::-1, None]  # How many follow each stage, shape (stages, 1).
    clock, finish = np.zeros((2, *forward.shape))

    turn = 0
    while turn < batches + stages - 1:
        if turn % _TURNS_PER_TICK == 0:
            tick()

        # The durations of a turn change only while the pipeline fills or drains. The masks set the
        # time of a pass or an exchange that does not take place to 0. An exchange takes place if
        # the stage has an activation to send or a gradient to receive.
        if turn < stages or turn >= batches:
            has_forward = turn < batches
            has_backward = (later_stages <= turn) & (turn < later_stages + batches)
            exchange_time = exchange * (has_backward | has_forward)
            backward_time = backward * has_backward
            prefix_sums = (forward * has_forward + exchange_time).cumsum(axis=0)
            offsets = exchange_time - prefix_sums

        # The last formula of the docstring; `offsets` is exchange - P.
        candidates = clock.take(next_stage, axis=0) + offsets
        candidates[0] = np.maximum(candidates[0], clock[0])
        exchange_end = np.maximum.accumulate(candidates, axis=0) + prefix_sums
        previous_clock = clock
        clock = exchange_end + backward_time

        # Once a turn advances all clocks equally, so does every turn until the pipeline drains.
        # The simulation then skips to the end of turn `batches - 2`, the last in which no stage
        # finishes.
        if stages <= turn < batches - 2 and turn % _TURNS_PER_CHECK == 0:
            period = clock - previous_clock
            if (np.abs(period - period[0]) <= _SAME_PERIOD * period[0]).all():
                clock += (batches - 2 - turn) * period
                turn = batches - 2

        # From turn `batches - 1` on, one stage per turn makes its last pass, the last stage first.
        if turn >= batches - 1:
            finished_stage = stages - 1 - (turn - batches + 1)
            finish[finished_stage] = clock[finished_stage]
            if finished_stage < stages - 1:
                # The stage after it had to wait until this turn to send its last gradient.
                finish[finished_stage + 1] = exchange_end[finished_stage]
        turn += 1
    return np.where(is_disconnected, np.inf, finish)
