"""The memory that FSDP1 holds beyond FSDP2's in the backward pass, in bytes on one GPU.

The gradients follow traces of Trainer with PyTorch 2.13; `tests/peers/test_fsdp1_traces.py` makes
such traces.
"""

import numpy as np

from planner.models.costs.layout import Values, only_if
from planner.models.costs.parts import Memory
from planner.models.costs.peak.step import TrainingStep
from planner.models.costs.state.weights import COMPUTED_BYTES
from planner.models.costs.tensors import ACTIVATION_BYTES


def finished_units(step: TrainingStep, in_layer: Values, gathered: Values) -> Memory:
    """Return what the finished units and earlier micro-batches leave late in a backward pass.

    The root unit is not finished, nor are `in_layer` trained parameters of a running layer. The
    caller counts the root unit's weights, and `gathered` bytes of the layers'.
    """
    layout = step.layout
    unfinished = step.trained_tables + in_layer

    # A shard stays on the GPU until the pass ends, even if it has been copied to the host.
    shard_bytes = layout.recipe.gradient_bytes / layout.shards
    shards = shard_bytes * (step.trained_parameters - unfinished)
    accumulates = layout.micro_batches > 1
    if layout.recipe.effective_sync_each_batch:
        return Memory(gradients=shards + only_if(accumulates, shard_bytes * unfinished))

    # The last pass replaces the accumulated gradients by their shards, unit by unit.
    in_last_pass = shards + only_if(accumulates, COMPUTED_BYTES * unfinished)

    # An earlier pass reduces nothing, and under ZeRO-2 frees no weights. With two micro-batches it
    # is the first, in which the unfinished units have no gradient yet.
    accumulated = step.trained_parameters - only_if(layout.micro_batches == 2, unfinished)
    unreduced = COMPUTED_BYTES * accumulated
    other_layers = np.maximum(step.unsharded_weights - step.gathered_embedding - gathered, 0.0)
    unfreed = only_if(step.is_zero2, other_layers)

    is_earlier_fuller = accumulates & (unreduced + unfreed > in_last_pass)
    return Memory(
        gradients=np.where(is_earlier_fuller, unreduced, in_last_pass),
        buffers=only_if(is_earlier_fuller, unfreed),
    )


def flat_table_gradient(step: TrainingStep) -> Values:
    """Return the root unit's flat gradient, into which those of both tables are copied."""
    # Tied tables peak earlier, while their two gradients are summed.
    if not step.layout.uses_fsdp1 or step.is_tied:
        return 0.0
    return step.embedding_gradient + step.head_gradient


def retained_hidden_states(step: TrainingStep) -> Values:
    """Return two hidden states per layer and token, which a job with adapters has not freed.

    No trace shows them: the term is inferred from the published runs of `fine_tuning_accuracy`.
    """
    if not step.layout.uses_fsdp1 or step.layout.recipe.adapter is None:
        return 0.0
    hidden_state = ACTIVATION_BYTES * step.setting.gpu_tokens * step.model.hidden
    return 2 * step.model.layers * hidden_state
