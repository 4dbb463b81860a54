"""Runs a native search in a second thread, so that Python sees Ctrl-C and can stop the search.

Python handles signals only in the main thread, and only while that is not blocked in native code.
"""

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor, wait

from planner.solvers.contract import Run

_POLL_SECONDS = 0.02


def search_in_thread[Value](
    search: Callable[[], Value], stop: Callable[[], object], run: Run
) -> Value:
    """Return the result of `search`, and call `stop` if the run must end before that.

    Ctrl-C stops the run, so that the caller gets the best solution. If the run was stopped
    already, it raises `KeyboardInterrupt` as usual.
    """
    with ThreadPoolExecutor(1) as pool:
        searching = pool.submit(search)
        try:
            while not wait([searching], _POLL_SECONDS).done:
                if run.stopping():
                    break
        except KeyboardInterrupt:
            if run.stop_event.is_set():
                raise
            run.stop()
        finally:
            while not searching.done():  # Solvers ignore a request that precedes their search.
                stop()
                wait([searching], _POLL_SECONDS)
        return searching.result()
