"""The matrices that get a low-rank adapter, and the parameters that a job trains.

An adapter has rank x (inputs + outputs) parameters (Hu et al. 2021, arXiv 2106.09685). Matrices
that are stored as one share an adapter. Names are resolved as in PEFT 0.22.
"""

import functools
import re
from collections.abc import Iterable, Mapping

from planner.models.costs.widths import Widths, widths_of
from planner.models.descriptions.hf_modules import Projection, family_of
from planner.models.descriptions.job import Adapter, Recipe
from planner.models.descriptions.transformer import Transformer

Names = tuple[str, ...] | str
"""The ends of paths, or a regular expression for whole paths."""

_RENAMED_TO = ("gate_up_proj", "gate_up_proj", "down_proj", "gate.weight")
"""The parameters that the `renamed` modules of a family have become."""


def _matches(names: Names, path: str) -> bool:
    # Beside a vision encoder, the same layers have a longer path.
    paths = (path, path.replace("model.", "model.language_model.", 1))
    if isinstance(names, str):
        return any(re.fullmatch(names, each) for each in paths)
    return any(f".{each}".endswith(f".{name}") for each in paths for name in names)


def _paths(widths: Widths, matrix: Projection) -> list[str]:
    prefix = family_of(widths.model)["layers"]
    return [f"{prefix}.{layer}.{matrix.path}" for layer in widths.layers]


def _leaf(path: str) -> str:
    return path.rpartition(".")[2]


@functools.lru_cache(maxsize=256)
def module_names(model: Transformer, adapter: Adapter) -> Names:
    """Return `target_modules` with its shorthands written out."""
    family, names = family_of(model), adapter.named_targets or ()
    matrices = [(kind, each) for kind in widths_of(model).kinds for each in kind.projections]
    if isinstance(names, str):
        if not family["renamed"]:
            return names
        # PEFT then keeps only the last word of each match, which selects it in all layers.
        paths = [path for kind, each in matrices for path in _paths(kind, each)]
        blocks = [x.removesuffix("gate_up_proj") for x in paths if x.endswith("gate_up_proj")]
        paths += [block + name for block in blocks for name in family["renamed"][:-1]]
        paths += [family["embedding"], "lm_head"]
        return tuple(dict.fromkeys(_leaf(path) for path in paths if _matches(names, path)))
    linear = [_leaf(each.path) for _, each in matrices if each.kind in ("linear", "subclass")]
    shorthands = {
        "all-linear": linear + family["renamed"],
        "linear-names": linear,
        "all": [_leaf(each.path) for _, each in matrices if each.kind == "linear"],
        "default": family["default"],
    }
    return tuple(dict.fromkeys(x for name in names for x in shorthands.get(name, [name])))


@functools.lru_cache(maxsize=1024)
def _resolved(widths: Widths, adapter: Adapter, fuses: bool) -> Mapping[Projection, float]:
    names = module_names(widths.model, adapter)
    renamed = dict(zip(family_of(widths.model)["renamed"], _RENAMED_TO, strict=False))
    converted = [x.removesuffix(_leaf(x)) + renamed[_leaf(x)] for x in names if _leaf(x) in renamed]

    def parameters(matrix: Projection, path: str) -> int:
        stack = widths.experts.total if widths.experts and matrix.kind == "experts" else 1
        module = path.rpartition(".")[0] if matrix.kind == "experts" else path
        if any(f"{name}." in f"{module}." for name in adapter.modules_to_save):
            return stack * matrix.inputs * matrix.outputs
        weight = path if matrix.kind == "experts" else f"{path}.weight"
        is_target = _matches(adapter.target_parameters, weight)
        if adapter.named_targets is None:
            is_target |= not set(matrix.targets).isdisjoint(adapter.targets)
        elif matrix.kind in ("linear", "subclass"):
            is_target |= _matches(names, path)
        # Where two former modules are one parameter, their ranks add up.
        former = sum(_matches((name,), weight) for name in converted)
        ranks = min(max(former, is_target), 2 if weight.endswith("gate_up_proj") else 1)
        return stack * ranks * adapter.rank * (matrix.inputs + matrix.outputs)

    matrices = _by_source(widths) if fuses else widths.projections
    totals = {x: sum(parameters(x, path) for path in _paths(widths, x)) for x in matrices}
    return {matrix: total / len(widths.layers) for matrix, total in totals.items() if total}


def _by_source(widths: Widths) -> Iterable[Projection]:
    """Return the adaptable matrices of Megatron-LM, which fuses those with one source."""
    found: dict[str, Projection] = {}
    for each in (x for x in widths.projections if x.targets):
        found[each.source] = found[each.source].joined(each) if each.source in found else each
    return found.values()


def adapted(widths: Widths, recipe: Recipe) -> Mapping[Projection, float]:
    """Return the trained parameters of each adapted matrix, as a mean over the layers of a kind."""
    if recipe.adapter is None:
        return {}
    return _resolved(widths, recipe.adapter, recipe.effective_framework == "megatron")


def adapted_width(widths: Widths, recipe: Recipe) -> int:
    """Return the inputs plus outputs of the adapted dense matrices, in elements per token."""
    return sum(x.inputs + x.outputs for x in adapted(widths, recipe) if x.kind != "experts")


def adapter_parameters(widths: Widths, recipe: Recipe, *, with_experts: bool = True) -> float:
    """Return the parameters of the adapters of a layer; 0 without adapters."""
    sizes = adapted(widths, recipe)
    return sum(size for each, size in sizes.items() if with_experts or each.kind != "experts")


def merged_parameters(widths: Widths, recipe: Recipe) -> int:
    """Return the weights of routed experts that PEFT copies in each pass, to add their adapters."""
    of_one = sum(x.inputs * x.outputs for x in adapted(widths, recipe) if x.kind == "experts")
    return widths.experts.total * of_one if widths.experts else 0


def reached_targets(model: Transformer, recipe: Recipe) -> list[str]:
    """Return those values of `Adapter.targets` whose matrices exist and are adapted."""
    matrices = [each for kind in widths_of(model).kinds for each in adapted(kind, recipe)]
    return [x for x in Adapter(rank=1).targets if any(x in each.targets for each in matrices)]


def adapts_experts(model: Transformer, recipe: Recipe) -> bool:
    """Return whether any routed experts have adapters."""
    return any(merged_parameters(kind, recipe) for kind in widths_of(model).kinds)


def trained_copies(model: Transformer, recipe: Recipe) -> list[int]:
    """Return the parameters that are trained beside the frozen embedding and output layer."""
    if (adapter := recipe.adapter) is None:
        return [0, 0]
    names, whole = module_names(model, adapter), model.vocabulary * model.hidden
    low_rank = adapter.rank * (model.vocabulary + model.hidden)
    has_bias = model.settings is not None and "lm_head_bias" in model.settings.unsupported
    sizes = {"embedding": whole, "output": whole + has_bias * model.vocabulary}
    return [
        sizes[table] if table in adapter.also_trained else _matches(names, path) * low_rank
        for table, path in (("embedding", family_of(model)["embedding"]), ("output", "lm_head"))
    ]


def trainable_parameters(model: Transformer, recipe: Recipe) -> int:
    """Return the parameters that the optimizer updates, without prediction layers."""
    if recipe.adapter is None:
        return model.parameters
    kinds = widths_of(model).kinds
    in_layers = sum(len(kind.layers) * adapter_parameters(kind, recipe) for kind in kinds)
    return round(in_layers) + sum(trained_copies(model, recipe))
