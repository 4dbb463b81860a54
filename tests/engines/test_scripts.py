"""The worker process used from scripts, and Ctrl-C."""

import os
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest
from engine_processes import is_alive
from repeats import repeated

HERE = Path(__file__).parent
SEARCH_PATH = os.pathsep.join([str(HERE / "support"), str(HERE.parents[1])])

PROLOGUE = """
import sys
sys.stdout.write("started\\n")
from planner.solvers.contract import Budget, Run
from planner.solvers.isolation import run_isolated
"""
EPILOGUE = """
number = None if answer.plan is None else answer.plan.number
sys.stdout.write(f"{number} {answer.stopped_by}\\n")
"""


def start(script: Path, folder: Path | None = None) -> "subprocess.Popen[str]":
    environment = {**os.environ, "PYTHONPATH": SEARCH_PATH}
    return subprocess.Popen(
        [sys.executable, str(script)],
        env=environment,
        cwd=folder,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        start_new_session=True,
    )


def wait_for(path: Path, process: "subprocess.Popen[str]") -> None:
    while not path.exists() and process.poll() is None:
        time.sleep(0.01)


def write(folder: Path, body: str) -> Path:
    script = folder / "script.py"
    script.write_text(PROLOGUE + body + EPILOGUE)
    return script


@pytest.mark.slow
def test_a_script_read_from_stdin_can_start_a_worker(tmp_path: Path) -> None:
    """There is no file to import again, as in a notebook."""
    body = 'answer = run_isolated("engine_entries:integer_programme", None, Run())'
    done = subprocess.run(
        [sys.executable, "-"],
        input=PROLOGUE + body + EPILOGUE,
        env={**os.environ, "PYTHONPATH": SEARCH_PATH},
        cwd=tmp_path,
        capture_output=True,
        text=True,
    )
    assert (done.stdout, done.stderr) == ("started\n10 None\n", "")


@pytest.mark.exhaustive
def test_a_script_without_a_main_guard(tmp_path: Path) -> None:
    """The worker does not import the script again, and Ctrl-C works again afterwards.

    It has the script's own search path, to which the working folder does not belong.
    """
    (tmp_path / "mine.py").write_text("from engine_entries import noisy")
    folder = tmp_path / "elsewhere"
    folder.mkdir()
    (folder / "secrets.py").write_text("raise SystemError('shadows the library')")
    body = (
        'answer = run_isolated("mine:noisy", None, Run())\n'
        'assert run_isolated("engine_entries:integer_programme", None, Run()).objective == 10\n'
        "import os, signal\n"
        "try:\n"
        "    os.kill(os.getpid(), signal.SIGINT)\n"
        "except KeyboardInterrupt:\n"
        '    sys.stdout.write("back ")'
    )
    out, err = start(write(tmp_path, body), folder).communicate()
    assert (out, err) == ("started\nback 1 None\n", "")


@pytest.mark.exhaustive
@repeated("whole_group", [False, True], quick=(1,))
def test_ctrl_c_in_native_code_keeps_the_incumbent(tmp_path: Path, whole_group: bool) -> None:
    """A presolve that never returns: one Ctrl-C, no traceback, the plan so far.

    A terminal sends the signal to the whole foreground group, `kill` to one process.
    """
    mark = tmp_path / "native"
    body = (
        f"setting = {{'started': {str(mark)!r}, 'report': True}}\n"
        'answer = run_isolated("engine_entries:native", setting, Run())'
    )
    process = start(write(tmp_path, body))
    wait_for(mark, process)
    send = os.killpg if whole_group else os.kill
    send(process.pid, signal.SIGINT)
    out, err = process.communicate(timeout=120)
    assert (out, err) == ("started\n1 interrupt\n", "")


@pytest.mark.slow
def test_ctrl_c_without_an_incumbent_returns_an_answer_without_a_plan(tmp_path: Path) -> None:
    mark = tmp_path / "native"
    body = (
        f"setting = {{'started': {str(mark)!r}}}\n"
        'answer = run_isolated("engine_entries:native", setting, Run())'
    )
    process = start(write(tmp_path, body))
    wait_for(mark, process)
    process.send_signal(signal.SIGINT)
    assert process.communicate(timeout=120) == ("started\nNone interrupt\n", "")


@pytest.mark.exhaustive
def test_a_second_ctrl_c_ends_it_at_once(tmp_path: Path) -> None:
    """With a grace of an hour, only the second one can have ended it."""
    mark, heard = tmp_path / "pid", tmp_path / "heard"
    body = (
        "from planner.solvers import supervision\n"
        "from pathlib import Path\n"
        f"supervision._grace = lambda run, reason: Path({str(heard)!r}).touch() or 3600.0\n"
        f'answer = run_isolated("engine_entries:deaf", {str(mark)!r}, Run())'
    )
    process = start(write(tmp_path, body))
    wait_for(mark, process)
    process.send_signal(signal.SIGINT)
    wait_for(heard, process)
    process.send_signal(signal.SIGINT)
    assert process.communicate(timeout=120) == ("started\n1 interrupt\n", "")


def test_the_worker_ends_with_its_planner(tmp_path: Path) -> None:
    """Killing the planner leaves neither the worker nor what it started."""
    mark = tmp_path / "pid"
    body = f'answer = run_isolated("engine_entries:deaf", {str(mark)!r}, Run())'
    process = start(write(tmp_path, body))
    wait_for(mark, process)
    process.kill()
    process.communicate()
    sleeper = int(mark.read_text())
    for _ in range(500):
        if not is_alive(sleeper):
            break
        time.sleep(0.01)
    else:
        pytest.fail("the process that the worker started still runs")
