"""Validates the keys `show` and `choose` of a study, which say how its cases are compared.

    show: {rows: nodes, value: duration}
    choose: {minimise: cost, at_most: {duration: 30 d}}

They name axes and metrics. `measures_of(problem)` maps each metric that a problem declares to its
unit and other properties. If it declares none, as a plug-in may, any name is accepted as a metric.
An axis may change the jobs or demands, so the item in `job_times.NAME` is checked after solving.
A *threshold* is the value of a limit under `at_most` or `at_least`.
"""

from collections.abc import Mapping, Sequence

from pydantic_core import PydanticCustomError

from planner.catalog import get
from planner.loading.documents.document import Document
from planner.loading.words import quote, suggest
from planner.models.base.field_errors import fix_of
from planner.models.base.instance import Instance
from planner.models.base.measures import Unit, split_item
from planner.results.shown import measures_of
from planner.studies.definition.errors import ErrorCollector
from planner.studies.definition.fields import Choose, Fields
from planner.studies.definition.figures import NAMES, OWN_FIGURES, PRICE, WEIGHTED_SUM
from planner.studies.definition.suggestions import suggest_metric
from planner.studies.definition.values import magnitude, threshold, weight

Axes = Mapping[str, Sequence[str]]
"""The labels of each valid axis, by its name."""
Thresholds = dict[tuple[str, str], float]
"""Limits in base units, by side (`at_most` or `at_least`) and by name of the metric or axis."""
GOAL_KEYS = ("minimise", "maximise")


def check_show(fields: Fields, problem: str, axes: Axes, errors: ErrorCollector) -> None:
    """Add an error for each name in `show` that is not an axis or a metric, as its key requires."""
    show = fields.show
    if show.rows is not None and show.rows == show.columns:
        errors.add("axis-form", ("show", "columns"), "it is also `rows`", "Leave out one.")

    measures = measures_of(problem)

    def check_name(key: str, name: str | None, allowed: Sequence[str], kind: str) -> None:
        if name is None:
            return

        # A prefix, as in `max:nodes`, only says which direction is better.
        metric, _ = split_item(name.removeprefix("min:").removeprefix("max:"), measures)
        if metric not in allowed:
            message = f"{quote(name)} is not one of the {kind}"
            if kind == "metrics":
                fix = suggest_metric(problem, name, allowed)
            else:
                fix = suggest(name, allowed, kind)
            errors.add("case-unknown", ("show", key), message, fix)

    # Axes that are written but invalid count too, since they have been reported already.
    axis_names = list(dict.fromkeys([*fields.axes, *axes]))
    for key in ("rows", "columns", "by"):
        check_name(key, getattr(show, key), axis_names, "axes")

    if measures:
        # `OWN_FIGURES` describe the solve: `gap`, `seconds` and the like.
        metric_names = [*measures, *_figure_names(problem), *OWN_FIGURES, *axis_names]
        metric_names += sum_names(fields, problem)
        check_name("value", show.value, metric_names, "metrics")
        for name in show.pareto or ():
            check_name("pareto", name, metric_names, "metrics")


def read_choose(
    fields: Fields, instance: Instance, axes: Axes, errors: ErrorCollector
) -> Thresholds:
    """Validate `choose`, and return those of its limits whose unit is known before solving."""
    choose = fields.choose
    if choose is None:
        return {}
    _check_axes_and_goal(choose, axes, errors)

    measures = measures_of(instance.problem)
    figure_names = _figure_names(instance.problem)
    units = _units(instance, axes)
    thresholds: Thresholds = {}
    for key, name, place in _names_in(choose):
        # The unit of `figure`, `gain` and the like is known only once a case is solved.
        if name in figure_names and name not in units:
            continue

        metric, _ = split_item(name, measures)
        is_term = len(place) == 3 and key in GOAL_KEYS
        is_sum = name in sum_names(fields, instance.problem)
        if (is_sum and is_term) or (measures and metric not in units and not is_sum):
            message = f"{quote(name)} is not a metric or a numeric axis"
            fix = suggest_metric(instance.problem, name, [*figure_names, *units])
            errors.add("case-unknown", place, message, fix)
        elif is_term or key in ("at_most", "at_least"):
            with errors.catching():
                number = read_number(errors.document, fields, key, name, units.get(metric, "1"))
                if not is_term:
                    thresholds[key, name] = number
    return thresholds


def sum_names(fields: Fields, problem: str) -> tuple[str, ...]:
    """Return the names that stand for the goal, if that is a weighted sum."""
    if fields.choose is None or not fields.choose.weights:
        return ()
    is_taken = PRICE in fields.axes or PRICE in measures_of(problem)
    return (WEIGHTED_SUM,) if fields.choose.maximise or is_taken else (WEIGHTED_SUM, PRICE)


def read_number(document: Document, fields: Fields, key: str, name: str, unit: Unit) -> float:
    """Return the limit or the weight at `choose.KEY.NAME` in base units; raises `InputError`."""
    parse = weight if key in GOAL_KEYS else threshold
    try:
        return parse(getattr(fields.choose, key)[name], unit)
    except PydanticCustomError as error:
        place = ("choose", key, name)
        raise document.error(error.type, place, error.message(), fix_of(error)) from None


def enforceable_limits(problem: str, thresholds: Thresholds) -> dict[str, float]:
    """Return, by metric, the limits that a field of the instance can pass to the solver."""
    limits = {}
    for name, measure in measures_of(problem).items():
        # This is the field that limits the metric, if any. It does so from one `side` only.
        field = measure.limit_field
        if field and (field.side, name) in thresholds:
            limits[name] = thresholds[field.side, name]
    return limits


def _check_axes_and_goal(choose: Choose, axes: Axes, errors: ErrorCollector) -> None:
    """Check that `worst_over`, which asks for the worst case, names axes; allow only one goal."""
    for name in choose.worst_over or ():
        if name not in axes:
            message = f"{quote(name)} is not an axis"
            fix = suggest(name, axes, "axes")
            errors.add("case-unknown", ("choose", "worst_over"), message, fix)
    if choose.minimise and choose.maximise:
        errors.add("one-of", ("choose", "maximise"), "`minimise` is given too", "Keep one.")


def _figure_names(problem: str) -> list[str]:
    """Return `figure`, `gain` and the like, and the names of the problem's own figures."""
    return [*NAMES, *get(problem).model.figure_names]


def _units(instance: Instance, axes: Axes) -> dict[str, Unit]:
    """Return the unit of each metric and numeric axis; that of a plain number is `"1"`."""
    units: dict[str, Unit] = {"gap": "1", "seconds": "s"}
    for name, labels in axes.items():
        # `magnitude` parses a label such as `16 GB` into (value, dimension), or returns `None`. The
        # dimension of a plain number is `None`.
        quantities = list(filter(None, map(magnitude, labels)))
        if quantities:
            units[name] = next((dimension for _, dimension in quantities if dimension), "1")
    for name, measure in measures_of(instance.problem).items():
        units[name] = measure.unit_in(instance)
    return units


def _names_in(choose: Choose) -> list[tuple[str, str, tuple[str, ...]]]:
    """Return the key, the name and the place in the file of each quantity that `choose` names."""
    names: list[tuple[str, str, tuple[str, ...]]] = []
    for key, value in choose.model_dump(exclude_none=True, exclude={"worst_over"}).items():
        if isinstance(value, dict):  # As in `at_most: {duration: 30 d}`.
            names += [(key, name, ("choose", key, name)) for name in value]
        else:  # As in `minimise: cost`.
            names.append((key, value, ("choose", key)))
    return names
