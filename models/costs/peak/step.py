"""Sizes for the peak memory of a fine-tuning step: state, gradients and gathered weights.

The peak is the largest memory at several moments of the step, whose formulas share these sizes.

The "head" is the output layer, and the "tables" are the embedding and the head. FSDP shards the
weights, and gathers one "unit" of them at a time, such as a layer. It then reduces the unit's
gradient to a shard, while the backward pass goes on with the next unit.

The GPU runs the whole model.
"""

from collections.abc import Sequence

import numpy as np

from planner.models.costs.layout import Values, only_if
from planner.models.costs.parts import Memory
from planner.models.costs.schedule import end_units
from planner.models.costs.setting import Setting
from planner.models.costs.state.unit import State
from planner.models.costs.state.weights import COMPUTED_BYTES, MASTER_BYTES
from planner.models.costs.widths import widths_of
from planner.models.descriptions.transformer import Transformer


class TrainingStep:
    """The state of a whole model on one GPU, and how the framework holds it during a step.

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

        # A tied head shares the embedding's matrix. `end_units` names the units of both tables; one
        # is "tied" if the model ties them, unless fine-tuning trains a separate copy of either.
        self.is_tied = "tied" in end_units(layout, is_tied=model.tied)
        self.head = embedding if self.is_tied else output
        self.trained_tables = embedding.trained + only_if(not self.is_tied, output.trained)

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

        # DeepSpeed gathers and reduces single tensors instead of units; see `zero`.
        self.has_units = layout.uses_fsdp and layout.framework != "deepspeed"

        # If FSDP wraps only the layers, both tables belong to its root unit, which stays gathered.
        # FSDP1 does so, and it is assumed of a job that is not priced as our exports run it.
        wraps_only_layers = layout.uses_fsdp1 or layout.recipe.as_exported is False
        self.has_root_unit = self.has_units and wraps_only_layers

        # A head in the embedding's unit is neither reduced nor freed until the backward pass ends.
        self.tables_share_unit = self.is_tied or self.has_root_unit

        # Bytes that FSDP gathers for the unit of each table.
        if not self.has_units:
            self.gathered_embedding = self.gathered_head = 0.0
        elif layout.is_unwrapped:  # The root unit holds the layers too.
            self.gathered_embedding = self.gathered_head = self.unsharded_weights
        elif self.tables_share_unit:
            self.gathered_embedding = self.gathered_head = embedding.gathered + output.gathered
        else:
            self.gathered_embedding = embedding.gathered
            self.gathered_head = output.gathered

    def gradient_bytes(self, computed: Values) -> Values:
        """Return the bytes of gradients that exist once this backward pass has made `computed`.

        `computed` is in bytes too. It does not matter if all gradients are already allocated, as
        they are after an earlier micro-batch, and always in DeepSpeed's ZeRO-3.
        """
        exist_already = (self.layout.micro_batches > 1) | self.layout.uses_prefetch_buckets
        shards = np.where(exist_already, self.state.gradients, computed)

        # The last backward pass replaces unreduced gradients by their shards, unit by unit.
        return np.maximum(shards, self._unreduced_gradients())

    def _unreduced_gradients(self) -> Values:
        """Return the bytes of the gradients that Trainer's FSDP accumulates without sharding."""
        layout = self.layout
        if not layout.uses_trainer_fsdp or layout.recipe.effective_sync_each_batch:
            return 0.0
        return only_if(layout.micro_batches > 1, COMPUTED_BYTES * self.trained_parameters)

    def gathered_layer(self, layer: State) -> Values:
        """Return the bytes that FSDP gathers for a layer; 0 unless it is a unit of its own."""
        is_unit = self.has_units and not self.layout.is_unwrapped
        return layer.gathered if is_unit else 0.0

    def weight_copies(self, under_zero3: Values) -> Values:
        """Return the bytes of gathered or 16-bit weights between the two passes, without the head.

        The caller gives the amount under ZeRO-3, which depends on the exact moment.
        """
        layout = self.layout
        if self.has_units and self.is_zero2:
            return self.unsharded_weights - self.gathered_head
        if self.has_units:
            return under_zero3
        if layout.recompute == "full":  # No copies are saved for the backward pass.
            return 0.0
        return self.autocast_copies()

    def autocast_copies(self) -> Values:
        """Return the 16-bit copies of the layers' weights, which last through the forward pass."""
        if not self.layout.uses_autocast:
            return 0.0
        return COMPUTED_BYTES * (self.trained_parameters - self.trained_tables)
