"""`Definition`: a validated study file, expanded into numbered cases.

A study starts from one or more instances, its bases. A variant is a base with one value of each
axis applied, and a case is a variant with one method and one seed. The constructor reads the bases,
forms all cases, applies `skip` and `only`, and validates `show` and `choose`. It collects errors,
and raises them together.

The cases of a variant may share bounds. The exception is a *scheme*, a method with presets, if it
changes the instance before solving it: its bound is then one for another instance.

Loading every variant can be slow, so it is put off until the identities of the cases are needed.
An identity is the digest under which a store keeps the result of a case. Other modules of the
package call some of the private methods, which are hidden only from users.
"""

import logging
from contextlib import suppress
from pathlib import Path

from planner.api.interrupts import raised_afterwards
from planner.api.limits import warn_of_large_gap
from planner.api.schemes import contender_of, scheme_of
from planner.catalog import get
from planner.loading.documents.document import Document
from planner.loading.documents.tree import at
from planner.loading.switch_positions import PositionNote
from planner.loading.validation.notes import without_notes
from planner.loading.validation.records import validate_record
from planner.models.base.errors import CapabilityError, InputError
from planner.models.base.instance import Instance
from planner.models.base.measures import Unit
from planner.models.base.sidecar import SidecarReader
from planner.studies.definition.axes import Axis, read_axis
from planner.studies.definition.bases import read_bases
from planner.studies.definition.cases import Base, Case, Variant, all_cases, labels_by_axis
from planner.studies.definition.errors import ErrorCollector
from planner.studies.definition.fields import Fields
from planner.studies.definition.identity import Identified, identify
from planner.studies.definition.inputs import Inputs
from planner.studies.definition.methods import read_methods
from planner.studies.definition.question import (
    check_show,
    enforceable_limits,
    read_choose,
    read_number,
)
from planner.studies.definition.selection import Where, read_pattern, select_cases

INPUT_ERRORS = {
    "study-none": (
        "The file is not a study.",
        "`planner study run fabric.yaml`",
        "Add `--vary PATH=2,4,8`, or write a file with `study: 1`, `instance` and `axes`.",
    ),
}

MAX_CASES_CHECKED_IF_REFUSED = 200
"""The variants of a larger study are not loaded once it has an error, as that can take minutes."""


class Definition:
    """The instances, cases and question of a study; raises `InputError` with all errors."""

    def __init__(
        self,
        document: Document,
        path: Path | None = None,
        *,
        sidecars: SidecarReader | None = None,
        where: Where | None = None,
    ) -> None:
        # `sidecars` reads the data files that instances name. `where` filters cases by label.

        # Only an instance or a result has the key `problem`.
        if not isinstance(document.data, dict) or "problem" in document.data:
            fix = (
                "To vary an instance or a result, give `planner study run` the option "
                "`--vary PATH=2,4,8`, which writes a study file; in Python, pass `axes`."
            )
            raise document.error("study-none", (), "this is not a study", fix)
        self._document, self.fields = validate_record(document, Fields)
        warn_of_large_gap(self.fields.limits.gap, written=at(document.data, ("limits", "gap")))
        self.path = path
        """The study file, if there is one."""
        errors = ErrorCollector(self._document)

        # Read the bases.
        self._inputs = Inputs(path)
        with raised_afterwards():
            self._bases, first_instance = read_bases(
                self.fields,
                folder=self._folder,
                inputs=self._inputs,
                sidecars=sidecars,
                errors=errors,
            )
        self.instance = first_instance
        """The first instance, unchanged."""
        self.problem = get(self.instance.problem)
        self.name = self.fields.name or (path.stem if path else self.instance.name)

        # These are caches, which are filled as variants are loaded.
        self._identified: Identified | None = None
        self._instances: dict[Variant, Instance] = {}
        self._shown_notes = set(first_instance.origin.notes)
        self._shadowed_positions: set[tuple[str | int, ...]] = set()
        """Where the axes have set a position that reads like another switch's real name."""
        self._changing_schemes: dict[Variant, set[str]] = {}
        """For each loaded variant, those of `_schemes_to_test` that change it."""

        # Form the cases. `without_notes` silences the remarks that loading an instance logs.
        with without_notes():
            axes = self._read_axes(errors)
            self._methods = read_methods(self.fields, self.problem, self.instance, errors)
            seeds_by_valid_method = self._methods.seeds
            if not seeds_by_valid_method:  # Without a valid method, there are no cases to form.
                errors.raise_if_any()
            unfiltered = all_cases(
                self._document,
                self._bases,
                axes,
                seeds=seeds_by_valid_method,
                max_cases=self.fields.limits.cases,
            )
        self._schemes_to_test = self._find_schemes_to_test()
        self.cases = select_cases(unfiltered, self.fields, where, errors)
        self.axes = labels_by_axis(self.cases, unfiltered)
        """The labels of each axis, `method` and `seed` included."""

        # Validate the keys that say how cases are compared.
        read_pattern(self.fields.baseline or {}, ("baseline",), self.fields, self.axes, errors)
        check_show(self.fields, self.problem.name, self.axes, errors)
        self.thresholds = read_choose(self.fields, self.instance, self.axes, errors)
        """The limits of `choose` on metrics and axes, by `at_most` or `at_least` and name."""
        self.solver_limits = enforceable_limits(self.problem.name, self.thresholds)
        """Those limits that the solver can enforce through a field of the instance, by metric."""
        for base in self._bases.values():
            base.limits = self.solver_limits

        # If the study is refused anyway, the errors of its variants are reported too.
        if errors.findings and len(self.cases) <= MAX_CASES_CHECKED_IF_REFUSED:
            with errors.catching():
                self._identify()
        errors.raise_if_any()

    def __len__(self) -> int:
        return len(self.cases)

    def inputs(self) -> list[Path]:
        """Return the files that were read, which no output may replace."""
        files = [self.path] if self.path else []
        for label, base in self._bases.items():
            # The label of a base from a file is its path. An inline base gets a placeholder.
            file = self._folder / (label if base.source else "-")
            files += [file, *(file.parent / name for name in base.sidecars)]
        return files

    def threshold(self, key: str, name: str, unit: Unit) -> float:
        """Return a limit or a weight of `choose` in base units; raises `InputError`."""
        return read_number(self._document, self.fields, key, name, unit)

    @property
    def _folder(self) -> Path:
        """The folder to which the paths in the study are relative."""
        return Path() if self.path is None else self.path.parent

    def _read_axes(self, errors: ErrorCollector) -> list[Axis]:
        """Return the valid axes; the errors of the others go to `errors`."""
        axes = []
        for name in self.fields.axes:
            with errors.catching():
                axes.append(read_axis(self._document, name, self.problem, self.fields.limits.cases))
        return axes

    def _identify(self) -> list[tuple[str, str | None]]:
        """Return the identity of each case, and the canonical key of its instance, if it has one.

        Two instances have the same canonical key if they differ only in names.
        """
        return self._loaded().identities

    def _loaded(self) -> Identified:
        """Return the identities and invalid variants of the whole study, computing them once."""
        if self._identified is None:
            bases = list(self._bases.values())
            with without_notes():
                self._identified = identify(
                    self._document,
                    bases,
                    self.cases,
                    setting=self._solver_settings,
                    load=self._load,
                )
        return self._identified

    def _solver_settings(self, case: Case) -> object:
        """Return the solver settings of a case, which are part of its identity."""
        limits = self.fields.limits
        options = self._methods.options[case.method]
        return [case.method, options, case.seed or 0, limits.gap, limits.threads]

    def _load(self, variant: Variant) -> Instance:
        """Return the instance of one variant, and update the caches; raises `InputError`."""
        if variant in self._instances:
            return self._instances[variant]
        with without_notes():
            instance = self._base_of(variant).changed(variant.changes)
        for note in instance.origin.notes:
            if not isinstance(note, PositionNote):
                continue
            self._shadowed_positions.add(note.axis_path)
            if note not in self._shown_notes:
                self._shown_notes.add(note)
                logging.getLogger(__name__).warning("warning: %s", note)

        # Instances can be large, so only the first and the last are kept: every table reads them.
        if variant in (self.cases[0].variant, self.cases[-1].variant):
            self._instances[variant] = instance
        if self._schemes_to_test:  # Testing them now saves loading the variant again.
            self._changing_schemes[variant] = {
                name for name in self._schemes_to_test if _is_changed_by(instance, name)
            }
        return instance

    def _instance_of(self, variant: Variant) -> Instance | None:
        """Return a variant's instance; `None` if it is invalid, as even a stored one may now be."""
        with suppress(InputError):
            return self._load(variant)
        return None

    def _base_of(self, variant: Variant) -> Base:
        return list(self._bases.values())[variant.base]

    def _is_limited(self, variant: Variant) -> bool:
        """Return whether a limit of `choose` tightens a field of a valid variant."""
        if not self.solver_limits:
            return False
        _, changes_with_limits = self._base_of(variant).with_changes_and_limits(variant.changes)
        return len(changes_with_limits) > len(variant.changes)

    def _changing_scheme(self, case: Case) -> str | None:
        """Return the method of a case if it is a scheme that may change the variant, or `None`."""
        name = case.method
        if name not in self.problem.schemes():
            return None
        if name not in self._schemes_to_test:
            return name  # Without a test, it is safe to assume a change.
        return name if name in self._schemes_that_change(case.variant) else None

    def _schemes_that_change(self, variant: Variant) -> set[str]:
        """Return those of `_schemes_to_test` that change a variant; all, if it is invalid."""
        if variant in self._changing_schemes:
            return self._changing_schemes[variant]
        try:
            self._load(variant)  # This runs the tests, and caches their outcome.
        except InputError:
            return set(self._schemes_to_test)
        return self._changing_schemes[variant]

    def _find_schemes_to_test(self) -> list[str]:
        """Return the study's schemes that have the name of the method that they run, as `ecmp` has.

        Such a scheme takes the place of the plain method, and may leave a variant as it is.
        """
        # A single method needs no test, since it has none to share a bound with.
        if len(self.fields.methods) == 1:
            return []
        schemes = [name for name in self.fields.methods if name in self.problem.schemes()]
        return [name for name in schemes if name == scheme_of(self.problem, name).method]


def _is_changed_by(instance: Instance, scheme: str) -> bool:
    """Return whether a scheme changes an instance; `contender_of` adapts it to that instance."""
    try:
        return bool(contender_of(instance, scheme, {}).changes)
    except (CapabilityError, InputError):
        return True  # Its worker refuses this case, and the others still run.
