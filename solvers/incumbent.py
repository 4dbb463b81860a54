"""The incumbent of a search: its best solution, its best bound, and the gap between them."""

import math
from collections.abc import Callable
from typing import Literal


class Incumbent[SolutionT]:
    """The best solution and the best bound that the stages of a search have submitted.

    Objectives are non-negative. Until something is submitted, `objective` and `bound` have the
    worst values possible.

    Parameters
    ----------
    gap
        Relative gap at which the search may stop.
    tolerance
        Relative difference between two objectives that is only rounding error.
    sense
        Whether the objective is minimised or maximised.
    report
        Called whenever the solution or the bound improves.
    """

    def __init__(
        self,
        *,
        gap: float = 0.0,
        tolerance: float = 0.0,
        sense: Literal["min", "max"] = "min",
        report: Callable[[], None] = lambda: None,
    ) -> None:
        self.gap = gap
        self.tolerance = tolerance
        self.sense = sense
        self.solution: SolutionT | None = None
        self.objective = math.inf if sense == "min" else -math.inf
        self.bound = 0.0 if sense == "min" else math.inf
        self._report = report

    @property
    def target(self) -> float:
        """The objective that a solution must beat for the search to be worth continuing."""
        factor = 1 + max(self.gap, self.tolerance)
        return self.objective / factor if self.sense == "min" else self.objective * factor

    @property
    def is_closed(self) -> bool:
        """Whether the bound shows that no solution beats the target."""
        return not self._beats(self.bound, self.target)

    def submit(self, solution: SolutionT, objective: float) -> bool:
        """Keep and report a solution if it is the best so far; return whether it is."""
        # Half the tolerance, so that a solution that only just beats `target` is always kept.
        if not self._beats(objective, self.objective, self.tolerance / 2):
            return False

        self.solution = solution
        self.objective = objective
        self._report()
        return True

    def submit_bound(self, bound: float) -> bool:
        """Keep and report a bound if it is the tightest so far; return whether it is."""
        # A bound is tighter if it promises less: a higher lower bound, or a lower upper bound.
        if not self._beats(self.bound, bound):
            return False

        self.bound = bound
        self._report()
        return True

    def _beats(self, value: float, other: float, margin: float = 0.0) -> bool:
        """Return whether `value` is a better objective than `other` by a relative `margin`."""
        if self.sense == "min":
            return value < other * (1 - margin)
        return value > other * (1 + margin)
