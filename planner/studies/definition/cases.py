"""Expands the axes of a study into its cases, and looks cases up by their labels.

- A base is an instance that the study starts from. Most studies have one.
- A variant is a base with one level (one value) of each axis applied.
- A case is a variant with one method and one seed.

A study with `spines: [2, 4]` and two methods has two variants and four cases.
"""

import itertools
import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

from planner.loading.changes.overrides import Override
from planner.loading.documents.document import Document
from planner.loading.documents.paths import Path, format_path, parse_path
from planner.loading.load import build_instance
from planner.loading.words import quote, suggest
from planner.models.base.errors import InputError
from planner.models.base.instance import Instance, Origin
from planner.models.base.sidecar import SidecarContent, SidecarReader
from planner.results.shown import measures_of
from planner.studies.definition.axes import UNCHANGED, Axis, Level
from planner.studies.definition.values import label_of, meaning

INPUT_ERRORS = {
    "case-unknown": (
        "A study has no such axis, value, metric or case.",
        "`baseline: {failure: nothing}`",
        "Use one of the listed names.",
    ),
    "cases-too-many": (
        "The study has more cases than `limits.cases`.",
        "three axes of 100 values",
        "Use fewer values, or raise the limit.",
    ),
}

DESCRIPTIVE_FIELDS = ("name", "description", "source")
"""The fields of an instance that only describe it, and change no result."""
NO_SEED = "-"
"""The label on the axis `seed` of a case whose method uses none."""
MAX_VARIANTS_COUNTED = 50
"""A scenario that may run on more instances than this has its number of levels estimated first."""
PROBE_POSITIONS = (0.0, 0.5, 1.0)
"""That estimate tries the first, the middle and the last level of every axis."""


@dataclass(eq=False)
class Base:
    """An instance as it was written, with every side-car (data file) that its variants have read.

    Workers get the side-cars with it, and never look at a disk.
    """

    data: Any
    source: str | None
    """The name of its file; `None` for an instance that is inline in the study."""
    reader: SidecarReader | None
    sidecars: dict[str, SidecarContent] = field(default_factory=dict)
    about: Mapping[str, str | None] = field(default_factory=dict)
    """The values of the fields in `DESCRIPTIVE_FIELDS`."""
    limits: Mapping[str, float] = field(default_factory=dict)
    """Limits on metrics, by name and in base units. They are those from the study's section
    `choose` that the solver can enforce."""

    def __reduce__(self) -> tuple[Any, ...]:
        """Pickle the base for a worker, which needs neither `reader` nor `about`."""
        return Base, (self.data, self.source, None, self.sidecars, {}, self.limits)

    def read(self, file: str) -> SidecarContent:
        """Return a side-car, and keep it. This method is itself a `SidecarReader`."""
        if file not in self.sidecars and self.reader is not None:
            self.sidecars[file] = self.reader(file)
        return self.sidecars[file]

    def changed(self, changes: Sequence[Override]) -> Instance:
        """Return the instance with `changes`, pairs of a path and a value, and `limits` applied.

        Raises `InputError`.
        """
        instance, _ = self.with_changes_and_limits(changes)
        return instance

    def with_changes_and_limits(
        self, changes: Sequence[Override]
    ) -> tuple[Instance, Sequence[Override]]:
        """Apply `changes` and then `limits`; return the instance, and all changes that were made.

        Each limit that takes effect adds one change to the given ones.
        """
        instance = self._built(changes)
        for metric, limit in self.limits.items():
            # The solver enforces a limit on a metric through a field of the instance.
            limit_field = measures_of(instance.problem)[metric].limit_field
            assert limit_field is not None
            value = limit_field.tightened(instance, limit)
            if value is None:  # The limit would not tighten that field.
                continue

            path, _ = parse_path(limit_field.path)
            with_limit = (*changes, (path, value))
            # If this instance cannot have the field or the value, it is solved without the limit,
            # which is then only checked on the result.
            with suppress(InputError):
                instance = self._built(with_limit)
                changes = with_limit
        return instance, changes

    def _built(self, changes: Sequence[Override]) -> Instance:
        overrides = {format_path(path): value for path, value in changes}
        origin = Origin(source=self.source, overrides=overrides)
        return build_instance(Document(data=self.data), changes, self.read, origin, "study")


@dataclass(frozen=True, slots=True, eq=False)
class Variant:
    """An instance with one level of each axis; `base` is an index into the study's bases."""

    base: int
    levels: Mapping[str, Level]

    @property
    def changes(self) -> tuple[Override, ...]:
        """What differs from the instance, earlier axes first."""
        return tuple(change for level in self.levels.values() for change in level.changes)


@dataclass(frozen=True, slots=True, eq=False)
class Case:
    """A variant, by one method with one seed; the seed is `None` where the method uses none."""

    number: int
    variant: Variant
    method: str
    seed: int | None

    @property
    def labels(self) -> dict[str, str]:
        """The value of each axis, of `method` and of `seed`."""
        labels = {name: level.label for name, level in self.variant.levels.items()}
        seed = NO_SEED if self.seed is None else str(self.seed)
        return {**labels, "method": self.method, "seed": seed}


def variants(base: Base, start: Variant, axes: Sequence[Axis]) -> Iterator[Variant]:
    """Yield `start` extended by every combination of levels of `axes`; raises `InputError`.

    The last axis changes fastest.
    """
    if not axes:
        yield start
        return

    axis, *later_axes = axes
    for level in _levels_of(axis, base, start):
        extended = Variant(start.base, {**start.levels, axis.name: level})
        yield from variants(base, extended, later_axes)


def _levels_of(axis: Axis, base: Base, start: Variant) -> Iterable[Level]:
    """Return the levels of an axis, which either lists them or has a `scenario`.

    A scenario is a function that generates levels, such as link failures, from an instance. It gets
    the instance with the earlier axes applied, as they are in `start`.
    """
    if axis.scenario is None:
        return axis.levels

    try:
        instance = base.changed(start.changes)
    except InputError as error:
        # A placeholder carries the error, which is reported when the variants are validated.
        return [Level(label=UNCHANGED, changes=(), place=("axes", axis.name), scenario_error=error)]
    return axis.scenario(instance)


def all_cases(
    document: Document,
    bases: Mapping[str, Base],
    axes: Sequence[Axis],
    seeds: Mapping[str, Sequence[int | None]],
    max_cases: int,
) -> list[Case]:
    """Return every case, ordered by variant, then method, then seed; raises `InputError`.

    `bases` has each base by its label, and `seeds` the seeds of each method.
    """

    def combinations() -> Iterator[tuple[Variant, str, int | None]]:
        for index, (label, base) in enumerate(bases.items()):
            levels = {}
            if len(bases) > 1:  # Several bases form an axis of their own.
                levels["instance"] = Level(label, changes=(), place=("instance", index))
            for variant in variants(base, Variant(index, levels), axes):
                for method, method_seeds in seeds.items():
                    for seed in method_seeds:
                        yield variant, method, seed

    def too_many(count: str) -> InputError:
        message = f"the study has {count} cases, and the limit is {max_cases:,}"
        fix = "Use fewer values, or raise `limits.cases`."
        return document.error("cases-too-many", ("axes",), message, fix)

    # This count is a lower bound: a scenario's levels are not known yet, and count as one.
    cases_per_variant = sum(map(len, seeds.values()))
    count = len(bases) * cases_per_variant * math.prod(len(axis.levels) or 1 for axis in axes)
    if count > max_cases:
        raise too_many(f"at least {count:,}")

    # To count a scenario's levels exactly, every variant before it would have to be loaded.
    if count > MAX_VARIANTS_COUNTED and any(axis.scenario for axis in axes):
        estimates = (_estimated_variants(base, axes, max_cases) for base in bases.values())
        count = cases_per_variant * sum(estimates)
        if count > max_cases:
            raise too_many(f"about {count:,}")

    generated = list(itertools.islice(combinations(), max_cases + 1))
    if len(generated) > max_cases:
        raise too_many(f"at least {len(generated):,}")
    return [Case(number, *combination) for number, combination in enumerate(generated)]


def _estimated_variants(base: Base, axes: Sequence[Axis], max_levels: int) -> int:
    """Return a low estimate of the number of variants of a base (Knuth's estimator of tree size).

    A probe takes one level of each axis, and multiplies the numbers of levels that it has seen.
    """
    estimates = []
    for position in PROBE_POSITIONS:
        variant = Variant(0, {})
        estimate = 1
        for axis in axes:
            levels = list(itertools.islice(_levels_of(axis, base, variant), max_levels + 1))
            estimate *= len(levels)
            level = levels[round(position * (len(levels) - 1))]
            variant = Variant(0, {**variant.levels, axis.name: level})
        estimates.append(estimate)
    return min(estimates)


def labels_by_axis(cases: Sequence[Case], ordered_as: Sequence[Case] = ()) -> dict[str, list[str]]:
    """Return the labels that each axis has among `cases`, in the order of first occurrence.

    If `cases` is a selection, `ordered_as` may give all cases, whose order is then used.
    """
    present = dict.fromkeys(pair for case in cases for pair in case.labels.items())
    in_order = present
    if ordered_as:
        in_order = dict.fromkeys(pair for case in ordered_as for pair in case.labels.items())

    labels: dict[str, list[str]] = {axis: [] for axis, _ in present}
    for axis, label in in_order:
        if (axis, label) in present:
            labels[axis].append(label)
    return labels


def resolved(
    partial: Mapping[str, Any], axes: Mapping[str, Sequence[str]], document: Document, place: Path
) -> dict[str, str]:
    """Translate the values by which a user selects cases into the study's labels, by axis.

    `partial` has the user's values for some axes, written at `place` in the study file, and `axes`
    the labels of each axis. `1000 Mbit/s` matches the label `1 Gbit/s`. Raises `InputError`.
    """
    labels = {}
    for name, value in partial.items():
        if name not in axes:
            message = f"there is no axis {quote(name)}"
            fix = suggest(name, axes, "axes")
            raise document.error("case-unknown", (*place, name), message, fix)

        label = label_of(value)
        match = _matching_label(label, axes[name])
        if match is None:
            message = f"{quote(name)} has no value {quote(label)}"
            fix = suggest(label, axes[name], "values")
            raise document.error("case-unknown", (*place, name), message, fix)
        labels[name] = match
    return labels


def _matching_label(wanted: str, labels: Sequence[str]) -> str | None:
    """Return the label with the same text, or else the first with the same value."""
    if wanted in labels:
        return wanted
    return next((label for label in labels if meaning(label) == meaning(wanted)), None)
