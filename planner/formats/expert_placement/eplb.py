"""The three maps that EPLB's `rebalance_experts` returns."""

import json
from pathlib import Path
from typing import Any

import numpy as np

from planner.formats.expert_placement import maps
from planner.formats.expert_placement.engine_balance import state_balance
from planner.formats.format import Format
from planner.formats.options import Options
from planner.models.expert_placement.costs.replicas import by_expert
from planner.models.expert_placement.instance import ExpertPlacement

FORMAT = Format(
    name="eplb",
    summary="The placement as the EPLB arrays `phy2log`, `log2phy` and `logcnt`, in JSON.",
    problems=maps.PROBLEMS,
    suffixes=(".json",),
    write=f"{__name__}:write",
)


def write(result: Any, instance: ExpertPlacement, path: Path, options: Options) -> list[Path]:
    """Write the maps; the slots of an expert rise, and -1 pads them."""
    view = instance.view
    rows = maps.placement_of(result, view).reshape(view.layers, -1)
    copies = by_expert(rows, view.experts)
    slots = np.full((*copies.shape, copies.max()), -1)
    slots[np.arange(copies.max()) < copies[:, :, None]] = rows.argsort(kind="stable").ravel()
    values = {"phy2log": rows.tolist(), "log2phy": slots.tolist(), "logcnt": copies.tolist()}
    written = maps.save(result, view, path, json.dumps(values) + "\n", maps.from_json)
    state_balance(view, result.plan, "If the engine splits tokens evenly among replicas", "even")
    return written
