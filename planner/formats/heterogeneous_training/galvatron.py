"""The strategy file of Galvatron: one value per layer, joined by commas."""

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
    launch.allow_only("recompute", "mixed", obstacles=launch.byte_obstacles())
    launch.check_networks()
    plan, layers, tensor = launch.plan, launch.layers(options), launch.first.tensor
    alike = {
        "tp_sizes_enc": tensor,
        "tp_consecutive_flags": 1,
        "cp_sizes_enc": 1,
        "dp_types_enc": 0,
        "use_sp": 0,
    }
    strategy = {
        "pp_deg": launch.stages,
        **{name: ",".join([str(value)] * sum(layers)) for name, value in alike.items()},
        "checkpoint": ",".join(
            str(int(x.recompute == "full"))
            for x, count in zip(plan.stages, layers, strict=True)
            for _ in range(count)
        ),
        "global_bsz": launch.batch,
        "chunks": launch.costs.batches,
        "pp_division": ",".join(map(str, layers)),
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
    return written
