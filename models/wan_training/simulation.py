"""Simulation of training steps and their all-reduces on one link, for many bandwidths at once.

A step is a forward pass and a backward pass, and the pattern of all-reduces repeats in every
*period* of steps. The link serves the all-reduces one at a time. The forward pass that begins
`delay` steps after the next one needs the results, and waits for them.

A step's all-reduces are listed as *entries*. Each has a `share` of the model, a `count` of messages
that pay the latency, a `release` in seconds after the step's forward pass, and the seconds of
`remaining_forward` pass from the moment when it is needed.

Only steps that send or wait are simulated. Once the state at the end of a period repeats, all
further periods take equally long (the system is linear in max-plus algebra), and are skipped.
"""

from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.wan_training.timing import AllReduces, Timing

STATE_TOLERANCE = 1e-12
"""Two states are equal if their times differ by at most this share of a period."""
MIN_SHOWN_WAIT = 1e-6
"""A timeline leaves out waits below this share of a step, such as rounding errors."""

Interval = tuple[float, float]
"""A start and an end, in seconds."""


class _InFlight(NamedTuple):
    """All-reduces that have been sent, and whose results no step has used yet."""

    all_reduces: AllReduces
    finish: FloatArray
    """The time [bandwidths, entries] at which each entry is complete."""


class _Simulator:
    """The state of a run at the end of a step. Times have one entry per bandwidth."""

    def __init__(self, timing: Timing, transfer: FloatArray) -> None:
        self.timing = timing
        self.transfer = transfer

        self.step = 0
        """The last completed step; steps count from 1."""
        self.now = np.zeros(len(transfer))
        """The time at which that step ended."""
        self.link_free_at = np.zeros(len(transfer))
        self.in_flight: dict[int, _InFlight] = {}
        """The all-reduces by the step that needs their results."""

    def advance(self, step: int) -> None:
        """Run to the end of `step`. The steps before it must neither send nor wait."""
        profile = self.timing.profile
        quiet_steps = step - 1 - self.step
        forward_end = self.now + quiet_steps * profile.step_time + profile.forward

        # The forward pass can use each entry only when it is complete.
        if step in self.in_flight:
            needed, finish = self.in_flight.pop(step)
            forward_end = np.maximum(forward_end, (finish + needed.remaining_forward).max(axis=1))

        step_of_period = (step - 1) % self.timing.period + 1
        sent = self.timing.sends.get(step_of_period)
        if sent is not None:
            needing_step = step + 1 + self.timing.delay
            self.in_flight[needing_step] = _InFlight(sent, self._send(sent, forward_end))

        self.now = forward_end + profile.backward
        self.step = step

    def _send(self, sent: AllReduces, forward_end: FloatArray) -> FloatArray:
        """Queue all-reduces on the link, and return their finish times [bandwidths, entries].

        The queue obeys finish[k] = max(finish[k - 1], release[k]) + duration[k]. With D[k] as the
        total duration of the entries up to k, this unrolls to a running maximum:

            finish[k] = max(link_free_at, max over j <= k of (release[j] - D[j - 1])) + D[k]
        """
        duration = self._durations(sent)
        total_duration = np.cumsum(duration, axis=1)
        shifted_release = forward_end[:, None] + sent.release - (total_duration - duration)
        latest_release = np.maximum.accumulate(shifted_release, axis=1)
        finish = np.maximum(latest_release, self.link_free_at[:, None]) + total_duration

        self.link_free_at = finish[:, -1]
        return finish

    def latest_sends(self) -> list[Interval]:
        """Return when the last step's all-reduces occupy the link, at the first bandwidth."""
        in_flight = self.in_flight[self.step + 1 + self.timing.delay]
        finish = in_flight.finish[0]
        start = finish - self._durations(in_flight.all_reduces)[0]
        return list(zip(start, finish, strict=True))

    def _durations(self, sent: AllReduces) -> FloatArray:
        return self.transfer[:, None] * sent.share + sent.count * self.timing.latency

    def relative_state(self) -> dict[int, FloatArray]:
        """Return all times that affect the future, relative to the present.

        Key k > 0 has the finish times that are needed k steps from now, and key 0 the time at which
        the link is free.
        """
        times = {step - self.step: sent.finish for step, sent in self.in_flight.items()}
        times[0] = self.link_free_at[:, None]
        return {key: time - self.now[:, None] for key, time in times.items()}

    def skip(self, periods: int, period_time: FloatArray) -> None:
        """Jump over whole periods of the steady state, which take `period_time` seconds each."""
        steps = periods * self.timing.period
        seconds = periods * period_time

        self.step += steps
        self.now = self.now + seconds
        self.link_free_at = self.link_free_at + seconds
        self.in_flight = {
            step + steps: _InFlight(sent.all_reduces, sent.finish + seconds[:, None])
            for step, sent in self.in_flight.items()
        }


def makespan(timing: Timing, transfer: FloatArray) -> FloatArray:
    """Return the seconds [bandwidths] until all steps and all their all-reduces are complete.

    `transfer` [bandwidths] is the time of an all-reduce of the whole model, without latency. The
    makespan is a convex and non-decreasing function of it.
    """
    simulator = _Simulator(timing, transfer)
    active_steps = sorted(timing.active_steps())
    previous_state = simulator.relative_state()

    while simulator.step < timing.steps:
        # Simulate one period; the last one may be cut short.
        start_step = simulator.step
        start_time = simulator.now
        end_step = min(start_step + timing.period, timing.steps)
        for step_of_period in active_steps:
            if start_step + step_of_period <= end_step:
                simulator.advance(start_step + step_of_period)

        # The remaining steps of the period only compute.
        simulator.now = simulator.now + (end_step - simulator.step) * timing.profile.step_time
        simulator.step = end_step

        state = simulator.relative_state()
        period_time = simulator.now - start_time
        periods_left = (timing.steps - end_step) // timing.period
        if periods_left > 1 and _is_steady(previous_state, state, period_time):
            simulator.skip(periods_left, period_time)
        previous_state = state

    last_finishes = [sent.finish.max(axis=1) for sent in simulator.in_flight.values()]
    return np.asarray(np.max([simulator.now, *last_finishes], axis=0), dtype=np.float64)


def _is_steady(
    before: dict[int, FloatArray], after: dict[int, FloatArray], period_time: FloatArray
) -> bool:
    """Return whether the relative states before and after a period agree at all bandwidths."""
    if before.keys() != after.keys():
        return False

    tolerance = STATE_TOLERANCE * period_time[:, None]
    for key in after:
        if before[key].shape != after[key].shape:
            return False

        # A time in the past delays nothing, however long ago it was.
        difference = np.abs(before[key].clip(min=0) - after[key].clip(min=0))
        if not (difference <= tolerance).all():
            return False
    return True


def second_period(timing: Timing, transfer: float) -> dict[str, list[Interval]]:
    """Return a period's timeline: when the sites `compute` and `wait`, and when the link `send`s.

    The period is the first that needs results of an earlier one, and begins at time 0. Transfers
    may extend beyond its ends. All waits of a step are drawn before its forward pass.
    """
    simulator = _Simulator(timing, np.array([transfer]))
    step_time = timing.profile.step_time
    # With the last step among them, the simulator stops at the end of each period.
    active_steps = sorted(timing.active_steps() | {timing.period})

    # Keep the waits of the last simulated period, and all transfers.
    sends: list[Interval] = []
    warm_up_periods = 1 + timing.delay // timing.period
    for period_index in range(warm_up_periods + 1):
        period_start = float(simulator.now[0])
        waits: list[Interval] = []
        for step_of_period in active_steps:
            step = period_index * timing.period + step_of_period
            wait_start = float(simulator.now[0]) + (step - 1 - simulator.step) * step_time
            simulator.advance(step)
            wait_end = float(simulator.now[0]) - step_time
            if wait_end > wait_start + MIN_SHOWN_WAIT * step_time:
                waits.append((wait_start, wait_end))

            if step_of_period in timing.sends:
                sends += simulator.latest_sends()

    # The sites compute whenever they do not wait.
    compute_starts = [period_start, *(end for _, end in waits)]
    compute_ends = [*(start for start, _ in waits), float(simulator.now[0])]
    computes = list(zip(compute_starts, compute_ends, strict=True))
    return {
        "compute": _relative_to(period_start, computes),
        "wait": _relative_to(period_start, waits),
        "send": _relative_to(period_start, sends),
    }


def _relative_to(origin: float, intervals: list[Interval]) -> list[Interval]:
    """Return the non-empty intervals that end after `origin`, with times counted from it."""
    return [(start - origin, end - origin) for start, end in intervals if end > max(start, origin)]
