"""The period bound: a vectorised proof that no 1F1B pipeline of a configuration takes T seconds.

Critical paths of the schedule limit the layers that each stage can hold. If no assignment of stages
to GPUs then holds the model (see `relaxation`), T is a lower bound for every placement.

There are p stages, m micro-batches and v chunks per stage. The *load* of a stage is the forward and
backward time of one micro-batch, including its two transfers if sends block. Further:

- q is the period: the largest load.
- R is the round trip: the sum of all loads.
- P is the sum of the loads upstream of a stage.
- z is the closing time of a stage: gradient synchronisation and optimizer step.
- E is a lower bound on the end of the last backward pass.

1. A stage waits for the first chunks upstream, forward and backward: T >= P/v + m load. Its own
   passes start after the forward share of P/v, and are followed by z.
2. In plain 1F1B, the first and the last micro-batch make a round trip, and the slowest stage cycles
   in between: E = 2 R + (m - p - 1) q. The last micro-batch passes each stage on its way back, so T
   >= E - (backward share of P) + z.
3. With interleaving, E is the largest right-hand side of 1. The last stage computes the loss of p
   micro-batches in a row, while a stage k places upstream completes little more than its own last
   chunk and 2 k others. So E includes the loss of all micro-batches and the rest of that stage.
4. The first stage ends its passes only when all micro-batches have crossed the slowest boundary
   (see `crossings`). Its z includes the exchange of a tied embedding.

A small E limits the loads and a large E limits z, so `is_open` refutes E interval by interval.
"""

from collections.abc import Callable

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray
from planner.models.heterogeneous_training.proofs.layouts.relaxation import (
    INNER,
    LayerWeighting,
    Relaxation,
    covers_model,
    round_trip_bound,
    usable_limits,
)

_MIN_WIDTH = 0.002
"""A configuration stays open if an interval of E of this share of T is not refuted."""
_MAX_INTERVALS = 60
_ZOOM = 4
"""Factor by which an interval is narrowed or widened."""
_TINY = 1e-30


def is_open(
    relaxation: Relaxation, seconds: FloatArray, tick: Callable[[], None], precision: float = 0.0
) -> BoolArray:
    """Return for each configuration whether a plan within its `seconds` cannot be ruled out.

    Intervals of E are swept from T down to 0. A refuted interval is followed by a wider one below
    it. Any other is retried with a better bound on R if there is one, or else narrowed. A coarse
    relative `precision` gives up sooner, and so leaves more configurations open.
    """
    min_width = max(_MIN_WIDTH, precision / 2)
    may_have_plan = np.ones(len(seconds), bool)
    index = np.arange(len(seconds))
    high, width = seconds, seconds
    # A tightened bound on R holds only for E from `trip_valid_from` upwards.
    trip, trip_valid_from = relaxation.min_round_trip, np.zeros(len(seconds))
    for _ in range(_MAX_INTERVALS):
        tick()
        low = np.maximum(high - width, trip_valid_from)
        holds, longer_trip = _holds_model(relaxation, seconds, low, high, trip)
        tightens_trip = holds & (longer_trip > trip * (1 + min_width))
        is_refuted = ~holds & (low == 0)
        stays_open = holds & ~tightens_trip & (high - low <= min_width * seconds)
        may_have_plan[index[is_refuted]] = False
        if not (is_active := ~is_refuted & ~stays_open).any():
            break
        forgets_trip = ~holds & (low <= trip_valid_from)
        trip = np.where(forgets_trip, relaxation.min_round_trip, trip)
        trip = np.where(tightens_trip, longer_trip, trip)
        trip_valid_from = np.where(tightens_trip, low, np.where(forgets_trip, 0.0, trip_valid_from))
        width = np.where(tightens_trip, width, np.where(holds, (high - low) / _ZOOM, _ZOOM * width))
        high = np.where(holds, high, low)
        if not is_active.all():
            relaxation = relaxation.take(is_active)
            index, seconds, high = index[is_active], seconds[is_active], high[is_active]
            width = width[is_active]
            trip, trip_valid_from = trip[is_active], trip_valid_from[is_active]
    return may_have_plan


def fits_memory(relaxation: Relaxation) -> BoolArray:
    """Return for each configuration whether memory alone lets its stages hold the model."""
    limits = (weighting.memory_capacity for weighting in relaxation.weightings)
    return covers_model(relaxation, list(usable_limits(relaxation, limits, np.True_)))


def _holds_model(
    relaxation: Relaxation, seconds: FloatArray, low: FloatArray, high: FloatArray, trip: FloatArray
) -> tuple[BoolArray, FloatArray]:
    """Return whether the stages may hold the model with E in an interval, and a bound on R."""
    batches, is_plain = relaxation.batches, relaxation.chunks == 1
    passes_end = np.where(is_plain, seconds, high)
    # Inequality 2 limits the period.
    max_period = (high - relaxation.round_trips * trip) / np.maximum(relaxation.periods, _TINY)
    period = np.clip(np.where(is_plain, max_period, np.inf), -1.0, passes_end / batches)

    # Inequality 1: the time left for layers after waiting for the stages upstream.
    remaining_load = (relaxation.max_downstream + 1) * np.maximum(period, 0)
    upstream = np.maximum(trip - remaining_load, 0) / relaxation.chunks
    lead = np.maximum(relaxation.lead_share * upstream, upstream - relaxation.lead_deficit)
    lead = np.maximum(lead - np.minimum(relaxation.empty_chunk, period / relaxation.chunks), 0)
    work_budget = np.minimum(period, (passes_end - lead) / batches) - relaxation.fixed_load
    start = relaxation.forward_share * np.maximum(lead - relaxation.embedding, 0)
    total_budget = (seconds - start) - batches * relaxation.fixed_load - relaxation.fixed_closing

    # After the round trip a stage has whole cycles left, and the backward passes of its warm-up.
    warmup = np.minimum(relaxation.max_downstream + relaxation.extra_warmup, batches - 1)
    cycles = batches - 1 - warmup
    after_trip = np.where(is_plain, seconds - trip, np.inf)
    after_trip = after_trip - cycles * relaxation.fixed_load - warmup * relaxation.transfers
    passes_after_trip = np.maximum(cycles + warmup * relaxation.backward_share, _TINY)
    work_budget = np.minimum(work_budget, after_trip / passes_after_trip)

    # How much sooner than E a stage may end its passes.
    upstream_stages = relaxation.stages - 1 - relaxation.min_downstream
    drain = (1 - relaxation.forward_share) * upstream_stages * period + relaxation.embedding
    drain = np.where(upstream_stages == 0, 0.0, np.where(is_plain, drain, np.inf))
    # Inequality 4.
    end = np.where(upstream_stages == 0, np.maximum(low, relaxation.sending_time), low)
    closing_budget = (seconds - end + drain) - relaxation.fixed_closing

    def limit(weighting: LayerWeighting) -> FloatArray:
        layers = np.minimum(work_budget / weighting.work, closing_budget / weighting.closing)
        if weighting is relaxation.weightings[0] and not is_plain.all():
            by_loss = _layer_limit_by_loss(relaxation, weighting.work, high - lead)
            layers = np.minimum(layers, by_loss)
        layers = np.minimum(layers, total_budget / weighting.total_time)
        return np.asarray(np.minimum(layers, weighting.memory_capacity))

    can_leave = relaxation.crossing_time <= seconds
    limits = list(usable_limits(relaxation, map(limit, relaxation.weightings), can_leave))
    holds = covers_model(relaxation, limits)
    if len(relaxation.slots[INNER]) > 1 and holds.any():
        # The last weighting weighs the layers by their work.
        trip_bound = round_trip_bound(relaxation, relaxation.weightings[-1], limits[-1])
        trip = np.maximum(trip, np.where(holds, trip_bound, 0))
    return holds, trip


def _layer_limit_by_loss(
    relaxation: Relaxation, layer: FloatArray, seconds: FloatArray
) -> FloatArray:
    """Return the most layers of an interleaved stage by inequality 3; `layer` is the fastest."""
    stages, batches, chunks = relaxation.stages, relaxation.batches, relaxation.chunks
    hidden_chunks = 2 * relaxation.max_downstream * (batches - stages) / (batches * stages)
    exposed_share = 1 - (1 + hidden_chunks) / chunks
    # A chunk has less than one layer above the mean; that of an embedding may have none.
    is_first = relaxation.max_downstream == stages - 1
    spare_layers = hidden_chunks + np.where(is_first, 1 / chunks, 0)
    exposed_layers = (seconds / batches - relaxation.output) / layer + spare_layers
    applies = (exposed_share > 0) & (relaxation.min_downstream > 0)
    return np.where(applies, exposed_layers / np.maximum(exposed_share, _TINY), np.inf)
