"""Megatron-LM's arguments as a job and a layout, and a layout as arguments."""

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
from planner.formats.frameworks.megatron.layout import serialises_gathers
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
_EXPORTED_NODES = re.compile(r"\(([\d|]+)\)\s+pool=(\S+) gpus=(\d{1,4}) kind=(\S+)")
_RANK_TABLE = re.compile(r"RANKS_BY_NODE = \[\r?\n((?: *\[(?:\d{1,7}(?:, )?)+\],\r?\n)+)")
_BF16 = ("bf16", "bfloat16", "fp16", "float16")


def read(path: Path, supplied: Supplied) -> Configuration:
    """Return the configuration of a script, a command or a log; raises `InputError`."""
    arguments = Arguments(Log(path), supplied)
    _refuse_unsupported(arguments)
    model = supplied.model or read_model(arguments)
    stages = arguments.needed("pipeline_model_parallel_size")
    chunks = read_chunks(arguments, model.layers, stages)
    tensor = arguments.needed("tensor_model_parallel_size")
    recompute, modules = _recomputation(arguments, max(chunks))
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
    job = _precision(arguments) | _kernels(arguments) | {"recompute_modules": modules}
    if job["overlap_tensor"] and ignores_tensor_overlap(model):
        job["overlap_tensor"] = False
        arguments.remark("assumed", "it has no effect with latent attention", "tp_comm_overlap")

    job["sequence"] = supplied.sequence or arguments.needed("seq_length")
    job |= {"global_batch": batch} if batch else {}
    copies = arguments.needed("num_distributed_optimizer_instances") if layout.uses_fsdp else 1
    job["outer_sharding"] = arguments.text("outer_dp_sharding_strategy") == "optim" or copies == 1
    free = ["sequence_parallel"] * arguments.is_available("sequence_parallel")
    free += ["flash_attention"] * arguments.is_available("use_flash_attn")
    free += ["overlap_gradients"] * arguments.is_available("overlap_grad_reduce")
    is_as_logged = not (arguments.defined - {"vocab_size", "world_size"} or supplied.sequence)
    _list_unpriced(arguments)
    flags = {f"--{dashed(name)}": each for name, each in arguments.written.items()}
    required = [f"--{dashed(name)}" for name in FLAGS["required"]]
    required += [] if batch else ["--global-batch-size"]  # Its default depends on the layout.
    required += [] if arguments.rows else [CONNECTIONS]  # A log does not show the environment.
    return Configuration(
        program="Megatron-LM",
        model=model,
        job=job,
        layout=layout,
        chunks=chunks,
        state_copies=copies,
        is_fp16=arguments.has("fp16"),
        spell=partial(_spell, arguments),
        written=flags | arguments.variables,
        groups=[[f"--{dashed(name)}" for name in group.split()] for group in FLAGS["groups"]],
        required=required,
        harmful=[OVERLAPPED_GATHER] if serialises_gathers(layout) else [],
        improvements=dict.fromkeys(free, True) | {"outer_sharding": True, "recompute_modules": []},
        search=_supported_search(arguments, layout),
        gpus=arguments.gpus,
        gpus_per_node=arguments.gpus_per_node,
        nodes=_exported_nodes(arguments.source.text),
        step_time=arguments.step_time(batch) if is_as_logged else None,
        peak_memory=arguments.peak_memory(),
        is_available=lambda name: name == CONNECTIONS or arguments.is_available(name),
        remarks=arguments.remarks,
    )


def _exported_nodes(text: str) -> list[Node]:
    """Return the nodes that an exported launch script describes, with their renumbered ranks."""
    nodes = [
        Node(pool, kind, int(gpus))
        for node_ranks, pool, gpus, kind in _EXPORTED_NODES.findall(text)
        for _ in node_ranks.split("|")
    ]
    table = _RANK_TABLE.search(text)
    rows = [tuple(map(int, re.findall(r"\d+", x))) for x in table[1].splitlines()] if table else []

    # An edited table says nothing unless it still gives each GPU a rank of its own.
    ranks = sorted(rank for row in rows for rank in row)
    has_all_nodes = [len(row) for row in rows] == [node.gpus for node in nodes]
    if not has_all_nodes or ranks != list(range(len(ranks))):
        return nodes
    return [node._replace(ranks=row) for node, row in zip(nodes, rows, strict=True)]


def _is_zero(value: str) -> bool:
    return bool(re.fullmatch(r"0\.?0*", value))


def _refuse_unsupported(arguments: Arguments) -> None:
    active = [name for name, place in arguments.written.items() if not _is_zero(place.value)]
    for pattern, what in FLAGS["unsupported"].items():
        for name in filter(re.compile(pattern).fullmatch, active):
            fix = f"To plan the job without it, give {arguments.definition(name, 'false')}."
            arguments.stop(name, f"is not supported: {what}", fix, "import-unsupported")
    arguments.refuse_lookalikes(active, FLAGS["lookalikes"])


def _sharding(arguments: Arguments) -> Sharding:
    is_distributed = arguments.has("use_distributed_optimizer")
    if arguments.has("use_megatron_fsdp", "use_custom_fsdp"):
        return _STRATEGIES[arguments.choice("data_parallel_sharding_strategy", _STRATEGIES) or ""]
    if arguments.has("use_torch_fsdp2"):
        arguments.remark("assumed", "--use-torch-fsdp2 costs as much as Megatron-FSDP")
        stays_gathered = arguments.has("torch_fsdp2_no_reshard_after_forward")
        return "gradients" if stays_gathered else "parameters"
    return "optimizer" if is_distributed else "none"


def _recomputation(arguments: Arguments, chunk_layers: int) -> tuple[Recompute, list[str]]:
    """Return the kind of recomputation, and the modules that are recomputed beside it."""
    granularity = arguments.choice("recompute_granularity", ("full", "selective"))
    method, layers = arguments.text("recompute_method"), arguments.number("recompute_num_layers")
    if arguments.has("recompute_activations"):
        granularity = "selective"
    elif granularity == "full" and method == "block" and not layers:
        granularity = None
    is_old_form = arguments.has("checkpoint_activations", "activations_checkpoint_method")
    if granularity == "full" or is_old_form:
        if layers < chunk_layers if method == "block" else layers > 1:
            arguments.remark("unpriced", "priced as every layer singly", "recompute_num_layers")
        return "full", []
    modules = (arguments.text("recompute_modules") or "").split() if granularity else []
    modules += ["moe"] * arguments.has("moe_layer_recompute")
    if others := [each for each in modules if each not in get_args(RecomputedModule)]:
        arguments.remark("unpriced", f"--recompute-modules {' '.join(others)}")
    modules = [each for each in dict.fromkeys(modules) if each not in others]
    return ("selective", []) if modules == ["core_attn"] else ("none", modules)


def _precision(arguments: Arguments) -> dict[str, Any]:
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
    gradients = {arguments.text(f"{each}main_grads_dtype") for each in ("", "megatron_fsdp_")}
    is_narrow = arguments.has("grad_reduce_in_bf16", "fp16") or gradients.intersection(_BF16)
    if not arguments.has("accumulate_allreduce_grads_in_fp32") and is_narrow:
        job["gradient_bytes"] = 2
    if arguments.has("use_precision_aware_optimizer"):
        widths = dict.fromkeys(_BF16, 2) | {"fp8": 1, "uint8": 1}
        names = ("main_params_dtype", "exp_avg_dtype", "exp_avg_sq_dtype")
        job["optimizer_bytes"] = sum(widths.get(arguments.text(name) or "", 4) for name in names)
    return job


def _lacks_engine(arguments: Arguments) -> bool:
    """Return whether Transformer Engine, which fuses attention by default, is not in use."""
    is_local = arguments.text("transformer_impl") == "local"
    return is_local or not arguments.is_available("transformer_impl")


def _kernels(arguments: Arguments) -> dict[str, Any]:
    dispatcher = arguments.text("moe_token_dispatcher_type")
    backend = arguments.choice("moe_flex_dispatcher_backend", ("deepep", "hybridep"))
    graphs = {arguments.text("cuda_graph_impl"), arguments.text("cuda_graph_scope")}
    has_graphs = arguments.has("enable_cuda_graph", "external_cuda_graph") or "none" not in graphs
    scope = "full" if "full_iteration" in graphs else "partial"
    has_flash = arguments.has("use_flash_attn") or not _lacks_engine(arguments)
    is_unfused = arguments.text("attention_backend") in ("unfused", "local")
    loss = arguments.has("cross_entropy_loss_fusion") and arguments.text(
        "cross_entropy_fusion_impl"
    )
    return {
        "native_loss": loss != "te",
        "sequence_parallel": arguments.has("sequence_parallel"),
        "flash_attention": has_flash and not is_unfused,
        "overlap_gradients": arguments.has("overlap_grad_reduce", "use_torch_fsdp2"),
        "overlap_tensor": arguments.has("tp_comm_overlap"),
        "overlap_experts": arguments.has("overlap_moe_expert_parallel_comm"),
        "dispatcher": backend if dispatcher == "flex" else "alltoall",
        "cuda_graphs": scope if has_graphs else "none",
    }


def _supported_search(arguments: Arguments, layout: Layout) -> dict[str, Any]:
    search: dict[str, Any] = {}
    if _lacks_engine(arguments) or not arguments.is_available("context_parallel_size"):
        search["context"] = [layout.context]
    lacks_fsdp = search or arguments.has("fp16") or not arguments.is_available("use_megatron_fsdp")
    if lacks_fsdp and layout.sharding not in FSDP:
        can_shard = arguments.is_available("use_distributed_optimizer")
        search["sharding"] = ["optimizer" if can_shard else "none"]
    if not arguments.is_available("recompute_granularity"):
        search["recompute"] = ["none", "full"]
    return search


def _list_unpriced(arguments: Arguments) -> None:
    for name, place in arguments.written.items():
        is_known = arguments.rows or name in arguments.used or HARMLESS.fullmatch(name)
        is_off = _is_zero(place.value) or place.value == FLAGS["defaults"].get(name)
        is_listed = re.fullmatch("|".join(FLAGS["unpriced"]), name)
        if is_listed and "offload" in name and not is_off:
            arguments.remark("unpriced", "not priced", name, affects=("memory", "time"))
        elif (is_listed or not is_known) and not is_off:
            arguments.remark("unpriced", "" if is_listed else UNKNOWN, name)
    if not {"hidden_dropout", "attention_dropout"} <= arguments.written.keys():
        arguments.remark("unpriced", "dropout, which is 0.1 by default")
    if arguments.written.keys() & {"finetune", "pretrained_checkpoint"}:
        arguments.remark("assumed", "the checkpoint loads with any TP and PP, as `torch_dist` does")


def _spell(arguments: Arguments, setup: Setup) -> dict[str, str]:
    """Return the arguments of the export, in the forms that suit the user's file."""
    layout = setup.layout
    if layout.tensor == 1:
        layout = layout.with_recipe(sequence_parallel=False)
    job = MegatronJob(layout, setup.chunks, setup.model, setup.sequence)
    kept = arguments.rows.intersection(arguments.written, FLAGS["always_logged"])
    settings = {name: arguments.written[name].value for name in sorted(kept)} | job.settings()
    simple = _simple_pipeline(setup.chunks, layout)
    if simple is not None and settings.pop("pipeline_model_parallel_layout", None):
        settings |= simple
    settings |= _for_version(arguments, layout)
    if layout.replicas == 1 and not setup.model.moe_layers:  # There is nothing to overlap.
        settings |= {
            x: x in arguments.written for x in ("overlap_grad_reduce", "overlap_param_gather")
        }
    padded = arguments.written.get("padded_vocab_size")
    if arguments.rows or not padded or (whole(padded.value) or 0) % layout.tensor == 0:
        settings["padded_vocab_size"] = padded and padded.value
    spelling = {}
    for name, value in settings.items():
        words = [] if value is True else value if isinstance(value, list) else [value]
        text = " ".join(map(str, words))
        # The other defaults differ between versions, so only a log can show that they apply.
        is_certain = name in arguments.rows or text in ("1", "core_attn")
        is_implied = is_certain and text == FLAGS["defaults"].get(name)
        if value and (name in arguments.written or not is_implied):
            spelling[f"--{dashed(name)}"] = text
    # Megatron-LM checks the variable only for TP, CP and FSDP; otherwise it may stay as it is.
    if layout.tensor * layout.context > 1 or layout.uses_fsdp:
        spelling[CONNECTIONS] = job.environment()[CONNECTIONS]
    elif CONNECTIONS in arguments.variables:
        spelling[CONNECTIONS] = arguments.variables[CONNECTIONS].value
    return spelling


def _for_version(arguments: Arguments, layout: Layout) -> dict[str, object]:
    """Return what replaces the exported arguments that the user's installation would reject."""
    recipe, optional = layout.recipe, (*FLAGS["required"], "no_create_attention_mask_in_dataloader")
    settings: dict[str, object] = {x: False for x in optional if not arguments.is_available(x)}
    if not arguments.is_available("transformer_impl"):
        return settings | {"use_flash_attn": recipe.flash_attention}
    if not _lacks_engine(arguments):
        return settings
    adds_flash = recipe.flash_attention and not arguments.has("use_flash_attn")
    if adds_flash or recipe.overlap_tensor or recipe.cuda_graphs != "none":
        return settings | {"transformer_impl": "transformer_engine"}
    return settings | {"moe_permute_fusion": False}  # A kernel of Transformer Engine.


def _simple_pipeline(chunks: Sequence[int], layout: Layout) -> dict[str, int] | None:
    """Return arguments that older versions know too, if they can express the chunks."""
    if len(set(chunks)) == 1:
        return {"num_layers_per_virtual_pipeline_stage": chunks[0]} if layout.interleave > 1 else {}
    if layout.interleave > 1 or len(set(chunks[1:-1])) > 1:
        return None
    return {
        "decoder_first_pipeline_num_layers": chunks[0],
        "decoder_last_pipeline_num_layers": chunks[-1],
    }
