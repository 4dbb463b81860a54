"""Reads a job's sharding, recomputation, number formats and kernels from Megatron-LM's arguments.

For example, `--bf16 --fp8-format hybrid` gives the job field `{"precision": "fp8"}`.

Reading an argument records it as understood, so some are read even where their value is not needed.
"""

from typing import Any, get_args

from planner.formats.frameworks.megatron.arguments import Arguments
from planner.models.costs.layout import Recompute, Sharding
from planner.models.descriptions.job import RecomputedModule

_STRATEGIES: dict[str, Sharding] = {
    "no_shard": "none",
    "optim": "optimizer",
    "optim_grads": "gradients",
    "optim_grads_params": "parameters",
}
_16_BIT_TYPES = ("bf16", "bfloat16", "fp16", "float16")


def read_sharding(arguments: Arguments) -> Sharding:
    """Return which state is sharded over the data-parallel ranks."""
    is_distributed = arguments.has("use_distributed_optimizer")
    if arguments.has("use_megatron_fsdp", "use_custom_fsdp"):
        strategy = arguments.choice("data_parallel_sharding_strategy", _STRATEGIES)
        assert strategy is not None  # The argument has a default.
        return _STRATEGIES[strategy]
    if arguments.has("use_torch_fsdp2"):
        arguments.remark("assumed", "--use-torch-fsdp2 costs as much as Megatron-FSDP")
        stays_gathered = arguments.has("torch_fsdp2_no_reshard_after_forward")
        return "gradients" if stays_gathered else "parameters"
    return "optimizer" if is_distributed else "none"


def read_recomputation(arguments: Arguments, chunk_layers: int) -> tuple[Recompute, list[str]]:
    """Return the kind of recomputation, and the modules that are recomputed beside it.

    `chunk_layers` is the number of layers in the largest pipeline chunk.
    """
    granularity = arguments.choice("recompute_granularity", ("full", "selective"))
    method = arguments.text("recompute_method")
    layers = arguments.integer_or_zero("recompute_num_layers")
    if arguments.has("recompute_activations"):  # Shorthand for selective recomputation.
        granularity = "selective"
    elif granularity == "full" and method == "block" and not layers:
        granularity = None  # A block of no layers recomputes nothing.

    # The cost model checkpoints every layer on its own. The method `block` recomputes only so many
    # `layers` of a chunk, and `uniform` checkpoints them in groups of so many.
    has_retired_flag = arguments.has("checkpoint_activations", "activations_checkpoint_method")
    if granularity == "full" or has_retired_flag:
        if method == "block":
            differs_from_cost_model = layers < chunk_layers
        else:
            differs_from_cost_model = layers > 1
        if differs_from_cost_model:
            arguments.remark("unpriced", "priced as every layer singly", "recompute_num_layers")
        return "full", []

    modules = []
    if granularity == "selective":
        modules = (arguments.text("recompute_modules") or "").split()
    if arguments.has("moe_layer_recompute"):
        modules.append("moe")
    unpriced = [module for module in modules if module not in get_args(RecomputedModule)]
    if unpriced:
        arguments.remark("unpriced", f"--recompute-modules {' '.join(unpriced)}")

    # In a `Layout`, `selective` means the attention core. Any other list goes with `none`.
    priced = [module for module in dict.fromkeys(modules) if module not in unpriced]
    if priced == ["core_attn"]:
        return "selective", []
    return "none", priced


def read_precision(arguments: Arguments) -> dict[str, Any]:
    """Return the job fields for the number formats and the optimizer."""
    if not arguments.has("bf16", "fp16"):
        fix = "Add it, or give `--define bf16=true`."
        arguments.stop("bf16", "is missing, and training in 32 bits is not priced", fix)

    job: dict[str, Any] = {"framework": "megatron", "precision": "bf16"}
    if arguments.has("fp4_format"):
        job["precision"] = "nvfp4"
    elif arguments.has("fp8_format", "fp8_hybrid", "fp8_e4m3"):
        job["precision"] = "mxfp8" if arguments.text("fp8_recipe") == "mxfp8" else "fp8"
    if arguments.choice("optimizer", ("adam", "muon", "dist_muon")) != "adam":
        job["optimizer"] = "muon"

    gradient_types = {
        arguments.text("main_grads_dtype"),
        arguments.text("megatron_fsdp_main_grads_dtype"),
    }
    has_16_bit_switch = arguments.has("grad_reduce_in_bf16", "fp16")
    asks_for_16_bits = has_16_bit_switch or gradient_types.intersection(_16_BIT_TYPES)
    if not arguments.has("accumulate_allreduce_grads_in_fp32") and asks_for_16_bits:
        job["gradient_bytes"] = 2

    # The optimizer holds a master weight and two moments, each in 4 bytes unless stated otherwise.
    if arguments.has("use_precision_aware_optimizer"):
        type_bytes = dict.fromkeys(_16_BIT_TYPES, 2) | {"fp8": 1, "uint8": 1}
        names = ("main_params_dtype", "exp_avg_dtype", "exp_avg_sq_dtype")
        state_types = [arguments.text(name) or "" for name in names]
        job["optimizer_bytes"] = sum(type_bytes.get(dtype, 4) for dtype in state_types)
    return job


def lacks_transformer_engine(arguments: Arguments) -> bool:
    """Return whether Transformer Engine, which fuses attention by default, is not in use."""
    is_local = arguments.text("transformer_impl") == "local"
    return is_local or not arguments.version_has("transformer_impl")


def read_kernels(arguments: Arguments) -> dict[str, Any]:
    """Return the job fields for the choice of kernels and the overlap of communication."""
    dispatcher = arguments.text("moe_token_dispatcher_type")
    flex_backend = arguments.choice("moe_flex_dispatcher_backend", ("deepep", "hybridep"))
    cuda_graphs = _cuda_graphs(arguments)
    has_flash = arguments.has("use_flash_attn") or not lacks_transformer_engine(arguments)
    is_unfused = arguments.text("attention_backend") in ("unfused", "local")
    has_fused_loss = arguments.has("cross_entropy_loss_fusion")
    has_engine_loss = has_fused_loss and arguments.text("cross_entropy_fusion_impl") == "te"
    return {
        "native_loss": not has_engine_loss,
        "sequence_parallel": arguments.has("sequence_parallel"),
        "flash_attention": has_flash and not is_unfused,
        "overlap_gradients": arguments.has("overlap_grad_reduce", "use_torch_fsdp2"),
        "overlap_tensor": arguments.has("tp_comm_overlap"),
        "overlap_experts": arguments.has("overlap_moe_expert_parallel_comm"),
        "dispatcher": flex_backend if dispatcher == "flex" else "alltoall",
        "cuda_graphs": cuda_graphs,
    }


def _cuda_graphs(arguments: Arguments) -> str:
    """Return how much of a step is captured in CUDA graphs: `none`, `partial` or `full`."""
    choices = {arguments.text("cuda_graph_impl"), arguments.text("cuda_graph_scope")}
    has_switch = arguments.has("enable_cuda_graph", "external_cuda_graph")
    if "none" in choices and not has_switch:  # `none` is the default of `cuda_graph_impl`.
        return "none"
    return "full" if "full_iteration" in choices else "partial"
