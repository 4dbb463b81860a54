"""Models, a layout and a GPU that are small enough to be priced by hand.

The models have h = 8 and 4 heads. A micro-batch is 3 samples of 16 tokens on 2 context ranks and a
tensor group of 2: 24 tokens in the group, 12 on a GPU. Products run at
1000 x 0.75 / (1 + 2 x 2 / 8) = 500 FLOP/s, and memory moves 100 B/s.
"""

from flat_layouts import changed, layout_of

from planner.models.costs.compute import Device
from planner.models.costs.parts import Links, Ring
from planner.models.costs.pricing import model_costs
from planner.models.costs.setting import Setting
from planner.models.costs.widths import widths_of
from planner.models.descriptions.hardware import Calibration
from planner.models.descriptions.transformer import Transformer

SMALL = {"layers": 2, "hidden": 8, "heads": 4, "feed_forward": 12, "vocabulary": 20, "gated": True}
DENSE = Transformer(**SMALL, key_value_heads=2)
"""Queries and output 64 each, keys and values 32 each, feed-forward 288."""
MOE = Transformer(
    **SMALL,
    **{"head_size": 2, "rope_size": 1, "value_size": 3, "query_rank": 6, "key_value_rank": 5},
    **{"experts": 8, "experts_per_token": 3, "expert_feed_forward": 4, "shared_feed_forward": 6},
)
"""An expert has 96 parameters. Replicated: 48 + 48 down and 64 of the router. Divided: 72 + 100 up,
96 of the output and 144 of the shared experts."""

FIT = Calibration().model_copy(
    update={
        **{"matrix_efficiency": 0.75, "matrix_width": 2, "kernel_time": 0.5, "token_bytes": 11},
        **{"score_bytes": 13, "logit_bytes": 17, "update_bytes": 19, "batch_time": 0.375},
        **{"launch_time": 3, "collective_launch": 0.7, "context_launch": 0.3, "expert_launch": 5},
        **{"attention_speed": 0.8, "attention_keys": 3, "softmax_flop": 7},
        **{"inner_bytes": 2, "weight_bytes": 5, "cast_bytes": 1.5},
        **{"fp8_efficiency": 0.8, "mxfp8_efficiency": 0.75, "nvfp4_efficiency": 0.6},
        **{"link_efficiency": 0.8, "small_group_loss": 2, "hop_time": 0.25},
        **{"collective_time": 1.5, "network_efficiency": 0.5, "exchange_efficiency": 0.4},
        **{"context_time": 0.75, "buckets_per_gb": 1e7, "handoff_time": 0.6},
        **{"tensor_exposed": 0.4, "context_exposed": 0.2, "experts_exposed": 0.1},
        **{"gradients_exposed": 0.15, "optimizer_exposed": 0.35, "sharding_exposed": 0.3},
        **{"expert_efficiency": 0.9, "expert_weight_bytes": 3, "routing_bytes": 4},
        **{"alltoall_bytes": 6, "routing_time": 0.9, "partial_graph_launch": 0.45},
        **{"logit_memory": 9, "reserved_share": 0.2, "reserved_size": 30},
    }
)
DEVICE = Device(1000, 100, FIT, peak_8bit=2000, peak_4bit=4000)
LAYOUT = layout_of(tensor=2, context=2, data=4, micro_batch=3, expert=2)
LINKS = Links(
    inside=50,
    is_mesh=False,
    domain=4,
    is_one_domain=False,
    outside=40,
    latency=0.125,
    shard=Ring(0.5, 0.01, uses_nics=True),
    expert_shard=Ring(0.25, 0.03),
)
COMPUTE = 35.04 + 25.2 + 10.56 + 14.4 + 0.5
"""Of the forward pass of a dense layer."""
ALL_REDUCE = 21.2
RING = 10.35
"""Of context parallelism."""
WAITS = 2 * ALL_REDUCE + 0.2 * RING
SMALL_TENSORS = 1.01
"""The allowance for statistics and indices in a layer that differs from Llama's."""
MOE_KEPT = 4320 + 12 * 8 * (4 + 9)
"""For each of 8 experts, a token also has a score of 4 bytes and 9 bytes of the permutation."""


def setting(links=LINKS, device=DEVICE, **changes):
    return Setting.of(16, changed(LAYOUT, **changes), device, links)


def layer(model=DENSE):
    return widths_of(model).kinds[0]


def priced(model=DENSE, links=LINKS, **changes):
    return model_costs(model, 16, changed(LAYOUT, **changes), DEVICE, links)
