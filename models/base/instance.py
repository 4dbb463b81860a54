"""What every instance has: a problem, a version, a name, and one canonical JSON form."""

import functools
import hashlib
import json
import pkgutil
from collections.abc import Callable, Iterator, Mapping
from typing import TYPE_CHECKING, Annotated, Any, ClassVar, Literal, Self, get_args, get_origin

import numpy as np
from pydantic import BaseModel, Field, PrivateAttr

from planner.models.base.artefacts import Plan
from planner.models.base.defaults import Default, steps_of
from planner.models.base.derivation import Derivation
from planner.models.base.errors import Issue
from planner.models.base.record import Record, Text
from planner.models.base.sidecar import Sidecar

SAME = {"same_as": "data"}
"""In what the user wrote, stands for a bulky field whose value is found in the canonical data."""

_PLAIN = (str, int, float, bool, None, type(None), ...)
"""Types that hold nothing, and the dots of `tuple[X, ...]`."""


class Origin(Record):
    """Where an instance was read from and what was changed on the way."""

    source: str | None = None
    """Name of the file, without its folder."""
    overrides: Mapping[str, Any] = {}
    """Values changed with `--set` or `replace`, by path."""
    notes: tuple[str, ...] = ()
    """Input that was normalised while reading, such as a key in another spelling."""
    row_files: tuple[str, ...] = ()
    """CSV files whose rows were copied into the instance."""


class Instance(Record):
    """A validated, frozen description of one planning problem."""

    problem: str
    """Name of the problem in the catalog."""
    schema_version: int = Field(strict=True, ge=1)
    """Version of this problem's input format."""
    name: Text
    """Name of the instance, shown in results."""
    description: Text | None = None
    """Free-text description."""
    source: Text | None = None
    """Where the data come from."""
    units: Literal["physical", "normalised"] = "physical"
    """`physical`: quantities carry their unit. `normalised`: sizes and rates are bare numbers."""

    _compatible: ClassVar[tuple[tuple[str, str, Mapping[str, tuple[str, ...]]], ...]] = ()
    # Pairs of choice fields, with the values of the second that each value of the first allows.

    _defaults: ClassVar[tuple[Default, ...]] = ()
    # The defaults that version 2 replaces.

    _origin: Origin = PrivateAttr(default_factory=Origin)
    _written: Mapping[str, Any] | None = PrivateAttr(default=None)
    # What the user wrote, overrides applied; see `planner.loading.changes.written`.
    _derivation: Derivation | None = PrivateAttr(default=None)
    # Where its fields come from; unknown for the instance of a stored result.

    if not TYPE_CHECKING:

        def __init__(self, /, **fields: Any) -> None:
            """Validate the fields as `planner.load` does; raises `InputError`."""
            # The loader is a layer above this one. Only users call a constructor, so it is looked
            # up by name, and no evaluator or check ever imports it.
            construct = pkgutil.resolve_name("planner.loading.construct:construct_instance")
            loaded = construct(type(self), fields)
            if loaded is None:
                super().__init__(**fields)
            else:
                self.__setstate__(loaded.__getstate__())

        # Without this mark, which `RootModel` has too, `model_validate` would call `__init__`.
        __init__.__pydantic_base_init__ = True

    def model_copy(self, *, update: Mapping[str, Any] | None = None, deep: bool = False) -> Self:
        """Return a copy; `update` is not validated, unlike the changes of `planner.replace`."""
        copy = super().model_copy(update=update, deep=deep)
        if update:
            copy._written = None
        return copy

    @property
    def origin(self) -> Origin:
        """Where this instance was read from."""
        return self._origin

    def cross_check(self) -> Iterator[Issue]:
        """Yield the errors that involve several entities, such as dangling references.

        Problems override this; the loader reports all issues at once.
        """
        yield from ()

    def _notes_on_names(self, given: Mapping[str, Any]) -> Iterator[str]:
        """Yield what was approximated or assumed in reading the names in the `given` data."""
        yield from ()

    def _question(self) -> Iterator[tuple[str, str]]:
        """Yield a label and a text for each line that restates the question in an answer.

        They name the system, the workload, and the defaults that decide the plan (`_marked`).
        """
        summary = getattr(self, "summary", None)
        yield "question", f"{self.name}: {summary()}" if callable(summary) else self.name
        if isinstance(objective := getattr(self, "objective", None), str):
            yield "objective", self._marked(objective.replace("_", " "), "objective")

    def _unused(self) -> Iterator[tuple[str, str]]:
        """Yield the fields that the model of this instance ignores, each with the reason.

        A path is that of the user's file, with `[*]` for every entry of a list; a reason is a
        clause without a full stop. Those that the user wrote get a warning, and decide no study.
        """
        yield from ()

    def _is_written(self, path: str) -> bool:
        """Return whether the user gave a field; `[*]` in its path stands for any entry."""
        written, steps = self._written, steps_of(path)
        is_abridged = not written or written.get(steps[0]) == SAME
        values: list[Any] = [self if is_abridged else written]
        for step in steps:
            if step == "*" or step.isdigit():
                entries = (enumerate(each) for each in values if isinstance(each, list | tuple))
                values = [x for each in entries for at, x in each if step in ("*", str(at))]
            else:
                values = [_given(each, step) for each in values]
        return any(each is not None for each in values)

    def _marked(self, text: str, *paths: str) -> str:
        """Return the words for a value, with `(default)` if the user gave none of its fields."""
        return text if any(map(self._is_written, paths)) else f"{text} (default)"

    def _own_defaults(self) -> tuple[Default, ...]:
        """Return `_defaults`; a problem adds those inside the entries of its lists."""
        return self._defaults

    def _with_defaults(self) -> Self:
        """Return the instance with the defaults of its version; the loader calls this."""
        instance = self
        for default in self._own_defaults() if self.schema_version > 1 else ():
            instance = default.applied(instance)
        return instance

    def corrected(self) -> Self:
        """Return the instance with the cost terms and rules that were added after a release.

        Stored data omits defaults, so the default of a field never changes. A correction is a new
        field whose default, `None`, keeps the released behaviour, so that `data` also keeps a
        user's `false`. Problems override this method to switch it on where it is `None`, and to
        fill in defaults that depend on other fields. The loader calls it before `cross_check`, and
        never for the instance inside a stored result.
        """
        return self

    def _outside_identity(self) -> Iterator[tuple[str, str]]:
        """Yield the section and name of fields that change no plan, and that older studies lack."""
        yield "topology", "protocol"

    def _attempts(self) -> list[Self]:
        """Return the instance under ever weaker defaults; the first one with a plan is solved."""
        return [self]

    def _prepared(self, is_over: Callable[[], bool] = bool) -> Self:
        """Return the instance with the fields that take a search and that a result must store.

        The search ends early when `is_over` returns true; by default it never does.
        """
        return self

    def _prepared_by_solver(self, is_over: Callable[[], bool]) -> Self:
        """Run the search of `ProblemSolver.prepare`; `_prepared` calls this if it needs one."""
        # Searches are a layer above this one. No stored result needs one, so it is found by name.
        prepare = pkgutil.resolve_name("planner.catalog.preparation:prepare")
        prepared: Self = prepare(self, is_over)
        return prepared

    def _prepared_as(self, stored: Mapping[str, Any]) -> Self:
        """Return the instance with those fields as in a result's data, on which its plan rests."""
        return self

    @property
    def _shares_bounds_with_variants(self) -> bool:
        """Whether a bound without a scope also holds for the other variants of the instance."""
        return True

    @property
    def _is_last_resort(self) -> bool:
        """Whether this second variant is worth a search only if the first has no plan."""
        return False

    def _preparations_for(self, plan: Plan) -> Iterator[Self]:
        """Yield the instance with such fields as a bare plan may rest on, the likeliest first."""
        yield self

    def __eq__(self, other: object) -> bool:
        """Return whether two instances say the same, whatever has been computed from them."""
        return isinstance(other, Instance) and self.fingerprint == other.fingerprint

    def __hash__(self) -> int:
        """Return a number that equal instances share."""
        return hash(self.fingerprint)

    @property
    def is_normalised(self) -> bool:
        """Whether sizes and rates are bare numbers."""
        return self.units == "normalised"

    def data(self) -> dict[str, Any]:
        """Return the canonical JSON values; defaults are left out, quantities keep a unit."""
        context = {"normalised": self.is_normalised}
        data = self.model_dump(mode="json", by_alias=True, exclude_defaults=True, context=context)
        # Left out, a value of version 1 would be read back as the default of version 2.
        for default in self._own_defaults() if self.schema_version > 1 else ():
            if (value := default.stored(self)) is not None:
                part: Any = data
                for step in steps_of(default.path)[:-1]:
                    part = part[int(step)] if step.isdigit() else part.setdefault(step, {})
                part[default.field] = value
        return data

    def expanded_data(self) -> dict[str, Any]:
        """Return `data` with all catalog names expanded, as a result stores it."""
        return self.model_copy(update=self._named_figures()).data()

    def _named_figures(self) -> dict[str, Any]:
        """Return the fields that depend on a shipped table, with its figures in place of names."""
        return {}

    def sidecars(self) -> tuple[Sidecar, ...]:
        """Return the data files of the instance."""
        return tuple(_sidecars(self))

    def sidecar_digests(self) -> dict[str, str]:
        """Return the SHA-256 of each data file, by its name in the instance."""
        return {car.file: car.content.sha256 for car in self.sidecars()}

    def sha256(self) -> str:
        """Return the digest of `expanded_data` together with those of the data files."""
        return self.fingerprint

    @functools.cached_property
    def fingerprint(self) -> str:
        """What `sha256` returns, computed once: an instance never changes."""
        return digest({"data": self.expanded_data(), "sidecars": self.sidecar_digests()})


def digest(value: object) -> str:
    """Return the hex SHA-256 of `value` as JSON with sorted keys and no blanks."""
    text = json.dumps(
        value, sort_keys=True, separators=(",", ":"), ensure_ascii=False, allow_nan=False
    )
    return hashlib.sha256(text.encode()).hexdigest()


def _given(part: object, name: str) -> Any:
    if isinstance(part, BaseModel):
        return getattr(part, name) if name in part.model_fields_set else None
    return part.get(name) if isinstance(part, Mapping) else None


def _sidecars(value: object) -> Iterator[Sidecar]:
    if isinstance(value, Sidecar):
        yield value
    elif isinstance(value, BaseModel):
        for name in _fields_with_sidecars(type(value)):
            yield from _sidecars(getattr(value, name))
    elif isinstance(value, Mapping):
        for item in value.values():
            yield from _sidecars(item)
    elif isinstance(value, list | tuple):
        for item in value:
            yield from _sidecars(item)


@functools.cache
def _fields_with_sidecars(model: type[BaseModel]) -> tuple[str, ...]:
    """Return the fields of a model whose type can hold a side-car.

    Lists of a million flows are never walked.
    """
    fields = model.model_fields.items()
    return tuple(name for name, field in fields if _can_hold(field.annotation, frozenset()))


def _can_hold(kind: Any, outer: frozenset[type[BaseModel]]) -> bool:
    """Return whether a value of an annotated type can hold a side-car; of others it may.

    `outer` are the models that the question is asked of already.
    """
    origin, arguments = get_origin(kind), get_args(kind)
    if origin is Literal or kind in _PLAIN or origin is np.ndarray:
        return False
    if origin is Annotated:
        return _can_hold(arguments[0], outer)
    if arguments:
        return any(_can_hold(argument, outer) for argument in arguments)
    if not (isinstance(kind, type) and issubclass(kind, BaseModel)):
        return True
    if issubclass(kind, Sidecar):
        return True
    if kind in outer:
        return False
    fields = kind.model_fields.values()
    return any(_can_hold(field.annotation, outer | {kind}) for field in fields)
