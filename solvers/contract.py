"""What a solver room declares and answers: methods, the run they are given, and the answer.

Nothing here imports a solver, so that `planner methods` stays light.
"""

import threading
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Literal

import numpy as np

from planner.models.base.artefacts import Certificate, Plan
from planner.models.base.errors import StoppedError
from planner.models.base.evaluation import Reason

Proves = Literal["exact", "bounded", "heuristic", "baseline"]
StopReason = Literal["time", "gap", "interrupt", "memory", "crash"]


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
    Methods spread their work over `time_limit`, but not over this. `auto` sets it when there is no
    time limit."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Method:
    """Metadata of a solution method."""

    name: str
    proves: Proves
    """`exact`: proves optimality, given enough time. `bounded`: also returns a bound. Others return
    only a plan."""
    summary: str
    entry: str
    """`package.module:function` with the signature `(instance, run) -> Answer`."""
    isolated: bool = False
    """Whether it calls native code that may not return, and so runs in the worker process."""
    is_quick: Callable[[Any], bool] = lambda instance: True
    """Whether it takes well under a second on this instance, or polls `Run.stopping` often. If not,
    it runs in the worker process whenever there is a time limit."""
    opening: str | None = None
    """`package.module:function` `(instance, run) -> Answer | None`: reports an initial solution.
    That is kept if the worker has no plan at the time limit. If it is provably optimal it is
    returned, and the worker is not started."""
    always_opens: bool = False
    """Whether the initial solution is optimal so often that it is also tried without a time
    limit."""
    refuses: Callable[[Any], str | None] = lambda instance: None
    """Returns why the method does not support an instance (and which method does), or `None`."""
    fits: Callable[[Any], str | None] = lambda instance: None
    """Returns why `auto` selects this method for a supported instance, or `None` if a later method
    is better. `auto` tries the methods in order."""
    follows: Callable[[Any], bool] | None = None
    """Whether `auto` continues with it, from the best plan so far, when an earlier method has left
    a gap and time. Such methods run in order."""
    tie_break: str | None = None
    """`package.module:function` `(instance, answer, run) -> Answer`, with which `auto` may exchange
    the method's plan for an equally good one that is easier to deploy."""
    wins_on: str | None = None
    """Name of the shipped instance on which it beats all other methods; `None` for baselines and
    for the reference formulation."""
    instead: str | None = None
    """The method that this name is an alias of."""
    replans: bool = False
    """Whether it repairs `Run.previous`, which it receives even if infeasible. `auto` only suggests
    it, because fewer changes may worsen the objectives."""
    uses_seed: bool = False
    """Whether the objective depends on the seed; a study repeats only such methods per seed."""
    options: Mapping[str, str] = field(default_factory=dict)
    """The method's options: name -> description."""
    backends: tuple[str, ...] = ()
    """The values of its option `backend`, the default first; checked before it runs."""


@dataclass(frozen=True, slots=True)
class Choice:
    """The method that `auto` picked, and why, in one sentence."""

    method: str
    why: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Contender:
    """A named row of `compare`, as listed by a solver package's `contenders(instance)`."""

    name: str
    meaning: str
    """For the legend below the table."""
    method: str = "auto"
    changes: Mapping[str, Any] = field(default_factory=dict)
    """Values by path; the row is the result for the instance with these changes."""
    options: Mapping[str, Any] = field(default_factory=dict)
    """Options of the method; they override the user's."""
    is_relaxation: bool = False
    """Whether the changed instance allows the plans of all rows, so its bound holds for them."""
    is_default: bool = False
    """Whether it is run if no methods are named. If none is, all methods are run instead."""
    follows: str | None = None
    """The row after which it stands if no methods are named."""
    time_limit: float | None = None
    """Seconds, unless the user gives a limit."""


def first_fit(methods: Sequence[Method], instance: Any) -> Choice | None:
    """Return the first method that takes the instance and suits it; `None` where there is none."""
    for method in methods:
        if method.refuses(instance) is None and (why := method.fits(instance)) is not None:
            return Choice(method.name, why)
    return None


@dataclass(frozen=True, slots=True, kw_only=True)
class Spread:
    """Statistics of a stochastic baseline over `draws` independent draws."""

    mean: float
    p5: float
    p95: float
    stderr: float
    draws: int
    seed: int


@dataclass(frozen=True, slots=True, kw_only=True)
class TracePoint:
    """One step of progress: seconds since the start, best objective and best bound so far."""

    elapsed: float
    objective: float | None = None
    bound: float | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Answer:
    """What a method found. Everything in it is a claim until the planner has re-checked it."""

    plan: Plan | None = None
    objective: float | None = None
    """The objective the method believes its plan has."""
    certificate: Certificate | None = None
    solver_bound: float | None = None
    """A bound only the solver's word stands for; `solver` names it."""
    solver: str | None = None
    solver_scope: str | None = None
    """Class of plans that the solver's word speaks of, be it a bound or that there is no plan, in
    the words of `Evaluation.scope`; `None` for every plan."""
    infeasible: bool = False
    reasons: tuple[Reason, ...] = ()
    stopped_by: StopReason | None = None
    deterministic: bool = True
    """False where several threads or a time stop may have changed the plan."""
    backends: Mapping[str, str] = field(default_factory=dict)
    """Version of each library that took part."""
    statistics: Mapping[str, Spread] = field(default_factory=dict)
    baselines: Mapping[str, float] = field(default_factory=dict)
    """Objectives of feasible baselines that the method solved on its way, by name."""
    notes: tuple[str, ...] = ()
    trace: tuple[TracePoint, ...] = ()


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

_ALIKE = 1e-9
"""Relative difference of two distances from the bound that is rounding."""

_NOTICED = 0.2
"""Processor seconds after which the pace of the machine is known."""

Listener = Callable[[Progress, Answer | None], None]


class Run:
    """What a method is given besides its instance: limits, seed, clock, and where to report.

    Methods call `report` for each incumbent (so that Ctrl-C and deadlines keep the best plan) and
    look at `stopping` between steps.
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
        self.previous = previous
        self.incumbent: Answer | None = None
        self.trace: list[TracePoint] = []
        self.listener = listener
        self.stop_event = stop or threading.Event()
        """Set when the method is to stop; several runs may share it."""
        self.reserve = 0.0
        """Seconds of the time limit that are kept back for the re-check of the answer."""
        self._start = time.monotonic() - elapsed

    def elapsed(self) -> float:
        """Return the seconds since the request began, building included."""
        return time.monotonic() - self._start

    def remaining(self) -> float | None:
        """Return the seconds left (never below zero), or `None` without a time limit.

        What is kept back for the re-check does not count.
        """
        limit = self.budget.time_limit
        return None if limit is None else max(0.0, limit - self.reserve - self.elapsed())

    def stopping(self) -> StopReason | None:
        """Return why the method should stop now, or `None`."""
        if self.stop_event.is_set():
            return "interrupt"
        return "time" if self.remaining() == 0.0 or self._is_cut_off() else None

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
            Its share of the time left; no limit where this run has none.
        seconds
            The most that it may take, with or without a time limit.
        recheck
            Processor seconds before the time limit that it leaves for the re-check.
        """
        left = self.remaining()
        if left is not None:
            seconds = share * left if seconds is None else min(seconds, share * left)
        return Part(self, seconds, recheck)

    def _is_cut_off(self) -> bool:
        cutoff = self.budget.cutoff
        if cutoff is None:
            return False
        has_plan = self.has_plan or self.previous is not None
        return self.elapsed() >= cutoff + (0.0 if has_plan else WITHOUT_PLAN)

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

        Of an answer with a worse plan than the incumbent only the proof is taken over.
        """
        last = self.trace[-1] if self.trace else TracePoint(elapsed=0.0)
        if answer is not None:
            answer = self.incumbent = self.better(answer, last.bound if bound is None else bound)
            objective = objective if answer.objective is None else answer.objective
        objective = last.objective if objective is None else objective
        bound = last.bound if bound is None else bound
        if (objective, bound) != (last.objective, last.bound):
            self.trace.append(TracePoint(elapsed=self.elapsed(), objective=objective, bound=bound))
        if self.listener is not None:
            progress = Progress(
                elapsed=self.elapsed(), phase=phase, objective=objective, bound=bound
            )
            self.listener(progress, answer)

    def relay(self, progress: Progress, answer: Answer | None) -> None:
        """Report what another run reports; a `Listener`."""
        self.report(
            progress.phase, answer=answer, objective=progress.objective, bound=progress.bound
        )

    def better(self, answer: Answer, bound: float | None) -> Answer:
        """Return the answer, or with its proof the plan of the incumbent if that is better.

        The better of two objectives is the one closer to the bound, be it from above or below.
        """
        old = self.incumbent
        if old is None or old.plan is None:
            return answer
        if answer.plan is not None:
            if bound is None or old.objective is None or answer.objective is None:
                return answer
            if abs(answer.objective - bound) <= abs(old.objective - bound) * (1 + _ALIKE):
                return answer
        return replace(
            answer,
            plan=old.plan,
            objective=old.objective,
            certificate=answer.certificate or old.certificate,
            notes=(*old.notes, *answer.notes),
        )

    def rng(self, stream: str) -> np.random.Generator:
        """Return a generator that depends only on the seed and the name of the stream."""
        key = [int(byte) for byte in stream.encode()]
        return np.random.default_rng(np.random.SeedSequence([self.seed, *key]))


class Part(Run):
    """A share of a run, as `Run.part` returns it. It never outlasts the whole.

    It has the seed, the stop event and the cutoff of the whole. Its reports go nowhere.
    """

    def __init__(self, whole: Run, seconds: float | None, recheck: float = 0.0) -> None:
        spent = whole.elapsed()
        times = [each for each in (seconds, whole.remaining()) if each is not None]
        budget = replace(whole.budget, time_limit=spent + min(times) if times else None)
        super().__init__(budget, seed=whole.seed, elapsed=spent, stop=whole.stop_event)
        self.ended_by: StopReason | None = None
        """Why `stopping` or `lacks` told it, or a part of it, to end; `None` if they did not."""
        self._whole = whole
        self._recheck = recheck
        self._step_began = spent
        self._began = time.monotonic(), time.process_time()

    def remaining(self) -> float | None:
        """Return the seconds left (never below zero), or `None` without a time limit."""
        own = super().remaining()
        left = self._whole.remaining()
        if own is None or left is None:
            return own
        # The whole may already keep back time for the re-check.
        kept = max(0.0, self._recheck * self._pace() - self._whole.reserve)
        return max(0.0, min(own, left - kept))

    def _pace(self) -> float:
        """Return the wall-clock seconds per processor second: more than one on a busy machine."""
        passed = time.monotonic() - self._began[0]
        busy = time.process_time() - self._began[1]
        return max(1.0, passed / busy) if busy > _NOTICED else 1.0

    def stopping(self) -> StopReason | None:
        """Return why it or the whole should stop now, or `None`."""
        return self._ends(self._whole.stopping() or ("time" if self.remaining() == 0.0 else None))

    def lacks(self, seconds: float) -> bool:
        """Return whether it should stop, or has no time for a step of so many seconds."""
        left = self.remaining()
        is_short = left is not None and left < seconds
        return (self.stopping() or self._ends("time" if is_short else None)) is not None

    def is_late(self) -> bool:
        """Return whether it `lacks` the time that has passed since the last call."""
        began = self._step_began
        self._step_began = self.elapsed()
        return self.lacks(self._step_began - began)

    def _ends(self, reason: StopReason | None) -> StopReason | None:
        if reason is not None:
            self.ended_by = reason
            if isinstance(self._whole, Part):
                self._whole._ends(reason)
        return reason
