"""Robust, regularised regression of the cost model's constants on measured time and memory.

The constants (a `Calibration`) are values such as the efficiency of matrix products. Each measured
run has starting values for them. The unknowns are *factors* on these values, each shared by all
runs with the same *owner*, such as a GPU type. With x the logarithms of the factors, the fit
minimises

    sum over runs of 2 weight loss(log(predicted / measured))  +  sum over factors of (x / spread)^2

where time and memory each give one error per run. The second sum is a Gaussian prior, so a constant
stays at its starting value unless the runs determine it.

The minimisation takes Levenberg-Marquardt steps. The simulation is too slow for its finite
differences, so they use a fast surrogate, which is shifted to agree with the simulation between
rounds. Cross-validation over groups of similar runs gives the expected error. `calibrate` is the
entry point for a user's runs.

The *shipped* constants are those that come with the planner, and a *site* is the user's own
cluster. Some constants are *shares* (`SHARES`), which cannot exceed 1.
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
"""Relative error up to which the loss is quadratic; beyond it, the loss is linear."""
OUTLIER = 0.2
"""Relative error beyond which the loss grows only logarithmically."""
FOLDS = 5
MIN_GROUPS_FOR_ERROR = 3
"""With fewer groups of runs, the expected error stays at least the shipped one. The runs of a group
have similar errors, so a cross-validation on so few groups says little about another model."""
SITE_SPREAD = 0.4
"""Prior standard deviation of the logarithm of a user's constant around the shipped one."""
SITE_EFFICIENCY_SPREAD = 0.2
"""The same for an efficiency, which is a share of the rate in a data sheet."""
SITE_WEIGHT = 2.0
"""The runs of one site are more similar than published ones, and get this weight."""

# Tuning values of the minimisation.
_DIFFERENCE_STEP = 1e-3  # Of the logarithm of a constant, for finite differences.
_MAX_ITERATIONS = 25
_MAX_CORRECTIONS = 3  # Rounds of minimising and then correcting the surrogates.
_REWEIGHTINGS = 5
_CONVERGED = 3e-4  # Relative change of the loss at which the iterations end.

_TIME = 0
"""The column of the time in an array of errors; the other column is the memory."""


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
    """An unknown factor on the named `constant`, for all samples that list its `owner`."""

    owner: str
    constant: str
    spread: float
    """Prior standard deviation of the factor's logarithm."""


class Sample(NamedTuple):
    """A measured run as a data point of the regression."""

    run: Measurement
    start: Calibration
    """The starting values of all constants."""
    owners: Collection[str]
    """The factors with these owners apply to the run."""
    weight: float = 1.0


def _robust_loss(errors: FloatArray) -> FloatArray:
    """Return each error's loss: quadratic to `NOISE`, linear to `OUTLIER`, then logarithmic."""
    size = np.hypot(errors, NOISE)  # A smooth absolute value, which is `NOISE` at an error of 0.
    loss: FloatArray = OUTLIER / NOISE * np.log1p((size - NOISE) / OUTLIER)
    return loss


def _robust_weights(errors: FloatArray) -> FloatArray:
    """Return the weights for reweighted least squares, loss'(error) / error."""
    size = np.hypot(errors, NOISE)
    weights: FloatArray = 1 / (NOISE * size * (1 + (size - NOISE) / OUTLIER))
    return weights


class Regression:
    """Fits factors to samples.

    In all methods, `logs` holds the logarithm of each factor, and `chosen` the indices of some
    samples. Errors are log(predicted / measured) as `[sample, 2]`, for time and for memory.
    """

    def __init__(self, samples: Sequence[Sample], factors: Sequence[Factor]) -> None:
        self.samples = samples
        self.factors = factors
        self._spreads = np.array([factor.spread for factor in factors])
        self._weights = np.array([[sample.weight] for sample in samples])
        self._partial_fits: dict[tuple[int, ...], FloatArray] = {}

        self._names = list(dict.fromkeys(factor.constant for factor in factors))
        """The constants that have a factor."""
        self._constant_of = np.array([self._names.index(factor.constant) for factor in factors])
        """For each factor, the index of its constant in `_names`."""
        self._applies = np.array(
            [[factor.owner in sample.owners for factor in factors] for sample in samples]
        )
        """Whether a factor applies to a sample, as `[sample, factor]`."""
        self._starts = np.array(
            [[getattr(sample.start, name) for name in self._names] for sample in samples]
        )
        self._upper_limits = np.array([1.0 if name in SHARES else np.inf for name in self._names])

        iterations = [sample.run.simulate(sample.start) for sample in samples]
        self._surrogates = [RunSurrogate(iteration) for iteration in iterations]
        self._offsets = np.zeros((len(samples), 2))
        """The errors of the simulation minus those of the surrogates."""
        exact_errors = [
            sample.run.log_errors(iteration)
            for sample, iteration in zip(samples, iterations, strict=True)
        ]
        self._correct_surrogates(np.zeros(len(factors)), np.array(exact_errors))

    def fit(self) -> tuple[FloatArray, FloatArray]:
        """Return the logarithms of the factors for all samples, and the simulation's errors."""
        all_samples = range(len(self.samples))
        logs = np.zeros(len(self.factors))
        for _ in range(_MAX_CORRECTIONS):
            logs = self._minimise(all_samples, logs)
            exact_errors = self.errors(logs, all_samples)
            largest_correction = self._correct_surrogates(logs, exact_errors)
            if largest_correction < NOISE / 3:
                break
        return logs, exact_errors

    def fit_without(self, folds: Sequence[object], fold: object) -> FloatArray:
        """Return the `logs` that fit the samples outside `fold`; `folds` has each sample's fold."""
        training = tuple(index for index, other in enumerate(folds) if other != fold)
        if training not in self._partial_fits:
            self._partial_fits[training] = self._minimise(training, np.zeros(len(self.factors)))
        return self._partial_fits[training]

    def left_out(self, folds: Sequence[object]) -> FloatArray:
        """Return the cross-validation errors: each sample's errors after a fit without its fold."""
        errors = np.full((len(self.samples), 2), np.nan)
        for fold in dict.fromkeys(folds):
            held_out = [index for index, other in enumerate(folds) if other == fold]
            errors[held_out] = self.errors(self.fit_without(folds, fold), held_out)
        return errors

    def errors(self, logs: FloatArray, chosen: Iterable[int]) -> FloatArray:
        """Return the errors of the full simulation."""
        errors = []
        for index in chosen:
            run = self.samples[index].run
            errors.append(run.log_errors(run.simulate(self.calibration(index, logs))))
        return np.array(errors)

    def calibration(self, index: int, logs: FloatArray) -> Calibration:
        """Return the constants of a sample, given the logarithms of all factors."""
        values = dict(zip(self._names, self._values(index, logs).tolist(), strict=True))
        return self.samples[index].start.model_copy(update=values)

    def _values(self, index: int, logs: FloatArray) -> FloatArray:
        """Return a sample's value of each constant in `_names`."""
        # For each constant, add up the logarithms of the factors that apply to this sample.
        exponents = np.bincount(self._constant_of, logs * self._applies[index], len(self._names))
        return np.asarray(np.minimum(self._starts[index] * np.exp(exponents), self._upper_limits))

    def _linearise(self, logs: FloatArray, chosen: Sequence[int]) -> tuple[FloatArray, FloatArray]:
        """Return the surrogates' errors, and their derivatives in `logs` as `[sample, 2, factor]`.

        Both are 0 for memory that was not measured.
        """
        # Multipliers as [constant, point]: point 0 changes nothing, point i + 1 lowers constant i.
        count = len(self._names)
        perturbations = np.exp(-_DIFFERENCE_STEP * np.eye(count, count + 1, k=1))

        errors = np.zeros((len(chosen), 2))
        slopes = np.zeros((len(chosen), 2, len(self.factors)))
        for row, index in enumerate(chosen):
            run = self.samples[index].run
            points = self._values(index, logs)[:, None] * perturbations
            estimate = self._surrogates[index].estimate(dict(zip(self._names, points, strict=True)))
            memory = estimate.reserved if run.is_reserved else estimate.allocated
            residuals = np.log([estimate.seconds / run.seconds, memory / (run.memory or np.nan)])

            # `residuals` is [2, point], for time and memory. The slopes are backward differences.
            errors[row] = residuals[:, 0] + self._offsets[index]
            unchanged, lowered = residuals[:, :1], residuals[:, 1:]
            slopes_by_constant = (unchanged - lowered) / _DIFFERENCE_STEP  # [2, constant]

            # A share that has reached 1 cannot rise, even if that would reduce the error.
            is_at_limit = points[:, 0] >= self._upper_limits
            should_rise = slopes_by_constant * errors[row, :, None] < 0
            usable_slopes = np.where(is_at_limit & should_rise, 0.0, slopes_by_constant)
            # A factor has the slope of its constant if it applies to this sample, and otherwise 0.
            slopes[row] = usable_slopes[:, self._constant_of] * self._applies[index]
        return np.nan_to_num(errors), np.nan_to_num(slopes)

    def _correct_surrogates(self, logs: FloatArray, exact_errors: FloatArray) -> float:
        """Shift the surrogates to match the simulation at `logs`; return the largest shift."""
        surrogate_errors, _ = self._linearise(logs, range(len(self.samples)))
        change = np.nan_to_num(exact_errors) - surrogate_errors
        self._offsets += change
        return float(np.abs(change).max())

    def _loss(self, logs: FloatArray, errors: FloatArray, weights: FloatArray) -> float:
        """Return the objective in the module's docstring."""
        data_loss = 2 * weights * _robust_loss(errors)
        return float(data_loss.sum() + ((logs / self._spreads) ** 2).sum())

    def _minimise(self, chosen: Sequence[int], logs: FloatArray) -> FloatArray:
        """Return the best logarithms for some samples, by Levenberg-Marquardt steps from `logs`."""
        weights = self._weights[list(chosen)]
        errors, slopes = self._linearise(logs, chosen)
        loss = self._loss(logs, errors, weights)
        damping = 3.0
        for _ in range(_MAX_ITERATIONS):
            step = self._damped_step(logs, errors, slopes, weights, damping)
            new_errors, new_slopes = self._linearise(logs + step, chosen)
            gain = loss - self._loss(logs + step, new_errors, weights)
            predicted_gain = loss - self._loss(logs + step, errors + slopes @ step, weights)

            if gain > 0:
                logs = logs + step
                errors, slopes = new_errors, new_slopes
                loss -= gain

            # Take longer steps while the linear model predicts the gain well enough.
            if gain > max(predicted_gain, 0) / 4:
                damping *= 1 / 3
            else:
                damping *= 6

            # A small gain alone does not show convergence, since the step may have overshot the
            # minimum. So the predicted gain must be small too.
            if max(abs(gain), predicted_gain) <= _CONVERGED * loss:
                break
        return logs

    def _damped_step(
        self,
        logs: FloatArray,
        errors: FloatArray,
        slopes: FloatArray,
        weights: FloatArray,
        damping: float,
    ) -> FloatArray:
        """Return the step for the linearised errors, by iteratively reweighted least squares.

        Each round solves (J' W J + (1 + damping) P) step = -(J' W errors + P logs), with the
        Jacobian J, the robust weights W at the previous round's step, and the prior's precision P.
        """
        precision = self._spreads**-2.0
        jacobian = slopes.reshape(-1, len(logs))
        step = np.zeros_like(logs)
        for _ in range(_REWEIGHTINGS):
            row_weights = (weights * _robust_weights(errors + slopes @ step)).ravel()
            curvature = (jacobian.T * row_weights) @ jacobian + np.diag((1 + damping) * precision)
            gradient = jacobian.T @ (row_weights * errors.ravel()) + precision * logs
            step = -np.linalg.solve(curvature, gradient)
        return step


def folds_of(groups: Sequence[str]) -> list[int]:
    """Return the fold of each run; groups are assigned round-robin, sorted by name."""
    fold_of_group = {group: index % FOLDS for index, group in enumerate(sorted(set(groups)))}
    return [fold_of_group[group] for group in groups]


class Fit(NamedTuple):
    """The result of `calibrate`. Errors are predicted / measured - 1 of the time of each run."""

    factors: Mapping[str, Mapping[str, float]]
    """By the names of a GPU and of a constant, the factor on the shipped value."""
    before: FloatArray
    """The errors with the shipped constants."""
    errors: FloatArray
    """The errors with the fitted constants."""
    unseen: FloatArray | None
    """The errors with constants fitted without the run's group; `None` with only one run."""
    expected: Mapping[str, float]
    """The expected errors that these runs determine, by their field of `Calibration`."""

    def applied(self, gpu: str, shipped: Calibration) -> Calibration:
        """Return the calibration of a GPU, from its shipped one."""
        factors = self.factors[gpu]
        values = {name: getattr(shipped, name) * factor for name, factor in factors.items()}
        values |= {name: min(values[name], 1.0) for name in SHARES}
        return shipped.model_copy(update={**values, **self.expected, "name": FITTED})


def calibrate(runs: Sequence[Measurement], start: Calibration | None = None) -> Fit:
    """Fit one factor on each constant for each GPU type in `runs`, and cross-validate the fit.

    The factors multiply the shipped constants, or `start` if it is given.
    """
    gpus = [run.instance.clusters[0].gpu.name for run in runs]
    samples = [
        Sample(run, start or run.instance.view.constants[0], {gpu}, SITE_WEIGHT)
        for run, gpu in zip(runs, gpus, strict=True)
    ]
    factors = []
    for gpu in dict.fromkeys(gpus):
        for name in CONSTANTS:
            spread = SITE_EFFICIENCY_SPREAD if name.endswith("efficiency") else SITE_SPREAD
            factors.append(Factor(gpu, name, spread))

    regression = Regression(samples, factors)
    before = regression.errors(np.zeros(len(factors)), range(len(runs)))
    logs, errors = regression.fit()

    by_gpu: dict[str, dict[str, float]] = {gpu: {} for gpu in gpus}
    for factor, value in zip(factors, np.exp(logs).tolist(), strict=True):
        by_gpu[factor.owner][factor.constant] = value

    unseen = None
    expected: dict[str, float] = {}
    if len(runs) > 1:
        groups = [run.group for run in runs]
        if len(set(groups)) == 1:  # Leave out single runs, since the only group must stay.
            groups = [str(index) for index in range(len(runs))]
        unseen = np.expm1(regression.left_out(folds_of(groups))[:, _TIME])
        expected = _expected_errors(samples, unseen)

    return Fit(by_gpu, np.expm1(before[:, _TIME]), np.expm1(errors[:, _TIME]), unseen, expected)


def _expected_errors(samples: Sequence[Sample], held_out_errors: FloatArray) -> dict[str, float]:
    """Return the mean absolute held-out error of each kind of run (dense, FSDP or MoE).

    The keys are the fields of `Calibration` that store these errors.
    """
    runs = [sample.run for sample in samples]
    kinds = [kind_of(run.instance.view.transformer, run.plan) for run in runs]
    expected = {}
    for kind in dict.fromkeys(kinds):
        field = KINDS[kind]
        members = [index for index, other in enumerate(kinds) if other == kind]
        mean_error = float(np.abs(held_out_errors[members]).mean())

        min_error = NOISE
        if len({runs[index].group for index in members}) < MIN_GROUPS_FOR_ERROR:
            min_error = getattr(samples[members[0]].start, field) or NOISE
        expected[field] = max(mean_error, min_error)
    return expected
