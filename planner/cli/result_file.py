"""Saves a command's result without losing the plan that it replaces.

Without `-o`, every solve of `NAME.yaml` writes `NAME.result.json`, which scripts then export. The
plan that was in that file is first copied to one of two places:

- `NAME.result.kept-N.json` is permanent. It takes the first plan, and any that may be deployed.
- `NAME.result.last.json` is reused, so that a series of edits does not fill the folder.
"""

import json
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple, Self

from planner.cli import files, show

if TYPE_CHECKING:
    from planner.results.result import Result

_LAST = ".last.json"


@dataclass
class ResultFile:
    """Where a command saves its result, possibly several times; without a `path`, nowhere."""

    path: Path | None
    inputs: Sequence[Path]
    """The files that the command reads, which no copy may replace."""
    keeps_earlier: bool
    """Whether a plan at `path` has to be copied before the next save."""
    earlier_copy: Path | None = None

    def save(self, result: "Result") -> list[Path]:
        """Save the result, and return the files written; raises `InputError`."""
        if self.path is None:
            return []
        if self.keeps_earlier:
            self.earlier_copy = _keep_plan(self.path, result, self.inputs)
            self.keeps_earlier = False
        return result.save(self.path)

    def report_earlier(self) -> None:
        """Say on stderr where the replaced plan is."""
        if self.earlier_copy is None:
            return

        message = f"kept the earlier plan as {self.earlier_copy}"
        if self.earlier_copy.name.endswith(_LAST):
            message += ", which the next solve may replace"
        show.note(message)


class _Summary(NamedTuple):
    """The parts of a result that decide whether, and for how long, it is kept."""

    problem: str
    digest: str
    """Of the instance and the plan."""
    overridden_fields: set[str]
    has_plan: bool
    is_repair: bool
    """Whether it was solved with `--previous`."""

    @classmethod
    def of(cls, values: Mapping[str, Any]) -> Self:
        from planner.models.base.instance import digest

        instance = values["instance"]
        return cls(
            problem=values["problem"],
            digest=digest({"instance": instance["sha256"], "plan": values["plan"]}),
            overridden_fields=set(instance["overrides"]),
            has_plan=values["plan"] is not None,
            is_repair="changed_parts" in values["metrics"],
        )

    @classmethod
    def read(cls, path: Path) -> Self | None:
        """Summarise a file without validating it or loading arrays; `None` if it is no result."""
        try:
            return cls.of(json.loads(path.read_bytes())) if path.is_file() else None
        except (OSError, ValueError, LookupError, TypeError, RecursionError):
            return None


def _keep_plan(path: Path, result: "Result", inputs: Sequence[Path]) -> Path | None:
    """Copy the plan at `path` if `result` would lose it; return the file that holds it."""
    from planner.results.document import document

    old = _Summary.read(path)
    if old is None or not old.has_plan:
        return None
    values, _ = document(result)
    new = _Summary.of(values)
    if new.digest == old.digest:
        return None

    copies = _numbered_copies(path)
    for copy in copies.values():
        if _Summary.read(copy) == old:
            return copy

    last = path.with_suffix(_LAST)
    is_first_plan = not copies
    last_is_input = any(last.resolve() == file.resolve() for file in inputs)
    if is_first_plan or last_is_input or _needs_permanent_copy(old, new):
        target = path.with_suffix(f".kept-{max(copies, default=0) + 1}.json")
    else:
        target = last
    _copy_result(path, target)
    return target


def _needs_permanent_copy(old: _Summary, new: _Summary) -> bool:
    """Return whether the user may still run `old`, rather than having moved on to `new`."""
    # A repair starts from a deployed plan, and no solve of its instance alone brings it back.
    if old.is_repair or new.is_repair:
        return True

    cannot_supersede = not new.has_plan or new.problem != old.problem
    adds_overrides = new.overridden_fields > old.overridden_fields  # A what-if on top of `old`.
    return cannot_supersede or adds_overrides


def _numbered_copies(path: Path) -> dict[int, Path]:
    pattern = re.compile(rf"{re.escape(path.stem)}\.kept-(\d+)\.json")
    matches = (pattern.fullmatch(file.name) for file in path.parent.glob("*.kept-*.json"))
    return {int(match[1]): path.with_name(match[0]) for match in matches if match}


def _copy_result(source: Path, target: Path) -> None:
    """Copy a result with its long arrays. A rename would leave `source` missing for a moment."""
    from planner.api.exchange import refers_to_npz
    from planner.loading.output import write_files

    try:
        contents = {target: source.read_bytes()}
        if refers_to_npz(source):
            contents[target.with_suffix(".npz")] = source.with_suffix(".npz").read_bytes()
        write_files(contents)
    except OSError as error:
        raise files.unwritable(target, error) from None
