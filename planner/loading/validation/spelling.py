"""Normalisation of keys and choices to the standard spelling: `Link Rate` becomes `link_rate`.

`respelled` walks through the data and the instance's types side by side. A `Form` describes the
type at one place: its `fields`, its choices (`options`), and which field a key stands for
(`field_for`). `at` steps into a field, and `fitted` narrows a union to the members that match the
data. The walk

1. renames keys that differ from a field only in case, spaces and punctuation, or that are a known
   synonym, and moves a unit from a key (`size [MB]`) to its values;
2. corrects choices in the same way (`FREE` becomes `free`);
3. converts tables, arrays with one unit and graphs to plain lists and mappings (see `shapes`).

Data that needs no change is returned as the same object, which callers test with `is`.
"""

from dataclasses import replace
from typing import Any

from pydantic import BaseModel

from planner.catalog import names
from planner.loading.documents.document import Document
from planner.loading.documents.paths import Path, Selector
from planner.loading.documents.tree import inside
from planner.loading.validation.forms import Form, Reading, ShapeError, form_of, with_unit
from planner.loading.words import match_spelling, printable, quote
from planner.models.base.errors import Finding
from planner.models.base.instance import Instance

_MAX_LISTED = 12
"""Spellings or unused columns that a note lists."""


def respelled(document: Document, model: type[BaseModel]) -> Document:
    """Return the document with keys and choices in the spelling of `model`.

    The document records what was renamed or left out, for `spelling_note`. Errors, such as two
    spellings of the same key, are added to its findings and not raised.
    """
    speller = _Speller(document)
    data = speller.respell(document.data, form_of(model), ())
    if data is document.data:
        return document

    unused = (*document.unused, *speller.reading.unused)
    document = replace(document, unused=unused, synonyms={**document.synonyms, **speller.synonyms})
    spellings = (*speller.spellings, *speller.reading.renamed)
    return document.changed(data, findings=tuple(speller.findings), spellings=spellings)


def respelled_path(path: Path, model: type[BaseModel], data: Any) -> Path:
    """Return the path of an override with documented synonyms replaced by the fields of `model`.

    For example, `edges[0].capacity` becomes `links[0].rate` in a problem that has these fields.
    `data` is the instance to which the path applies.
    """
    form = form_of(model)
    steps: list[str | int] = []
    for written_step in path:
        form = form.fitted(data)
        selects_entry = isinstance(written_step, int | Selector)  # As `[0]`, `[*]` or `[NAME]`.
        if selects_entry and form.is_demands:
            # `demands[0]` is short for `demands.pairs[0]`.
            steps.append("pairs")
            form = form.at("pairs")
            data = inside(data, "pairs")

        step = written_step if selects_entry else _documented_name(str(written_step), form)
        steps.append(step)
        form = form.entry if isinstance(data, list) else form.at(step)
        data = inside(data, step)
    return tuple(steps)


def _documented_name(key: str, form: Form) -> str:
    """Return the field of which a key is a documented synonym without a unit, or else the key."""
    field = form.field_for(key)
    if field is not None and field.is_standard and field.unit is None:
        return field.name
    return key


def respelled_head(document: Document) -> Document:
    """Respell the keys that all instances have, and the name of the problem."""
    document = respelled(document, Instance)
    name = document.data.get("problem") if isinstance(document.data, dict) else None
    if not isinstance(name, str) or name in names():  # These are the names of all problems.
        return document

    meant = match_spelling(name, names())
    if meant is None:
        return document
    return document.changed({**document.data, "problem": meant}, spellings=((name, meant),))


def spelling_note(document: Document) -> tuple[str, ...]:
    """Return the sentences that say which words were read as which, and what was not used."""
    notes = []
    renamed = [f"{quote(written)} as {quote(meant)}" for written, meant in document.spellings]
    if renamed:
        notes.append(f"Read {_shortened(renamed, 'more in the same way')}.")

    # An entry of `unused` is either a phrase such as "column `x`", or a sentence of its own.
    phrases = [entry for entry in document.unused if not entry.endswith(".")]
    sentences = [entry for entry in document.unused if entry.endswith(".")]
    if phrases:
        notes.append(f"Not used: {_shortened(phrases, 'more')}.")
    return tuple(map(printable, (*notes, *sentences)))


def _shortened(phrases: list[str], more: str) -> str:
    """Join the first phrases, and end with the number of the others and the words `more`."""
    listed = phrases[:_MAX_LISTED]
    if len(phrases) > _MAX_LISTED:
        listed.append(f"{len(phrases) - _MAX_LISTED} {more}")
    return ", ".join(listed)


def _is_networkx_graph(data: dict[str, Any]) -> bool:
    return "directed" in data


def _reading_order(key: str) -> int:
    """Put nodes and resources first, since their names may label the tables of other fields."""
    return 0 if key in ("topology", "resources") else 1


def _has_keys_to_respell(data: dict[str, Any], form: Form) -> bool:
    """Return whether a mapping has a key that should be a field, but is not spelt as one."""
    if form.takes_any_key:
        return False  # Keys that the user chooses freely are never renamed.
    return not data.keys() <= form.fitted(data).fields.keys()


class _Speller:
    """One walk through a document, and what it has found."""

    def __init__(self, document: Document) -> None:
        self.spellings: dict[tuple[str, str], None] = {}
        """The ordered set of the pairs (as written, as read) that get a note."""
        self.synonyms: dict[Path, str] = {}
        """The keys that the user wrote in lists of records, by the field's path without the index.

        For example, `topology.links[0].capacity` gives `("topology", "links", "rate"): "capacity"`.
        """
        self.findings: list[Finding] = []
        self.reading = Reading()
        """What the converters of tables and graphs share, such as unused and renamed columns."""
        self._document = document

    def respell(self, data: Any, form: Form, path: Path) -> Any:
        """Return the value at `path` in the standard spelling; `None` if it cannot be converted."""
        if not form.is_respellable:  # It is neither a choice, nor a list, nor a mapping.
            return data
        if isinstance(data, str):
            return self._respell_choice(data, form)

        try:
            data = self._reshaped(data, form, path)
        except ShapeError as error:
            finding = self._document.finding("wrong-type", path, error.message, error.fix)
            self.findings.append(finding)
            return None

        if isinstance(data, dict):
            return self._respell_mapping(data, form, path)
        if isinstance(data, list) and any(entry.is_respellable for entry in form.entries):
            return self._respell_list(data, form, path)
        return data

    def _reshaped(self, data: Any, form: Form, path: Path) -> Any:
        """Return a table, an array or a graph as plain lists and mappings; raises `ShapeError`."""
        if not isinstance(data, list | dict):
            return data
        if form is form_of(Instance):
            # The fields that all instances share hold no table or graph. They are respelled in
            # every file, so returning here saves the time of the import below.
            return data
        from planner.loading.validation.shapes import reshaped

        # Converting a topology needs standard keys, but a networkx graph must keep its own.
        may_be_topology = form.graph is not None
        if may_be_topology and isinstance(data, dict) and not _is_networkx_graph(data):
            data = self._respell_keys(data, form, path)
        return reshaped(data, form, self.reading)

    def _respell_choice(self, word: str, form: Form) -> str:
        """Return the option of `form` that a word spells, or else the word."""
        if word in form.options:
            return word
        option = match_spelling(word, form.options)
        if option is None:
            return word
        self.spellings[word, option] = None
        return option

    def _respell_list(self, data: list[Any], form: Form, path: Path) -> list[Any]:
        # A tuple type has a form per position. The last form holds for all further entries.
        last = len(form.entries) - 1
        entries = [
            self.respell(entry, form.entries[min(position, last)], (*path, position))
            for position, entry in enumerate(data)
        ]
        is_changed = any(new is not old for new, old in zip(entries, data, strict=True))
        return entries if is_changed else data

    def _respell_mapping(self, data: dict[str, Any], form: Form, path: Path) -> dict[str, Any]:
        """Return a mapping with its keys, then its choices, and then its other values respelled."""
        if _has_keys_to_respell(data, form):
            data = self._respell_keys(data, form, path)

        # A choice such as `kind` selects the member of a union, and so the types of the rest.
        data = self._respell_choices(data, form)
        return self._respell_values(data, form.fitted(data), path)

    def _respell_choices(self, data: dict[str, Any], form: Form) -> dict[str, Any]:
        """Return a mapping with those of its values respelled that are choices."""
        choices = {
            key: self._respell_choice(data[key], form.at(key))
            for key in data
            if key in form.respellable_fields and isinstance(data[key], str)
        }
        is_changed = any(data[key] is not choice for key, choice in choices.items())
        return {**data, **choices} if is_changed else data

    def _respell_values(self, data: dict[str, Any], form: Form, path: Path) -> dict[str, Any]:
        """Return a mapping with each of its values respelled recursively."""
        keys = [key for key in data if form.takes_any_key or key in form.respellable_fields]
        keys.sort(key=_reading_order)

        changed = {}
        for key in keys:
            value = self.respell(data[key], form.at(key), (*path, key))
            if key == "resources" and isinstance(value, list):
                self._remember_resources(value)
            if value is not data[key]:
                changed[key] = value
        return {**data, **changed} if changed else data

    def _remember_resources(self, entries: list[Any]) -> None:
        """Store the names of a project's resources, so that later tables can have such columns."""
        resources = (entry for entry in entries if isinstance(entry, dict))
        self.reading.resources = [str(resource.get("name")) for resource in resources]

    def _respell_keys(self, data: dict[str, Any], form: Form, path: Path) -> dict[str, Any]:
        """Return a mapping with its keys respelled; a second key for the same field is an error."""
        is_list_entry = bool(path) and isinstance(path[-1], int)
        fitted = form.fitted(data)

        renamed: dict[str, Any] = {}
        for key, value in data.items():
            # Prefer a field of the union members that match the data to one of any member.
            field = fitted.field_for(key) or form.field_for(key)
            if field is None or field.name == key:
                renamed[key] = value
                continue
            if field.name in data or field.name in renamed:
                self._report_duplicate(key, field.name, path)
                continue

            renamed[field.name] = with_unit(value, field.unit) if field.unit else value
            if not field.is_standard:  # A documented synonym needs no note.
                self.spellings[key, field.name] = None
            if is_list_entry and not field.unit:
                list_path = path[:-1]
                self.synonyms[*list_path, field.name] = key
        return renamed if renamed.keys() != data.keys() else data

    def _report_duplicate(self, key: str, field: str, path: Path) -> None:
        message = f"{quote(key)} and {quote(field)} are the same key"
        fix = "Keep one of the two."
        finding = self._document.finding("duplicate-key", (*path, key), message, fix, at_key=True)
        self.findings.append(finding)
