"""The inputs that all formulas of the training cost model share, for one micro-batch.

A `Setting` bundles the parallel layout, the GPU, its links and the calibration constants, and
derives how many tokens and parameters one GPU computes with. Below, b is the number of sequences in
a micro-batch, s their length, and t and c the tensor- and context-parallel degrees.
"""

from types import SimpleNamespace
from typing import NamedTuple

import numpy as np

from planner.models.costs.adapters import adapter_parameters
from planner.models.costs.compute import Device
from planner.models.costs.layout import Layout, Values
from planner.models.costs.parts import Links
from planner.models.costs.widths import Widths
from planner.models.descriptions.hardware import IDEAL_MECHANISMS, Calibration


def constants_of(fit: Calibration) -> SimpleNamespace:
    """Return the constants of a calibration by name; those that it omits get their loss-free value.

    During a fit, each constant may be an array with one entry per candidate calibration.
    """
    given = {name: value for name, value in vars(fit).items() if value is not None}
    return SimpleNamespace(**(IDEAL_MECHANISMS | given))


class Setting(NamedTuple):
    """One micro-batch in a layout."""

    sequence: Values
    """Tokens of one sequence, s."""
    layout: Layout
    device: Device
    links: Links
    fit: SimpleNamespace
    """The calibration constants of `device.fit`, without any `None`."""
    group_tokens: Values
    """Tokens that one tensor-parallel group processes: b s / c."""
    gpu_tokens: Values
    """Tokens in one GPU's norms and residuals: b s / c, or b s / (c t) if sequence-parallel."""

    @classmethod
    def of(cls, sequence: Values, layout: Layout, device: Device, links: Links) -> "Setting":
        """Return the setting for samples of `sequence` tokens."""
        sequences = float(layout.recipe.sequences_per_sample) * layout.micro_batch
        group_tokens = sequence * sequences / layout.context
        gpu_tokens = group_tokens / layout.sequence_split
        fit = constants_of(device.fit)
        return cls(sequence, layout, device, links, fit, group_tokens, gpu_tokens)

    @property
    def loss_chunks(self) -> Values:
        """The number of chunks in which the loss is computed, one after the other."""
        # Only TorchTitan's exported recipe is modelled with a loss in several chunks.
        return self.layout.loss_chunks(self.sequence) if self.layout.follows_torchtitan else 1

    def key_value_split(self, widths: Widths) -> Values:
        """Return among how many GPUs keys and values are divided: at most one GPU per head."""
        heads = widths.attention.key_value_heads if widths.attention else 1
        return np.minimum(self.layout.tensor, heads)

    def dense_parameters(self, widths: Widths) -> Values:
        """Return the parameters that one GPU computes with, without routed experts."""
        # A tensor-parallel group divides most matrices evenly, and those of keys and values by
        # whole heads. Each of its GPUs has the rest, such as the router, in full.
        divided = widths.divided / self.layout.tensor
        key_value = widths.key_value / self.key_value_split(widths)
        return divided + key_value + widths.replicated

    def adapter_parameters(self, widths: Widths) -> Values:
        """Return the parameters of the adapters that one GPU computes with."""
        return adapter_parameters(widths, self.layout.recipe) / self.layout.tensor

    def routed_parameters(self, widths: Widths) -> Values:
        """Return the parameters of the routed experts that one GPU computes with."""
        if widths.experts is None:
            return 0.0
        return widths.experts.total * widths.experts.parameters / self.layout.expert_gpus

    def padded_routed_parameters(self, widths: Widths) -> Values:
        """Return `routed_parameters` with the padding that fills TorchTitan's uneven shards.

        FSDP2 gathers and reduces the padding too, and the first GPU holds a whole shard.
        """
        layout = self.layout
        experts = widths.experts
        parameters = self.routed_parameters(widths)
        if experts is None or not layout.follows_torchtitan or not layout.zero_stage:
            return parameters

        shards = layout.expert_shards
        local_experts = experts.total / layout.expert

        def growth(size: Values) -> Values:
            return np.ceil(size / shards) * shards / size

        # With more shards than experts, TorchTitan divides the rows of each matrix instead.
        down_share = experts.width * experts.token / experts.parameters
        by_rows = down_share * growth(experts.token) + (1 - down_share) * growth(experts.width)
        return parameters * np.where(shards > local_experts, by_rows, growth(local_experts))
