"""Peak memory of fine-tuning on a GPU that runs the whole model: the maximum over a training step.

Autograd frees activations while it allocates gradients, so memory changes linearly along the layers
and can peak only at a few moments: in the loss, at an end of the forward or backward pass, in the
optimizer step, or while the model is loaded. `StepMemory.peak` lists the bytes at each of these
moments and takes the largest total. The buffers are those of PyTorch 2.13 under Hugging Face's
Trainer; `tests/peers/test_trainer_memory.py` measures them.

The "head" is the output layer, and the "tables" are the embedding and the head. FSDP shards the
weights, and gathers one "unit" of them at a time, such as a layer. It then reduces the unit's
gradient to a shard, while the backward pass goes on with the next unit.

Sizes may be arrays, one entry per layout; `only_if(condition, value)` is `value` where the
condition holds, and otherwise 0.
"""

from collections.abc import Iterator, Sequence

import numpy as np

from planner.models.costs.activations.backward import backward_bytes
from planner.models.costs.activations.layer import whole_layer
from planner.models.costs.activations.recomputation import kept_bytes
from planner.models.costs.activations.standard import Kept
from planner.models.costs.deepspeed import Buffers, zero_buffers
from planner.models.costs.layout import Values, only_if
from planner.models.costs.loss import logit_bytes
from planner.models.costs.parts import Memory, Moment
from planner.models.costs.schedule import end_units
from planner.models.costs.setting import Setting
from planner.models.costs.state.unit import State
from planner.models.costs.state.weights import COMPUTED_BYTES, MASTER_BYTES
from planner.models.costs.tensors import ACTIVATION_BYTES
from planner.models.costs.widths import Widths, widths_of
from planner.models.descriptions.transformer import Transformer

FORWARD_LOGITS = 10 / 12
"""Share of their peak that the logits reach in the forward pass, as in a `full` loss."""
REFERENCE_LOGITS = 16 / 12
"""Multiple of that peak in DPO, where both models hold their logits and log-softmax in 32 bits."""
MATRIX_SHARE = 1 / 4
"""Typical share of a layer's parameters in one feed-forward matrix."""


class StepMemory:
    """The memory of one GPU at the moments of a training step.

    Parameters
    ----------
    setting
        The layout and the tokens of a micro-batch.
    model
        The transformer.
    layer_states
        The `State` of one layer of each kind: its sharded `memory`, the number of `trained`
        parameters, and the bytes of its weights when they are `gathered`.
    embedding, output
        The same for the embedding and the output layer.
    all_kept
        Bytes of activations that all layers together keep for the backward pass.
    """

    def __init__(
        self,
        setting: Setting,
        model: Transformer,
        layer_states: Sequence[State],
        embedding: State,
        output: State,
        all_kept: Values,
    ) -> None:
        layout = setting.layout
        self.setting = setting
        self.layout = layout
        self.model = model
        self.widths = widths_of(model)
        self.layer_states = layer_states
        self.embedding = embedding
        self.all_kept = all_kept

        # Totals of the whole model.
        parts = [*(layer_states[kind] for kind in self.widths.layers), embedding, output]
        self.state = Memory.total(part.memory for part in parts)
        self.trained_parameters = sum(part.trained for part in parts)
        self.unsharded_weights = sum(part.gathered for part in parts)

        # DPO (direct preference optimisation) compares the model being trained, the policy, with a
        # frozen reference model. With adapters, the frozen weights under them are that reference;
        # otherwise it is a second copy of the model.
        has_reference = layout.recipe.preference == "dpo" and layout.recipe.adapter is None
        self.reference_parameters = model.parameters if has_reference else 0

        # A tied head shares the embedding's matrix. `end_units` unties the two if fine-tuning
        # trains a separate copy of either.
        self.is_tied = "tied" in end_units(layout, is_tied=model.tied)
        self.head = embedding if self.is_tied else output

        # A gradient has the format of its weight, normally 16 bits (`COMPUTED_BYTES`). Under
        # autocast, trained weights have 32 bits (`MASTER_BYTES`), and are cast for each product.
        self.autograd_bytes = MASTER_BYTES if layout.uses_autocast else COMPUTED_BYTES

        # In a job with adapters, the tables stay in 16 bits even under autocast.
        self.has_32_bit_tables = layout.uses_autocast and layout.recipe.adapter is None
        table_bytes = MASTER_BYTES if self.has_32_bit_tables else COMPUTED_BYTES
        self.embedding_gradient = table_bytes * embedding.trained
        self.head_gradient = table_bytes * self.head.trained

        # ZeRO-3 frees a gathered unit after each pass. ZeRO-2 keeps it until its backward pass.
        self.is_zero2 = layout.sharding == "gradients"

        # If FSDP wraps only the layers, both tables belong to its root unit, which stays gathered.
        wraps_only_layers = layout.recipe.as_exported is False
        self.has_root_unit = layout.uses_fsdp and wraps_only_layers

        # A head in the embedding's unit is neither reduced nor freed until the backward pass ends.
        self.tables_share_unit = self.is_tied or self.has_root_unit

        # Bytes that FSDP gathers for the unit of each table.
        if not layout.uses_fsdp:
            self.gathered_embedding = self.gathered_head = 0.0
        elif self.tables_share_unit:
            self.gathered_embedding = self.gathered_head = embedding.gathered + output.gathered
        else:
            self.gathered_embedding = embedding.gathered
            self.gathered_head = output.gathered

    def peak(self) -> tuple[Memory, Moment]:
        """Return the memory at the fullest moment, and that moment; arrays for many layouts."""
        names, memories = zip(*self._moments(), strict=True)

        # For each layout, select every field from the moment with the largest total.
        totals = np.broadcast_arrays(*(sum(memory) for memory in memories))
        fullest = np.argmax(totals, axis=0)
        peak = Memory._make(np.choose(fullest, sizes) for sizes in zip(*memories, strict=True))
        return peak, np.array(names, dtype=object)[fullest]

    def _moments(self) -> list[tuple[Moment, Memory]]:
        """Return each moment at which memory can peak, with all that the GPU holds then."""
        state = self.state._replace(weights=self.state.weights + self._other_model_bytes())
        buffers = self._framework_buffers()

        in_passes: list[tuple[Moment, Memory]] = [("loss", memory) for memory in self._at_loss()]
        for widths, layer in zip(self.widths.kinds, self.layer_states, strict=True):
            in_passes += self._in_layer(widths, layer)
        in_passes.append(("backward", self._at_embedding()))

        # Those terms come on top of the memory that stays throughout both passes.
        resident = Memory(
            weights=state.weights,
            optimizer=state.optimizer,
            buffers=buffers.resident + buffers.backward,
        )
        moments: list[tuple[Moment, Memory]]
        moments = [(name, Memory.total([resident, memory])) for name, memory in in_passes]
        moments.append(("update", state._replace(buffers=buffers.resident + buffers.update)))

        recipe = self.layout.recipe
        if self.layout.uses_trainer_fsdp and recipe.is_quantised and not recipe.sharded_loading:
            # The whole model is quantised before it is sharded.
            moments.append(("loading", Memory(weights=self.unsharded_weights)))
        return moments

    def _other_model_bytes(self) -> Values:
        """Return the bytes of a frozen encoder and of a separate reference model."""
        layout = self.layout
        per_parameter = self.autograd_bytes / (layout.shards if layout.uses_fsdp else 1)
        if layout.uses_trainer_fsdp and self.is_zero2:
            # The reference model has no backward pass that would free its gathered weights.
            per_parameter = per_parameter + COMPUTED_BYTES

        encoder = COMPUTED_BYTES * layout.recipe.frozen_encoder
        return encoder + per_parameter * self.reference_parameters

    def _framework_buffers(self) -> Buffers:
        """Return the communication buckets, and the temporary copies of the optimizer."""
        layout = self.layout
        recipe = layout.recipe
        updated_on_gpu = only_if(
            recipe.offload == "none", self.trained_parameters / layout.optimizer_shards
        )

        # PyTorch's `foreach` version of AdamW needs a temporary tensor as large as one moment.
        is_foreach = recipe.optimizer == "adamw" and not recipe.fused_optimizer
        one_moment = np.minimum(self.state.optimizer / 2, MASTER_BYTES * updated_on_gpu)
        optimizer_copy = only_if(is_foreach, one_moment)

        if layout.framework != "deepspeed":
            # The buckets of DistributedDataParallel are a second copy of the gradients.
            has_buckets = (layout.sharding == "none") & (layout.replicas > 1)
            buckets = only_if(has_buckets, self.state.gradients)
            return Buffers(resident=buckets, update=optimizer_copy)

        buffers = zero_buffers(
            layout.zero_stage,
            parameters=self.model.parameters,
            trained=self.trained_parameters,
            owned=updated_on_gpu,
            parameter_bytes=recipe.parameter_bytes,
            gradient_bytes=recipe.gradient_bytes,
            overlaps=recipe.overlap_gradients,
        )
        return buffers._replace(update=buffers.update + optimizer_copy)

    def _gradient_bytes(self, computed: Values) -> Values:
        """Return the bytes of gradients that exist once this backward pass has made `computed`.

        All gradients exist already after an earlier micro-batch, and always in DeepSpeed.
        """
        exist_already = (self.layout.micro_batches > 1) | (self.layout.framework == "deepspeed")
        return np.where(exist_already, self.state.gradients, computed)

    def _gathered(self, layer: State) -> Values:
        """Return the bytes that FSDP gathers for a layer; 0 without FSDP."""
        return layer.gathered if self.layout.uses_fsdp else 0.0

    def _weight_copies(self, under_zero3: Values) -> Values:
        """Return the bytes of gathered or 16-bit weights between the two passes, without the head.

        The caller gives the amount under ZeRO-3, which depends on the exact moment.
        """
        layout = self.layout
        if layout.uses_fsdp and self.is_zero2:
            return self.unsharded_weights - self.gathered_head
        if layout.uses_fsdp:
            return under_zero3
        if layout.recompute == "full":  # No copies are saved for the backward pass.
            return 0.0
        return self._autocast_copies()

    def _autocast_copies(self) -> Values:
        """Return the 16-bit copies of the layers' weights, which last through the forward pass."""
        if not self.layout.uses_autocast:
            return 0.0
        in_tables = self.embedding.trained
        if not self.is_tied:
            in_tables = in_tables + self.head.trained
        return COMPUTED_BYTES * (self.trained_parameters - in_tables)

    def _at_loss(self) -> Iterator[Memory]:
        """Yield the memory beyond the resident state at each moment of the loss and the head."""
        loss = self._common_to_loss()
        last_layer = self.layer_states[self.widths.layers[-1]]
        gathered_last = self._gathered(last_layer)

        if self.layout.recipe.preference == "dpo":
            yield self._in_reference_pass(loss)
        yield self._loss_backward(loss, gathered_last)
        yield self._loss_forward(loss, gathered_last)
        yield self._head_backward(loss, gathered_last)

    def _common_to_loss(self) -> Memory:
        """Return all activations and the logits at their peak; each moment adjusts this memory."""
        setting = self.setting

        # The final norm saves its 32-bit input and, if it is trained, two 16-bit tensors.
        norm_bytes = MASTER_BYTES
        if self.layout.recipe.adapter is None:
            norm_bytes += 2 * ACTIVATION_BYTES
        return Memory(
            gradients=self._gradient_bytes(computed=0.0),
            activations=self.all_kept + norm_bytes * setting.gpu_tokens * self.model.hidden,
            logits=logit_bytes(setting, self.model.vocabulary),
            buffers=self.gathered_head + self._weight_copies(under_zero3=0.0),
        )

    def _loss_backward(self, loss: Memory, gathered_last: Values) -> Memory:
        """Return the memory in the loss's backward pass, when a root unit prefetches a layer."""
        prefetched = gathered_last if self.has_root_unit else 0.0
        return loss._replace(buffers=loss.buffers + prefetched)

    def _loss_forward(self, loss: Memory, gathered_last: Values) -> Memory:
        """Return the memory in the loss's forward pass."""
        # FSDP still holds the buffer of its last all-gather. That was the head's if the head has a
        # unit of its own, and otherwise the last layer's.
        gather_buffer = gathered_last if self.tables_share_unit else self.gathered_head

        # Autocast's copies exist until the forward pass ends, even under full recomputation.
        buffers = np.maximum(loss.buffers + gather_buffer, self._autocast_copies())
        return loss._replace(logits=FORWARD_LOGITS * loss.logits, buffers=buffers)

    def _head_backward(self, loss: Memory, gathered_last: Values) -> Memory:
        """Return the memory in the head's backward pass, when the last layer is prefetched."""
        head_gradient = self.head_gradient
        if self.layout.recipe.effective_loss == "fused" and not self.has_32_bit_tables:
            # The fused loss sums the gradients of its tiles in 32 bits.
            head_gradient = head_gradient + MASTER_BYTES * self.head.trained

        # Of the logits, only their 16-bit gradient remains. A fused loss may hold less than that.
        logit_gradient = ACTIVATION_BYTES * self.setting.group_tokens * self.model.vocabulary
        weight_copies = self._weight_copies(under_zero3=gathered_last)
        return loss._replace(
            logits=np.minimum(loss.logits, logit_gradient),
            buffers=self.gathered_head + weight_copies + head_gradient,
        )

    def _in_reference_pass(self, loss: Memory) -> Memory:
        """Return the memory in DPO's reference pass, which runs between the policy's two passes."""
        layout = self.layout
        if layout.uses_trainer_fsdp:
            # TRL 1.20 shards the whole reference as one unit. Under ZeRO-3, the GPU thus holds it
            # twice: in the all-gather buffer, and copied out of it. Under ZeRO-2 it stays gathered,
            # which `_other_model_bytes` counts.
            copies = 2 if layout.sharding == "parameters" else 0
        else:
            copies = 1 if layout.uses_autocast else 0

        buffers = loss.buffers + copies * COMPUTED_BYTES * self.reference_parameters
        return loss._replace(logits=REFERENCE_LOGITS * loss.logits, buffers=buffers)

    def _in_layer(self, widths: Widths, layer: State) -> list[tuple[Moment, Memory]]:
        """Return the memory beyond the resident state at three moments in a layer of one kind.

        Memory changes linearly along the layers, so only the ends matter. The layer is taken to be
        the last one, in its forward and in its backward pass, and then to be the first one, in its
        backward pass.
        """
        whole = whole_layer(self.setting, widths)
        in_backward = backward_bytes(self.setting, widths, whole)  # Activations at the pass's peak.
        kept = kept_bytes(self.setting, widths, whole)  # Activations between the two passes.
        temporaries = self._backward_temporaries(layer, whole, in_backward)
        return [
            ("forward", self._last_layer_forward(layer, kept)),
            ("backward", self._last_layer_backward(layer, kept, in_backward, temporaries)),
            ("backward", self._first_layer_backward(layer, in_backward, temporaries)),
        ]

    def _unreduced_gradient(self, layer: State) -> Values:
        """Return the bytes of a layer's gradient before FSDP reduces it; 0 without FSDP."""
        return self.autograd_bytes * layer.trained if self.layout.uses_fsdp else 0.0

    def _backward_temporaries(self, layer: State, whole: Kept, in_backward: Values) -> Values:
        """Return the bytes that the backward pass of any layer holds besides `in_backward`."""
        # The activations peak in the feed-forward block, when one matrix has its gradient.
        layer_gradient = self.autograd_bytes * layer.trained
        in_block = MATRIX_SHARE * layer_gradient

        # After that block, FSDP holds the whole layer's gradient, but the block's share of the
        # activations is freed. `whole` lists the tensors that the layer saves, by kind.
        block_activations = in_backward - sum(whole) + whole.feed_forward
        after_block = self._unreduced_gradient(layer) - block_activations
        temporaries = np.maximum(in_block, after_block)

        if self.tables_share_unit:
            # The head's gradient and the gathered tables wait for the embedding's backward pass.
            return temporaries + (self.head_gradient + self.gathered_embedding)
        return temporaries

    def _last_layer_forward(self, layer: State, kept: Values) -> Memory:
        """Return the memory when the forward pass reaches the last layer."""
        # While the layer's weights are copied out of their all-gather buffer, the buffer of the
        # layer before still exists.
        gathered = self._gathered(layer)
        gather_buffers = 2 * gathered
        buffers = self._weight_copies(under_zero3=gathered) + gather_buffers
        if self.tables_share_unit:
            buffers = buffers + self.gathered_embedding

        return Memory(
            gradients=self._gradient_bytes(computed=0.0),
            activations=self.all_kept - kept,
            buffers=buffers,
        )

    def _last_layer_backward(
        self, layer: State, kept: Values, in_backward: Values, temporaries: Values
    ) -> Memory:
        """Return the memory in the last layer's backward pass, which follows that of the head."""
        head_shard = 0.0 if self.tables_share_unit else self.head.memory.gradients

        # ZeRO-3 has two layers gathered: this one, and the prefetched one before it.
        weight_copies = self._weight_copies(under_zero3=2 * self._gathered(layer))
        return Memory(
            gradients=self._gradient_bytes(computed=head_shard),
            activations=self.all_kept - kept + in_backward,
            buffers=weight_copies + self._first_reductions(layer, kept) + temporaries,
        )

    def _first_reductions(self, layer: State, kept: Values) -> Values:
        """Return the most bytes that FSDP's first two reductions add to the backward pass."""
        if not self.layout.uses_fsdp:
            return 0.0

        # The head's gradient is reduced while the last layer runs, if the head has its own unit.
        head_reduction = 0.0 if self.tables_share_unit else self.head_gradient

        # The last layer's gradient is reduced one layer later. By then its activations are freed,
        # and under ZeRO-2 its gathered weights too.
        freed = kept + layer.gathered if self.is_zero2 else kept
        layer_reduction = self._unreduced_gradient(layer) - freed
        return np.maximum(head_reduction, layer_reduction)

    def _first_layer_backward(
        self, layer: State, in_backward: Values, temporaries: Values
    ) -> Memory:
        """Return the memory in the first layer's backward pass, when all later gradients exist."""
        computed = self.state.gradients - self.embedding.memory.gradients - layer.memory.gradients

        # FSDP prefetches a layer or, at the very end, an embedding that has a unit of its own.
        gathered = self._gathered(layer)
        prefetched_embedding = 0.0 if self.tables_share_unit else self.gathered_embedding
        prefetched = np.maximum(prefetched_embedding, gathered)

        return Memory(
            gradients=self._gradient_bytes(computed),
            activations=in_backward,
            buffers=gathered + prefetched + self._unreduced_gradient(layer) + temporaries,
        )

    def _at_embedding(self) -> Memory:
        """Return the memory beyond the resident state at the end of the backward pass."""
        if self.is_tied:
            table_gradients = 3  # Those of the head and of the embedding, and their sum.
        elif self.has_root_unit:
            table_gradients = 2  # The head's gradient is not reduced yet.
        else:
            table_gradients = 1
        buffers = table_gradients * self.embedding_gradient + self.gathered_embedding

        if self.layout.uses_fsdp:
            # The gradient of the first layer is still being reduced.
            buffers = buffers + self.autograd_bytes * self.layer_states[0].trained

        computed = self.state.gradients - self.embedding.memory.gradients
        return Memory(gradients=self._gradient_bytes(computed), buffers=buffers)
