"""Cores, threads and workers on other machines: login nodes, containers and Macs."""

import errno
import os
import site
import subprocess
import sys
from pathlib import Path

import pytest
import threadpoolctl
from unprivileged import run_python

from planner.models.base.errors import BackendError
from planner.solvers import child, resources, warm
from planner.solvers.contract import Run
from planner.solvers.engines import versions
from planner.solvers.engines.threads import blas_threads
from planner.solvers.isolation import run_isolated

SESSION = "0::/user.slice/user-7.slice/session-1.scope"
V1 = "5:pids:/jobs/7\n4:cpu,cpuacct:/slurm/7\n3:cpuset:/other"
TWO_CPUS = "200000 100000"


@pytest.fixture
def machine(monkeypatch, tmp_path):
    """Describe a machine of 128 cores by its control groups and its `ulimit -u`."""

    def describe(groups="0::/", files=(), processes=-1):
        texts = {f"sys/fs/cgroup/{name}": text for name, text in dict(files).items()}
        for name, text in ({"proc/self/cgroup": groups} | texts).items():
            (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
            (tmp_path / name).write_text(f"{text}\n")

        def path(first="", *rest):
            is_system = first.startswith(("/proc", "/sys"))
            return Path(f"{tmp_path}{first}" if is_system else first, *rest)

        sysconf = os.sysconf
        monkeypatch.setattr(resources, "Path", path)
        monkeypatch.setattr(os, "sched_getaffinity", lambda pid: range(128), raising=False)
        monkeypatch.setattr(os, "cpu_count", lambda: 128)
        monkeypatch.setattr(
            os, "sysconf", lambda name: processes if name == "SC_CHILD_MAX" else sysconf(name)
        )

    for name in resources.THREAD_VARIABLES:
        monkeypatch.delenv(name, raising=False)
    return describe


@pytest.mark.parametrize(
    ("groups", "files", "cores"),
    [
        ("0::/", {}, 128),
        ("0::/", {"cpu.max": "max 100000", "pids.max": "max"}, 128),
        ("0::/", {"cpu.max": TWO_CPUS}, 2),
        ("0::/", {"cpu.max": "150000 100000"}, 2),
        ("0::/", {"cpu.max": "20000000 100000"}, 128),
        (SESSION, {"user.slice/user-7.slice/cpu.max": TWO_CPUS}, 2),
        (SESSION, {"user.slice/user-8.slice/cpu.max": TWO_CPUS}, 128),
        (SESSION, {"user.slice/user-7.slice/cpu.max": "8 1", "user.slice/cpu.max": "3 1"}, 3),
        (SESSION, {"user.slice/user-7.slice/pids.max": "100"}, 6),
        (V1, {"cpu/slurm/cpu.cfs_quota_us": "4", "cpu/slurm/cpu.cfs_period_us": "1"}, 4),
        (V1, {"cpu/cpu.cfs_quota_us": "4", "cpu/cpu.cfs_period_us": "1"}, 4),
        (V1, {"cpu/cpu.cfs_quota_us": "-1", "cpu/cpu.cfs_period_us": "1"}, 128),
        (V1, {"pids/jobs/pids.max": "80"}, 5),
    ],
)
def test_the_core_count_follows_the_tightest_cgroup_quota(machine, groups, files, cores):
    machine(groups, files)
    assert resources.cores() == cores


@pytest.mark.parametrize(("processes", "cores"), [(10, 1), (61, 3), (128, 8), (10**6, 128)])
def test_a_process_limit_bounds_the_workers(machine, processes, cores):
    from planner.service.settings import Settings
    from planner.studies.running.local import Local

    machine(processes=processes)
    assert resources.cores() == Local(None, 1, None).workers == cores
    assert Settings(data=Path()).workers == max(1, cores // 2)


def environment_of_worker(threads=None):
    worker = child.Child.__new__(child.Child)
    worker._threads, worker._folder = threads, ""
    return worker._environment()


@pytest.mark.parametrize(
    ("processes", "own", "threads"),
    [(-1, None, "4"), (512, None, "4"), (128, None, "1"), (-1, "", "4"), (40, "9", "9")],
)
def test_a_worker_starts_few_blas_threads(machine, monkeypatch, processes, own, threads):
    machine(processes=processes)
    if own is not None:
        monkeypatch.setenv("OMP_NUM_THREADS", own)
    assert environment_of_worker()["OMP_NUM_THREADS"] == threads
    assert "OPENBLAS_NUM_THREADS" not in environment_of_worker()
    assert environment_of_worker(1)["OPENBLAS_NUM_THREADS"] == "1"
    assert os.environ.get("OMP_NUM_THREADS") == own


def test_blas_threads_stay_within_a_quota(machine):
    machine(files={"cpu.max": TWO_CPUS})
    assert resources.blas_environment() == {"OMP_NUM_THREADS": "2"}


POOL_OF_COMMAND = """
import atexit, sys, threadpoolctl
from planner.cli.main import main
from planner.solvers import resources

def report():
    import numpy
    print(*{each["num_threads"] for each in threadpoolctl.threadpool_info()})

resources.MOST_BLAS_THREADS = 1
atexit.register(report)
sys.argv = ["planner", "check", "missing.yaml"]
main()
"""


def without_thread_settings():
    return {name: value for name, value in os.environ.items() if "_THREAD" not in name}


@pytest.mark.skipif(sys.platform != "linux" or resources.cores() < 2, reason="needs two cores")
@pytest.mark.parametrize(
    ("own", "threads"),
    [
        ({}, 1),
        pytest.param({"MKL_NUM_THREADS": "2"}, 1, marks=pytest.mark.exhaustive),
        pytest.param({"OMP_NUM_THREADS": "2"}, 2, marks=pytest.mark.exhaustive),
        pytest.param({"OPENBLAS_NUM_THREADS": "2"}, 2, marks=pytest.mark.exhaustive),
    ],
)
def test_the_command_limits_openblas_before_it_loads_unless_the_user_has(own, threads, tmp_path):
    command = [sys.executable, "-c", POOL_OF_COMMAND]
    environment = without_thread_settings() | own
    done = subprocess.run(command, env=environment, cwd=tmp_path, capture_output=True, check=False)
    assert int(done.stdout) == threads


@pytest.mark.exhaustive
def test_the_library_leaves_the_environment_and_threads_of_its_host(tmp_path):
    code = """if True:
        import os, pathlib, scipy.linalg, threadpoolctl
        before = dict(os.environ), threadpoolctl.threadpool_info()
        import planner as pl
        for problem in ("gossip_rates", "entanglement_scheduling"):
            pathlib.Path("case.yaml").write_text(pl.new(problem))
            pl.solve("case.yaml")
        assert dict(os.environ) == before[0]
        assert all(pool in threadpoolctl.threadpool_info() for pool in before[1])
    """
    command = [sys.executable, "-c", code]
    subprocess.run(command, env=without_thread_settings(), cwd=tmp_path, check=True)


def test_overlapping_solves_restore_the_threads_of_their_host():
    with blas_threads(3):
        before = threadpoolctl.threadpool_info()
        first, second = blas_threads(1), blas_threads(2)
        first.__enter__()
        second.__enter__()
        first.__exit__(None, None, None)
        second.__exit__(None, None, None)
        assert threadpoolctl.threadpool_info() == before


@pytest.mark.exhaustive
def test_a_crash_keeps_the_plan_where_an_exited_group_takes_no_signal(monkeypatch):
    """macOS answers EPERM."""
    warm.dismiss_all()

    def killpg(group, number, real=os.killpg):
        real(group, number)
        raise PermissionError(errno.EPERM, os.strerror(errno.EPERM))

    monkeypatch.setattr(os, "killpg", killpg)
    answer = run_isolated("engine_entries:aborts", True, Run())
    assert (answer.plan.number, answer.stopped_by) == (1, "crash")


def test_site_packages_stay_behind_the_standard_library(monkeypatch):
    """The backport `dataclasses` would otherwise replace the module in each worker."""
    root = str(Path(child.__file__).parents[2])
    monkeypatch.setenv("PYTHONPATH", "own")
    monkeypatch.setattr(site, "getsitepackages", lambda: ["elsewhere"])
    assert environment_of_worker()["PYTHONPATH"].split(os.pathsep) == [root, "own"]
    monkeypatch.setattr(site, "getusersitepackages", lambda: root)
    assert environment_of_worker()["PYTHONPATH"] == "own"
    monkeypatch.setattr(site, "getusersitepackages", lambda: "elsewhere")
    monkeypatch.setattr(site, "getsitepackages", lambda: [root])
    monkeypatch.delenv("PYTHONPATH")
    assert environment_of_worker()["PYTHONPATH"] == ""


@pytest.mark.exhaustive
def test_a_worker_runs_from_a_folder_that_the_user_may_not_enter(tmp_path):
    code = """if True:
        import os, sys
        sys.path.append(sys.argv[1])
        os.chmod(".", 0)
        from planner.solvers.contract import Run
        from planner.solvers.isolation import run_isolated
        print(run_isolated("engine_entries:echo", 7, Run()).notes[0])
    """
    try:
        assert run_python(code, Path(__file__).parent / "support", cwd=tmp_path) == "7\n"
    finally:
        tmp_path.chmod(0o700)


@pytest.mark.parametrize("program", [b"\0 for another processor", b"#!/bin/sh\nexit 127"])
def test_a_bundled_cbc_that_does_not_run_is_passed_over(monkeypatch, tmp_path, program):
    bundled, own = tmp_path / "bundled", tmp_path / "cbc"
    bundled.write_bytes(program)
    bundled.chmod(0o755)
    monkeypatch.setattr("cbcbox.cbc_bin_path", lambda: str(bundled))
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(BackendError, match="Use backend `highs`"):
        versions.cbc_executable()
    own.touch(0o755)
    assert versions.cbc_executable() == str(own)


def test_a_worker_starts_without_space_for_its_temporary_folder(tmp_path, monkeypatch):
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path / "missing"))
    worker = child.Child()
    try:
        assert worker.is_free()
    finally:
        worker.end()
