"""A second implementation of the enumeration and the simulation, for verifying certificates.

A *variant* is one combination of the instance's choices. It groups the layers into *fragments*, and
all-reduces each fragment once per *period* of training steps. Its objective is either its
utilisation, the share of time spent computing, or the bandwidth at which that reaches a target. Its
*costs* are memory overhead, period and staleness.

The solvers use `simulation.py`, which is vectorised and skips periods that repeat. This module
deliberately shares neither code nor constants with it: it simulates one variant at one bandwidth in
plain Python. The timing within a step of L layers follows `instance.rules`:

- `table`: the step has 3 L - 1 equally long operations, and each layer has its own all-reduce.
- `web_simulator`: a third of the step is forward, and each fragment is sent in equal buckets.
"""

import math
from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator
from itertools import chain, product
from typing import NamedTuple

from planner.models.base.rounding import COMBINATORIAL
from planner.models.wan_training.fields import Search
from planner.models.wan_training.instance import WanTraining
from planner.models.wan_training.plan import Costs, Variant

BANDWIDTH_TOLERANCE = 1e-13
"""The relative width of the interval at which the search for a bandwidth stops."""
TARGET_TOLERANCE = 1e-11
"""The relative error that thousands of steps may add up; a target missed by less is reached."""
ROUNDED_OPERATIONS = 2_000
"""The roundings that a bound allows for: those of the longest sums, and the search's tolerance."""

# The published rules fix how long a run is, and the buckets of the web simulator.
PERIODS = 6
DP_STEPS = 30
WEB_STEPS = 2000
BUCKETS = 128


class ScoredVariant(NamedTuple):
    """A variant with its objective and its costs."""

    variant: Variant
    value: float
    """The required bandwidth in B/s, or the utilisation."""
    costs: Costs


def optimum(instance: WanTraining) -> float | None:
    """Return the best objective of all variants within the limits; `None` if none has a value."""
    best_of = max if instance.objective == "utilisation" else min
    return best_of((scored.value for scored in pareto_candidates(instance)), default=None)


def pareto_candidates(instance: WanTraining) -> list[ScoredVariant]:
    """Return the Pareto front of objective and costs, and possibly some dominated variants.

    Variants are visited in order of costs. One is kept if its objective beats that of all earlier
    variants with no higher costs, although a later variant with equal costs may beat it in turn.
    """
    best_of = max if instance.objective == "utilisation" else min

    candidates: list[ScoredVariant] = []
    for variant, costs in sorted(variants_within_limits(instance), key=lambda pair: pair[1]):
        rival_values = []
        for earlier in candidates:
            if all(rival <= cost for rival, cost in zip(earlier.costs, costs, strict=True)):
                rival_values.append(earlier.value)
        cutoff = best_of(rival_values, default=None)

        value = objective_of(instance, variant, cutoff)
        if value is None:
            continue
        if cutoff is None or best_of(cutoff, value) != cutoff:
            candidates.append(ScoredVariant(variant, value, costs))
    return candidates


def variants_within_limits(instance: WanTraining) -> Iterator[tuple[Variant, Costs]]:
    """Yield every variant that the choices and the limits allow, with its costs."""
    limits = instance.limits
    cost_limits = limits.memory_overhead, limits.synchronisation_period, limits.staleness
    for variant in _all_variants(instance):
        # CO2 computes a whole period while its all-reduce is in flight.
        staleness = variant.overlap_steps or 0
        if variant.schedule == "co2":
            staleness = variant.inner_steps

        costs = Costs(_memory_overhead(instance, variant), variant.inner_steps, staleness)
        if all(
            limit is None or cost <= limit * (1 + COMBINATORIAL)
            for cost, limit in zip(costs, cost_limits, strict=True)
        ):
            yield variant, costs


def _all_variants(instance: WanTraining) -> Iterator[Variant]:
    """Yield for each schedule every combination of the choices that apply to it."""
    choices = instance.choices
    intervals = choices.fragment_interval or (None,)
    for schedule in choices.schedules:
        if schedule == "dp":
            yield Variant("dp", 1, instance.model.gradient_bits)
            continue

        delays = choices.overlap_steps if schedule == "overlap" else (None,)
        for steps, bits in product(choices.inner_steps, choices.outer_bits):
            if schedule in ("diloco", "co2"):
                yield Variant(schedule, steps, bits)
                continue
            for layers, interval, delay in product(choices.fragment_layers, intervals, delays):
                yield Variant(schedule, steps, bits, layers, interval, delay)


def _memory_overhead(instance: WanTraining, variant: Variant) -> float:
    """Return the bytes of two copies, outer parameters and outer momentum, on a site's devices."""
    if variant.schedule == "dp":
        return 0.0

    # With offloading, only the fragment that is being synchronised is on the devices.
    model = instance.model
    resident_share = 1.0
    if instance.offload:
        fragments = chain.from_iterable(_fragments_by_step(instance, variant).values())
        resident_share = max(map(len, fragments)) / model.layers
    return 2 * model.copy_bytes * model.parameters * resident_share


def objective_of(
    instance: WanTraining, variant: Variant, cutoff: float | None = None
) -> float | None:
    """Return the objective of a variant, or `None` if no bandwidth reaches the target.

    To save time, the result may also be `None` if it would be no better than `cutoff`.
    """
    if instance.objective == "utilisation":
        assert instance.link.bandwidth is not None
        return utilisation(instance, variant, instance.link.bandwidth)

    assert instance.target_utilisation is not None
    target = instance.target_utilisation

    def overrun(bandwidth: float) -> float:
        """Return the share by which the run takes longer than the target allows."""
        return target / utilisation(instance, variant, bandwidth) - 1

    if instance.search.rule == "continuous":
        return _continuous_bandwidth(overrun, instance.search, cutoff)
    return _grid_bandwidth(overrun, instance.search, cutoff)


def _grid_bandwidth(
    overrun: Callable[[float], float], search: Search, cutoff: float | None
) -> float | None:
    """Return the first grid point that reaches the target, or for `published` the one before it."""

    def reaches_target(bandwidth: float) -> bool:
        return overrun(bandwidth) <= TARGET_TOLERANCE

    is_published = search.rule == "published"
    ratio = search.highest / search.lowest
    last = search.points - 1
    points: list[float] = [search.lowest * ratio ** (index / last) for index in range(last + 1)]
    if cutoff is not None:
        # The cutoff is a grid point. If the point before is reported, it is good enough to reach
        # the target at the cutoff itself.
        slack = COMBINATORIAL if is_published else -COMBINATORIAL
        points = [point for point in points if point < cutoff * (1 + slack)]
    if not points or not reaches_target(points[-1]):
        return None

    # More bandwidth never lowers utilisation, so bisection applies.
    first_reaching = bisect_left(points, True, key=reaches_target)
    if is_published:
        return points[max(0, first_reaching - 1)]
    return points[first_reaching]


def _continuous_bandwidth(
    overrun: Callable[[float], float], search: Search, cutoff: float | None
) -> float | None:
    """Return the lowest bandwidth in the search range that reaches the target."""
    low, high = search.lowest, search.highest
    allowed_overrun = TARGET_TOLERANCE
    if cutoff is not None:
        # Only a strictly better bandwidth is of interest, so rounding must not pass for a gain.
        high = cutoff * (1 - 2 * BANDWIDTH_TOLERANCE)
        allowed_overrun = 0.0

    if high < low or overrun(high) > allowed_overrun:
        return None
    if overrun(low) <= TARGET_TOLERANCE:
        return low
    return _find_root(overrun, low, high)


def _find_root(overrun: Callable[[float], float], low: float, high: float) -> float:
    """Return the lowest bandwidth without overrun, given that `low` has some and `high` has none.

    This is regula falsi with bisection as a safeguard. The overrun is piecewise linear in
    1 / bandwidth. Once both ends lie on one piece, their chord gives the exact root, and probes
    just above and below it close the interval.
    """
    at_low = overrun(low)
    at_high = min(overrun(high), 0.0)
    while high > low * (1 + 3 * BANDWIDTH_TOLERANCE):
        chord_root = (at_low - at_high) / (at_low / high - at_high / low)
        probes = (
            chord_root * (1 + BANDWIDTH_TOLERANCE),
            chord_root * (1 - BANDWIDTH_TOLERANCE),
            math.sqrt(low * high),
        )
        for probe in probes:
            if low < probe < high:
                at_probe = overrun(probe)
                if at_probe > 0:
                    low, at_low = probe, at_probe
                else:
                    high, at_high = probe, at_probe
    return high


def utilisation(instance: WanTraining, variant: Variant, bandwidth: float) -> float:
    """Simulate a variant at a bandwidth in B/s, and return the share of time spent computing."""
    model, link = instance.model, instance.link
    period = variant.inner_steps
    delay = variant.overlap_steps or 0
    ring_bytes = variant.bits / 8 * model.parameters * 2 * (1 - 1 / link.participants)

    # CO2 has a closed form: each period overlaps with the all-reduce of the one before.
    if variant.schedule == "co2":
        return min(1.0, period * model.step_time / (ring_bytes / bandwidth + link.latency))

    if instance.rules == "web_simulator":
        steps = max(WEB_STEPS, PERIODS * period)
        forward = model.step_time / 3
    else:
        steps = DP_STEPS if variant.schedule == "dp" else PERIODS * period
        forward = _operation_seconds(instance) * model.layers

    # Only the steps that send all-reduces or wait for their results need to be visited.
    queues = _queues_by_step(instance, variant, ring_bytes / bandwidth)
    sending_steps = {start + offset for start in range(0, steps, period) for offset in queues}
    waiting_steps = {step + 1 + delay for step in sending_steps}
    active_steps = sorted(step for step in sending_steps | waiting_steps if step <= steps)

    clock = 0.0  # the end of `previous_step`
    previous_step = 0
    link_free_at = 0.0
    earliest_forward_end: dict[int, float] = {}  # by waiting step
    for step in active_steps:
        forward_end = clock + (step - 1 - previous_step) * model.step_time + forward
        forward_end = max(forward_end, earliest_forward_end.pop(step, 0.0))

        if step in sending_steps:
            link_bound, release_bound = queues[(step - 1) % period + 1]
            earliest_forward_end[step + 1 + delay] = max(
                link_free_at + link_bound.used, forward_end + release_bound.used
            )
            link_free_at = max(link_free_at + link_bound.sent, forward_end + release_bound.sent)

        clock = forward_end + model.step_time - forward
        previous_step = step

    clock += (steps - previous_step) * model.step_time
    return min(1.0, steps * model.step_time / max(clock, link_free_at))


def _operation_seconds(instance: WanTraining) -> float:
    """Return the seconds of each of the 3 L - 1 operations of a step under the rules `table`."""
    return instance.model.step_time / (3 * instance.model.layers - 1)


def _fragments_by_step(instance: WanTraining, variant: Variant) -> dict[int, list[range]]:
    """Return the fragments' layers, by the step of the period (from 1) that sends them.

    Of P fragments, fragment p has the layers p, p + P, p + 2 P, and so on.
    """
    layers = instance.model.layers
    period = variant.inner_steps
    count = 1 if variant.fragment_layers is None else math.ceil(layers / variant.fragment_layers)

    fragments: dict[int, list[range]] = {}
    for index in range(count):
        if variant.fragment_interval is None:
            offset = index * period // count
        else:
            offset = index * variant.fragment_interval % period
        step = period if offset == 0 else offset
        fragments.setdefault(step, []).append(range(index, layers, count))
    return fragments


AllReduce = tuple[float, float, float]
"""Three durations in seconds:

- `release`: from the end of the step's forward pass until the all-reduce can start;
- `duration`: its time on the link;
- `remaining_forward`: what is left of a forward pass at the moment when it needs the result.
"""


class Completion(NamedTuple):
    """When the all-reduces of a step are complete, in seconds after some starting point."""

    sent: float
    """The end of the last all-reduce."""
    used: float
    """The earliest end of the forward pass that uses the results."""


class Queue(NamedTuple):
    """The all-reduces of one step on a first-in-first-out link; the later of two cases applies."""

    link_bound: Completion
    """They run back to back as soon as the link is free. Times count from that moment."""
    release_bound: Completion
    """The link is free, and waits for their release. Times count from the end of the forward
    pass."""


def _queue(all_reduces: Iterable[AllReduce]) -> Queue:
    link_sent = link_used = release_sent = release_used = 0.0
    for release, duration, remaining_forward in all_reduces:
        link_sent += duration
        link_used = max(link_used, link_sent + remaining_forward)

        release_sent = max(release_sent, release) + duration
        release_used = max(release_used, release_sent + remaining_forward)
    return Queue(Completion(link_sent, link_used), Completion(release_sent, release_used))


def _queues_by_step(instance: WanTraining, variant: Variant, transfer: float) -> dict[int, Queue]:
    """Return the queues by step of the period; sending the model takes `transfer` seconds."""
    queues = {}
    queue_by_size: dict[tuple[int, int], Queue] = {}
    for step, fragments in _fragments_by_step(instance, variant).items():
        if instance.rules == "table":
            queues[step] = _queue(_layer_all_reduces(instance, fragments, transfer))
            continue

        # Buckets depend only on the numbers of fragments and layers, so most steps share a queue.
        size = len(fragments), sum(map(len, fragments))
        if size not in queue_by_size:
            queue_by_size[size] = _queue(_bucket_all_reduces(instance, *size, transfer))
        queues[step] = queue_by_size[size]
    return queues


def _layer_all_reduces(
    instance: WanTraining, fragments: list[range], transfer: float
) -> Iterator[AllReduce]:
    """Yield one all-reduce per layer, from the last layer down as in the backward pass."""
    operation = _operation_seconds(instance)
    layers = instance.model.layers
    duration = transfer / layers + instance.link.latency
    for layer in sorted(chain.from_iterable(fragments), reverse=True):
        # Each layer computes an activation and a weight gradient; layer 0 needs only the latter.
        layers_from_top = layers - layer
        backward_operations = 2 * layers_from_top
        if layer == 0:
            backward_operations -= 1
        yield backward_operations * operation, duration, layers_from_top * operation


def _bucket_all_reduces(
    instance: WanTraining, fragment_count: int, layer_count: int, transfer: float
) -> Iterator[AllReduce]:
    """Yield equal buckets, released evenly during the backward pass and all needed at once."""
    step_time = instance.model.step_time
    bucket_transfer = layer_count / instance.model.layers * transfer / BUCKETS
    duration = bucket_transfer + fragment_count * instance.link.latency
    for bucket in range(1, BUCKETS + 1):
        yield bucket / BUCKETS * step_time * 2 / 3, duration, step_time / 3
