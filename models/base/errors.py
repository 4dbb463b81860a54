"""The exceptions of the planner, classified by who can fix them, and the records of input errors.

A check of an instance yields an `Issue`. The loader adds the file and line to make it a `Finding`,
and raises all findings together in one `InputError`.

Expected outcomes (infeasible, stopped by a limit) are results, never exceptions.
"""

import re
from collections.abc import Iterable, Iterator
from dataclasses import asdict, dataclass

_MAX_LISTED_PLACES = 3


@dataclass(frozen=True, slots=True, kw_only=True)
class Issue:
    """One error in the input, found by a check that knows the instance but not its file.

    `loc` is the place inside the instance, for example `("workload", "flows", 3, "from")`.
    `code` names the kind of error, and `fix` is a sentence that suggests how to correct it.
    """

    code: str
    loc: tuple[str | int, ...]
    message: str
    fix: str
    related: tuple[tuple[str | int, ...], ...] = ()
    """Other places that disagree with `loc`, and may be the wrong ones."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Finding:
    """An input error with its file, line and column (both counted from 1).

    `path` is the place inside the instance as text, for example `workload.flows[3].from`.
    """

    code: str
    message: str
    fix: str
    path: str = ""
    file: str | None = None
    line: int | None = None
    column: int | None = None

    def as_dict(self) -> dict[str, str | int | None]:
        """Return the finding as plain JSON values."""
        return asdict(self)

    def __str__(self) -> str:
        """Return one line: where, code, a message and a suggested fix."""
        location = [str(item) for item in (self.file, self.line, self.column) if item is not None]
        where = ":".join(location) + ": " if location else ""
        path = f"{self.path}: " if self.path else ""
        return f"{where}[{self.code}] {path}{self.message}. {self.fix}"


def grouped(findings: Iterable[Finding]) -> list[str]:
    """Return one line per finding; the same error in several entries of a list gets one line."""
    groups: dict[tuple[object, ...], list[Finding]] = {}
    for finding in findings:
        path_without_indices = re.sub(r"\[\d+\]", "[*]", finding.path)
        key: tuple[object, ...] = (finding.file, finding.code, path_without_indices)
        # Numbers that lack their unit are grouped although each message quotes its own number.
        if finding.code != "quantity-unit-missing":
            key += (finding.message, finding.fix)
        groups.setdefault(key, []).append(finding)

    return [f"{first}{_repeats(others)}" for first, *others in groups.values()]


def _repeats(others: list[Finding]) -> str:
    """Return a sentence that lists the further occurrences of an error; empty if there are none."""
    if not others:
        return ""

    places = (other.path if other.line is None else f"line {other.line}" for other in others)
    distinct_places = list(dict.fromkeys(filter(None, places)))
    listed = ", ".join(distinct_places[:_MAX_LISTED_PLACES])
    if len(distinct_places) > _MAX_LISTED_PLACES:
        listed += ", ..."

    times = "once more" if len(others) == 1 else f"{len(others)} more times"
    where = f" ({listed})" if listed else ""
    return f" The same error occurs {times}{where}."


class PicklableError(Exception):
    """Base of every exception with its own constructor, so that it survives `pickle` and `copy`.

    By default both rebuild an exception as `cls(*self.args)`. That fails here, because `args` holds
    the message instead of the constructor's parameters.
    """

    def __reduce__(self) -> tuple[object, ...]:
        """Restore `args` and the attributes without calling the constructor."""
        return _restored, (type(self), self.args), vars(self)


def _restored(kind: type[Exception], args: tuple[object, ...]) -> Exception:
    return kind.__new__(kind, *args)


class PlannerError(PicklableError):
    """Base class of the errors that this package raises."""


class InputError(PlannerError, ValueError):
    """The input is invalid; `findings` lists all errors (exit code 2)."""

    def __init__(self, findings: Iterable[Finding]) -> None:
        self.findings = tuple(findings)
        super().__init__("\n".join(grouped(self.findings)))


class CapabilityError(PlannerError, ValueError):
    """A method or format does not support the instance or the plan (exit code 2)."""


class BackendError(PlannerError, RuntimeError):
    """A solver library crashed, rejected an option or returned an invalid answer (exit code 1)."""


class AuditError(PlannerError):
    """A result fails verification (exit code 5)."""


class OutdatedError(AuditError):
    """The plan of an earlier release is infeasible by today's formulas (exit code 6)."""


def refuse(code: str, message: str, fix: str, path: str = "") -> InputError:
    """Return an `InputError` with a single finding that has no place in a file."""
    return InputError([Finding(code=code, message=message, fix=fix, path=path)])


def repeated(loc: tuple[str | int, ...], names: Iterable[str]) -> Iterator[Issue]:
    """Yield an error for each entry of the list at `loc` whose `name` an earlier one has."""
    seen: set[str] = set()
    for index, name in enumerate(names):
        if name in seen:
            message = f"`{name}` is the name of two of the {loc[-1]}"
            fix = "Give each a unique name."
            yield Issue(code="name-repeated", loc=(*loc, index, "name"), message=message, fix=fix)
        seen.add(name)


class StoppedError(Exception):
    """Aborts a search at the time limit or on an interrupt; the search's caller catches it."""


class SpentError(Exception):
    """Aborts a search that has used up its step budget; the code that set the budget catches it.

    Unlike after `StoppedError`, the method goes on, and the outcome does not depend on a clock.
    """
