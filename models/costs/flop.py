"""The FLOP per token of training a transformer, from which model FLOP utilisation (MFU) follows.

The count covers the matrix products of the layers and of the output layer, and the attention core.
It depends on no layout and on no GPU.
"""

from planner.models.costs.widths import Widths, widths_of
from planner.models.descriptions.transformer import Transformer


def training_flop(
    model: Transformer, sequence: int, *, causal: bool, frozen: bool = False
) -> float:
    """Return the FLOP per token of a forward and a backward pass, without recomputation.

    With `causal`, a query counts the keys that it sees, as in NVIDIA's performance tables.
    Otherwise it counts the whole sequence or window, as the MFU of PaLM does. The matrices of a
    `frozen` model have no weight gradient, and its adapters are not counted.
    """
    # 2 FLOP each for the forward product, the input gradient and the weight gradient.
    per_parameter = 4 if frozen else 6

    def layer_flop(widths: Widths) -> float:
        forward_attention = 0.0
        if attention := widths.attention:
            unmasked = min(attention.window or sequence, sequence)
            keys = attention.seen(sequence) if causal else unmasked
            forward_attention = attention.flop_per_key * keys
        # The backward pass of attention costs twice as much as the forward pass.
        return per_parameter * widths.passed_parameters + 3 * forward_attention

    widths = widths_of(model)
    by_kind = [layer_flop(kind) for kind in widths.kinds]
    layers = sum(by_kind[kind] for kind in widths.layers)
    output = per_parameter * model.vocabulary * model.hidden

    # A multi-token prediction layer adds a layer, a matrix that joins two inputs, and an output.
    joining = per_parameter * 2 * model.hidden**2
    prediction = by_kind[widths.prediction_kind] + joining + output
    return float(layers + output + (model.prediction_layers or 0) * prediction)
