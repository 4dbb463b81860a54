"""Validation of the model and of the options that each cost model can price.

Under cost model 2, the default, a `model` is priced by its whole parallel layout. Under
`cost_model: 1` it is priced layer by layer, as measured `profiles` are, with fewer options.

`unsupported(path, other)` is the error that the field at `path` cannot be combined with `other`.
"""

from collections.abc import Iterator

from pydantic import ValidationError

from planner.models.base.errors import Issue
from planner.models.descriptions.variants import FeatureName, Variants
from planner.models.heterogeneous_training.input.fields import Fields, Model, Training
from planner.models.heterogeneous_training.validation.errors import issue, unsupported, unused
from planner.models.heterogeneous_training.validation.options import data_issues, option_issues

_COST_MODEL_1_FEATURES: tuple[FeatureName, ...] = ("head_size", "window")
"""The features that cost model 1 accepts. A window counts as full attention, with a warning."""
_PEAKS = {"fp8": "peak_8bit", "mxfp8": "peak_8bit", "nvfp4": "peak_4bit"}
"""By precision, the field of a GPU that gives its peak FLOP/s."""
_SOFTWARE = ("precision", "framework", "overlap_tensor", "cuda_graphs", "recompute_modules")
"""The fields of `training` that only cost model 2 prices."""


def layout_issues(given: Fields) -> Iterator[Issue]:
    """Yield the errors in the model, its training options and its precision under cost model 2."""
    assert given.model is not None
    shape_issues = list(_shape_issues(given.model))
    yield from shape_issues
    if given.training is not None and not shape_issues:
        yield from data_issues(given.training, given.model.sequence)
        yield from option_issues(given.training, given.model.transformer())
    if given.search.sharding is not None and given.search.sharded_optimizer is not None:
        yield unsupported(("search", "sharded_optimizer"), "search.sharding")

    # A precision below 16 bits needs its own peak FLOP/s in every cluster that has nodes.
    precision = given.training.precision if given.training else "bf16"
    if (peak := _PEAKS.get(precision)) is None:
        return
    for index, cluster in enumerate(given.clusters):
        if cluster.nodes and getattr(cluster.gpu, peak) is None:
            yield issue(
                "choice-unsupported",
                ("clusters", index, "gpu"),
                f"`{cluster.gpu.name}` has no `{peak}`, which `precision: {precision}` needs",
                f"Train in `bf16`, remove these GPUs, or give `{peak}` if they support it.",
            )


def per_layer_issues(given: Fields) -> Iterator[Issue]:
    """Yield the fields that would have no effect on `profiles` or under cost model 1."""
    # An instance without a `model` has `profiles`. The errors name whichever applies.
    pricing = "profiles" if given.model is None else "cost_model: 1"
    if given.model is None:
        # Profiles need no cost model, so `cost_model` must keep its default.
        yield from unused(given, ("cost_model",), pricing)
    else:
        yield from _unsupported_features(given.model)

    for name in ("context", "expert", "expert_tensor", "sharding", "shard_group", "spread_stages"):
        if getattr(given.search, name) is not None:
            yield unsupported(("search", name), pricing)

    if given.training is None:
        return
    # `extra_warmup` adds forward passes to the warm-up of the 1F1B schedule.
    if given.training.framework == "megatron" and given.search.extra_warmup:
        yield unsupported(("search", "extra_warmup"), "training.framework: megatron")

    # `profiles` may come with the `_SOFTWARE` fields: the measurements include their effect, and
    # exported launch files use them.
    software = _SOFTWARE if given.model is not None else ()
    # `fine_tuning_options` names the fine-tuning fields in use, which need cost model 2 too.
    unpriced_fields = dict.fromkeys((*software, *given.training.fine_tuning_options))
    for name in unpriced_fields:
        if getattr(given.training, name) != Training.model_fields[name].default:
            yield unsupported(("training", name), pricing)


def _unsupported_features(model: Model) -> Iterator[Issue]:
    """Yield an error if the model has parts whose time and memory cost model 1 cannot predict."""
    # `Variants` has the fields for experts, other kinds of attention and the like. Its `settings`
    # serve only launch files.
    variant_fields = Variants.model_fields.keys() - {"settings"}
    if not any(getattr(model, field) for field in variant_fields):
        return  # It is a plain transformer.
    if shape_issues := list(_shape_issues(model)):
        yield from shape_issues
        return

    features = model.transformer().features
    unpriced = [each for name, each in features.items() if name not in _COST_MODEL_1_FEATURES]
    if unpriced:
        parts = ", ".join(f"{each.phrase} (`{each.field}`)" for each in unpriced)
        yield issue(
            "model-unsupported",
            ("model", unpriced[0].field),
            f"`cost_model: 1` cannot predict the time and memory of {parts}",
            "Leave `cost_model` out.",
        )


def _shape_issues(model: Model) -> Iterator[Issue]:
    """Yield the errors that arise when the model's fields are validated as a transformer."""
    try:
        model.transformer()
    except ValidationError as invalid:
        for error in invalid.errors():
            fix = error.get("ctx", {}).get("fix", "Correct the value.")
            yield issue("model-shape", ("model", *error["loc"]), error["msg"], fix)
