"""Loads the entry points of other packages, so that a broken one does not affect the rest."""

from collections.abc import Iterable
from importlib.metadata import EntryPoint
from typing import Protocol


class _Named(Protocol):
    @property
    def name(self) -> str: ...


def add_entries[Kind: _Named](
    points: Iterable[EntryPoint], kind: type[Kind], by_name: dict[str, Kind]
) -> dict[str, str]:
    """Load entry points in alphabetical order, and add their objects to `by_name`.

    Returns an error message, by the name of the entry point, for each that cannot be loaded, is no
    instance of `kind` or reuses a name.
    """
    failures: dict[str, str] = {}
    for point in sorted(points, key=lambda point: point.name):
        try:
            loaded = point.load()
        # Importing a package of somebody else may raise anything.
        except (Exception, SystemExit) as error:
            failure = f"cannot be loaded ({type(error).__name__}: {' '.join(str(error).split())})"
        else:
            if isinstance(loaded, kind) and loaded.name not in by_name:
                by_name[loaded.name] = loaded
                continue
            failure = f"is not a new planner {kind.__name__}"

        package = point.dist.name if point.dist is not None else point.value
        failures[point.name] = (
            f"the entry point `{point.name}` of the package `{package}` {failure}"
        )
    return failures
