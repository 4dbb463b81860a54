"""Availability and version checks of the solver libraries.

A backend is a solver, such as `highs`, and a distribution is an installed Python package that it
needs, such as `highspy`. Versions come from the package metadata, which imports no solver.
"""

import functools
import re
import shutil
import subprocess
from importlib import metadata

from planner.models.base.errors import BackendError

PINS: dict[str, str] = {
    "cvxpy": ">=1.10",
    "highspy": ">=1.16",
    "ortools": ">=9.15,<9.16",
    "pulp": ">=4.4,<4.5",
}
"""The trusted releases of each distribution, in pip's syntax; others give wrong optima or crash."""

BACKENDS: dict[str, tuple[str, ...]] = {
    "highs": ("highspy",),
    "cbc": ("pulp",),
    "ortools": ("ortools",),
    "cpsat": ("ortools",),
    "clarabel": ("cvxpy", "clarabel"),
    "scs": ("cvxpy", "scs"),
}
"""The distributions that each backend needs."""

LINEAR_BACKENDS = ("highs", "cbc", "ortools")
"""The backends of PuLP models, the default first."""
LINEAR_OPTIONS = {"backend": "MILP solver: highs (default), cbc or ortools."}
"""The options of a method that solves a PuLP model."""


def installed() -> dict[str, str]:
    """Return the version of every solver library that is installed, by distribution."""
    names = sorted({name for needed in BACKENDS.values() for name in needed})
    versions = {name: _version(name) for name in names}
    return {name: version for name, version in versions.items() if version is not None}


def require(backend: str) -> dict[str, str]:
    """Return the versions of the libraries behind a backend, by distribution.

    Raises `BackendError` if one is missing or a release whose answers cannot be trusted.
    """
    return {name: _checked(name) for name in BACKENDS[backend]}


def require_usable(backend: str) -> None:
    """Raise `BackendError` unless the libraries of a backend, and its executable, are there."""
    if backend in BACKENDS:
        require(backend)
    if backend == "cbc":
        cbc_executable()


def cbc_executable() -> str:
    """Return the path of the CBC from PuLP's extra `cbc`, else of the one on the path."""
    from planner.solvers.engines.pulp_model import pulp

    preferred = pulp.COIN_CMD().path
    path = shutil.which(preferred if _starts(preferred) else "cbc")
    if path is None:
        fix = 'Use backend `highs`, run `pip install "pulp[cbc]"`, or put `cbc` on the path.'
        raise BackendError(f"There is no CBC that runs on this platform. {fix}")
    return path


def is_trusted(distribution: str, version: str) -> bool:
    """Return whether the pins of a distribution allow a version."""
    release = _numbers(version)
    for clause in PINS.get(distribution, "").split(","):
        # Without pins, the only clause is empty and matches none of these operators.
        pinned = _numbers(clause.lstrip("<>="))
        if clause.startswith(">=") and release < pinned:
            return False
        if clause.startswith("<") and release >= pinned:
            return False
    return True


@functools.cache
def _starts(cbc: str) -> bool:
    """Return whether a CBC runs here."""
    try:
        subprocess.run([cbc, "-quit"], stdin=subprocess.DEVNULL, capture_output=True, check=True)
    except BlockingIOError:
        raise  # The process limit is reached, which says nothing about the program.
    except (OSError, subprocess.CalledProcessError):
        return False
    return True


def _checked(name: str) -> str:
    """Return a distribution's version; raises `BackendError` if it is missing or not trusted."""
    version = _version(name)
    fix = f'Install it with `pip install "{name}{PINS.get(name, "")}"`.'
    if version is None:
        raise BackendError(f"{name} is not installed. {fix}")
    if not is_trusted(name, version):
        raise BackendError(f"{name} {version} is not trusted to give correct results. {fix}")
    return version


@functools.cache
def _version(name: str) -> str | None:
    try:
        return metadata.version(name)
    except metadata.PackageNotFoundError:
        return None


def _numbers(version: str) -> tuple[int, ...]:
    """Return the leading numbers of a version; 1.14.0rc1 counts as 1.14.0."""
    match = re.match(r"\d+(?:\.\d+)*", version)
    return tuple(int(part) for part in match[0].split(".")) if match else ()
