"""Peak memory of a GPU that runs the whole model: the maximum over the moments of a step.

Autograd frees activations while it allocates gradients. Memory therefore changes linearly along the
layers, and peaks at an end of a pass or in the optimizer step. The buffers are those of PyTorch
2.13 under Hugging Face's Trainer; `tests/peers/test_trainer_memory.py` measures them.
"""

from collections.abc import Iterator, Sequence

import numpy as np

from planner.models.costs.activations import backward_bytes, kept_bytes, logit_bytes, whole_layer
from planner.models.costs.deepspeed import Buffers, zero_buffers
from planner.models.costs.layout import Values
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
"""The same in DPO, where both models hold their logits and their log-softmax in 32 bits."""
MATRIX_SHARE = 1 / 4
"""Typical share of a layer's parameters in one feed-forward matrix."""


class Step:
    """The memory during a step in which the layers have `kept` so many bytes of activations.

    `states` are those of each kind of layer, of the embedding table and of the output layer.
    """

    def __init__(
        self, setting: Setting, model: Transformer, states: Sequence[State], kept: Values
    ) -> None:
        self.setting, self.model, self.kept = setting, model, kept
        self.layout = layout = setting.layout
        self.widths = widths_of(model)
        *self.layers, self.table, output = states
        parts = [*(self.layers[kind] for kind in self.widths.layers), self.table, output]
        self.state = Memory.total(part.memory for part in parts)
        self.trained = sum(part.trained for part in parts)
        self.unsharded = sum(part.gathered for part in parts)
        has_reference = layout.recipe.preference == "dpo" and layout.recipe.adapter is None
        self.reference = model.parameters if has_reference else 0
        """Parameters of the reference model; with adapters, the frozen model serves as one."""
        self.fresh_bytes = MASTER_BYTES if layout.uses_autocast else COMPUTED_BYTES
        """Per parameter of a gradient, as autograd makes it."""
        self.is_tied = "tied" in end_units(layout, is_tied=model.tied)
        self.head = self.table if self.is_tied else output
        self.casts_tables = layout.uses_autocast and layout.recipe.adapter is None
        width = MASTER_BYTES if self.casts_tables else COMPUTED_BYTES
        self.table_gradient = width * self.table.trained
        self.head_gradient = width * self.head.trained
        self.has_root_unit = layout.uses_fsdp and layout.recipe.as_exported is False
        """Whether FSDP wraps only the layers, so that both tables stay gathered in its root."""
        self.shares_unit = self.is_tied or self.has_root_unit
        """Whether the output layer waits for the embedding's backward pass."""
        tables = self.table.gathered + self.shares_unit * output.gathered
        self.gathered_table = layout.uses_fsdp * tables
        self.gathered_head = layout.uses_fsdp * (tables if self.shares_unit else output.gathered)

    def peak(self) -> tuple[Memory, Moment]:
        """Return the memory at the fullest moment, and that moment; arrays for many layouts."""
        state, buffers = self.state, self._framework_buffers()
        state = state._replace(weights=state.weights + self._other_models())
        in_passes = buffers.resident + buffers.backward
        resident = Memory(state.weights, optimizer=state.optimizer, buffers=in_passes)
        moments: list[tuple[Moment, Memory]] = [("loss", each) for each in self._at_loss()]
        for forward, last, first in map(self._in_layer, self.widths.kinds, self.layers):
            moments += [("forward", forward), ("backward", last), ("backward", first)]
        moments.append(("backward", self._at_embedding()))
        moments = [(name, Memory.total([resident, each])) for name, each in moments]
        moments.append(("update", state._replace(buffers=buffers.resident + buffers.update)))
        recipe = self.layout.recipe
        if self.layout.uses_trainer_fsdp and recipe.is_quantised and not recipe.sharded_loading:
            moments.append(("loading", Memory(self.unsharded)))  # Quantised before it is sharded.
        names, memories = zip(*moments, strict=True)
        fullest = np.argmax(np.broadcast_arrays(*map(sum, memories)), axis=0)
        peak = Memory._make(np.choose(fullest, sizes) for sizes in zip(*memories, strict=True))
        return peak, np.array(names, dtype=object)[fullest]

    def _other_models(self) -> Values:
        """Return the bytes of a frozen encoder and of a separate reference model."""
        layout = self.layout
        per_parameter = self.fresh_bytes / (layout.shards if layout.uses_fsdp else 1)
        if layout.uses_trainer_fsdp and layout.sharding == "gradients":
            per_parameter = per_parameter + COMPUTED_BYTES  # No backward pass frees it.
        return COMPUTED_BYTES * layout.recipe.frozen_encoder + per_parameter * self.reference

    def _in_reference(self, loss: Memory) -> Memory:
        """Return the reference pass of DPO, which runs between the policy's two passes."""
        layout = self.layout
        copies = int(layout.uses_autocast)
        if layout.uses_trainer_fsdp:
            # TRL 1.20 shards the reference as one unit, and copies it out of its all-gather buffer.
            copies = 2 * (layout.sharding == "parameters")
        buffers = loss.buffers + copies * COMPUTED_BYTES * self.reference
        return loss._replace(logits=REFERENCE_LOGITS * loss.logits, buffers=buffers)

    def _framework_buffers(self) -> Buffers:
        layout, recipe = self.layout, self.layout.recipe
        owned = (recipe.offload == "none") * self.trained / layout.optimizer_shards
        is_foreach = recipe.optimizer == "adamw" and not recipe.fused_optimizer
        copy = is_foreach * np.minimum(self.state.optimizer / 2, MASTER_BYTES * owned)
        if layout.framework != "deepspeed":
            # The buckets of DistributedDataParallel are a second copy of the gradients.
            has_buckets = (layout.sharding == "none") & (layout.replicas > 1)
            return Buffers(resident=has_buckets * self.state.gradients, update=copy)
        buffers = zero_buffers(
            layout.zero_stage,
            parameters=self.model.parameters,
            trained=self.trained,
            owned=owned,
            parameter_bytes=recipe.parameter_bytes,
            gradient_bytes=recipe.gradient_bytes,
            overlaps=recipe.overlap_gradients,
        )
        return buffers._replace(update=buffers.update + copy)

    def _gradients(self, made: Values) -> Values:
        """Return the bytes of gradients when the current backward pass has `made` so many."""
        exist_already = (self.layout.micro_batches > 1) | (self.layout.framework == "deepspeed")
        return np.where(exist_already, self.state.gradients, made)

    def _weight_copies(self, in_use: Values) -> Values:
        """Return the gathered or 16-bit weights around the loss; ZeRO-3 has only those `in_use`."""
        layout = self.layout
        if layout.uses_fsdp:
            stay = layout.sharding == "gradients"
            return self.unsharded - self.gathered_head if stay else in_use
        return (layout.recompute != "full") * self._autocast_copies()

    def _autocast_copies(self) -> Values:
        """Return the 16-bit copies of the layers' weights, which last through the forward pass."""
        tables = self.table.trained + (not self.is_tied) * self.head.trained
        return self.layout.uses_autocast * COMPUTED_BYTES * (self.trained - tables)

    def _at_loss(self) -> Iterator[Memory]:
        """Yield the loss's forward and backward pass, and the output layer's backward pass."""
        setting, model, recipe = self.setting, self.model, self.layout.recipe
        # The final norm saves its 32-bit input and, if it is trained, two 16-bit tensors.
        norm_bytes = MASTER_BYTES + (recipe.adapter is None) * 2 * ACTIVATION_BYTES
        loss = Memory(
            gradients=self._gradients(0.0),
            activations=self.kept + norm_bytes * setting.own_tokens * model.hidden,
            logits=logit_bytes(setting, model.vocabulary),
            buffers=self.gathered_head + self._weight_copies(0.0),
        )
        if recipe.preference == "dpo":
            yield self._in_reference(loss)
        last = self.layout.uses_fsdp * self.layers[self.widths.layers[-1]].gathered
        yield loss._replace(buffers=loss.buffers + self.has_root_unit * last)  # It prefetches.
        # FSDP keeps the buffer of its last all-gather until the forward pass ends.
        copies = loss.buffers + (last if self.shares_unit else self.gathered_head)
        copies = np.maximum(copies, self._autocast_copies())
        yield loss._replace(logits=FORWARD_LOGITS * loss.logits, buffers=copies)
        gradient = self.head_gradient
        if recipe.effective_loss == "fused" and not self.casts_tables:
            gradient = gradient + MASTER_BYTES * self.head.trained  # Summed over the tiles.
        logit_gradient = ACTIVATION_BYTES * setting.group_tokens * model.vocabulary
        yield loss._replace(
            logits=np.minimum(loss.logits, logit_gradient),
            buffers=self.gathered_head + self._weight_copies(last) + gradient,
        )

    def _in_layer(self, widths: Widths, layer: State) -> Iterator[Memory]:
        """Yield both passes of a layer if it is the last, and its backward pass if the first."""
        shares_unit, uses_fsdp = self.shares_unit, self.layout.uses_fsdp
        whole = whole_layer(self.setting, widths)
        kept = kept_bytes(self.setting, widths, whole)
        working = backward_bytes(self.setting, widths, whole)
        gathered = uses_fsdp * layer.gathered
        # A unit is copied out of its all-gather buffer while that of the unit before still exists.
        gathering = self._weight_copies(gathered) + 2 * gathered + shares_unit * self.gathered_table
        yield Memory(
            gradients=self._gradients(0.0), activations=self.kept - kept, buffers=gathering
        )

        # The feed-forward block has one weight gradient at its peak. FSDP holds all those of a
        # layer, but by then the block's activations are freed.
        gradient = self.fresh_bytes * layer.trained
        block = working - sum(whole) + whole.feed_forward
        fresh = np.maximum(MATRIX_SHARE * gradient, uses_fsdp * gradient - block)
        fresh = fresh + shares_unit * (self.head_gradient + self.gathered_table)
        # FSDP still reduces the output layer or, one layer on, the last layer.
        freed = kept + (self.layout.sharding == "gradients") * gathered
        reducing = uses_fsdp * np.maximum((not shares_unit) * self.head_gradient, gradient - freed)
        table_shard = self.table.memory.gradients
        yield Memory(
            gradients=self._gradients((not shares_unit) * self.head.memory.gradients),
            activations=self.kept - kept + working,
            buffers=self._weight_copies(2 * gathered) + reducing + fresh,
        )
        prefetched = np.maximum((not shares_unit) * self.gathered_table, gathered)
        yield Memory(
            gradients=self._gradients(self.state.gradients - table_shard - layer.memory.gradients),
            activations=working,
            buffers=gathered + prefetched + uses_fsdp * gradient + fresh,
        )

    def _at_embedding(self) -> Memory:
        """Return the end of the backward pass, where a tied matrix adds up two gradients."""
        fresh = (3 if self.is_tied else 1 + self.has_root_unit) * self.table_gradient
        first_layer = self.fresh_bytes * self.layers[0].trained
        return Memory(
            gradients=self._gradients(self.state.gradients - self.table.memory.gradients),
            buffers=fresh + self.gathered_table + self.layout.uses_fsdp * first_layer,
        )
