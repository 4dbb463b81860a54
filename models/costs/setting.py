"""What every formula of `pricing` reads: a layout on some GPUs, and the tokens that each has."""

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
    """Return all constants by name, with the ideal value for those that are not given.

    While constants are being fitted they are arrays.
    """
    given = {name: value for name, value in vars(fit).items() if value is not None}
    return SimpleNamespace(**(IDEAL_MECHANISMS | given))


class Setting(NamedTuple):
    """One micro-batch in a layout."""

    sequence: Values
    layout: Layout
    device: Device
    links: Links
    fit: SimpleNamespace
    """The constants of `device.fit`."""
    group_tokens: Values
    """Tokens of a tensor group: b s / c."""
    own_tokens: Values
    """Tokens whose norms and residuals one GPU has: b s / (c t) with sequence parallelism."""

    @classmethod
    def of(cls, sequence: Values, layout: Layout, device: Device, links: Links) -> "Setting":
        """Return the setting for samples of `sequence` tokens."""
        sequences = float(layout.recipe.sequences_per_sample) * layout.micro_batch
        group_tokens = sequence * sequences / layout.context
        own_tokens = group_tokens / layout.sequence_split
        fit = constants_of(device.fit)
        return cls(sequence, layout, device, links, fit, group_tokens, own_tokens)

    @property
    def loss_chunks(self) -> Values:
        """The chunks of tokens whose logits exist one after the other."""
        return self.layout.loss_chunks(self.sequence) if self.layout.follows_torchtitan else 1

    def key_value_split(self, widths: Widths) -> Values:
        """Return among how many GPUs keys and values are divided; further GPUs repeat a head."""
        heads = widths.attention.key_value_heads if widths.attention else 1
        return np.minimum(self.layout.tensor, heads)

    def dense_parameters(self, widths: Widths) -> Values:
        """Return the parameters that one GPU computes with, without routed experts."""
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
