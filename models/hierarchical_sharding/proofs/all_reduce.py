"""Closed-form lower bound: no plan communicates less than one hierarchical all-reduce.

Let there be Psi parameters, with w bytes per parameter and per gradient. Every plan reduces the
gradients of all devices and distributes the updated parameters. The cheapest way is a
reduce-scatter and an all-gather of w Psi bytes, with the fastest level carrying the most. By an
exchange argument, swapping levels of fanouts n1, n2 and bandwidths b1 > b2 adds
w Psi (1 - 1/n1) (1 - 1/n2) (1/b2 - 1/b1) seconds.
"""

import math

from planner.models.base.rounding import lower
from planner.models.hierarchical_sharding.view import COLLECTIVES, View

ROUNDINGS = 256
"""Upper limit on the floating-point roundings in a bound, by which it is rounded down."""


def why_no_all_reduce_bound(view: View) -> str | None:
    """Return the assumption of the bound that the instance violates, or `None`."""
    machine = view.machine
    if machine.algorithm != "sequential":
        return "collectives do not cross the levels sequentially"
    if machine.has_curves or any(machine.in_network):
        return "the bandwidths depend on the collective"
    if view.parameter_bytes != view.gradient_bytes:
        return "parameters and gradients differ in bit width"
    if len({layer.experts for layer in view.layers}) != 1 or max(view.layers[0].experts) > 1:
        return "layer classes are replicated over different devices"
    return None


def all_reduce_bound(view: View) -> float | None:
    """Return a lower bound on the objective, or `None` if its assumptions do not hold.

    Levels are sorted by decreasing bandwidth, latency is ignored, and collectives use their
    narrowest allowed bit width. Each of these can only lower the value.
    """
    if why_no_all_reduce_bound(view) is not None:
        return None
    machine = view.machine
    # The gathering half may carry parameters or reduced gradients, so any collective may do it.
    reduce_share, gather_share = (
        _min_wire_share(view, "gradients", "sync"),
        _min_wire_share(view, *COLLECTIVES),
    )
    levels = sorted(
        (
            (float(rate * efficiency.constant), fanout)
            for rate, efficiency, fanout in zip(
                machine.rate, machine.efficiency, machine.fanout, strict=True
            )
            if efficiency.constant is not None
        ),
        reverse=True,
    )
    volume, terms = (reduce_share + gather_share) * view.parameter_bytes * view.parameters, []
    for rate, fanout in levels:
        terms.append(volume * (1 - 1 / fanout) / rate)
        volume /= fanout
    communication = math.fsum(terms)
    if not view.is_step:
        return lower(communication, ROUNDINGS)
    compute = [
        schedule.microbatches * (schedule.forward + schedule.backward)
        for schedule in view.schedules
    ]
    min_compute = min(compute)
    # At best, overlap hides the shorter of the two completely.
    step = max(min_compute, communication) if view.overlap else min_compute + communication
    return lower(step, ROUNDINGS)


def _min_wire_share(view: View, *collectives: str) -> float:
    return min(view.wire_share(bits) for name in collectives for bits in view.bits(name))
