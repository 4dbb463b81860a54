"""Limits on the layers of each stage, from critical paths of a 1F1B pipeline that takes T seconds.

`check_interval` tests whether the stages can hold the model within these limits, and each later
function derives one of them. The symbols are:

    p, m, v   the stages, the micro-batches, and the chunks (virtual stages) per stage
    load      a stage's time per micro-batch: the *work* (forward and backward time) of its layers,
              plus a `fixed_load` for overheads, transfers, the embedding or the output layer
    R, q      the *round trip*, which is the sum of all loads, and the *period*, the largest load
    P         the sum of the loads upstream of a stage
    E         the length of a critical path through the passes, which thus cannot end earlier
    z         a stage's *closing* time after its passes: gradient synchronisation and optimizer
"""

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray, IntArray
from planner.models.heterogeneous_training.proofs.layouts.period.coverage import (
    covers_model,
    round_trip_bound,
    usable_limits,
)
from planner.models.heterogeneous_training.proofs.layouts.relaxation import (
    INNER,
    LayerWeighting,
    Relaxation,
)

_TINY = 1e-30
"""Keeps divisors positive."""


def check_interval(
    relaxation: Relaxation,
    seconds: FloatArray,
    low: FloatArray,
    high: FloatArray,
    round_trip: FloatArray,
) -> tuple[BoolArray, FloatArray]:
    """Return whether the stages may hold the model within `seconds`, if `low` <= E <= `high`.

    `seconds` is T, and `round_trip` is a lower bound on R. The second result is a bound on R that
    is at least as good, but is valid for this interval only. These arrays have an entry for each
    *configuration*, which is a choice of parallelism degrees.

    `relaxation` has p, m and v as `stages`, `batches` and `chunks`, and the best-case costs of a
    stage. Its arrays broadcast to [type of slot, cluster, variant, position, configuration]:

    - A *slot* is a set of GPUs for one stage. Its type says whether it borders or spans clusters.
    - A *variant* is a stage's tensor-parallel degree and recomputation.
    - A *position* is a run of consecutive stages that are treated alike. Between `min_downstream`
      and `max_downstream` stages follow each of them.
    """
    is_plain = relaxation.chunks == 1  # 1F1B without interleaving.
    max_path = _max_path_through_stage(relaxation, seconds, high)
    max_period = _max_period(relaxation, high, round_trip, max_path)
    min_wait = _min_upstream_wait(relaxation, round_trip, max_period)

    # A budget is the time that a stage may spend on its layers.
    max_load = np.minimum(max_period, (max_path - min_wait) / relaxation.batches)
    work_budget = np.minimum(
        max_load - relaxation.fixed_load, _work_budget_after_trip(relaxation, seconds, round_trip)
    )
    closing_budget = _closing_budget(relaxation, seconds, low, max_period)
    total_budget = _total_budget(relaxation, seconds, min_wait)

    def max_weight(weighting: LayerWeighting) -> FloatArray:
        """Return the weight of layers that a stage can hold within all budgets and its memory.

        Where layers differ, counting them is too coarse. A weighting therefore gives each kind of
        layer a weight, and states the costs per unit of weight. The first weighting just counts.
        """
        limit = np.minimum(work_budget / weighting.work, closing_budget / weighting.closing)
        counts_layers = weighting is relaxation.weightings[0]
        if counts_layers and not is_plain.all():
            by_loss = _layer_limit_by_loss(relaxation, weighting.work, high - min_wait)
            limit = np.minimum(limit, by_loss)
        limit = np.minimum(limit, total_budget / weighting.total_time)
        return np.asarray(np.minimum(limit, weighting.memory_capacity))

    # Whether each cluster's link to other clusters can carry all transfers in time.
    can_leave = relaxation.crossing_time <= seconds

    # Under every weighting, the limits of the p stages must add up to the weight of the model.
    limits = list(usable_limits(relaxation, map(max_weight, relaxation.weightings), can_leave))
    may_hold = covers_model(relaxation, limits)

    # The limits may force layers onto slower clusters, which lengthens the round trip. The last
    # weighting suits this bound best, since it weighs the layers by their time.
    cluster_count = len(relaxation.slots[INNER])  # Any type of slot has a row per cluster.
    if cluster_count > 1 and may_hold.any():
        new_round_trip = round_trip_bound(relaxation, relaxation.weightings[-1], limits[-1])
        round_trip = np.maximum(round_trip, np.where(may_hold, new_round_trip, 0))
    return may_hold, round_trip


def _max_path_through_stage(
    relaxation: Relaxation, seconds: FloatArray, max_end: FloatArray
) -> FloatArray:
    """Return an upper limit on P/v + m load, the path through all passes of one stage.

    1. The first micro-batch comes through the first chunk of each stage upstream.
    2. The stage runs all its passes, which takes m load.
    3. The last micro-batch returns through the chunks of step 1.

    Steps 1 and 3 together are the stage's *wait*, which is P/v if chunks are equal. The path takes
    at most T. With interleaving it is also one of the paths that define E, which is at most
    `max_end`.
    """
    return np.where(relaxation.chunks == 1, seconds, max_end)


def _max_period(
    relaxation: Relaxation, max_end: FloatArray, round_trip: FloatArray, max_path: FloatArray
) -> FloatArray:
    """Return an upper limit on the period q; a negative one rules out every stage.

    The m loads of any stage must fit into `max_path`. In plain 1F1B, E <= `max_end` limits q too:

    1. Micro-batch p + 1 starts when the first has made its round trip, at the time R.
    2. The last micro-batch starts m - p - 1 periods later.
    3. It makes a round trip too, so E = 2 R + (m - p - 1) q.

    For example, p = 4, m = 9, R >= 10 and E <= 32 give q <= 3. Few micro-batches or a longer
    warm-up change the two coefficients; in general, E >= `round_trips` R + `periods` q.
    """
    time_between_trips = max_end - relaxation.round_trips * round_trip
    plain_limit = time_between_trips / np.maximum(relaxation.periods, _TINY)
    limit_by_end = np.where(relaxation.chunks == 1, plain_limit, np.inf)
    return np.asarray(np.clip(limit_by_end, -1.0, max_path / relaxation.batches))


def _min_upstream_wait(
    relaxation: Relaxation, round_trip: FloatArray, max_period: FloatArray
) -> FloatArray:
    """Return a lower bound on a stage's wait: the time of the first chunks upstream of it."""
    # The stage and those after it each add at most one period to R. The rest of R is P.
    max_remaining_load = (relaxation.max_downstream + 1) * np.maximum(max_period, 0)
    equal_chunk_wait = np.maximum(round_trip - max_remaining_load, 0) / relaxation.chunks

    # The first chunks may have lighter layers than the others. They still take the share
    # `lead_share` of P/v, and fall short of P/v by at most `lead_deficit`.
    wait = np.maximum(
        relaxation.lead_share * equal_chunk_wait, equal_chunk_wait - relaxation.lead_deficit
    )

    # The model's first chunk may hold only the embedding. That saves the time `empty_chunk`, but no
    # more than a whole chunk takes, q / v.
    empty_chunk_saving = np.minimum(relaxation.empty_chunk, max_period / relaxation.chunks)
    return np.asarray(np.maximum(wait - empty_chunk_saving, 0))


def _work_budget_after_trip(
    relaxation: Relaxation, seconds: FloatArray, round_trip: FloatArray
) -> FloatArray:
    """Return a limit on the work of a stage's layers per micro-batch; infinite with interleaving.

    When the first micro-batch has made its round trip, the stage still has to run:

    1. `backward_only` micro-batches, whose forward passes ran in its warm-up. Each takes at least
       the `backward_share` of the work w, plus the `transfers` for which the stage waits.
    2. `both_passes` micro-batches. Each takes the whole work, plus the fixed load.

    The limit is the solution for w of

        backward_only (backward_share w + transfers) + both_passes (w + fixed_load) <= T - R.
    """
    # The warm-up has one further micro-batch for each stage downstream, plus the extra ones.
    warmup = relaxation.max_downstream + relaxation.extra_warmup
    backward_only = np.minimum(warmup, relaxation.batches - 1)
    both_passes = relaxation.batches - 1 - backward_only

    after_trip = np.where(relaxation.chunks == 1, seconds - round_trip, np.inf)
    time_for_work = (
        after_trip - both_passes * relaxation.fixed_load - backward_only * relaxation.transfers
    )
    multiples_of_work = both_passes + backward_only * relaxation.backward_share
    return np.asarray(time_for_work / np.maximum(multiples_of_work, _TINY))


def _closing_budget(
    relaxation: Relaxation, seconds: FloatArray, min_end: FloatArray, max_period: FloatArray
) -> FloatArray:
    """Return the time that a stage has for closing its layers, given that E >= `min_end`.

    The first stage runs the last backward pass, so it has at most T - E. Any other stage ends its
    passes earlier, and has that head start in addition. `fixed_closing` is the part of z that a
    stage needs even without layers.
    """
    upstream_stages = relaxation.stages - 1 - relaxation.min_downstream
    is_first = upstream_stages == 0
    head_start = np.where(is_first, 0.0, _max_head_start(relaxation, upstream_stages, max_period))

    # The first stage must also wait until all micro-batches have crossed the slowest boundary,
    # which takes at least `sending_time`.
    passes_end = np.where(is_first, np.maximum(min_end, relaxation.sending_time), min_end)
    return np.asarray((seconds - passes_end + head_start) - relaxation.fixed_closing)


def _max_head_start(
    relaxation: Relaxation, upstream_stages: IntArray, max_period: FloatArray
) -> FloatArray:
    """Return how long before E a later stage may end its passes; unlimited with interleaving.

    After that stage, the last micro-batch has one backward pass left on each stage upstream. A
    forward pass takes at least `forward_share` of a load, so each of these takes at most the rest.
    """
    backward_passes = (1 - relaxation.forward_share) * upstream_stages * max_period
    # `forward_share` does not hold for the embedding, so all its work counts as backward.
    head_start = backward_passes + relaxation.embedding_work
    return np.where(relaxation.chunks == 1, head_start, np.inf)


def _total_budget(relaxation: Relaxation, seconds: FloatArray, min_wait: FloatArray) -> FloatArray:
    """Return the time that a stage has for all passes of its layers and their closing together.

    The stage starts after the forward share of its wait, so T >= start + m load + z.
    """
    # `forward_share` does not hold for the embedding, so its work is left out.
    start = relaxation.forward_share * np.maximum(min_wait - relaxation.embedding_work, 0)
    fixed_loads = relaxation.batches * relaxation.fixed_load
    return np.asarray((seconds - start) - fixed_loads - relaxation.fixed_closing)


def _layer_limit_by_loss(
    relaxation: Relaxation, layer_work: FloatArray, time_after_wait: FloatArray
) -> FloatArray:
    """Return the most layers n of an interleaved stage that lies k places before the last stage.

    The last stage computes the loss for p micro-batches in a row, m / p times. The layers of this
    stage whose passes overlap with no loss are *exposed*, and lengthen the path through the losses:

        E >= wait + m (output_work + layer_work x).

    Here `output_work` is the work of the output layer and the loss, `layer_work` that of the
    fastest layer, and x the number of exposed layers. `time_after_wait` is at least E - wait.

    1. The stage's last chunk overlaps with the loss of every micro-batch.
    2. In each run of losses but one, 2 k other chunks overlap too. That makes 2 k (m / p - 1) in
       all, or `hidden_chunks` per micro-batch.
    3. The rest of its v chunks is exposed, which is the share `exposed_share` of its layers.
    4. Chunks are not quite equal, so up to `spare_layers` fewer may be exposed.
    5. The inequality limits x, and x >= `exposed_share` n - `spare_layers` then limits n.

    For example, p = 4, m = 8, v = 4 and k = 2 give half a hidden chunk, and an exposed share of
    1 - 1.5 / 4.
    """
    stages = relaxation.stages
    batches = relaxation.batches
    chunks = relaxation.chunks

    # Steps 1 to 3.
    hidden_chunks = 2 * relaxation.max_downstream * (batches - stages) / (batches * stages)
    exposed_share = 1 - (1 + hidden_chunks) / chunks

    # Step 4. A hidden chunk may have one layer more than n / v, and the model's first chunk none.
    is_first = relaxation.max_downstream == stages - 1
    spare_layers = hidden_chunks + np.where(is_first, 1 / chunks, 0)

    # Step 5.
    max_exposed_layers = (time_after_wait / batches - relaxation.output_work) / layer_work
    max_layers = (max_exposed_layers + spare_layers) / np.maximum(exposed_share, _TINY)

    is_before_last = relaxation.min_downstream > 0
    return np.where((exposed_share > 0) & is_before_last, max_layers, np.inf)
