"""What the types of an instance allow at one place: keys, choices, and the forms inside."""

import functools
import re
from collections.abc import Iterable, Sequence
from typing import Any, Literal, NamedTuple, get_args, get_origin

from pydantic import BaseModel
from pydantic_core import PydanticCustomError

from planner.loading.data_files.tables import same_end
from planner.loading.validation.schema import Kind, field_names, fitting
from planner.loading.words import LINKS, RATES, nearest, quote, same_word, synonym
from planner.models.base.errors import PicklableError
from planner.models.base.quantities import Dimension, factor_of

UNIT_IN_BRACKETS = re.compile(r"(.{1,80}?) ?[\[(]([^\[\]()]{1,30})[\])]")
_MISSPELT = 0.8
"""Likeness from which an unknown column is taken for a misspelt field, which is an error."""


class ShapeError(PicklableError):
    """A table or a graph cannot stand for the field that it is given for."""

    def __init__(self, message: str, fix: str) -> None:
        super().__init__(message)
        self.message = message
        self.fix = fix


class Key(NamedTuple):
    """The field that a key stands for."""

    name: str
    unit: str | None = None
    """Unit of the numbers, where the key names one: `size [MB]`, `length_km`."""
    is_standard: bool = True
    """Whether the spelling is a documented one, which needs no note."""


class Form:
    """What the kinds that a value may have allow: keys, choices, and the forms inside."""

    def __init__(self, kinds: Sequence[Kind]) -> None:
        self._kinds = tuple(kinds)
        self._inner: dict[str | int, Form] = {}
        self._fitted: dict[tuple[int, ...], Form] = {}
        self.field_for = functools.lru_cache(maxsize=256)(self._field_for)
        self.types = {kind.type for kind in kinds}
        self.models = [kind.model for kind in kinds if kind.model is not None]
        self.dimension = next((kind.dimension for kind in kinds if kind.dimension), None)
        self.fields = dict.fromkeys(field_names(kinds))
        self.is_free = any(kind.is_mapping or kind.is_open for kind in kinds)
        words = [kind.type for kind in kinds if get_origin(kind.type) is Literal]
        is_text = any(kind.type is str or kind.is_open for kind in kinds)
        options = () if is_text else [option for word in words for option in get_args(word)]
        self.options = [option for option in options if isinstance(option, str)]

    def at(self, step: str | int) -> "Form":
        """Return the form of what stands at `step` inside."""
        if isinstance(step, str) and step not in self.fields:
            step = ""  # Users' own keys share one form, so that none of them is kept.
        if step not in self._inner:
            self._inner[step] = Form([child for kind in self._kinds for child in kind.child(step)])
        return self._inner[step]

    def fitted(self, data: object) -> "Form":
        """Return the form of those kinds that `data` are meant as."""
        if len(self._kinds) < 2:
            return self
        kinds = fitting(self._kinds, data)
        if (key := tuple(map(id, kinds))) not in self._fitted:
            self._fitted[key] = self if len(kinds) == len(self._kinds) else Form(kinds)
        return self._fitted[key]

    @functools.cached_property
    def entries(self) -> "list[Form]":
        """The forms of the first entries of a list; that of the last holds for all that follow."""
        lists = [kind for kind in self._kinds if kind.is_list]
        fixed = [len(get_args(kind.type)) for kind in lists if Ellipsis not in get_args(kind.type)]
        return [self.at(step) for step in range(max(fixed, default=1))] if lists else []

    @property
    def entry(self) -> "Form":
        """The form of a list's entries; an empty form where this is no list."""
        return self.entries[0] if self.entries else _NOTHING

    @functools.cached_property
    def ends(self) -> tuple[str, ...]:
        """The two fields that are the ends of an edge or a flow; empty where there are none."""
        first, second = same_end("from", self.fields), same_end("to", self.fields)
        return (first, second) if first and second else ()

    @functools.cached_property
    def capability(self) -> "Form":
        """The form of a quantum link's operating point, whose keys the link may have itself."""
        return self.at("capabilities").entry if self.ends else _NOTHING

    @property
    def is_demands(self) -> bool:
        """Whether it is traffic between nodes, listed as `pairs` or given as a `matrix`."""
        return "pairs" in self.fields and "matrix" in self.fields

    @functools.cached_property
    def graph(self) -> "Form | None":
        """The form of the kind that is a graph of nodes and links, if there is one."""
        graphs = [
            kind
            for kind in self._kinds
            if {"kind", "nodes"} <= kind.fields.keys()
            and kind.fields.keys() & set(LINKS)
            and "pools" not in kind.fields  # A cluster has these three fields too.
        ]
        if not graphs:
            return None
        return self if len(graphs) == len(self._kinds) else Form(graphs)

    def _field_for(self, key: str) -> Key | None:
        """Return the field that a key stands for, or `None`; called as `field_for`."""
        if key in self.fields:
            return Key(key)
        in_brackets = UNIT_IN_BRACKETS.fullmatch(key)
        name, unit = in_brackets.groups() if in_brackets else key.rpartition("_")[::2]
        found = self._spelled(name)
        # A unit comes first: without its signs, `task_time [s]` would spell `task_times`.
        if found and (unit == "%" or measures(unit, self.at(found.name).dimension)):
            return Key(found.name, unit)
        if spelled := self._spelled(key):
            return spelled
        return Key(found.name, unit) if found and in_brackets else None

    def _spelled(self, key: str) -> Key | None:
        if key in self.fields:
            return Key(key)
        if key == "fidelity" and "min_fidelity" in self.fields:
            return Key("min_fidelity")
        meant = same_word(key, self.fields) or (self.ends and same_end(key, self.fields))
        if meant:
            return Key(meant, is_standard=False)
        meant = synonym(key, self.fields) if self.ends or self.graph is self else None
        if meant is None:
            return None
        # The `rate` of a demand for entangled pairs is a frequency, and no bandwidth.
        is_rate = getattr(self.at(meant).dimension, "name", None) == "rate"
        return Key(meant) if is_rate or meant not in RATES else None

    @functools.cached_property
    def deep(self) -> frozenset[str]:
        """The fields inside of which there can be another word."""
        return frozenset(name for name in self.fields if self.at(name).matters)

    @functools.cached_property
    def matters(self) -> bool:
        """Whether it can be written in another way: a word, a list or a mapping."""
        is_mapping = any(kind.is_mapping for kind in self._kinds)
        return bool(self.fields or self.options or self.entries or is_mapping)


_NOTHING = Form(())


@functools.cache
def form_of(model: type[BaseModel]) -> Form:
    """Return the form of a whole record."""
    return Form([Kind(model)])


class Reading:
    """What the readers of tables and graphs have found so far."""

    def __init__(self) -> None:
        self.unused: dict[str, None] = {}
        """What was left out, for the note that says so."""
        self.nodes: list[str] = []
        """Names of the topology's nodes, which the labels of a demand matrix may be."""
        self.resources: list[str] = []
        """Names of a project's resources, which the columns of its activities may be."""
        self.renamed: dict[tuple[str, str], None] = {}
        """Columns that were read as another field, and that field."""

    def used_keys(self, keys: Iterable[str], form: Form, what: str) -> set[str]:
        """Return the columns or attributes that are fields, or look like misspelt ones."""
        meant = {key: form.field_for(key) or form.capability.field_for(key) for key in keys}
        if {"fidelity", "min_fidelity"} <= meant.keys():
            meant["fidelity"] = None  # Beside the requirement, it is an achieved value.
        absent = form.fields.keys() - {field.name for field in meant.values() if field}
        used = {key for key, field in meant.items() if field or _is_misspelt(key, absent)}
        self.unused |= {f"{what} {quote(key)}": None for key in meant if key not in used}
        return used


def _is_misspelt(key: str, fields: Iterable[str]) -> bool:
    """Return whether a key, without any unit in brackets, resembles one of some fields."""
    in_brackets = UNIT_IN_BRACKETS.fullmatch(key)
    return nearest(in_brackets[1] if in_brackets else key, fields, _MISSPELT) is not None


def with_unit(values: Any, unit: str) -> Any:
    """Return values with the unit behind every number."""
    if isinstance(values, dict):
        return {key: with_unit(value, unit) for key, value in values.items()}
    if isinstance(values, list):
        return [with_unit(value, unit) for value in values]
    return f"{values!r} {unit}" if type(values) in (int, float) else values


def measures(unit: str, dimension: Dimension | None) -> bool:
    """Return whether a text is an unambiguous unit of a dimension."""
    try:
        return dimension is not None and bool(factor_of(unit, dimension))
    except PydanticCustomError:
        return False
