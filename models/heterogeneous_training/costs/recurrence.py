"""Vectorised simulation of the 1F1B pipeline schedule, as a longest-path (max-plus) recurrence.

A pass starts when its stage is free and its input has arrived. A boundary carries one transfer at a
time in each direction. The order of passes is that of Narayanan et al. 2021, section 2.2.

With c chunks in all, a micro-batch takes 2 c steps: the forward passes of the chunks, then their
backward passes in reverse. Each time is an array with one entry per plan.
"""

import functools
import operator
from collections import deque
from collections.abc import Callable
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray

_MAX_SCALAR_PLANS = 4
"""Up to this many plans are simulated one by one, on Python floats."""
_PASSES_PER_TICK, _TURNS_PER_TICK = 8_192, 256
_TURNS_PER_CHECK = 8
_SAME_PERIOD = 1e-13
"""Relative difference between the periods of two stages that is only rounding."""


def usual_depth(stage: Any, stages: int, interleave: int) -> Any:
    """Return the forward passes (of chunks) that a stage makes before its first backward pass."""
    if interleave == 1:
        return stages - stage
    return 2 * (stages - stage - 1) + (interleave - 1) * stages + 1


@functools.lru_cache(maxsize=16)
def pass_order(depths: tuple[int, ...], chunks: int, batches: int) -> list[int]:
    """Return the step of every pass, in a topological order of the schedule."""
    stages, total = len(depths), batches * chunks
    steps = 2 * stages * chunks
    waiting = [batches] + [0] * steps
    forwards_done, backwards_done, order = [0] * stages, [0] * stages, list[int]()
    while len(order) < steps * batches:
        before = len(order)
        for stage in (*range(stages), *reversed(range(stages))):
            while backwards_done[stage] < total:
                is_forward = forwards_done[stage] < min(
                    total, backwards_done[stage] + depths[stage]
                )
                done = forwards_done if is_forward else backwards_done
                step = done[stage] // stages % chunks * stages
                step += stage if is_forward else steps // 2 + stages - 1 - stage
                if not waiting[step]:
                    break
                waiting[step] -= 1
                waiting[step + 1] += 1
                done[stage] += 1
                order.append(step)
        assert len(order) > before, "depths never rise along a pipeline"
    return order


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
    """Return when each stage ends its last backward pass, as `[stage, plan]`, in seconds.

    `forward` and `backward` are `[chunk, plan]` in the model's order, chunk c on stage c mod p;
    `busy` and `delay` have a row for each boundary between them. `tick` is called now and then.
    With `blocking`, for plain 1F1B alone, both neighbours wait for every transfer.
    """
    if blocking:
        return _simulate_blocking(forward, backward, busy + delay, batches, tick)
    stages, (chunks, plans) = len(depths), forward.shape
    zero = np.zeros((1, plans))
    tables = [np.vstack([forward, backward[::-1]])]
    tables += [np.vstack([table, zero, table[::-1], zero]) for table in (busy, delay)]
    order = pass_order(depths, chunks // stages, batches)
    if plans > _MAX_SCALAR_PLANS:
        return np.array(
            simulate_passes(
                [list(np.ascontiguousarray(table)) for table in tables],
                order,
                stages,
                np.maximum,
                tick,
            )
        )
    columns = ([table[:, plan].tolist() for table in tables] for plan in range(plans))
    finish = [simulate_passes(table, order, stages, max, tick, operator.gt) for table in columns]
    return np.array(finish).T


def _simulate_blocking(
    forward: FloatArray,
    backward: FloatArray,
    exchange: FloatArray,
    batches: int,
    tick: Callable[[], None],
) -> FloatArray:
    """Return `finish_times` where each stage exchanges with its two neighbours in turn.

    In turn k a stage makes forward pass k, exchanges with the next stage, and makes backward pass
    k minus the stages behind it. The exchanges of a turn follow each other down the pipeline, so
    their ends are a running maximum. Once a turn advances all clocks equally, so does every turn
    until the pipeline drains, and those are skipped.
    """
    stages = len(forward)
    is_disconnected = ~np.isfinite(exchange).all(axis=0)
    exchange = np.vstack([np.where(is_disconnected, 0.0, exchange), np.zeros_like(forward[:1])])
    later_stages = np.arange(stages)[::-1, None]
    next_stage = np.minimum(np.arange(1, stages + 1), stages - 1)
    clock, finish = np.zeros((2, *forward.shape))
    turn = 0
    while turn < batches + stages - 1:
        if turn % _TURNS_PER_TICK == 0:
            tick()
        if turn < stages or turn >= batches:
            has_backward = (later_stages <= turn) & (turn < later_stages + batches)
            sending = exchange * (has_backward | (turn < batches))
            reached = (forward * (turn < batches) + sending).cumsum(axis=0)
            lead, returning = sending - reached, backward * has_backward
        ready = clock.take(next_stage, axis=0) + lead
        ready[0] = np.maximum(ready[0], clock[0])
        exchanged = np.maximum.accumulate(ready, axis=0) + reached
        before, clock = clock, exchanged + returning
        if stages <= turn < batches - 2 and turn % _TURNS_PER_CHECK == 0:
            period = clock - before
            if (np.abs(period - period[0]) <= _SAME_PERIOD * period[0]).all():
                clock += (batches - 2 - turn) * period
                turn = batches - 2
        if (done := stages - 1 - (turn - batches + 1)) < stages:
            finish[done] = clock[done]
            if done < stages - 1:
                finish[done + 1] = exchanged[done]  # It has waited for its last send.
        turn += 1
    return np.where(is_disconnected, np.inf, finish)


def simulate_passes(
    tables: list[list[Any]],
    order: list[int],
    stages: int,
    maximum: Callable[[Any, Any], Any],
    tick: Callable[[], None] = lambda: None,
    may_outlast: Callable[[Any, Any], Any] = lambda transfer, work: np.any(transfer > work),
) -> list[Any]:
    """Return when each stage ends its passes; times are numbers, arrays or a solver's variables.

    `tables` has the work, busy time and delay of each step of `pass_order`. `maximum` returns the
    later of two times, and `may_outlast` whether a transfer can take longer than a pass.
    """
    work, busy, delay = tables
    steps = len(work)
    stage_of = [min(step, steps - 1 - step) % stages for step in range(steps)]
    wire_of = [stage + stages * (step >= steps // 2) for step, stage in enumerate(stage_of)]
    # Transfers queue only where one may last longer than the pass that makes the next.
    queues = {
        wire_of[x]
        for x in range(steps)
        for y in range(x % stages, steps, stages)
        if wire_of[x] == wire_of[y] and may_outlast(busy[x], work[y])
    }
    is_queued = [wire in queues and (step + 1) % (steps // 2) for step, wire in enumerate(wire_of)]
    transfer_time = [x + y for x, y in zip(busy, delay, strict=True)]
    arrived: list[deque[Any]] = [deque() for _ in range(steps)] + [deque(maxlen=0)]
    clock, wire = [0.0] * stages, [0.0] * (2 * stages)
    for first in range(0, len(order), _PASSES_PER_TICK):
        tick()
        for step in order[first : first + _PASSES_PER_TICK]:
            stage = stage_of[step]
            start = maximum(clock[stage], arrived[step].popleft()) if step else clock[stage]
            end = clock[stage] = start + work[step]
            if is_queued[step]:
                sent = wire[wire_of[step]] = maximum(end, wire[wire_of[step]]) + busy[step]
                arrived[step + 1].append(sent + delay[step])
            else:
                arrived[step + 1].append(end + transfer_time[step])
    return clock
