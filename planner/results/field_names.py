"""Maps the fields that an answer names back to the user's file.

Evaluators and solvers know only the fields that were derived from `cluster`, `model`, `job` and CSV
files, and results store those. A message writes a field in backticks with its full path, and a
suggested value as `path: value` or `--set path=value`; `FieldNames` rewrites both for display.
"""

import re
import shlex
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any, TypeVar

from planner.catalog import get
from planner.loading.changes.written import unabridged
from planner.loading.documents.document import from_data
from planner.loading.documents.paths import Path, Selector, format_path, parse_path
from planner.loading.documents.tree import at, exists
from planner.loading.shared.keys import shared_paths
from planner.loading.validation.schema import field_names, kinds_at
from planner.models.base.derivation import Derivation
from planner.models.base.errors import InputError
from planner.models.base.evaluation import PlanWarning, Reason, Violation
from planner.models.base.instance import Instance
from planner.models.base.quantities import LINK_RATE, RATE, dimension_of, parse
from planner.models.base.readable import limit
from planner.results.records import ResultRecord

Message = TypeVar("Message", PlanWarning, Reason, Violation)

_CODE = re.compile(r"`([^`]+)`")
_OPTION = re.compile(r"(--set|--vary) '?([^=]+)=(.*?)'?")


@dataclass(frozen=True)
class FieldNames:
    """The user's names for the fields of one instance; without arguments, it changes nothing."""

    written: Mapping[str, Any] = field(default_factory=dict)
    derivation: Derivation = field(default_factory=Derivation)

    def messages(self, found: Iterable[Message]) -> tuple[Message, ...]:
        """Return warnings, reasons or violations with the user's fields; their codes stay."""
        return tuple(map(self._message, found))

    def text(self, text: str) -> str:
        """Return a text with the user's fields in its backticks."""
        return _CODE.sub(lambda code: f"`{self._code(code[1])}`", text)

    def name(self, derived: str) -> str:
        """Return the field, or the cell of a CSV file, that the user edits to change a field."""
        path, rest = parse_path(derived)
        if not path or rest:
            return derived
        edited = self._edited(path)
        if cell := self._cell(edited):
            return cell
        if synonym := self.derivation.synonyms.get((*edited[:-2], edited[-1])):
            edited = (*edited[:-1], synonym)
        return derived if edited == path else format_path(edited)

    def _message(self, message: Message) -> Message:
        key = "field" if isinstance(message, PlanWarning) else "constraint"
        derived = getattr(message, key)
        update = {key: self.name(derived)}

        if not isinstance(message, PlanWarning):
            where = self.text(message.where)
            update["where"] = self.name(where) if "." in where else where
        if not isinstance(message, Violation):
            # Only here is a single word known to be a field, and not the name of a pool.
            text = message.message.replace(f"`{derived}`", f"`{update[key]}`")
            update["message"] = self.text(text)
        return message.model_copy(update=update)

    def _code(self, code: str) -> str:
        """Return `path`, `path: value` or `--set path=value` in the user's terms."""
        if option := _OPTION.fullmatch(code):
            flag, derived, value = option.groups()
            path, _ = parse_path(derived)
            if (edited := self._edited(path)) == path:
                return code
            return f"{flag} {shlex.quote(f'{format_path(edited)}={self._value(path, value)}')}"

        derived, has_value, value = code.partition(": ")
        path, _ = parse_path(derived)
        if len(path) < 2:
            return code
        name = self.name(derived)
        return f"{name}: {self._value(path, value)}" if has_value else name

    def _value(self, path: Path, value: str) -> str:
        """Return a suggested payload rate as a line rate, if that is what the user writes."""
        efficiency = self.derivation.efficiencies.get(format_path(path[:2]))
        if efficiency is None or self._edited(path) == path or dimension_of(value) is not RATE:
            return value
        return limit(parse(value, RATE) / efficiency, LINK_RATE, upper=False)

    def _edited(self, path: Path) -> Path:
        """Return the field behind `path`, which need not be in the file yet."""
        path = self._with_wildcard(path)
        for depth in range(len(path), 0, -1):
            source = self.derivation.sources.get(format_path(path[:depth]))
            if source is None:
                continue
            if self._is_overridden(path):
                return path

            edited = (*parse_path(source)[0], *path[depth:])
            if edited == ("cluster", "pools") and not exists(self.written, edited):
                return ("cluster",)  # It is a name of the catalog.
            # A field that no description has is added under its own name.
            return edited if depth == len(path) or _is_described(edited) else path
        return path

    def _is_overridden(self, path: Path) -> bool:
        """Return whether the user wrote a field, or a list around it; either takes precedence."""
        around = (at(self.written, path[:depth]) for depth in range(1, len(path)))
        return exists(self.written, path) or any(isinstance(value, list) for value in around)

    def _with_wildcard(self, path: Path) -> Path:
        """Return `edges[*].min_rate` for `edges.min_rate`, which stands for that of any entry."""
        is_in_list = isinstance(at(self.written, path[:-1]), list)
        if is_in_list and type(path[-1]) is str:
            return (*path[:-1], Selector("*"), path[-1])
        return path

    def _cell(self, path: Path) -> str | None:
        """Return the file, line and column of a record's field that was read from a CSV file."""
        for rows in self.derivation.row_files:
            if path[:-2] != rows.path:
                continue
            row, name = path[-2:]
            if isinstance(row, int) and row < len(rows.lines):
                column = rows.columns.get(str(name), name)
                return f"{rows.file}, line {rows.lines[row]}, column {column}"
        return None


def names_of(result: ResultRecord) -> FieldNames:
    """Return the names for a result; a stored one has its descriptions expanded again."""
    if result._memo.names is None:
        written = unabridged(result.instance.written, result.instance.data)
        result._memo.names = _names(written, result.problem, result._instance)
    names: FieldNames = result._memo.names
    return names


def names_in(instance: Instance | None) -> FieldNames:
    """Return the names for an instance."""
    if instance is None or instance._written is None:
        return FieldNames()
    return _names(dict(instance._written), instance.problem, instance)


def _names(written: dict[str, Any], problem: str, loaded: Instance | None) -> FieldNames:
    # A changed copy of an instance has no `_written`, and its derivation is outdated.
    if loaded is not None and loaded._written and loaded._derivation:
        return FieldNames(written, loaded._derivation)
    if not shared_paths(written, get(problem)):
        return FieldNames(written)

    from planner.loading.shared.expand import expanded

    try:
        document, _ = expanded(from_data(written), get(problem), None)
    except InputError:
        return FieldNames(written)  # A result outlives the names in the catalog.
    return FieldNames(written, document.derivation)


def _is_described(path: Path) -> bool:
    """Return whether `cluster`, `model` or `job` accepts a field."""
    from planner.loading.shared.sources import Descriptions

    if path[:2] == ("cluster", "fabrics"):  # A fabric takes the fields of a `topology`.
        return True
    if isinstance(path[-1], int):
        return bool(kinds_at(Descriptions, path, None))
    return path[-1] in field_names(kinds_at(Descriptions, path[:-1], None))
