"""The fields of a study file, which describes a parameter sweep over an instance.

An *axis* is a parameter with its values. A *variant* is the instance with one value of each axis,
and a *case* is a variant with a method and a seed. The docstrings below are the user's reference.
"""

from typing import Annotated, Any, Literal

from pydantic import BeforeValidator, Field

from planner.api.limits import read_seconds
from planner.models.base.errors import InputError
from planner.models.base.field_errors import field_error
from planner.models.base.record import Count, Index, Record, Share, Text
from planner.studies.definition.figures import WEIGHTED_SUM


def _seconds(value: object) -> float:
    """Parse a time with an optional unit, and report a failure as an error of the field."""
    try:
        return read_seconds(str(value))
    except InputError as error:
        (found,) = error.findings
        raise field_error(found.code, found.message, found.fix) from None


def _listed(value: object) -> object:
    """Accept a single entry in place of a list."""
    return [value] if isinstance(value, str | dict) else value


Seconds = Annotated[float, Field(gt=0), BeforeValidator(_seconds)]
PartialCases = Annotated[tuple[dict[str, Any], ...], BeforeValidator(_listed)]
Weights = Annotated[dict[str, Any], Field(min_length=1)]


class Limits(Record):
    """Limits for each case and for the whole study."""

    time: Seconds = 600.0
    """Time limit of each case, in seconds or with a unit. The default is only a safeguard: `auto`
    then searches as it does without a limit."""
    gap: Share = 1e-6
    """Relative gap at which a case is finished."""
    threads: Annotated[Count, Field(le=1024)] = 1
    """Solver threads per case."""
    cases: Count = 100_000
    """Maximum number of cases, counted before `skip` and `only`."""
    total_time: Seconds | None = None
    """Time limit of a whole run; the next run resumes from there."""


class Show(Record):
    """The default view of the table, the plot and the report."""

    rows: Text | None = None
    """Axis for the rows of the pivot table."""
    columns: Text | None = None
    """Axis for its columns."""
    value: Text | None = None
    """Metric to compare, or `baseline` or `gain`. By default `figure`, the problem's main metric,
    such as bus bandwidth."""
    pareto: tuple[Text, Text] | None = None
    """Two metrics or numeric axes; only the cases on their Pareto front are shown."""
    by: Text | None = None
    """Axis to group by: each value gets its own Pareto front, or its own best case."""


class Choose(Record):
    """The decision: the best case that meets some limits. Names are metrics or numeric axes."""

    minimise: Text | Weights | None = None
    """What to minimise, such as `cost`; without this or `maximise`, the objective decides. Weights
    by name, such as `{cables: 1950, alpha_beta_time: 40 per ms}`, give the metric `weighted_sum`.
    It is called `price` if it is minimised and no plan changes it."""
    maximise: Text | Weights | None = None
    """What to maximise instead."""
    at_most: dict[str, Any] = Field(default={})
    """Upper limits with their units, such as `{duration: 30 d}`."""
    at_least: dict[str, Any] = Field(default={})
    """Lower limits with their units."""
    near_best: dict[str, Share] = Field(default={})
    """Limits relative to the best value of any case, such as `{cost: 5 %}`."""
    worst_over: Annotated[tuple[Text, ...], BeforeValidator(_listed)] | None = None
    """Axes outside your control: each choice is judged by its worst values over them. By default
    the scenarios of failures, losses and delays."""

    @property
    def goal_key(self) -> Literal["minimise", "maximise"]:
        """The field that holds the goal."""
        return "maximise" if self.maximise else "minimise"

    @property
    def weights(self) -> dict[str, Any]:
        """The weights of the goal as they are written, by name; empty unless it is a sum."""
        goal = self.maximise or self.minimise
        return goal if isinstance(goal, dict) else {}

    @property
    def goal(self) -> str:
        """What to optimise, for `StudyRun.series`: `max:NAME`, `min:NAME` or `objective`."""
        name = WEIGHTED_SUM if self.weights else self.maximise or self.minimise
        if name is None:
            return "objective"
        return f"max:{name}" if self.maximise else f"min:{name}"


class Fields(Record):
    """A parameter sweep: every combination of the axis values is solved by every method."""

    study: Literal[1]
    """Version of this format."""
    name: Text | None = None
    """The question that the study answers; the file name if omitted."""
    description: Text | None = None
    """Free-text description."""
    instance: Annotated[tuple[Text | dict[str, Any], ...], BeforeValidator(_listed)] = Field(
        min_length=1
    )
    """Path of an instance or a result, relative to this file, or an inline instance. A list of
    instances of one problem becomes the axis `instance`."""
    axes: dict[str, Any] = Field(default={}, max_length=50)
    """The parameters to vary. Each is a path as in `--set` with a list or range of values; or a
    name with `label: {path: value}` entries; or a name with `{scenario: NAME, ...}`."""
    methods: Annotated[tuple[Text, ...], BeforeValidator(_listed)] = Field(("auto",), min_length=1)
    """Methods to run on each variant; they form the axis `method`."""
    options: dict[str, Any] = Field(default={})
    """Method options; each is passed to the methods that accept it."""
    seeds: Count | Annotated[tuple[Index, ...], Field(min_length=1)] = 1
    """Number of seeds, starting at 0, or a list of seeds; only for randomised methods."""
    skip: PartialCases = ()
    """Cases to leave out, each given by the values of some axes."""
    only: PartialCases = ()
    """If given, only cases that match one of these are kept."""
    baseline: dict[str, Any] | None = None
    """The reference case for differences. An axis that is not listed keeps the value of the case
    being compared."""
    limits: Limits = Limits()
    """Limits per case and for the whole study."""
    choose: Choose | None = None
    """The decision to make among the cases. Changing it solves cases again only if it changes a
    limit that is passed to the solver."""
    show: Show = Show()
    """The default view."""
    store: Annotated[str, Field(pattern=r"^[^/\\\x00]+\.db$")] | None = None
    """Name of the `.db` file of the results, beside this file; by default `NAME.results.db`."""
    keep: Literal["results", "figures"] = "results"
    """What is stored of each case. `figures` stores only metrics, and keeps a plan and certificate
    only if other cases start from them."""
