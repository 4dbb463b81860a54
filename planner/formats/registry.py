"""The registry of file formats, and the import and export of a file by a format's name.

A built-in format is the constant `FORMAT` of a module in this folder, or in a subfolder that is
named after a problem. Plug-ins add formats through the entry-point group `planner.formats`.
"""

import functools
import importlib
import logging
import pkgutil
from collections.abc import Mapping
from contextlib import suppress
from importlib.metadata import entry_points
from pathlib import Path
from typing import Any

from planner.catalog.points import add_entries
from planner.catalog.problem import resolve
from planner.catalog.registry import names as problem_names
from planner.formats.accounting import collected_notes
from planner.formats.format import Format
from planner.formats.options import Options
from planner.formats.yaml_writer import InstanceData
from planner.models.base.errors import refuse

# By error code: its meaning, an example and the suggested fix.
INPUT_ERRORS = {
    "file-format-unknown": (
        "There is no such format.",
        "`planner import astrasim`",
        "Use one of the names in the message.",
    ),
    "file-format-import": (
        "The format is for export only.",
        "`planner import plan-csv`",
        "Choose an import format.",
    ),
    "file-format-export": (
        "The format is for import only, or does not support this problem.",
        "`planner export topohub`",
        "Choose one of the export formats in the message.",
    ),
    "file-format-entry": (
        "A format from an installed plug-in cannot be loaded, or has the name of another format.",
        "a plug-in with a missing dependency",
        "Fix or uninstall the package; other formats are not affected.",
    ),
}

GROUP = "planner.formats"

log = logging.getLogger(__name__)


@functools.cache
def formats() -> tuple[Format, ...]:
    """Return every format, the built-in ones and then those of plug-ins, each by name.

    An entry point that cannot be loaded, is no `Format` or reuses a name is left out, with a
    warning in the log that names its package.
    """
    registered, failures = _registered()
    for failure in failures.values():
        log.warning("left out: %s", failure)
    return registered


def get_format(name: str) -> Format:
    """Return one format by name.

    Raises `InputError`: `file-format-unknown` with the known names, and `file-format-entry` for a
    format whose entry point is broken.
    """
    for format_ in formats():
        if format_.name == name:
            return format_

    _, failures = _registered()
    if name in failures:
        raise refuse("file-format-entry", failures[name], "Fix or uninstall the package.", "format")
    known = ", ".join(format_.name for format_ in formats())
    message = f"there is no format `{name}`"
    raise refuse("file-format-unknown", message, f"Known formats: {known}.", "format")


def format_for(problem: str, name: str) -> Format:
    """Return a format; if it is in a module of its own name, without importing all the others."""
    module_name = name.replace("-", "_")
    for package in (f"planner.formats.{problem}", "planner.formats"):
        with suppress(ImportError, AttributeError):
            format_: Format = importlib.import_module(f"{package}.{module_name}").FORMAT
            return format_
    return get_format(name)


def import_file(
    format: str, source: str | Path, options: Mapping[str, Any] | None = None
) -> InstanceData:
    """Read `source` and return the data of an instance, ready for `write_instance`.

    The data has not been validated against the problem. Raises `InputError` for an unusable
    format (`file-format-unknown`, `file-format-import`) or option (`option-unknown`,
    `option-value`) and, with file and line, for everything wrong in the source.
    """
    format_ = get_format(format)
    if format_.read is None:
        known = ", ".join(other.name for other in formats() if other.reads)
        message = f"the format `{format}` can be exported, not imported"
        raise refuse("file-format-import", message, f"Formats to import: {known}.", "format")

    with collected_notes() as notes:
        data = resolve(format_.read)(Path(source), Options(format_, options))
    if not isinstance(data, InstanceData):
        data = InstanceData(data)
    # The importer's notes on what it left out or assumed become comments at the top of the file.
    data.header += tuple(note for note in dict.fromkeys(notes) if note not in data.header)
    return data


def export_file(
    format: str,
    result: Any,
    instance: Any,
    path: str | Path,
    options: Mapping[str, Any] | None = None,
) -> list[Path]:
    """Write the plan or proof of `result` for other programs; return the files written.

    `result` is a `planner.results.Result`, `instance` the validated instance it belongs to.
    Raises `InputError` for an unusable format (`file-format-unknown`, `file-format-export`) or
    option, and `CapabilityError` when the format cannot hold this plan.
    """
    format_ = get_format(format)
    if format_.write is None or not format_.serves(instance.problem):
        served = [each.name for each in formats() if each.writes and each.serves(instance.problem)]
        message = f"results of `{instance.problem}` cannot be exported as `{format}`"
        fix = f"Formats to export: {', '.join(served)}."
        raise refuse("file-format-export", message, fix, "format")

    # This refuses a format that would ignore constraints that the user has added to the model.
    format_.check_extended(result, instance)
    written: list[Path] = resolve(format_.write)(
        result, instance, Path(path), Options(format_, options)
    )
    for note in instance._export_notes():
        log.warning("%s", note)
    return written


def _registered() -> tuple[tuple[Format, ...], dict[str, str]]:
    """Return the formats, and what is wrong with each broken entry point, by its name."""
    by_name = {format_.name: format_ for format_ in _built_in_formats()}
    # This adds the formats of plug-ins to `by_name`.
    failures = add_entries(entry_points(group=GROUP), Format, by_name)
    return tuple(by_name.values()), failures


def _built_in_formats() -> list[Format]:
    """Return the formats of this folder and of the problems' subfolders, sorted by name."""
    root = importlib.import_module("planner.formats")
    packages = [root]
    for entry in pkgutil.iter_modules(root.__path__):
        if entry.ispkg and entry.name in problem_names():
            packages.append(importlib.import_module(f"{root.__name__}.{entry.name}"))

    built_in = []
    for package in packages:
        for entry in pkgutil.iter_modules(package.__path__):
            if entry.ispkg:
                continue
            module = importlib.import_module(f"{package.__name__}.{entry.name}")
            format_ = vars(module).get("FORMAT")
            if isinstance(format_, Format):
                built_in.append(format_)
    return sorted(built_in, key=lambda format_: format_.name)
