"""Runs one method on one instance, in this process or in a worker process.

A worker process can be ended whatever it is doing, so it enforces the time limit on methods that
may not stop by themselves. Either way, Ctrl-C keeps the best plan that the method has reported.
"""

import logging
import os
import time
from dataclasses import dataclass, replace

from planner.api.request import Request
from planner.catalog.problem import resolve
from planner.models.base.artefacts import Plan
from planner.models.base.errors import BackendError
from planner.models.base.instance import Instance
from planner.results.recompute import expected_seconds
from planner.solvers.contract import Answer, Method, Progress, Run, StopReason
from planner.solvers.engines.usage import recording

log = logging.getLogger(__name__)

VERIFICATION_SHARE = 0.5
"""The largest share of the remaining time that is reserved for verification."""
_MIN_CPU_SECONDS = 0.01
"""Shorter CPU times say nothing about how busy the machine is."""


@dataclass(frozen=True, slots=True)
class Finished:
    """The answer of a method and the seconds that it took."""

    answer: Answer
    seconds: float
    build: float | None
    """The part of `seconds` that went into building a model, if the method reports it."""


class _BuildTimer:
    """A progress listener that times the phase `build`, and passes all reports on."""

    def __init__(self, request: Request) -> None:
        self._listener = request.progress
        self._start: float | None = None
        self.seconds: float | None = None

    def __call__(self, progress: Progress, answer: Answer | None) -> None:
        # The phase lasts from its first report until the first report of another phase.
        if progress.phase == "build":
            if self._start is None:
                self._start = progress.elapsed
        elif self._start is not None and self.seconds is None:
            self.seconds = progress.elapsed - self._start

        if self._listener is not None:
            self._listener(progress, answer)


def run_method(
    method: Method,
    instance: Instance,
    request: Request,
    *,
    previous: Plan | None = None,
    elapsed: float = 0.0,
    within: Run | None = None,
) -> Finished:
    """Run a method within the limits of the request.

    After Ctrl-C the answer has the best plan so far, if any, and `stopped_by` is `interrupt`.

    Parameters
    ----------
    method, instance, request
        What to run, on which instance, and with which limits, seed and options.
    previous
        A plan from which the method may start.
    elapsed
        Seconds of the time limit that are already spent, for example on loading.
    within
        The caller's own run, if the caller is in a worker process already. No second worker is
        started then, and stopping that run stops the method.
    """
    build_timer = _BuildTimer(request)
    run = Run(
        request.budget,
        seed=request.seed,
        options=request.options,
        previous=previous,
        listener=build_timer,
        elapsed=elapsed,
        stop=None if within is None else within.stop_event,
    )
    log.info("%s: running `%s`", instance.name, method.name)
    start = time.perf_counter()

    # `recording` notes which kinds of program, such as LPs, are solved within the block, and
    # `with_programs` adds that list to the answer.
    with recording() as with_programs:
        # An `isolated` method calls native code that may never return.
        if method.isolated or _needs_worker_to_stop(method, instance, run):
            answer = _run_in_worker(method, instance, run, is_in_worker=within is not None)
        else:
            answer = _run_in_process(method, instance, run)
        answer = with_programs(answer)

    # The trace is the history of objective and bound. By default it is what the run has recorded.
    if not answer.trace:
        answer = replace(answer, trace=tuple(run.trace))
    return Finished(answer, time.perf_counter() - start, build_timer.seconds)


def _run_in_process(method: Method, instance: Instance, run: Run) -> Answer:
    try:
        answer: Answer = resolve(method.entry)(instance, run)
    except KeyboardInterrupt:
        return _stop_with_incumbent(run, "interrupt")
    except MemoryError:
        return _stop_with_incumbent(run, "memory")
    except ImportError as error:
        from planner.solvers.messages import lacking

        raise BackendError(lacking(error)) from error
    return answer


def _stop_with_incumbent(run: Run, reason: StopReason) -> Answer:
    """Stop the run, and return the best answer that the method has reported."""
    run.stop()
    log.warning("stopped by %s; the best plan so far is kept", reason)
    return replace(run.incumbent or Answer(), stopped_by=reason, deterministic=False)


def _needs_worker_to_stop(method: Method, instance: Instance, run: Run) -> bool:
    """Return whether the method might overrun its time limit unless its process is ended."""
    # Workers need POSIX. A method `is_quick` if it ends soon, or often checks whether to stop.
    has_worker = os.name == "posix"
    return has_worker and run.budget.has_deadline and not method.is_quick(instance)


def _run_in_worker(method: Method, instance: Instance, run: Run, *, is_in_worker: bool) -> Answer:
    """Run a method in a worker process, after finding an initial solution in this process.

    A worker takes some tenths of a second to start, and may have no plan at the time limit. So a
    method can have an `opening`: a quick function that reports a plan to fall back on. If it proves
    that plan optimal, it returns the answer, and no worker is needed.
    """
    from planner.solvers.isolation import run_isolated, run_within

    # Without a time limit no fallback is needed. An opening that is often optimal runs even then,
    # which the method requests with `always_opens`.
    if method.opening is not None and (method.always_opens or run.budget.has_deadline):
        wall_start = time.perf_counter()
        cpu_start = time.process_time()
        try:
            optimal_answer: Answer | None = resolve(method.opening)(instance, run)
        except KeyboardInterrupt:
            return _stop_with_incumbent(run, "interrupt")
        if optimal_answer is not None:
            return optimal_answer

        if run.incumbent is not None:
            # Reserve time to verify the final plan, estimated from the opening's plan. On a busy
            # machine it takes longer, by the ratio of wall time to CPU time during the opening.
            cpu_seconds = max(time.process_time() - cpu_start, _MIN_CPU_SECONDS)
            slowdown = max(1.0, (time.perf_counter() - wall_start) / cpu_seconds)
            verify_seconds = slowdown * expected_seconds(instance, run.incumbent)
            run.reserve = min(verify_seconds, VERIFICATION_SHARE * (run.remaining() or 0.0))

    # The variable is for debuggers and profilers, which do not follow a method into a worker.
    if is_in_worker or os.environ.get("PLANNER_IN_PROCESS") == "1":
        return run_within(method.entry, instance, run)
    return run_isolated(method.entry, instance, run)
