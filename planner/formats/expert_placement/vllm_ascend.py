"""vLLM-Ascend's `expert_map_path` (0.23.0), or the snapshot that replaces it in 0.35.0rc1."""

# The map, for one layer with three experts in four slots:
#
#     {"moe_layer_count": 1, "layer_list": [
#       {"layer_id": 0, "device_count": 2, "device_list": [
#         {"device_id": 0, "device_expert": [0, 1]},
#         {"device_id": 1, "device_expert": [2, 0]}]}]}

import logging
from pathlib import Path
from typing import Any

from planner.formats.expert_placement import maps
from planner.formats.expert_placement.engine_balance import state_balance
from planner.formats.format import Format, Target
from planner.formats.json_text import json_text
from planner.formats.options import Options
from planner.models.expert_placement.instance import ExpertPlacement
from planner.models.expert_placement.view import View

FORMAT = Format(
    name="vllm-ascend",
    summary="The expert map for vLLM-Ascend's `expert_map_path`.",
    problems=maps.PROBLEMS,
    suffixes=(".json",),
    write=f"{__name__}:write",
    options={"snapshot": "`true` writes the file for `expert_placement_path` of version 0.35.0rc1"},
    target=Target(
        program="vLLM-Ascend",
        loaded_in=("vLLM-Ascend 0.23.0",),
        test="test_expert_engines.py::test_vllm_ascend_has_the_stated_balance",
        note="Its loader gives the predicted balance, with vLLM and the NPU mocked.",
    ),
)

log = logging.getLogger(__name__)


def write(result: Any, instance: ExpertPlacement, path: Path, options: Options) -> list[Path]:
    """Write the map; raises `CapabilityError`."""
    view = instance.view
    placed = maps.placement_of(result, view, distinct=True)
    maps.need_whole_model(view)
    if options.flag("snapshot"):
        return _write_snapshot(result, view, path)

    layers = []
    for layer, experts_by_gpu in enumerate(placed.tolist()):
        devices = [
            {"device_id": gpu, "device_expert": experts}
            for gpu, experts in enumerate(experts_by_gpu)
        ]
        layers.append({"layer_id": layer, "device_count": view.gpus, "device_list": devices})
    text = json_text({"moe_layer_count": view.layers, "layer_list": layers}) + "\n"
    written = maps.save(result, view, path, text, maps.from_json)

    log.warning(
        "vLLM-Ascend reads `expert_map_path` only with Model Runner V1 and expert parallelism "
        "over %d devices. For 0.35.0rc1, export with the option `snapshot=true`.",
        view.gpus,
    )
    degree = instance.topology.tensor_parallel
    where = f"In vLLM-Ascend 0.23.0 with TP {degree} (`topology.tensor_parallel`)"
    state_balance(view, result.plan, where, "by_rank")
    return written


def _write_snapshot(result: Any, view: View, path: Path) -> list[Path]:
    """Write the newer format, whose runner rotates through the replicas token by token."""
    redundant = view.slots_per_layer - view.experts
    target = {
        "num_logical_experts": view.experts,
        "num_redundant_experts": redundant,
        "physical_to_logical_map": result.plan.experts.tolist(),
    }
    text = json_text({"version": 1, "ep_size": view.gpus, "target": target}) + "\n"
    written = maps.save(result, view, path, text, maps.from_json)

    log.warning(
        "Serve with `--enable-expert-parallel --enable-eplb` on %d devices with %d redundant "
        "experts. In `additional_config.eplb_config`, set `mode: static` and "
        "`expert_placement_path`.",
        view.gpus,
        redundant,
    )
    if maps.omits_mtp_layers(view):
        log.warning(
            "The file has no `draft` placement. To speculate by MTP, set "
            "`draft_enable_eplb: false` in `--speculative-config`."
        )
    state_balance(view, result.plan, "In vLLM-Ascend 0.35.0rc1", "even")
    return written
