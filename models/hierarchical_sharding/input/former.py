"""Switches that a new solve turns on, while results stored by earlier releases leave them unset.

A stored result is verified with the formulas under which it was computed. Each switch is set only
where it can matter, so that other instances keep their digests.
"""

from typing import TypeVar

from planner.models.base.former import switched_on
from planner.models.hierarchical_sharding.input.fields import Fields
from planner.models.hierarchical_sharding.input.model import matrix_shapes
from planner.models.hierarchical_sharding.input.training import Precision

Given = TypeVar("Given", bound=Fields)


def with_corrections(given: Given) -> Given:
    """Return the instance with its applicable switches on, unless the user has set them.

    `separate_output` gathers an untied output layer separately from the embedding. `layer_overlap`
    times mixed plans layer by layer. The other two select which fields the diagnosis of an
    infeasible instance may name as the cause.
    """
    if given.model.architecture is not None:
        given = switched_on(given, "model", "separate_output")
        given = _with_matrix_shapes(given)
    if given.policy.mixed and given.training.overlap == "prefetch":
        given = switched_on(given, "training", "layer_overlap")
    if given.policy.as_exported:
        given = switched_on(given, "policy", "exported_causes")
    if given.precision != Precision():
        given = switched_on(given, "policy", "precision_causes")
    return given


def _with_matrix_shapes(given: Given) -> Given:
    """Return the instance with the shapes of its `architecture`, if gradients may be quantised."""
    if given.precision.gradients == 16 or given.model.matrix_shapes:
        return given
    shapes = matrix_shapes(given.model._transformer())
    model = given.model.model_copy(update={"matrix_shapes": shapes})
    return given.model_copy(update={"model": model})
