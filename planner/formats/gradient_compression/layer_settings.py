"""The plan for a communication hook: method and setting by the name of each parameter."""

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


def setting(choice: str, numbers: str = "") -> dict[str, Any] | None:
    """Return what a name such as `rank4`, `8bit` or `top1%` means, `None` if nothing."""
    if choice.lower() in ("dense", "none", "uncompressed"):
        return {"method": "dense"}
    match = re.fullmatch(r"([a-z_]*)[=-]?(\d*\.?\d+(?:e-\d+)?)(%?)[_-]?([a-z]*)", choice.lower())
    if match is None:
        return None
    word = (match[1] + match[4]).replace("_", "") or numbers
    number = float(match[2]) / (100 if match[3] else 1)
    if word in ("top", "topk", "density") and 0 < number <= 1:
        return {"method": "top_k", "density": number}
    if word in ("rank", "r") and number.is_integer() and number >= 1:
        return {"method": "low_rank", "rank": int(number)}
    if word in ("bits", "bit", "int") and number in range(1, 33):
        return {"method": "quantize", "bits": int(number)}
    return None


def settings(result: Any, numbers: str) -> dict[str, dict[str, Any]]:
    """Return the setting of each layer; raises `CapabilityError`."""
    if result.value is None or result.violations:
        raise CapabilityError("the result holds no plan within the error budget")
    found = {}
    for layer, choice in zip(result.plan.layer, result.plan.choice, strict=True):
        if (meant := setting(choice, numbers)) is None:
            raise CapabilityError(
                f"the choice `{choice}` of `{layer}` names no method; write `rank4`, `bits8`, "
                "`top1%` or `dense`, or set the option `numbers` to say what plain numbers mean"
            )
        found[layer] = meant
    return found


def write(result: Any, instance: Any, path: Path, options: Options) -> list[Path]:
    """Write the settings."""
    found = settings(result, options.text("numbers", ""))
    return write_file(path, json_text(found) + "\n")
