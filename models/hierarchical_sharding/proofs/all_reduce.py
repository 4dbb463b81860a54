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
    # `experts` is a class's expert-parallel degree at each level, which must be 1 throughout.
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

    # The gathering half may carry parameters or reduced gradients, so any collective may do it.
    reduce_share = _min_wire_share(view, "gradients", "sync")
    gather_share = _min_wire_share(view, *COLLECTIVES)
    volume = (reduce_share + gather_share) * view.parameter_bytes * view.parameters

    machine = view.machine
    levels = []
    for rate, efficiency, fanout in zip(
        machine.device_rate, machine.efficiency, machine.fanout, strict=True
    ):
        if efficiency.constant is not None:  # Always true, as efficiency curves are refused above.
            levels.append((float(rate * efficiency.constant), fanout))

    # Each level passes only one of its `fanout` shards on to the next slower level.
    level_seconds = []
    for achieved_rate, fanout in sorted(levels, reverse=True):
        level_seconds.append(volume * (1 - 1 / fanout) / achieved_rate)
        volume /= fanout
    communication = math.fsum(level_seconds)
    if not view.minimises_step_time:
        return lower(communication, ROUNDINGS)

    min_compute = min(
        schedule.microbatches * (schedule.forward + schedule.backward)
        for schedule in view.schedules
    )
    # At best, overlap hides the shorter of the two completely.
    step = max(min_compute, communication) if view.overlap else min_compute + communication
    return lower(step, ROUNDINGS)


def _min_wire_share(view: View, *collectives: str) -> float:
    """Return the fewest bytes that any of these collectives sends per byte of 16-bit payload."""
    return min(view.wire_share(bits) for name in collectives for bits in view.bits(name))
