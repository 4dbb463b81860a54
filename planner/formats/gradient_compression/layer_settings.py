"""The plan for a communication hook: method and setting by the name of each parameter."""

# An example:
#
#     {"block.weight": {"method": "low_rank", "rank": 4}, "block.bias": {"method": "dense"}}

import re
from pathlib import Path
from typing import Any

from planner.formats.format import Format
from planner.formats.json_text import json_text
from planner.formats.options import Options
from planner.loading.output import write_file
from planner.models.base.errors import CapabilityError

FORMAT = Format(
    name="layer-settings",
    summary=(
        "The compression method and rank, bits or density of each parameter, as JSON for a "
        "communication hook."
    ),
    problems=("gradient_compression",),
    suffixes=(".json",),
    write=f"{__name__}:write",
    options={
        "numbers": "the meaning of choices that are plain numbers: `rank`, `bits` or `density`"
    },
)

_CHOICE_NAME = re.compile(
    r"(?P<prefix>[a-z_]*)[=-]?(?P<number>\d*\.?\d+(?:e-\d+)?)(?P<percent>%?)[_-]?(?P<suffix>[a-z]*)"
)
"""A number with a word before or after it, such as `rank4`, `top_k=1%` or `8-bit`."""


def parse_choice(choice: str, plain_numbers: str = "") -> dict[str, Any] | None:
    """Return the method and the setting that a choice's name stands for, or `None` if unknown.

    `plain_numbers` is the word to assume if the name is only a number, such as `rank`.
    """
    if choice.lower() in ("dense", "none", "uncompressed"):
        return {"method": "dense"}
    match = _CHOICE_NAME.fullmatch(choice.lower())
    if match is None:
        return None

    word = (match["prefix"] + match["suffix"]).replace("_", "") or plain_numbers
    number = float(match["number"])
    if match["percent"]:
        number /= 100

    if word in ("top", "topk", "density") and 0 < number <= 1:
        return {"method": "top_k", "density": number}
    if word in ("rank", "r") and number.is_integer() and number >= 1:
        return {"method": "low_rank", "rank": int(number)}
    if word in ("bits", "bit", "int") and number in range(1, 33):
        return {"method": "quantize", "bits": int(number)}
    return None


def layer_settings(result: Any, plain_numbers: str) -> dict[str, dict[str, Any]]:
    """Return the setting of each layer in a result's plan; raises `CapabilityError`."""
    if result.value is None or result.violations:
        raise CapabilityError("the result holds no plan within the error budget")

    settings = {}
    for layer, choice in zip(result.plan.layer, result.plan.choice, strict=True):
        setting = parse_choice(choice, plain_numbers)
        if setting is None:
            raise CapabilityError(
                f"the choice `{choice}` of `{layer}` names no method; write `rank4`, `bits8`, "
                "`top1%` or `dense`, or set the option `numbers` to say what plain numbers mean"
            )
        settings[layer] = setting
    return settings


def write(result: Any, instance: Any, path: Path, options: Options) -> list[Path]:
    """Write the settings of all layers as JSON."""
    settings = layer_settings(result, options.text("numbers", ""))
    return write_file(path, json_text(settings) + "\n")
