"""The rate of a GPU's matrix products, and the memory traffic of the kernels around them.

A matrix product takes its FLOP divided by a calibrated share of the GPU's peak, which depends on
the precision and on the width of the matrix. Dense layers, routed experts, adapters and the loss
share these rates.
"""

from planner.models.costs.layout import Values, only_if
from planner.models.costs.setting import Setting

DEQUANTISATION_BYTES = {"bf16": 0.0, "nf4": 0.5 + 2, "int8": 1.0 + 2}
"""Bytes read and written per frozen weight in each pass."""
AUTOCAST_BYTES = 4 + 2
"""Bytes read and written to cast a 32-bit weight, or its gradient."""


def precision_gain(setting: Setting) -> Values:
    """Return the speed-up of the layers' matrix products in the recipe's precision over 16 bits.

    It is 1 on a GPU that has no peak for the precision.
    """
    device = setting.device
    fit = setting.fit
    peak, efficiency = {
        "bf16": (None, 1.0),
        "fp8": (device.peak_8bit, fit.fp8_efficiency),
        "mxfp8": (device.peak_8bit, fit.mxfp8_efficiency),
        "nvfp4": (device.peak_4bit, fit.nvfp4_efficiency),
    }[setting.layout.recipe.precision]
    if peak is None:
        return 1.0
    return efficiency * peak / device.peak


def matrix_rate(setting: Setting, hidden: int, split: Values) -> Values:
    """Return the 16-bit FLOP/s of one GPU, if each matrix is divided among `split` GPUs.

    Narrow matrices are less efficient: the rate halves where hidden / split is `matrix_width`.
    """
    narrowness = 1 + setting.fit.matrix_width * split / hidden
    return setting.device.peak * setting.fit.matrix_efficiency / narrowness


def product_seconds(setting: Setting, hidden: int, parameters: Values) -> Values:
    """Return the forward seconds of matrices with so many `parameters` in a whole tensor group."""
    tensor = setting.layout.tensor
    rate = matrix_rate(setting, hidden, tensor) * precision_gain(setting)
    return 2 * setting.group_tokens * parameters / tensor / rate


def conversion_bytes(setting: Setting) -> float:
    """Return the memory traffic of converting a dense weight to 16 bits for one pass."""
    recipe = setting.layout.recipe
    if setting.layout.casts_frozen_weights and not recipe.is_quantised:
        return AUTOCAST_BYTES
    if recipe.adapter:
        return DEQUANTISATION_BYTES[recipe.frozen_precision]
    if setting.layout.framework == "transformers" and recipe.master_weights:
        return AUTOCAST_BYTES
    return 0


def traffic_per_inner_element(setting: Setting) -> Values:
    """Return the bytes of memory traffic per activation element between two matrices."""
    is_cast = setting.layout.recipe.precision != "bf16"
    return setting.fit.inner_bytes + only_if(is_cast, setting.fit.cast_bytes)
