"""Atomic writing of output files: a failed write leaves the previous files as they were.

Each file is written as a *draft*, a temporary file in the same folder, and then renamed to its
*target*, the requested path with symbolic links resolved. A *stream*, such as a pipe or
`/dev/stdout`, cannot be replaced by a rename and is written directly.
"""

import errno
import os
import secrets
import stat
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from pathlib import Path
from typing import IO

from planner.models.base.errors import InputError, refuse

Content = str | bytes | Callable[[IO[bytes]], object]
"""Text (written as UTF-8, line ends unchanged), bytes, or a function that fills a binary file."""

NO_SPACE = (errno.ENOSPC, errno.EDQUOT)

_DESCRIPTORS = ("/dev/stdout", "/dev/stderr", "/dev/fd/*", "/proc/*/fd/*")
_SKIPS_GENERATED = ContextVar("skips_generated", default=False)


@contextmanager
def skipping_generated() -> Iterator[None]:
    """Make trial exports cheap, by not writing large files in this thread.

    A file counts as large if its content is given as a function. A call of `write_files` with such
    a file then writes nothing. Other calls still write, as some exporters read their files back.
    """
    token = _SKIPS_GENERATED.set(True)
    try:
        yield
    finally:
        _SKIPS_GENERATED.reset(token)


def write_files(
    files: Mapping[Path, Content], *, staged: Mapping[Path, Path] | None = None
) -> list[Path]:
    """Write files that belong together, the main one first; return their paths.

    All are written under temporary names before any is renamed into place. A replaced file keeps
    its permissions, a symbolic link keeps pointing at it, and devices and pipes are written to
    directly. Raises `OSError`, whose `filename` is the path that failed.

    A file in `staged` waits under the given second path until the main file is replaced. If readers
    of the new main file look there too, a kill at any moment leaves the old or the new files.
    """
    if _SKIPS_GENERATED.get() and any(map(callable, files.values())):
        return list(files)

    staged = staged or {}
    streams = [path for path in files if is_stream(path)]
    targets = {path: Path(os.path.realpath(path)) for path in files if path not in streams}
    drafts = {path: _draft_in(target.parent) for path, target in targets.items()}

    try:
        for path, draft in drafts.items():
            with _reported_as(path):
                _write_draft(draft, targets[path], files[path])
        for path in streams:
            with _reported_as(path), path.open("wb") as file:
                _fill(file, files[path])

        # The main file appears last, so that its readers find the files that it refers to.
        for path in reversed(drafts):
            with _reported_as(path):
                drafts[path].replace(staged.get(path, targets[path]))
        for path, waiting in staged.items():
            with _reported_as(path):
                waiting.replace(targets[path])
    finally:
        for draft in drafts.values():
            with suppress(OSError):
                draft.unlink()
    return list(files)


def write_file(path: Path, content: Content) -> list[Path]:
    """Call `write_files` for a single file."""
    return write_files({path: content})


def replace_link(link: Path) -> None:
    """Replace a symbolic link by a copy of its target, in one rename; raises `OSError`."""
    target = Path(os.path.realpath(link))
    draft = _draft_in(link.parent)
    try:
        write_file(draft, target.read_bytes())
        with suppress(OSError):  # Some file systems have no permissions.
            draft.chmod(stat.S_IMODE(target.stat().st_mode))
        draft.replace(link)
    finally:
        draft.unlink(missing_ok=True)


def is_stream(path: Path) -> bool:
    """Return whether a path is a device, a pipe or an open descriptor, which cannot be replaced."""
    try:
        mode = path.stat().st_mode
    except OSError:
        return False
    return stat.S_ISCHR(mode) or stat.S_ISFIFO(mode) or any(map(path.match, _DESCRIPTORS))


def unwritable(path: Path, error: OSError, code: str = "file-unwritable") -> InputError:
    """Return the error to show for a failed write: `disk-full`, or else `code`."""
    message = f"`{error.filename or path}` cannot be written: {error.strerror or error}"
    if error.errno in NO_SPACE:
        return refuse("disk-full", message, "Free disk space, or choose another location.")
    return refuse(code, message, "Choose another location.")


def _draft_in(folder: Path) -> Path:
    # The target's name is not part of the draft's: it may already have the maximum length.
    return folder / f".planner-{secrets.token_hex(8)}"


def _write_draft(draft: Path, target: Path, content: Content) -> None:
    """Write `draft` to disk, with the owner and permissions of `target` if that exists."""
    old = _status_if_replaceable(target)
    with draft.open("xb") as file:
        if old is not None and os.name == "posix":
            # Group and owner are set separately (-1 leaves the other as it is), since anyone may
            # choose among their groups, but only root may set the owner.
            with suppress(OSError):
                os.fchown(file.fileno(), -1, old.st_gid)
            with suppress(OSError):
                os.fchown(file.fileno(), old.st_uid, -1)
            with suppress(OSError):  # Some file systems have no permissions.
                os.fchmod(file.fileno(), stat.S_IMODE(old.st_mode))

        _fill(file, content)
        file.flush()
        os.fsync(file.fileno())


def _status_if_replaceable(target: Path) -> os.stat_result | None:
    """Return the status of the file to replace, if any; raise `OSError` if it has to stay."""
    try:
        status = target.stat()
    except FileNotFoundError:
        return None

    if not stat.S_ISREG(status.st_mode):
        number = errno.EISDIR if stat.S_ISDIR(status.st_mode) else errno.EINVAL
        raise OSError(number, "it is not a regular file")
    if not os.access(target, os.W_OK):  # A rename would ignore the write protection.
        raise OSError(errno.EACCES, "it is read-only")
    return status


def _fill(file: IO[bytes], content: Content) -> None:
    if callable(content):
        content(file)
    else:
        file.write(content.encode() if isinstance(content, str) else content)


@contextmanager
def _reported_as(path: Path) -> Iterator[None]:
    """Make errors name the user's path instead of a temporary file."""
    try:
        yield
    except OSError as error:
        raise OSError(error.errno, error.strerror or str(error), str(path)) from error
