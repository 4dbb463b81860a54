"""Objective coefficients: the value of admitting each demand."""

import math
from collections.abc import Collection

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.entanglement_scheduling.view import View


def demand_values(view: View) -> FloatArray:
    """Return the most that each demand adds to the objective: 1, its weight or its rate."""
    name = view.instance.objective
    if name == "demands":
        return np.ones(len(view.demands))
    if name == "weight":
        return np.array([demand.weight for demand in view.demands])
    return view.rate


def admission_score(view: View, admitted: Collection[int]) -> tuple[int, float]:
    """Return the number of mandatory demands among the admitted ones, and the value of all."""
    mandatory = sum(view.demands[j].mandatory for j in admitted)
    return mandatory, math.fsum(demand_values(view)[list(admitted)])
