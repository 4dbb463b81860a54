"""The context of a running method: time budget, cancellation, incumbent and random streams.

Every solution method has the signature `(instance, run) -> Answer`. The `Run` tells the method how
much time is left and when to stop, and keeps the best answer that it has reported (the incumbent).
`Run.part` gives one step of a method a slice of that time.

A run has two kinds of limit. Methods plan their work to fill the *time limit*. The *cutoff* is only
a safety stop, which `remaining` does not show, and which is postponed while there is no plan.
"""

import threading
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from typing import Any

import numpy as np

from planner.models.base.artefacts import Plan
from planner.models.base.errors import StoppedError
from planner.solvers.answer import Answer, StopReason, TracePoint


@dataclass(frozen=True, slots=True, kw_only=True)
class Budget:
    """Resource limits of a run. Not to be confused with the instance's `limits`: constraints."""

    time_limit: float | None = None
    """Wall-clock seconds, including model building and presolve."""
    gap: float = 1e-6
    """Relative gap at which to stop. A plan is reported as optimal only if its gap is also at most
    1e-4."""
    workers: int | None = None
    """Solver threads; `None` uses the engine's default (CP-SAT: 8, others: 1)."""
    cutoff: float | None = None
    """Seconds after which a run is stopped once it has a plan; nine minutes more without one.
    Methods spread their work over `time_limit`, but not over this. The default method, `auto`, sets
    it when there is no time limit."""
    is_safeguard: bool = False
    """Whether the time limit is only a default of a batch study or a server, not the user's choice.
    Methods then receive it as `cutoff`, so that they work no longer than they would without it."""
    is_default_effort: bool = False
    """Whether a method may skip work that gains little. `auto` sets it unless the user states a
    limit."""
    is_hard_cutoff: bool = False
    """Whether `cutoff` also stops a run that has no plan, as for a default row of `compare`."""

    @property
    def has_deadline(self) -> bool:
        """Whether a run must end at a given time, even without a plan."""
        return self.time_limit is not None or self.is_hard_cutoff


@dataclass(frozen=True, slots=True, kw_only=True)
class Progress:
    """A progress report of a running method."""

    elapsed: float
    phase: str
    objective: float | None = None
    bound: float | None = None

    @property
    def gap(self) -> float | None:
        """|objective - bound| / |bound|, where both are known and the bound is not zero."""
        if self.objective is None or not self.bound:
            return None
        return abs(self.objective - self.bound) / abs(self.bound)


WITHOUT_PLAN = 540.0
"""Seconds by which a run may pass its `cutoff` while it has no plan."""

_TIE_TOLERANCE = 1e-9
"""Relative difference below which two objectives are equally far from the bound."""

_MIN_CPU_SAMPLE = 0.2
"""CPU seconds needed to estimate the load of the machine."""

Listener = Callable[[Progress, Answer | None], None]


class Run:
    """What a method is given besides its instance: limits, seed, clock, and where to report.

    Methods call `report` for each incumbent (so that Ctrl-C and deadlines keep the best plan) and
    poll `stopping` between steps.

    Parameters
    ----------
    budget
        The time limit, gap and threads. By default there is no time limit.
    seed
        The seed of all random streams.
    options
        The user's options for the method, by name.
    previous
        An earlier plan, from which the method may start.
    listener
        Called at each report, with the progress and the incumbent (`None` without an answer).
    elapsed
        Seconds of the time limit that are already spent.
    stop
        An event that asks the method to stop when it is set.
    """

    def __init__(
        self,
        budget: Budget | None = None,
        *,
        seed: int = 0,
        options: Mapping[str, Any] | None = None,
        previous: Plan | None = None,
        listener: Listener | None = None,
        elapsed: float = 0.0,
        stop: threading.Event | None = None,
    ) -> None:
        self.budget = budget or Budget()
        self.seed = seed
        self.options: Mapping[str, Any] = options or {}
        self.backend: str | None = self.options.get("backend")
        """The solver that the user chose. Unlike the other options, it also holds in a `part`."""
        self.previous = previous
        self.incumbent: Answer | None = None
        """The best answer reported so far."""
        self.trace: list[TracePoint] = []
        """One point for each change of the objective or the bound."""
        self.listener = listener
        self.stop_event = stop or threading.Event()
        """Set when the method is to stop; several runs may share it."""
        self.reserve = 0.0
        """Seconds of the time limit that are reserved for verifying the answer."""
        self._start = time.monotonic() - elapsed

    def elapsed(self) -> float:
        """Return the seconds since the request began, building included."""
        return time.monotonic() - self._start

    def remaining(self) -> float | None:
        """Return the seconds left (never below zero), or `None` without a time limit.

        Time reserved for verification does not count.
        """
        limit = self.budget.time_limit
        return None if limit is None else max(0.0, limit - self.reserve - self.elapsed())

    def stopping(self) -> StopReason | None:
        """Return why the method should stop now, or `None`."""
        if self.stop_event.is_set():
            return "interrupt"
        if self.remaining() == 0.0 or self._is_cut_off():
            return "time"
        return None

    def check(self) -> None:
        """Raise `StoppedError` if the method should stop now: for leaving a deep search."""
        if self.stopping() is not None:
            raise StoppedError

    def part(
        self, share: float = 1.0, seconds: float | None = None, *, recheck: float = 0.0
    ) -> "Part":
        """Return a run for one step of a method, which ends with this run at the latest.

        Parameters
        ----------
        share
            The step's share of the remaining time; ignored if this run has no time limit.
        seconds
            The longest time that the step may take, with or without a time limit.
        recheck
            CPU seconds that the step leaves before this run's time limit, for verification.
        """
        remaining = self.remaining()
        if remaining is not None:
            seconds = share * remaining if seconds is None else min(seconds, share * remaining)
        return Part(self, seconds, recheck)

    def _is_cut_off(self) -> bool:
        """Return whether the cutoff has passed; a run without a plan gets `WITHOUT_PLAN` more."""
        cutoff = self.budget.cutoff
        if cutoff is None:
            return False
        # A plan from an earlier run, given as `previous`, counts as a plan here.
        has_plan = self.has_plan or self.previous is not None
        if not has_plan and not self.budget.is_hard_cutoff:
            cutoff += WITHOUT_PLAN
        return self.elapsed() >= cutoff

    @property
    def has_plan(self) -> bool:
        """Whether an incumbent was reported that has a plan."""
        return self.incumbent is not None and self.incumbent.plan is not None

    def stop(self) -> None:
        """Ask the method to stop; safe from any thread."""
        self.stop_event.set()

    def report(
        self,
        phase: str,
        *,
        answer: Answer | None = None,
        objective: float | None = None,
        bound: float | None = None,
    ) -> None:
        """Tell listeners how far the run is; an `answer` becomes the incumbent.

        If its plan is worse than the incumbent's, only its bound and certificate are adopted.
        `phase` names the current step. An objective or bound that is not given keeps its value.
        """
        last = self.trace[-1] if self.trace else TracePoint(elapsed=0.0)
        if bound is None:
            bound = last.bound

        if answer is not None:
            answer = self.better(answer, bound)
            self.incumbent = answer
            if answer.objective is not None:
                objective = answer.objective
        if objective is None:
            objective = last.objective

        if (objective, bound) != (last.objective, last.bound):
            self.trace.append(TracePoint(elapsed=self.elapsed(), objective=objective, bound=bound))

        if self.listener is not None:
            progress = Progress(
                elapsed=self.elapsed(), phase=phase, objective=objective, bound=bound
            )
            self.listener(progress, answer)

    def relay(self, progress: Progress, answer: Answer | None) -> None:
        """Repeat the report of another run; pass this method as that run's `listener`."""
        self.report(
            progress.phase, answer=answer, objective=progress.objective, bound=progress.bound
        )

    def better(self, answer: Answer, bound: float | None) -> Answer:
        """Return the answer, with the incumbent's plan instead of its own if that is better.

        A run does not know whether it minimises or maximises, so the better objective is the one
        closer to the bound. The new plan wins a tie, and also if the two cannot be compared.
        """
        incumbent = self.incumbent
        if incumbent is None or incumbent.plan is None:
            return answer

        if answer.plan is not None:
            if bound is None or incumbent.objective is None or answer.objective is None:
                return answer
            new_gap = abs(answer.objective - bound)
            incumbent_gap = abs(incumbent.objective - bound)
            if new_gap <= incumbent_gap * (1 + _TIE_TOLERANCE):
                return answer

        return replace(
            answer,
            plan=incumbent.plan,
            objective=incumbent.objective,
            certificate=answer.certificate or incumbent.certificate,
            notes=(*incumbent.notes, *answer.notes),
        )

    def rng(self, stream: str) -> "np.random.Generator":
        """Return a generator that depends only on the seed and the name of the stream."""
        key = [int(byte) for byte in stream.encode()]
        return np.random.default_rng(np.random.SeedSequence([self.seed, *key]))


class Part(Run):
    """A time slice of a parent run, as `Run.part` returns it. It never outlasts the parent.

    It shares the parent's seed, stop event and cutoff. Its reports are not passed on.
    """

    def __init__(self, parent: Run, seconds: float | None, recheck: float = 0.0) -> None:
        # The slice continues its parent's clock, so its limit counts from the parent's start.
        elapsed = parent.elapsed()
        durations = [duration for duration in (seconds, parent.remaining()) if duration is not None]
        time_limit = elapsed + min(durations) if durations else None
        budget = replace(parent.budget, time_limit=time_limit)
        super().__init__(budget, seed=parent.seed, elapsed=elapsed, stop=parent.stop_event)
        self.backend = parent.backend

        self.ended_by: StopReason | None = None
        """The last stop reason that `stopping` or `lacks` gave, here or in a nested slice."""
        self._parent = parent
        self._verification_seconds = recheck
        self._step_began = elapsed
        self._wall_start = time.monotonic()
        self._cpu_start = time.process_time()

    def remaining(self) -> float | None:
        """Return the seconds left (never below zero), or `None` without a time limit."""
        slice_remaining = super().remaining()
        parent_remaining = self._parent.remaining()
        if slice_remaining is None or parent_remaining is None:
            return slice_remaining

        # Convert the CPU seconds of verification to wall-clock seconds. Only the part that the
        # parent does not already reserve shortens this slice.
        verification = self._verification_seconds * self._slowdown()
        extra_reserve = max(0.0, verification - self._parent.reserve)
        return max(0.0, min(slice_remaining, parent_remaining - extra_reserve))

    def _slowdown(self) -> float:
        """Return the wall-clock seconds per processor second: more than one on a busy machine."""
        wall_seconds = time.monotonic() - self._wall_start
        cpu_seconds = time.process_time() - self._cpu_start
        return max(1.0, wall_seconds / cpu_seconds) if cpu_seconds > _MIN_CPU_SAMPLE else 1.0

    def stopping(self) -> StopReason | None:
        """Return why this slice or its parent should stop now, or `None`."""
        reason = self._parent.stopping()
        if not reason and self.remaining() == 0.0:
            reason = "time"
        return self._record_stop(reason)

    def lacks(self, seconds: float) -> bool:
        """Return whether the slice should stop, or has no time for a step that takes `seconds`."""
        remaining = self.remaining()
        if self.stopping():
            return True
        if remaining is not None and remaining < seconds:
            self._record_stop("time")
            return True
        return False

    def is_late(self) -> bool:
        """Return whether there is no time for another iteration; call this once per iteration.

        The next iteration is assumed to take as long as the time since the last call.
        """
        began = self._step_began
        self._step_began = self.elapsed()
        return self.lacks(self._step_began - began)

    def _record_stop(self, reason: StopReason | None) -> StopReason | None:
        """Store a stop reason in this slice and all enclosing slices, and return it."""
        if reason is not None:
            self.ended_by = reason
            if isinstance(self._parent, Part):
                self._parent._record_stop(reason)
        return reason
