"""Reads the LoRA adapter and the format of the frozen weights from a Trainer configuration.

In the YAML file of TRL, QLoRA is written as:

    use_peft: true
    load_in_4bit: true
    lora_r: 16
    lora_target_modules: [q_proj, v_proj]

Settings are looked up by *role*, since their names differ between programs: `name_for("rank")` is
`lora_r` in TRL, and `lora_rank` in ms-swift.
"""

import re
from typing import Any

from planner.formats.frameworks.huggingface.settings import Settings
from planner.models.costs.adapters import (
    adapted,
    adapts_experts,
    reached_targets,
    trainable_parameters,
)
from planner.models.costs.widths import widths_of
from planner.models.descriptions.encoders import encoder_parameters
from planner.models.descriptions.job import Adapter, Recipe
from planner.models.descriptions.module_patterns import checked_pattern
from planner.models.descriptions.transformer import Transformer

_VOCABULARY_MODULES = {"embedding": "embed(?!_out)|wte", "output": "lm_head|embed_out"}
"""Patterns for the module names of the embedding and the output layer. The first matches
`embed_tokens` but not `embed_out`, which is an output layer."""
_PROBABILITY = re.compile(r"0|0?\.\d{1,15}|\de-0?[1-9]")
"""Matches a probability below 1, such as `0`, `0.05` or `1e-05`."""
_MOST_CHARACTERS = 10_000


def read_adapter(
    settings: Settings, model: Transformer | None, *, is_quantised: bool
) -> dict[str, Any]:
    """Return the fields of `Job` for LoRA, or none if all weights are trained.

    `is_quantised` says that the checkpoint already has 4 bits. Without a `model`, the names of the
    target modules are not checked.
    """
    precision = _frozen_precision(settings, is_quantised=is_quantised)
    if not settings.is_on("lora"):
        if precision != "bf16":
            settings.remark("unsupported", "quantised weights cannot be trained without LoRA")
        # A rank that the user wrote, unlike a default one, suggests that LoRA was intended.
        rank_name = settings.name_for("rank")
        if rank_name not in settings.defaults and settings.value_for("rank"):
            settings.remark("assumed", "no effect, since LoRA is not switched on", rank_name)
        return {}

    if precision == "nf4" and not is_quantised and not settings.is_on("nested_quantisation"):
        settings.remark("unpriced", "without nested quantisation, 4-bit weights are 9 % larger")

    adapter = _adapter_fields(settings)
    _remark_on_vision_encoder(settings)
    if model:
        _check_targets(settings, model, adapter)
        adapter = _with_short_targets(model, adapter)

    job: dict[str, Any] = {"adapter": adapter, "frozen_precision": precision}
    if precision != "bf16":
        # These options of quantised weights have the same name as a role and as a field of `Job`.
        for switch in ("quantised_experts", "sharded_loading"):
            if settings.is_on(switch):
                job[switch] = True
    return job


def _frozen_precision(settings: Settings, *, is_quantised: bool) -> str:
    if is_quantised:
        return "nf4"
    if settings.is_on("nf4"):
        if not (settings.program == "Axolotl" and settings.enabled_matching("adapter=lora")):
            return "nf4"
        settings.premise("Axolotl ignores `load_in_4bit` unless the file has `adapter: qlora`")
    return "int8" if settings.is_on("int8") else "bf16"


def _adapter_fields(settings: Settings) -> dict[str, Any]:
    """Return the fields of `Adapter`; raises `InputError`."""
    rank = settings.count("rank", most=4096)
    if rank is None:
        settings.stop(settings.name_for("rank"), "leaves the adapter without a rank")

    trained_modules = _module_names(settings, "trained_modules")
    dropout = settings.value_for("dropout") or "0"
    if not _PROBABILITY.fullmatch(dropout):
        settings.stop(
            settings.name_for("dropout"), "is no probability below 1", code="import-syntax"
        )

    # Of the modules that are trained in full, the embedding and output layer have their own field.
    also_trained = [
        layer
        for layer, pattern in _VOCABULARY_MODULES.items()
        if re.search(pattern, " ".join(trained_modules))
    ]
    vocabulary_pattern = "|".join(_VOCABULARY_MODULES.values())
    other_trained = [name for name in trained_modules if not re.search(vocabulary_pattern, name)]

    target_parameters = _module_names(settings, "target_parameters")
    fields: dict[str, Any] = {
        "rank": rank,
        "target_modules": _target_modules(settings),
        "also_trained": also_trained,
        "dropout": float(dropout),
    }
    if target_parameters:
        fields["target_parameters"] = target_parameters
    if other_trained:
        fields["modules_to_save"] = other_trained
    return fields


def _module_names(settings: Settings, role: str) -> list[str]:
    """Return the names in a setting, which may be written as `[a, b]`, `a,b` or `a b`."""
    text = settings.value_for(role) or ""
    if len(text) > _MOST_CHARACTERS:
        settings.stop(
            settings.name_for(role), "is too long", "Use the ends of names.", "import-syntax"
        )
    # A name is a run without brackets, spaces, commas or quotes: `['a', 'b']` gives `a` and `b`.
    return re.findall(r"[^][\s,'\"]+", text)


def _target_modules(settings: Settings) -> list[str] | str:
    """Return `Adapter.target_modules`: a list of names and shorthands, or a regular expression."""
    traits = settings.traits
    names = [
        traits.target_shorthands.get(name, name) for name in _module_names(settings, "targets")
    ]
    if settings.is_on("all_targets"):
        # Axolotl's `lora_target_linear` adapts the linear layers; our shorthand is `linear-names`.
        return ["linear-names", *names]

    # Without names, PEFT's defaults apply, unless Axolotl is given parameters to adapt instead.
    has_parameters_instead = traits.parameters_replace_targets and settings.value_for(
        "target_parameters"
    )
    if not names and not has_parameters_instead:
        settings.remark("assumed", "adapters on PEFT's default modules for the model")
        return ["default"]

    # `q_proj, v_proj` and `mlp.up_proj` are lists of names, but `.*_proj` is a regular expression.
    text = settings.value_for("targets") or ""
    is_list = ", " in text or all(re.fullmatch(r"[\w.-]+", name) for name in names)
    if is_list:
        return names
    try:  # TRL also takes a list of one regular expression, so `[.*_proj]` loses its brackets.
        return checked_pattern(re.sub(r"^\[(.*)\]$", r"\1", text))
    except ValueError as error:
        settings.stop(settings.name_for("targets"), f"is not read: {error}", code="import-syntax")


def _remark_on_vision_encoder(settings: Settings) -> None:
    # The model has a vision encoder if its name matches a known one, or a setting is about images.
    model_name = settings.value_for("model") or ""
    has_encoder = encoder_parameters(model_name) or settings.enabled_for("images")
    if has_encoder and settings.traits.adapts_frozen_encoder:
        settings.remark("unpriced", "adapters on modules of a vision encoder, if the targets match")


def _check_targets(settings: Settings, model: Transformer, fields: dict[str, Any]) -> None:
    """Refuse an adapter that selects no module, and remark on dropout in adapters of experts."""
    recipe = Recipe(adapter=Adapter(**fields))
    if not trainable_parameters(model, recipe):
        # Suggest the matrices, of every kind of layer, that have a short name (`targets`). A `path`
        # is a module name such as `self_attn.q_proj`.
        matrices = (matrix for kind in widths_of(model).kinds for matrix in kind.projections)
        paths = dict.fromkeys(matrix.path for matrix in matrices if matrix.targets)
        fix = f"Name some of {', '.join(paths)}."
        name = settings.name_for("targets")
        settings.stop(name, "selects no module of this model", fix, "import-syntax")

    has_expert_dropout = fields["dropout"] and adapts_experts(model, recipe)
    if has_expert_dropout and not settings.traits.allows_expert_dropout:
        text = "0 for the routed experts, on which PEFT 0.22 refuses any other value"
        settings.remark("assumed", text, settings.name_for("dropout"))


def _with_short_targets(model: Transformer, fields: dict[str, Any]) -> dict[str, Any]:
    """Replace `target_modules` by our short `targets`, such as `q` and `v`, if equivalent."""
    recipe = Recipe(adapter=Adapter(**fields))

    # Go through the adapted matrices of each kind of layer. `matrix.targets` has the short names
    # that select one; some, such as those of routed experts, have none.
    matrices = (matrix for kind in widths_of(model).kinds for matrix in adapted(kind, recipe))
    if any(not matrix.targets for matrix in matrices):
        return fields
    targets = reached_targets(model, recipe)  # The short names of what the adapter selects.
    if not targets:
        return fields

    # A short name may select more matrices than the module names did.
    short_fields = {key: value for key, value in fields.items() if key != "target_modules"}
    short_fields["targets"] = targets
    short_recipe = Recipe(adapter=Adapter(**short_fields))
    is_same = trainable_parameters(model, short_recipe) == trainable_parameters(model, recipe)
    return short_fields if is_same else fields
