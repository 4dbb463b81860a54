"""The GPUs and network cards that ship with the planner, by name (`hardware.toml`)."""

from collections.abc import Mapping
from typing import Any, Literal

from planner.models.descriptions.tables import Edition, table


def hardware(
    kind: Literal["gpus", "nics"], edition: Edition | None = None
) -> Mapping[str, Mapping[str, Any]]:
    """Return the profiles of one kind by name, with quantities as a user would write them."""
    return dict(table("hardware", edition).get(kind, {}))
