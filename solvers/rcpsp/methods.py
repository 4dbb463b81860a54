"""The methods of project scheduling, in the order in which `auto` asks whether they fit.

A *plain* project minimises the makespan, and has no modes, no breaks and no budget that could be
exceeded. `sgs` and `branching` support only plain projects. `cpsat` has one search for them, and
another for all other projects.
"""

import importlib
from typing import Any

from planner.models.rcpsp.instance import Rcpsp
from planner.models.rcpsp.tardiness import EXACT
from planner.solvers.contract import Answer, Method, Run
from planner.solvers.rcpsp import branching, sgs
from planner.solvers.rcpsp.shaving import PROBES

_PACKAGE = "planner.solvers.rcpsp"
_MAX_BREAK_HORIZON = 5_000_000
"""The CP-SAT model of breaks goes through all periods to list the allowed starts."""
_VERIFICATION_SECONDS_PER_MODE = 3e-5


def _refuses_unless_plain(instance: Rcpsp) -> str | None:
    if instance.project.is_plain:
        return None
    if instance.project.minimises_tardiness:
        return "it only minimises the makespan; use `cpsat`"
    return "it does not support modes, budgets or breaks; use `cpsat`"


def too_long(instance: Rcpsp) -> str | None:
    """Return why the horizon is too long for CP-SAT, or `None`."""
    project = instance.project
    if project.has_breaks and project.horizon > _MAX_BREAK_HORIZON:
        return f"with breaks it handles at most {_MAX_BREAK_HORIZON:,} periods; use longer periods"

    if not project.minimises_tardiness:
        return None

    # An activity that starts by the horizon ends by twice the horizon. Floating point adds
    # integers exactly only up to `EXACT`.
    if project.dates.weighted_tardiness(2 * project.horizon) > EXACT:
        return "the weighted tardiness could exceed 10^15; use smaller weights or longer periods"
    return None


def _search_module(instance: Rcpsp) -> Any:
    """Import the module whose `opening` and `solve` run `cpsat` on this kind of project."""
    name = "by_cpsat" if instance.project.is_plain else "modes.search"
    return importlib.import_module(f"{_PACKAGE}.{name}")


def solve_by_cpsat(instance: Rcpsp, run: Run) -> Any:
    """Run the full search of `cpsat`."""
    return _search_module(instance).solve(instance, run)


def open_cpsat(instance: Rcpsp, run: Run) -> Any:
    """Run the short search that precedes CP-SAT, and return its answer if that is final."""
    return _search_module(instance).opening(instance, run)


def verification_seconds(instance: Rcpsp, answer: Answer) -> float:
    """Return about how long the verification and the writing of the result take."""
    mode_count = instance.project.total_modes
    return _VERIFICATION_SECONDS_PER_MODE * mode_count


METHODS = (
    Method(
        name="sgs",
        proves="baseline",
        summary="Serial and parallel schedule generation: priority rules, sampling, justification.",
        entry=f"{_PACKAGE}.sgs:solve",
        uses_seed=True,
        refuses=lambda instance: _refuses_unless_plain(instance) or sgs.refuses(instance),
        fits=sgs.fits,
        options={"samples": f"Number of random schedules (default {sgs.SAMPLES})."},
    ),
    Method(
        name="branching",
        proves="bounded",
        summary="Branch and bound: resolves resource conflicts in small projects; needs no solver.",
        entry=f"{_PACKAGE}.branching:solve",
        refuses=lambda instance: _refuses_unless_plain(instance) or branching.refuses(instance),
        fits=branching.fits,
    ),
    Method(
        name="cpsat",
        proves="exact",
        summary="RCPSP search: a genetic algorithm for the schedule; CP-SAT and shaving for the "
        "bound.",
        entry=f"{_PACKAGE}.methods:solve_by_cpsat",
        uses_seed=True,
        isolated=True,
        opening=f"{_PACKAGE}.methods:open_cpsat",
        always_opens=True,
        refuses=too_long,
        fits=lambda instance: "it handles every size, and time lags, modes and breaks",
        wins_on="sixty_four",
        options={
            "probes": (
                "Shaving probes used to turn CP-SAT's bound into a certificate (default "
                f"{PROBES}, about half a second)."
            )
        },
    ),
)
