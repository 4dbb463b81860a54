"""OmniPlacement's pattern: 0 and 1 in an int32 array [devices, MoE layers, experts]."""

# For one layer in which device 0 holds the experts 0 and 1, and device 1 the experts 0 and 2:
#
#     [[[1, 1, 0]],
#      [[1, 0, 1]]]

import io
from pathlib import Path
from typing import Any

import numpy as np

from planner.formats.expert_placement import maps
from planner.formats.expert_placement.engine_balance import state_balance
from planner.formats.format import Format, Target
from planner.formats.options import Options
from planner.models.expert_placement.instance import ExpertPlacement
from planner.models.expert_placement.view import holdings

FORMAT = Format(
    name="omniplacement",
    summary="The placement as an OmniPlacement pattern (.npy).",
    problems=maps.PROBLEMS,
    suffixes=(".npy",),
    write=f"{__name__}:write",
    target=Target(program="OmniPlacement"),
)


def write(result: Any, instance: ExpertPlacement, path: Path, options: Options) -> list[Path]:
    """Write the pattern; raises `CapabilityError`."""
    view = instance.view
    placed = maps.placement_of(result, view, filled=False, distinct=True)
    holds = holdings(placed, view.experts)  # [layers, GPUs, experts]
    maps.need_whole_model(view)

    file = io.BytesIO()
    np.save(file, np.ascontiguousarray(holds.swapaxes(0, 1), dtype=np.int32))
    written = maps.save(
        result, view, path, file.getvalue(), lambda draft: maps.from_pattern(draft, view.slots)
    )
    state_balance(view, result.plan, "If the engine splits tokens evenly among replicas", "even")
    return written
