"""Utilisation against bandwidth as a table, for the plan and each published method."""

# An example, with the numbers shortened:
#
#     gbit_s,plan,dp,diloco,streaming,overlap,fp4,co2
#     0.1000,0.1063,0.0009,0.0274,0.0275,0.0278,0.1073,0.0281
#     0.1207,0.1269,0.0011,0.0328,0.0330,0.0335,0.1283,0.0339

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
    from planner.models.wan_training.ring import with_uniform_link
    from planner.models.wan_training.utilisation import curve_of, grid

    if not isinstance(result.plan, SchedulePlan):
        raise CapabilityError("the result holds no plan, so there is nothing to export")

    # The curves vary the bandwidth, so of `link.between` only the number of sites matters.
    if instance.link.between:
        instance = with_uniform_link(instance, instance.search.highest)

    plans = [result.plan]
    for method in METHODS:
        first_variant = family(instance, method)[0]
        plans.append(plan_of(first_variant, instance.model.layers))

    bandwidths = grid(instance.search)
    columns = [bandwidths / GBIT, *(curve_of(instance, plan)(bandwidths) for plan in plans)]
    rows = zip(*(column.tolist() for column in columns), strict=True)
    return write_csv(path, ("gbit_s", "plan", *METHODS), rows)
