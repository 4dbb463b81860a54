"""The packages that a launch file needs, and that installing its framework does not bring."""

from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING

from planner.formats.frameworks.gpu_support import VOLTA_PYTORCH, any_precedes
from planner.models.descriptions.attention_kernels import head_sizes
from planner.models.descriptions.vendors import Generation, generation_of

if TYPE_CHECKING:
    from planner.formats.frameworks.megatron.job import MegatronJob
    from planner.formats.frameworks.torchtitan.layout import TorchTitanJob
    from planner.models.descriptions.transformer import Transformer

_HYBRIDEP = "DeepEP with HybridEP"
_CUDNN_HEAD_SIZE = 128
"""The widest head that cuDNN's attention trains on every GPU since Ampere."""


def install_note(packages: Iterable[str]) -> str:
    """Return the sentence for the head of a launch file."""
    return f"Required packages: {', '.join(packages)}."


def megatron_packages(job: "MegatronJob") -> Iterator[str]:
    """Yield what Megatron-LM imports for a job."""
    model, recipe = job.model, job.layout.recipe
    if any_precedes(job.pools, Generation.TURING):
        yield VOLTA_PYTORCH
    yield from ("Transformer Engine", "Apex")
    if recipe.optimizer == "muon":
        yield "emerging-optimizers"
    if model is None:
        return

    settings = job.settings()
    if dispatcher := settings.get("moe_flex_dispatcher_backend"):
        yield "DeepEP" if dispatcher == "deepep" else _HYBRIDEP

    if "dsa_kernel_backend" in settings:
        yield from ("FlashMLA", "nvidia-cudnn-frontend[cutedsl]", "fast-hadamard-transform")
    elif recipe.flash_attention and max(head_sizes(model)) > _CUDNN_HEAD_SIZE:
        yield "flash-attn"
    if model.linear_attention_layers:
        yield "flash-linear-attention"
    if model.mamba_layers:
        yield from ("mamba-ssm", "causal-conv1d")


def torchtitan_packages(job: "TorchTitanJob", model: "Transformer", sequence: int) -> Iterator[str]:
    """Yield what TorchTitan 0.5 imports for a recipe."""
    recipe = job.layout.recipe
    yield "PyTorch 2.16"

    if job.attention_backend(model, sequence) == "varlen":
        generations = {generation_of(pool.gpu.name) for pool in job.pools}
        if Generation.HOPPER in generations:
            yield "FlashAttention 3"
        if generations & {Generation.BLACKWELL, Generation.RTX_BLACKWELL}:
            yield "FlashAttention 4"

    if recipe.precision != "bf16":
        yield "a nightly torchao (after 0.18)"
    if job.layout.expert > 1 and recipe.dispatcher != "alltoall":
        yield "DeepEP 2" if recipe.dispatcher == "deepep" else _HYBRIDEP
