"""The three maps that EPLB's `rebalance_experts` returns."""

# For one layer with three experts in four slots:
#
#     {"phy2log": [[0, 1, 2, 0]],                 the expert in each slot
#      "log2phy": [[[0, 3], [1, -1], [2, -1]]],   the slots of each expert, padded with -1
#      "logcnt": [[2, 1, 1]]}                     the number of slots of each expert

import json
from pathlib import Path
from typing import Any

import numpy as np

from planner.formats.expert_placement import maps
from planner.formats.expert_placement.engine_balance import state_balance
from planner.formats.format import Format
from planner.formats.options import Options
from planner.models.expert_placement.costs.replicas import sum_by_expert
from planner.models.expert_placement.instance import ExpertPlacement

FORMAT = Format(
    name="eplb",
    summary="The placement as the EPLB arrays `phy2log`, `log2phy` and `logcnt`, in JSON.",
    problems=maps.PROBLEMS,
    suffixes=(".json",),
    write=f"{__name__}:write",
)


def write(result: Any, instance: ExpertPlacement, path: Path, options: Options) -> list[Path]:
    """Write the three maps, with the slots of each expert in ascending order."""
    view = instance.view
    phy2log = maps.placement_of(result, view).reshape(view.layers, -1)
    logcnt = sum_by_expert(phy2log, view.experts)

    # Sorting a layer's slots by their expert lists them in the order in which they fill `log2phy`.
    log2phy = np.full((*logcnt.shape, logcnt.max()), -1)
    is_replica = np.arange(logcnt.max()) < logcnt[:, :, None]
    log2phy[is_replica] = phy2log.argsort(kind="stable").ravel()

    values = {"phy2log": phy2log.tolist(), "log2phy": log2phy.tolist(), "logcnt": logcnt.tolist()}
    written = maps.save(result, view, path, json.dumps(values) + "\n", maps.from_json)
    state_balance(view, result.plan, "If the engine splits tokens evenly among replicas", "even")
    return written
