"""The replayed plans of one group of jobs, and the choice among them.

The sooner end of the last job wins, and then the lower geometric mean of the jobs' times.
"""

from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.flow_splitting.evaluation.job_replay import replay_group
from planner.models.flow_splitting.instance import FlowSplitting
from planner.solvers.flow_splitting.common.heuristics.construction import TIME_SLACK
from planner.solvers.flow_splitting.search.jobs.candidates import ListedPlan

TIE = 1.005
"""Factor within which the ends of two plans' last jobs count as equal."""
NEGLIGIBLE_DELAY = 1.02
"""Factor by which an earlier job may be slower without a noticeable loss."""
MIN_SAMPLES, MAX_SAMPLES, SAMPLED_FLOWS = 3, 8, 6_000
"""The range of the samples of the hash by which a plan is ranked, and the flows of all of them."""


class Replay(NamedTuple):
    """A valid plan with its simulated times."""

    plan: ListedPlan
    phase_ends: FloatArray
    job_times: FloatArray

    @property
    def last_end(self) -> float:
        """The end of the last job."""
        return float(self.job_times.max())

    @property
    def log_product(self) -> float:
        """A value that orders plans like the geometric mean of their jobs' times."""
        return float(np.log(self.job_times[self.job_times > 0]).sum())


class Replays:
    """The replays of valid plans for a group; `bound` is that on the last job of all groups."""

    def __init__(self, instance: FlowSplitting, bound: float) -> None:
        self.all: list[Replay] = []
        self._instance = instance
        self._bound = bound

    @property
    def best(self) -> Replay:
        """The fastest replay; the earliest of equal ones."""
        return min(self._tied(), key=lambda replay: round(replay.log_product, 6))

    @property
    def chosen(self) -> Replay:
        """Of the replays that are about as fast as the best for every job, the simplest.

        That is the one with the fewest subflows, and then the best.
        """
        best = self.best
        max_times = best.job_times * NEGLIGIBLE_DELAY
        close = [replay for replay in self._tied() if (replay.job_times <= max_times).all()]
        return min([best, *close], key=lambda replay: len(replay.plan.flow))

    def _tied(self) -> list[Replay]:
        """Return the replays whose last jobs end soonest, or within the bound if any does."""
        soonest = min(replay.last_end for replay in self.all)
        latest = self._bound * TIME_SLACK
        if soonest > latest:
            latest = TIE * soonest
        return [replay for replay in self.all if replay.last_end <= latest]

    def submit(self, plan: ListedPlan) -> None:
        """Replay a valid plan."""
        samples = int(np.clip(SAMPLED_FLOWS // (1 + len(plan.flow)), MIN_SAMPLES, MAX_SAMPLES))
        replay = replay_group(self._instance, plan, max_samples=samples)
        self.all.append(Replay(plan, replay.phase_ends, replay.job_times))
