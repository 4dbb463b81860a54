"""The baseline of `Result.performance`, which is the only one that a picture may draw."""

from planner.models.base.performance import Practice
from planner.results import shown
from planner.results.result import Result


def baseline_of(result: Result) -> Practice | None:
    """Return the headline's baseline; an extended result or an infeasible plan has none."""
    return result.performance.baseline if result.performance else None


def both_values(result: Result) -> str:
    """Return a sentence with the figure of the plan and of its baseline, if there is a figure."""
    if result.performance is None:
        return ""
    figure = result.performance.figure
    baseline = result.performance.baseline
    label = f"predicted {figure.label}" if shown.ERROR in result.metrics else figure.label
    label = label[0].upper() + label[1:]
    if baseline is None:
        return f"{label}: {shown.figure_text(result.problem, figure, figure.value)}."
    planned = shown.figure_text(result.problem, figure, baseline.planned)
    usual = shown.figure_text(result.problem, figure, baseline.value)
    return f"{label}: {planned}, against {usual} with {baseline.description}."
