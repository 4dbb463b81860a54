"""Lock files beside a store: one for each run, visible even to a host that cannot see the lock."""

import glob
import os
import socket
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from planner.models.base.errors import InputError, refuse

OPENING = "opening"
"""The holder of the lock under which runs take their own locks, and check the store."""


def holders(store: Path) -> set[str]:
    """Return who has a lock file: the runs on any host, and those that were killed."""
    store = store.resolve()
    files = store.parent.glob(f".{glob.escape(store.name)}.*.lock")
    return {file.name.split(".")[-2] for file in files}


def remove_stale(store: Path) -> None:
    """Remove the lock files of killed runs; the caller holds `OPENING`."""
    for who in holders(store) - {OPENING}:
        with suppress(InputError, OSError), locked(store, who):
            pass


@contextmanager
def locked(store: Path, who: str, *, wait: bool = False) -> Iterator[None]:
    """Hold a lock of the kernel, which any death frees, on a file that goes with it."""
    import fcntl

    store = store.resolve()
    path = store.with_name(f".{store.name}.{who[:16]}.lock")
    while True:
        with path.open("a+", encoding="utf-8") as file:
            try:
                fcntl.flock(file, fcntl.LOCK_EX | (0 if wait else fcntl.LOCK_NB))
            except BlockingIOError:
                file.seek(0)
                message = (
                    f"{file.read() or 'another process'} is running the same study on `{store}`"
                )
                raise refuse("store-busy", message, "Wait for it, or stop it.") from None
            if not os.fstat(file.fileno()).st_nlink:
                continue  # Its last holder has removed it in between.
            file.truncate(0)
            file.write(f"process {os.getpid()} on {socket.gethostname()}")
            file.flush()
            try:
                yield
            finally:
                path.unlink(missing_ok=True)
            return
