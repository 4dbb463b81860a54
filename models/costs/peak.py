"""Peak memory of fine-tuning on a GPU that runs the whole model: the maximum over a training step.

Autograd frees activations while it allocates gradients, so memory changes linearly along the layers
and can peak only at a few moments: in the loss, at an end of the forward or backward pass, in the
optimizer step, or while the model is loaded. `StepMemory.peak` lists the bytes at each of these
moments and takes the largest total. The buffers are those of PyTorch 2.13 under Hugging Face's
Trainer; `tests/peers/test_trainer_memory.py` measures them.

The "head" is the output layer, and the "tables" are the embedding and the head. Each layer and each
table is described by a `State`, in which `trained` is the number of trained parameters, and
`gathered` the bytes of the unsharded weights.

FSDP shards the weights, and gathers one "unit" of them at a time, such as a layer. Under ZeRO-3
(`sharding` is `parameters`) it frees a unit after each pass. Under ZeRO-2 (`gradients`) a unit
stays gathered until its backward pass. Without FSDP, Trainer may use autocast: the trained weights
then have 32 bits (`MASTER_BYTES`), and are cast to 16 bits (`COMPUTED_BYTES`) for each product.

Sizes may be arrays, one entry per layout; `only_if(condition, value)` is `value` where the
condition holds, and otherwise 0.
"""

from collections.abc import Iterator, Sequence

import numpy as np

from planner.models.costs.activations import backward_bytes, kept_bytes, logit_bytes, whole_layer
from planner.models.costs.deepspeed import Buffers, zero_buffers
from planner.models.costs.layout import Values, only_if
from planner.models.costs.parts import Memory, Moment
from planner.models.costs.schedule import end_units
from planner.models.costs.setting import Setting
from planner.models.costs.state import COMPUTED_BYTES, MASTER_BYTES, State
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
        The weights, gradients and optimizer state of one layer of each kind.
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

        # Autograd makes an unsharded gradient in the format of its weight. Under autocast that is
        # 32 bits ("wide"), except that the tables stay in 16 bits in a job with adapters.
        self.autograd_bytes = MASTER_BYTES if layout.uses_autocast else COMPUTED_BYTES
        self.has_wide_tables = layout.uses_autocast and layout.recipe.adapter is None
        table_bytes = MASTER_BYTES if self.has_wide_tables else COMPUTED_BYTES
        self.embedding_gradient = table_bytes * embedding.trained
        self.head_gradient = table_bytes * self.head.trained

        # With `as_exported: false`, FSDP wraps only the layers. Both tables then belong to its root
        # unit, which stays gathered. If the head is in the same unit as the embedding, it is
        # neither reduced nor freed before the embedding's backward pass.
        self.has_root_unit = layout.uses_fsdp and layout.recipe.as_exported is False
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
        if layout.uses_trainer_fsdp and layout.sharding == "gradients":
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
        """Return the bytes of gradients when the current backward pass has `computed` so many.

        All gradients exist already after an earlier micro-batch, and always in DeepSpeed.
        """
        exist_already = (self.layout.micro_batches > 1) | (self.layout.framework == "deepspeed")
        return np.where(exist_already, self.state.gradients, computed)

    def _weight_copies(self, in_use: Values) -> Values:
        """Return the bytes of gathered or 16-bit weights, without the head, around the loss.

        ZeRO-2 still holds all gathered weights then, and ZeRO-3 only the bytes `in_use`.
        """
        layout = self.layout
        if layout.uses_fsdp and layout.sharding == "gradients":
            return self.unsharded_weights - self.gathered_head
        if layout.uses_fsdp:
            return in_use
        if layout.recompute == "full":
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
        setting = self.setting
        model = self.model
        recipe = self.layout.recipe
        last_layer = self.layer_states[self.widths.layers[-1]]
        gathered_last = last_layer.gathered if self.layout.uses_fsdp else 0.0

        # The final norm saves its 32-bit input and, if it is trained, two 16-bit tensors.
        norm_bytes = MASTER_BYTES
        if recipe.adapter is None:
            norm_bytes += 2 * ACTIVATION_BYTES
        loss = Memory(
            gradients=self._gradient_bytes(0.0),
            activations=self.all_kept + norm_bytes * setting.gpu_tokens * model.hidden,
            logits=logit_bytes(setting, model.vocabulary),
            buffers=self.gathered_head + self._weight_copies(0.0),
        )
        if recipe.preference == "dpo":
            yield self._in_reference_pass(loss)

        # The backward pass of the loss, during which a root unit prefetches the last layer.
        prefetched = gathered_last if self.has_root_unit else 0.0
        yield loss._replace(buffers=loss.buffers + prefetched)

        # The forward pass of the loss. FSDP still holds the buffer of its last all-gather, which
        # was that of the head if the head has its own unit, and otherwise that of the last layer.
        gather_buffer = gathered_last if self.tables_share_unit else self.gathered_head
        # Autocast's copies of the weights still exist now, although `loss` omits them under full
        # recomputation.
        forward_buffers = np.maximum(loss.buffers + gather_buffer, self._autocast_copies())
        yield loss._replace(logits=FORWARD_LOGITS * loss.logits, buffers=forward_buffers)

        # The backward pass of the head.
        head_gradient = self.head_gradient
        if recipe.effective_loss == "fused" and not self.has_wide_tables:
            # The fused loss sums the gradients of its tiles in 32 bits.
            head_gradient = head_gradient + MASTER_BYTES * self.head.trained
        # Of the logits, only their 16-bit gradient remains. A fused loss may hold less than that.
        logit_gradient = ACTIVATION_BYTES * setting.group_tokens * model.vocabulary
        yield loss._replace(
            logits=np.minimum(loss.logits, logit_gradient),
            buffers=self.gathered_head + self._weight_copies(gathered_last) + head_gradient,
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
        layout = self.layout
        whole = whole_layer(self.setting, widths)
        backward_activations = backward_bytes(self.setting, widths, whole)
        kept = kept_bytes(self.setting, widths, whole)
        kept_by_others = self.all_kept - kept

        # The layer's unsharded gradient, and what FSDP holds unsharded while it runs the layer.
        gradient = self.autograd_bytes * layer.trained
        gathered = layer.gathered if layout.uses_fsdp else 0.0
        unreduced = gradient if layout.uses_fsdp else 0.0

        # The forward pass of the last layer. While its weights are copied out of their all-gather
        # buffer, the buffer of the layer before still exists, which makes two buffers.
        gathering = self._weight_copies(gathered) + 2 * gathered
        if self.tables_share_unit:
            gathering = gathering + self.gathered_embedding
        last_forward = Memory(
            gradients=self._gradient_bytes(0.0), activations=kept_by_others, buffers=gathering
        )

        # Weight gradients add to the peak of a layer's backward pass, in one of two ways. At the
        # peak itself, in the feed-forward block, the gradient of one matrix exists. Later, FSDP
        # holds the gradients of the whole layer, but the block's activations are freed by then.
        # These are `backward_activations` less the tensors that are saved outside the block.
        block_activations = backward_activations - sum(whole) + whole.feed_forward
        temporary = np.maximum(MATRIX_SHARE * gradient, unreduced - block_activations)

        if self.tables_share_unit:
            # The head's gradient and the gathered tables wait for the embedding's backward pass.
            temporary = temporary + (self.head_gradient + self.gathered_embedding)
            head_in_reduction = head_shard = prefetched_embedding = 0.0
        else:
            # The head's gradient is reduced to a shard at once, and the embedding is gathered again
            # only just before its own backward pass.
            head_in_reduction = self.head_gradient
            head_shard = self.head.memory.gradients
            prefetched_embedding = self.gathered_embedding

        # The backward pass of the last layer, during which FSDP still reduces the head's gradient.
        # One layer later, it reduces the last layer's gradient instead. By then the activations of
        # that layer are freed, and in ZeRO-2 its gathered weights too. The fuller case counts.
        in_reduction = 0.0
        if layout.uses_fsdp:
            freed = kept + gathered if layout.sharding == "gradients" else kept
            in_reduction = np.maximum(head_in_reduction, gradient - freed)
        # ZeRO-3 has two layers gathered: this one, and the prefetched one before it.
        last_backward = Memory(
            gradients=self._gradient_bytes(head_shard),
            activations=kept_by_others + backward_activations,
            buffers=self._weight_copies(2 * gathered) + in_reduction + temporary,
        )

        # The backward pass of the first layer, when all later gradients have been computed.
        computed = self.state.gradients - self.embedding.memory.gradients - layer.memory.gradients
        # FSDP prefetches a layer or, at the very end, the embedding; the larger counts.
        prefetched = np.maximum(prefetched_embedding, gathered)
        first_backward = Memory(
            gradients=self._gradient_bytes(computed),
            activations=backward_activations,
            buffers=gathered + prefetched + unreduced + temporary,
        )
        return [
            ("forward", last_forward),
            ("backward", last_backward),
            ("backward", first_backward),
        ]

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
