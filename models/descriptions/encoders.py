"""The sizes of the vision encoders that checkpoints hold beside their language model."""

import re
from typing import Annotated

from pydantic import Field

from planner.models.base.numbers import WHOLE

EncoderSize = Annotated[int, Field(ge=0, le=10**12), WHOLE]

_PARAMETERS = {
    r"qwen2(.5)?-vl": 677_000_000,
    r"qwen3-vl-[24]b": 415_000_000,
    r"qwen3-vl-30b": 539_000_000,
    r"qwen3-vl-32b": 595_000_000,
    r"qwen3-vl": 576_000_000,
    r"qwen3[.-]5\b": 447_000_000,
    r"gemma-?3(-(4|12|27)b|$)": 423_000_000,
    r"gemma-?4(-(26|31)b|$)": 576_000_000,
    r"\bllama-?4\b": 872_000_000,
}
"""By the first pattern that a name matches. The sizes include the projector, and are those that
`transformers` builds from the config.json of one model of the family."""


def encoder_parameters(name: str) -> int | None:
    """Return the encoder's size for a model's name or `model_type`; `None` if none is known."""
    name = name.lower().replace("_", "-").replace("qwen-", "qwen")
    return next((size for pattern, size in _PARAMETERS.items() if re.search(pattern, name)), None)
