"""Reads the LoRA adapter and the format of the frozen weights from a Trainer configuration."""

import re
from typing import Any

from planner.formats.frameworks.huggingface.settings import KEYS, Settings
from planner.models.costs.adapters import (
    adapted,
    adapts_experts,
    reached_targets,
    trainable_parameters,
)
from planner.models.costs.widths import widths_of
from planner.models.descriptions.job import Adapter, Recipe
from planner.models.descriptions.module_patterns import checked_pattern
from planner.models.descriptions.transformer import Transformer

_TABLES = {"embedding": "embed(?!_out)|wte", "output": "lm_head|embed_out"}
_SWIFT = {"all-linear": "all", "ALL": "all", "DEFAULT": "default", "all-embedding": "embed_tokens"}
_MOST_CHARACTERS = 10_000


def read_adapter(
    settings: Settings, model: Transformer | None, *, is_quantised: bool
) -> dict[str, Any]:
    """Return the fields of `job`; `is_quantised` says that the checkpoint has 4 bits."""
    is_nf4 = is_quantised or settings.is_on("nf4")
    precision = "nf4" if is_nf4 else "int8" if settings.is_on("int8") else "bf16"
    if not settings.is_on("lora"):
        if precision != "bf16":
            settings.remark("unsupported", "quantised weights cannot be trained without LoRA")
        if (name := settings.name("rank")) not in settings.defaults and settings.text("rank"):
            settings.remark("assumed", "no effect, since LoRA is not switched on", name)
        return {}
    if is_nf4 and not (is_quantised or settings.is_on("nested_quantisation")):
        settings.remark("unpriced", "without nested quantisation, 4-bit weights are 9 % larger")
    rank = settings.count("rank", most=4096)
    if rank is None:
        settings.stop(settings.name("rank"), "leaves the adapter without a rank")
    dropout, trained = settings.text("dropout") or "0", _names(settings, "trained_modules")
    if not re.fullmatch(r"0|0?\.\d{1,15}|\de-0?[1-9]", dropout):
        settings.stop(settings.name("dropout"), "is no probability below 1", code="import-syntax")
    lists = {
        "target_parameters": _names(settings, "target_parameters"),
        "modules_to_save": [x for x in trained if not re.search("|".join(_TABLES.values()), x)],
    }
    adapter = {
        "rank": rank,
        "target_modules": _target_modules(settings),
        "also_trained": [x for x, name in _TABLES.items() if re.search(name, " ".join(trained))],
        "dropout": float(dropout),
        **{field: names for field, names in lists.items() if names},
    }
    has_encoder = re.search("|".join(KEYS["encoders"]), (settings.text("model") or "").lower())
    if (has_encoder or settings.names("images")) and settings.program != "LLaMA-Factory":
        settings.remark("unpriced", "adapters on modules of a vision encoder, if the targets match")
    switches = ("quantised_experts", "sharded_loading") if precision != "bf16" else ()
    return {
        "adapter": _checked(settings, model, adapter) if model else adapter,
        "frozen_precision": precision,
        **dict.fromkeys(filter(settings.is_on, switches), True),
    }


def _names(settings: Settings, role: str) -> list[str]:
    if len(text := settings.text(role) or "") > _MOST_CHARACTERS:
        settings.stop(settings.name(role), "is too long", "Use the ends of names.", "import-syntax")
    return re.findall(r"[^][\s,'\"]+", text)


def _target_modules(settings: Settings) -> list[str] | str:
    names, text = _names(settings, "targets"), settings.text("targets") or ""
    if settings.program == "ms-swift":  # It expands its shorthands itself.
        names = [_SWIFT.get(name, name) for name in names]
    if settings.is_on("all_targets"):
        return ["linear-names", *names]
    if not names and not (settings.program == "Axolotl" and settings.text("target_parameters")):
        settings.remark("assumed", "adapters on PEFT's default modules for the model")
        return ["default"]
    if ", " in text or all(re.fullmatch(r"[\w.-]+", name) for name in names):
        return names
    try:  # TRL also takes a list of one regular expression.
        return checked_pattern(re.sub(r"^\[(.*)\]$", r"\1", text))
    except ValueError as error:
        settings.stop(settings.name("targets"), f"is not read: {error}", code="import-syntax")


def _checked(settings: Settings, model: Transformer, fields: dict[str, Any]) -> dict[str, Any]:
    """Remark on what the names reach; return the adapter, with `targets` if those say the same."""
    recipe, name = Recipe(adapter=Adapter(**fields)), settings.name("targets")
    kinds = widths_of(model).kinds
    if not (count := trainable_parameters(model, recipe)):
        paths = dict.fromkeys(x.path for kind in kinds for x in kind.projections if x.targets)
        fix = f"Name some of {', '.join(paths)}."
        settings.stop(name, "selects no module of this model", fix, "import-syntax")
    if fields["dropout"] and adapts_experts(model, recipe) and settings.program != "Axolotl":
        text = "0 for the routed experts, on which PEFT 0.22 refuses any other value"
        settings.remark("assumed", text, settings.name("dropout"))
    has_others = any(not each.targets for kind in kinds for each in adapted(kind, recipe))
    if has_others or not (targets := reached_targets(model, recipe)):
        return fields
    short = {key: fields[key] for key in fields if key != "target_modules"} | {"targets": targets}
    is_same = trainable_parameters(model, Recipe(adapter=Adapter(**short))) == count
    return short if is_same else fields
