"""Writes the Megatron-LM flags that give a transformer the sharding of a plan, one per line."""

# For example:
#
#     --tensor-model-parallel-size 8
#     --pipeline-model-parallel-size 1
#     --sequence-parallel

import logging
from pathlib import Path
from typing import TYPE_CHECKING

from planner.formats.format import Format, Target
from planner.formats.frameworks.megatron.layout import arguments, megatron_settings
from planner.formats.operator_sharding import script
from planner.formats.options import Options
from planner.loading.output import write_file
from planner.models.base.errors import CapabilityError

if TYPE_CHECKING:
    from planner.models.costs.layout import Layout
    from planner.models.operator_sharding.instance import OperatorSharding
    from planner.results.result import Result

FORMAT = Format(
    name="megatron-layout",
    summary="Megatron-LM flags for tensor, sequence and data parallelism, one per line.",
    problems=("operator_sharding",),
    suffixes=(".txt",),
    write="planner.formats.operator_sharding.megatron:write",
    target=Target(
        program="Megatron-LM",
        test="test_megatron_buffers.py::test_weights_and_gradients_are_not_sharded",
        note=(
            "A test translates the flags into Megatron-Core settings and compares the buffer sizes."
        ),
    ),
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
    layout = megatron.settings_of(instance, sharding)
    if layout is None:
        obstacle = script.obstacle(megatron.closest_variant(sharding), instance, sharding)
        assert obstacle is not None
        raise script.refusal("Megatron-LM", obstacle, "megatron_sequence")

    # Megatron-LM does not shard gradients, so it may need more memory than the plan does.
    needed = megatron.peak_memory(sharding, layout)
    if needed > instance.view.capacity:
        raise CapabilityError(megatron_overflow(instance.view, needed).message)

    flags = megatron_settings(layout, sequence=instance.model.sequence, with_precision=True)
    _warn_of_precision(instance, layout)
    log.warning("These flags hold only layout, batch and precision. Add those of your model.")

    # Merging the flags into these keys puts the parallel degrees first in the file.
    first_keys = dict.fromkeys(("tensor_model_parallel_size", "pipeline_model_parallel_size"))
    lines = [arguments({name: value}) for name, value in (first_keys | flags).items()]
    return write_file(path, "".join(lines))


def _warn_of_precision(instance: "OperatorSharding", layout: "Layout") -> None:
    """Warn if the flags' number formats differ from the plan's, or from Megatron-LM's defaults."""
    view = instance.view
    narrowest = min(tensor.width for tensor in view.tensors.values())
    if narrowest < layout.recipe.parameter_bytes:
        log.warning(
            "The plan has %g-byte tensors, but these flags run with %d bytes, which takes more "
            "time and memory. Add your own quantisation flags.",
            narrowest,
            layout.recipe.parameter_bytes,
        )

    if view.training is None:
        return
    planned_widths = [view.sent_width(parameter, "gradient") for parameter in view.parameters]
    if any(width < layout.recipe.gradient_bytes for width in planned_widths):
        log.warning(
            "Megatron-LM sends %d-byte gradients, more than the step time counts. Solve again "
            "with that `training.gradient_bytes` and `training.reduce_at_gradient_bytes: true`.",
            layout.recipe.gradient_bytes,
        )
    if layout.recipe.gradient_bytes == 2:
        log.warning(
            "The plan has 2-byte gradients, hence --grad-reduce-in-bf16. For Megatron-LM's usual "
            "float32 gradients, solve with `training.gradient_bytes: 4`."
        )
