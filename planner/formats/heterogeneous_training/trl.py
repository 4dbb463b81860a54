"""The configuration of `trl sft`, with the settings of torchrun, FSDP2 or DeepSpeed in one file."""

# For example, after comments that say how to start it:
#
#     model_name_or_path: Qwen/Qwen3-8B
#     output_dir: sft_output
#     nnodes: 1
#     nproc_per_node: 8
#     fsdp: true
#
# `Launch` is the plan as ranks on hosts, and `TrainerJob` translates it into the settings of
# Hugging Face's Trainer. `job.recipe` has the plan's training settings (its `adapter` is LoRA's, or
# `None`), and `job.nodes` lists the ranks of each node.

import shlex
from pathlib import Path
from typing import TYPE_CHECKING, Any

from planner.formats.format import Format, Target
from planner.formats.frameworks.huggingface.model import has_vision_encoder, is_trainable
from planner.formats.frameworks.huggingface.write import TrainerJob
from planner.formats.frameworks.launch.ranks import GID_OPTION, HOSTS_OPTION, PROBLEMS, Launch
from planner.formats.options import Options

if TYPE_CHECKING:
    from planner.models.heterogeneous_training import Instance
    from planner.results.result import Result

FORMAT = Format(
    name="trl",
    summary="A file for `trl sft --config`: batch, precision, LoRA, and DDP, FSDP2 or DeepSpeed.",
    problems=PROBLEMS,
    suffixes=(".yaml", ".yml"),
    write=f"{__name__}:write",
    options={
        "model": "repository or folder of the checkpoint (default: the planned model's, if known)",
        "dataset": "repository or folder of the data (default: left to the command line)",
        **HOSTS_OPTION,
        **GID_OPTION,
    },
    target=Target(
        program="TRL",
        loaded_in=("TRL 1.21.1",),
        test="test_fine_tuning.py::test_trl_trains_smollm2",
        note="Trains on a CPU, with the planned parameters and tokens. GPU kernels did not run.",
    ),
)

_PACKING = "Examples are packed whole and kept apart; any beyond max_length are truncated."
_KERNEL = "FlashAttention is fetched from the Hub unless flash-attn is installed."
_CPU_TRIAL = "For a trial without a GPU, add --use_cpu --attn_implementation sdpa"


def write(result: "Result", instance: "Instance", path: Path, options: Options) -> list[Path]:
    """Write one file; raises `CapabilityError` for a plan that TRL cannot run."""
    launch = Launch(result, instance, "TRL 1.20", options)
    job = TrainerJob(launch, options)

    # TRL's loss is the one that the cost model calls `fused`, so a plan must be priced with it.
    if job.recipe.effective_loss != "fused":
        fix = "solve with `--set training.loss=fused`, or export `accelerate` for your own script"
        raise launch.refusal(f"`loss: {job.recipe.loss}`", fix)

    # `model` and `dataset` are empty if unknown. The planned checkpoint may be stored in a
    # quantised format that TRL cannot train, or cannot convert to QLoRA's NF4 (`is_quantised`).
    model = options.text("model", job.checkpoint)
    dataset = options.text("dataset", "")
    can_train = is_trainable(model, has_adapter=bool(job.recipe.adapter), in_nf4=job.is_quantised)
    if "model" not in options and not can_train:
        fix = "name a 16-bit copy in the option `model`"
        if is_trainable(model, has_adapter=True, in_nf4=False):
            fix += ", or plan with `--lora`"
        raise launch.refusal(f"this plan for {model}, which is already quantised", fix)

    inputs = {"model_name_or_path": model, "dataset_name": dataset}
    config: dict[str, Any] = {key: value for key, value in inputs.items() if value}
    config |= {"output_dir": "sft_output", "learning_rate": 2e-4 if job.recipe.adapter else 2e-5}
    config |= job.arguments() | _distribution(job)

    notes = [f"Install: pip install {shlex.join(_packages(job, config))}"]
    packing_kernels = _packing_kernels(job) if config["packing"] else []
    if packing_kernels:
        # They have no wheels, and must be compiled for the PyTorch that is installed by then.
        notes.append(f"Then: pip install --no-build-isolation {shlex.join(packing_kernels)}")
    notes.append(job.start(_command(job, path, model, dataset), "--node_rank", "--master_addr"))
    for rank, node in enumerate(job.nodes):
        if len(node) != len(job.nodes[0]):
            notes.append(f"On node {rank}, add --nproc_per_node {len(node)}")
    if model and "model" not in options:
        notes.append(f"It trains {model}; for another checkpoint, export with the option `model`.")
    if config["attn_implementation"] == "flash_attention_2":
        notes.append(_KERNEL)
        notes.append(f"{_CPU_TRIAL} --packing false" if packing_kernels else _CPU_TRIAL)
    if config["packing"]:
        notes.append(_PACKING)
    return job.write(path, config, notes)


def _command(job: TrainerJob, path: Path, model: str, dataset: str) -> str:
    """Return the command that starts the job, with placeholders for an unknown model or dataset."""
    words = []
    if not job.is_distributed:
        # TRL would use every visible GPU; under torchrun, even one GPU gets DDP's buckets.
        words.append("CUDA_VISIBLE_DEVICES=0")
    words += ["trl", "sft", "--config", path.name]
    if not model:
        words += ["--model_name_or_path", "MODEL"]
    if not dataset:
        words += ["--dataset_name", "DATASET"]
    return shlex.join(words)


def _distribution(job: TrainerJob) -> dict[str, Any]:
    """Return the sharding, the environment, and the keys that TRL passes on to torchrun."""
    config: dict[str, Any] = {}
    variables = job.environment()
    if job.is_distributed:
        config |= {"nnodes": len(job.nodes), "nproc_per_node": len(job.nodes[0])}
    if job.uses_deepspeed:
        config["deepspeed"] = job.deepspeed()
    if job.uses_fsdp:
        config |= {"fsdp": True, "fsdp_config": job.fsdp()}
        variables["ACCELERATE_USE_FSDP"] = "true"  # Trainer sets it only after loading the model.
    # Only hybrid sharding (HSDP) has a mesh: the numbers of replicas and of shards.
    if mesh := job.mesh():
        variables["ACCELERATE_USE_PARALLELISM_CONFIG"] = "true"
        variables |= {key.upper(): str(size) for key, size in mesh.items()}
    return config | {"env": variables}


def _packages(job: TrainerJob, config: dict[str, Any]) -> list[str]:
    """Return the packages that pip must install for this job."""
    from planner.models.costs.activations.sdpa import needs_new_pytorch

    # Gated DeltaNet is the linear attention of models such as Qwen3.5.
    has_deltanet = "linear_attention" in job.model.features
    needed = {
        "torch>=2.14": needs_new_pytorch(job.recipe, job.model),
        "torch<2.15": job.has_volta,
        "peft": "use_peft" in config,
        "bitsandbytes": job.is_quantised or config["optim"] == "adamw_bnb_8bit",
        "torchao": config["optim"] == "adamw_torch_8bit",
        "liger_kernel": config["use_liger_kernel"],
        "deepspeed": "deepspeed" in config,
        # TRL loads a model's image processor even for text. Qwen3.5, known here by its DeltaNet
        # layers, has one too.
        "torchvision": has_vision_encoder(job.model, job.checkpoint_names) or has_deltanet,
        "flash_linear_attention": has_deltanet,  # Otherwise these layers run as Python loops.
    }
    return ["trl~=1.20", "transformers~=5.27", *(name for name in needed if needed[name])]


def _packing_kernels(job: TrainerJob) -> list[str]:
    """Return the packages without which Transformers refuses packed examples for this model."""
    if job.model.mamba_layers:
        return ["causal-conv1d", "mamba-ssm"]
    if job.model.linear_attention_layers:
        return ["causal-conv1d"]
    return []
