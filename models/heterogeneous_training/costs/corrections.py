"""Corrections of the predicted time and of the memory limit from an instance's `measurements`.

A *trial* is a real run of a plan, and its *ratio* is its measured over its predicted step time. It
also says something about the plans of the same `Kind`, which have the same TP, PP, EP and use of
FSDP. `Corrections` draws three conclusions from the trials:

1. Speeds. Runs across several clusters (*pools*) may come with a fitted speed for each pool. These
   speeds apply first, and the ratios cover only the error that remains.
2. Time. The predicted time of an untried plan is multiplied by a factor, which a `Scaling` derives
   from the ratios.
3. Memory. If a plan ran out of memory, the plans of its kind must need less than was predicted for
   it. Other kinds get a looser limit.
"""

import math
from collections import defaultdict
from collections.abc import Hashable, Mapping, Sequence
from statistics import median
from typing import NamedTuple

from planner.models.base.instance import digest
from planner.models.costs.uncertainty import SLOWEST_UNTUNED
from planner.models.heterogeneous_training.costs.base_view import BaseView
from planner.models.heterogeneous_training.costs.degrees import Degrees, Kind
from planner.models.heterogeneous_training.costs.places import Place, clusters_of
from planner.models.heterogeneous_training.input.fields import Limits
from planner.models.heterogeneous_training.input.machines import Cluster
from planner.models.heterogeneous_training.input.measurement_fields import MeasuredOn
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan

NOISE = 0.03
"""The smallest relative spread that is assumed between the ratios of runs; a tuning value."""
LARGEST_NOISE = 2 * NOISE
"""A ratio that is further from the others shows an error of the prediction, and not noise."""
MEMORY_BACKOFF = 0.95
"""After a plan has run out of memory, its kind may use this share of the memory that was predicted
for it; a tuning value."""
LEAST_COMMON_SHARE = 0.75
"""A failure of one kind never limits the others to less than this share of a GPU; a tuning
value."""
SLOW_LINK = 1.25
"""If the ratio across pools is this many times that within one, the link between the pools is
suspected of being slower than described; a tuning value."""
_LARGEST_RATIO_WITHOUT_SLOW_LINK = SLOW_LINK * SLOWEST_UNTUNED
"""Even untuned jobs seldom exceed the ratio `SLOWEST_UNTUNED`, so a run across pools that exceeds
it by so much is blamed on the link between them."""
_ROUNDING = 1e-11
"""The relative tolerance for rounding errors."""

Timed = tuple[float, PipelinePlan]
"""The seconds of an iteration, and its plan."""


class Trial(NamedTuple):
    """A measurement that applies to the instance."""

    plan: PipelinePlan
    seconds: float
    """The measured step time; infinite if the run ran out of memory."""
    on: MeasuredOn
    """The system and the job of the run, and the time and memory that were predicted for it."""
    real_routing: bool
    """Whether a trained router chose the experts, instead of an even distribution."""
    slowdown: float = 1.0
    """The factor that the fitted speeds of the pools put on the predicted time."""

    @property
    def ratio(self) -> float:
        """The measured time over the time that is predicted at the fitted speeds."""
        return self.seconds / (self.slowdown * self.on.predicted_time)

    def under(self, speeds: Mapping[str, float]) -> "Trial":
        """Return the trial with the `slowdown` that follows from these speeds of the pools."""
        # If these speeds were fitted to this run, it has stored its predicted time at them.
        time_at_stored_speeds = self.on.fitted_time
        if time_at_stored_speeds and self.on.speeds == speeds:
            return self._replace(slowdown=time_at_stored_speeds / self.on.predicted_time)

        # Otherwise its slowest pool is taken to have set the pace.
        lowest_speed = min(speeds.get(name, 1) for name in self.plan.clusters)
        return self._replace(slowdown=1 / lowest_speed)

    def is_current(self, predicted: float) -> bool:
        """Return whether the time now `predicted` for the plan is that predicted when it ran."""
        return math.isclose(predicted, self.on.predicted_time, rel_tol=_ROUNDING)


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
        pools = trial.plan.clusters & view.index.keys()
        if len(pools) > 1 and trial.on.speeds and trial.on.speeds.keys() <= pools:
            return trial.on
    return None


def system_of(view: BaseView, index: int) -> str:
    """Return the *system* of a cluster, as `MeasuredOn.systems` stores it.

    It has the form `framework-GPU-calibration`, where the last two are digests.
    """
    gpu = view.clusters[index].gpu
    gpu_digest = digest([f"{rate or 0:.6g}" for rate in (gpu.peak, gpu.memory_bandwidth)])

    # Without the defaults, a constant that a later release adds leaves stored entries valid.
    calibration = view.constants[index]
    non_defaults = calibration.model_dump(exclude_defaults=True, exclude={"name"})
    rounded = {name: f"{value:.6g}" for name, value in calibration if name in non_defaults}
    return f"{view.training.effective_framework}-{gpu_digest[:8]}-{digest(rounded)[:8]}"


def _system_mismatch(run_systems: Sequence[str], cluster_systems: list[str]) -> str | None:
    """Return why a system of a run matches no cluster of the instance; `None` if all match."""
    for system in run_systems:
        # Longer and longer prefixes are compared, to name the first component that differs.
        for length, component in enumerate(("framework", "GPU", "calibration"), start=1):
            prefixes = [other.split("-")[:length] for other in cluster_systems]
            if system.split("-")[:length] not in prefixes:
                return f"the {component} of the run differs"
    return None


def _plan_key(view: BaseView, plan: PipelinePlan) -> Hashable:
    """Return a key that is equal for two plans that are the same with their defaults filled in."""
    if not plan.clusters <= view.index.keys():  # Its GPUs cannot be resolved on this instance.
        return plan.model_dump_json()

    stages = [(stage.layers, stage.recompute, stage.extra_warmup) for stage in plan.stages]
    return Degrees.of(plan), *view.places(plan), *stages


def _is_of_this_model(view: BaseView, trial: Trial) -> bool:
    """Return whether a trial ran the instance's model, which is recognised by its size."""
    return trial.on.parameters == view.transformer.parameters


def _kind_of(view: BaseView, trial: Trial) -> Kind:
    return Kind.of(view.given, Degrees.of(trial.plan))


class Scaling:
    """The factors on predicted times, from the successful runs inside one pool or across pools.

    A kind that has run gets the highest ratio of its plans, and any other kind the median ratio.
    If the only two plans that ran are of one kind and had the ratios 1.1 and 1.3, that kind gets
    the factor 1.3, and all others 1.2.

    `is_fitted` says that the speeds of the pools were fitted to the runs.

    Attributes
    ----------
    ran
        The trials of each plan of this model, by `_plan_key`.
    sample
        The trials on which `median` rests.
    conditions
        The digests of precision and hardware under which the trials in `ran` were made.
    median
        The factor for a kind that has not run; 1 without trials.
    margin
        The share by which an untried plan must be faster in order to replace a plan that ran.
    least_factor
        The smallest factor of any kind.
    """

    def __init__(self, view: BaseView, trials: list[Trial], *, is_fitted: bool = False) -> None:
        self.view = view

        self.ran: dict[Hashable, list[Trial]] = defaultdict(list)
        self._kind_factors: dict[Kind, float] = {}
        for kind, kind_trials in self._relevant_trials_by_kind(trials).items():
            self._kind_factors[kind] = max(self._plan_ratios(kind_trials))
            for trial in kind_trials:
                self.ran[_plan_key(view, trial.plan)].append(trial)

        relevant = [trial for repeats in self.ran.values() for trial in repeats]
        self.conditions = {trial.on.conditions for trial in relevant}

        at_this_size = self._at_this_size(relevant)
        if at_this_size:
            self.sample = at_this_size
            self.margin = self._margin(at_this_size)
        else:
            # Runs on another number of GPUs, or else of other models, give a median but no margin.
            self.sample = relevant or trials
            self.margin = 0.0
        self.median = median(self._plan_ratios(self.sample) or [1.0])

        if is_fitted and at_this_size:
            self._remove_noise(at_this_size)
        self.least_factor = min([self.median, *self._kind_factors.values()])

    def _relevant_trials_by_kind(self, trials: list[Trial]) -> dict[Kind, list[Trial]]:
        """Group this model's trials by kind, keeping those on as many GPUs if a kind has any."""
        by_kind: dict[Kind, list[Trial]] = defaultdict(list)
        for trial in trials:
            if _is_of_this_model(self.view, trial):
                by_kind[_kind_of(self.view, trial)].append(trial)
        return {kind: self._at_this_size(runs) or runs for kind, runs in by_kind.items()}

    def _margin(self, trials: list[Trial]) -> float:
        """Return the relative spread of the ratios, from `NOISE` up to the user's limit.

        The more the ratios scatter, the less an untried plan's prediction can be trusted.
        """
        ratios = [trial.ratio for trial in trials]
        spread = max(max(ratios) / min(ratios) - 1, NOISE)
        return min(spread, self.view.search.untried_margin)

    def _remove_noise(self, trials: list[Trial]) -> None:
        """Give the median factor to the kinds that differ from it only by noise.

        Otherwise noise would decide between these kinds. No factor is set below the kind's
        break-even factor, so that no plan that ran is predicted to beat the best measured time.
        """
        for kind, break_even in self._break_even_factors(trials).items():
            distance_from_median = abs(math.log(self._kind_factors[kind] / self.median))
            if distance_from_median < LARGEST_NOISE:
                self._kind_factors[kind] = max(break_even, self.median)

    def _break_even_factors(self, trials: list[Trial]) -> dict[Kind, float]:
        """Return each kind's least factor at which none of its trials beats the best measured time.

        If the best plan took 10 s, a kind with trials predicted at 8 s and 9 s gets 10 / 8.
        """
        best_seconds = min(
            median(repeat.seconds for repeat in self.trials_of(trial.plan)) for trial in trials
        )

        factors: dict[Kind, float] = defaultdict(float)
        for trial in trials:
            kind = _kind_of(self.view, trial)
            # This is `best_seconds` over the predicted time, which is `seconds / ratio`.
            factor = trial.ratio * best_seconds / trial.seconds
            factors[kind] = max(factors[kind], factor)
        return factors

    def _at_this_size(self, trials: list[Trial]) -> list[Trial]:
        """Return the trials that were made on an instance with as many GPUs as this one."""
        return [trial for trial in trials if trial.on.gpus == self.view.gpus]

    def _plan_ratios(self, trials: list[Trial]) -> list[float]:
        """Return the median ratio of each set of runs with the same plan and predicted time."""
        repeats = defaultdict(list)
        for trial in trials:
            repeats[_plan_key(self.view, trial.plan), trial.on.predicted_time].append(trial.ratio)
        return [median(ratios) for ratios in repeats.values()]

    def trials_of(self, plan: PipelinePlan) -> list[Trial]:
        """Return the successful trials of a plan."""
        if not self.ran:
            return []
        return self.ran.get(_plan_key(self.view, plan), [])

    def has_run(self, degrees: Degrees) -> bool:
        """Return whether a plan of a configuration's kind has run."""
        return Kind.of(self.view.given, degrees) in self._kind_factors

    def factor(self, degrees: Degrees) -> float:
        """Return the factor on the predicted time of a configuration's untried plans."""
        return self._kind_factors.get(Kind.of(self.view.given, degrees), self.median)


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
        The last trial of each plan that then ran out of memory, by `_plan_key`.
    timed
        The successful trials, except those of the plans in `failed`.
    ran
        The successful trials of each plan of this model, by `_plan_key`.
    least_factor
        The smallest factor on the predicted time of any untried plan.
    common_share
        The share of a GPU's memory that plans of any kind may fill; infinite without failures.
    """

    def __init__(self, view: BaseView) -> None:
        self.view = view
        self.unused: dict[int, str] = {}
        trials = self._applicable_trials() if view.given.measurements else []

        # The speeds of the pools.
        self.speeds: Mapping[str, float] = {}
        self.known_speeds: dict[str, float] = {}
        if fit := _last_speed_fit(view, trials):
            self.speeds = fit.speeds
            self.known_speeds = {
                name: speed for name, speed in fit.speeds.items() if name not in fit.unknown
            }
        trials = [trial.under(self.speeds) for trial in trials]

        # The last run of a plan decides whether it fits into memory.
        of_this_model = [trial for trial in trials if _is_of_this_model(view, trial)]
        last_trials = {_plan_key(view, trial.plan): trial for trial in of_this_model}
        self.failed = {key: last for key, last in last_trials.items() if math.isinf(last.seconds)}
        self.timed = [
            trial
            for trial in trials
            if math.isfinite(trial.seconds) and _plan_key(view, trial.plan) not in self.failed
        ]

        # The time factors.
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
        """Return the factors for plans inside one pool, from the runs on the same system."""
        view = self.view
        inside = self._runs_inside_pools()
        same_system = [trial for trial in inside if system_of(view, index) in trial.on.systems]
        return Scaling(view, same_system)

    def _memory_share_by_kind(self) -> dict[Kind, float]:
        """Return the share of a GPU that each kind may fill; infinite if it has not failed."""
        shares: dict[Kind, float] = defaultdict(lambda: math.inf)
        for trial in self.failed.values():
            kind = _kind_of(self.view, trial)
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

    def _applicable_trials(self) -> list[Trial]:
        """Return the measurements that apply to the instance, and list the others in `unused`."""
        view = self.view
        systems = [system_of(view, index) for index in range(len(view.clusters))]

        trials = []
        for index, run in enumerate(view.given.measurements):
            if run.measured_on is None:
                continue  # The instance is still being loaded, which fills this field in.

            if len(run.plan.clusters) > 1 and len(systems) == 1:
                self.unused[index] = "a run across pools does not scale the plans within one"
            elif mismatch := _system_mismatch(run.measured_on.systems, systems):
                self.unused[index] = mismatch
            else:
                plan = self._on_only_cluster(run.plan)
                seconds = run.step_time or math.inf
                trials.append(Trial(plan, seconds, run.measured_on, run.real_routing))
        return trials

    def _on_only_cluster(self, plan: PipelinePlan) -> PipelinePlan:
        """Return the plan with its cluster renamed to that of the instance, if it has only one."""
        if len(self.view.clusters) > 1:
            return plan

        fields = plan.model_dump()
        for stage in fields["stages"]:
            stage["hosts"][0]["cluster"] = self.view.clusters[0].name
        return PipelinePlan.model_validate(fields)

    def pool_speeds(self) -> list[float | None]:
        """Return each pool's measured over predicted speed in plans across pools, or `None`."""
        speeds = [self.known_speeds.get(cluster.name) for cluster in self.view.clusters]
        # The times at the fitted speeds are still multiplied by the median ratio, which is the same
        # as dividing all speeds by it.
        return [None if speed is None else speed / self._across_pools.median for speed in speeds]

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
        """Return the smallest time factor of a configuration, over all placements of its stages."""
        needed_gpus = min(degrees.tensors) * degrees.data * degrees.context * degrees.stages
        scalings = [self._across_pools]
        for index in self.view.alive:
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
        if self.speeds and scaling.has_run(Degrees.of(plan)):
            return found  # The speeds were fitted in order to rebalance the layers of this kind.

        cutoff = seconds * self._required_speedup(scaling)
        rivals = [(time, rival) for time, rival in measured if time <= cutoff]
        return min(rivals, key=lambda timed: timed[0], default=found)

    def _required_speedup(self, scaling: Scaling) -> float:
        """Return the factor by which an untried plan with this scaling must beat those that ran."""
        is_time_corrected = bool(scaling.sample)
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

        `common_share` is a separate limit, which `View` applies together with the user's limits.
        """
        return self._kind_shares[Kind.of(self.view.given, degrees)] * self.view.capacity(place)

    def known_fit(self, trials: list[Trial], place: Place) -> float:
        """Return the predicted bytes per GPU that are known to fit, from the trials of one plan."""
        share = max(trial.on.predicted_memory for trial in trials)

        # A `memory_share` below the default asks for headroom, even in a plan that has run.
        allowed_share = self.view.given.limits.memory_share
        if allowed_share < Limits().memory_share:
            share = min(share, allowed_share)
        return share * self.view.capacity(place) * (1 + _ROUNDING)
