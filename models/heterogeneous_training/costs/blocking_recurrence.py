"""Vectorised simulation of plain 1F1B in which both neighbours wait for every transfer.

In 1F1B (Narayanan et al. 2021), a pipeline stage alternates forward and backward passes once the
pipeline is full. Many plans are simulated at once: `forward` and `backward` have the seconds of a
pass as `[stage, plan]`. `batches` is the number of micro-batches, and `tick` is called at
intervals, so that the caller can count work or enforce a time limit.
"""

from collections.abc import Callable

import numpy as np

from planner.models.base.arrays import FloatArray

_TURNS_PER_TICK = 256
"""The turns between two calls of `tick`."""
_TURNS_PER_CHECK = 8
"""The turns between two tests for a steady state."""
_SAME_PERIOD = 1e-13
"""Relative difference between the periods of two stages that is only rounding."""


def blocking_finish_times(
    forward: FloatArray,
    backward: FloatArray,
    exchange: FloatArray,
    batches: int,
    tick: Callable[[], None],
) -> FloatArray:
    """Return when each stage ends its last backward pass, in seconds, with shape (stages, plans).

    The schedule proceeds in *turns*, in each of which a stage makes a forward pass, exchanges data
    with the next stage, and makes a backward pass. `exchange` has the seconds of these exchanges,
    with shape (stages - 1, plans), and is infinite where stages are not connected. Each turn is
    computed for all stages at once:

    1. Let clock[s] be the end of the previous turn of stage s. Its exchange needs both stages, and
       so ends at E[s] = max(E[s - 1] + forward[s], clock[s + 1]) + exchange[s].
       The first stage has no predecessor, so it takes clock[0] in place of E[s - 1].
    2. Subtract the prefix sums P = cumsum(forward + exchange) from both sides:
       E[s] - P[s] = max(E[s - 1] - P[s - 1], clock[s + 1] + exchange[s] - P[s]).
    3. So E - P is the running maximum of the last term, starting from clock[0].
    """
    stages = len(forward)
    is_disconnected = ~np.isfinite(exchange).all(axis=0)

    # A disconnected plan is simulated with free exchanges, and gets infinite times at the end.
    finite_exchange = np.where(is_disconnected, 0.0, exchange)

    # The last stage exchanges with itself in no time. All times then have shape (stages, plans).
    exchange_by_stage = np.vstack([finite_exchange, np.zeros_like(forward[:1])])
    next_stage = np.minimum(np.arange(1, stages + 1), stages - 1)
    later_stages = np.arange(stages)[::-1, None]  # How many follow each stage, shape (stages, 1).
    clock, finish = np.zeros((2, *forward.shape))

    last_steady_turn = batches - 2  # In each later turn, one stage finishes.
    turn = 0
    while turn < batches + stages - 1:
        if turn % _TURNS_PER_TICK == 0:
            tick()

        # Turn k has forward pass k and backward pass k - `later_stages`, if these exist; what does
        # not exist takes no time. This changes only while the pipeline fills or drains, so the
        # turns between reuse the arrays of the last turn of filling.
        is_filling_or_draining = turn < stages or turn >= batches
        if is_filling_or_draining:
            has_forward = turn < batches
            has_backward = (later_stages <= turn) & (turn < later_stages + batches)
            has_exchange = has_backward | has_forward
            exchange_time = exchange_by_stage * has_exchange
            backward_time = backward * has_backward
            prefix_sums = (forward * has_forward + exchange_time).cumsum(axis=0)
            exchange_less_prefix = exchange_time - prefix_sums

        # Step 3 of the docstring gives E, the `exchange_end`.
        last_term = clock.take(next_stage, axis=0) + exchange_less_prefix
        last_term[0] = np.maximum(last_term[0], clock[0])
        exchange_end = np.maximum.accumulate(last_term, axis=0) + prefix_sums
        previous_clock = clock
        clock = exchange_end + backward_time

        # Once a turn advances all clocks equally, so do all steady turns, which can be skipped.
        if stages <= turn < last_steady_turn and turn % _TURNS_PER_CHECK == 0:
            period = clock - previous_clock
            if (np.abs(period - period[0]) <= _SAME_PERIOD * period[0]).all():
                clock += (last_steady_turn - turn) * period
                turn = last_steady_turn

        # The stages finish from the last to the first.
        if turn > last_steady_turn:
            finished_stage = stages - (turn - last_steady_turn)
            finish[finished_stage] = clock[finished_stage]
            if finished_stage < stages - 1:
                # The stage after it had to wait until this turn to send its last gradient.
                finish[finished_stage + 1] = exchange_end[finished_stage]
        turn += 1
    finish_times: FloatArray = np.where(is_disconnected, np.inf, finish)
    return finish_times
