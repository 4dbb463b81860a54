"""The *pins* of a training job: the fields of `search` with which its user excludes layouts."""

from collections.abc import Iterable

from planner.loading.changes.written import for_result
from planner.models.heterogeneous_training.instance import HeterogeneousTraining

_UNRESTRICTIVE = {
    "extra_warmup",
    "micro_batch_tokens",
    "per_stage",
    "simplest_within",
    "spread_stages",
    "untried_margin",
}


def pins_of(instance: HeterogeneousTraining) -> tuple[str, ...]:
    """Return the names of the pins, whether they were written in a file or as overrides."""
    search = for_result(instance).get("search") or {}
    return tuple(name for name in search if name not in _UNRESTRICTIVE and search[name] is not None)


def without_pins(pins: Iterable[str]) -> str:
    """Return a phrase such as "without `search.tensor`, `search.data`"."""
    return "without " + ", ".join(f"`search.{name}`" for name in pins)
