"""What can go wrong, classified by who can fix it.

Expected outcomes (infeasible, stopped by a limit) are results, never exceptions.
"""

import re
from collections.abc import Iterable, Iterator
from dataclasses import asdict, dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class Issue:
    """One error in the input, found by a check that knows the instance but not its file.

    `loc` is the place inside the instance, for example `("workload", "flows", 3, "from")`.
    """

    code: str
    loc: tuple[str | int, ...]
    message: str
    fix: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Finding:
    """An input error with its file, line and column (both counted from 1)."""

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
        at = [str(part) for part in (self.file, self.line, self.column) if part is not None]
        where = ":".join(at) + ": " if at else ""
        path = f"{self.path}: " if self.path else ""
        return f"{where}[{self.code}] {path}{self.message}. {self.fix}"


def grouped(findings: Iterable[Finding]) -> list[str]:
    """Return a line per finding; equal ones in several entries of a list share the first's line."""
    groups: dict[tuple[object, ...], list[Finding]] = {}
    for finding in findings:
        any_entry = re.sub(r"\[\d+\]", "[*]", finding.path)
        key: tuple[object, ...] = (finding.file, finding.code, any_entry)
        # A column without a unit is one error, although each message quotes its own number.
        if finding.code != "quantity-unit-missing":
            key += (finding.message, finding.fix)
        groups.setdefault(key, []).append(finding)
    return [f"{first}{_repeats(others)}" for first, *others in groups.values()]


def _repeats(others: list[Finding]) -> str:
    """Return the sentence that says where else an error occurs; nothing if it does not."""
    if not others:
        return ""
    where = (each.path if each.line is None else f"line {each.line}" for each in others)
    places = list(dict.fromkeys(filter(None, where)))
    listed = ", ".join(places[:3]) + (", ..." if places[3:] else "")
    times = "once more" if len(others) == 1 else f"{len(others)} more times"
    return f" The same error occurs {times}{f' ({listed})' if listed else ''}."


class PicklableError(Exception):
    """Base of every exception with its own constructor, so that it survives `pickle` and `copy`.

    By default both call the constructor with `args`, which holds the message, not its parameters.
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


def refuse(code: str, message: str, fix: str, path: str = "") -> InputError:
    """Return an `InputError` with a single finding that has no place in a file."""
    return InputError([Finding(code=code, message=message, fix=fix, path=path)])


def repeated(loc: tuple[str | int, ...], names: Iterable[str]) -> Iterator[Issue]:
    """Yield an error for each entry of the list at `loc` whose `name` an earlier one has."""
    first: dict[str, int] = {}
    for at, name in enumerate(names):
        if first.setdefault(name, at) != at:
            message = f"`{name}` is the name of two of the {loc[-1]}"
            fix = "Give each a unique name."
            yield Issue(code="name-repeated", loc=(*loc, at, "name"), message=message, fix=fix)


class StoppedError(Exception):
    """Leaves a search whose run is over. Whoever started the search catches it."""


class SpentError(Exception):
    """Leaves a search that has used up its steps. Whoever gave it the steps catches it.

    Unlike after `StoppedError`, the method goes on, and the outcome does not depend on a clock.
    """
