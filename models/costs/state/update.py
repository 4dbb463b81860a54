"""The time of the optimizer step, on the GPU or offloaded to the host, and the host's memory.

On the GPU, the step takes its memory traffic divided by the memory bandwidth; Muon adds matrix
products. An offloaded step takes the transfers to and from the host, plus the update by its CPUs.
"""

import numpy as np

from planner.models.costs.kernels.rates import matrix_rate
from planner.models.costs.layout import Layout, Values, only_if
from planner.models.costs.setting import Setting
from planner.models.costs.state.weights import MASTER_BYTES, Weights, routed_weights
from planner.models.costs.widths import Widths

ADAMW_BYTES = 16.0
"""Bytes per parameter of weight, gradient and optimizer state in standard training with AdamW."""
HOST_LINK_BANDWIDTH = 5e9
"""Bytes per second of DeepSpeed's copies between a GPU and its host; runs imply 4 to 6 GB/s."""
HOST_UPDATE_RATE = 1e9
"""Parameters per second of a node's whole optimizer step, of which CPU Adam is only a part. Runs
imply 0.5 to 1.8 billion (DeepSpeed issues 6695 and 6834, arXiv 2505.12242, our benchmark)."""
HOST_GPUS = 8
"""The most GPUs that share the CPUs of a node."""
NEWTON_SCHULZ_FLOP = 5 * 5
"""Muon's FLOP for an m x n matrix with m <= n, divided by m^2 n. Each of five Newton-Schulz steps
takes 4 m^2 n + 2 m^3, which is 5 m^2 n for a typical n = 2 m."""


def update_seconds(setting: Setting, parameters: Values) -> Values:
    """Return the seconds per step in which one GPU's `parameters` are updated."""
    layout = setting.layout
    if layout.recipe.offload != "none":
        return _offloaded_update_seconds(setting, parameters)

    # `update_bytes` is the memory traffic per parameter, as fitted to AdamW. Only the cost model
    # for fine-tuning scales it by the actual bytes of state per parameter (`byte_widths`).
    uses_fine_tuning_model = layout.has_moving_peak
    scale = sum(layout.byte_widths) / ADAMW_BYTES if uses_fine_tuning_model else 1
    return parameters * scale * setting.fit.update_bytes / setting.device.memory_bandwidth


def _offloaded_update_seconds(setting: Setting, parameters: Values) -> Values:
    """Return the seconds per step of an update by the host's CPUs, including the transfers."""
    layout = setting.layout
    recipe = layout.recipe

    # Sharded gradients are stored on the host, but summed on the GPU. So each micro-batch after the
    # first fetches their sum, and sends it back.
    shards_gradients = layout.zero_stage > 1
    round_trips = only_if(shards_gradients, layout.micro_batches - 1)
    summing_bytes = 2 * round_trips * recipe.gradient_bytes
    # Finally, a 32-bit gradient goes to the host and the new weight comes back.
    moved_bytes = summing_bytes + MASTER_BYTES + recipe.parameter_bytes

    # The GPUs of a host share its CPUs. They are the replicas within one NVLink domain, which has
    # `links.domain` GPUs.
    gpus_per_host = np.minimum(layout.replicas, min(setting.links.domain, HOST_GPUS))
    return parameters * (moved_bytes / HOST_LINK_BANDWIDTH + gpus_per_host / HOST_UPDATE_RATE)


def host_bytes(layout: Layout, trained: Values, dense: int = 0, routed: int = 0) -> Values:
    """Return the bytes that one GPU offloads to host memory.

    `trained`, `dense` and `routed` count parameters of the whole model. The last two matter only
    where frozen weights are offloaded.
    """
    recipe = layout.recipe
    # The host holds the optimizer state and a 32-bit gradient of each trained parameter.
    size = only_if(recipe.offload != "none", trained * (recipe.optimizer_bytes + MASTER_BYTES))
    if recipe.offload_weights:
        # It also holds the weights themselves; those that are not trained are given in bytes.
        size += trained * recipe.parameter_bytes + routed_weights(layout, routed).stored_frozen
        size += Weights.of(layout, dense, is_quantisable=True).stored_frozen
    return size / layout.optimizer_shards


def muon_seconds(setting: Setting, widths: Widths) -> Values:
    """Return the seconds per step in which Muon orthogonalises a GPU's share of a layer's updates.

    The work is proportional to the parameters of each matrix times its shorter side.
    """
    layout = setting.layout
    if layout.recipe.optimizer != "muon" or layout.recipe.adapter:
        return 0.0  # The few rows of an adapter cost next to nothing.

    work = setting.dense_parameters(widths) * widths.hidden / layout.optimizer_shards
    if experts := widths.experts:
        # A sharded optimizer divides the experts among all GPUs that share the dense state.
        # Otherwise a GPU updates all the expert weights that it computes with.
        gpus = layout.optimizer_shards * layout.tensor if layout.zero_stage else layout.expert_gpus

        # The layer has `total` experts with `parameters` each. Their matrices connect a token of
        # `token` elements to an inner layer of `width` elements.
        shorter_side = min(experts.width, experts.token)
        work = work + experts.total * experts.parameters / gpus * shorter_side

    flop_per_second = matrix_rate(setting, widths.hidden, split=1)
    return NEWTON_SCHULZ_FLOP * work / flop_per_second
