"""The usable cores, and the memory limit and CPU priority of workers, through Linux's `/proc`.

A worker is a process that runs solvers, and leads its own process group. A *task* is a process or a
thread; Linux counts both against the same limits.

The memory limit is on resident memory, and the parent process enforces it by polling
`memory_share`. The kernel's `RLIMIT_DATA` is unsuitable: it counts the unused stacks and buffers of
each thread, and it makes allocations fail, on which native code crashes or hangs.

This module imports only the standard library, since `blas_environment` runs before numpy loads.
"""

import math
import mmap
import os
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

memory_limit: float | None = None
"""Bytes for each worker of this process; `planner serve` sets it."""

TASKS_PER_CORE = 16
"""Processes and threads to allow for each core in use. A worker takes up to half as many; the rest
is left for the user's other programs, which count against the same limit."""
FEW_TASKS = 512
"""Below this process limit, BLAS runs on one thread, since a server's workers need the rest."""
MOST_BLAS_THREADS = 4
"""Default size of a BLAS thread pool. Searches use one thread, or as many as `workers` asks for."""
THREAD_VARIABLES = (
    "OMP_NUM_THREADS",
    "OPENBLAS_NUM_THREADS",
    "MKL_NUM_THREADS",
    "VECLIB_MAXIMUM_THREADS",
)
"""The environment variables that size the thread pools of BLAS libraries as they load."""

_MAX_NICENESS = 19
"""The lowest CPU priority of Linux."""


def cores() -> int:
    """Return the cores that this process can use, by its affinity, CPU quota and process limit."""
    if sys.platform == "linux":
        limits = [len(os.sched_getaffinity(0))]
    else:
        limits = [os.cpu_count() or 1]

    # A control group may use `quota` microseconds of CPU time per `period`; cgroup v2, then v1.
    quotas = [
        *_cgroup_limits("", "cpu.max"),
        *_cgroup_limits("cpu", "cpu.cfs_quota_us", "cpu.cfs_period_us"),
    ]
    limits += [math.ceil(quota / period) for quota, period in quotas]

    limits += [tasks // TASKS_PER_CORE for tasks in _task_limits()]
    return max(1, min(limits))


def blas_environment() -> dict[str, str]:
    """Return the variable that limits the BLAS threads of a process that has yet to load numpy.

    Without it, numpy and scipy each start a thread per core, and crash at a process limit. OpenBLAS
    and MKL prefer their own variables to this one, so any setting by the user wins.
    """
    is_scarce = any(tasks < FEW_TASKS for tasks in _task_limits())
    threads = 1 if is_scarce else min(MOST_BLAS_THREADS, cores())
    return {"OMP_NUM_THREADS": os.environ.get("OMP_NUM_THREADS") or str(threads)}


def _task_limits() -> list[int]:
    """Return the limits of `ulimit -u` and control groups, which count processes and threads."""
    group_limits = [*_cgroup_limits("", "pids.max"), *_cgroup_limits("pids", "pids.max")]
    limits = [tasks for (tasks,) in group_limits]

    if os.name == "posix":
        user_limit = os.sysconf("SC_CHILD_MAX")
        if user_limit > 0:
            limits.append(user_limit)
    return limits


def _cgroup_limits(controller: str, *files: str) -> Iterator[list[int]]:
    """Yield the numbers in `files` for this process's control group and each group above it.

    `controller` is empty for cgroup v2. Groups without a limit, written `max` or -1, are skipped.
    """
    # Each line is `hierarchy:controllers:path of the group`.
    current_group = Path()
    with suppress(OSError):
        for line in Path("/proc/self/cgroup").read_text().splitlines():
            _, controllers, group_path = line.split(":", 2)
            if controller in controllers.split(","):
                current_group = Path(group_path.lstrip("/"))

    for group in (current_group, *current_group.parents):
        with suppress(OSError, ValueError):  # A missing file, or the word `max`.
            texts = [Path("/sys/fs/cgroup", controller, group, file).read_text() for file in files]
            numbers = [int(word) for text in texts for word in text.split()]
            if min(numbers) > 0:
                yield numbers


def limit_message() -> str:
    """Return the message for a worker that was killed for exceeding the memory limit."""
    limit = f"{(memory_limit or 0) / 1e9:.3g} GB"
    return f"this needs more than the {limit} of memory that the server allows (--max-memory)"


def memory_share(worker: int) -> float:
    """Return the share of the memory limit that a worker uses, given its process id.

    This counts the private resident pages of the worker and its solver programs, such as CBC.
    """
    if memory_limit is None:
        return 0.0

    pages = 0
    for pid in _process_tree(worker):
        with suppress(OSError):
            # A descendant in another process group belongs to a nested worker with its own limit.
            if os.getpgid(pid) == worker:
                _, resident, shared, *_ = Path(f"/proc/{pid}/statm").read_bytes().split()
                pages += int(resident) - int(shared)
    return pages * mmap.PAGESIZE / memory_limit


def renice(worker: int, niceness: int) -> None:
    """Set the CPU priority of a worker and its descendants `niceness` steps below our own."""
    target = min(_MAX_NICENESS, os.nice(0) + niceness)
    for pid in _process_tree(worker):
        with suppress(OSError):
            # This covers all threads of the process group that `pid` leads, if there is one.
            os.setpriority(os.PRIO_PGRP, pid, target)

            # With autogroups, Linux divides the CPU among sessions first, and each worker is a
            # session. So set the session's niceness too, which is the last word of this file.
            group = Path(f"/proc/{pid}/autogroup")
            if not group.read_bytes().endswith(b" %d\n" % target):
                group.write_bytes(b"%d" % target)


def _process_tree(pid: int) -> Iterator[int]:
    """Yield the id of a process, and those of all its descendants."""
    yield pid
    with suppress(OSError):
        for thread in Path(f"/proc/{pid}/task").iterdir():
            for child in (thread / "children").read_bytes().split():
                yield from _process_tree(int(child))
