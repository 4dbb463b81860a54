"""Completes the model of a stored result with the details that only a launch file needs."""

from collections.abc import Mapping
from contextlib import suppress
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from planner.models.descriptions.transformer import Transformer
    from planner.models.heterogeneous_training.input.fields import Model


def complete_transformer(model: "Model", written: object) -> "Transformer":
    """Return the model with its biases, learned positions and settings.

    No cost depends on these, so a stored result may lack them. They are then taken from the entry
    of the catalog that the user named in `written`, the original field `model`.
    """
    transformer = model.transformer()
    fields = written if isinstance(written, Mapping) else {"architecture": written}
    update: dict[str, object] = {
        "biases": fields.get("biases") is True,
        "positions": model.positions,
    }
    with suppress(ValueError):  # It is not named after a model of the catalog.
        entry = transformer.named(str(fields.get("architecture") or fields.get("base")))
        update = {"biases": entry.biases, "positions": model.positions or entry.positions}
        if model.settings is None and "settings" not in fields:
            update["settings"] = entry.settings
    return transformer.model_copy(update=update)
