"""The worker process: what comes back, whatever the method does."""

import contextlib
import logging
import os
import signal
import threading
import time
from pathlib import Path
from typing import Any

import engine_entries as entries
import pytest
from engine_models import Frozen
from engine_processes import is_alive
from repeats import repeated

from planner.models.base.errors import BackendError, CapabilityError, InputError
from planner.solvers import child, pipes, supervision, warm
from planner.solvers.contract import Answer, Budget, Progress, Run
from planner.solvers.engines import cbc
from planner.solvers.isolation import run_isolated


def children() -> list[int]:
    """Return the processes whose parent is this one."""
    found = []
    for stat in Path("/proc").glob("[0-9]*/stat"):
        with contextlib.suppress(OSError):
            if stat.read_text().rpartition(")")[2].split()[1] == str(os.getpid()):
                found.append(int(stat.parent.name))
    return found


def number(answer: Answer) -> int:
    assert isinstance(answer.plan, entries.ToyPlan)
    return answer.plan.number


def test_a_method_in_a_worker_receives_the_instance_and_all_run_settings() -> None:
    run = Run(
        Budget(time_limit=50.0, gap=0.1, workers=3),
        seed=7,
        options={"depth": 2},
        previous=entries.ToyPlan(number=4),
        elapsed=20.0,
    )
    answer = run_isolated("engine_entries:echo", {"flows": [1, 2]}, run)
    instance, budget, seed, options, previous, elapsed, folder = answer.notes
    assert instance == "{'flows': [1, 2]}"
    assert budget == repr(run.budget)
    assert (seed, options, previous) == ("7", "{'depth': 2}", "4")
    assert 20.0 <= float(elapsed) <= run.elapsed()
    assert folder == str(Path.cwd())


def test_reports_arrive_while_the_method_runs() -> None:
    """Progress and incumbents stream to the listener, which can stop the method."""
    seen: list[tuple[float | None, float | None, bool]] = []

    def listen(progress: Progress, answer: Answer | None) -> None:
        seen.append((progress.objective, progress.bound, answer is not None))
        if len(seen) == 2:
            run.stop()

    run = Run(listener=listen)
    answer = run_isolated("engine_entries:polite", None, run)
    assert seen == [(2.0, 0.5, True), (1.0, 0.5, True)]
    assert answer.stopped_by == "interrupt"
    assert number(answer) == 1
    assert [point.objective for point in run.trace] == [2.0, 1.0]


def test_a_method_that_watches_its_clock_stops_at_the_limit() -> None:
    """The worker knows the deadline itself, and says `time`, not `interrupt`."""
    answer = run_isolated("engine_entries:polite", None, Frozen(0.05))
    assert (answer.stopped_by, number(answer), answer.notes) == ("time", 1, ())


def test_a_method_that_ignores_its_limit_is_killed_with_its_children(tmp_path: Path) -> None:
    """Its incumbent is kept."""
    mark = tmp_path / "pid"
    run = Run(Budget(time_limit=0.1))
    run.elapsed = lambda: 0.1 if mark.exists() else 0.0
    answer = run_isolated("engine_entries:deaf", str(mark), run)
    assert (answer.stopped_by, number(answer), answer.deterministic) == ("time", 1, False)
    assert not answer.notes  # A limit is an ordinary end, which `stopped_by` tells.
    wait_for_the_end(mark.read_text())


@pytest.mark.exhaustive
def test_native_code_that_never_returns_is_ended(tmp_path: Path) -> None:
    """No Python runs in the worker any more, and yet the limit holds; there is no plan."""
    mark = tmp_path / "started"
    run = Run(Budget(time_limit=0.1))
    run.elapsed = lambda: 0.1 if mark.exists() else 0.0
    answer = run_isolated("engine_entries:native", {"started": str(mark)}, run)
    assert (answer.plan, answer.stopped_by) == (None, "time")


@pytest.mark.parametrize("limit", [0.1, 200.0, 1e5])
def test_grace_periods_keep_the_limit_and_the_time_for_verification(limit: float) -> None:
    """A limit holds within 10 % and a second; CBC is killed before its worker."""
    run = Frozen(limit)
    assert cbc._grace(run) < supervision._grace(run, "time") < 0.1 * limit + 1.0
    run.reserve = 10.0
    assert supervision._grace(run, "time") < 1.0


def test_a_limit_that_has_passed_starts_nothing() -> None:
    """A run without time left answers at once."""
    run = Run(Budget(time_limit=1.0), elapsed=2.0)
    assert run_isolated("nowhere:nothing", None, run).stopped_by == "time"


@pytest.mark.exhaustive
def test_processes_left_behind_are_ended() -> None:
    """A method that answers but leaves a process behind does not leak it."""
    answer = run_isolated("engine_entries:leaves_a_process", None, Run())
    wait_for_the_end(answer.notes[0])


@pytest.mark.exhaustive
def test_noise_on_standard_output_corrupts_nothing(caplog: pytest.LogCaptureFixture) -> None:
    """What native code, Python and child processes print goes to the log at DEBUG."""
    with caplog.at_level(logging.DEBUG, logger="planner.engines"):
        answer = run_isolated("engine_entries:noisy", None, Run())
    assert number(answer) == 1
    text = caplog.text
    for noise in ("\x00native noise", "more native noise", "python noise", "noise of a child"):
        assert noise in text


@pytest.mark.exhaustive
@pytest.mark.parametrize("size", [0, 100_000])
def test_an_answer_arrives_however_long_it_takes_to_read(size: int) -> None:
    """The worker has exited long before its answer is unpickled."""
    answer = run_isolated("engine_entries:heavy", size, Run())
    assert (number(answer), answer.stopped_by) == (1, None)
    assert isinstance(answer.plan, entries.HeavyPlan)
    assert len(answer.plan.numbers) == size


@pytest.mark.exhaustive
def test_an_answer_on_its_way_is_waited_for(monkeypatch: pytest.MonkeyPatch) -> None:
    """The time to stop is over while the answer comes in, a piece at a time."""
    read, end = pipes._Pipe.readinto, child.Child.end_after_message
    run, overdue, received = Run(), threading.Event(), []

    def pause_midway(pipe: pipes._Pipe, buffer: memoryview) -> int:
        if sum(received) > 2**16:
            run.stop()
            overdue.wait()
        received.append(read(pipe, buffer[: 2**14]))
        return received[-1]

    def end_after_message(worker: child.Child) -> None:
        end(worker)
        overdue.set()

    monkeypatch.setattr(pipes._Pipe, "readinto", pause_midway)
    monkeypatch.setattr(child.Child, "end_after_message", end_after_message)
    monkeypatch.setattr(child, "_STALLED", 3600.0)
    monkeypatch.setattr(supervision, "_grace", lambda run, reason: 0.0)
    answer = run_isolated("engine_entries:heavy", 200_000, run)
    assert overdue.is_set()
    assert (number(answer), answer.stopped_by) == (1, None)


@pytest.mark.exhaustive
def test_an_answer_without_the_plan_keeps_the_incumbent() -> None:
    """A method that reports a plan and then answers without one loses nothing."""
    answer = run_isolated("engine_entries:forgets_its_plan", None, Run())
    assert (number(answer), answer.stopped_by, answer.notes) == (1, "time", ("out of time",))


@repeated(
    ("entry", "instance", "words"),
    [
        ("aborts", False, "SIGABRT"),
        ("segfaults", None, "SIGSEGV"),
        ("forks_and_aborts", None, "SIGABRT"),
        ("exits", None, "SystemExit: 3"),
        ("raises", {"kind": "value"}, "ValueError: a defect"),
        ("raises", {"kind": "backend"}, "the backend gave up"),
        ("wrong_type", None, "returned int, not an Answer"),
        ("unpicklable", None, "pickle"),
        ("no_such_function", None, "no_such_function"),
    ],
    quick=1,
    in_ci=(0, 2, 3, 4, 6, 7),
)
def test_a_crash_without_a_plan_is_an_error(entry: str, instance: Any, words: str) -> None:
    """The error carries the end of what the process said."""
    with pytest.raises(BackendError, match=words):
        run_isolated(f"engine_entries:{entry}", instance, Run())


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("entry", "instance"), [("aborts", True), ("raises", {"kind": "value", "report": True})]
)
def test_a_crash_keeps_the_incumbent(entry: str, instance: Any) -> None:
    """A plan that was reported before a crash is the answer, and says so."""
    answer = run_isolated(f"engine_entries:{entry}", instance, Run())
    assert (number(answer), answer.stopped_by, answer.deterministic) == (1, "crash", False)
    assert "after this plan" in answer.notes[-1]


@pytest.mark.exhaustive
def test_refusals_of_a_method_arrive_as_they_were() -> None:
    """Errors for the user keep their type and findings across the process."""
    with pytest.raises(CapabilityError, match="choose `other`"):
        run_isolated("engine_entries:raises", {"kind": "capability"}, Run())
    with pytest.raises(InputError) as caught:
        run_isolated("engine_entries:raises", {"kind": "input"}, Run())
    assert [(found.code, found.path) for found in caught.value.findings] == [("bad-field", "a.b")]


@pytest.mark.exhaustive
def test_a_memory_error_is_reported_as_the_stop_reason_and_keeps_any_incumbent() -> None:
    for report in (False, True):
        answer = run_isolated("engine_entries:raises", {"kind": "memory", "report": report}, Run())
        assert (answer.plan is not None, answer.stopped_by) == (report, "memory")


def test_what_cannot_be_sent_is_refused() -> None:
    """A request that cannot be pickled is an error that says so."""
    with pytest.raises(BackendError, match="cannot be sent"):
        run_isolated("engine_entries:echo", lambda: None, Run())


@pytest.mark.exhaustive
def test_it_works_from_a_thread() -> None:
    """Outside of the main thread no signal handler is touched, and `stop` still works."""
    run = Run()
    answers: list[Answer] = []
    thread = threading.Thread(
        target=lambda: answers.append(run_isolated("engine_entries:polite", None, run))
    )
    thread.start()
    while run.incumbent is None and thread.is_alive():
        time.sleep(0.01)
    run.stop()
    thread.join()
    assert [answer.stopped_by for answer in answers] == ["interrupt"]


@pytest.mark.exhaustive
def test_a_listener_that_fails_leaves_no_process(tmp_path: Path) -> None:
    """An exception of the caller's own listener passes, and the worker is gone."""

    def listen(progress: Progress, answer: Answer | None) -> None:
        raise ZeroDivisionError

    warm.dismiss_all()
    before = children()
    with pytest.raises(ZeroDivisionError):
        run_isolated("engine_entries:deaf", str(tmp_path / "pid"), Run(listener=listen))
    assert children() == before


@pytest.mark.exhaustive
def test_missing_package_is_named_whatever_was_found() -> None:
    """A solver that is not installed is no crash of one, even after an incumbent."""
    with pytest.raises(BackendError, match="Install the package `a_solver_that_is_not_there`"):
        run_isolated("engine_entries:lacking", None, Run())


def worker_says():
    return run_isolated("engine_entries:own_process", None, Run()).notes


def wait_for_the_end(pid):
    for _ in range(1000):
        if not is_alive(int(pid)):
            return
        time.sleep(0.01)
    pytest.fail("the worker still runs")


@pytest.mark.exhaustive
def test_a_warm_worker_follows_the_environment_and_forgets_a_stop(monkeypatch):
    pid = worker_says()[0]
    run = Run(listener=lambda progress, answer: run.stop())
    assert run_isolated("engine_entries:polite", None, run).stopped_by == "interrupt"
    monkeypatch.setenv("COLOUR", "blue")
    assert worker_says() == (pid, "blue", "None")


@pytest.mark.exhaustive
def test_a_worker_without_work_ends(monkeypatch):
    monkeypatch.setattr(warm, "IDLE", 0.05)
    pid = worker_says()[0]
    wait_for_the_end(pid)
    assert worker_says()[0] != pid


@pytest.mark.exhaustive
def test_a_worker_that_died_while_waiting_is_replaced():
    pid = int(worker_says()[0])
    os.kill(pid, signal.SIGKILL)
    os.waitid(os.P_PID, pid, os.WEXITED | os.WNOWAIT)
    assert int(worker_says()[0]) != pid
