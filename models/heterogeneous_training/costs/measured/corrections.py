"""Corrections of the predicted time and of the memory limit from an instance's `measurements`.

A trial also says something about the plans of the same `Kind`. Its `seconds` are infinite if it ran
out of memory. `Corrections` draws three conclusions from the trials:

1. Speeds. Runs across several pools may come with a fitted speed for each pool. These speeds apply
   first, and the ratios cover only the error that remains.
2. Time. The predicted time of an untried plan is multiplied by a factor, which a `Scaling` derives
   from the ratios.
3. Memory. If a plan ran out of memory, the plans of its kind must need less than was predicted for
   it. Other kinds get a looser limit.
"""

import math
from collections import defaultdict
from collections.abc import Mapping, Sequence
from statistics import median

from planner.models.costs.uncertainty import SLOWEST_UNTUNED
from planner.models.heterogeneous_training.costs.base_view import BaseView
from planner.models.heterogeneous_training.costs.degrees import Degrees, Kind
from planner.models.heterogeneous_training.costs.measured.scaling import LARGEST_NOISE, Scaling
from planner.models.heterogeneous_training.costs.measured.trials import (
    ROUNDING,
    Trial,
    applicable_trials,
    is_of_this_model,
    kind_of_trial,
    plan_key,
    system_of,
)
from planner.models.heterogeneous_training.costs.places import Place, clusters_of
from planner.models.heterogeneous_training.input.fields import Limits
from planner.models.heterogeneous_training.input.machines import Cluster
from planner.models.heterogeneous_training.input.measurement_fields import MeasuredOn
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan

MEMORY_BACKOFF = 0.95
"""After a plan has run out of memory, its kind may use this share of the memory that was predicted
for it; a tuning value."""
LEAST_COMMON_SHARE = 0.75
"""A failure of one kind never limits the others to less than this share of a GPU; a tuning
value."""
SUSPECT_LINK = 1.1
"""If the ratio across pools is this many times that within one, the link between the pools is
suspected of being slower than described. It is only a suspicion: in the benchmark
`training_trials`, over one layout in ten exceeds another's ratio by as much."""
SLOW_LINK = 1.25
"""From this factor on, the link is taken to hide the speeds of the pools; a tuning value."""
_LARGEST_RATIO_WITHOUT_SLOW_LINK = SLOW_LINK * SLOWEST_UNTUNED
"""A higher ratio of a run across pools is blamed on the link between them, because even untuned
jobs seldom exceed the ratio `SLOWEST_UNTUNED`."""

Timed = tuple[float, PipelinePlan]
"""The seconds of an iteration, and its plan."""


def at_speeds(clusters: Sequence[Cluster], speeds: Mapping[str, float]) -> tuple[Cluster, ...]:
    """Return the clusters with their `speed` multiplied by the factor under their name."""
    scaled = []
    for cluster in clusters:
        if cluster.name in speeds:
            cluster = cluster.model_copy(update={"speed": cluster.speed * speeds[cluster.name]})
        scaled.append(cluster)
    return tuple(scaled)


def _last_speed_fit(view: BaseView, trials: list[Trial]) -> MeasuredOn | None:
    """Return the record of the last run across pools that has fitted speeds, or `None`.

    A fit counts only if the run used every pool that it names, and the instance still has them.
    """
    for trial in reversed(trials):
        pools = trial.plan.clusters & view.index.keys()  # Both hold names of clusters.
        if len(pools) > 1 and trial.on.speeds and trial.on.speeds.keys() <= pools:
            return trial.on
    return None


def _with_gpu_ratio(trials: list[Trial]) -> list[Trial]:
    """Give each link-bound trial the median ratio of the other trials, or 1 if there are none."""
    ratio = median([trial.ratio for trial in trials if not trial.on.link_bound] or [1.0])
    return [trial._replace(gpu_ratio=ratio) if trial.on.link_bound else trial for trial in trials]


class Corrections:
    """The speeds, time factors and memory limits that follow from the measurements of an instance.

    Without measurements, every factor is 1 and there is no limit.

    Attributes
    ----------
    unused
        For the index of each measurement that does not apply, the reason.
    speeds
        The fitted factors on the `speed` of the pools, by name.
    known_speeds
        The `speeds` of the pools that were the bottleneck of some run. Of any other pool, the runs
        show only that it was fast enough.
    failed
        By the key that identifies a plan (`plan_key`): its last trial, if that ran out of memory.
    timed
        The successful trials, except those of the plans in `failed`.
    ran
        The successful trials of each plan of this model, by `plan_key`.
    least_factor
        The smallest factor on the predicted time of any untried plan.
    common_share
        The share of a GPU's memory that plans of any kind may fill; infinite without failures.
    """

    def __init__(self, view: BaseView) -> None:
        self.view = view
        trials, self.unused = applicable_trials(view)

        # The speeds of the pools.
        self.speeds: Mapping[str, float] = {}
        self.known_speeds: dict[str, float] = {}
        if fit := _last_speed_fit(view, trials):
            self.speeds = fit.speeds
            self.known_speeds = {
                name: speed for name, speed in fit.speeds.items() if name not in fit.unknown
            }
        # From here on, each ratio refers to the time that is predicted at these speeds.
        trials = [trial.under(self.speeds) for trial in trials]

        # The last run of a plan decides whether it fits into memory. Runs of other models tell only
        # about time.
        of_this_model = [trial for trial in trials if is_of_this_model(view, trial)]
        last_trials = {plan_key(view, trial.plan): trial for trial in of_this_model}
        self.failed = {key: last for key, last in last_trials.items() if math.isinf(last.seconds)}
        timed = [
            trial
            for trial in trials
            if math.isfinite(trial.seconds) and plan_key(view, trial.plan) not in self.failed
        ]
        self.timed = _with_gpu_ratio(timed)

        # The time factors: one `Scaling` for all plans across pools, and one for each pool's own.
        self._across_pools = self._scaling_across_pools()
        self._inside_pool = [self._scaling_inside(index) for index in range(len(view.clusters))]
        scalings = self._across_pools, *self._inside_pool
        self.ran = {key: repeats for scaling in scalings for key, repeats in scaling.ran.items()}
        self.least_factor = min(scaling.least_factor for scaling in scalings)

        # The memory limits.
        self._kind_shares = self._memory_share_by_kind()
        self.common_share = self._common_memory_share()

    def _runs_inside_pools(self) -> list[Trial]:
        return [trial for trial in self.timed if len(trial.plan.clusters) == 1]

    def _runs_across_pools(self) -> list[Trial]:
        return [trial for trial in self.timed if len(trial.plan.clusters) > 1]

    def _scaling_across_pools(self) -> Scaling:
        """Return the factors for plans across pools; if none has run, the other runs stand in."""
        trials = self._runs_across_pools() or self._runs_inside_pools()
        return Scaling(self.view, trials, is_fitted=bool(self.speeds))

    def _scaling_inside(self, index: int) -> Scaling:
        """Return the factors for plans inside one pool, from the runs on the same system.

        A *system* is a framework, a type of GPU and its calibration.
        """
        view = self.view
        inside = self._runs_inside_pools()
        same_system = [trial for trial in inside if system_of(view, index) in trial.on.systems]
        return Scaling(view, same_system)

    def _memory_share_by_kind(self) -> dict[Kind, float]:
        """Return the share of a GPU that each kind may fill; infinite if it has not failed.

        `predicted_memory` is the share of the fullest GPU that a trial was predicted to fill.
        """
        shares: dict[Kind, float] = defaultdict(lambda: math.inf)
        for trial in self.failed.values():
            kind = kind_of_trial(self.view, trial)
            shares[kind] = min(MEMORY_BACKOFF * trial.on.predicted_memory, shares[kind])
        return shares

    def _common_memory_share(self) -> float:
        """Return the tightest share of any kind, raised to admit every plan that ran.

        It is never below `LEAST_COMMON_SHARE`.
        """
        tightest_share = min(self._kind_shares.values(), default=math.inf)
        successful_shares = [
            trial.on.predicted_memory for repeats in self.ran.values() for trial in repeats
        ]
        return max(tightest_share, LEAST_COMMON_SHARE, *successful_shares)

    def pool_speeds(self) -> list[float | None]:
        """Return each pool's measured over predicted speed in plans across pools, or `None`."""
        speeds = [self.known_speeds.get(cluster.name) for cluster in self.view.clusters]
        # The times at the fitted speeds are still multiplied by the median ratio, which is the same
        # as dividing all speeds by it.
        return [None if speed is None else speed / self._across_pools.median for speed in speeds]

    def unconfirmed_slow_pools(self) -> list[str]:
        """Return the pools that were found slow only in runs that also used a link to another."""
        ran_alone = {name for trial in self._runs_inside_pools() for name in trial.plan.clusters}
        slow_pools = [name for name, speed in self.speeds.items() if speed < 1 - LARGEST_NOISE]
        return [name for name in slow_pools if name not in ran_alone]

    def link_slowdown(self) -> float | None:
        """Return the median ratio across pools over that within one; `None` without both."""
        across = [trial.ratio for trial in self._runs_across_pools()]
        inside = [trial.ratio for trial in self._runs_inside_pools()]
        if not across or not inside:
            return None
        return median(across) / median(inside)

    def scaling(self, places: Sequence[Place]) -> Scaling:
        """Return the time factors for the plans whose stages have these GPUs."""
        used_clusters = clusters_of(places)
        if len(used_clusters) == 1:
            return self._inside_pool[used_clusters[0]]
        return self._across_pools

    def factor_bound(self, degrees: Degrees) -> float:
        """Return the smallest time factor of any plan with these parallel degrees.

        Such a plan runs across pools, or inside any one pool that is large enough.
        """
        needed_gpus = min(degrees.tensors) * degrees.data * degrees.context * degrees.stages
        scalings = [self._across_pools]
        for index in self.view.nonempty_clusters:
            if self.view.clusters[index].gpus >= needed_gpus:
                scalings.append(self._inside_pool[index])
        return min(scaling.factor(degrees) for scaling in scalings)

    def preferred(self, found: Timed, measured: Sequence[Timed]) -> Timed:
        """Choose between the plan that a search has `found` and the `measured` plans, which ran.

        An untried plan is returned only if it beats every measured plan by a margin. Otherwise the
        fastest measured plan is the safer choice.
        """
        seconds, plan = found
        scaling = self.scaling(self.view.places(plan))
        if scaling.trials_of(plan):
            return found  # It has run itself.

        # Speeds are fitted in order to divide the layers better among the pools. A plan of a kind
        # that has run therefore needs no margin.
        if self.speeds and scaling.has_run(Degrees.of(plan)):
            return found

        cutoff = seconds * self._required_speedup(scaling)
        rivals = [(time, rival) for time, rival in measured if time <= cutoff]
        return min(rivals, key=lambda timed: timed[0], default=found)

    def _required_speedup(self, scaling: Scaling) -> float:
        """Return the factor by which an untried plan with this scaling must beat those that ran."""
        if not self.view.search.untried_margin:
            return 1.0

        is_time_corrected = bool(scaling.sample)  # The trials on which its factors rest.
        if is_time_corrected:
            return 1 + scaling.margin

        # No run applies to the plan, so it must win by as much as its prediction may be too low.
        return max(1.0, self._suspected_ratio())

    def _suspected_ratio(self) -> float:
        """Return the ratio that a plan inside one pool may have if all runs were across pools.

        If those runs took 1.3 times their original prediction, such a plan may do so too. The
        result is 1 where the runs give no reason to suspect that.
        """
        all_across_pools = all(len(trial.plan.clusters) > 1 for trial in self.timed)
        if not self.timed or not all_across_pools:
            return 1.0

        ratio_before_fit = median(trial.seconds / trial.on.predicted_time for trial in self.timed)
        if ratio_before_fit > _LARGEST_RATIO_WITHOUT_SLOW_LINK:
            return 1.0  # A plan inside one pool does not use the slow link.
        return ratio_before_fit

    def memory_limit(self, degrees: Degrees, place: Place) -> float:
        """Return the bytes per GPU that a configuration may use, given the failures of its kind.

        `place` is the GPUs of a stage, and its capacity is the memory of the smallest of them. The
        limit `common_share` is not included.
        """
        return self._kind_shares[Kind.of(self.view.given, degrees)] * self.view.capacity(place)

    def known_fit(self, trials: list[Trial], place: Place) -> float:
        """Return the predicted bytes per GPU that are known to fit, from the trials of one plan."""
        share = max(trial.on.predicted_memory for trial in trials)

        # A `memory_share` below the default asks for headroom, even in a plan that has run.
        allowed_share = self.view.given.limits.memory_share
        if allowed_share < Limits().memory_share:
            share = min(share, allowed_share)

        # The tolerance keeps a rounding error from excluding the very plan that ran.
        return share * self.view.capacity(place) * (1 + ROUNDING)
