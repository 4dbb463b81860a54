"""Finds the exports that will work for a result, by asking the exporters themselves."""

import logging
import tempfile
import threading
import weakref
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from planner.catalog import get
from planner.catalog.problem import resolve
from planner.formats.format import Format
from planner.formats.options import MissingOptionError, Options
from planner.formats.registry import format_for, formats
from planner.loading.output import skipping_generated
from planner.models.base.errors import CapabilityError, InputError
from planner.results.instance import instance_of
from planner.results.messages import is_outdated, warnings_of
from planner.results.performance import headline_parts
from planner.results.plan_table import LONGEST, plan_table

if TYPE_CHECKING:
    from planner.models.base.instance import Instance
    from planner.results.result import Result

MAX_TRIED_ROWS = 15_000
"""Trying a CSV export of a longer plan can take seconds, so the plan's own table is offered."""


class MainExport(NamedTuple):
    """The export that carries out a plan, and a name for its file."""

    format: str
    file: str
    is_example: bool = False
    """Whether it needs data of the user's site, for which its option `example` stands in."""
    options: Mapping[str, str] = {}
    companions: Mapping[str, str] = {}
    """Format -> file name, for the further exports without which the plan is incomplete."""


class Refusal(NamedTuple):
    """Why an exporter wrote nothing."""

    reason: str
    needs_option: bool


_TRIED: dict[tuple[int, str, str], Refusal | None] = {}
"""By the identity of a plan, which copies of a result share, its instance and the format."""


def applicable(result: "Result", instance: "Instance") -> list[Format]:
    """Return the formats whose exporter accepts the result, or only asks for an option."""
    offered = [kind for kind in formats() if kind.serves(instance.problem)]
    trials = ((kind, _trial(kind, result, instance)) for kind in offered if kind.writes)
    return [kind for kind, refusal in trials if refusal is None or refusal.needs_option]


def main_export(result: "Result") -> MainExport | None:
    """Return the first of the problem's main exports that accepts a plan, or else its table."""
    if result.value is None or result.violations or is_outdated(warnings_of(result)):
        return None
    # Without its data files, or a folder for the trial run, nothing is known of an export.
    with suppress(InputError, OSError):
        files, parts = get(result.problem).main_exports, headline_parts(result)
        if parts and not parts.can_run:
            return None
        for name in files:
            if parts and parts.exports is not None and name not in parts.exports:
                continue
            if files[name].endswith(".csv") and len(plan_table(result)) > MAX_TRIED_ROWS:
                continue
            kind = format_for(result.problem, name)
            if refusal_of(kind, result) is None:
                options = parts.export_options if parts else {}
                needed = parts.needed_exports if parts else ()
                companions = {other: files[other] for other in needed if other != name}
                return MainExport(name, files[name], "example" in kind.options, options, companions)
            # A format that the headline names may accept the plan in its default variant.
            if parts and parts.exports and not files[name].endswith(kind.suffixes[:1] or ""):
                file = f"export{kind.suffixes[0]}"
                if _trial(kind, result, instance_of(result), file) is None:
                    return MainExport(name, file)
        if 0 < len(plan_table(result)) <= LONGEST:
            return MainExport("table", "plan.csv")
    return None


def refusal_of(kind: Format, result: "Result") -> Refusal | None:
    """Return why a main export refuses the plan of a result; each plan is tried once."""
    key = id(result.plan), result.instance.sha256, kind.name
    if key not in _TRIED:
        file = get(result.problem).main_exports[kind.name]  # Its suffix may select a variant.
        _TRIED[key] = _trial(kind, result, instance_of(result), file)
        weakref.finalize(result.plan, _TRIED.pop, key, None)
    return _TRIED[key]


def _trial(kind: Format, result: "Result", instance: "Instance", file: str = "") -> Refusal | None:
    """Run an exporter, or only its check if it has one, and keep no file."""
    assert kind.write is not None
    try:
        with (
            tempfile.TemporaryDirectory(prefix="planner-") as folder,
            skipping_generated(),
            without_logging(),
        ):
            kind.check_extended(result)
            if kind.check is not None:
                resolve(kind.check)(result, instance)
            else:
                path = Path(folder, file or f"export{kind.suffixes[0] if kind.suffixes else ''}")
                resolve(kind.write)(result, instance, path, Options(kind))
    except CapabilityError as error:
        return Refusal(str(error), needs_option=isinstance(error, MissingOptionError))
    except InputError as error:
        is_option = all(finding.code == "option-value" for finding in error.findings)
        return Refusal(str(error), needs_option=is_option)
    return None


@contextmanager
def without_logging() -> Iterator[None]:
    """Drop the log records of this thread: they are notes about files that are not kept."""
    thread = threading.get_ident()

    def is_from_another_thread(record: logging.LogRecord) -> bool:
        return record.thread != thread

    handlers = [*logging.getLogger("planner").handlers, *logging.getLogger().handlers]
    handlers += [logging.lastResort] if logging.lastResort else []
    for handler in handlers:
        handler.addFilter(is_from_another_thread)
    try:
        yield
    finally:
        for handler in handlers:
            handler.removeFilter(is_from_another_thread)
