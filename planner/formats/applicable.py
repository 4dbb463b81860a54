"""Finds the export formats that will work for a result, by a trial run of each exporter.

`applicable` lists all of them. `main_export` chooses the one to recommend, from the problem's
*main exports*: a mapping from format to file name, in order of preference.
"""

import logging
import tempfile
import threading
import weakref
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from planner.catalog import get
from planner.catalog.problem import resolve
from planner.formats.format import Format
from planner.formats.frameworks.obstacles import Obstacle, ObstacleError
from planner.formats.options import MissingOptionError, Options
from planner.formats.registry import format_for, formats
from planner.loading.output import skipping_generated
from planner.models.base.errors import CapabilityError, InputError
from planner.results.instance import instance_of
from planner.results.outdated import as_judged_today, holds_today
from planner.results.performance import headline_parts
from planner.results.plan_table import LONGEST, plan_table

if TYPE_CHECKING:
    from planner.models.base.instance import Instance
    from planner.results.result import Result
    from planner.solvers.headline import Headline

MAX_TRIED_ROWS = 15_000
"""Trying a CSV export of a longer plan can take seconds, so the plan's own table is offered."""


class MainExport(NamedTuple):
    """The export that carries out a plan, and a name for its file."""

    format: str
    file: str
    is_example: bool = False
    """Whether it needs data of the user's site, which its option `example` can make up."""
    companions: Mapping[str, str] = {}
    """Format -> file name, for the further exports without which the plan is incomplete."""
    options: Mapping[str, str] = {}


class Refusal(NamedTuple):
    """Why an exporter wrote nothing."""

    reason: str
    needs_option: bool
    """Whether the cause is a missing or invalid option, rather than the plan."""
    obstacles: tuple[Obstacle, ...] = ()
    """What a launch file cannot express."""


_TRIED: dict[tuple[int, str, str], Refusal | None] = {}
"""The outcomes of trial runs, by `id` of the plan, digest of the instance and name of the format.
Copies of a result share their plan, and thus their entries."""


def applicable(result: "Result", instance: "Instance") -> list[Format]:
    """Return the formats whose exporter accepts the result, or only asks for an option."""
    file_names = get(instance.problem).main_exports
    usable = []
    for format_ in formats():
        if format_.serves(instance.problem) and format_.writes:
            refusal = _trial(format_, result, instance)

            # The suffix of the usual file can select a variant that expresses more plans.
            if refusal and not refusal.needs_option and format_.name in file_names:
                refusal = _trial(format_, result, instance, file_names[format_.name])
            if refusal is None or refusal.needs_option:
                usable.append(format_)
    return usable


def main_export(result: "Result") -> MainExport | None:
    """Return the first of the problem's main exports that accepts the plan, or else its table.

    Returns `None` if there is no valid plan that should be carried out, or nothing can hold it.
    """
    result = as_judged_today(result)
    if result.value is None or result.violations or not holds_today(result):
        return None

    try:
        return _first_accepted_export(result)
    except (InputError, OSError):
        return None  # A trial run needs the instance's data files, and a temporary folder.


def _first_accepted_export(result: "Result") -> MainExport | None:
    file_names = get(result.problem).main_exports
    advice = headline_parts(result)
    if advice and not advice.can_run:
        return None

    for name in file_names:
        export = _accepted_export(result, name, file_names=file_names, advice=advice)
        if export is not None:
            return export

    fits_table = 0 < len(plan_table(result)) <= LONGEST
    return MainExport("table", "plan.csv") if fits_table else None


def _accepted_export(
    result: "Result", name: str, file_names: Mapping[str, str], advice: "Headline | None"
) -> MainExport | None:
    """Return the main export in the format `name`, or `None` if it does not suit the plan."""
    file_name = file_names[name]
    advised_formats = advice.exports if advice else None  # `None` allows all formats.
    if advised_formats is not None and name not in advised_formats:
        return None
    if file_name.endswith(".csv") and len(plan_table(result)) > MAX_TRIED_ROWS:
        return None

    format_ = format_for(result.problem, name)
    if refusal_of(format_, result) is None:
        also_needed = advice.needed_exports if advice else ()
        companions = {other: file_names[other] for other in also_needed if other != name}
        return MainExport(
            name,
            file_name,
            is_example="example" in format_.options,
            companions=companions,
            options=advice.export_options if advice else {},
        )

    # A file's suffix can select a variant of its format. An advised format gets a second trial in
    # its default variant, which has the first suffix.
    if advised_formats and format_.suffixes and not file_name.endswith(format_.suffixes[0]):
        default_name = f"export{format_.suffixes[0]}"
        if _trial(format_, result, instance_of(result), file_name=default_name) is None:
            return MainExport(name, default_name)
    return None


def refusal_of(format_: Format, result: "Result") -> Refusal | None:
    """Return why a main export refuses the plan, or `None`; each plan is tried only once."""
    key = id(result.plan), result.instance.sha256, format_.name
    if key not in _TRIED:
        file_name = get(result.problem).main_exports[format_.name]
        _TRIED[key] = _trial(format_, result, instance_of(result), file_name)

        # Once the plan is garbage-collected, another object may get its `id`.
        weakref.finalize(result.plan, _TRIED.pop, key, None)
    return _TRIED[key]


def _trial(
    format_: Format, result: "Result", instance: "Instance", file_name: str = ""
) -> Refusal | None:
    """Run an exporter, or only its check if it has one, and keep no file; `None` is success."""
    assert format_.write is not None
    if not file_name:
        suffix = format_.suffixes[0] if format_.suffixes else ""
        file_name = f"export{suffix}"

    try:
        with (
            tempfile.TemporaryDirectory(prefix="planner-") as folder,
            skipping_generated(),  # Large files are not written.
            without_logging(),
        ):
            # This refuses a format that would ignore constraints that the user has added.
            format_.check_extended(result, instance)
            if format_.check is not None:
                resolve(format_.check)(result, instance)
            else:
                resolve(format_.write)(result, instance, Path(folder, file_name), Options(format_))
    except ObstacleError as error:
        return Refusal(str(error), needs_option=False, obstacles=error.obstacles)
    except CapabilityError as error:
        return Refusal(str(error), needs_option=isinstance(error, MissingOptionError))
    except InputError as error:
        is_about_options = all(finding.code == "option-value" for finding in error.findings)
        return Refusal(str(error), needs_option=is_about_options)
    return None


@contextmanager
def without_logging() -> Iterator[None]:
    """Drop the log records of this thread: they are notes about files that are not kept."""
    thread = threading.get_ident()

    def is_from_another_thread(record: logging.LogRecord) -> bool:
        return record.thread != thread

    handlers = [*logging.getLogger("planner").handlers, *logging.getLogger().handlers]
    if logging.lastResort:
        handlers.append(logging.lastResort)

    for handler in handlers:
        handler.addFilter(is_from_another_thread)
    try:
        yield
    finally:
        for handler in handlers:
            handler.removeFilter(is_from_another_thread)
