"""The list [MoE layers, slots] that vLLM's pull request 49572 proposes to load."""

import logging
from pathlib import Path
from typing import Any

from planner.formats.expert_placement import maps
from planner.formats.expert_placement.engine_balance import state_balance
from planner.formats.format import Format, Target
from planner.formats.json_text import json_text
from planner.formats.options import Options
from planner.models.expert_placement.instance import ExpertPlacement

FORMAT = Format(
    name="vllm",
    summary="A proposed expert map that vLLM 0.35.0 does not read; use the plug-in instead.",
    problems=maps.PROBLEMS,
    suffixes=(".json",),
    write=f"{__name__}:write",
    target=Target(program="vLLM", note="No release up to 0.35.0 reads this format."),
    is_deprecated=True,
)

log = logging.getLogger(__name__)


def write(result: Any, instance: ExpertPlacement, path: Path, options: Options) -> list[Path]:
    """Write the list; raises `CapabilityError`."""
    view = instance.view
    rows = maps.placement_of(result, view).reshape(view.layers, -1).tolist()
    maps.need_whole_model(view)
    log.warning("No release of vLLM up to 0.35.0 reads a placement; pull request 49572 would.")
    log.warning("Use the plug-in: install this package next to vLLM and set `PLANNER_REBALANCE=1`.")
    written = maps.save(result, view, path, json_text(rows) + "\n", maps.from_json)
    state_balance(view, result.plan, "In vLLM", "even")
    return written
