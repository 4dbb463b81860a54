"""The meaning, label and unit of each metric; `evaluation/metric_values.py` computes them.

Metrics named `evaluation_...` are measured on the held-out end of the recording.

The objective `affinity` is the total cost of the transitions that change GPU.

`is_main` marks the metrics that the summary of a plan shows. `sense` says whether less (the
default) or more is better, and `limit_field` names the input that puts a limit on the metric.
"""

from planner.models.base.limit_field import LimitField
from planner.models.base.measures import Measure
from planner.models.base.quantities import DURATION, SIZE
from planner.models.expert_placement.evaluation.metric_values import OBJECTIVES

METRICS = {
    **OBJECTIVES,
    # The objective, in comparison and on held-out tokens.
    "profile_to_contiguous": Measure(
        meaning="Objective, without moves, relative to the contiguous placement.",
        label="relative to contiguous",
        is_main=True,
    ),
    "evaluation_to_contiguous": Measure(
        meaning="`profile_to_contiguous` on held-out tokens.",
        label="relative to contiguous, held out",
    ),
    "evaluation_objective": Measure(meaning="Objective, without moves, on held-out tokens."),
    # Load balance.
    "peak_load": Measure(
        meaning="Load (tokens / speed) of the busiest GPU, per layer.", unit="tokens"
    ),
    "peak_to_average": Measure(
        meaning="Max / mean load of the GPUs, mean over layers.",
        label="max / mean of summed loads",
        is_main=True,
    ),
    "evaluation_peak_to_average": Measure(
        meaning="`peak_to_average` on held-out tokens.",
        label="max / mean of summed loads, held out",
    ),
    "step_balance": Measure(
        meaning="Sum of max / sum of mean load over steps and layers.",
        label="max / mean load per step, profiled",
        is_main=True,
    ),
    "evaluation_step_peak_to_average": Measure(
        meaning="Sum of max / sum of mean over held-out steps, mean over layers.",
        label="max / mean load per step, held out",
        is_main=True,
    ),
    "peak_to_average_by_layer": Measure(meaning="Max / mean load in each layer."),
    "peak_to_average_worst": Measure(
        meaning="Max / mean load in the worst layer.",
        limit_field=LimitField("limits.peak_to_average"),
    ),
    "peak_to_average_weighted": Measure(meaning="Sum of max / sum of mean over layers."),
    "peak_to_average_nearest": Measure(
        meaning="Mean of max / mean if each rank spreads its tokens over all its nearest replicas "
        "(GRACE-MoE). This is not SGLang's rule, `split: nearest`."
    ),
    "peak_to_average_sglang": Measure(
        meaning="`peak_to_average` under `split: nearest`, for a plan made for another split.",
        label="max / mean of summed loads in SGLang with DeepEP",
        is_main=True,
    ),
    # Load balance as the serving engines report it.
    "balancedness_vllm": Measure(
        meaning="Sum of mean / sum of max over layers (vLLM).", sense="max"
    ),
    "balancedness_sglang": Measure(meaning="Mean / max, mean over layers (SGLang).", sense="max"),
    "imbalance_ratio_trtllm": Measure(
        meaning="(Max - mean) / mean, mean over layers (TensorRT-LLM)."
    ),
    # Traffic between GPUs.
    "hops_per_token": Measure(meaning="`affinity` per token, as reported by ExFlow.", is_main=True),
    "evaluation_hops_per_token": Measure(
        meaning="`affinity` per token on held-out tokens.",
        label="hops per token, held out",
        is_main=True,
    ),
    "cross_gpu_share": Measure(meaning="Share of transitions that change GPU."),
    "cross_node_share": Measure(meaning="Share of transitions that change node."),
    "gpus_per_token": Measure(meaning="GPUs that a token reaches in a layer, its own included."),
    "nodes_per_token": Measure(meaning="Nodes that a token reaches in a layer, its own included."),
    "intra_node_traffic": Measure(meaning="Traffic between GPUs of the same node.", unit="tokens"),
    "inter_node_traffic": Measure(meaning="Traffic between nodes.", unit="tokens"),
    "busiest_link": Measure(meaning="The GPU pair with the most traffic over all layers."),
    "busiest_link_traffic": Measure(meaning="Traffic of that pair.", unit="tokens"),
    # Estimated times.
    "layer_time": Measure(
        meaning="Mean time of an MoE layer in a pass of `workload.tokens_per_pass` tokens: the "
        "slowest GPU's weight reads and FLOPs, plus dispatch and combine.",
        label="MoE layer time, profiled",
        unit=DURATION,
        is_main=True,
    ),
    "layer_compute_time": Measure(meaning="`layer_time` without the exchange.", unit=DURATION),
    "compute_time": Measure(
        meaning="`layer_compute_time`, summed over the layers and all passes of the profile.",
        unit=DURATION,
    ),
    "transfer_time": Measure(
        meaning="Transfer time of the busiest GPU port plus the busiest node port, summed over "
        "all-to-alls.",
        unit=DURATION,
    ),
    "time_proxy": Measure(
        meaning="Compute plus communication time, without latency or overlap.", unit=DURATION
    ),
    "time_proxy_worst": Measure(
        meaning="Compute plus communication time of the slowest layer.", unit=DURATION
    ),
    # Replicas and memory.
    "redundant_experts": Measure(meaning="Extra replicas per layer."),
    "experts_per_gpu": Measure(
        meaning="Slots of the fullest GPU over all layers.",
        limit_field=LimitField("limits.experts_per_gpu", is_count=True),
    ),
    "memory_per_gpu": Measure(
        meaning="Memory for the experts of the fullest GPU.",
        label="memory per GPU",
        unit=SIZE,
        limit_field=LimitField("limits.memory", unit=SIZE),
    ),
    "weights_per_gpu": Measure(
        meaning="All weights of that GPU, in the exported layout of attention.",
        label="weights per GPU",
        unit=SIZE,
    ),
    "cache_tokens": Measure(
        meaning="Tokens that SGLang's KV caches hold together, with the exported flags.",
        label="tokens in the KV cache",
        sense="max",
    ),
    "cache_requests": Measure(
        meaning="Requests of `workload.context` tokens that SGLang admits to those caches.",
        label="requests in the KV cache",
        sense="max",
    ),
    "cache_tokens_per_replica": Measure(
        meaning="The `cache_tokens` that one redundant expert per layer costs."
    ),
    "replica_memory": Measure(
        meaning="Memory for the extra replicas, mean over the GPUs.",
        label="replica memory per GPU",
        unit=SIZE,
        is_main=True,
    ),
    # Migration from the current placement.
    "moves": Measure(
        meaning="Replicas that must be copied to a GPU.",
        label="replicas moved",
        is_main=True,
        limit_field=LimitField("limits.moves", is_count=True),
    ),
    "moves_per_gpu": Measure(
        meaning="Most replicas that one GPU receives in one layer.",
        limit_field=LimitField("limits.moves_per_gpu", is_count=True),
    ),
    "migration_size": Measure(meaning="Size of the moved replicas.", unit=SIZE),
    "migration_time": Measure(
        meaning="Time to copy them sequentially at the lower of the two bandwidths.", unit=DURATION
    ),
    "migration_pause": Measure(
        meaning="Time to copy them in parallel: in each layer, that of the GPU that receives most, "
        "at the lower of `gpu_bandwidth` and its share of `node_bandwidth`.",
        unit=DURATION,
    ),
}
