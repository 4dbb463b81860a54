"""The matrices that get a low-rank adapter, and the parameters that a job trains.

An adapter has rank x (inputs + outputs) parameters (Hu et al. 2021, arXiv 2106.09685). Matrices
that are stored as one share an adapter. Routed experts, routers, indexers, and Mamba and DeltaNet
blocks get none.
"""

from collections.abc import Iterable

from planner.models.costs.widths import Projection, Widths, widths_of
from planner.models.descriptions.job import Recipe
from planner.models.descriptions.transformer import Transformer


def adapted(widths: Widths, recipe: Recipe) -> list[Projection]:
    """Return the matrices of a layer that have an adapter."""
    if recipe.adapter is None:
        return []
    return [x for x in stored(widths, recipe) if x.targets.intersection(recipe.adapter.targets)]


def stored(widths: Widths, recipe: Recipe) -> Iterable[Projection]:
    """Return the matrices of a layer; some models and Megatron-LM fuse those with one source."""
    if not widths.has_fused_projections and recipe.effective_framework != "megatron":
        return widths.projections
    by_source: dict[str, Projection] = {}
    for each in widths.projections:
        if other := by_source.get(each.source):
            targets = each.targets | other.targets
            each = each._replace(targets=targets, outputs=each.outputs + other.outputs)
        by_source[each.source] = each
    return by_source.values()


def adapted_width(widths: Widths, recipe: Recipe) -> int:
    """Return the inputs plus outputs of all adapted matrices of a layer, in elements per token."""
    return sum(each.inputs + each.outputs for each in adapted(widths, recipe))


def adapter_parameters(widths: Widths, recipe: Recipe) -> int:
    """Return the parameters of the adapters of a layer; 0 without adapters."""
    return recipe.adapter.rank * adapted_width(widths, recipe) if recipe.adapter else 0


def trained_copies(model: Transformer, recipe: Recipe) -> list[int]:
    """Return the parameters that are trained beside the frozen embedding and output layer."""
    tables = recipe.adapter.also_trained if recipe.adapter else ()
    return [(name in tables) * model.vocabulary * model.hidden for name in ("embedding", "output")]


def trainable_parameters(model: Transformer, recipe: Recipe) -> int:
    """Return the parameters that the optimizer updates, without prediction layers."""
    if recipe.adapter is None:
        return model.parameters
    widths = widths_of(model)
    by_kind = [adapter_parameters(kind, recipe) for kind in widths.kinds]
    return sum(by_kind[kind] for kind in widths.layers) + sum(trained_copies(model, recipe))
