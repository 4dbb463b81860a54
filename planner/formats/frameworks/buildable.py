"""Whether a framework can build a model, which is known before any plan is made."""

from typing import TYPE_CHECKING

from planner.formats.frameworks.megatron import model as megatron_model
from planner.formats.frameworks.obstacles import Obstacle, described
from planner.formats.frameworks.torchtitan import model as torchtitan_model

if TYPE_CHECKING:
    from planner.models.descriptions.transformer import Transformer

_OBSTACLES = {
    "megatron": megatron_model.model_obstacles,
    "torchtitan": torchtitan_model.model_obstacles,
}


def model_obstacles(framework: str, model: "Transformer", sequence: int) -> list[Obstacle]:
    """Return the parts of a model for which the framework's export would refuse it."""
    if framework not in _OBSTACLES:
        return []
    return list(_OBSTACLES[framework](model, sequence))


def why_unbuildable(framework: str, model: "Transformer", sequence: int) -> str | None:
    """Return a sentence with cause and fix if the framework's export would refuse the model."""
    obstacles = model_obstacles(framework, model, sequence)
    if not obstacles:
        return None
    return f"The export `{framework}` cannot express {described(obstacles)}."
