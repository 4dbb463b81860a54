"""Takes keys and choices in another spelling for ours: `link-rate`, `Link Rate`, `FREE`."""

import functools
from collections.abc import Sequence
from typing import Any, Literal, get_args, get_origin

from pydantic import BaseModel

from planner.catalog import names
from planner.loading.data_files.tables import same_end
from planner.loading.documents.document import Document
from planner.loading.documents.paths import Path
from planner.loading.validation.schema import Kind, field_names, fitting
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
    what. A second spelling of a key is a finding (`duplicate-key`).
    """
    speller = _Speller(document)
    data = speller.value(document.data, _form_of(model), ())
    if data is document.data:
        return document
    return document.changed(data, findings=tuple(speller.findings), spellings=tuple(speller.read))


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
    """Return the sentence that says which words were read as which, if there were any."""
    read = [f"{quote(written)} as {quote(meant)}" for written, meant in document.spellings]
    if len(read) > _MOST:
        read[_MOST:] = [f"{len(read) - _MOST} more in the same way"]
    return (f"Read {', '.join(read)}.",) if read else ()


class _Form:
    """What the kinds that a value may have allow: keys, choices, and the forms inside."""

    def __init__(self, kinds: Sequence[Kind]) -> None:
        self._kinds = tuple(kinds)
        self._inner: dict[str | int, _Form] = {}
        self._fitted: dict[tuple[int, ...], _Form] = {}
        self.fields = dict.fromkeys(field_names(kinds))
        self.is_free = any(kind.is_mapping or kind.is_open for kind in kinds)
        words = [kind.type for kind in kinds if get_origin(kind.type) is Literal]
        is_text = any(kind.type is str or kind.is_open for kind in kinds)
        options = () if is_text else [option for word in words for option in get_args(word)]
        self.options = [option for option in options if isinstance(option, str)]

    def at(self, step: str | int) -> "_Form":
        """Return the form of what stands at `step` inside."""
        if isinstance(step, str) and step not in self.fields:
            step = ""  # Users' own keys share one form, so that none of them is kept.
        if step not in self._inner:
            self._inner[step] = _Form([child for kind in self._kinds for child in kind.child(step)])
        return self._inner[step]

    def fitted(self, data: object) -> "_Form":
        """Return the form of those kinds that `data` are meant as."""
        if len(self._kinds) < 2:
            return self
        kinds = fitting(self._kinds, data)
        if (key := tuple(map(id, kinds))) not in self._fitted:
            self._fitted[key] = self if len(kinds) == len(self._kinds) else _Form(kinds)
        return self._fitted[key]

    @functools.cached_property
    def entries(self) -> "list[_Form]":
        """The forms of the first entries of a list; that of the last holds for all that follow."""
        lists = [kind for kind in self._kinds if kind.is_list]
        fixed = [len(get_args(kind.type)) for kind in lists if Ellipsis not in get_args(kind.type)]
        return [self.at(step) for step in range(max(fixed, default=1))] if lists else []

    @functools.cached_property
    def has_ends(self) -> bool:
        """Whether two of the fields are the ends of an edge or a flow, which have many names."""
        return None not in (same_end("from", self.fields), same_end("to", self.fields))

    @functools.cached_property
    def deep(self) -> frozenset[str]:
        """The fields inside of which there can be another word."""
        return frozenset(name for name in self.fields if self.at(name).matters)

    @functools.cached_property
    def matters(self) -> bool:
        """Whether there can be a word in it that is spelled otherwise."""
        is_mapping = self.is_free and self.at("").matters
        return bool(self.fields or self.options or is_mapping) or any(
            form.matters for form in self.entries
        )


@functools.cache
def _form_of(model: type[BaseModel]) -> _Form:
    return _Form([Kind(model)])


class _Speller:
    """Walks through data along the types of an instance; what is right already is not copied."""

    def __init__(self, document: Document) -> None:
        self.read: dict[tuple[str, str], None] = {}
        self.findings: list[Finding] = []
        self._document = document

    def value(self, data: Any, form: _Form, path: Path) -> Any:
        """Return what stands at `path` in our spelling."""
        if not form.matters:
            return data
        if isinstance(data, str):
            return self._choice(data, form)
        if isinstance(data, dict):
            return self._mapping(data, form, path)
        if isinstance(data, list) and form.entries:
            last = len(form.entries) - 1
            found = [
                self.value(item, form.entries[min(at, last)], (*path, at))
                for at, item in enumerate(data)
            ]
            if any(new is not old for new, old in zip(found, data, strict=True)):
                return found
        return data

    def _choice(self, word: str, form: _Form) -> str:
        if word in form.options or (meant := same_word(word, form.options)) is None:
            return word
        self.read[word, meant] = None
        return meant

    def _mapping(self, data: dict[str, Any], form: _Form, path: Path) -> dict[str, Any]:
        if not form.is_free and not data.keys() <= form.fields.keys():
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
        found = {key: self.value(data[key], form.at(key), (*path, key)) for key in steps}
        changed = {key: value for key, value in found.items() if value is not data[key]}
        return {**data, **changed} if changed else data

    def _keys(self, data: dict[str, Any], form: _Form, path: Path) -> dict[str, Any]:
        """Return a mapping with the keys in our spelling, the first of several."""
        found: dict[str, Any] = {}
        for key, value in data.items():
            meant = key if key in form.fields else same_word(key, form.fields)
            if meant is None and form.has_ends:
                meant = same_end(key, form.fields)
            if meant is None or meant == key:
                found[key] = value
            elif meant in data or meant in found:
                message = f"{quote(key)} and {quote(meant)} are the same key"
                fix = "Keep one of the two."
                self.findings.append(
                    self._document.finding("duplicate-key", (*path, key), message, fix, at_key=True)
                )
            else:
                self.read[key, meant] = None
                found[meant] = value
        return found if found.keys() != data.keys() else data
