"""Loads the TOML catalogs behind names such as `H100-80G`, in their current or frozen edition.

An instance file reads the current tables. A stored result must not, because it would fail
verification as soon as a data sheet is corrected. It therefore holds its own values or, if it is
too old for that, reads the frozen copy. `with reading(edition)` selects the edition for all
look-ups in a block.
"""

import functools
import tomllib
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from importlib import resources
from typing import Any, Literal

from pydantic import PrivateAttr

from planner.models.base.record import Record

Edition = Literal["current", "frozen", "none"]
"""`none` has no entries: it is for data that holds every value itself."""

PACKAGES = {
    "calibrations": "planner.models.descriptions",
    "clusters": "planner.models.descriptions",
    "hardware": "planner.models.descriptions",
    "models": "planner.models.descriptions",
    "training_constants": "planner.models.descriptions",
    "profiles": "planner.models.entanglement_scheduling.input",
}
"""The package that holds the current edition of each table."""
FROZEN = "planner.models.descriptions.frozen"

_ACTIVE: ContextVar[Edition] = ContextVar("edition", default="current")


@contextmanager
def reading(edition: Edition) -> Iterator[None]:
    """Make the records that are validated in this block read one edition of the tables."""
    token = _ACTIVE.set(edition)
    try:
        yield
    finally:
        _ACTIVE.reset(token)


def active() -> Edition:
    """Return the edition of the enclosing `reading`."""
    return _ACTIVE.get()


def table(name: str, edition: Edition | None = None) -> Mapping[str, Any]:
    """Return a table, by default in the edition of the enclosing `reading`. Do not modify it."""
    return _read(name, edition or _ACTIVE.get())


@functools.cache
def _read(name: str, edition: Edition) -> Mapping[str, Any]:
    if edition == "none":
        return {}
    package = FROZEN if edition == "frozen" else PACKAGES[name]
    return tomllib.loads((resources.files(package) / f"{name}.toml").read_text(encoding="utf-8"))


def forget_tables() -> None:
    """Make `table` read the files again, after one was rewritten."""
    _read.cache_clear()


class NamedRecord(Record):
    """A record that looks up names after validation, in the edition that it was validated with."""

    _edition: Edition = PrivateAttr(default_factory=lambda: _ACTIVE.get())

    @property
    def edition(self) -> Edition:
        """The edition of the tables that this record reads."""
        return self._edition
