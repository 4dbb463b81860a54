"""vLLM's initial expert placement, the `.npz` file of `EPLBConfig.initial_placement`."""

# The archive's arrays, for two MoE layers with three experts in four slots:
#
#     phys2log     [[0, 1, 2, 0], [2, 1, 0, 1]]   the expert in each slot
#     layer_ids    [3, 4]                         the decoder layer of each row
#     world_size   2                              the number of GPUs
#
# The JSON list is `phys2log` alone.

import io
import json
import logging
import shlex
from pathlib import Path
from typing import Any

import numpy as np

from planner.formats.expert_placement import maps
from planner.formats.expert_placement.engine_balance import state_balance
from planner.formats.format import Format, Target
from planner.formats.json_text import json_text
from planner.formats.options import Options
from planner.models.base.errors import CapabilityError
from planner.models.expert_placement.input.engine_support import VLLM, family_of
from planner.models.expert_placement.instance import ExpertPlacement
from planner.models.expert_placement.reporting.engine_advice import plug_in_advice

MODELS = (
    f"{VLLM} loads a placement only for DeepSeek-V4.1 on AMD gfx950 GPUs, with "
    "`VLLM_ROCM_USE_AITER=1` and `--moe-backend aiter_mega_moe --all2all-backend mori`"
)
FORMAT = Format(
    name="vllm",
    summary="vLLM's `initial_placement` as `.npz`; `.json` is a plain list that it does not read.",
    problems=maps.PROBLEMS,
    suffixes=(".json", ".npz"),
    write=f"{__name__}:write",
    check=f"{__name__}:check",
    options=maps.DENSE,
    target=Target(
        program="vLLM",
        loaded_in=(VLLM,),
        test="test_expert_engines.py::test_vllm_loads_the_placement",
        note=(
            f"{MODELS}. Its parser of the file ran; that model's weight loader was only read. For "
            "the plug-in, the loaders of other models ran on a CPU, but those of DeepSeek-V3.2 "
            "and V4, GLM-5 and Kimi K3 were only read."
        ),
    ),
)

log = logging.getLogger(__name__)


def check(result: Any, instance: ExpertPlacement) -> None:
    """Raise `CapabilityError` for a plan that vLLM would not load."""
    view = instance.view
    maps.placement_of(result, view)
    maps.need_whole_model(view)

    # No known family includes the one model, named in `MODELS`, whose placement vLLM loads.
    if family_of(view.model.name):
        raise CapabilityError(
            f"{VLLM} does not load {view.model.name} in a given placement, and would stop at "
            f"start-up. {plug_in_advice(view)}"
        )


def write(result: Any, instance: ExpertPlacement, path: Path, options: Options) -> list[Path]:
    """Write the archive, or under another suffix the list; raises `CapabilityError`."""
    view = instance.view
    rows = maps.placement_of(result, view).reshape(view.layers, -1)
    maps.need_whole_model(view)
    is_archive = path.suffix.lower() == ".npz"
    if is_archive:
        check(result, instance)

    if family_of(view.model.name):
        log.warning("%s. %s.", MODELS, plug_in_advice(view))
    else:
        log.warning("%s. Other models need the plug-in (`PLANNER_REBALANCE=1`).", MODELS)

    if is_archive:
        layers, _ = maps.decoder_rows(view, options)
        archive = io.BytesIO()
        np.savez_compressed(archive, phys2log=rows, layer_ids=layers, world_size=view.gpus)
        written = maps.save(result, view, path, archive.getvalue(), maps.from_npz)

        config = shlex.quote(json.dumps({"initial_placement": str(path), "rebalance": False}))
        flags = f"--data-parallel-size {view.gpus} --enable-expert-parallel --enable-eplb"
        log.warning("This plan is for %s --eplb-config %s", flags, config)
    else:
        written = maps.save(result, view, path, json_text(rows.tolist()) + "\n", maps.from_json)
        log.warning("vLLM does not read this JSON list, only an archive that ends in `.npz`.")
    state_balance(view, result.plan, "In vLLM", "even")
    return written
