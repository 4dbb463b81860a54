"""The trained and frozen weights of one GPU, and the bytes of their number formats.

`Weights` says how many bytes are gathered before a pass, and how many are reduced after it. With
LoRA, only the adapters are trained, and the model's own weights are frozen and may be quantised.
Frozen weights have no gradient.
"""

from typing import NamedTuple

import numpy as np

from planner.models.costs.layout import Layout, Values

COMPUTED_BYTES = 2.0
"""Bytes of a parameter that FSDP has gathered."""
MASTER_BYTES = 4.0
"""Bytes of a 32-bit number."""
NF4_BYTES = 0.516
"""Bytes of a 4-bit weight with its quantised scales (Dettmers et al. 2023, arXiv 2305.14314)."""
FROZEN_BYTES = {"bf16": COMPUTED_BYTES, "nf4": NF4_BYTES, "int8": 1.0}
"""Bytes of a frozen weight, by its precision."""
QUANTISED_BYTES = {"fp8": 2.0, "mxfp8": 2 * (1 + 1 / 32), "nvfp4": 2 * (0.5 + 1 / 16)}
"""Bytes of a weight in Transformer Engine, by rows and by columns, with a scale for each block."""


class Weights(NamedTuple):
    """Some weights that one GPU computes with."""

    trained: Values
    """Number of trained parameters."""
    frozen: Values = 0.0
    """Bytes, not the number, of the frozen parameters."""
    widening: Values = 0.0
    """Further bytes of frozen parameters that are stored in 32 bits, but gathered in 16."""

    @classmethod
    def of(
        cls, layout: Layout, parameters: Values, adapters: Values = 0.0, *, is_quantisable: bool
    ) -> "Weights":
        """Return the weights for numbers of parameters; with LoRA, only `adapters` are trained."""
        if layout.recipe.adapter is None:
            return cls(parameters)
        precision = layout.recipe.frozen_precision if is_quantisable else "bf16"
        is_wide = precision == "bf16" and layout.stores_wide_frozen_weights
        widening = parameters * (MASTER_BYTES - COMPUTED_BYTES) if is_wide else 0.0
        return cls(adapters, parameters * FROZEN_BYTES[precision], widening)

    @property
    def stored_frozen(self) -> Values:
        """The bytes in which the frozen parameters are stored."""
        return self.frozen + self.widening

    def gathered(self, layout: Layout) -> Values:
        """Return the bytes of their all-gather."""
        if not layout.uses_fsdp:
            return self.trained * layout.recipe.parameter_bytes
        return self.trained * min(layout.recipe.parameter_bytes, COMPUTED_BYTES) + self.frozen

    def reduced(self, layout: Layout) -> Values:
        """Return the bytes of their reduce-scatter; Accelerate's FSDP2 reduces in 16 bits."""
        width = COMPUTED_BYTES if layout.uses_trainer_fsdp else layout.recipe.gradient_bytes
        return self.trained * width


def routed_weights(layout: Layout, parameters: Values) -> Weights:
    """Return the weights of routed experts, which `transformers` does not quantise by itself."""
    is_quantisable = layout.recipe.quantised_experts or not layout.recipe.uses_trainer
    return Weights.of(layout, parameters, is_quantisable=is_quantisable)


def cached_weight_bytes(layout: Layout) -> Values:
    """Return the bytes that Transformer Engine caches beside each 16-bit weight of a layer.

    The cache belongs to the layer's modules, so FSDP does not shard it.
    """
    recipe = layout.recipe
    if layout.framework != "megatron" or recipe.precision == "bf16":
        return 0.0
    return np.where(layout.gathers_quantised_weights, 0.0, QUANTISED_BYTES[recipe.precision])
