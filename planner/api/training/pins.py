"""The *pins* of a training job: the fields of `search` with which its user excludes layouts."""

from collections.abc import Callable, Iterable

from planner.loading.changes.written import for_result
from planner.models.heterogeneous_training.instance import HeterogeneousTraining

_UNPINNING_GAIN = 0.05
"""The gain in throughput above which advice removes all pins, and not only the blocking ones."""

_UNRESTRICTIVE = {
    "extra_warmup",
    "micro_batch_tokens",
    "per_stage",
    "simplest_within",
    "spread_stages",
    "untried_margin",
}
"""The fields of `search` that widen or tune the search, and so are no pins."""


def pins_of(instance: HeterogeneousTraining) -> tuple[str, ...]:
    """Return the names of the pins, whether they were written in a file or as overrides."""
    written_fields = for_result(instance)  # Without defaults.
    search = written_fields.get("search") or {}
    return tuple(name for name in search if name not in _UNRESTRICTIVE and search[name] is not None)


def blocking_pins(
    pins: tuple[str, ...], fits_without: Callable[[tuple[str, ...]], bool]
) -> tuple[str, ...]:
    """Return a minimal set of pins whose removal gives a plan, by a deletion filter; or none."""
    if not pins or not fits_without(pins):
        return ()

    blocking = pins
    for pin in pins:
        others = tuple(other for other in blocking if other != pin)
        if others and fits_without(others):
            blocking = others
    return blocking


def is_worth_freeing_all(*, without_blocking: float, without_all: float) -> bool:
    """Return whether to remove all pins and not only the blocking ones, given both step times."""
    return without_blocking > without_all * (1 + _UNPINNING_GAIN)


def without_pins(pins: Iterable[str]) -> str:
    """Return a phrase such as "without `search.tensor`, `search.data`"."""
    return "without " + ", ".join(f"`search.{name}`" for name in pins)
