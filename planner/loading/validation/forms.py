"""`Form`: a cached summary of what the input's type annotations allow for one value.

The loader accepts other spellings of keys, and tables or graphs in place of lists. To convert them,
it walks through the data and a tree of forms side by side. `form_of(model)` is the root,
`form.at(key)` leads into a field and `form.entry` into a list. `form.field_for(key)` says which
field a key or a column heading means: `Link Rate` is `link_rate`, and `size [MB]` is `size` in MB.
"""

import functools
import re
from collections.abc import Iterable, Sequence
from typing import Any, Literal, NamedTuple, get_args, get_origin

from pydantic import BaseModel
from pydantic_core import PydanticCustomError

from planner.loading.data_files.edge_columns import key_for_end
from planner.loading.validation.schema import ANY_KEY, Kind, field_names, kinds_matching
from planner.loading.words import LINKS, RATES, match_spelling, nearest, quote, synonym
from planner.models.base.errors import PicklableError
from planner.models.base.quantities import Dimension, factor_of

UNIT_IN_BRACKETS = re.compile(r"(.{1,80}?) ?[\[(]([^\[\]()]{1,30})[\])]")
"""Matches `size [MB]` or `size (MB)`; the groups are the name and the unit."""
_MISSPELT = 0.8
"""The `difflib` similarity from which an unknown column counts as a misspelt field."""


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
    """The keys, choices and inner forms that any of the candidate types (`Kind`) of a value allows.

    Attributes
    ----------
    fields
        The field names of all candidate records, as an ordered set.
    takes_any_key
        Whether the value may be a mapping whose keys the user chooses.
    options
        The allowed words if the value is one of a few choices; empty if any text is allowed.
    dimension
        What the value measures, such as a size or a rate; `None` if it is no quantity.
    """

    def __init__(self, kinds: Sequence[Kind]) -> None:
        self._kinds = tuple(kinds)
        self._inner: dict[str | int, Form] = {}  # The cache of `at`.
        self._fitted: dict[tuple[int, ...], Form] = {}  # The cache of `fitted`.
        self.field_for = functools.lru_cache(maxsize=256)(self._field_for)

        self.types = {kind.type for kind in kinds}
        self.models = [kind.model for kind in kinds if kind.model is not None]
        self.dimension = next((kind.dimension for kind in kinds if kind.dimension), None)
        self.fields = dict.fromkeys(field_names(kinds))
        self.takes_any_key = any(kind.is_mapping or kind.is_open for kind in kinds)
        self.options = _options(kinds)

    def at(self, step: str | int) -> "Form":
        """Return the form of the inner value at `step`, which is a key or a position in a list."""
        if isinstance(step, str) and step not in self.fields:
            step = ANY_KEY  # All keys that the user chooses share one entry of the cache.
        if step not in self._inner:
            self._inner[step] = Form([child for kind in self._kinds for child in kind.child(step)])
        return self._inner[step]

    def fitted(self, data: object) -> "Form":
        """Return the form of only those candidate types that match `data`.

        A type must be a list or a mapping as the data is, and allow its tags such as `kind: graph`.
        """
        if len(self._kinds) < 2:
            return self

        kinds = kinds_matching(self._kinds, data)
        cache_key = tuple(map(id, kinds))
        if cache_key not in self._fitted:
            self._fitted[cache_key] = self if len(kinds) == len(self._kinds) else Form(kinds)
        return self._fitted[cache_key]

    @functools.cached_property
    def entries(self) -> "list[Form]":
        """The forms of a list's entries by position; empty if the value cannot be a list.

        `tuple[A, B]` has two forms. `tuple[A, ...]` has one, which holds for all its entries.
        """
        type_arguments = [get_args(kind.type) for kind in self._kinds if kind.is_list]
        if not type_arguments:
            return []
        fixed_lengths = [len(types) for types in type_arguments if Ellipsis not in types]
        return [self.at(position) for position in range(max(fixed_lengths, default=1))]

    @property
    def entry(self) -> "Form":
        """The form of a list's entries; an empty form where this is no list."""
        return self.entries[0] if self.entries else _NOTHING

    @functools.cached_property
    def ends(self) -> tuple[str, ...]:
        """The two fields that are the ends of an edge or a flow; empty where there are none."""
        first = key_for_end("from", self.fields)
        second = key_for_end("to", self.fields)
        return (first, second) if first and second else ()

    @functools.cached_property
    def capability(self) -> "Form":
        """The form of an entry of a quantum link's `capabilities`; empty for any other value.

        A capability is a `fidelity` and a `rate` at which the link makes entangled pairs. A link
        with just one may give these two keys directly, so they count as keys of the link.
        """
        return self.at("capabilities").entry if self.ends else _NOTHING

    @property
    def is_demands(self) -> bool:
        """Whether it is traffic between nodes, listed as `pairs` or given as a `matrix`."""
        return "pairs" in self.fields and "matrix" in self.fields

    @functools.cached_property
    def graph(self) -> "Form | None":
        """The form of those candidate types that are graphs; `None` if there are none."""
        graphs = [kind for kind in self._kinds if _is_graph(kind)]
        if not graphs:
            return None
        return self if len(graphs) == len(self._kinds) else Form(graphs)

    def _field_for(self, key: str) -> Key | None:
        """Return the field that a key stands for, or `None`; called as `field_for`."""
        if key in self.fields:
            return Key(key)

        # The key may end in a unit, as `size [MB]` and `length_km` do.
        in_brackets = UNIT_IN_BRACKETS.fullmatch(key)
        if in_brackets:
            name, unit = in_brackets.groups()
        else:
            name, _, unit = key.rpartition("_")
        field = self._field_by_name(name)

        # Prefer a field with a suitable unit to a match of the whole key. The latter ignores
        # punctuation, and so would take `task_time [s]` for the field `task_times`.
        if field and (unit == "%" or measures(unit, self.at(field.name).dimension)):
            return Key(field.name, unit)
        if whole_key_field := self._field_by_name(key):
            return whole_key_field

        # Brackets hold a unit even if it does not suit the field. Validation then reports it.
        if field and in_brackets:
            return Key(field.name, unit)
        return None

    def _field_by_name(self, name: str) -> Key | None:
        """Return the field that a name without a unit stands for, or `None`."""
        if name in self.fields:
            return Key(name)
        if name == "fidelity" and "min_fidelity" in self.fields:
            return Key("min_fidelity")

        # The name may differ in case and punctuation, or be another name of an end, such as `src`.
        field = match_spelling(name, self.fields)
        if not field and self.ends:
            field = key_for_end(name, self.fields)
        if field:
            return Key(field, is_standard=False)

        is_link = bool(self.ends)
        allows_only_graphs = self.graph is self
        return self._field_by_synonym(name) if is_link or allows_only_graphs else None

    def _field_by_synonym(self, name: str) -> Key | None:
        """Return `links` for `edges`, `rate` for `bandwidth` or `capacity`, and so on."""
        field = synonym(name, self.fields)
        if field is None:
            return None

        # `RATES` has `rate`, `bandwidth` and so on, which are synonyms only for data rates. The
        # `rate` of entangled pairs is a frequency, so `bandwidth` must not stand for it.
        dimension = self.at(field).dimension
        is_data_rate = dimension is not None and dimension.name == "rate"
        if field in RATES and not is_data_rate:
            return None
        return Key(field)

    def synonyms(self, name: str) -> list[str]:
        """Return the words of `LINKS` and `RATES` that stand for the field `name`."""
        others = [word for word in (*LINKS, *RATES) if word != name]
        return [word for word in others if self.field_for(word) == Key(name)]

    @functools.cached_property
    def respellable_fields(self) -> frozenset[str]:
        """The fields whose values may have other spellings; the loader can skip the others."""
        return frozenset(name for name in self.fields if self.at(name).is_respellable)

    @functools.cached_property
    def is_respellable(self) -> bool:
        """Whether the value may be written in other ways: it is a choice, a list or a mapping."""
        is_mapping = any(kind.is_mapping for kind in self._kinds)
        return bool(self.fields or self.options or self.entries or is_mapping)


def _is_graph(kind: Kind) -> bool:
    fields = kind.fields.keys()
    has_graph_fields = {"kind", "nodes"} <= fields and not fields.isdisjoint(LINKS)
    is_cluster = "pools" in fields
    return has_graph_fields and not is_cluster


def _options(kinds: Sequence[Kind]) -> list[str]:
    """Return the words that the `Literal` types among the kinds allow, unless any text is valid."""
    if any(kind.type is str or kind.is_open for kind in kinds):
        return []
    literals = [kind.type for kind in kinds if get_origin(kind.type) is Literal]
    return [word for literal in literals for word in get_args(literal) if isinstance(word, str)]


_NOTHING = Form(())


@functools.cache
def form_of(model: type[BaseModel]) -> Form:
    """Return the form of a whole record."""
    return Form([Kind(model)])


class Reading:
    """The state that the readers of tables and graphs share in one document.

    Its dictionaries serve as ordered sets.
    """

    def __init__(self) -> None:
        self.unused: dict[str, None] = {}
        """What was left out, for the note that says so."""
        self.nodes: list[str] = []
        """Names of the topology's nodes, which the labels of a demand matrix may be."""
        self.resources: list[str] = []
        """Names of a project's resources, which the columns of its activities may be."""
        self.renamed: dict[tuple[str, str], None] = {}
        """Columns that were read as another field, and that field."""

    def note_unused(self, what: str) -> None:
        """Tell the user, once, that a part of the input was left out."""
        self.unused[what] = None

    def note_renamed(self, column: str, read_as: str) -> None:
        """Tell the user, once, that a column was read as another field."""
        self.renamed[column, read_as] = None

    def used_keys(self, keys: Iterable[str], form: Form, what: str) -> set[str]:
        """Return the columns or attributes to keep, and record the others in `unused`.

        `what` is their name in the note, such as "column".
        """
        if "where" in form.fields:  # Ignoring a column would widen a constraint to all labels.
            return set(keys)

        field_of = {key: form.field_for(key) or form.capability.field_for(key) for key in keys}
        if {"fidelity", "min_fidelity"} <= field_of.keys():
            # Alone, `fidelity` means `min_fidelity`. Beside it, it is an achieved value.
            field_of["fidelity"] = None

        # A key that resembles an absent field is kept, so that validation reports the misspelling.
        absent = form.fields.keys() - {field.name for field in field_of.values() if field}
        used = {key for key, field in field_of.items() if field or _is_misspelt(key, absent)}
        self.unused |= {f"{what} {quote(key)}": None for key in field_of if key not in used}
        return used


def _is_misspelt(key: str, fields: Iterable[str]) -> bool:
    """Return whether a key, without any unit in brackets, resembles one of some fields."""
    in_brackets = UNIT_IN_BRACKETS.fullmatch(key)
    return nearest(in_brackets[1] if in_brackets else key, fields, _MISSPELT) is not None


def with_unit(values: Any, unit: str) -> Any:
    """Return values with the unit behind every number: `[1, 2]` becomes `["1 MB", "2 MB"]`."""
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
