"""What a plan may assume that a recipe of TorchTitan 0.5 cannot express.

A *recipe* is the Python module that configures a job. The attribute `layout.recipe` is something
else: the plan's choice of precision, kernels and overlap. Each `Obstacle` has a phrase, and the
changes to the input that remove it, such as `training.precision=bf16`.
"""

from collections.abc import Iterator
from typing import TYPE_CHECKING

from planner.formats.frameworks.gpu_support import missing_on, nearest_precision, runs_precision
from planner.formats.frameworks.obstacles import Obstacle
from planner.formats.frameworks.torchtitan.layout import TorchTitanJob
from planner.formats.frameworks.torchtitan.model import model_obstacles

if TYPE_CHECKING:
    from planner.models.costs.layout import Layout
    from planner.models.descriptions.transformer import Transformer

_ALIGNMENT = {"mxfp8": 32, "nvfp4": 128}
"""The number that must divide the widths of a matrix for it to be quantised."""


def recipe_obstacles(job: TorchTitanJob, model: "Transformer", sequence: int) -> Iterator[Obstacle]:
    """Yield what the prediction rests on and the recipe cannot set."""
    layout = job.layout
    yield from job.obstacles()
    yield from model_obstacles(model, sequence)
    yield from _precision_obstacles(job, model)
    if layout.recipe.cuda_graphs == "full" and layout.expert > 1:
        what = "CUDA graphs with expert parallelism, unless tokens may be dropped"
        yield Obstacle(what, ("training.cuda_graphs=none",))


def _precision_obstacles(job: TorchTitanJob, model: "Transformer") -> Iterator[Obstacle]:
    """Yield what prevents quantised training, in the planned format or its nearest substitute."""
    layout, precision = job.layout, job.layout.recipe.precision
    nearest = nearest_precision(job.pools, precision, "torchtitan")
    multiple = _ALIGNMENT.get(nearest, 1)
    widths = _attention_widths(layout.with_recipe(precision=nearest), model)
    if any(width % multiple for width in widths):
        nearest = "bf16"

    change = f"training.precision={nearest}"
    lacking = [pool for pool in job.pools if not runs_precision(pool.gpu, precision, "torchtitan")]
    if precision == "fp8":
        yield Obstacle("`fp8` (it has only `mxfp8` and `nvfp4`)", (change,))
    elif lacking:
        yield from missing_on(lacking, f"`{precision}`", change)
    elif nearest != precision:
        what = f"`{precision}` on attention with widths that are no multiples of {multiple}"
        yield Obstacle(what, (change,))

    if nearest == "bf16":
        return
    if layout.expert > 1 and layout.recipe.dispatcher == "deepep":
        yield Obstacle("quantised experts with DeepEP", ("training.dispatcher=hybridep",))
    if layout.overlaps_tensor:
        yield Obstacle("`overlap_tensor` of quantised layers", ("training.overlap_tensor=false",))


def _attention_widths(layout: "Layout", model: "Transformer") -> list[int]:
    """Return the widths that the transforms of `mxfp8` and `nvfp4` check, as one GPU has them.

    A matrix that the model lacks has the width 0, which passes the check.
    """
    local_heads = model.heads // layout.tensor
    head_size = model.effective_head_size
    output_width = local_heads * model.effective_value_size
    widths = [model.hidden, output_width]

    if model.linear_attention_layers:
        # One matrix gives Gated DeltaNet's queries, keys, values, gate, and two scalars per head.
        keys = (model.linear_key_heads or 0) * (model.linear_key_size or 0)
        value_heads = model.linear_value_heads or 0
        values = value_heads * (model.linear_value_size or 0)
        widths.append(2 * (keys + values + value_heads) // layout.tensor)

    if model.key_value_rank:
        # Latent attention projects down to two latents, and up again to the heads.
        rope_size = model.rope_size or 0
        widths += [model.query_rank or 0, model.key_value_rank, model.key_value_rank + rope_size]
        widths.append(local_heads * (head_size + rope_size))
    elif layout.recipe.precision == "mxfp8":
        widths.append(head_size)
    else:
        local_key_and_value_heads = 2 * model.effective_key_value_heads // layout.tensor
        widths.append(local_key_and_value_heads * head_size)
    return widths
