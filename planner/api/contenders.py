"""Selects and runs the contenders of a comparison.

A *contender* is a method, or a *scheme* such as tuned ECMP, which is a method with its own options
and with changes to the instance. `Contender.name` is what the user types, and `Contender.method` is
the name of the method that runs.

In a *default* comparison, the user has named no contender. It starts with `auto`, exactly as
`solve` runs it, and each other contender then gets as long as one of `auto`'s further methods.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from planner.api.anytime import FURTHER
from planner.api.request import AUTO, Request, check_backend, choose_method, find_method
from planner.api.schemes import contender_of, scheme_of, with_scheme
from planner.api.solve import solve_loaded
from planner.api.sources import problem_of
from planner.catalog import Problem
from planner.models.base.errors import BackendError, CapabilityError, refuse
from planner.models.base.instance import Instance
from planner.results.performance import performance_of
from planner.results.result import Result
from planner.solvers.contract import Contender


class Runs(NamedTuple):
    """The contenders, and by name what became of those that ran."""

    contenders: list[Contender]
    results: dict[str, Result]
    errors: dict[str, str]
    solved: Result | None
    """The result of `auto`, if it ran; it is among `results`, perhaps under another name."""


def select_contenders(
    problem: Problem, instance: Instance, names: Sequence[str] | None
) -> list[Contender]:
    """Return the named contenders without repeats; by default, those that support the instance."""
    if names is None:
        supporting = _supporting_methods(problem, instance)
        # A problem may have a function that picks its own rows, such as schemes.
        select_rows = problem.solver.compared
        names = list(select_rows(instance, supporting)) if select_rows else supporting
    return [scheme_of(problem, name) for name in dict.fromkeys(names)]


def _supporting_methods(problem: Problem, instance: Instance) -> list[str]:
    # A method with `instead` is an alias of another.
    return [
        method.name
        for method in problem.solver.methods
        if method.instead is None and method.refuses(instance) is None
    ]


def check_options(
    problem: Problem, contenders: Sequence[Contender], options: Mapping[str, Any]
) -> None:
    """Refuse unknown methods and options now, and not after other methods have run for long."""
    names = [contender.method for contender in contenders]
    methods = [find_method(problem, name) for name in names if name != AUTO]
    if AUTO in names:  # `auto` may pick any of the problem's own methods.
        methods += problem.solver.methods

    known = sorted({name for method in methods for name in method.options})
    for name in options:
        if name not in known:
            message = f"none of the methods has an option `{name}`"
            fix = f"Their options: {', '.join(f'`{option}`' for option in known) or 'none'}."
            raise refuse("option-unknown", message, fix, path=name)

    for method in methods:
        check_backend(method, options)


def run_contenders(
    instance: Instance, contenders: Sequence[Contender], asked: Request, *, is_default: bool
) -> Runs:
    """Run the contenders in turn. A default comparison runs `auto` first, and only once."""
    adapted = {contender.name: contender for contender in contenders}
    listed = list(adapted)
    names = dict.fromkeys([AUTO, *listed]) if is_default else listed

    results: dict[str, Result] = {}
    errors: dict[str, str] = {}
    for name in names:
        try:
            # The table describes each scheme as it was adapted to this instance.
            contender = contender_of(instance, name, asked.options)
            adapted[name] = contender
            if is_default and AUTO in results and _repeats_auto(contender, results[AUTO]):
                results[name] = results[AUTO]
            else:
                results[name] = _solve(contender, instance, asked, is_default=is_default)
        except (CapabilityError, BackendError) as error:
            errors[name] = str(error)
            continue

        if is_default and name == AUTO:
            # Its baselines run now, so that Ctrl-C during a later method does not wait for them.
            performance_of(results[AUTO], asked.budget.time_limit)
        if results[name].stopped_by == "interrupt":
            break

    # Unless it is listed, `auto` needs a row only for a result that no other contender has.
    solved = results.get(AUTO)
    needs_row = solved is not None and all(results.get(name) is not solved for name in listed)
    if AUTO not in listed and not needs_row:
        adapted.pop(AUTO, None)
        results.pop(AUTO, None)
    return Runs(list(adapted.values()), results, errors, solved)


def _repeats_auto(contender: Contender, solved: Result) -> bool:
    """Return whether a contender is just `auto`, or the method that found the plan of `auto`."""
    is_plain = not contender.changes and not contender.options
    return is_plain and contender.method in (AUTO, solved.method)


def _solve(contender: Contender, instance: Instance, asked: Request, *, is_default: bool) -> Result:
    """Run one contender, with only the options that its method accepts."""
    instance, method_name, asked = with_scheme(instance, contender.name, asked)

    has_limit = asked.budget.time_limit is not None or asked.budget.cutoff is not None
    if is_default and not has_limit and contender.name != AUTO:
        # Unlike a time limit, a safeguard does not ask a method to fill the time.
        budget = replace(asked.budget, cutoff=FURTHER, is_safeguard=True, is_hard_cutoff=True)
        asked = replace(asked, budget=budget)

    method, _ = choose_method(problem_of(instance), instance, method_name)
    options = {key: value for key, value in asked.options.items() if key in method.options}
    return solve_loaded(instance, method_name, replace(asked, options=options))
