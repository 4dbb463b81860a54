"""Lets a worker run file-based code of the command line in an empty temporary folder."""

import contextlib
import logging
import re
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from logging.handlers import BufferingHandler
from pathlib import Path

from planner.loading.output import NO_SPACE, unwritable
from planner.loading.words import quote
from planner.models.base.errors import refuse

_LEAVES_FOLDER = re.compile(r"(^|,)\s*[/~]|\.\.|\0")
"""Absolute paths and parent folders, also in a list of files."""


@contextmanager
def empty_folder() -> Iterator[None]:
    """Work in a folder of its own, so that no message shows a path of the machine."""
    try:
        with tempfile.TemporaryDirectory() as folder, contextlib.chdir(folder):
            yield
    except OSError as error:
        if error.errno in NO_SPACE:
            raise unwritable(Path(), error) from None
        raise


def check_option(name: str, value: str, fix: str) -> None:
    """Refuse the value of an option that, read as a path, leaves the working folder."""
    if _LEAVES_FOLDER.search(value):
        raise refuse("file-not-sent", f"{quote(value)} may name a file of the server", fix, name)


@contextmanager
def logged() -> Iterator[list[logging.LogRecord]]:
    """Collect what the command line would print to stderr while the block runs."""
    handler = BufferingHandler(capacity=sys.maxsize)
    handler.setLevel(logging.WARNING)
    logging.getLogger("planner").addHandler(handler)
    try:
        yield handler.buffer
    finally:
        logging.getLogger("planner").removeHandler(handler)
