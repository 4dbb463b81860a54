"""Regression of the cost model's constants on measured time and memory.

Each run has starting values for the constants. The unknowns are *factors* on these values, each
shared by all runs with the same *owner*, such as a GPU type. Some constants are *shares*
(`SHARES`), which cannot exceed 1.

Time and memory each give one error per run, log(predicted / measured). These are minimised by
robust least squares, with a prior that keeps each factor near 1. The simulation is too slow for
finite differences, so they use a fast surrogate, which is shifted to agree with the simulation
between rounds.
"""

from collections.abc import Collection, Iterable, Sequence
from functools import partial
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.descriptions.shipped import SHARES
from planner.models.heterogeneous_training.input.machines import Calibration
from planner.solvers.heterogeneous_training.calibration.least_squares import NOISE, minimise
from planner.solvers.heterogeneous_training.calibration.measurement import Measurement
from planner.solvers.heterogeneous_training.calibration.surrogate import RunSurrogate

# Tuning values of the fit.
_DIFFERENCE_STEP = 1e-3  # Of the logarithm of a constant, for finite differences.
_MAX_CORRECTIONS = 3  # Rounds of minimising and then correcting the surrogates.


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
    """The weight of the run's errors in the fit."""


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
        """The results of `fit_without`, by the indices of the samples that were fitted."""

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
        """The starting values, as `[sample, constant]`."""
        self._upper_limits = np.array([1.0 if name in SHARES else np.inf for name in self._names])

        # A simulation returns one training iteration, from which the run's surrogate is built.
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
            # `NOISE` is the relative error up to which the robust loss is quadratic.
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
        unlimited = self._starts[index] * np.exp(exponents)
        return np.asarray(np.minimum(unlimited, self._upper_limits))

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
            points = self._values(index, logs)[:, None] * perturbations  # [constant, point]
            estimate = self._surrogates[index].estimate(dict(zip(self._names, points, strict=True)))
            # A run has measured the memory that PyTorch reserved, or what it allocated. If it has
            # measured neither, its memory residuals are NaN until the end of this method.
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

    def _minimise(self, chosen: Sequence[int], logs: FloatArray) -> FloatArray:
        """Return the best logarithms for some samples by the surrogates, starting from `logs`."""
        linearise = partial(self._linearise, chosen=chosen)
        return minimise(linearise, logs, self._weights[list(chosen)], self._spreads)

    def _correct_surrogates(self, logs: FloatArray, exact_errors: FloatArray) -> float:
        """Shift the surrogates to match the simulation at `logs`; return the largest shift."""
        surrogate_errors, _ = self._linearise(logs, range(len(self.samples)))
        change = np.nan_to_num(exact_errors) - surrogate_errors
        self._offsets += change
        return float(np.abs(change).max())
