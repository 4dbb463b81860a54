"""Robust, regularised regression of the cost model's constants on measured time and memory.

Each run starts from some constants, which are multiplied by the factors that it shares with other
runs. The logarithms of the factors minimise a robust loss of log(predicted / measured), plus their
squares in units of how far each is expected to move. So few runs move only what they determine.

Levenberg-Marquardt steps use the finite-difference Jacobian of a fast surrogate, whose offset is
corrected with the evaluator. Grouped cross-validation gives the expected error.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.costs.pricing import reserved_bytes
from planner.models.descriptions.hardware import CONSTANTS
from planner.models.descriptions.shipped import FITTED, SHARES
from planner.models.heterogeneous_training.evaluation.accuracy import KINDS, kind_of
from planner.models.heterogeneous_training.input.machines import Calibration
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.models.heterogeneous_training.simulation.iteration import Iteration
from planner.solvers.heterogeneous_training.calibration.surrogate import RunSurrogate

NOISE = 0.03
"""Relative error below which a miss counts by its square, and above which by its size."""
OUTLIER = 0.2
"""Relative error above which it counts only by its logarithm."""
FOLDS = 5
FEWEST_FOR_ERROR = 3
"""Groups of a kind from which their left-out error may lower the shipped one. Runs of one group
share their errors, so that leaving out one of them says little about another model."""
OWN_SPREAD = 0.4
"""How far the logarithm of a site's constant is expected to lie from the shipped one."""
OWN_EFFICIENCY_SPREAD = 0.2
"""The same for a share of a data sheet's rate."""
OWN_WEIGHT = 2.0
"""The runs of one site are more similar than published ones, and get this weight."""
_STEP = 1e-3
_MOST_STEPS = 25
_CORRECTIONS = 3
_REWEIGHTINGS = 5
_CONVERGED = 3e-4
"""Relative change of the loss at which a fit ends."""


class Measurement(NamedTuple):
    """A plan on an instance of one cluster, and what was measured."""

    instance: HeterogeneousTraining
    plan: PipelinePlan
    seconds: float
    group: str = ""
    """Runs of a group are similar, and are left out of a fit together."""
    memory: float | None = None
    """Peak bytes of a GPU."""
    is_reserved: bool = False
    """Whether `memory` is what PyTorch reserved, not what it allocated."""

    def simulate(self, fit: Calibration | None = None) -> Iteration:
        """Return the iteration as simulated, by default with the shipped constants."""
        cluster = self.instance.clusters[0].model_copy(update={"calibration": fit})
        return Iteration(self.instance.view.with_fields(clusters=(cluster,)), self.plan)

    def log_errors(self, iteration: Iteration) -> tuple[float, float]:
        """Return log(predicted / measured) of time and memory; NaN if memory was not measured."""
        peak = max(stage.memory for stage in iteration.stages)
        if self.is_reserved:
            peak = reserved_bytes(peak, iteration.view.constants[0])
        return np.log(iteration.time / self.seconds), np.log(peak / (self.memory or np.nan))


class Factor(NamedTuple):
    """An unknown factor on a constant, for all runs that have its owner."""

    owner: str
    constant: str
    spread: float
    """Standard deviation of its logarithm before any run is seen."""


class Sample(NamedTuple):
    """A run in a fit."""

    run: Measurement
    start: Calibration
    """With every constant."""
    owners: Collection[str]
    weight: float = 1.0


def _robust_loss(errors: FloatArray) -> tuple[FloatArray, FloatArray]:
    """Return the loss of each error, and its slope divided by the error."""
    size = np.hypot(errors, NOISE)
    loss = OUTLIER / NOISE * np.log1p((size - NOISE) / OUTLIER)
    return loss, 1 / (NOISE * size * (1 + (size - NOISE) / OUTLIER))


class Regression:
    """Fits factors to samples. Errors are `[sample, 2]`: those of time and of memory."""

    def __init__(self, samples: Sequence[Sample], factors: Sequence[Factor]) -> None:
        self.samples = samples
        self.factors = factors
        self._names = list(dict.fromkeys(factor.constant for factor in factors))
        self._constant = np.array([self._names.index(factor.constant) for factor in factors])
        self._spreads = np.array([factor.spread for factor in factors])
        self._has = np.array(
            [[factor.owner in sample.owners for factor in factors] for sample in samples]
        )
        self._starts = np.array([[getattr(x.start, name) for name in self._names] for x in samples])
        self._highest = np.array([1.0 if name in SHARES else np.inf for name in self._names])
        self._weights = np.array([[sample.weight] for sample in samples])
        self._partial_fits: dict[tuple[int, ...], FloatArray] = {}
        iterations = [sample.run.simulate(sample.start) for sample in samples]
        self._surrogates = [RunSurrogate(each) for each in iterations]
        self._offsets = np.zeros((len(samples), 2))
        """What the evaluator's errors exceed those of the surrogates by."""
        exact = np.array(
            [x.run.log_errors(each) for x, each in zip(samples, iterations, strict=True)]
        )
        self._correct(np.zeros(len(factors)), exact)

    def _values(self, index: int, logs: FloatArray) -> FloatArray:
        exponents = np.bincount(self._constant, logs * self._has[index], len(self._names))
        return np.asarray(np.minimum(self._starts[index] * np.exp(exponents), self._highest))

    def calibration(self, index: int, logs: FloatArray) -> Calibration:
        """Return the constants of a sample, given the logarithms of all factors."""
        values = dict(zip(self._names, self._values(index, logs).tolist(), strict=True))
        return self.samples[index].start.model_copy(update=values)

    def errors(self, logs: FloatArray, chosen: Iterable[int]) -> FloatArray:
        """Return the evaluator's log(predicted / measured) of some samples."""
        runs = ((self.samples[index].run, self.calibration(index, logs)) for index in chosen)
        return np.array([run.log_errors(run.simulate(fit)) for run, fit in runs])

    def _linearise(self, logs: FloatArray, chosen: Sequence[int]) -> tuple[FloatArray, FloatArray]:
        """Return the errors of the surrogates, and their slopes as `[sample, 2, factor]`."""
        count = len(self._names)
        lowered = np.exp(-_STEP * np.eye(count, count + 1, k=1))
        errors = np.zeros((len(chosen), 2))
        slopes = np.zeros((len(chosen), 2, len(self.factors)))
        for row, index in enumerate(chosen):
            run = self.samples[index].run
            points = self._values(index, logs)[:, None] * lowered
            estimate = self._surrogates[index].estimate(dict(zip(self._names, points, strict=True)))
            memory = estimate.reserved if run.is_reserved else estimate.allocated
            residuals = np.log([estimate.seconds / run.seconds, memory / (run.memory or np.nan)])
            errors[row] = residuals[:, 0] + self._offsets[index]
            by_constant = (residuals[:, :1] - residuals[:, 1:]) / _STEP
            # A share that has reached 1 cannot make a run faster.
            is_stuck = (points[:, 0] >= self._highest) & (by_constant * errors[row, :, None] < 0)
            slopes[row] = np.where(is_stuck, 0.0, by_constant)[:, self._constant] * self._has[index]
        return np.nan_to_num(errors), np.nan_to_num(slopes)

    def _correct(self, logs: FloatArray, exact: FloatArray) -> float:
        """Make the surrogates agree with the evaluator at `logs`; return the largest correction."""
        change = np.nan_to_num(exact) - self._linearise(logs, range(len(self.samples)))[0]
        self._offsets += change
        return float(np.abs(change).max())

    def _loss(self, logs: FloatArray, errors: FloatArray, weights: FloatArray) -> float:
        misses = 2 * weights * _robust_loss(errors)[0]
        return float(misses.sum() + ((logs / self._spreads) ** 2).sum())

    def _minimise(self, chosen: Sequence[int], logs: FloatArray) -> FloatArray:
        """Return the best logarithms for some samples, by Levenberg-Marquardt steps."""
        weights = self._weights[list(chosen)]
        prior_precision = self._spreads**-2.0
        errors, slopes = self._linearise(logs, chosen)
        loss = self._loss(logs, errors, weights)
        damping = 3.0
        for _ in range(_MOST_STEPS):
            jacobian = slopes.reshape(-1, len(logs))
            step = np.zeros_like(logs)
            for _ in range(_REWEIGHTINGS):  # Reweighted least squares for the robust loss.
                expected = errors + slopes @ step
                robust_weights = (weights * _robust_loss(expected)[1]).ravel()
                curvature = (jacobian.T * robust_weights) @ jacobian + np.diag(
                    (1 + damping) * prior_precision
                )
                gradient = jacobian.T @ (robust_weights * errors.ravel()) + prior_precision * logs
                step = -np.linalg.solve(curvature, gradient)
            after = self._linearise(logs + step, chosen)
            gain = loss - self._loss(logs + step, after[0], weights)
            predicted_gain = loss - self._loss(logs + step, errors + slopes @ step, weights)
            if gain > 0:
                logs = logs + step
                errors, slopes = after
                loss -= gain
            damping *= 1 / 3 if gain > max(predicted_gain, 0) / 4 else 6
            # A step across the valley gains nothing either, but it promised much.
            if max(abs(gain), predicted_gain) <= _CONVERGED * loss:
                break
        return logs

    def fit(self) -> tuple[FloatArray, FloatArray]:
        """Return the logarithms of the factors for all samples, and the evaluator's errors."""
        every = range(len(self.samples))
        logs = np.zeros(len(self.factors))
        for _ in range(_CORRECTIONS):
            logs = self._minimise(every, logs)
            exact = self.errors(logs, every)
            if self._correct(logs, exact) < NOISE / 3:
                break
        return logs, exact

    def fit_without(self, folds: Sequence[object], fold: object) -> FloatArray:
        """Return the logarithms of the factors for the samples of all other `folds`."""
        kept = tuple(index for index, each in enumerate(folds) if each != fold)
        if kept not in self._partial_fits:
            self._partial_fits[kept] = self._minimise(kept, np.zeros(len(self.factors)))
        return self._partial_fits[kept]

    def left_out(self, folds: Sequence[object]) -> FloatArray:
        """Return each sample's errors after a fit without its fold."""
        errors = np.full((len(self.samples), 2), np.nan)
        for fold in dict.fromkeys(folds):
            held_out = [index for index, each in enumerate(folds) if each == fold]
            errors[held_out] = self.errors(self.fit_without(folds, fold), held_out)
        return errors


def folds_of(groups: Sequence[str]) -> list[int]:
    """Return the fold of each run; groups are assigned round-robin, sorted by name."""
    numbers = {group: index % FOLDS for index, group in enumerate(sorted(set(groups)))}
    return [numbers[group] for group in groups]


class Fit(NamedTuple):
    """The constants, and predicted / measured - 1 of the time of each run."""

    factors: Mapping[str, Mapping[str, float]]
    """By the name of a GPU, what its shipped constants are multiplied by."""
    before: FloatArray
    """The errors with the shipped constants."""
    errors: FloatArray
    unseen: FloatArray | None
    """The errors with constants fitted without the run's group; `None` with only one run."""
    expected: Mapping[str, float]
    """The fields of a calibration with the expected errors that these runs determine."""

    def applied(self, gpu: str, shipped: Calibration) -> Calibration:
        """Return the calibration of a GPU, from its shipped one."""
        values = {name: getattr(shipped, name) * x for name, x in self.factors[gpu].items()}
        values |= {name: min(values[name], 1.0) for name in SHARES}
        return shipped.model_copy(update={**values, **self.expected, "name": FITTED})


def calibrate(runs: Sequence[Measurement], start: Calibration | None = None) -> Fit:
    """Return factors on the shipped constants for each GPU of some runs, and their errors.

    Where all runs are of one group, single runs are left out in place of groups. `start` replaces
    the shipped constants.
    """
    gpus = [run.instance.clusters[0].gpu.name for run in runs]
    samples = [
        Sample(run, start or run.instance.view.constants[0], {gpu}, OWN_WEIGHT)
        for run, gpu in zip(runs, gpus, strict=True)
    ]
    factors = [
        Factor(gpu, name, OWN_EFFICIENCY_SPREAD if name.endswith("efficiency") else OWN_SPREAD)
        for gpu in dict.fromkeys(gpus)
        for name in CONSTANTS
    ]
    regression = Regression(samples, factors)
    before = regression.errors(np.zeros(len(factors)), range(len(runs)))
    logs, errors = regression.fit()
    by_gpu: dict[str, dict[str, float]] = {gpu: {} for gpu in gpus}
    for factor, value in zip(factors, np.exp(logs).tolist(), strict=True):
        by_gpu[factor.owner][factor.constant] = value
    groups = [run.group for run in runs]
    has_groups = len(set(groups)) > 1
    unseen = None
    expected = {}
    if len(runs) > 1:
        folds = folds_of(groups if has_groups else [str(index) for index in range(len(runs))])
        unseen = np.expm1(regression.left_out(folds)[:, 0])
        kinds = [kind_of(run.instance.view.transformer, run.plan) for run in runs]
        for kind in dict.fromkeys(kinds):
            count = len({group for group, own in zip(groups, kinds, strict=True) if own == kind})
            mean = float(np.abs(unseen[np.array(kinds) == kind]).mean())
            published = getattr(samples[kinds.index(kind)].start, KINDS[kind]) or NOISE
            expected[KINDS[kind]] = max(mean, NOISE if count >= FEWEST_FOR_ERROR else published)
    return Fit(by_gpu, np.expm1(before[:, 0]), np.expm1(errors[:, 0]), unseen, expected)
