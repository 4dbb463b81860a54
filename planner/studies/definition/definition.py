"""Reads and validates a study, and expands it into cases."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

from pydantic_core import PydanticCustomError

from planner.api.request import AUTO, choose_method, find_method
from planner.api.schemes import contender_of, scheme_of
from planner.catalog import get
from planner.loading.documents.document import Document
from planner.loading.load import build_instance
from planner.loading.validation.notes import without_notes
from planner.loading.validation.records import validate_record
from planner.loading.validation.versions import with_default_head
from planner.loading.words import quote, suggest
from planner.models.base.errors import CapabilityError, Finding, InputError
from planner.models.base.field_errors import fix_of
from planner.models.base.instance import Instance, Origin
from planner.models.base.measures import Unit
from planner.models.base.sidecar import SidecarReader
from planner.results.shown import measures_of
from planner.studies.definition.axes import read_axis
from planner.studies.definition.cases import (
    ABOUT,
    Base,
    Case,
    Identified,
    Variant,
    all_cases,
    identify,
    labels_by_axis,
    resolved,
)
from planner.studies.definition.fields import Choose, Fields
from planner.studies.definition.figures import NAMES, OWN_FIGURES
from planner.studies.definition.inputs import Inputs
from planner.studies.definition.values import magnitude, threshold

INPUT_ERRORS = {
    "study-instance": (
        "The instances of a study belong to different problems, or one is listed twice.",
        "`instance: [fabric.yaml, project.yaml]`",
        "Make a study for each problem.",
    ),
    "study-none": (
        "The file is not a study.",
        "`planner study run fabric.yaml`",
        "Add `--vary PATH=2,4,8`, or write a file with `study: 1`, `instance` and `axes`.",
    ),
}

Where = Callable[[Mapping[str, str]], bool]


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
        if not isinstance(document.data, dict) or "problem" in document.data:
            fix = (
                "To vary an instance or a result, give `planner study run` the option "
                "`--vary PATH=2,4,8`, which writes a study file; in Python, pass `axes`."
            )
            raise document.error("study-none", (), "this is not a study", fix)
        self._document, self.fields = validate_record(document, Fields)
        self.path = path
        """The study file, if there is one."""
        self._bases: dict[str, Base] = {}
        self._findings: list[Finding] = []
        self._inputs = Inputs(path)
        self._identified: Identified | None = None
        self._instances: dict[Variant, Instance] = {}
        self._changing_schemes: dict[Variant, set[str]] = {}
        self.instance = self._read_instances(sidecars)
        """The first instance, unchanged."""
        self.problem = get(self.instance.problem)
        self.name = self.fields.name or (path.stem if path else self.instance.name)
        with without_notes():
            every = self._expanded()
        self._conditional_schemes = self._find_conditional_schemes()
        self.cases = self._selected(every, where)
        self.axes = labels_by_axis(self.cases, every)
        """The labels of each axis, `method` and `seed` included."""
        self._check_show()
        self.thresholds: dict[tuple[str, str], float] = {}
        """The limits of `choose` on metrics and axes, by `at_most` or `at_least` and name."""
        if self.fields.choose is not None:
            self._read_choose(self.fields.choose)
        self.solver_limits = self._limits_with_fields()
        """Those that a field can pass to the solver, by metric."""
        for base in self._bases.values():
            base.limits = self.solver_limits
        if self._findings:
            with self._noting():
                self._identify()
            self._raise()

    def __len__(self) -> int:
        return len(self.cases)

    def inputs(self) -> list[Path]:
        """Return the files that were read, which no output may replace."""
        folder, found = (self.path.parent, [self.path]) if self.path else (Path(), [])
        for label, base in self._bases.items():
            file = folder / (label if base.source else "-")
            found += [file, *(file.parent / name for name in base.sidecars)]
        return found

    def _identify(self) -> list[tuple[str, str | None]]:
        return self._loaded().identities

    def _loaded(self) -> Identified:
        if self._identified is None:
            bases = list(self._bases.values())
            with without_notes():
                self._identified = identify(
                    self._document, bases, self.cases, self._setting, self._load
                )
        return self._identified

    def _load(self, variant: Variant) -> Instance:
        """Load a variant, and keep what the answer will need of it; raises `InputError`."""
        if variant in self._instances:
            return self._instances[variant]
        with without_notes():
            instance = list(self._bases.values())[variant.base].changed(variant.changes)
        # Instances can be large, so only those that every answer reads are kept.
        if variant in (self.cases[0].variant, self.cases[-1].variant):
            self._instances[variant] = instance
        if self._conditional_schemes:
            self._changing_schemes[variant] = {
                name for name in self._conditional_schemes if _is_changed_by(instance, name)
            }
        return instance

    def _instance_of(self, variant: Variant) -> Instance | None:
        """Load a variant; one that is stored may be invalid with today's catalogs."""
        with suppress(InputError):
            return self._load(variant)
        return None

    def _find_conditional_schemes(self) -> list[str]:
        """Return the schemes that share bounds with other methods unless they change a variant."""
        if len(self.fields.methods) == 1:
            return []
        schemes = [name for name in self.fields.methods if name in self.problem.schemes()]
        return [name for name in schemes if name == scheme_of(self.problem, name).method]

    def _changing_scheme(self, case: Case) -> str | None:
        """Return a case's scheme if it may change the instance, and so shares no bound."""
        name = case.method
        if name not in self.problem.schemes():
            return None
        if name not in self._conditional_schemes:
            return name
        if case.variant not in self._changing_schemes and self._instance_of(case.variant) is None:
            return name
        return name if name in self._changing_schemes[case.variant] else None

    def _setting(self, case: Case) -> object:
        """Return what belongs to the identity of a case besides its instance."""
        limits = self.fields.limits
        return [case.method, self._options[case.method], case.seed or 0, limits.gap, limits.threads]

    def _read_instances(self, sidecars: SidecarReader | None) -> Instance:
        folder = Path() if self.path is None else self.path.parent
        found: list[Instance] = []
        for at, given in enumerate(self.fields.instance):
            with self._noting():
                if isinstance(given, dict):
                    is_listed = isinstance(self._document.data["instance"], list)
                    document = self._document.part(("instance", at) if is_listed else ("instance",))
                    document = with_default_head(document)  # Cases no longer know its file.
                    base = Base(document.data, None, sidecars or self._inputs.reader(folder))
                elif sidecars is None:
                    file = folder / given.replace("\\", "/")
                    document = self._inputs.instance(file)
                    base = Base(document.data, file.name, self._inputs.reader(file.parent))
                else:
                    message, fix = "no file can be read here", "Give the instance inline."
                    raise self._document.error("study-instance", ("instance", at), message, fix)
                found.append(build_instance(document, (), base.read, Origin(source=base.source)))
                label = given if isinstance(given, str) else found[-1].name
                if label in self._bases or found[-1].problem != found[0].problem:
                    message = (
                        f"{quote(label)} is listed twice, or is not a `{found[0].problem}` instance"
                    )
                    fix = "List instances of one problem, each with a unique name."
                    raise self._document.error("study-instance", ("instance", at), message, fix)
                base.about = {key: getattr(found[-1], key) for key in ABOUT}
                self._bases[label] = base
        self._raise()
        return found[0]

    def _expanded(self) -> list[Case]:
        fields, axes = self.fields, []
        for name in fields.axes:
            with self._noting():
                axes.append(read_axis(self._document, name, self.problem, fields.limits.cases))
        self._options: dict[str, dict[str, Any]] = {}
        seeds: dict[str, Sequence[int | None]] = {}
        known: set[str] = set()
        for at, name in enumerate(fields.methods):
            behind = scheme_of(self.problem, name).method
            try:
                named = [] if behind == AUTO else [find_method(self.problem, behind)]
            except InputError as error:
                (found,) = error.findings
                self._note(found.code, ("methods", at), found.message, found.fix)
                continue
            methods = named or self.problem.solver.methods
            known |= (own := {option for method in methods for option in method.options})
            self._options[name] = {key: fields.options[key] for key in fields.options if key in own}
            seeds[name] = self._seeds(behind)
        for key in fields.options.keys() - known:
            fix = suggest(key, known, "options") if known else "Leave it out."
            self._note("option-unknown", ("options", key), "no method of the study accepts it", fix)
        if not seeds:
            self._raise()
        return all_cases(self._document, self._bases, axes, seeds, fields.limits.cases)

    def _seeds(self, name: str) -> Sequence[int | None]:
        """Return the seeds of a method; `auto` counts as what it picks for the instance itself."""
        seeds = self.fields.seeds
        if seeds == 1:
            return [None]
        with suppress(CapabilityError):
            if not choose_method(self.problem, self.instance, name)[0].uses_seed:
                return [None]
        return range(seeds) if isinstance(seeds, int) else list(dict.fromkeys(seeds))

    def _selected(self, cases: list[Case], where: Where | None) -> list[Case]:
        axes = labels_by_axis(cases)
        partial: dict[str, list[dict[str, str]]] = {"skip": [], "only": []}
        for key, found in partial.items():
            for at, written in enumerate(getattr(self.fields, key)):
                with self._noting():
                    if not self._has_faulty_axis(written, axes):
                        found.append(resolved(written, axes, self._document, (key, at)))

        def is_kept(labels: Mapping[str, str]) -> bool:
            skip, only = (
                any(each.items() <= labels.items() for each in partial[key]) for key in partial
            )
            return not skip and (only or not partial["only"]) and (where is None or where(labels))

        kept = [case for case in cases if is_kept(case.labels)]
        if not kept:
            self._note("case-unknown", ("skip",), "no case is left", "Relax `skip` or `only`.")
            self._raise()
        return [replace(case, number=number) for number, case in enumerate(kept)]

    def _has_faulty_axis(self, names: Mapping[str, Any], axes: Mapping[str, Any]) -> bool:
        """Return whether a name is that of an axis which was refused, and is not blamed twice."""
        return any(name in self.fields.axes and name not in axes for name in names)

    def _check_show(self) -> None:
        show, baseline = self.fields.show, self.fields.baseline or {}
        with self._noting():
            if not self._has_faulty_axis(baseline, self.axes):
                resolved(baseline, self.axes, self._document, ("baseline",))
        if show.rows is not None and show.rows == show.columns:
            self._note("axis-form", ("show", "columns"), "it is also `rows`", "Leave out one.")
        axes = list(dict.fromkeys([*self.fields.axes, *self.axes]))
        wanted = [(key, getattr(show, key), axes, "axes") for key in ("rows", "columns", "by")]
        if measures := measures_of(self.problem.name):
            known = [*measures, *NAMES, *OWN_FIGURES, *axes]
            wanted += [("value", show.value, known, "metrics")]
            wanted += [("pareto", name, known, "metrics") for name in show.pareto or ()]
        for key, name, names, what in wanted:
            if name is not None and name.removeprefix("min:").removeprefix("max:") not in names:
                message = f"{quote(name)} is not one of the {what}"
                self._note("case-unknown", ("show", key), message, suggest(name, names, what))

    def _check_choose(self, choose: Choose) -> None:
        for name in choose.worst_over or ():
            if name not in self.axes:
                message = f"{quote(name)} is not an axis"
                fix = suggest(name, self.axes, "axes")
                self._note("case-unknown", ("choose", "worst_over"), message, fix)
        if choose.minimise and choose.maximise:
            self._note("one-of", ("choose", "maximise"), "`minimise` is given too", "Keep one.")

    def _read_choose(self, choose: Choose) -> None:
        self._check_choose(choose)
        measures = measures_of(self.problem.name)
        units: dict[str, Unit] = {"gap": "1", "seconds": "s"}
        for name, labels in self.axes.items():
            if numbers := list(filter(None, map(magnitude, labels))):
                units[name] = next((unit for _, unit in numbers if unit), "1")
        units |= {name: each.unit_in(self.instance) for name, each in measures.items()}
        for key, given in choose.model_dump(exclude_none=True, exclude={"worst_over"}).items():
            for name in given if isinstance(given, dict) else [given]:
                place = ("choose", key, name) if isinstance(given, dict) else ("choose", key)
                if name in NAMES and name not in units:
                    continue  # Its unit is known once a case is solved.
                if measures and name not in units:
                    message = f"{quote(name)} is not a metric or a numeric axis"
                    fix = suggest(name, [*NAMES, *units], "metrics")
                    self._note("case-unknown", place, message, fix)
                elif key in ("at_most", "at_least"):
                    with self._noting():
                        self.thresholds[key, name] = self.threshold(key, name, units.get(name, "1"))

    def _is_limited(self, variant: Variant) -> bool:
        """Return whether a limit of `choose` is tighter than a valid variant's own."""
        if not self.solver_limits:
            return False
        _, changes = list(self._bases.values())[variant.base].limited(variant.changes)
        return len(changes) > len(variant.changes)

    def _limits_with_fields(self) -> dict[str, float]:
        found = {}
        for name, measure in measures_of(self.problem.name).items():
            if measure.limit_field and (key := (measure.limit_field.side, name)) in self.thresholds:
                found[name] = self.thresholds[key]
        return found

    def threshold(self, key: str, name: str, unit: Unit) -> float:
        """Return a limit under `at_most` or `at_least` in base units; raises `InputError`."""
        try:
            return threshold(getattr(self.fields.choose, key)[name], unit)
        except PydanticCustomError as error:
            place = ("choose", key, name)
            raise self._document.error(error.type, place, error.message(), fix_of(error)) from None

    def _note(self, code: str, place: tuple[str | int, ...], message: str, fix: str) -> None:
        self._findings.append(self._document.finding(code, place, message, fix))

    @contextmanager
    def _noting(self) -> Iterator[None]:
        """Collect the errors of the block, so that all are reported at once."""
        try:
            yield
        except InputError as error:
            self._findings += error.findings

    def _raise(self) -> None:
        if self._findings:
            raise InputError(self._document.report(self._findings))


def _is_changed_by(instance: Instance, scheme: str) -> bool:
    try:
        return bool(contender_of(instance, scheme, {}).changes)
    except (CapabilityError, InputError):
        return True  # Its worker refuses this case, and the others still run.
