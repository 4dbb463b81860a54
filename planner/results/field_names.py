"""Translates the field names in messages to those of the user's file.

A user may write short *descriptions* of a `cluster`, a `model` and a `job`, or give CSV files. The
loader expands these into *derived* fields, which are all that evaluators and solvers know. Their
messages therefore name fields that the user never wrote, and `FieldNames` translates them:

    in the message             shown to the user
    clusters[0]                cluster.pools[1]
    topology.links[3].rate     links.csv, line 5, column capacity
"""

import re
import shlex
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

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

# A text in backticks, such as `clusters[0].nodes`.
_CODE_SPAN = re.compile(r"`([^`]+)`")
# An option such as `--set 'clusters[0].nodes=4'`; the groups are the flag, the path and the value.
_OPTION = re.compile(r"(--set|--vary) '?([^=]+)=(.*?)'?")


@dataclass(frozen=True)
class FieldNames:
    """The user's names for the fields of one instance; without arguments, it changes nothing."""

    written: Mapping[str, Any] = field(default_factory=dict)
    """The input as the user wrote it."""
    derivation: Derivation = field(default_factory=Derivation)
    """The loader's record of where each derived field came from.

    Its `sources` map the path of a derived field to that of its origin, both as texts.
    """

    def messages[Message: (PlanWarning, Reason, Violation)](
        self, found: Iterable[Message]
    ) -> tuple[Message, ...]:
        """Return warnings, reasons or violations with the user's fields; their codes stay."""
        return tuple(map(self._message, found))

    def text(self, text: str) -> str:
        """Return a text with the user's fields in its backticks."""
        return _CODE_SPAN.sub(lambda match: f"`{self._code_span(match[1])}`", text)

    def name(self, derived: str) -> str:
        """Return the field, or the cell of a CSV file, that the user edits to change a field."""
        path, trailing_text = parse_path(derived)
        if not path or trailing_text:  # The text is not a path.
            return derived

        edited = self._path_to_edit(path)
        if cell := self._csv_cell(edited):
            return cell

        edited = self._with_synonym(edited)
        return derived if edited == path else format_path(edited)

    def _message[Message: (PlanWarning, Reason, Violation)](self, message: Message) -> Message:
        """Translate the field that a message is about, and the fields in its texts."""
        return message.model_copy(update=self._translated_attributes(message))

    def _translated_attributes(self, message: PlanWarning | Reason | Violation) -> dict[str, str]:
        """Return the new values of those attributes of a message that can name a field."""
        if isinstance(message, PlanWarning):
            return {
                "field": self.name(message.field),
                "message": self._text_about(message.field, message.message),
            }

        attributes = {
            "constraint": self.name(message.constraint),
            "where": self._place(message.where),
        }
        if isinstance(message, Reason):
            attributes["message"] = self._text_about(message.constraint, message.message)
        return attributes

    def _text_about(self, derived: str, text: str) -> str:
        """Translate a text about the field `derived`.

        `self.text` skips a single word in backticks, which may not be a field. Here `derived` is
        known to be one, so it is replaced even if it is a single word.
        """
        return self.text(text.replace(f"`{derived}`", f"`{self.name(derived)}`"))

    def _place(self, where: str) -> str:
        """Translate the place of a violation, which is a phrase or a dotted path."""
        where = self.text(where)
        return self.name(where) if "." in where else where

    def _code_span(self, code: str) -> str:
        """Translate a text in backticks: `path`, `path: value` or `--set path=value`."""
        if option := _OPTION.fullmatch(code):
            flag, derived, value = option.groups()
            path, _ = parse_path(derived)
            edited = self._path_to_edit(path)
            if edited == path:
                return code
            assignment = f"{format_path(edited)}={self._value_to_write(path, value)}"
            return f"{flag} {shlex.quote(assignment)}"

        derived, separator, value = code.partition(": ")
        path, _ = parse_path(derived)
        if len(path) < 2:  # A single word need not be a field; it may be the name of a pool.
            return code

        name = self.name(derived)
        return f"{name}: {self._value_to_write(path, value)}" if separator else name

    def _value_to_write(self, path: Path, value: str) -> str:
        """Return the value that the user must write, so that the field at `path` gets `value`.

        The two differ only for the rate of a link, which is derived as line rate x efficiency.
        For a rate of 90 Gbit/s at an efficiency of 0.9, the user must write 100 Gbit/s.
        """
        link_list = format_path(path[:2])  # Such as `topology.links`.
        efficiency = self.derivation.efficiencies.get(link_list)
        if efficiency is None:
            return value

        is_derived = self._path_to_edit(path) != path
        if not is_derived or dimension_of(value) is not RATE:
            return value

        # The rate is formatted as a lower limit, which rounds it up.
        line_rate = parse(value, RATE) / efficiency
        return limit(line_rate, LINK_RATE, upper=False)

    def _path_to_edit(self, path: Path) -> Path:
        """Return the field that the user edits to change `path`; it need not be in the file yet."""
        path = self._with_wildcard(path)
        origin = self._origin(path)
        if origin is None:  # The field is not derived.
            return path
        if self._is_overridden(path):
            return path

        source, remaining_steps = origin
        in_description = (*source, *remaining_steps)

        # A cluster that is given by its name in the catalog has no `pools` to edit.
        if in_description == ("cluster", "pools") and not exists(self.written, in_description):
            return ("cluster",)

        # The source is a valid field, but the remaining steps may lead to one that only the derived
        # form has. The user must then write the derived field.
        if remaining_steps and not _is_description_field(in_description):
            return path
        return in_description

    def _origin(self, path: Path) -> tuple[Path, Path] | None:
        """Return the source of the longest derived prefix of `path`, and the steps after it.

        If `clusters[0]` comes from `cluster.pools[1]`, then `clusters[0].name` gives
        `cluster.pools[1]` and `name`. Returns `None` if no prefix is derived.
        """
        for depth in range(len(path), 0, -1):
            source = self.derivation.sources.get(format_path(path[:depth]))
            if source is not None:
                source_path, _ = parse_path(source)
                return source_path, path[depth:]
        return None

    def _is_overridden(self, path: Path) -> bool:
        """Return whether the user wrote a derived field, or a list that contains it.

        Either takes precedence over the descriptions.
        """
        if exists(self.written, path):
            return True
        return any(self._is_written_list(path[:depth]) for depth in range(1, len(path)))

    def _is_written_list(self, path: Path) -> bool:
        """Return whether the user's input has a list at `path`."""
        return isinstance(at(self.written, path), list)

    def _with_wildcard(self, path: Path) -> Path:
        """Insert `[*]` into a path that names a field of a list's entries without an index.

        For example, `edges.min_rate` becomes `edges[*].min_rate`.
        """
        if self._is_written_list(path[:-1]) and type(path[-1]) is str:
            return (*path[:-1], Selector("*"), path[-1])
        return path

    def _with_synonym(self, path: Path) -> Path:
        """Return `links[3].capacity` for `links[3].rate`, if the user wrote that synonym."""
        # A synonym is recorded once for a whole list, so the lookup leaves out the index.
        list_path, key = path[:-2], path[-1]
        if synonym := self.derivation.synonyms.get((*list_path, key)):
            return (*path[:-1], synonym)
        return path

    def _csv_cell(self, path: Path) -> str | None:
        """Return the file, line and column of `list[row].key`, if the list is from a CSV file."""
        # Each file fills the list at its `path`. Its `lines` hold the line number of each entry,
        # and its `columns` the heading of each key.
        for csv_file in self.derivation.row_files:
            if path[:-2] != csv_file.path:
                continue

            row, key = path[-2:]
            if isinstance(row, int) and row < len(csv_file.lines):
                column = csv_file.columns.get(str(key), key)
                return f"{csv_file.file}, line {csv_file.lines[row]}, column {column}"
        return None


def names_of(result: ResultRecord) -> FieldNames:
    """Return the names for a result, which caches them."""
    if result._memo.names is None:
        # A result stores the input twice: as `written`, and in canonical form as `data`. Large
        # fields are only in `data`, from which `unabridged` restores them.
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
    """Return the names for an input; `loaded` is its instance, if that is in memory."""
    # Reuse the loader's derivation, unless the instance was changed since, which clears `_written`.
    if loaded is not None and loaded._written and loaded._derivation:
        return FieldNames(written, loaded._derivation)

    # A result file does not store the derivation, so any descriptions are expanded again.
    has_descriptions = bool(shared_paths(written, get(problem)))
    if not has_descriptions:
        return FieldNames(written)

    from planner.loading.shared.expand import expanded

    try:
        document, _ = expanded(from_data(written), get(problem), None)
    except InputError:
        # An old result may use a name that the catalog no longer has.
        return FieldNames(written)
    return FieldNames(written, document.derivation)


def _is_description_field(path: Path) -> bool:
    """Return whether `cluster`, `model` or `job` accepts a field."""
    from planner.loading.shared.sources import Descriptions

    if path[:2] == ("cluster", "fabrics"):  # A fabric takes the fields of a `topology`.
        return True

    if isinstance(path[-1], int):
        return bool(kinds_at(Descriptions, path, None))
    parent_types = kinds_at(Descriptions, path[:-1], None)
    return path[-1] in field_names(parent_types)
