"""The models that TorchTitan 0.5 predefines, called *flavours*, and the one that fits a shape."""

from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from planner.models.descriptions.transformer import Transformer


class Flavor(NamedTuple):
    """A model that TorchTitan 0.5 defines."""

    family: str
    """A package in `torchtitan.models`."""
    name: str
    longest_sequence: int


FLAVORS = {
    "llama-3.2-1b": Flavor("llama3", "1B", 131_072),
    "llama-3.2-3b": Flavor("llama3", "3B", 131_072),
    "llama-3.1-8b": Flavor("llama3", "8B", 131_072),
    "llama-3.1-70b": Flavor("llama3", "70B", 131_072),
    "llama-3.1-405b": Flavor("llama3", "405B", 131_072),
    "qwen3-0.6b": Flavor("qwen3", "0.6B", 40_960),
    "qwen3-1.7b": Flavor("qwen3", "1.7B", 40_960),
    "qwen3-4b": Flavor("qwen3", "4B", 40_960),
    "qwen3-8b": Flavor("qwen3", "8B", 40_960),
    "qwen3-14b": Flavor("qwen3", "14B", 40_960),
    "qwen3-32b": Flavor("qwen3", "32B", 40_960),
    "qwen3-30b": Flavor("qwen3", "30B-A3B", 40_960),
    "qwen3-235b": Flavor("qwen3", "235B-A22B", 40_960),
    "deepseek-v3": Flavor("deepseek_v3", "671B", 16_384),
    "gpt-oss-20b": Flavor("gpt_oss", "20b", 131_072),
    "gpt-oss-120b": Flavor("gpt_oss", "120b", 131_072),
}
"""By the name in our catalog."""


def flavor_of(model: "Transformer", sequence: int) -> Flavor | None:
    """Return the flavour that has the weights and the attention of a model without settings."""
    if model.settings:
        return None

    wanted_shape = _shape(model)
    for name, flavor in FLAVORS.items():
        catalog_model = model.named(name).model_copy(update={"settings": None})
        if sequence <= flavor.longest_sequence and _shape(catalog_model) == wanted_shape:
            return flavor
    return None


def _shape(model: "Transformer") -> tuple[object, ...]:
    """Return what a model must have in common with a flavour."""
    attention = model.heads, model.window, model.window_layers, bool(model.chunked)
    return model.tensors(), model.experts_per_token, attention
