"""The flags of Megatron-LM that give a transformer the layout of a plan."""

import logging
from pathlib import Path
from typing import TYPE_CHECKING

from planner.formats.format import Format
from planner.formats.operator_sharding import script
from planner.formats.options import Options
from planner.models.base.errors import CapabilityError

if TYPE_CHECKING:
    from planner.models.operator_sharding.input.fields import Training
    from planner.models.operator_sharding.instance import OperatorSharding
    from planner.models.operator_sharding.megatron import Settings
    from planner.results.result import Result

FORMAT = Format(
    name="megatron-layout",
    summary="Flags of Megatron-LM for tensor, sequence and data parallelism, one per line.",
    problems=("operator_sharding",),
    suffixes=(".txt",),
    write="planner.formats.operator_sharding.megatron:write",
)

log = logging.getLogger(__name__)


def write(
    result: "Result", instance: "OperatorSharding", path: Path, options: Options
) -> list[Path]:
    """Write the flags of layout, batch and precision; those of the model stay the user's.

    Raises `CapabilityError` for a plan that Megatron-LM cannot run within the memory limit.
    """
    from planner.models.operator_sharding import megatron
    from planner.models.operator_sharding.warnings import megatron_overflow

    sharding = script.sharding_of(result, instance)
    settings = megatron.settings_of(instance, sharding)
    if settings is None:
        why = script.obstacle(megatron.closest_variant(sharding), instance, sharding)
        assert why is not None
        raise script.refusal("Megatron-LM", why, "megatron_sequence")
    needed = megatron.peak_memory(sharding, settings)
    if needed > instance.view.capacity:
        raise CapabilityError(megatron_overflow(instance.view, needed).message)
    model = instance.model
    assert model.batch is not None
    flags = [
        f"--tensor-model-parallel-size {settings.tensor}",
        "--pipeline-model-parallel-size 1",
        f"--seq-length {model.sequence}",
        f"--micro-batch-size {model.batch // settings.data}",
        f"--global-batch-size {model.batch}",
    ]
    if settings.sequence_parallel:
        flags.append("--sequence-parallel")
    if settings.weight_bytes == 2:
        flags.append("--bf16")
    if instance.training is not None:
        flags += _training_flags(instance.training, settings)
    _warn_of_precision(instance, settings)
    return script.write_script(path, [*flags, ""])


def _training_flags(training: "Training", settings: "Settings") -> list[str]:
    flags = []
    if settings.gradient_bytes == 2:
        # With `--bf16` alone, gradients are held and reduced in float32.
        flags.append("--grad-reduce-in-bf16")
    if settings.distributed_optimizer:
        flags.append("--use-distributed-optimizer")
    if training.hidden:
        flags.append("--overlap-grad-reduce")
    if training.hidden and settings.distributed_optimizer:
        flags.append("--overlap-param-gather")
    if training.recompute == "layer":
        flags += ["--recompute-granularity full", "--recompute-method uniform"]
        flags.append("--recompute-num-layers 1")
    return flags


def _warn_of_precision(instance: "OperatorSharding", settings: "Settings") -> None:
    """Say where the flags use other number formats than the plan, or than Megatron-LM's usual."""
    view = instance.view
    narrowest = min(each.width for each in view.tensors.values())
    if narrowest < settings.weight_bytes:
        log.warning(
            "The plan has %g-byte tensors, but these flags run with %d bytes, which takes more "
            "time and memory. Add your own quantisation flags.",
            narrowest,
            settings.weight_bytes,
        )
    if view.training is None:
        return
    if any(view.sent_width(x, "gradient") < settings.gradient_bytes for x in view.parameters):
        log.warning(
            "Megatron-LM sends %d-byte gradients, more than the step time counts. Solve again "
            "with that `training.gradient_bytes` and `training.reduce_at_gradient_bytes: true`.",
            settings.gradient_bytes,
        )
    if settings.gradient_bytes == 2:
        log.warning(
            "The plan has 2-byte gradients, hence --grad-reduce-in-bf16. For Megatron-LM's usual "
            "float32 gradients, solve with `training.gradient_bytes: 4`."
        )
