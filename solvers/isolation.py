"""Runs a method in a worker process, so that time limits and Ctrl-C hold whatever native code does.

The parent sends the worker a request, and passes its progress reports on to the `Run`, which keeps
the best answer so far (the incumbent). At the time limit or on Ctrl-C, the worker gets a short
grace period to answer, and is then killed. If it is killed or crashes, the incumbent is the answer.

`run_isolated` does all of this. A caller that supervises its own worker starts it with `ask`, and
gets the answer after a stop from `kept`, after an exception from `failed`, or else from `crashed`.
"""

import os
import pkgutil
import signal
from collections.abc import Iterator
from dataclasses import replace
from typing import Any

from planner.models.base.errors import AuditError, BackendError, CapabilityError, InputError
from planner.solvers.child import Child, Gone
from planner.solvers.contract import Answer, Run, StopReason
from planner.solvers.messages import Failure, Part, Request, pack
from planner.solvers.resources import limit_message
from planner.solvers.supervision import POLL_SECONDS, counting_interrupts, supervise
from planner.solvers.warm import worker


def run_isolated(entry: str, instance: Any, run: Run) -> Answer:
    """Return the answer of a method that runs in a process of its own.

    The time limit holds within 10 % and a second, start-up included. At the limit, and on Ctrl-C,
    the method is asked to stop; if it does not, it is ended with every process it started, and the
    best incumbent it reported is the answer, with `stopped_by` set (there may be no plan in it). A
    second Ctrl-C ends it at once. Neither needs a main guard in the user's script, and outside of
    the main thread, where Ctrl-C does not arrive, `run.stop()` does the same.

    Parameters
    ----------
    entry
        `package.module:function` with the signature `(instance, run) -> Answer`; the module must
        be importable, not part of a script or notebook.
    instance
        Anything that can be pickled; also the options and the previous plan of `run`.

    Raises
    ------
    BackendError
        The process or its method crashed before there was an incumbent, or needs a package that is
        not installed.
    CapabilityError, InputError
        The method refused the instance.
    """
    if os.name != "posix":
        raise CapabilityError(
            "solver processes need Linux or macOS. Choose a method that needs none, or use WSL."
        )
    reason = run.stopping()
    if reason is not None:
        return kept(run, reason)

    with counting_interrupts() as interrupts, worker() as child:
        ask(child, entry, instance, run)
        # This waits for the worker's last message. `reason` says why it was stopped, if it was.
        message, reason = supervise(child, run, interrupts)

    if isinstance(message, Answer):
        return _merged_with_incumbent(message, run)
    if reason is not None:
        return kept(run, reason)
    if isinstance(message, Failure):
        return failed(message, run)
    return crashed(child, run)


def parts_isolated(entry: str, instance: Any, run: Run) -> Iterator[Any]:
    """Run a generator in a worker process, and yield its values until it ends or the run stops.

    Parameters
    ----------
    entry
        `package.module:function` with the signature `(instance, run) -> Iterator`.
    instance
        Anything that can be pickled; also the options of `run`.

    Raises
    ------
    AuditError, CapabilityError, InputError
        As the generator raised them.
    BackendError
        It failed in another way, or its process crashed.
    MemoryError
        It ran out of memory.
    """
    with worker(run.budget.workers) as child:
        ask(child, entry, instance, run)
        while run.stopping() is None:
            message = child.next_message(POLL_SECONDS)  # `None` if nothing has arrived yet.
            if isinstance(message, Part):  # One value of the generator.
                yield message.value
            elif isinstance(message, Failure):
                raise _exception_of(message)
            elif isinstance(message, Gone):  # The worker has exited without an answer.
                # SIGKILL is taken to come from our memory limit, or else from the system's.
                if child.end() == -signal.SIGKILL:
                    raise MemoryError(limit_message() if child.is_over_limit else "")
                raise BackendError(f"the process ended without a word:\n{child.tail.text}")
            elif message is not None:  # An empty answer marks the end of the generator.
                return


def run_within(entry: str, instance: Any, run: Run) -> Answer:
    """Run a method like `run_isolated`, but in this process, which is usually a worker."""
    from planner.solvers.worker import answer_of

    reason = run.stopping()
    if reason is not None:
        return kept(run, reason)

    # As in a separate worker, the method gets a run of its own, which reports to the caller's.
    method_run = Run(
        run.budget,
        seed=run.seed,
        options=run.options,
        previous=run.previous,
        listener=run.relay,
        elapsed=run.elapsed(),
        stop=run.stop_event,
    )
    method_run.reserve = run.reserve

    message = answer_of(lambda: pkgutil.resolve_name(entry)(instance, method_run))
    if isinstance(message, Answer):
        return _merged_with_incumbent(message, run)
    return failed(message, run)


def ask(child: Child, entry: str, instance: Any, run: Run) -> None:
    """Send a worker the request to run `entry`; raises `BackendError` if it cannot be pickled."""
    request = Request(
        entry=entry,
        instance=instance,
        budget=run.budget,
        seed=run.seed,
        options=dict(run.options),
        previous=run.previous,
        reserve=run.reserve,
    )
    try:
        packed = pack(request)
    except Exception as error:  # A `__reduce__` method may raise anything.
        raise BackendError(f"the request cannot be sent to a solver process: {error}") from error
    child.ask(packed, run.elapsed())


def _merged_with_incumbent(answer: Answer, run: Run) -> Answer:
    """Return the method's answer, with the incumbent's plan if it has none or a worse one."""
    # A method that ran to its end has chosen its plan deliberately, so that plan stands.
    finished_with_plan = answer.plan is not None and answer.stopped_by is None
    if answer.infeasible or finished_with_plan:
        return answer

    # `better` chooses the plan whose objective is closer to the last reported bound.
    last_bound = run.trace[-1].bound if run.trace else None
    best = run.better(answer, last_bound)

    # After an early stop, it depends on timing which plan was the incumbent.
    depends_on_timing = best.plan is not answer.plan and answer.stopped_by is not None
    return replace(best, deterministic=answer.deterministic and not depends_on_timing)


def kept(run: Run, reason: StopReason, note: str | None = None) -> Answer:
    """Return the run's incumbent, or an answer without a plan, marked as stopped by `reason`.

    `note` is a sentence on a crash or a lack of memory, which is added to the notes and failures.
    """
    best = run.incumbent or Answer()
    failures = () if note is None else (note,)
    notes = (*best.notes, *failures)
    return replace(best, stopped_by=reason, deterministic=False, notes=notes, failures=failures)


def _exception_of(failure: Failure) -> Exception:
    """Return the exception to raise in this process for a failure in the worker."""
    if failure.kind == "input":
        return InputError(failure.findings)
    classes = {"capability": CapabilityError, "audit": AuditError, "memory": MemoryError}
    exception_class = classes.get(failure.kind, BackendError)
    return exception_class(failure.message)


def failed(failure: Failure, run: Run) -> Answer:
    """Return the incumbent of a method that ran out of memory, or that crashed after a plan.

    Any other failure is raised as an exception.
    """
    if failure.kind == "memory":
        return kept(run, "memory", "The method ran out of memory.")

    # An incumbent makes up only for a failure of the solver or of the method's own code. The user
    # must hear of the others, such as bad input or a missing package.
    if failure.kind not in ("backend", "crash") or not run.has_plan:
        raise _exception_of(failure)

    last_line = failure.message.strip().splitlines()[-1]
    return kept(run, "crash", f"The method failed after this plan: {last_line}")


def crashed(child: Child, run: Run) -> Answer:
    """Return the incumbent of a worker that exited without an answer, with a note on the cause.

    Raises `BackendError` if there is no plan, unless the worker is known to have run out of memory.
    """
    exit_code = child.end()  # If a signal ended the worker, this is minus its number.
    log = child.tail.text  # The end of the worker's output.
    cause = f"exit code {exit_code}" if exit_code >= 0 else signal.Signals(-exit_code).name

    if child.is_over_limit:  # We killed it for exceeding the memory limit.
        return kept(run, "memory", f"The search ended early: {limit_message()}.")
    if "bad_alloc" in log or "MemoryError" in log:
        return kept(run, "memory", f"The solver process ran out of memory ({cause}).")

    hint = " (the system may have run out of memory)" if exit_code == -signal.SIGKILL else ""
    if not run.has_plan:
        raise BackendError(f"the solver process ended with {cause}{hint}:\n{log}")
    return kept(run, "crash", f"The solver process ended with {cause}{hint} after this plan.")
