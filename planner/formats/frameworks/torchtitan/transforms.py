"""Writes the statement by which TorchTitan 0.5 swaps a model's kernels and quantises its layers.

It replaces the variable `model` of the generated code, as in

    model = transform_model_config_(model, [ContextParallelTransform(...)])

A layout's `context`, `tensor` and `expert` are parallel degrees, and its `recipe` holds its choice
of precision and kernels.
"""

from typing import TYPE_CHECKING

from planner.formats.frameworks.torchtitan.attention import Snippet
from planner.formats.frameworks.torchtitan.imports import imported_name

if TYPE_CHECKING:
    from planner.models.costs.layout import Layout
    from planner.models.descriptions.transformer import Transformer


_ATTENTION = "torchtitan.models.common.attention"
_TRANSFORM = "torchtitan.config.transform"
_DISPATCHERS = {"deepep": "DeepEPTokenDispatcher", "hybridep": "HybridEPTokenDispatcher"}


def transforms_source(layout: "Layout", model: "Transformer", sequence: int) -> Snippet:
    """Return the statement that swaps kernels of `model`, in the order that TorchTitan needs."""
    imports = []
    transforms = []
    if layout.context > 1:
        kernels = _context_parallel_kernels(model)
        imports += [*kernels, *kernels.values(), f"{_TRANSFORM}:ContextParallelTransform"]
        entries = ", ".join(
            f"{imported_name(old)}: {imported_name(new)}" for old, new in kernels.items()
        )
        transforms.append(f"ContextParallelTransform(inner_attention_map={{{entries}}})")

    if layout.overlaps_tensor:
        imports.append(f"{_TRANSFORM}:AsyncTensorParallelTransform")
        transforms.append(
            "AsyncTensorParallelTransform("
            "enable_sequence_parallel=True, disable_inplace_wgrad_accum=True)"
        )

    if layout.expert > 1 and layout.recipe.dispatcher in _DISPATCHERS:
        dispatcher = _DISPATCHERS[layout.recipe.dispatcher]
        rank_tokens = layout.micro_batch * sequence // (layout.context * layout.tensor)
        imports.append(f"torchtitan.models.common.moe.token_dispatcher:{dispatcher}")
        imports.append(f"{_TRANSFORM}:TokenDispatcherTransform")
        transforms.append(
            f"TokenDispatcherTransform(dispatcher={dispatcher}, "
            f"num_max_tokens_per_rank={rank_tokens})"
        )

    # Quantised experts pad the tokens of their dispatcher, so they come after its replacement.
    for name, options in _quantisations(layout, model).items():
        imports.append(f"{_TRANSFORM}:{name}")
        transforms.append(f"{name}({options})")

    if not transforms:
        return Snippet(imports=[], text="")
    imports.append(f"{_TRANSFORM}:transform_model_config_")
    lines = "".join(f"        {transform},\n" for transform in transforms)
    return Snippet(imports, f"    model = transform_model_config_(model, [\n{lines}    ])\n")


def _context_parallel_kernels(model: "Transformer") -> dict[str, str]:
    """Return the context-parallel replacement for each attention class that the model uses."""
    kernels = {}
    if model.key_value_rank:  # Latent attention (MLA).
        kernels[f"{_ATTENTION}:MLAAttention"] = f"{_ATTENTION}.cp_mla:AllGatherKVMLAFlexAttention"
    else:
        names = ["FlexInnerAttention"]
        if model.window_layers:
            names.append("SlidingWindowFlexInnerAttention")
        for name in names:
            kernels[f"{_ATTENTION}:{name}"] = f"{_ATTENTION}.cp_attention:AllGatherKV{name}"

    if model.linear_attention_layers:
        kernels[f"{_ATTENTION}.gdn:InnerGDN"] = f"{_ATTENTION}.cp_gdn:ContextParallelInnerGDN"
    return kernels


def _quantisations(layout: "Layout", model: "Transformer") -> dict[str, str]:
    """Return the arguments of each quantising transform; routers and output layer are spared."""
    if layout.recipe.precision == "bf16":
        return {}

    # The transforms are named after the precision, as in `MXFP8LinearTransform`.
    prefix = layout.recipe.precision.upper()
    matrices = '["attention.", "feed_forward.w13", "feed_forward.w2", "shared_experts"]'
    transforms = {f"{prefix}LinearTransform": f"fqns={matrices}"}
    if model.moe_layers:
        transforms[f"{prefix}GroupedLinearTransform"] = "pad_multiple=128"
    return transforms
