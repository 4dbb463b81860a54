"""The code that runs on the workers of a Dask cluster.

A Dask task does not solve cases itself. It hands its batch to a solver process of our own and
supervises that, so that a crash or hang of a solver never takes a Dask worker with it. The client
also calls `close_run` and `end_run` on every worker, to stop the tasks of one run of a study.
"""

import importlib
import pickle
import threading
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from typing import Any

from planner.studies.running.cluster_workers import versions
from planner.studies.running.local import attend

SLICE = 2.0
"""Seconds after which a task returns its rows, so that the client can store them."""


def portable_task() -> Callable[..., Any]:
    """Return a function that calls `_task`, or returns `None` on a worker with other versions.

    Being local, it is pickled by value. A scheduler or worker without topoplan can load it, whereas
    a worker that cannot unpickle its task shuts down.
    """
    module_name = __name__
    wanted = versions()

    def task(*arguments: object) -> object:
        try:
            module = importlib.import_module(module_name)
            is_usable = module.versions() == wanted
        except Exception:  # A broken installation can raise anything; `Workers.check` reports it.
            return None
        return module._task(*arguments) if is_usable else None

    return task


@dataclass(slots=True)
class _RunState:
    """What a worker of Dask knows of one run."""

    stop: threading.Event = field(default_factory=threading.Event)
    is_closed: bool = False
    begun: list[str] = field(default_factory=list)
    """The keys of its tasks, finished ones included: their rows may not have arrived yet."""


_runs: dict[str, _RunState] = {}


def _task(run_id: str, key: str, bases: bytes, pickled_batch: bytes) -> bytes:
    """Return the pickled rows of one `SLICE` of a batch; `key` is the Dask task's own."""
    state = _runs.setdefault(run_id, _RunState())
    state.begun.append(key)  # First, so that `close_run` cannot miss a task that goes on.
    if state.is_closed:
        return pickle.dumps([])

    # The batch comes without its instances (bases), which all tasks of a run share.
    batch = replace(pickle.loads(pickled_batch), bases=pickle.loads(bases))
    return pickle.dumps(list(attend(batch, state.stop, seconds=SLICE)))


def close_run(run_id: str, *, interrupts: bool) -> list[str]:
    """Let no further task begin, and return the keys of those that have."""
    state = _runs.setdefault(run_id, _RunState())
    state.is_closed = True
    if interrupts:
        state.stop.set()
    return list(state.begun)


def end_run(run_id: str) -> None:
    """Interrupt the tasks of a run whose client is leaving, and forget their keys."""
    close_run(run_id, interrupts=True)
    _runs[run_id].begun.clear()
