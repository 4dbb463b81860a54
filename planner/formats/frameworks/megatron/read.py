r"""Megatron-LM's arguments as a job and a layout.

    torchrun pretrain_gpt.py --num-layers 32 --hidden-size 4096 --num-attention-heads 32 \
        --seq-length 4096 --micro-batch-size 1 --global-batch-size 256 --bf16 \
        --tensor-model-parallel-size 2 --use-distributed-optimizer

`read` takes such a command, a script that runs it, or the table of arguments in its log. It returns
a `Configuration`, with remarks on whatever the prediction has to assume or leaves out.

A *chunk* is a run of layers on one pipeline stage; with interleaving, a stage has several.
"""

import re
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from planner.formats.frameworks.configuration import Configuration, Supplied
from planner.formats.frameworks.launcher import PYTHON, Launcher, has_scheduler
from planner.formats.frameworks.logs import Log
from planner.formats.frameworks.megatron.arguments import Arguments
from planner.formats.frameworks.megatron.exported_nodes import exported_nodes
from planner.formats.frameworks.megatron.flags import FLAGS, HARMLESS, as_flag
from planner.formats.frameworks.megatron.job import SKIP_MULTICAST, ignores_tensor_overlap
from planner.formats.frameworks.megatron.job_fields import (
    lacks_transformer_engine,
    read_kernels,
    read_precision,
    read_recomputation,
    read_sharding,
)
from planner.formats.frameworks.megatron.layout import serialises_gathers
from planner.formats.frameworks.megatron.shape import read_chunks, read_model, replace_model
from planner.formats.frameworks.megatron.spelling import CONNECTIONS, quote_for_script, spell
from planner.formats.source import whole
from planner.models.costs.layout import FSDP, Layout

OVERLAPPED_GATHER = "--overlap-param-gather"
NO_MASK = "--no-create-attention-mask-in-dataloader"
_LONG_SEQUENCE = 16_384
"""Tokens from which the data loader's mask, of one byte per pair, is worth an edit (256 MiB)."""
_VARIABLES = (CONNECTIONS, SKIP_MULTICAST)
_RUN_LENGTHS = {"train_tokens": "tokens", "train_iters": "steps", "train_samples": "samples"}
"""The job's field for each argument that ends a run; the first one that is given counts."""
_SHAPE_FROM_CHECKPOINT = (
    "the model is planned as the file describes it, but `--use-checkpoint-args` takes its shape "
    "from the checkpoint; give the model's `config.json`"
)


def read(path: Path, supplied: Supplied) -> Configuration:
    """Return the configuration of a script, a command or a log; raises `InputError`."""
    arguments = Arguments(Log(path), supplied)
    _refuse_unsupported(arguments)

    model = supplied.model or read_model(arguments)
    if supplied.model:
        replace_model(arguments, model)
    elif "use_checkpoint_args" in arguments.written and not arguments.is_from_log:
        arguments.premise(_SHAPE_FROM_CHECKPOINT)
    stages = arguments.positive_integer("pipeline_model_parallel_size")
    chunks = read_chunks(arguments, model.layers, stages)
    layout, recomputed_modules = _layout(arguments, chunks, has_experts=bool(model.moe_layers))

    batch = supplied.batch or arguments.integer_or_zero("global_batch_size") or None
    job = read_precision(arguments) | read_kernels(arguments)
    job["recompute_modules"] = recomputed_modules
    if job["overlap_tensor"] and ignores_tensor_overlap(model):
        job["overlap_tensor"] = False
        arguments.remark("assumed", "it has no effect with latent attention", "tp_comm_overlap")
    if model.moe_layers and arguments.text("moe_token_dispatcher_type") == "allgather":
        arguments.remark("unpriced", "priced as alltoall", "moe_token_dispatcher_type")

    job["sequence"] = supplied.sequence or arguments.positive_integer("seq_length")
    if batch:
        job["global_batch"] = batch
    arguments.used |= {"seq_length", "global_batch_size"}  # They are known even if replaced.
    if not supplied.data.keys() & _RUN_LENGTHS.values():
        job |= _run_length(arguments)

    # With one optimizer instance there is no outer group, so the state is sharded over all ranks.
    state_copies = 1
    if layout.uses_fsdp:
        state_copies = arguments.positive_integer("num_distributed_optimizer_instances")
    shards_outer_group = arguments.text("outer_dp_sharding_strategy") == "optim"
    job["outer_sharding"] = shards_outer_group or state_copies == 1

    # A logged step time describes this job only if the user has not changed it with `--define`.
    changed_arguments = arguments.user_defined - {"vocab_size", "world_size"}
    is_as_logged = not changed_arguments and not supplied.sequence

    # An argument counts as unknown if nothing has asked for it, so the warnings come last.
    improvements = _free_improvements(arguments)
    _remark_on_unpriced(arguments)

    launcher = _launcher(arguments, layout)
    flags = {as_flag(name): place for name, place in arguments.written.items()}
    return Configuration(
        program="Megatron-LM",
        model=model,
        job=job,
        layout=layout,
        chunks=chunks,
        state_copies=state_copies,
        is_fp16=arguments.has("fp16"),
        spell=partial(spell, arguments),
        restyle=partial(quote_for_script, arguments),
        written=flags | arguments.variables,
        groups=[[as_flag(name) for name in group.split()] for group in FLAGS["groups"]],
        required=_required_settings(arguments, job["sequence"]),
        harmful=[OVERLAPPED_GATHER] if serialises_gathers(layout) else [],
        improvements=improvements,
        search=_supported_search(arguments, layout),
        relaunch=launcher.changes if launcher else lambda _: (),
        batch_gpus=launcher.processes if launcher else None,
        gpus=arguments.gpus,
        gpus_per_node=arguments.gpus_per_node,
        nodes=exported_nodes(arguments.source.text),
        step_time=arguments.step_time(batch) if is_as_logged else None,
        peak_memory=arguments.peak_memory(),
        is_available=lambda name: name in _VARIABLES or arguments.version_has(name),
        remarks=arguments.remarks,
    )


def _launcher(arguments: Arguments, layout: Layout) -> Launcher | None:
    """Return the launcher of a script, with what the rest of the file shows of its processes."""
    launcher = arguments.launcher
    if launcher is None:
        return None

    # If the layout cannot run in one process, something else starts the script for each rank.
    needs_ranks = layout.tensor * layout.context * layout.pipeline * layout.expert > 1
    if launcher.kind is PYTHON and needs_ranks:
        return replace(launcher, has_unknown_counts=True)
    if has_scheduler(arguments.source.text):
        return replace(launcher, is_editable=False)
    return launcher


def _run_length(arguments: Arguments) -> dict[str, int]:
    """Return the field for the length of the run, or nothing if the file leaves it unknown."""
    for name, field in _RUN_LENGTHS.items():
        if name in arguments.written:
            count = whole(arguments.written[name].value)
            return {field: count} if count else {}
    return {}


def _layout(
    arguments: Arguments, chunks: list[int], *, has_experts: bool
) -> tuple[Layout, list[str]]:
    """Return the parallel layout, and the modules that are recomputed singly."""
    stages = arguments.positive_integer("pipeline_model_parallel_size")
    tensor = arguments.positive_integer("tensor_model_parallel_size")
    recompute, recomputed_modules = read_recomputation(arguments, max(chunks))
    expert = arguments.positive_integer("expert_model_parallel_size")
    expert_tensor = arguments.integer_or_zero("expert_tensor_parallel_size") or tensor
    layout = Layout(
        tensor=tensor,
        pipeline=stages,
        interleave=len(chunks) // stages,
        context=arguments.positive_integer("context_parallel_size"),
        expert=expert if has_experts else 1,
        expert_tensor=expert_tensor if has_experts else 1,
        micro_batch=arguments.positive_integer("micro_batch_size"),
        sharding=read_sharding(arguments),
        recompute=recompute,
    )
    return layout, recomputed_modules


def _free_improvements(arguments: Arguments) -> dict[str, Any]:
    """Return the job fields that a recommendation may set without changing the training result."""
    improvements: dict[str, Any] = {}
    if arguments.version_has("sequence_parallel"):
        improvements["sequence_parallel"] = True
    if arguments.version_has("use_flash_attn"):
        improvements["flash_attention"] = True
    if arguments.version_has("overlap_grad_reduce"):
        improvements["overlap_gradients"] = True
    return improvements | {"outer_sharding": True, "recompute_modules": []}


def _required_settings(arguments: Arguments, sequence: int) -> list[str]:
    """Return the settings that must have the exported value for the prediction to hold."""
    required = [as_flag(name) for name in FLAGS["required"]]
    required.append("--micro-batch-size")  # More GPUs may need a smaller one for the same batch.
    batch = arguments.written.get("global_batch_size")
    if batch is None or batch.value.isdecimal():  # Otherwise, the user passes it to the script.
        required.append("--global-batch-size")
    if not arguments.is_from_log:  # A log does not show the environment, so it cannot be checked.
        required += _VARIABLES
    if sequence >= _LONG_SEQUENCE and "reset_attention_mask" not in arguments.written:
        required.append(NO_MASK)  # The prediction has no mask.

    # The user's `--sequence` may differ from the file's, and must not exceed the positions.
    numbers = {name: whole(place.value) for name, place in arguments.written.items()}
    if numbers.get("seq_length"):
        required.append("--seq-length")
    if sequence > (numbers.get("max_position_embeddings") or sequence):
        required.append("--max-position-embeddings")
    return required


def _is_zero(value: str) -> bool:
    """Return whether a value is `0`, `0.0` or the like, which turns a feature off."""
    return bool(re.fullmatch(r"0\.?0*", value))


def _refuse_unsupported(arguments: Arguments) -> None:
    """Raise `InputError` for a feature that cannot be planned, or a fork's renamed argument."""
    active = [name for name, place in arguments.written.items() if not _is_zero(place.value)]
    for pattern, what in FLAGS["unsupported"].items():
        for name in filter(re.compile(pattern).fullmatch, active):
            fix = f"To plan the job without it, give {arguments.definition(name, 'false')}."
            arguments.stop(name, f"is not supported: {what}", fix, "import-unsupported")
    arguments.refuse_lookalikes(active, FLAGS["lookalikes"])


def _supported_search(arguments: Arguments, layout: Layout) -> dict[str, Any]:
    """Return the limits that keep the search to layouts that the user's installation can run."""
    search: dict[str, Any] = {}
    lacks_engine = lacks_transformer_engine(arguments)
    lacks_context = lacks_engine or not arguments.version_has("context_parallel_size")
    if lacks_context:
        search["context"] = [layout.context]

    # Megatron-FSDP is not proposed to such an installation either, nor for a job in fp16.
    lacks_fsdp = (
        lacks_context or arguments.has("fp16") or not arguments.version_has("use_megatron_fsdp")
    )
    if lacks_fsdp and layout.sharding not in FSDP:
        can_shard = arguments.version_has("use_distributed_optimizer")
        search["sharding"] = ["optimizer" if can_shard else "none"]

    if not arguments.version_has("recompute_granularity"):
        search["recompute"] = ["none", "full"]
    return search


def _remark_on_unpriced(arguments: Arguments) -> None:
    """Add a remark for each argument that may change time or memory beyond the cost model."""
    for name, place in arguments.written.items():
        if _is_zero(place.value) or place.value == FLAGS["defaults"].get(name):
            continue

        # A log lists every argument that exists, so only those of a script can be called unknown.
        is_known = arguments.is_from_log or name in arguments.used or HARMLESS.fullmatch(name)
        is_unpriced = re.fullmatch("|".join(FLAGS["unpriced"]), name)
        if is_unpriced and "offload" in name:
            arguments.remark("unpriced", "not priced", name, affects=("memory", "time"))
        elif is_unpriced:
            arguments.remark("unpriced", "", name)
        elif not is_known:
            arguments.remark_on_unknown(name)

    if "hidden_dropout" not in arguments.written or "attention_dropout" not in arguments.written:
        arguments.remark("unpriced", "dropout, which is 0.1 by default")
    if arguments.written.keys() & {"finetune", "pretrained_checkpoint", "load"}:
        # The format is read as written, since `Arguments.text` refuses an unknown variable.
        checkpoint_format = arguments.written.get("ckpt_format")
        assumption = "the checkpoint loads with any TP and PP, as `torch_dist` does"
        if checkpoint_format and checkpoint_format.value == "torch":
            assumption = "you convert the `torch` checkpoint if TP or PP changes"
        arguments.remark("assumed", assumption)
