"""Lock files beside a store, named `.STORE.WHO.lock`, with one file for each running study.

The holder has a kernel lock (`flock`) on its file, which is released even if it is killed. On a
network disk, other hosts may not see that lock, but they do see the file.
"""

import glob
import os
import socket
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from planner.models.base.errors import InputError, refuse

OPENING = "opening"
"""The name of the lock that a run holds briefly, while it takes its own and checks the store."""


def holders(store: Path) -> set[str]:
    """Return who has a lock file: the runs on any host, and those that were killed."""
    store = store.resolve()
    files = store.parent.glob(f".{glob.escape(store.name)}.*.lock")
    return {file.name.split(".")[-2] for file in files}


def remove_stale(store: Path) -> None:
    """Remove the lock files of killed runs; the caller holds `OPENING`."""
    # Taking a lock fails if its holder is alive, and releasing it removes the file.
    for who in holders(store) - {OPENING}:
        with suppress(InputError, OSError), locked(store, who):
            pass


@contextmanager
def locked(store: Path, who: str, *, wait: bool = False) -> Iterator[None]:
    """Hold the lock of `who`; if it is taken, raise `InputError` unless `wait` is true."""
    import fcntl

    store = store.resolve()
    path = store.with_name(f".{store.name}.{who[:16]}.lock")
    while True:
        with path.open("a+", encoding="utf-8") as file:
            try:
                fcntl.flock(file, fcntl.LOCK_EX | (0 if wait else fcntl.LOCK_NB))
            except BlockingIOError:
                file.seek(0)
                holder = file.read() or "another process"
                message = f"{holder} is running the same study on `{store}`"
                raise refuse("store-busy", message, "Wait for it, or stop it.") from None

            # The last holder may have removed the file since we opened it. A lock on a removed
            # file excludes nobody, so start again.
            if os.fstat(file.fileno()).st_nlink == 0:
                continue

            file.truncate(0)
            file.write(f"process {os.getpid()} on {socket.gethostname()}")
            file.flush()
            try:
                yield
            finally:
                path.unlink(missing_ok=True)
            return
