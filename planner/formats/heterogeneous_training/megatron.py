"""Arguments of Megatron-LM, with the layers of each stage as a layout string."""

from pathlib import Path
from typing import TYPE_CHECKING

from planner.formats.format import Format
from planner.formats.heterogeneous_training.launch import (
    OPTIONS,
    PROBLEMS,
    Launch,
    save,
)
from planner.formats.launch.megatron import arguments
from planner.formats.options import Options

if TYPE_CHECKING:
    from planner.models.heterogeneous_training import Instance
    from planner.results.result import Result

FORMAT = Format(
    name="megatron",
    summary="Arguments of Megatron-LM: degrees, batch, recomputation and the layout of layers.",
    problems=PROBLEMS,
    suffixes=(".txt",),
    write="planner.formats.heterogeneous_training.megatron:write",
    options=OPTIONS,
)


def write(result: "Result", instance: "Instance", path: Path, options: Options) -> list[Path]:
    """Write one line; raises `CapabilityError` for a plan that stock Megatron-LM cannot run."""
    launch = Launch(result, instance, "Megatron-LM")
    launch.allow_only("selective", "interleave", "mixed")
    layers = launch.layers(options)
    settings = launch.megatron_settings(sum(layers))
    if launch.stages > 1:
        settings["pipeline_model_parallel_layout"] = "E" + "|".join(f"t*{x}" for x in layers) + ",L"
    return save(path, arguments(settings))
