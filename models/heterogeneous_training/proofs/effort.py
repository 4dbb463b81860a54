"""A deterministic work limit for enumerations, counted in steps of about a microsecond."""

from collections.abc import Callable

from planner.models.base.errors import SpentError

STEPS_PER_SECOND = 1_000_000
MAX_STEPS = 60 * STEPS_PER_SECOND
_STEPS_PER_TICK = 10_000


class Effort:
    """A step counter, so that whether a verification finishes does not depend on the machine."""

    def __init__(self, most: float = MAX_STEPS, tick: Callable[[], None] = lambda: None) -> None:
        self.most, self.steps, self.tick, self._next_tick = most, 0, tick, 0

    def spend(self, steps: int) -> None:
        """Count steps; raise `SpentError` above the limit, and call `tick` periodically."""
        self.steps += steps
        if self.steps > self.most:
            raise SpentError
        if self.steps > self._next_tick:
            self._next_tick = self.steps + _STEPS_PER_TICK
            self.tick()
