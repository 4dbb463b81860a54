"""Studies of expert placement in which failures remove GPUs.

Their figure may be the ratio of the highest load of a GPU to the mean. A lost GPU raises both, so
the ratio can stay the same while the busiest GPU gets slower.
"""

from planner.studies.definition.figures import FIGURE
from planner.studies.definition.labels import intact_cases
from planner.studies.presentation.table import CaseTable

MEAN_RISES = "Losing GPUs raises the mean load, so max/mean load hides how the peak changes."


def ratio_hides_losses(table: CaseTable) -> bool:
    """Return whether the figure is max/mean load, and some failure changes the number of GPUs."""
    if table.performances.figure_name != "max_to_mean":
        return False

    gpus = {}
    for entry in table:
        if performance := table.performances[entry.number]:
            conditions = {each.name: each.value for each in performance.conditions}
            gpus[entry.number] = conditions.get("gpus")
    return any(
        gpus[failed] != gpus[intact]
        for failed, intact in intact_cases(table.study).items()
        if failed in gpus and intact in gpus
    )


def default_metric(table: CaseTable) -> str:
    """Return the name of the metric that a study concludes on, unless the user names one."""
    # Along another axis, the objective may change trivially: it is a sum over the layers.
    varies_only_failures = all(map(table.lists_failures, table.axes))
    # The objective may include the price of moves. With held-out steps, the figure may be that of a
    # trial plan, whereas the objective is that of the saved plan.
    is_plain_peak = not {"moves", "evaluation_objective"} & set(table.metrics)
    if varies_only_failures and is_plain_peak and ratio_hides_losses(table):
        return "objective"
    return FIGURE
