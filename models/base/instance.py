"""`Instance`, the base class of every problem's input, with its canonical JSON form and digest.

An instance is a frozen pydantic model. `data` returns its canonical form, and `fingerprint` is the
SHA-256 by which instances are compared. Large arrays may be in *side-cars*: data files beside the
instance, whose digests are part of the fingerprint.

A result stores its instance without the fields that are at their defaults, and must mean the same
when it is read again. The defaults of the classes therefore never change. Newer defaults are filled
in on loading instead: by `_with_defaults` for `schema_version: 2`, and by `_completed`.

Most private methods are hooks, which a problem may override. Shared code calls them when it loads
or solves an instance, evaluates a given plan, or words an answer.
"""

import functools
import hashlib
import json
import pkgutil
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any, ClassVar, Literal, Self

from pydantic import Field, PrivateAttr

from planner.models.base.artefacts import Plan
from planner.models.base.defaults import Default, steps_of
from planner.models.base.derivation import Derivation
from planner.models.base.errors import Issue
from planner.models.base.evaluation import PlanWarning
from planner.models.base.given import is_given
from planner.models.base.record import Record, Text
from planner.models.base.sidecar import Sidecar
from planner.models.base.sidecar_search import sidecars_in

SAME = {"same_as": "data"}
"""Replaces a large field in the stored copy of the user's input; its value is then in `data`."""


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
    # Each entry is (first field, second field, {value of the first: allowed values of the second}).

    _defaults: ClassVar[tuple[Default, ...]] = ()
    # The fields whose default in `schema_version: 2` differs from that in version 1. Files of
    # version 1 keep their old defaults, so that they still ask the same question.

    _origin: Origin = PrivateAttr(default_factory=Origin)
    _written: Mapping[str, Any] | None = PrivateAttr(default=None)
    # The user's input with the overrides applied, before any default is filled in.
    _derivation: Derivation | None = PrivateAttr(default=None)
    # Where the instance's fields come from; `None` for the instance of a stored result.
    _is_partly_prepared: bool = PrivateAttr(default=False)
    # Whether the search of `_prepared` was cut short.

    # Type checkers do not see this constructor, and so keep the signature of the fields.
    if not TYPE_CHECKING:

        def __init__(self, /, **fields: Any) -> None:
            """Validate the fields as `planner.load` does; raises `InputError`."""
            # The loader is a layer above this one. It is looked up by name, so that code which only
            # verifies results never imports it.
            construct = pkgutil.resolve_name("planner.loading.construct:construct_instance")
            loaded = construct(type(self), fields)
            if loaded is None:
                super().__init__(**fields)
            else:
                self.__setstate__(loaded.__getstate__())

        # Without this mark, pydantic's `model_validate` would call `__init__`, and thus the loader.
        __init__.__pydantic_base_init__ = True

    def model_copy(self, *, update: Mapping[str, Any] | None = None, deep: bool = False) -> Self:
        """Return a copy; `update` is not validated, unlike the changes of `planner.replace`."""
        copy = super().model_copy(update=update, deep=deep)
        if update:
            copy._written = None  # The user's input no longer describes the copy.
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

        The lines name the system, the workload, and the defaults that decide the plan (`_marked`).
        """
        summary = getattr(self, "summary", None)
        yield "question", f"{self.name}: {summary()}" if callable(summary) else self.name

        objective = getattr(self, "objective", None)
        if isinstance(objective, str):
            yield "objective", self._marked(objective.replace("_", " "), "objective")

    def _unused(self) -> Iterator[tuple[str, str]]:
        """Yield the path of each field that has no effect in this instance, with the reason.

        A path is that of the user's file, with `[*]` for every entry of a list. A reason is a
        clause without a full stop. If the user wrote such a field, there is a warning, and a study
        does not base its decision on it.
        """
        yield from ()

    def _input_warnings(self) -> Iterator[PlanWarning]:
        """Yield warnings about valid input that is easily written by mistake."""
        yield from ()

    def _export_notes(self) -> Iterator[str]:
        """Yield what the operator must see to besides any export, or the plan will not hold."""
        yield from ()

    def _is_written(self, path: str) -> bool:
        """Return whether the user gave a field; `[*]` in its path stands for any entry."""
        steps = steps_of(path)  # The keys and indices along the path.

        # Look in the user's input. It may be missing, or have only the marker `SAME` for this
        # top-level field; pydantic's record of the fields that were set then serves instead.
        written = self._written
        is_abridged = not written or written.get(steps[0]) == SAME
        return is_given(self if is_abridged else written, steps)

    def _marked(self, text: str, *paths: str) -> str:
        """Return `text`, followed by `(default)` if the user gave none of the fields at `paths`."""
        return text if any(map(self._is_written, paths)) else f"{text} (default)"

    def _own_defaults(self) -> tuple[Default, ...]:
        """Return `_defaults`; a problem adds those inside the entries of its lists."""
        return self._defaults

    def _with_defaults(self) -> Self:
        """Return the instance with the defaults of its version; the loader calls this."""
        if self.schema_version <= 1:
            return self

        instance = self
        for default in self._own_defaults():
            instance = default.applied(instance)
        return instance

    def _completed(self) -> Self:
        """Return the instance with the defaults that depend on other fields, such as on the GPU.

        The loader calls this before `cross_check`, and only for new input. A result stores the
        values, so that it still describes the same system after a default has changed.
        """
        return self

    @classmethod
    def _before_overrides(
        cls,
        data: Mapping[str, Any],
        paths: Sequence[tuple[Any, ...]],
        load: Callable[[], Self | None],
    ) -> dict[str, Any]:
        """Return the top-level fields to replace in the user's `data` before `paths` are changed.

        `load` returns the instance without these changes, or `None` if that is invalid.
        """
        return {}

    def _outside_identity(self) -> Iterator[tuple[str, str]]:
        """Yield the section and name of each field that is left out of a study case's digest.

        A study identifies each of its cases by a digest of the instance. These fields change no
        plan, and older studies lack them, so including them would make equal cases look different.
        The section of a top-level field is empty.
        """
        yield "topology", "protocol"

    def _attempts(self) -> list[Self]:
        """Return the instances to solve in turn, until one has a plan.

        A problem whose defaults may leave no feasible plan adds copies that relax them.
        """
        return [self]

    def _prepared(self, is_over: Callable[[], bool] = bool) -> Self:
        """Return the instance with values for the fields that need a search; a result stores them.

        An example of such *prepared* fields is the periods of a timetable. The search ends early
        when `is_over` returns true. The default, `bool()`, is always false.
        """
        return self

    def _prepared_by_solver(self, is_over: Callable[[], bool]) -> Self:
        """Run the search of `ProblemSolver.prepare`; `_prepared` calls this if it needs one."""
        # Searches are a layer above this one. No stored result needs one, so it is found by name.
        prepare = pkgutil.resolve_name("planner.catalog.preparation:prepare")
        prepared: Self = prepare(self, is_over)
        return prepared

    def _keeps_proof_after_stop(self, plan: Plan | None) -> bool:
        """Return whether a proof stands although the preparation or another variant was cut short.

        `plan` is the best plan that was found, if any.
        """
        return True

    def _prepared_as(self, stored: Mapping[str, Any]) -> Self:
        """Return the instance with the prepared fields copied from a result's `stored` data."""
        return self

    def _with_activations_of(self, other: Self) -> Self:
        """Return the instance with another's activations, if it stores them as derived bytes."""
        return self

    @property
    def _shares_bounds_with_variants(self) -> bool:
        """Whether a bound on all plans of this variant also holds for the other variant.

        An instance may have two *variants*, such as training with and without FlashAttention. Both
        are solved and the better plan wins, unless this property or the next lets one be skipped.
        """
        return True

    @property
    def _has_constraints_in_view(self) -> bool:
        """Whether `view` includes the `constraints`, so that the ordinary methods meet them.

        They may then also change the objective of a given plan.
        """
        return False

    @property
    def _is_last_resort(self) -> bool:
        """Whether this second variant is worth a search only if the first has no plan."""
        return False

    def _preparations_for(self, plan: Plan) -> Iterator[Self]:
        """Yield the prepared instances for which a plan may have been made, the likeliest first.

        This is for a plan that is given alone, without a result that stores the prepared fields.
        """
        yield self

    def __eq__(self, other: object) -> bool:
        """Return whether two instances have the same fingerprint; cached values do not count."""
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
        return self._digested_data()

    def _digested_data(self) -> dict[str, Any]:
        """Return the part of `data` that digests cover, which no release may change."""
        context = {"normalised": self.is_normalised}
        data = self.model_dump(mode="json", by_alias=True, exclude_defaults=True, context=context)
        if self.schema_version <= 1:
            return data

        # The class defaults are those of version 1. If such a value were left out, it would be read
        # back as the default of version 2, so these fields are always written.
        for default in self._own_defaults():
            value = default.stored(self)
            if value is None:  # This instance does not have the field.
                continue

            # Walk down to the record that holds the field; a step of digits is an index in a list.
            parent: Any = data
            for step in steps_of(default.path)[:-1]:
                parent = parent[int(step)] if step.isdigit() else parent.setdefault(step, {})
            parent[default.field] = value
        return data

    def expanded_data(self) -> dict[str, Any]:
        """Return `data` with all catalog names expanded, as a result stores it."""
        return self.model_copy(update=self._named_figures())._digested_data()

    def _named_figures(self) -> dict[str, Any]:
        """Return the fields that name catalog entries, such as GPUs, with the values instead."""
        return {}

    def sidecars(self) -> tuple[Sidecar, ...]:
        """Return the data files of the instance."""
        return tuple(sidecars_in(self))

    def sidecar_digests(self) -> dict[str, str]:
        """Return the SHA-256 of each data file, by its name in the instance."""
        return {sidecar.file: sidecar.content.sha256 for sidecar in self.sidecars()}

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
