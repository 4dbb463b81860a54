"""`import_`, `convert`, `export` and `applicable_exports`: files of other tools.

The readers and writers are in `planner.formats`. This module resolves the user's arguments, and
makes sure that no output overwrites an input. A file of ours may keep its long arrays in an `.npz`
of the same stem beside it, which is protected in the same way.
"""

import functools
import logging
import os
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any

from planner.api.sources import InstanceSource, ResultSource, instance_of, result_of, stored_result
from planner.models.base.errors import refuse
from planner.models.base.instance import Instance
from planner.results.array_store import has_reference
from planner.results.instance import reload_instance
from planner.results.messages import warnings_of
from planner.results.outdated import (
    as_judged_today,
    holds_today,
    require_feasible_today,
    why_outdated,
)
from planner.results.performance import ADVISED, advised_exports, shown_warnings
from planner.results.records import InstanceRecord
from planner.results.result import Result
from planner.results.version import VERSION

if TYPE_CHECKING:
    from planner.formats import Format

log = logging.getLogger(__name__)

INPUT_ERRORS = {
    "file-is-input": (
        "The output would replace a file that the same command reads.",
        "`planner solve a.yaml -o a.yaml`",
        "Choose another name.",
    ),
}

_PLAN_AS_DATA = ("plan-json", "table")
"""The formats that no system runs, and which therefore take a plan that is infeasible today."""


def import_(
    format: str | Path, source: str | Path | None = None, options: Mapping[str, Any] | None = None
) -> dict[str, Any]:
    """Read a file of another tool and return the data of an instance.

    `import_("j301_1.sm")` recognises the format from the content of the file, and
    `import_("psplib", "j301_1.sm")` names it.

    Parameters
    ----------
    format
        Name of the format, for example `astra-sim`; without `source`, the file to read.
    source
        The file to read. Some formats also take a folder or a name.
    options
        Options of the format.

    Returns
    -------
    dict
        Instance data for `load`. Fields that the file cannot provide have default values.

    Raises
    ------
    InputError
        For an unknown format or option, for errors in the file, and for a file that matches no
        format or several; the message then lists the candidates.

    """
    from planner.formats import import_file

    if source is None:  # The only argument is the file.
        return import_file(_recognised(format), format, options)
    return import_file(str(format), source, options)


def convert(
    format: str | Path,
    source: str | Path,
    target: str | Path | None = None,
    options: Mapping[str, Any] | None = None,
) -> Path:
    """Convert a file of another tool into an instance file; return the file written.

    `convert(source, target)` recognises the format, and `convert(format, source, target)` names it.
    Parameters and errors are those of `import_`; `target` is the YAML file to write, which cannot
    be the source (`file-is-input`).
    """
    from planner.formats.yaml_writer import arrays_file, write_instance

    if target is None:  # The two arguments are the source and the target.
        return convert(_recognised(format), format, target=source, options=options)

    path = Path(target)
    for written in (path, arrays_file(path)):
        keep_inputs(written, [Path(source)])
    write_instance(import_(format, source, options), path)
    return path


def export(
    result: ResultSource | InstanceSource,
    format: str,
    path: str | Path | None = None,
    *,
    data_dir: str | Path | None = None,
    options: Mapping[str, Any] | None = None,
) -> Any:
    """Write a result in the format of another program; return the files written, or their data.

    Parameters
    ----------
    result
        A result, or the path of its file. The formats `mps` and `lp` also take an instance.
    format
        Name of the format.
    path
        The file to write. Without it, the content is returned: JSON and YAML as dicts and lists,
        CSV as a DataFrame, NumPy files as arrays, others as text, and several files by name.
    data_dir
        Folder of the instance's data files; by default the folder of the result.
    options
        Options of the format.

    Raises
    ------
    InputError
        For an unknown format or option, a malformed result, missing data files, or a `path` that
        is one of the files read. A `Result` in memory may replace a data file of its instance,
        such as the running expert map; a saved copy of it then no longer verifies.
    AuditError
        For a result file that was edited.
    OutdatedError
        If the plan of an earlier release is infeasible today, except for `table` and `plan-json`.
    CapabilityError
        When the format cannot represent this plan.

    """
    from planner.formats import export_file
    from planner.formats.in_memory import exported_data
    from planner.formats.registry import get_format

    if path is None:
        # `exported_data` calls this function again with a temporary path, and reads the files back.
        write = functools.partial(export, result, format, data_dir=data_dir, options=options)
        return exported_data(get_format(format), write)

    # An option may name a file that the format reads. A bare word may be a node's name instead.
    named = [Path(value) for value in (options or {}).values() if isinstance(value, str | Path)]
    keep_inputs(Path(path), [file for file in named if file.suffix])

    if not isinstance(result, Result) and _is_instance(result, format):
        return _export_instance(result, format, Path(path), options)
    if isinstance(result, Instance | InstanceRecord | Mapping):
        message = f"the format `{format}` needs a result, not an instance"
        raise refuse("file-format-export", message, "Solve the instance first.", "format")

    loaded = result_of(result)
    if not isinstance(result, Result):
        # The result is a file. Neither it nor the data files of its instance may be overwritten.
        folder = Path(result).parent if data_dir is None else Path(data_dir)
        data_files = [folder / name for name in loaded.instance._input_files]
        with_npz = ".json" in get_format(format).suffixes  # JSON may get an `.npz` beside it.
        keep_inputs(Path(path), [Path(result), *data_files], with_npz=with_npz)

    instance = _stored_instance(loaded, data_dir)
    if format not in _PLAN_AS_DATA:
        require_feasible_today(loaded)

    today = as_judged_today(loaded)
    _warn_of_release(loaded, today)

    # If the answer prefers a baseline, any other export would carry out the rejected plan.
    # An earlier release's baselines run again, and may now win.
    if today is not loaded or any(warning.code == ADVISED for warning in loaded.warnings):
        for warning in shown_warnings(today):
            if warning.code == ADVISED and format not in advised_exports(today):
                log.warning("%s", warning.message)
    return export_file(format, today, instance, path, options)


def _stored_instance(result: Result, data_dir: str | Path | None) -> Instance:
    """Load a result's instance again, and keep it for the views if its data files are new."""
    instance = reload_instance(result, data_dir)
    if result._instance is None or result._instance.sidecar_digests() != result.instance.sidecars:
        result._instance = instance
    return instance


def _warn_of_release(recorded: Result, today: Result) -> None:
    """Log that another release made a result, and the warnings that this release adds to it."""
    release = recorded.provenance.planner
    if release != VERSION and why_outdated(recorded) is None:
        log.warning(
            "warning: planner %s made this result, so its input may lack the corrections of %s; "
            "see docs/guides/upgrading.md.",
            release,
            VERSION,
        )

    known_codes = {warning.code for warning in recorded.warnings}
    for warning in warnings_of(today):
        if warning.code not in known_codes:
            log.warning("warning: %s", warning.message)


def takes_instance(format: str) -> bool:
    """Return whether a format of this name exports instances that were not solved."""
    from planner.formats import formats

    return any(kind.name == format and kind.takes_instance for kind in formats())


def _is_instance(source: InstanceSource, format: str) -> bool:
    """Return whether a source is an instance that the format takes in place of a result."""
    if not takes_instance(format):
        return False
    if isinstance(source, str | os.PathLike):
        return stored_result(Path(source)) is None
    return True


def _export_instance(
    source: InstanceSource, format: str, path: Path, options: Mapping[str, Any] | None
) -> list[Path]:
    """Write the solver model of an instance, solving it first if the model needs a plan."""
    from planner.api.solve import solve
    from planner.formats import export_file
    from planner.formats.formulations import needs_result

    instance = instance_of(source)
    if isinstance(source, str | Path):
        names = (*instance.sidecar_digests(), *instance.origin.row_files)
        data_files = [Path(source).parent / name for name in names]
        keep_inputs(path, [Path(source), *data_files])

    result = solve(instance) if needs_result(instance) else None
    return export_file(format, result, instance, path, options)


def applicable_exports(
    result: ResultSource, *, data_dir: str | Path | None = None
) -> "list[Format]":
    """Return the formats to which this result can be exported.

    A format that only needs an option, such as the node to write a file for, is included. No file
    is kept. The parameters are those of `export`.

    Raises
    ------
    InputError
        For a malformed result or missing data files.
    AuditError
        For a result file that was edited.

    """
    from planner.formats.applicable import applicable

    loaded = result_of(result)
    instance = _stored_instance(loaded, data_dir)
    usable = applicable(as_judged_today(loaded), instance)
    if holds_today(loaded):
        return usable
    return [kind for kind in usable if kind.name in _PLAN_AS_DATA]


def _recognised(source: str | Path) -> str:
    """Return the name of the format of a file; raises `InputError` unless exactly one fits."""
    from planner.formats.recognition import format_of

    name = format_of(source).name
    log.info("reading `%s` as `%s`", source, name)
    return name


def keep_inputs(target: Path, inputs: Iterable[Path], *, with_npz: bool = False) -> None:
    """Raise `InputError` (`file-is-input`) if writing `target` would overwrite one of the inputs.

    An input includes the `.npz` that it refers to. `with_npz` says that the target may get an
    `.npz` too. Symbolic and hard links to a file count as that file.
    """
    written_files = [target]
    if with_npz and target.name:  # A path such as `.` has no name to take a suffix.
        written_files.append(target.with_suffix(".npz"))

    for path in inputs:
        read_files = [path]
        if refers_to_npz(path):
            read_files.append(path.with_suffix(".npz"))
        for read in read_files:
            if any(_is_same_file(written, read) for written in written_files):
                message = f"`{target}` would replace `{read}`, which is read"
                raise refuse("file-is-input", message, "Choose another name.", path=str(target))


def refers_to_npz(path: Path) -> bool:
    """Return whether a file refers to arrays in the `.npz` beside it."""
    try:
        if not path.with_suffix(".npz").is_file():
            return False
        text = path.read_bytes()
    except (OSError, ValueError):
        return False

    # An instance names the `.npz` file. A result does not, but has `{"npz": ...}` for each array.
    return path.with_suffix(".npz").name.encode() in text or has_reference(text)


def _is_same_file(one: Path, other: Path) -> bool:
    try:
        return one.is_file() and one.samefile(other)
    except (OSError, ValueError):
        return False
