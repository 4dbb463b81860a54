"""Limits the number of BLAS threads of numpy and scipy.

OpenBLAS takes every core and lets its threads spin while they wait for one another. On a machine
that does anything else, small matrices then take ten times as long or more than on one thread.
"""

import contextlib
import ctypes
import functools
import importlib
import threading
from collections.abc import Callable, Iterator
from pathlib import Path

from threadpoolctl import ThreadpoolController

_lock = threading.Lock()
_restorers: list[Callable[[], None]] = []
"""One stack for all threads, so that the last block to end restores the host program's limits."""


@contextlib.contextmanager
def blas_threads(count: int | None) -> Iterator[None]:
    """Let numpy and scipy use `count` BLAS threads (one if `None`) within the block."""
    with _lock:
        limiter = _controller().limit(limits=count or 1, user_api="blas")
        _restorers.append(limiter.restore_original_limits)
    try:
        yield
    finally:
        with _lock:
            restore_limits = _restorers.pop()
            restore_limits()


@functools.cache
def _controller() -> ThreadpoolController:
    # threadpoolctl sees only loaded libraries, and methods import `scipy.linalg` on first use.
    # Loading the OpenBLAS of scipy's wheel directly takes a tenth as long as that import.
    site_packages = Path(importlib.import_module("scipy").__path__[0]).parent
    for path in site_packages.glob("scipy.libs/libscipy_openblas*"):
        with contextlib.suppress(OSError):
            ctypes.CDLL(str(path))
    return ThreadpoolController()
