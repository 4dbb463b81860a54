"""A deterministic work limit for enumerations, counted in steps of about a microsecond."""

from collections.abc import Callable

from planner.models.base.errors import SpentError

STEPS_PER_SECOND = 1_000_000
MAX_STEPS = 60 * STEPS_PER_SECOND
"""The limit of a verification: about a minute."""
_STEPS_PER_TICK = 10_000


class Effort:
    """A step counter, so that whether a verification finishes does not depend on the machine.

    `tick` is called at regular intervals. A solver can raise in it to enforce a time limit.
    """

    def __init__(
        self, max_steps: float = MAX_STEPS, tick: Callable[[], None] = lambda: None
    ) -> None:
        self.max_steps = max_steps
        self.tick = tick
        self.steps = 0
        self._next_tick = 0

    def spend(self, steps: int) -> None:
        """Count steps, and raise `SpentError` if their total exceeds `max_steps`."""
        self.steps += steps
        if self.steps > self.max_steps:
            raise SpentError

        if self.steps > self._next_tick:
            self._next_tick = self.steps + _STEPS_PER_TICK
            self.tick()
