"""The buffers of DeepSpeed ZeRO at each moment of a fine-tuning step, in bytes on one GPU.

ZeRO works on single *tensors*: a table (the embedding or the head), a matrix, or a stack of
experts. It copies their gradients into a bucket, and reduces a larger gradient where it is. Stages
1 and 2 give each GPU a contiguous *partition* of the model, whereas stage 3 shards every tensor.

The terms follow traces of DeepSpeed 0.20.3 with transformers 5.27.
"""

from collections import Counter

import numpy as np

from planner.models.costs.adapters import adapted
from planner.models.costs.deepspeed import CACHE_SHARE, FLOAT32, SUB_GROUP, matrix_sizes
from planner.models.costs.layout import Layout, Values, only_if
from planner.models.costs.parts import Memory
from planner.models.costs.peak.step import TrainingStep
from planner.models.costs.state.weights import COMPUTED_BYTES
from planner.models.costs.widths import Widths

FLOAT64 = 8
"""Bytes per element of the copy in which ZeRO takes the norm of a gradient."""
NORM_CHUNK = 250_000_000
"""The most elements that ZeRO-3 widens at a time for a norm."""


class ZeroBuffers:
    """What DeepSpeed holds beside the weights, gradients, optimizer state and activations."""

    def __init__(self, step: TrainingStep) -> None:
        layout = step.layout
        recipe = layout.recipe
        self._step = step
        self._stage = layout.zero_stage
        self._is_offloaded = recipe.offload != "none"
        self._gradient_bytes = FLOAT32 if layout.has_wide_zero3_adapters else recipe.gradient_bytes

        # With 16-bit weights and 32-bit gradients, ZeRO-1 runs in `BF16_Optimizer`, which cannot
        # offload.
        has_wider_gradients = recipe.parameter_bytes < recipe.gradient_bytes
        is_wide_zero1 = self._stage == 1 and has_wider_gradients
        self._uses_bf16_optimizer = is_wide_zero1 and not self._is_offloaded

        # Offloading ZeRO still sums such gradients in a partition on the GPU.
        self._sums_on_gpu = self._is_offloaded and has_wider_gradients

        # Sizes in parameters.
        self._bucket = recipe.bucket_parameters(step.model.hidden)
        self._owned = step.trained_parameters / layout.optimizer_shards
        self._tensors = _trained_tensors(step)
        self._largest = max(self._tensors, default=0.0)

    def resident(self) -> Values:
        """Return the bytes that stay throughout the step."""
        step = self._step
        if self._stage == 3:
            return self._gradient_bytes * self._bucket + self._widened_adapters()
        if self._uses_bf16_optimizer:  # It never frees autograd's own gradients.
            return step.layout.recipe.parameter_bytes * step.trained_parameters

        # Offloaded gradients come back through this buffer to be accumulated.
        return only_if(self._is_offloaded, COMPUTED_BYTES * self._largest)

    def in_forward(self) -> Values:
        """Return the further bytes of the forward pass and the loss."""
        if self._stage == 3:
            return self._gathered_weights()

        accumulates = self._step.layout.micro_batches > 1
        if self._stage == 2:
            return only_if(accumulates, self._offloaded_sums())

        # ZeRO-1 reduces only in the last micro-batch, and frees its buckets only then.
        return only_if((self._stage == 1) & accumulates, self._buckets())

    def in_backward(self, tensor: Values) -> Values:
        """Return the further bytes while the gradient of `tensor` parameters is reduced."""
        if self._stage == 0 or self._uses_bf16_optimizer:
            return 0.0

        temporary = np.maximum(self._flattened_bucket(), self._offloaded_norm(tensor))
        if self._stage == 3:
            return self._gathered_weights() + temporary
        if self._is_offloaded:
            temporary = np.maximum(temporary, self._oversized_gradients())
            return self._buckets() + self._offloaded_sums() + temporary

        # The reduced gradients are assembled in a buffer that holds whole tensors.
        partition = self._gradient_bytes * np.maximum(self._owned, self._largest)
        return self._buckets() + partition + temporary

    def at_update(self, state: Memory) -> Memory:
        """Return all memory of the optimizer step, given the `state` of the backward pass."""
        updated = only_if(not self._is_offloaded, self._owned)
        # The optimizer makes a 32-bit copy of narrower gradients.
        float32_copy = FLOAT32 if self._gradient_bytes < FLOAT32 else 0

        if self._stage == 3:  # It flattens and widens one sub-group at a time.
            copies = (self._gradient_bytes + float32_copy) * np.minimum(SUB_GROUP, updated)
        elif self._stage == 0 or self._uses_bf16_optimizer:
            copies = np.maximum(self._flattened_bucket(), float32_copy * updated)
        else:
            # Only the GPU's own gradients remain, and are flattened before they are widened.
            state = state._replace(gradients=self._gradient_bytes * updated)
            copies = (self._gradient_bytes + float32_copy) * updated
        return state._replace(buffers=self.resident() + copies)

    def _buckets(self) -> float:
        """Return the buckets of ZeRO-1 and ZeRO-2; overlapping needs a second one."""
        if self._uses_bf16_optimizer:
            return 0.0
        count = 2 if self._step.layout.recipe.overlap_gradients else 1
        return count * self._gradient_bytes * self._bucket

    def _offloaded_sums(self) -> Values:
        """Return the partition of 32-bit gradients, until it goes to the host for the update."""
        return only_if(self._sums_on_gpu, self._gradient_bytes * self._owned)

    def _flattened_bucket(self) -> Values:
        """Return the temporary copy in which a bucket is sent."""
        return self._gradient_bytes * np.minimum(self._bucket, self._step.trained_parameters)

    def _offloaded_norm(self, tensor: Values) -> Values:
        """Return the copies of a gradient for its norm, which is taken before it is offloaded."""
        if not self._is_offloaded:
            return 0.0
        if self._stage < 3:
            return FLOAT64 * np.minimum(tensor, self._owned)

        # ZeRO-3 fetches its shard from the host, and widens it for the norm and then for the host.
        shard = tensor / self._step.layout.shards
        widened = np.maximum(FLOAT64 * np.minimum(shard, NORM_CHUNK), FLOAT32 * shard)
        return self._gradient_bytes * shard + widened

    def _oversized_gradients(self) -> Values:
        """Return what offloading ZeRO-2 gains by keeping the gradients that exceed the bucket.

        It keeps them in all micro-batches but the last. The GPU that owns the last layers has all
        of its own when only the activations of these layers are freed.
        """
        step = self._step
        if self._stage != 2 or self._largest <= self._bucket:
            return 0.0

        oversized = sum(
            size * count for size, count in self._tensors.items() if size > self._bucket
        )
        shards = step.layout.shards
        # A tensor that crosses the end of the partition is kept whole.
        gradients = self._gradient_bytes * (oversized / shards + self._largest)
        return only_if(step.layout.micro_batches > 1, gradients - step.all_kept / shards)

    def _gathered_weights(self) -> Values:
        """Return the weights that ZeRO-3 has prefetched or kept, and the running module."""
        step = self._step
        model = step.model
        module = max(map(_largest_module, step.widths.kinds))
        live = max(step.layout.recipe.live_parameters, model.vocabulary * model.hidden, module)
        return COMPUTED_BYTES * min(live + module, model.parameters)

    def _widened_adapters(self) -> Values:
        """Return what 32-bit adapters and their gradients need beyond the planned bytes."""
        layout = self._step.layout
        if not layout.has_wide_zero3_adapters:
            return 0.0
        weight = FLOAT32 - layout.recipe.parameter_bytes
        gradient = only_if(not self._is_offloaded, FLOAT32 - layout.recipe.gradient_bytes)
        return (weight + gradient) * self._owned


def cache_bytes(layout: Layout, peak: Memory) -> Values:
    """Return what the allocator reserves beyond Trainer's margin; 0 without DeepSpeed."""
    if layout.framework != "deepspeed":
        return 0.0

    # Weights, optimizer state and the gradients of ZeRO-3 are allocated only once.
    gradients = only_if(layout.zero_stage < 3, peak.gradients)
    return CACHE_SHARE * (gradients + peak.activations + peak.logits + peak.buffers)


def layer_tensors(step: TrainingStep, widths: Widths) -> list[float]:
    """Return the parameters of each trained tensor of a layer; an adapter counts as one."""
    if step.layout.recipe.adapter:
        return list(adapted(widths, step.layout.recipe).values())
    return list(matrix_sizes(widths))


def _trained_tensors(step: TrainingStep) -> Counter[float]:
    """Return how many trained tensors of each size the model has."""
    tables = [step.embedding] if step.is_tied else [step.embedding, step.head]
    # Trainer has no tensor parallelism, so all layouts of an array have the same tables.
    tensors = Counter(float(np.max(table.trained)) for table in tables)
    for widths in step.widths.kinds:
        tensors.update(layer_tensors(step, widths) * len(widths.layers))
    return tensors


def _largest_module(widths: Widths) -> int:
    """Return the most parameters of a layer that are gathered together."""
    experts = widths.experts.total * widths.experts.parameters if widths.experts else 0
    return max(experts, *matrix_sizes(widths))
