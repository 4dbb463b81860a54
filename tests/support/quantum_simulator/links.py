"""Links as sources of heralded pairs; times are in seconds."""

from typing import NamedTuple

import numpy as np

LIGHT = 2.0675e8
"""Metres per second in fibre."""


class Source(NamedTuple):
    """A link in one setting."""

    rate: float
    fidelity: float
    delay: float
    attempt: float = 0
    """Zero if the input gives only a rate."""
    bright: float | None = None

    def time_to_herald(self, rng, runs=None):
        if self.attempt:
            return self.attempt * rng.geometric(self.rate * self.attempt, runs)
        return rng.exponential(1 / self.rate, runs)


def sources_of(instance, index):
    """Return each setting of a link."""
    graph, hardware = instance.topology.graph(), instance.hardware
    link = graph.links[index]
    length = graph.length if link.length is None else link.length
    delay = length / LIGHT if link.delay is None else link.delay
    if listed := link.capabilities or hardware.capabilities:
        return [Source(each.rate, each.fidelity, delay, bright=each.bright) for each in listed]

    if table := hardware.profile:
        emission, bright, fidelities = table.emission_us * 1e-6, table.bright, table.fidelity
        metres = 1e3 * np.array(table.length_km)
        tabulated = np.transpose(table.rate_hz) * (emission + metres / LIGHT)
        chances = [np.interp(length, metres, row) for row in tabulated]
    else:
        model = hardware.single_click
        emission, bright = model.emission, np.array(model.bright)
        fidelities = model.intercept - model.slope * bright
        decibels_to_midpoint = model.loss_db_per_km * length / 2e3
        chances = 2 * bright * model.detection * 10 ** (-decibels_to_midpoint / 10)

    attempt = emission + length / LIGHT
    return [
        Source(chance / attempt, fidelity, delay, attempt, alpha)
        for chance, fidelity, alpha in zip(chances, fidelities, bright, strict=True)
    ]
