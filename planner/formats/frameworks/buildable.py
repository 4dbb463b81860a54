"""Whether a framework can build a model, which is known before any plan is made."""

from typing import TYPE_CHECKING

from planner.formats.frameworks.megatron import model as megatron_model
from planner.formats.frameworks.obstacles import described
from planner.formats.frameworks.torchtitan import model as torchtitan_model

if TYPE_CHECKING:
    from planner.models.descriptions.transformer import Transformer

_OBSTACLES = {
    "megatron": megatron_model.model_obstacles,
    "torchtitan": torchtitan_model.model_obstacles,
}


def why_unbuildable(framework: str, model: "Transformer", sequence: int) -> str | None:
    """Return a sentence with cause and fix if the framework's export would refuse the model."""
    if framework not in _OBSTACLES:
        return None
    obstacles = list(_OBSTACLES[framework](model, sequence))
    if not obstacles:
        return None
    return f"The export `{framework}` cannot express {described(obstacles)}."
