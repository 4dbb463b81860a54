"""Takes keys and choices in another spelling for ours: `link-rate`, `Link Rate`, `FREE`."""

from dataclasses import replace
from typing import Any

from pydantic import BaseModel

from planner.catalog import names
from planner.loading.documents.document import Document
from planner.loading.documents.paths import Path, Selector
from planner.loading.documents.tree import inside
from planner.loading.validation.forms import Form, Reading, ShapeError, form_of, with_unit
from planner.loading.words import quote, same_word
from planner.models.base.errors import Finding
from planner.models.base.instance import Instance

_MOST = 12
"""Spellings that a note lists."""


def respelled(document: Document, model: type[BaseModel]) -> Document:
    """Return the document with keys and choices in the spelling of `model`.

    A key is taken for a field, and a text for one of a few choices, where they differ in case,
    blanks and the signs between words only, and one alone can be meant; the ends of an edge or a
    flow are known by the names that tables have for them. The document keeps what was taken for
    what. A second spelling of a key is a finding (`duplicate-key`). Tables, arrays with one unit
    and graphs become the lists and mappings of their fields; see `shapes`.
    """
    speller = _Speller(document)
    data = speller.value(document.data, form_of(model), ())
    if data is document.data:
        return document
    unused = (*document.unused, *speller.reading.unused)
    document = replace(document, unused=unused, synonyms={**document.synonyms, **speller.synonyms})
    spellings = (*speller.read, *speller.reading.renamed)
    return document.changed(data, findings=tuple(speller.findings), spellings=spellings)


def respelled_path(path: Path, model: type[BaseModel], data: Any) -> Path:
    """Return a path into a graph in the field names of `model`: `links[0].capacity` in any."""
    form = form_of(model)
    found: list[str | int] = []
    for step in path:
        form = form.fitted(data)
        is_entry = isinstance(step, int | Selector)
        if is_entry and form.is_demands:
            found.append("pairs")
            form, data = form.at("pairs"), inside(data, "pairs")
        key = None if is_entry else form.field_for(str(step))
        is_synonym = key is not None and key.is_standard and key.unit is None
        found.append(key.name if key and is_synonym else step)
        form = form.entry if isinstance(data, list) else form.at(found[-1])
        data = inside(data, found[-1])
    return tuple(found)


def respelled_head(document: Document) -> Document:
    """Return the document with the problem, and the keys that all have, in our spelling."""
    document = respelled(document, Instance)
    name = document.data.get("problem") if isinstance(document.data, dict) else None
    if not isinstance(name, str) or name in names():
        return document
    meant = same_word(name, names())
    if meant is None:
        return document
    return document.changed({**document.data, "problem": meant}, spellings=((name, meant),))


def spelling_note(document: Document) -> tuple[str, ...]:
    """Return the sentences that say which words were read as which, and what was not used."""
    read = [f"{quote(written)} as {quote(meant)}" for written, meant in document.spellings]
    if len(read) > _MOST:
        read[_MOST:] = [f"{len(read) - _MOST} more in the same way"]
    complete = [each for each in document.unused if each.endswith(".")]
    unused = [each for each in document.unused if not each.endswith(".")]
    if len(unused) > _MOST:
        unused[_MOST:] = [f"{len(unused) - _MOST} more"]
    notes = {"Read": read, "Not used:": unused}
    return (*(f"{start} {', '.join(parts)}." for start, parts in notes.items() if parts), *complete)


class _Speller:
    """Walks through data along the types of an instance; what is right already is not copied."""

    def __init__(self, document: Document) -> None:
        self.read: dict[tuple[str, str], None] = {}
        self.synonyms: dict[Path, str] = {}
        self.findings: list[Finding] = []
        self.reading = Reading()
        self._document = document

    def value(self, data: Any, form: Form, path: Path) -> Any:
        """Return what stands at `path` in our spelling."""
        if not form.matters:
            return data
        if isinstance(data, str):
            return self._choice(data, form)
        try:
            data = self._reshaped(data, form, path)
        except ShapeError as error:
            finding = self._document.finding("wrong-type", path, error.message, error.fix)
            self.findings.append(finding)
            return None
        if isinstance(data, dict):
            return self._mapping(data, form, path)
        if isinstance(data, list) and any(entry.matters for entry in form.entries):
            last = len(form.entries) - 1
            found = [
                self.value(item, form.entries[min(at, last)], (*path, at))
                for at, item in enumerate(data)
            ]
            if any(new is not old for new, old in zip(found, data, strict=True)):
                return found
        return data

    def _reshaped(self, data: Any, form: Form, path: Path) -> Any:
        # Most files are in our spelling, and only their head comes here: they skip this import.
        if form is form_of(Instance) or not isinstance(data, list | dict):
            return data
        from planner.loading.validation.shapes import reshaped

        if form.graph is not None and isinstance(data, dict) and "directed" not in data:
            data = self._keys(data, form, path)
        return reshaped(data, form, self.reading)

    def _choice(self, word: str, form: Form) -> str:
        if word in form.options or (meant := same_word(word, form.options)) is None:
            return word
        self.read[word, meant] = None
        return meant

    def _mapping(self, data: dict[str, Any], form: Form, path: Path) -> dict[str, Any]:
        if not form.is_free and not data.keys() <= form.fitted(data).fields.keys():
            data = self._keys(data, form, path)
        # The words that tell kinds apart come before what only one of the kinds has.
        words = {
            key: self._choice(data[key], form.at(key))
            for key in data
            if key in form.deep and isinstance(data[key], str)
        }
        if any(data[key] is not word for key, word in words.items()):
            data = {**data, **words}
        form = form.fitted(data)
        steps = [key for key in data if form.is_free or key in form.deep]
        # Demands refer to the topology's nodes, and activities to the resources.
        steps.sort(key=lambda key: key not in ("topology", "resources"))
        found = {}
        for key in steps:
            found[key] = self.value(data[key], form.at(key), (*path, key))
            if key == "resources" and isinstance(found[key], list):
                records = (each for each in found[key] if isinstance(each, dict))
                self.reading.resources = [str(each.get("name")) for each in records]
        changed = {key: value for key, value in found.items() if value is not data[key]}
        return {**data, **changed} if changed else data

    def _keys(self, data: dict[str, Any], form: Form, path: Path) -> dict[str, Any]:
        """Return a mapping with the keys in our spelling, the first of several."""
        found: dict[str, Any] = {}
        fitted = form.fitted(data)
        for key, value in data.items():
            meant = fitted.field_for(key) or form.field_for(key)
            if meant is None or meant.name == key:
                found[key] = value
            elif meant.name in data or meant.name in found:
                message = f"{quote(key)} and {quote(meant.name)} are the same key"
                fix = "Keep one of the two."
                self.findings.append(
                    self._document.finding("duplicate-key", (*path, key), message, fix, at_key=True)
                )
            else:
                if not meant.is_standard:
                    self.read[key, meant.name] = None
                if path and isinstance(path[-1], int) and not meant.unit:
                    self.synonyms[*path[:-1], meant.name] = key
                found[meant.name] = with_unit(value, meant.unit) if meant.unit else value
        return found if found.keys() != data.keys() else data
