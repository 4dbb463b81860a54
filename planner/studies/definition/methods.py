"""Reads the keys `methods`, `options` and `seeds` of a study.

    methods: [auto, ecmp]
    options: {draws: 200}     # Each option goes to the methods that accept it.
    seeds: 3                  # Only randomised methods run with several seeds.

A name under `methods` may also be a scheme, which is a method with preset options or changes to
the instance.
"""

from collections.abc import Sequence
from contextlib import suppress
from typing import Any, NamedTuple

from planner.api.request import AUTO, choose_method, find_method
from planner.api.schemes import scheme_of
from planner.catalog.problem import Problem
from planner.loading.migration import current_method
from planner.loading.words import suggest
from planner.models.base.errors import CapabilityError, InputError
from planner.models.base.instance import Instance
from planner.studies.definition.errors import ErrorCollector
from planner.studies.definition.fields import Fields


class MethodSettings(NamedTuple):
    """The options and the seeds of each valid name under `methods`."""

    options: dict[str, dict[str, Any]]
    seeds: dict[str, Sequence[int | None]]


def read_methods(
    fields: Fields, problem: Problem, instance: Instance, errors: ErrorCollector
) -> MethodSettings:
    """Return the settings of the study's methods; unknown methods and options go to `errors`."""
    settings = MethodSettings(options={}, seeds={})
    accepted_by_any: set[str] = set()
    for index, name in enumerate(fields.methods):
        method_name = scheme_of(problem, current_method(problem.name, name)).method
        try:
            accepted = _accepted_options(problem, method_name)
        except InputError as error:
            (finding,) = error.findings
            errors.add(finding.code, ("methods", index), finding.message, finding.fix)
            continue

        accepted_by_any |= accepted
        settings.options[name] = {
            key: value for key, value in fields.options.items() if key in accepted
        }
        settings.seeds[name] = _seeds(fields, problem, instance, method_name)

    for key in fields.options.keys() - accepted_by_any:
        fix = suggest(key, accepted_by_any, "options") if accepted_by_any else "Leave it out."
        errors.add("option-unknown", ("options", key), "no method of the study accepts it", fix)
    return settings


def _accepted_options(problem: Problem, method_name: str) -> set[str]:
    """Return the options of a method; `auto` accepts those of all. Raises `InputError`."""
    if method_name == AUTO:
        return {option for method in problem.solver.methods for option in method.options}
    return set(find_method(problem, method_name).options)


def _seeds(
    fields: Fields, problem: Problem, instance: Instance, method_name: str
) -> Sequence[int | None]:
    """Return the seeds of a method, or `[None]` if it runs once with the default seed."""
    if fields.seeds == 1:
        return [None]

    # `auto` counts as the method that it picks for the unchanged instance. A method that refuses
    # this instance may still accept a variant, and gets all seeds.
    with suppress(CapabilityError):
        method, _ = choose_method(problem, instance, method_name)
        if not method.uses_seed:
            return [None]

    if isinstance(fields.seeds, int):
        return range(fields.seeds)
    return list(dict.fromkeys(fields.seeds))
