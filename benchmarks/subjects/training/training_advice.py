"""What `planner train` recommends: its memory, the simplest alternative, and runners-up.

"Reserved" is the estimate for the fullest GPU, as a share of its memory. "Slower" compares the
simplest plan with the fastest. Each runner-up is compared with a full solve of its kind alone;
"behind" is the largest difference, in percentage points of the recommended step time.
"""

import time

import planner as pl
from benchmarks.support.formatting import table
from planner.models.costs.layout import FSDP
from planner.models.costs.pricing import reserved_bytes
from planner.models.heterogeneous_training.simulation.iteration import Iteration
from planner.results.instance import instance_of

JOBS = (
    ("llama-3-8b", "H100:8", 128, 8192, "megatron"),
    ("qwen3-1.7b", "RTX-4090:4", 256, 2048, "megatron"),
    ("llama-3-70b", "H100:64,A100-80G:32", 1024, 8192, "megatron"),
    ("llama-3-70b", "H200:48,A100-80G:64", 768, 4096, "megatron"),
    ("llama-3-70b", "H100:256", 1024, 8192, "megatron"),
    ("llama-3-70b", "H100:128", 64, 131_072, "megatron"),
    ("llama-3.1-405b", "H100:1024", 2048, 8192, "megatron"),
    ("llama-2-13b", "A800:4", 4, 512, "megatron"),
    ("llama-2-13b", "A100-40G:32", 512, 4096, "megatron"),
    ("llama-2-7b", "A100-80G:16", 256, 4096, "megatron"),
    ("qwen2.5-32b", "H200:16", 128, 4096, "megatron"),
    ("qwen2.5-7b", "L40S:8", 128, 4096, "megatron"),
    ("qwen3-32b", "H100:32,A100-80G:16", 384, 4096, "megatron"),
    ("qwen3-8b", "B200:8", 32, 32_768, "megatron"),
    ("gpt2-xl", "RTX-3090:8", 512, 1024, "megatron"),
    ("gpt3-175b", "A100-80G:512", 1536, 2048, "megatron"),
    ("mixtral-8x7b", "H100:64", 256, 4096, "megatron"),
    ("qwen3-30b-a3b", "H100:32", 512, 4096, "megatron"),
    ("qwen3-235b-a22b", "GB200:128", 1024, 4096, "megatron"),
    ("gpt-oss-20b", "H200:8", 64, 4096, "megatron"),
    ("gpt-oss-120b", "B200:64", 512, 4096, "megatron"),
    ("deepseek-v3", "H100:2048", 15_360, 4096, "megatron"),
    ("llama-3.2-3b", "L40S:4", 128, 4096, "torchtitan"),
    ("llama-3.2-1b", "RTX-4090:2", 64, 2048, "torchtitan"),
    ("qwen3-0.6b", "H100:1", 1, 65_536, "torchtitan"),
    ("llama-3-8b", "H100:16", 128, 8192, "torchtitan"),
    ("llama-3-8b", "MI300X:8", 64, 8192, "torchtitan"),
    ("llama-3-70b", "H100:64", 256, 8192, "torchtitan"),
    ("qwen3-32b", "H200:16,H100:16", 128, 4096, "torchtitan"),
    ("qwen3-30b-a3b", "B200:16", 128, 4096, "torchtitan"),
)


def reserved_share(result: pl.Result) -> float:
    """Return the largest ratio of reserved to installed memory."""
    view = instance_of(result).view
    played = Iteration(view, result.plan, simulate=False)
    return max(
        reserved_bytes(stage.memory, view.constants[at]) / view.clusters[at].gpu.memory
        for stage, place in zip(played.stages, played.places, strict=True)
        for at, _, _ in place.parts
    )


def best_of_kind(instance_text: str, plan, framework: str) -> float:
    """Return the step time that `solve` finds with the TP, PP, EP and use of FSDP of a plan."""
    kind = {"tensor": plan.stages[0].tensor, "pipeline": len(plan.stages), "expert": plan.expert}
    if framework == "megatron":  # TorchTitan has FSDP under every sharding.
        kind["sharding"] = list(FSDP) if plan.effective_sharding in FSDP else "optimizer"
    overrides = {f"search.{name}": value for name, value in kind.items()}
    return pl.solve(instance_text, overrides=overrides).value


def _row(model: str, gpus: str, batch: int, sequence: int, framework: str) -> tuple[str, ...]:
    start = time.process_time()
    summary = pl.train(model, gpus, batch=batch, sequence=sequence, framework=framework)
    seconds = time.process_time() - start
    job = f"{model}, {gpus}, {batch:,} x {sequence:,}, {framework}"
    result = summary.result
    if not result.has_plan:
        return job, "no plan", "", "", "", f"{seconds:.1f}"
    simplest = summary.simplest.step_time if summary.simplest else result.value
    behind = [
        other.step_time - best_of_kind(summary.instance_text, other.plan, framework)
        for other in summary.runners_up
    ]
    return (
        job,
        f"{result.value:.3g}",
        f"{100 * reserved_share(result):.1f}",
        f"{100 * (simplest / result.value - 1):.1f}",
        f"{100 * max(0, *behind) / result.value:.2f}" if behind else "",
        f"{seconds:.1f}",
    )


def report(*, quick: bool, repeats: int) -> str:
    """Return a row per job."""
    columns = "job", "step s", "reserved %", "slower %", "runners-up behind", "CPU s"
    return table(columns, [_row(*job) for job in JOBS[: 1 if quick else None]])
