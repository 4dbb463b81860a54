"""Utilisation against bandwidth as a table, for the plan and each published method."""

from pathlib import Path
from typing import TYPE_CHECKING

from planner.formats.csv_file import write_csv
from planner.formats.format import Format
from planner.formats.options import Options
from planner.models.base.errors import CapabilityError

if TYPE_CHECKING:
    from planner.models.wan_training.instance import WanTraining
    from planner.results.result import Result

FORMAT = Format(
    name="utilisation-csv",
    summary="Compute utilisation of the plan and of each published method at each bandwidth.",
    problems=("wan_training",),
    suffixes=(".csv",),
    write="planner.formats.wan_training.utilisation_csv:write",
)

METHODS = ("dp", "diloco", "streaming", "overlap", "fp4", "co2")
"""The columns beside the plan, each with the first variant of the choices."""


def write(result: "Result", instance: "WanTraining", path: Path, options: Options) -> list[Path]:
    """Write one line per point of `search`: the bandwidth in Gbit/s, then shares of one.

    Raises `CapabilityError` for a result without a plan.
    """
    from planner.models.wan_training.metrics import GBIT
    from planner.models.wan_training.plan import SchedulePlan, family, plan_of
    from planner.models.wan_training.ring import evenly
    from planner.models.wan_training.utilisation import curve_of, grid

    if not isinstance(result.plan, SchedulePlan):
        raise CapabilityError("the result holds no plan, so there is nothing to export")
    if instance.link.between:
        instance = evenly(instance, instance.search.highest)  # only the number of sites counts
    points, layers = grid(instance.search), instance.model.layers
    plans = [result.plan, *(plan_of(family(instance, name)[0], layers) for name in METHODS)]
    columns = [points / GBIT, *(curve_of(instance, plan)(points) for plan in plans)]
    rows = zip(*(column.tolist() for column in columns), strict=True)
    return write_csv(path, ("gbit_s", "plan", *METHODS), rows)
