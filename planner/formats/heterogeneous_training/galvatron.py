"""The strategy file of Galvatron: one value per layer, joined by commas."""

# For example, four layers in two stages, of which the first recomputes:
#
#     {"pp_deg": 2, "tp_sizes_enc": "4,4,4,4", "checkpoint": "1,1,0,0", "pp_division": "2,2", ...}

import logging
from pathlib import Path
from typing import TYPE_CHECKING

from planner.formats.format import Format, Target
from planner.formats.frameworks.launch.ranks import (
    OPTIONS,
    PROBLEMS,
    Launch,
    save,
)
from planner.formats.json_text import json_text
from planner.formats.options import Options

if TYPE_CHECKING:
    from planner.models.heterogeneous_training import Instance
    from planner.results.result import Result

FORMAT = Format(
    name="galvatron",
    summary="Galvatron's per-layer strategy as JSON; recomputation may differ by stage.",
    problems=PROBLEMS,
    suffixes=(".json",),
    write="planner.formats.heterogeneous_training.galvatron:write",
    options=OPTIONS,
    target=Target(program="Galvatron"),
)

log = logging.getLogger(__name__)


def write(result: "Result", instance: "Instance", path: Path, options: Options) -> list[Path]:
    """Write the strategy; raises `CapabilityError` for a plan that Galvatron cannot run."""
    launch = Launch(result, instance, "The export for Galvatron")
    launch.allow_only(
        "recompute_per_stage", "multi_cluster_stage", obstacles=launch.byte_obstacles()
    )
    launch.check_networks()
    plan = launch.plan
    layers = launch.layers_per_chunk(options)
    tensor = launch.first_stage.tensor

    same_in_all_layers = {
        "tp_sizes_enc": tensor,
        "tp_consecutive_flags": 1,
        "cp_sizes_enc": 1,
        "dp_types_enc": 0,
        "use_sp": 0,
    }
    checkpoint_flags: list[int] = []
    for stage, count in zip(plan.stages, layers, strict=True):
        flag = 1 if stage.recompute == "full" else 0
        checkpoint_flags += [flag] * count

    strategy = {
        "pp_deg": launch.stage_count,
        **{name: _joined([value] * sum(layers)) for name, value in same_in_all_layers.items()},
        "checkpoint": _joined(checkpoint_flags),
        "global_bsz": launch.batch,
        "chunks": launch.costs.batches,
        "pp_division": _joined(layers),
        "pipeline_type": "pipedream_flush",
        "default_dp_type": "ddp" if plan.effective_sharding == "none" else "zero2",
        "vtp": tensor,
        "vsp": 0,
        "vcp": 1,
    }
    written = save(path, json_text(strategy) + "\n")

    layout = launch.layout()
    log.warning(
        "A Galvatron strategy does not include model or precision. The plan assumes bf16, %g-byte "
        "gradients%s, and %s sequence parallelism.",
        layout.recipe.gradient_bytes,
        f", {launch.sequence} tokens" if launch.sequence else "",
        "has" if layout.recipe.sequence_parallel else "has no",
    )
    for note in launch.run.notes():
        log.warning("%s", note)
    return written


def _joined(values: list[int]) -> str:
    return ",".join(map(str, values))
