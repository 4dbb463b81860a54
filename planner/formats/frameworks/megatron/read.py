r"""Megatron-LM's arguments as a job and a layout, and a layout as arguments.

    torchrun pretrain_gpt.py --num-layers 32 --hidden-size 4096 --num-attention-heads 32 \
        --seq-length 4096 --micro-batch-size 1 --global-batch-size 256 --bf16 \
        --tensor-model-parallel-size 2 --use-distributed-optimizer

`read` takes such a command, a script that runs it, or the table of arguments in its log. It returns
a `Configuration`, with remarks on whatever the prediction has to assume or leaves out.

`_spell` goes the other way. It writes another layout as arguments that the user's version of
Megatron-LM accepts, so that a recommendation can be shown as edits to the user's own file.
"""

import re
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Any, get_args

from planner.formats.frameworks.configuration import (
    UNKNOWN,
    Configuration,
    Node,
    Setup,
    Supplied,
)
from planner.formats.frameworks.logs import Log
from planner.formats.frameworks.megatron.arguments import FLAGS, HARMLESS, Arguments, dashed
from planner.formats.frameworks.megatron.job import MegatronJob, ignores_tensor_overlap
from planner.formats.frameworks.megatron.layout import serialises_gathers, value_words
from planner.formats.frameworks.megatron.shape import read_chunks, read_model
from planner.formats.source import whole
from planner.models.costs.layout import FSDP, Layout, Recompute, Sharding
from planner.models.descriptions.job import RecomputedModule

CONNECTIONS = "CUDA_DEVICE_MAX_CONNECTIONS"
OVERLAPPED_GATHER = "--overlap-param-gather"
_STRATEGIES: dict[str, Sharding] = {
    "no_shard": "none",
    "optim": "optimizer",
    "optim_grads": "gradients",
    "optim_grads_params": "parameters",
}
_16_BIT_TYPES = ("bf16", "bfloat16", "fp16", "float16")

# Two passages of the launch scripts that this project exports.
_EXPORTED_NODES = re.compile(r"\(([\d|]+)\)\s+pool=(\S+) gpus=(\d{1,4}) kind=(\S+)")
"""`(0|1) pool=fast gpus=8 kind=h100`, which describes the nodes 0 and 1."""
_RANK_TABLE = re.compile(r"RANKS_BY_NODE = \[\r?\n((?: *\[(?:\d{1,7}(?:, )?)+\],\r?\n)+)")
"""A Python list with one line per node, such as `[0, 1, 4, 5],`."""


def read(path: Path, supplied: Supplied) -> Configuration:
    """Return the configuration of a script, a command or a log; raises `InputError`."""
    arguments = Arguments(Log(path), supplied)
    _refuse_unsupported(arguments)

    model = supplied.model or read_model(arguments)
    stages = arguments.needed("pipeline_model_parallel_size")
    chunks = read_chunks(arguments, model.layers, stages)
    tensor = arguments.needed("tensor_model_parallel_size")
    recompute, recomputed_modules = _recomputation(arguments, max(chunks))
    expert = arguments.needed("expert_model_parallel_size")
    expert_tensor = arguments.number("expert_tensor_parallel_size") or tensor
    layout = Layout(
        tensor=tensor,
        pipeline=stages,
        interleave=len(chunks) // stages,
        context=arguments.needed("context_parallel_size"),
        expert=expert if model.moe_layers else 1,
        expert_tensor=expert_tensor if model.moe_layers else 1,
        micro_batch=arguments.needed("micro_batch_size"),
        sharding=_sharding(arguments),
        recompute=recompute,
    )

    batch = supplied.batch or arguments.number("global_batch_size") or None
    job = _precision(arguments) | _kernels(arguments) | {"recompute_modules": recomputed_modules}
    if job["overlap_tensor"] and ignores_tensor_overlap(model):
        job["overlap_tensor"] = False
        arguments.remark("assumed", "it has no effect with latent attention", "tp_comm_overlap")
    job["sequence"] = supplied.sequence or arguments.needed("seq_length")
    if batch:
        job["global_batch"] = batch

    # With one optimizer instance there is no outer group, so the state is sharded over all ranks.
    state_copies = 1
    if layout.uses_fsdp:
        state_copies = arguments.needed("num_distributed_optimizer_instances")
    shards_outer_group = arguments.text("outer_dp_sharding_strategy") == "optim"
    job["outer_sharding"] = shards_outer_group or state_copies == 1

    # A logged step time describes this job only if the user has not changed it since.
    changed_arguments = arguments.defined - {"vocab_size", "world_size"}
    is_as_logged = not changed_arguments and not supplied.sequence

    # An argument counts as unknown if nothing has asked for it, so the warnings come last.
    improvements = _free_improvements(arguments)
    _remark_on_unpriced(arguments)

    flags = {_flag(name): place for name, place in arguments.written.items()}
    return Configuration(
        program="Megatron-LM",
        model=model,
        job=job,
        layout=layout,
        chunks=chunks,
        state_copies=state_copies,
        is_fp16=arguments.has("fp16"),
        spell=partial(_spell, arguments),
        written=flags | arguments.variables,
        groups=[[_flag(name) for name in group.split()] for group in FLAGS["groups"]],
        required=_required_settings(arguments, batch),
        harmful=[OVERLAPPED_GATHER] if serialises_gathers(layout) else [],
        improvements=improvements,
        search=_supported_search(arguments, layout),
        gpus=arguments.gpus,
        gpus_per_node=arguments.gpus_per_node,
        nodes=_exported_nodes(arguments.source.text),
        step_time=arguments.step_time(batch) if is_as_logged else None,
        peak_memory=arguments.peak_memory(),
        is_available=lambda name: name == CONNECTIONS or arguments.is_available(name),
        remarks=arguments.remarks,
    )


def _flag(name: str) -> str:
    return f"--{dashed(name)}"


def _free_improvements(arguments: Arguments) -> dict[str, Any]:
    """Return the job fields that a recommendation may set without changing the training result."""
    improvements: dict[str, Any] = {}
    if arguments.is_available("sequence_parallel"):
        improvements["sequence_parallel"] = True
    if arguments.is_available("use_flash_attn"):
        improvements["flash_attention"] = True
    if arguments.is_available("overlap_grad_reduce"):
        improvements["overlap_gradients"] = True
    return improvements | {"outer_sharding": True, "recompute_modules": []}


def _required_settings(arguments: Arguments, batch: int | None) -> list[str]:
    """Return the settings that must have the exported value for the prediction to hold."""
    required = [_flag(name) for name in FLAGS["required"]]
    if not batch:  # Its default depends on the layout.
        required.append("--global-batch-size")
    if not arguments.has_table:  # A log does not show the environment, so it cannot be checked.
        required.append(CONNECTIONS)
    return required


def _exported_nodes(text: str) -> list[Node]:
    """Return the nodes that an exported launch script describes, with their renumbered ranks."""
    nodes = []
    for node_numbers, pool, gpus, gpu_name in _EXPORTED_NODES.findall(text):
        nodes += [Node(pool, gpu_name, int(gpus))] * len(node_numbers.split("|"))

    table = _RANK_TABLE.search(text)
    if not table:
        return nodes
    node_ranks = [tuple(map(int, re.findall(r"\d+", line))) for line in table[1].splitlines()]

    # An edited table says nothing unless it still gives each GPU a rank of its own.
    all_ranks = sorted(rank for ranks in node_ranks for rank in ranks)
    has_all_nodes = [len(ranks) for ranks in node_ranks] == [node.gpus for node in nodes]
    if not has_all_nodes or all_ranks != list(range(len(all_ranks))):
        return nodes
    return [node._replace(ranks=ranks) for node, ranks in zip(nodes, node_ranks, strict=True)]


def _is_zero(value: str) -> bool:
    return bool(re.fullmatch(r"0\.?0*", value))


def _refuse_unsupported(arguments: Arguments) -> None:
    """Raise `InputError` for a feature that cannot be planned, or a fork's renamed argument."""
    active = [name for name, place in arguments.written.items() if not _is_zero(place.value)]
    for pattern, what in FLAGS["unsupported"].items():
        for name in filter(re.compile(pattern).fullmatch, active):
            fix = f"To plan the job without it, give {arguments.definition(name, 'false')}."
            arguments.stop(name, f"is not supported: {what}", fix, "import-unsupported")
    arguments.refuse_lookalikes(active, FLAGS["lookalikes"])


def _sharding(arguments: Arguments) -> Sharding:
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


def _recomputation(arguments: Arguments, chunk_layers: int) -> tuple[Recompute, list[str]]:
    """Return the kind of recomputation, and the modules that are recomputed beside it."""
    granularity = arguments.choice("recompute_granularity", ("full", "selective"))
    method = arguments.text("recompute_method")
    layers = arguments.number("recompute_num_layers")
    if arguments.has("recompute_activations"):  # Shorthand for selective recomputation.
        granularity = "selective"
    elif granularity == "full" and method == "block" and not layers:
        granularity = None  # A block of no layers recomputes nothing.

    # The cost model checkpoints every layer on its own. The method `block` recomputes only so many
    # `layers` of a chunk, and `uniform` checkpoints them in groups of so many.
    is_old_form = arguments.has("checkpoint_activations", "activations_checkpoint_method")
    if granularity == "full" or is_old_form:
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


def _precision(arguments: Arguments) -> dict[str, Any]:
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


def _lacks_transformer_engine(arguments: Arguments) -> bool:
    """Return whether Transformer Engine, which fuses attention by default, is not in use."""
    is_local = arguments.text("transformer_impl") == "local"
    return is_local or not arguments.is_available("transformer_impl")


def _kernels(arguments: Arguments) -> dict[str, Any]:
    """Return the job fields for the choice of kernels and the overlap of communication."""
    dispatcher = arguments.text("moe_token_dispatcher_type")
    flex_backend = arguments.choice("moe_flex_dispatcher_backend", ("deepep", "hybridep"))
    cuda_graphs = _cuda_graphs(arguments)
    has_flash = arguments.has("use_flash_attn") or not _lacks_transformer_engine(arguments)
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


def _supported_search(arguments: Arguments, layout: Layout) -> dict[str, Any]:
    """Return the limits that keep the search to layouts that the user's installation can run."""
    search: dict[str, Any] = {}
    lacks_engine = _lacks_transformer_engine(arguments)
    lacks_context = lacks_engine or not arguments.is_available("context_parallel_size")
    if lacks_context:
        search["context"] = [layout.context]

    # Megatron-FSDP is not proposed to such an installation either, nor for a job in fp16.
    lacks_fsdp = (
        lacks_context or arguments.has("fp16") or not arguments.is_available("use_megatron_fsdp")
    )
    if lacks_fsdp and layout.sharding not in FSDP:
        can_shard = arguments.is_available("use_distributed_optimizer")
        search["sharding"] = ["optimizer" if can_shard else "none"]

    if not arguments.is_available("recompute_granularity"):
        search["recompute"] = ["none", "full"]
    return search


def _remark_on_unpriced(arguments: Arguments) -> None:
    """Add a remark for each argument that may change time or memory beyond the cost model."""
    for name, place in arguments.written.items():
        if _is_zero(place.value) or place.value == FLAGS["defaults"].get(name):
            continue

        # A log lists every argument that exists, so only those of a script can be called unknown.
        is_known = arguments.has_table or name in arguments.used or HARMLESS.fullmatch(name)
        is_unpriced = re.fullmatch("|".join(FLAGS["unpriced"]), name)
        if is_unpriced and "offload" in name:
            arguments.remark("unpriced", "not priced", name, affects=("memory", "time"))
        elif is_unpriced:
            arguments.remark("unpriced", "", name)
        elif not is_known:
            arguments.remark("unpriced", UNKNOWN, name)

    if "hidden_dropout" not in arguments.written or "attention_dropout" not in arguments.written:
        arguments.remark("unpriced", "dropout, which is 0.1 by default")
    if arguments.written.keys() & {"finetune", "pretrained_checkpoint"}:
        arguments.remark("assumed", "the checkpoint loads with any TP and PP, as `torch_dist` does")


def _spell(arguments: Arguments, setup: Setup) -> dict[str, str]:
    """Return the flags and variables that run `setup`, in the forms that suit the user's file."""
    layout = setup.layout
    if layout.tensor == 1:
        layout = layout.with_recipe(sequence_parallel=False)
    job = MegatronJob(layout, setup.chunks, setup.model, setup.sequence)

    spelling = {}
    for name, value in _adapted_settings(arguments, job, setup).items():
        if not value:
            continue
        text = " ".join(value_words(value))
        if name in arguments.written or not _is_certain_default(arguments, name, text):
            spelling[_flag(name)] = text

    # Megatron-LM checks the variable only for TP, CP and FSDP; otherwise it may stay as it is.
    if layout.tensor * layout.context > 1 or layout.uses_fsdp:
        spelling[CONNECTIONS] = job.environment()[CONNECTIONS]
    elif CONNECTIONS in arguments.variables:
        spelling[CONNECTIONS] = arguments.variables[CONNECTIONS].value
    return spelling


def _is_certain_default(arguments: Arguments, name: str, text: str) -> bool:
    """Return whether the user's version is certain to have this value as an argument's default."""
    if text != FLAGS["defaults"].get(name):
        return False

    # Defaults of 1 and `core_attn` hold in every version. The others differ between versions, so
    # only a log can show that they apply.
    return text in ("1", "core_attn") or name in arguments.logged_names


def _adapted_settings(arguments: Arguments, job: MegatronJob, setup: Setup) -> dict[str, object]:
    """Return the exported arguments of a job, adapted so that the user's file needs few edits.

    An argument with a false value is to be left out.
    """
    layout = job.layout

    # A log shows some arguments even where they have no effect. They need not be removed.
    always_logged = arguments.logged_names.intersection(arguments.written, FLAGS["always_logged"])
    settings: dict[str, object] = {
        name: arguments.written[name].value for name in sorted(always_logged)
    }
    settings |= job.settings()

    simple_pipeline = _simple_pipeline(setup.chunks, layout)
    if simple_pipeline is not None and "pipeline_model_parallel_layout" in settings:
        del settings["pipeline_model_parallel_layout"]
        settings |= simple_pipeline
    settings |= _for_version(arguments, layout)

    # One replica of a dense model has nothing to overlap, so these switches stay as they are.
    if layout.replicas == 1 and not setup.model.moe_layers:
        for name in ("overlap_grad_reduce", "overlap_param_gather"):
            settings[name] = name in arguments.written

    # The padding of the vocabulary stays too, unless a script fixes a size that TP does not divide.
    padded = arguments.written.get("padded_vocab_size")
    if padded is None:
        settings["padded_vocab_size"] = None
    elif arguments.has_table or (whole(padded.value) or 0) % layout.tensor == 0:
        settings["padded_vocab_size"] = padded.value
    return settings


def _for_version(arguments: Arguments, layout: Layout) -> dict[str, object]:
    """Return what replaces the exported arguments that the user's installation would reject."""
    recipe = layout.recipe
    settings: dict[str, object] = {}
    for name in (*FLAGS["required"], "no_create_attention_mask_in_dataloader"):
        if not arguments.is_available(name):
            settings[name] = False

    if not arguments.is_available("transformer_impl"):
        # Versions from before Transformer Engine have a switch for FlashAttention.
        settings["use_flash_attn"] = recipe.flash_attention
    elif _lacks_transformer_engine(arguments):
        # The file turns Transformer Engine off. It is turned on only if the layout needs it.
        adds_flash = recipe.flash_attention and not arguments.has("use_flash_attn")
        if adds_flash or recipe.overlap_tensor or recipe.cuda_graphs != "none":
            settings["transformer_impl"] = "transformer_engine"
        else:
            settings["moe_permute_fusion"] = False  # A kernel of Transformer Engine.
    return settings


def _simple_pipeline(chunks: Sequence[int], layout: Layout) -> dict[str, int] | None:
    """Return the chunks as arguments that older versions know too; `None` if they have none."""
    are_all_equal = len(set(chunks)) == 1
    if are_all_equal and layout.interleave > 1:
        return {"num_layers_per_virtual_pipeline_stage": chunks[0]}
    if are_all_equal:
        return {}

    # Otherwise, only the first and the last stage may differ, and only without interleaving.
    if layout.interleave > 1 or len(set(chunks[1:-1])) > 1:
        return None
    return {
        "decoder_first_pipeline_num_layers": chunks[0],
        "decoder_last_pipeline_num_layers": chunks[-1],
    }
