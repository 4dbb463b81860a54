"""Corrections of the predicted time and of the memory limit from an instance's `measurements`.

Searches see one memory limit per `Kind`, and one time factor per `Kind` and `Scaling`. Plans that
ran are exceptions: each has its own ratio, and may exceed the limit. They are few, so searches and
certificate checks evaluate them one by one (`measured_plans`). The factor never prices one of them
below the fastest, which would leave a gap in the proof.
Fitted speeds of pools apply first, and the factors cover only what these leave unexplained.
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
from planner.models.heterogeneous_training.costs.network import Place, clusters_of
from planner.models.heterogeneous_training.input.fields import Limits
from planner.models.heterogeneous_training.input.machines import Cluster
from planner.models.heterogeneous_training.input.measurement_fields import MeasuredOn
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan

NOISE = 0.03
"""The least spread that is assumed between the ratios of runs."""
LARGEST_NOISE = 2 * NOISE
"""A run that is further from the others shows an error of the prediction."""
MEMORY_BACKOFF = 0.95
"""Plans may need this share of the predicted memory of one that ran out of it."""
LEAST_COMMON_SHARE = 0.75
"""A failure that was predicted to fill less of the GPU is blamed on its kind."""
SLOW_LINK = 1.25
"""If the ratio across pools is this many times that within one, the link is suspected."""
_ROUNDING = 1e-11

Timed = tuple[float, PipelinePlan]


class Trial(NamedTuple):
    """A measurement that applies to the instance; `seconds` is infinite if it ran out of memory."""

    plan: PipelinePlan
    seconds: float
    on: MeasuredOn
    real_routing: bool
    slowdown: float = 1.0
    """The factor that the fitted speeds of the pools put on the predicted time."""

    @property
    def ratio(self) -> float:
        """Measured time over that predicted at the fitted speeds."""
        return self.seconds / (self.slowdown * self.on.predicted_time)

    def under(self, speeds: Mapping[str, float]) -> "Trial":
        """Return the trial with the slowdown that the speeds of the pools explain."""
        if self.on.fitted_time and self.on.speeds == speeds:
            return self._replace(slowdown=self.on.fitted_time / self.on.predicted_time)
        # The run was not part of this fit, so its slowest pool is taken to have set the pace.
        return self._replace(slowdown=1 / min(speeds.get(x, 1) for x in self.plan.clusters))

    def is_current(self, predicted: float) -> bool:
        """Return whether no change of the instance has affected the plan's predicted time."""
        return math.isclose(predicted, self.on.predicted_time, rel_tol=_ROUNDING)


def at_speeds(clusters: Sequence[Cluster], speeds: Mapping[str, float]) -> tuple[Cluster, ...]:
    """Return the clusters with their `speed` multiplied by the factor under their name."""
    return tuple(
        x.model_copy(update={"speed": x.speed * speeds[x.name]}) if x.name in speeds else x
        for x in clusters
    )


def _last_fit(view: BaseView, trials: list[Trial]) -> MeasuredOn | None:
    """Return the record of the last run that has speeds, and used all the pools that they name."""
    for trial in reversed(trials):
        pools = trial.plan.clusters & view.index.keys()
        if len(pools) > 1 and trial.on.speeds and trial.on.speeds.keys() <= pools:
            return trial.on
    return None


def system_of(view: BaseView, index: int) -> str:
    """Return the entry of `MeasuredOn.systems` for a cluster."""
    gpu = view.clusters[index].gpu
    # Without the defaults, a constant that a later release adds leaves stored entries valid.
    constants = view.constants[index].model_dump(exclude_defaults=True, exclude={"name"})
    rounded = {name: f"{x:.6g}" for name, x in view.constants[index] if name in constants}
    hardware = digest([f"{x or 0:.6g}" for x in (gpu.peak, gpu.memory_bandwidth)])
    return f"{view.training.effective_framework}-{hardware[:8]}-{digest(rounded)[:8]}"


def _difference(system: str, present: list[str]) -> str | None:
    """Return the first part of a run's system that no cluster shares."""
    for count, part in enumerate(("framework", "GPU", "calibration"), start=1):
        if system.split("-")[:count] not in [each.split("-")[:count] for each in present]:
            return f"the {part} of the run differs"
    return None


def _key(view: BaseView, plan: PipelinePlan) -> Hashable:
    """Return what identifies a plan, with its defaults filled in."""
    if not plan.clusters <= view.index.keys():
        return plan.model_dump_json()
    stages = [(stage.layers, stage.recompute, stage.extra_warmup) for stage in plan.stages]
    return Degrees.of(plan), *view.places(plan), *stages


class Scaling:
    """The time factors from the successful runs inside one cluster, or across several."""

    def __init__(self, view: BaseView, trials: list[Trial], *, is_fitted: bool = False) -> None:
        self.view = view
        by_kind: dict[Kind, list[Trial]] = defaultdict(list)
        for trial in trials:
            if trial.on.parameters == view.transformer.parameters:
                by_kind[Kind.of(view.given, Degrees.of(trial.plan))].append(trial)
        self.ran: dict[Hashable, list[Trial]] = defaultdict(list)
        self._ratios: dict[Kind, float] = {}
        for kind, group in by_kind.items():
            closest = self._at_this_size(group) or group
            self._ratios[kind] = max(self._plan_ratios(closest))
            for trial in closest:
                self.ran[_key(view, trial.plan)].append(trial)
        own = [trial for group in self.ran.values() for trial in group]
        rivals = self._at_this_size(own)
        self.sample, self.conditions = rivals or own or trials, {x.on.conditions for x in own}
        self.median = median(self._plan_ratios(self.sample) or [1.0])
        ratios = [trial.ratio for trial in self.sample] or [1.0]
        spread = max(max(ratios) / min(ratios) - 1, NOISE)
        self.margin = min(spread, view.search.untried_margin) if rivals else 0.0
        if is_fitted and rivals:
            self._remove_noise(rivals)
        self.least_factor = min([self.median, *self._ratios.values()])

    def _remove_noise(self, trials: list[Trial]) -> None:
        """Give the median to each kind that the speeds explain, or noise would choose among them.

        The factor stays high enough that no plan that ran is priced below the fastest of them.
        """
        fastest = min(median(x.seconds for x in self.trials_of(each.plan)) for each in trials)
        least: dict[Kind, float] = defaultdict(float)
        for trial in trials:
            kind = Kind.of(self.view.given, Degrees.of(trial.plan))
            least[kind] = max(least[kind], trial.ratio * fastest / trial.seconds, self.median)
        for kind, factor in least.items():
            if abs(math.log(self._ratios[kind] / self.median)) < LARGEST_NOISE:
                self._ratios[kind] = factor

    def _at_this_size(self, trials: list[Trial]) -> list[Trial]:
        return [trial for trial in trials if trial.on.gpus == self.view.gpus]

    def _plan_ratios(self, trials: list[Trial]) -> list[float]:
        """Return the median ratio of each set of repeated runs."""
        repeats = defaultdict(list)
        for trial in trials:
            repeats[_key(self.view, trial.plan), trial.on.predicted_time].append(trial.ratio)
        return [median(ratios) for ratios in repeats.values()]

    def trials_of(self, plan: PipelinePlan) -> list[Trial]:
        """Return the successful trials of a plan."""
        return self.ran.get(_key(self.view, plan), []) if self.ran else []

    def has_run(self, degrees: Degrees) -> bool:
        """Return whether a plan of a configuration's kind has run."""
        return Kind.of(self.view.given, degrees) in self._ratios

    def factor(self, degrees: Degrees) -> float:
        """Return the factor on the predicted time of a configuration's untried plans."""
        return self._ratios.get(Kind.of(self.view.given, degrees), self.median)


class Corrections:
    """What the measurements imply for the plans of one view; without any, nothing changes."""

    def __init__(self, view: BaseView) -> None:
        self.view = view
        self.unused: dict[int, str] = {}
        """Why a measurement does not apply, by its index."""
        trials = self._applicable_trials() if view.given.measurements else []
        fit = _last_fit(view, trials)
        self.speeds = fit.speeds if fit else {}
        """The fitted factors on the `speed` of the pools, by name."""
        self.known_speeds = {x: self.speeds[x] for x in self.speeds if fit and x not in fit.unknown}
        trials = [trial.under(self.speeds) for trial in trials]
        own = [x for x in trials if x.on.parameters == view.transformer.parameters]
        last = {_key(view, trial.plan): trial for trial in own}
        self.failed = {key: x for key, x in last.items() if math.isinf(x.seconds)}
        """The plans whose last run ran out of memory."""
        self._shares: dict[Kind, float] = defaultdict(lambda: math.inf)
        for trial in self.failed.values():
            kind = Kind.of(view.given, Degrees.of(trial.plan))
            self._shares[kind] = min(MEMORY_BACKOFF * trial.on.predicted_memory, self._shares[kind])
        self.timed = [
            x for x in trials if math.isfinite(x.seconds) and _key(view, x.plan) not in self.failed
        ]
        inside = [x for x in self.timed if len(x.plan.clusters) == 1]
        across = [x for x in self.timed if len(x.plan.clusters) > 1]
        self._across = Scaling(view, across or inside, is_fitted=bool(self.speeds))
        self._alone = [
            Scaling(view, [x for x in inside if system_of(view, index) in x.on.systems])
            for index in range(len(view.clusters))
        ]
        scalings = self._across, *self._alone
        self.ran = {key: group for each in scalings for key, group in each.ran.items()}
        """The successful trials of each plan."""
        self.least_factor = min(each.least_factor for each in scalings)
        failed = min(self._shares.values(), default=math.inf)
        fitted = (trial.on.predicted_memory for group in self.ran.values() for trial in group)
        self.common_share = max(failed, LEAST_COMMON_SHARE, *fitted)
        """The share of a GPU that plans of any kind may fill."""

    def _applicable_trials(self) -> list[Trial]:
        view, trials = self.view, []
        systems = [system_of(view, index) for index in range(len(view.clusters))]
        for index, run in enumerate(view.given.measurements):
            if (on := run.measured_on) is None:
                continue  # Loading is about to fill it in.
            if len(run.plan.clusters) > 1 and len(systems) == 1:
                self.unused[index] = "a run across pools does not scale the plans within one"
            elif causes := [cause for x in on.systems if (cause := _difference(x, systems))]:
                self.unused[index] = causes[0]
            else:
                plan = self._renamed(run.plan)
                trials.append(Trial(plan, run.step_time or math.inf, on, run.real_routing))
        return trials

    def _renamed(self, plan: PipelinePlan) -> PipelinePlan:
        """Return a plan of one cluster on the instance's only one, whatever that is called."""
        if len(self.view.clusters) > 1:
            return plan
        data = plan.model_dump()
        for stage in data["stages"]:
            stage["hosts"][0]["cluster"] = self.view.clusters[0].name
        return PipelinePlan.model_validate(data)

    def pool_speeds(self) -> list[float | None]:
        """Return the measured over the predicted speed of each cluster, in plans across pools."""
        relative = (self.known_speeds.get(cluster.name) for cluster in self.view.clusters)
        return [speed and speed / self._across.median for speed in relative]

    def link_slowdown(self) -> float | None:
        """Return the median ratio across pools over that within one; `None` without both."""
        across = [x.ratio for x in self.timed if len(x.plan.clusters) > 1]
        inside = [x.ratio for x in self.timed if len(x.plan.clusters) == 1]
        return median(across) / median(inside) if across and inside else None

    def scaling(self, places: Sequence[Place]) -> Scaling:
        """Return the factors for the plans on a stage placement."""
        used = set(clusters_of(places))
        return self._alone[used.pop()] if len(used) == 1 else self._across

    def factor_bound(self, degrees: Degrees) -> float:
        """Return the least factor of a configuration over all stage placements."""
        gpus = min(degrees.tensors) * degrees.data * degrees.context * degrees.stages
        alone = (self._alone[x] for x in self.view.alive if self.view.clusters[x].gpus >= gpus)
        return min(each.factor(degrees) for each in (self._across, *alone))

    def preferred(self, found: Timed, measured: Sequence[Timed]) -> Timed:
        """Return the fastest plan that ran, unless the one found beats it by the margin or ran."""
        seconds, plan = found
        scaling = self.scaling(self.view.places(plan))
        if self.speeds and scaling.has_run(Degrees.of(plan)):
            return found  # The trials were made in order to repartition the layers.
        factor = 1 + scaling.margin
        if not scaling.sample and {len(x.plan.clusters) > 1 for x in self.timed} == {True}:
            # Until some pool has run alone, this one may be as slow as the runs across pools were,
            # unless they were too slow for any cause but the link.
            ratio = median(x.seconds / x.on.predicted_time for x in self.timed)
            factor = ratio if factor < ratio <= SLOW_LINK * SLOWEST_UNTUNED else factor
        close = [x for x in measured if x[0] <= seconds * factor]
        return found if scaling.trials_of(plan) else min(close, key=lambda x: x[0], default=found)

    def memory_limit(self, degrees: Degrees, place: Place) -> float:
        """Return the bytes per GPU that the failures of a configuration's kind leave it."""
        return self._shares[Kind.of(self.view.given, degrees)] * self.view.capacity(place)

    def known_fit(self, trials: list[Trial], place: Place) -> float:
        """Return the predicted bytes per GPU with which a plan has run."""
        share = max(trial.on.predicted_memory for trial in trials)
        if (allowed := self.view.given.limits.memory_share) < Limits().memory_share:
            share = min(share, allowed)  # The user has asked for headroom.
        return share * self.view.capacity(place) * (1 + _ROUNDING)
