"""Corrections of the predicted time and of the memory limit from an instance's `measurements`.

Searches and bounds see one time factor and one memory limit per `Kind`. The plans that ran are
the exceptions: each has its own ratio, which is never above that factor, and may exceed the limit.
They are few, so searches and certificate checks evaluate them one by one (`measured_plans`).
"""

import math
from collections import defaultdict
from collections.abc import Hashable
from statistics import fmean, median
from typing import TYPE_CHECKING, NamedTuple

from planner.models.base.instance import digest
from planner.models.heterogeneous_training.costs.network import Place
from planner.models.heterogeneous_training.fields import Limits
from planner.models.heterogeneous_training.layouts.ranges import Degrees, Kind
from planner.models.heterogeneous_training.measurement_fields import MeasuredOn
from planner.models.heterogeneous_training.plan import PipelinePlan

if TYPE_CHECKING:
    from planner.models.heterogeneous_training.view import View

NOISE = 0.03
"""The least spread that is assumed between the ratios of runs."""
MEMORY_BACKOFF = 0.95
"""Plans may need this share of the predicted memory of one that ran out of it."""
LEAST_COMMON_SHARE = 0.75
"""A failure that was predicted to fill less of the GPU is blamed on its kind."""
_ROUNDING = 1e-11


class Trial(NamedTuple):
    """A measurement that applies to the instance; `seconds` is infinite if it ran out of memory."""

    plan: PipelinePlan
    seconds: float
    on: MeasuredOn

    @property
    def ratio(self) -> float:
        """Measured over predicted time."""
        return self.seconds / self.on.predicted_time

    def is_current(self, predicted: float) -> bool:
        """Return whether no change of the instance has affected the plan's predicted time."""
        return math.isclose(predicted, self.on.predicted_time, rel_tol=_ROUNDING)


def system_of(view: "View", index: int) -> str:
    """Return the entry of `MeasuredOn.systems` for a cluster."""
    gpu = view.clusters[index].gpu
    figures = [*view.constants[index], ("peak", gpu.peak), ("bandwidth", gpu.memory_bandwidth)]
    rounded = {name: f"{x:.6g}" for name, x in figures if isinstance(x, int | float)}
    return f"{view.training.effective_framework}-{digest(rounded)[:8]}"


class Corrections:
    """What the measurements imply for the plans of one view; without any, nothing changes."""

    def __init__(self, view: "View") -> None:
        self.view = view
        self.unused: list[int] = []
        """The indices of the measurements from other systems."""
        trials = self._applicable_trials() if view.given.measurements else []
        own = [x for x in trials if x.on.parameters == view.transformer.parameters]
        has_failed = {self._key(x.plan): math.isinf(x.seconds) for x in own}
        timed: dict[Kind, list[Trial]] = defaultdict(list)
        self._shares: dict[Kind, float] = defaultdict(lambda: math.inf)
        for trial in own:
            kind = Kind.of(view, Degrees.of(trial.plan))
            if math.isinf(trial.seconds) != has_failed[self._key(trial.plan)]:
                continue  # The last run of a plan decides whether it fits.
            if math.isinf(trial.seconds):
                share = MEMORY_BACKOFF * trial.on.predicted_memory
                self._shares[kind] = min(share, self._shares[kind])
            else:
                timed[kind].append(trial)
        self.ran: dict[Hashable, list[Trial]] = defaultdict(list)
        """The successful trials of each plan."""
        self._ratios: dict[Kind, float] = {}
        for kind, group in timed.items():
            closest = self._at_this_size(group) or group
            self._ratios[kind] = max(trial.ratio for trial in closest)
            for trial in closest:
                self.ran[self._key(trial.plan)].append(trial)
        successes = [trial for group in self.ran.values() for trial in group]
        rivals = self._at_this_size(successes)
        sample = rivals or successes or [x for x in trials if math.isfinite(x.seconds)]
        self.timed_runs, self.conditions = len(sample), {x.on.conditions for x in successes}
        ratios = [trial.ratio for trial in sample] or [1.0]
        spread = max(max(ratios) / min(ratios) - 1, NOISE)
        self.median = median(ratios)
        self.scatter = fmean(abs(math.log(ratio / self.median)) for ratio in ratios)
        """The mean error with which the median predicts the runs themselves."""
        self.margin = min(spread, view.search.untried_margin) if rivals else 0.0
        self.least_factor = min([self.median, *self._ratios.values()]) * (1 + self.margin)
        failed = min(self._shares.values(), default=math.inf)
        fitted = (trial.on.predicted_memory for trial in successes)
        self.common_share = max(failed, LEAST_COMMON_SHARE, *fitted)
        """The share of a GPU that plans of any kind may fill."""

    def _applicable_trials(self) -> list[Trial]:
        view, trials = self.view, []
        systems = {system_of(view, index) for index in range(len(view.clusters))}
        for index, run in enumerate(view.given.measurements):
            if run.measured_on and systems.issuperset(run.measured_on.systems):
                plan = self._renamed(run.plan)
                trials.append(Trial(plan, run.step_time or math.inf, run.measured_on))
            else:
                self.unused.append(index)
        return trials

    def _renamed(self, plan: PipelinePlan) -> PipelinePlan:
        """Return a plan of one cluster on the instance's only one, whatever that is called."""
        if len(self.view.clusters) > 1 or len(plan.clusters) > 1:
            return plan
        data = plan.model_dump()
        for stage in data["stages"]:
            stage["hosts"][0]["cluster"] = self.view.clusters[0].name
        return PipelinePlan.model_validate(data)

    def _at_this_size(self, trials: list[Trial]) -> list[Trial]:
        return [trial for trial in trials if trial.on.gpus == self.view.gpus]

    def _key(self, plan: PipelinePlan) -> Hashable:
        """Return what identifies a plan, with its defaults filled in."""
        if not plan.clusters <= self.view.index.keys():
            return plan.model_dump_json()
        stages = [(stage.layers, stage.recompute, stage.extra_warmup) for stage in plan.stages]
        return Degrees.of(plan), *self.view.places(plan), *stages

    def trials_of(self, plan: PipelinePlan) -> list[Trial]:
        """Return the successful trials of a plan."""
        return self.ran.get(self._key(plan), []) if self.ran else []

    def factor(self, degrees: Degrees) -> float:
        """Return the factor on the predicted time of a configuration's untried plans."""
        return self._ratios.get(Kind.of(self.view, degrees), self.median) * (1 + self.margin)

    def memory_limit(self, degrees: Degrees, place: Place) -> float:
        """Return the bytes per GPU that the failures of a configuration's kind leave it."""
        return self._shares[Kind.of(self.view, degrees)] * self.view.capacity(place)

    def known_fit(self, trials: list[Trial], place: Place) -> float:
        """Return the predicted bytes per GPU with which a plan has run."""
        share = max(trial.on.predicted_memory for trial in trials)
        if (allowed := self.view.given.limits.memory_share) < Limits().memory_share:
            share = min(share, allowed)  # The user has asked for headroom.
        return share * self.view.capacity(place) * (1 + _ROUNDING)
