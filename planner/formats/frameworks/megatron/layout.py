"""The arguments of Megatron-LM for a parallel layout.

    --micro-batch-size 1 --tensor-model-parallel-size 2 --sequence-parallel --bf16

They are first collected as *settings*, such as `{"micro_batch_size": 1, "bf16": True}`, which
callers may extend. `arguments` then writes the line.
"""

import shlex
import textwrap
from collections.abc import Iterable
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from planner.models.costs.layout import Layout


def serialises_gathers(layout: "Layout") -> bool:
    """Return whether `--overlap-param-gather` makes the stages gather one after another.

    Without interleaving, a stage starts its gather only when its first micro-batch arrives
    (`finish_param_sync`; `validate_args` turns `align_param_gather` off). Without the flag, all
    stages gather at once after the update.
    """
    return layout.pipeline > 1 and layout.interleave == 1


def megatron_settings(
    layout: "Layout",
    *,
    layers: int | None = None,
    sequence: int | None = None,
    is_untied: bool = False,
    with_precision: bool = False,
) -> dict[str, object]:
    """Return the settings by the names of Megatron's arguments; `True` is a flag.

    Parameters
    ----------
    layout
        Shards at most the optimizer state.
    layers, sequence
        Transformer layers and tokens of a sample; left to the user if not given.
    is_untied
        Whether embedding and output layer are known to be two matrices.
    with_precision
        Whether to write the number formats.
    """
    if layout.zero_stage > 1:
        raise ValueError(f"Megatron-LM's distributed optimizer does not shard {layout.sharding}")

    is_distributed = layout.sharding == "optimizer"
    overlaps_gather = layout.recipe.overlap_gradients and not serialises_gathers(layout)
    settings: dict[str, object] = {
        "num_layers": layers,
        "seq_length": sequence,
        "micro_batch_size": layout.micro_batch,
        "global_batch_size": layout.global_batch,
        "tensor_model_parallel_size": layout.tensor,
        "pipeline_model_parallel_size": layout.pipeline,
        "sequence_parallel": layout.recipe.sequence_parallel,
        "bf16": with_precision and layout.recipe.parameter_bytes == 2,
        # With `--bf16` alone, gradients are held and reduced in float32.
        "grad_reduce_in_bf16": with_precision and layout.recipe.gradient_bytes == 2,
        "use_distributed_optimizer": is_distributed,
        "overlap_grad_reduce": layout.recipe.overlap_gradients,
        "overlap_param_gather": overlaps_gather and is_distributed,
        "untie_embeddings_and_output_weights": is_untied,
    }
    if layout.recompute != "none":
        settings["recompute_granularity"] = layout.recompute
    if layout.recompute == "full":  # Every layer is checkpointed on its own.
        settings["recompute_method"] = "uniform"
        settings["recompute_num_layers"] = 1
    return {name: value for name, value in settings.items() if value}


def arguments(settings: dict[str, object]) -> str:
    """Return settings as one line of arguments, quoted for a shell; `False` is left out."""
    words = []
    for name, value in settings.items():
        if value is not False:
            words += ["--" + name.replace("_", "-"), *value_words(value)]
    return shlex.join(words) + "\n"


def value_words(value: object) -> list[str]:
    """Return the words that follow an argument's name: none for `True`, and several for a list."""
    if value is True:
        return []
    if isinstance(value, list):
        return [str(item) for item in value]
    return [str(value)]


def comment(notes: Iterable[str]) -> str:
    """Return notes as a comment of a shell or Python script; no flag is split between lines."""
    wrapper = textwrap.TextWrapper(
        100, initial_indent="# ", subsequent_indent="# ", break_on_hyphens=False
    )
    return "\n".join(map(wrapper.fill, notes))
