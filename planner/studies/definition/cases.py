"""The cases of a study in their order, and what tells one from another."""

import itertools
import math
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from pydantic import ValidationError
from pydantic_core import PydanticCustomError

from planner.catalog import get
from planner.catalog.problem import resolve
from planner.loading.changes.overrides import Override
from planner.loading.documents.document import Document
from planner.loading.documents.paths import Path, format_path, parse_path
from planner.loading.load import build_instance
from planner.loading.words import quote, suggest
from planner.models.base.errors import Finding, InputError, refuse
from planner.models.base.instance import Instance, Origin, digest
from planner.models.base.sidecar import SidecarContent, SidecarReader
from planner.models.descriptions.tables import reading
from planner.results.shown import measures_of
from planner.studies.definition.axes import UNCHANGED, Axis, Level
from planner.studies.definition.values import label_of, meaning

INPUT_ERRORS = {
    "axis-overwritten": (
        "A later axis overwrites everything that a value of an earlier axis sets.",
        "`link.bandwidth` as an axis, and among the fields of a named one",
        "Set the field on one axis, or `skip` the combination.",
    ),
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

ABOUT = ("name", "description", "source")


@dataclass(eq=False)
class Base:
    """An instance as it was written, with every side-car that it or a variant has read.

    Workers get the side-cars with it, and never look at a disk.
    """

    data: Any
    source: str | None
    reader: SidecarReader | None
    sidecars: dict[str, SidecarContent] = field(default_factory=dict)
    about: Mapping[str, str | None] = field(default_factory=dict)
    """The fields of `ABOUT`, which are no part of the identity of a case."""
    limits: Mapping[str, float] = field(default_factory=dict)
    """The limits of `choose` on metrics that have a `limit_field`, in base units."""

    def __reduce__(self) -> tuple[Any, ...]:
        return Base, (self.data, self.source, None, self.sidecars, {}, self.limits)

    def read(self, file: str) -> SidecarContent:
        """Return a side-car, and keep it; a `SidecarReader`."""
        if file not in self.sidecars and self.reader is not None:
            self.sidecars[file] = self.reader(file)
        return self.sidecars[file]

    def changed(self, changes: Sequence[Override]) -> Instance:
        """Return the instance with other values, within `limits`; raises `InputError`."""
        instance, _ = self.limited(changes)
        return instance

    def limited(self, changes: Sequence[Override]) -> tuple[Instance, Sequence[Override]]:
        """Return that instance, and the changes with those that tighten its own limits."""
        instance = self._built(changes)
        for metric, limit in self.limits.items():
            limit_field = measures_of(instance.problem)[metric].limit_field
            assert limit_field is not None
            if (value := limit_field.tightened(instance, limit)) is None:
                continue
            path, _ = parse_path(limit_field.path)
            tighter = (*changes, (path, value))
            # If this instance cannot have the field or the value, the limit is only checked.
            with suppress(InputError):
                instance = self._built(tighter)
                changes = tighter
        return instance, changes

    def _built(self, changes: Sequence[Override]) -> Instance:
        known = {format_path(path): value for path, value in changes}
        origin = Origin(source=self.source, overrides=known)
        return build_instance(Document(data=self.data), changes, self.read, origin, "study")


@dataclass(frozen=True, slots=True, eq=False)
class Variant:
    """An instance with one level of each axis; `base` is its place among those of the study."""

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
        own = {name: level.label for name, level in self.variant.levels.items()}
        return {**own, "method": self.method, "seed": "-" if self.seed is None else str(self.seed)}


def variants(base: Base, start: Variant, axes: Sequence[Axis]) -> Iterator[Variant]:
    """Yield every combination of levels, the last axis fastest; raises `InputError`."""
    if not axes:
        yield start
        return
    axis = axes[0]
    levels = iter(axis.levels)
    if axis.scenario is not None:
        try:
            instance = base.changed(start.changes)
        except InputError as error:
            levels = iter([Level(UNCHANGED, (), ("axes", axis.name), obstacle=error)])
        else:
            levels = axis.scenario(instance)
    for level in levels:
        yield from variants(base, Variant(start.base, {**start.levels, axis.name: level}), axes[1:])


def all_cases(
    document: Document,
    bases: Mapping[str, Base],
    axes: Sequence[Axis],
    seeds: Mapping[str, Sequence[int | None]],
    most: int,
) -> list[Case]:
    """Return every case, by variant, then method, then its `seeds`; raises `InputError`."""

    def each() -> Iterator[tuple[Variant, str, int | None]]:
        for at, (label, base) in enumerate(bases.items()):
            own = {"instance": Level(label, (), ("instance", at))} if len(bases) > 1 else {}
            for variant in variants(base, Variant(at, own), axes):
                yield from ((variant, method, seed) for method in seeds for seed in seeds[method])

    count = len(bases) * sum(map(len, seeds.values()))
    count *= math.prod(len(axis.levels) or 1 for axis in axes)
    found = list(itertools.islice(each(), most + 1)) if count <= most else []
    if (count := max(count, len(found))) > most:
        message = f"the study has at least {count:,} cases, and the limit is {most:,}"
        fix = "Use fewer values, or raise `limits.cases`."
        raise document.error("cases-too-many", ("axes",), message, fix)
    return [Case(number, *case) for number, case in enumerate(found)]


def labels_by_axis(cases: Sequence[Case], every: Sequence[Case] = ()) -> dict[str, list[str]]:
    """Return the labels that each axis has among the cases, in the order of `every` if given."""
    pairs = dict.fromkeys(pair for case in cases for pair in case.labels.items())
    order = dict.fromkeys(pair for case in every for pair in case.labels.items())
    found: dict[str, list[str]] = {name: [] for name, _ in pairs}
    for name, label in filter(pairs.__contains__, order or pairs):
        found[name].append(label)
    return found


def resolved(
    partial: Mapping[str, Any], axes: Mapping[str, Sequence[str]], document: Document, place: Path
) -> dict[str, str]:
    """Return a partial case in the labels of the study, which are matched by value.

    Raises `InputError` (`case-unknown`).
    """
    found = {}
    for name, value in partial.items():
        if name not in axes:
            message, fix = f"there is no axis {quote(name)}", suggest(name, axes, "axes")
            raise document.error("case-unknown", (*place, name), message, fix)
        label = label_of(value)
        equal = (known for known in axes[name] if meaning(known) == meaning(label))
        match = label if label in axes[name] else next(equal, None)
        if match is None:
            message = f"{quote(name)} has no value {quote(label)}"
            fix = suggest(label, axes[name], "values")
            raise document.error("case-unknown", (*place, name), message, fix)
        found[name] = match
    return found


class Identified(NamedTuple):
    """What loading every variant has shown."""

    identities: list[tuple[str, str | None]]
    """For each case its identity, and a key that cases share which are equal up to names."""
    invalid: Mapping[Variant, InputError]
    """The invalid combinations of values that are valid in other combinations."""


def identify(
    document: Document,
    bases: Sequence[Base],
    cases: Sequence[Case],
    setting: Callable[[Case], object],
    load: Callable[[Variant], Instance],
) -> Identified:
    """Load every variant, and identify the cases.

    The identity is the SHA-256 of the instance without its name, description and source, and of
    `setting`. Raises `InputError` for values that are valid in no combination, and for axes in
    conflict; each error stands at the value it comes from.
    """
    found: list[tuple[str, str | None]] = []
    invalid: dict[Variant, InputError] = {}
    for variant, own in itertools.groupby(cases, lambda case: case.variant):
        try:
            instance = load(variant)
        except InputError as error:
            # Its worker meets the same error, and stores the case as `refused`.
            invalid[variant] = error
            what = digest([repr(variant.changes), str(error)])
            key = None
        else:
            what = _content_digest(instance, bases[variant.base])
            key, _ = canonical(instance)
        found += [(digest([what, setting(case)]), key) for case in own]

    if faulty := _mistakes(cases, invalid):
        axes = labels_by_axis(cases)
        varied = [name for name in axes if len(axes[name]) > 1]
        placed = (_placed(document, *each, varied) for each in faulty.items())
        raise InputError(document.report(placed))
    return Identified(found, invalid)


def _mistakes(
    cases: Sequence[Case], invalid: Mapping[Variant, InputError]
) -> dict[Finding, list[Variant]]:
    """Return the errors that stop a study, each with the variants that have it."""

    def values(variant: Variant) -> set[tuple[str, str]]:
        return {(name, level.label) for name, level in variant.levels.items()}

    every = dict.fromkeys(case.variant for case in cases)
    valid_values = {pair for variant in every if variant not in invalid for pair in values(variant)}
    found: dict[Finding, list[Variant]] = {}
    for variant in every:
        error = None
        if variant not in invalid:
            # Later axes may have made the instance valid, and the cases of a scenario are missing.
            error = next((x.obstacle for x in variant.levels.values() if x.obstacle), None)
        elif not values(variant) <= valid_values:
            error = invalid[variant]
        if error := _conflict(variant) or error:
            for finding in error.findings:
                found.setdefault(finding, []).append(variant)
    return found


def _content_digest(instance: Instance, base: Base) -> str:
    data = _identifying_data(instance, base)
    data = {key: value for key, value in data.items() if key not in ABOUT}
    for section, name in instance._outside_identity():
        if isinstance(data.get(section), dict):
            data[section].pop(name, None)
    return digest([data, instance.sidecar_digests()])


def _identifying_data(instance: Instance, base: Base) -> dict[str, Any]:
    """Return data that changes with any figure of the instance, those behind names included.

    Older stores identify a case by its names. That identity is kept for as long as the names mean
    what they meant then, so that an upgrade solves nothing again without a reason.
    """
    if instance.schema_version == 2 and not get(instance.problem).migrations:
        # Version 2 is version 1 with its defaults written out.
        instance = instance.model_copy(update={"schema_version": 1})
    expanded = instance.expanded_data()
    if not instance._named_figures():
        return expanded
    named = instance.data()
    context = {"normalised": instance.is_normalised, "sidecars": base.read}
    # The errors are those of a name that the frozen tables lack.
    with reading("frozen"), suppress(ValidationError, PydanticCustomError, KeyError):
        if instance.model_validate(named, context=context).expanded_data() == expanded:
            return named
    return expanded


def _conflict(variant: Variant) -> InputError | None:
    """Return an error if a variant would stand in the table under a value that it does not have."""
    later: dict[Path, str] = {}
    for name, level in reversed(list(variant.levels.items())):
        # A scenario's values were computed for the cluster as it was, and they win over it.
        resizes = next((axis for path, axis in later.items() if path[0] == "cluster"), None)
        if level.builds_on_earlier and level.changes and resizes is not None:
            message = f"the axis {quote(resizes)} changes the cluster after {quote(name)} read it"
            return refuse(
                "axis-overwritten", message, "Put the scenario after that axis.", "cluster"
            )
        covers = [
            next((own for own in later if path[: len(own)] == own), ()) for path, _ in level.changes
        ]
        if covers and all(covers):
            message = f"the axis {quote(later[covers[0]])} overwrites what {quote(name)} has set"
            fix = "Set the field on one axis only, or `skip` the combination."
            return refuse("axis-overwritten", message, fix, format_path(covers[0]))
        if not level.builds_on_earlier:
            later |= {path: name for path, _ in level.changes}
    return None


def canonical(instance: Instance) -> tuple[str | None, Any]:
    """Return the key and the numbering that a problem's `canonical` gives, where it has one."""
    entry = get(instance.problem).canonical
    return (entry and resolve(entry)(instance)) or (None, None)


def _placed(
    document: Document, finding: Finding, faulty: Sequence[Variant], varied: Sequence[str]
) -> Finding:
    """Return an error of some variants, located at the axis or value that causes it."""
    levels = faulty[0].levels
    shared = [
        name
        for name, level in levels.items()
        if all(other.levels.get(name) == level for other in faulty)
    ]
    setting = [
        name
        for name, level in levels.items()
        if any(finding.path.startswith(format_path(path)) for path, _ in level.changes)
    ]
    telling = [name for name in shared if name in varied or name in setting]
    name = (setting or telling or list(levels))[-1]
    place = levels[name].place if name in shared else levels[name].place[:2]
    values = ", ".join(f"{each} = {quote(levels[each].label)}" for each in telling)
    where = f"{finding.path}: " if finding.path not in ("", name) else ""
    message = where + finding.message + (f" (with {values})" if values else "")
    return document.finding(finding.code, place, message, finding.fix)
