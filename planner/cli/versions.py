"""The versions of the planner, of Python and of every library that takes part, for bug reports."""

import platform
import re
from importlib.metadata import PackageNotFoundError, requires, version

from planner.results.version import VERSION, build

DISTRIBUTION = "topoplan"
INDIRECT_SOLVERS = ("clarabel", "scs")
"""Solvers that come with cvxpy."""


def all_versions() -> dict[str, str]:
    """Return name -> version of the planner, Python, the platform and every dependency."""
    # A requirement reads `numpy>=2`; an optional one also has a marker such as `extra == "hub"`.
    requirements = [line for line in requires(DISTRIBUTION) or () if "extra ==" not in line]
    names = [re.split(r"[^\w.-]", line, maxsplit=1)[0] for line in requirements]

    versions = {
        "planner": VERSION,
        "build": build(),
        "python": platform.python_version(),
        "platform": platform.platform(),
    }
    for name in sorted({*names, *INDIRECT_SOLVERS}, key=str.lower):
        try:
            versions[name] = version(name)
        except PackageNotFoundError:
            versions[name] = "not installed"
    return versions
