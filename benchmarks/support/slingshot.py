"""Fits the time of a ring step on Slingshot to RCCL's collectives on Frontier."""

import csv
from typing import NamedTuple

import numpy as np
from scipy.optimize import least_squares

from benchmarks.support.driver import DATA
from planner.models.costs.collectives import ring_seconds
from planner.models.descriptions.nics import Nic

TIMES = DATA / "measured_truth/collectives.csv"
NICS = Nic.model_validate({"fabric": "slingshot", "profile": "Slingshot-200", "count": 4})
GPUS_PER_NODE = 8
SMALLEST_FITTED = 64 * 2**20
"""Bytes of a layer of a model of about 1B parameters."""


class Collective(NamedTuple):
    """A measured collective, whose whole buffer has `size` bytes."""

    operation: str
    gpus: int
    size: float
    seconds: float

    @property
    def is_fitted(self) -> bool:
        """Whether it gathers or scatters a layer between nodes."""
        is_layer = self.size >= SMALLEST_FITTED
        return self.operation != "all_reduce" and self.gpus > GPUS_PER_NODE and is_layer

    def ratio(self, step: float) -> float:
        """Return the time of a ring between nodes with this step, over the measured time."""
        rate = NICS.count * NICS.bandwidth * NICS.efficiency
        return float(ring_seconds(self.size, self.gpus, rate, step)) / self.seconds


def collectives() -> list[Collective]:
    """Return the times with the network settings that OLCF recommends."""
    return [
        Collective(
            operation=row["operation"],
            gpus=int(row["gpus"]),
            size=float(row["mib"]) * 2**20,
            seconds=float(row["ms"]) / 1e3,
        )
        for row in csv.DictReader(TIMES.read_text("utf-8").splitlines())
        if row["eager"] == "off"
    ]


def gather_step(left_out: int | None = None) -> float:
    """Return the seconds with the least squared log error, without groups of `left_out` GPUs."""
    fitted = [each for each in collectives() if each.is_fitted and each.gpus != left_out]
    solution = least_squares(
        lambda log_step: np.log([each.ratio(np.exp(log_step[0])) for each in fitted]), np.log(1e-5)
    )
    return float(np.exp(solution.x[0]))
