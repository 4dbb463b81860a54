"""Chooses the plots that suit the axes and the question of a study.

    the study has                     it gets
    the field `choose`                the trade-off between its goal and a limit
    `show.pareto`                     the Pareto front
    a numeric axis                    lines over that axis
    the field `baseline`              the differences from that case
    several axes beside the method    a heat map
    no numeric axis                   a row per design, or with failures a ranking of all cases

The last four show one metric. By default that is the *figure*, by which practitioners compare
plans. A plotting function returns `None` if its plot would be empty or unreadable.
"""

from planner.pictures.picture import Picture
from planner.pictures.style import styled
from planner.studies.definition.fields import Show
from planner.studies.presentation.answer import Answer
from planner.studies.presentation.decision import Decision
from planner.studies.presentation.gpu_losses import default_metric
from planner.studies.presentation.plots.bars import difference, ranking
from planner.studies.presentation.plots.designs import designs
from planner.studies.presentation.plots.heat_map import heat_map
from planner.studies.presentation.plots.lines import lines
from planner.studies.presentation.plots.metric import PlottedMetric
from planner.studies.presentation.plots.pareto import pareto
from planner.studies.presentation.plots.trade_off import trade_off
from planner.studies.presentation.table import CaseTable


def pictures(answer: Answer) -> tuple[Picture, ...]:
    """Return the plots that suit a study; those of a second objective are named as in `lines-2`."""
    table = answer.table
    if not table.objectives:
        return ()
    show = table.study.fields.show
    metrics = _plotted_metrics(answer)

    plots: list[Picture | None] = []
    with styled():
        if answer.decision:
            plots.append(trade_off(answer.decision))
        asks_only_for_decision = show == Show() and not table.study.fields.baseline
        has_own_goal = answer.decision and not answer.decision.has_default_goal
        if answer.decision and has_own_goal and asks_only_for_decision:
            plots.append(_goal_by_design(answer.decision))
            if any(plots):
                metrics = []

        if show.pareto:
            plots.append(pareto(table, *show.pareto, show.by))
        for number, metric in enumerate(metrics, start=1):
            for picture in filter(None, _plots_of(metric)):
                if number > 1:
                    picture.name += f"-{number}"
                plots.append(picture)
    return tuple(filter(None, plots))


def beside_tables(answer: Answer) -> list[Picture]:
    """Return the plots, without what the tables or a plot of lines already say."""
    by_name = {picture.name: picture for picture in pictures(answer)}
    for picture in by_name.values():
        picture.table = ()
    if "lines" in by_name:
        by_name.pop("heat-map", None)
    return list(by_name.values())


def _plotted_metrics(answer: Answer) -> list[PlottedMetric]:
    """Return the metric that the study asks for if it has values, or else each objective."""
    table = answer.table
    show = table.study.fields.show
    name = None
    if answer.shown_metric:
        name = answer.shown_metric
    elif show.pareto:
        _, name = show.pareto
    elif len(table.objectives) == 1:
        name = default_metric(table)
    if name and (metric := PlottedMetric.of(table, name)).has_values:
        return [metric]

    objectives = [PlottedMetric.with_objective(table, each.name) for each in table.objectives]
    return [objective for objective in objectives if objective.has_values]


def _compares_designs(table: CaseTable) -> bool:
    """Return whether no axis, apart from the seeds, is numeric or lists failures."""
    axes = [axis for axis in table.axes if axis not in table.seed_axes]
    return not any(table.is_numeric(axis) or table.lists_failures(axis) for axis in axes)


def _goal_by_design(decision: Decision) -> Picture | None:
    """Return the bars of a decision's goal, if each choice is a design."""
    table = decision.cases
    metric = PlottedMetric.of(table, decision.goal.name)
    if not _compares_designs(table) or decision.choices.adverse_axes or not metric.has_values:
        return None

    # A bar that averages the instance's seeds stands for several choices.
    verdicts = {}
    if not set(decision.axes) & set(table.seed_axes):
        words = decision.verdicts()
        verdicts = {
            case: words[case] for case in decision.choices.members if words[case] != "meets"
        }
    return designs(metric, verdicts)


def _plots_of(metric: PlottedMetric) -> list[Picture | None]:
    table = metric.table
    show = table.study.fields.show

    row_axes = [axis for axis in table.axes if axis == show.rows]
    column_axes = [axis for axis in table.axes if axis == show.columns]
    other_axes = [axis for axis in table.axes if axis not in (show.rows, show.columns)]
    other_axes = [axis for axis in other_axes if axis not in table.seed_axes]
    other_axes.sort(key=lambda axis: len(table.study.axes[axis]), reverse=True)
    axes = [*row_axes, *other_axes, *column_axes]
    numeric_axes = [axis for axis in axes if None not in table.axis_series(axis).values]

    plots = []
    if numeric_axes:
        x_axis = numeric_axes[0]
        plots.append(lines(metric, x_axis, [axis for axis in axes if axis != x_axis]))
    if table.study.fields.baseline:
        plots.append(difference(metric))
    if len(set(axes) - {"method"}) > 1:
        # Of three or more axes, the longest gets the top to itself, unless the user has a layout.
        top_axis = axes[-1]
        if len(axes) > 2 and not (show.rows or show.columns):
            top_axis = axes[0]
        plots.append(heat_map(metric, [axis for axis in axes if axis != top_axis], top_axis))

    # The ranking is also the fallback if nothing else could be drawn.
    has_other_plot = any(plots) or show.pareto
    if not numeric_axes or not has_other_plot:
        by_design = designs(metric, verdicts={}) if _compares_designs(table) else None
        plots.append(by_design or ranking(metric))
    return plots
