"""ExFlow's table `Expert,Node`: expert e of layer l is l E + e, and its `Node` is a GPU."""

from pathlib import Path
from typing import Any

from planner.formats.expert_placement import maps
from planner.formats.expert_placement.engine_balance import state_balance
from planner.formats.format import Format, Target
from planner.formats.options import Options
from planner.loading.data_files.csv_table import read_csv
from planner.models.base.arrays import IntArray
from planner.models.base.errors import CapabilityError
from planner.models.expert_placement.costs.replicas import by_expert, expert_gpus
from planner.models.expert_placement.instance import ExpertPlacement
from planner.models.expert_placement.plan import into_slots

FORMAT = Format(
    name="exflow",
    summary="The GPU of each expert, in the output format of ExFlow's solver.",
    problems=maps.PROBLEMS,
    suffixes=(".csv",),
    write=f"{__name__}:write",
    target=Target(program="ExFlow"),
)


def write(result: Any, instance: ExpertPlacement, path: Path, options: Options) -> list[Path]:
    """Write the table; raises `CapabilityError` for a plan with copies."""
    view = instance.view
    placed = maps.placement_of(result, view, filled=False)
    if by_expert(placed, view.experts).max() > 1:
        raise CapabilityError("ExFlow does not support replicas; plan without redundant experts")
    lines = [f"{at},{gpu}\n" for at, gpu in enumerate(expert_gpus(placed, view.experts).flat)]

    def read(draft: Path) -> IntArray:
        gpus = read_csv(draft.read_bytes(), path.name)[0]["Node"]
        return into_slots(view, gpus.reshape(view.layers, -1)).reshape(view.layers, -1)

    written = maps.save(result, view, path, "".join(["Expert,Node\n", *lines]), read)
    state_balance(view, result.plan, "In ExFlow", "even")
    return written
