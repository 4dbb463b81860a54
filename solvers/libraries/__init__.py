"""One interface to the models of PuLP, CVXPY and CP-SAT; importing it loads none of them.

`interface` lists what the planner does with a model. Each other file does that in one library.
"""

import pkgutil
from functools import cache

from planner.solvers.libraries.interface import ModellingLibrary

_CLASSES = {
    "pulp": "pulp_library:Pulp",
    "cvxpy": "cvxpy_library:Cvxpy",
    "cpsat": "cpsat_library:CpSat",
}


@cache
def library_named(name: str) -> ModellingLibrary:
    """Load the library that a `Formulation` names."""
    library: ModellingLibrary = pkgutil.resolve_name(f"{__name__}.{_CLASSES[name]}")()
    return library
