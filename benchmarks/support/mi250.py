"""Fits two constants of the MI250 to runs on LUMI, and tests them on runs on Frontier."""

import math
from typing import NamedTuple

import numpy as np

from benchmarks.support.driver import ROOT
from planner.formats.heterogeneous_training.run_rows import read_runs
from planner.formats.heterogeneous_training.training_runs import FORMAT
from planner.formats.options import Options
from planner.models.base.arrays import FloatArray
from planner.models.descriptions.hardware import Calibration
from planner.models.descriptions.shipped import SHARES, shipped_table
from planner.solvers.heterogeneous_training.calibration.measurement import Measurement
from planner.solvers.heterogeneous_training.calibration.regression import Factor, Regression, Sample

RUNS = ROOT / "benchmarks/data/mi250x_runs.csv"
GPUS = ("MI250X-GCD", "MI250-GCD")
GPU = "MI250"
OLD_SOFTWARE = "LUMI 2023"
HELD_OUT = "Frontier"
FACTORS = (
    Factor(GPU, "matrix_efficiency", 0.3),
    Factor(GPU, "link_efficiency", 0.15),
    # Not shipped: it keeps the slower GEMMs of older ROCm out of the constants for today's.
    Factor(OLD_SOFTWARE, "matrix_efficiency", 0.15),
)


class Fit(NamedTuple):
    """The factors of the GPU, and predicted / measured - 1 of runs that they were not fitted to."""

    factors: dict[str, float]
    old_software: float
    """The further factor on `matrix_efficiency` in LUMI's runs of 2023."""
    left_out: FloatArray
    """Of the runs on LUMI, each with its model left out."""
    held_out: FloatArray
    """Of the runs on Frontier."""

    @property
    def validation(self) -> str:
        """The warning that results carry."""
        return (
            f"The constants of MI250 GCDs are fitted to only {len(self.left_out)} dense runs on "
            f"LUMI (held-out error {np.abs(self.left_out).mean() * 100:.0f} %, and up to "
            f"{np.abs(self.held_out).max() * 100:.0f} % on {len(self.held_out)} runs on Frontier). "
            "FSDP runs, activation memory and experts are not validated."
        )


def runs() -> list[tuple[str, Measurement]]:
    """Return each run with its source."""
    table = read_runs(RUNS, Options(FORMAT))
    return [(cells["source"], run) for cells, run in zip(table.cells, table.runs, strict=True)]


def _constants(factors: dict[str, float]) -> Calibration:
    """Return Megatron-LM's constants for a GPU with these factors."""
    table = shipped_table()
    values = {}
    for name, common in table["common"].items():
        value = common * table["frameworks"]["megatron"]["factors"].get(name, 1.0)
        value *= factors.get(name, 1.0)
        values[name] = min(value, 1.0) if name in SHARES else value
    return Calibration().model_copy(update=values)


def fit() -> Fit:
    """Return the fit to the runs on LUMI."""
    published = runs()
    start = _constants({})
    samples = [Sample(run, start, {GPU, source}) for source, run in published if source != HELD_OUT]
    regression = Regression(samples, FACTORS)
    *own, old_software = map(math.exp, regression.fit()[0])
    factors = {factor.constant: value for factor, value in zip(FACTORS, own, strict=False)}
    left_out = np.expm1(regression.left_out([sample.run.group for sample in samples])[:, 0])
    held_out = [
        run.simulate(_constants(factors)).time / run.seconds - 1
        for source, run in published
        if source == HELD_OUT
    ]
    return Fit(factors, old_software, left_out, np.array(held_out))
