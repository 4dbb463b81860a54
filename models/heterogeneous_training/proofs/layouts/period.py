"""The period bound: a vectorised proof that no 1F1B pipeline of a configuration takes T seconds.

Critical paths of the schedule limit the layers that each stage can hold. If no assignment of stages
to GPUs then holds the model (see `relaxation`), T is a lower bound for every placement. A
configuration for which this proof fails is *open*.

There are p stages, m micro-batches and v chunks (virtual stages) per stage. The *work* of a layer
is its forward and backward time for one micro-batch. The *load* of a stage is its whole time per
micro-batch: the work of its layers plus a *fixed* load. That consists of overheads, the embedding
or the output layer, and the stage's two transfers if it must wait for them. After its last pass, a
stage *closes*: it synchronises its gradients and runs the optimizer, which takes the time z.

The limits follow from four critical paths, to which the code refers as inequalities 1 to 4.

1. Let P be the sum of the loads upstream of a stage. The first micro-batch must come through the
   first chunks of those stages, and the last one must return through them, which takes P/v in all.
   In between, the stage runs all its passes, so T >= P/v + m load. The path may instead end with
   the stage's own closing: T >= (forward share of P/v) + m load + z.

2. In plain 1F1B, let the *round trip* R be the sum of all loads, and the *period* q the largest.
   Micro-batch p + 1 starts when the first has made its round trip. The last one starts m - p - 1
   periods later, and makes a round trip too. So the passes cannot end before the time
   E = 2 R + (m - p - 1) q. On its way back, the last micro-batch leaves a stage earlier than that
   by the backward share of P, and the stage then closes: T >= E - (backward share of P) + z.

3. With interleaving, E is again a lower bound on the end of the passes. It is at least
   P/v + m load for every stage. Another path runs through the losses, which the last stage computes
   for p micro-batches in a row. Meanwhile a stage k places upstream can run only its own last chunk
   of each, and 2 k other chunks. Its remaining layers overlap with no loss, and are called
   *exposed*: E >= P/v + m (work of the loss + work of the exposed layers).

4. The first stage ends its passes only when all micro-batches have crossed the slowest boundary
   (see `crossings`), and closes after that. Its z includes the exchange of a tied embedding.

E depends on the plan, and so is unknown. If it is small, the loads must be small. If it is large,
little time is left for z. So `is_open` divides the range of E into intervals, and refutes each
separately.

Arguments have one entry per configuration. The limits of a stage also depend on its GPUs and on its
position in the pipeline, as `[type of slot, cluster, variant, position, configuration]` (see
`relaxation`). Where layers differ, counting them is too coarse. Each kind of layer then gets a
weight, and the limits are on the total weight of a stage's layers. Several such *weightings* are
tested, of which the first gives every layer the weight 1.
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

# These three are tuning values. They affect the strength and speed of the bound, not its validity.
_MIN_WIDTH = 0.002
"""A configuration stays open if an interval of E that is this share of T cannot be refuted."""
_MAX_INTERVALS = 60
"""It also stays open after this many intervals."""
_ZOOM = 4
"""The factor by which an interval is narrowed or widened."""

_TINY = 1e-30
"""Keeps divisors positive."""


def is_open(
    relaxation: Relaxation, seconds: FloatArray, tick: Callable[[], None], precision: float = 0.0
) -> BoolArray:
    """Return for each configuration whether a plan within its time T cannot be ruled out.

    Intervals of E are swept from T down to 0. A refuted interval is followed by a wider one below
    it. An interval that is not refuted is retried with a better bound on R if the test has found
    one, and is otherwise narrowed.

    Parameters
    ----------
    relaxation
        The best-case costs of the configurations.
    seconds
        The time T of each configuration.
    tick
        Called before each interval; it may raise to stop the computation.
    precision
        The relative precision that the caller needs. A coarse one gives up sooner, and so leaves
        more configurations open.
    """
    min_width = max(_MIN_WIDTH, precision / 2)
    may_have_plan = np.ones(len(seconds), bool)

    # The state of the undecided configurations. All values of E above `high` are refuted. The
    # bound `round_trip` on R holds only for E from `valid_from` upwards.
    undecided = np.arange(len(seconds))
    high = seconds
    width = seconds
    round_trip = relaxation.min_round_trip
    valid_from = np.zeros(len(seconds))

    for _ in range(_MAX_INTERVALS):
        tick()
        low = np.maximum(high - width, valid_from)
        may_hold, new_round_trip = _test_interval(relaxation, seconds, low, high, round_trip)
        is_refuted = ~may_hold
        is_retried = may_hold & (new_round_trip > round_trip * (1 + min_width))

        is_ruled_out = is_refuted & (low == 0)
        stays_open = may_hold & ~is_retried & (high - low <= min_width * seconds)
        may_have_plan[undecided[is_ruled_out]] = False
        continues = ~is_ruled_out & ~stays_open
        if not continues.any():
            break

        # Drop a tightened bound on R when the sweep leaves its range, and adopt a better one.
        leaves_range = is_refuted & (low <= valid_from)
        round_trip = np.where(leaves_range, relaxation.min_round_trip, round_trip)
        valid_from = np.where(leaves_range, 0.0, valid_from)
        round_trip = np.where(is_retried, new_round_trip, round_trip)
        valid_from = np.where(is_retried, low, valid_from)

        # Choose the next interval.
        zoomed_width = np.where(is_refuted, _ZOOM * width, (high - low) / _ZOOM)
        width = np.where(is_retried, width, zoomed_width)
        high = np.where(is_refuted, low, high)

        if not continues.all():
            relaxation = relaxation.take(continues)
            undecided = undecided[continues]
            seconds = seconds[continues]
            high = high[continues]
            width = width[continues]
            round_trip = round_trip[continues]
            valid_from = valid_from[continues]

    return may_have_plan


def fits_memory(relaxation: Relaxation) -> BoolArray:
    """Return for each configuration whether memory alone lets its stages hold the model."""
    limits = (weighting.memory_capacity for weighting in relaxation.weightings)
    return covers_model(relaxation, list(usable_limits(relaxation, limits, can_leave=np.True_)))


def _test_interval(
    relaxation: Relaxation,
    seconds: FloatArray,
    low: FloatArray,
    high: FloatArray,
    round_trip: FloatArray,
) -> tuple[BoolArray, FloatArray]:
    """Return whether the stages may hold the model within `seconds`, if `low` <= E <= `high`.

    `round_trip` is a lower bound on R. The second result is a bound on R that is at least as good,
    but is valid for this interval only.
    """
    batches = relaxation.batches
    is_plain = relaxation.chunks == 1

    # The limit on P/v + m load: T by inequality 1, or with interleaving E by inequality 3.
    passes_end = np.where(is_plain, seconds, high)

    # Inequality 2 has the general form E = `round_trips` R + `periods` q, which also covers few
    # micro-batches and longer warm-ups. Solved for q with E <= `high`, it limits the period. A
    # negative limit rules out every stage.
    time_between_trips = high - relaxation.round_trips * round_trip
    max_plain_period = time_between_trips / np.maximum(relaxation.periods, _TINY)
    period = np.clip(np.where(is_plain, max_plain_period, np.inf), -1.0, passes_end / batches)

    # A budget is the time that a stage may spend on its layers. The first is for their work. The
    # load is at most the period, and m loads must fit in after the wait `lead`, which bounds P/v.
    lead = _upstream_wait(relaxation, round_trip, period)
    work_budget = np.minimum(period, (passes_end - lead) / batches) - relaxation.fixed_load
    work_budget = np.minimum(work_budget, _work_budget_after_trip(relaxation, seconds, round_trip))

    # The second is for all passes and the closing together: T >= start + m load + z. The start is
    # the forward share of the wait. That share does not hold for the embedding, whose work is
    # therefore left out.
    start = relaxation.forward_share * np.maximum(lead - relaxation.embedding_work, 0)
    total_budget = (seconds - start) - batches * relaxation.fixed_load - relaxation.fixed_closing

    # The third is for the closing alone.
    closing_budget = _closing_budget(relaxation, seconds, low, period)

    def max_weight(weighting: LayerWeighting) -> FloatArray:
        """Return the weight of layers that a stage can hold within all budgets and its memory."""
        limit = np.minimum(work_budget / weighting.work, closing_budget / weighting.closing)
        counts_layers = weighting is relaxation.weightings[0]
        if counts_layers and not is_plain.all():
            limit = np.minimum(limit, _layer_limit_by_loss(relaxation, weighting.work, high - lead))
        limit = np.minimum(limit, total_budget / weighting.total_time)
        return np.asarray(np.minimum(limit, weighting.memory_capacity))

    # Whether each cluster's link to other clusters can carry all transfers in time.
    can_leave = relaxation.crossing_time <= seconds
    limits = list(usable_limits(relaxation, map(max_weight, relaxation.weightings), can_leave))
    may_hold = covers_model(relaxation, limits)

    # The limits may force layers onto slower clusters, which lengthens the round trip. The last
    # weighting suits this bound best, since it weighs the layers by their time.
    cluster_count = len(relaxation.slots[INNER])
    if cluster_count > 1 and may_hold.any():
        new_round_trip = round_trip_bound(relaxation, relaxation.weightings[-1], limits[-1])
        round_trip = np.maximum(round_trip, np.where(may_hold, new_round_trip, 0))
    return may_hold, round_trip


def _upstream_wait(
    relaxation: Relaxation, round_trip: FloatArray, period: FloatArray
) -> FloatArray:
    """Return a lower bound on the time of the first chunks of all stages upstream of a stage."""
    # The stage and those after it each add at most one period to R. The rest of R is P.
    max_remaining_load = (relaxation.max_downstream + 1) * np.maximum(period, 0)
    with_equal_chunks = np.maximum(round_trip - max_remaining_load, 0) / relaxation.chunks

    # The first chunks may have lighter layers than the others. They still take the share
    # `lead_share` of P/v, and fall short of P/v by at most `lead_deficit`.
    wait = np.maximum(
        relaxation.lead_share * with_equal_chunks, with_equal_chunks - relaxation.lead_deficit
    )

    # The model's first chunk may hold only the embedding, which saves at most one layer or chunk.
    empty_chunk_saving = np.minimum(relaxation.empty_chunk, period / relaxation.chunks)
    return np.asarray(np.maximum(wait - empty_chunk_saving, 0))


def _work_budget_after_trip(
    relaxation: Relaxation, seconds: FloatArray, round_trip: FloatArray
) -> FloatArray:
    """Return a limit on the work of a stage's layers per micro-batch; infinite with interleaving.

    When the first micro-batch has made its round trip, the stage still has the backward passes of
    its warm-up to run, and both passes of all other micro-batches.
    """
    # The warm-up has one further micro-batch for each stage downstream, plus the extra ones.
    backward_only = relaxation.max_downstream + relaxation.extra_warmup
    backward_only = np.minimum(backward_only, relaxation.batches - 1)
    both_passes = relaxation.batches - 1 - backward_only

    # Solve T >= R + both_passes x load + backward_only x (backward share x work + transfers) for
    # the work, where load = work + fixed load.
    after_trip = np.where(relaxation.chunks == 1, seconds - round_trip, np.inf)
    time_left = after_trip - both_passes * relaxation.fixed_load
    time_left = time_left - backward_only * relaxation.transfers
    micro_batches_left = both_passes + backward_only * relaxation.backward_share
    return np.asarray(time_left / np.maximum(micro_batches_left, _TINY))


def _closing_budget(
    relaxation: Relaxation, seconds: FloatArray, low: FloatArray, period: FloatArray
) -> FloatArray:
    """Return a limit on the closing time of a stage's layers, given that E is at least `low`."""
    upstream_stages = relaxation.stages - 1 - relaxation.min_downstream
    is_first = upstream_stages == 0

    # A stage ends its passes before E, by at most the backward passes upstream of it (inequality
    # 2). Each stage there has a load of at most one period. `forward_share` does not hold for the
    # embedding, so all its work is added. With interleaving, only the first stage is limited.
    backward_upstream = (1 - relaxation.forward_share) * upstream_stages * period
    head_start = backward_upstream + relaxation.embedding_work
    head_start = np.where(relaxation.chunks == 1, head_start, np.inf)
    head_start = np.where(is_first, 0.0, head_start)

    # The first stage also waits for the slowest boundary (inequality 4).
    passes_end = np.where(is_first, np.maximum(low, relaxation.sending_time), low)
    return np.asarray((seconds - passes_end + head_start) - relaxation.fixed_closing)


def _layer_limit_by_loss(
    relaxation: Relaxation, layer_work: FloatArray, seconds: FloatArray
) -> FloatArray:
    """Return the most layers of an interleaved stage by inequality 3.

    `layer_work` is the work of the fastest layer. `seconds` is the time for all losses, and for
    the *exposed* layers of the stage, whose passes do not overlap with a loss.
    """
    stages = relaxation.stages
    batches = relaxation.batches
    chunks = relaxation.chunks

    # The losses come in m / p groups, and 2 k other chunks overlap with each group but one. That
    # makes 2 k (m / p - 1) chunks in all, or `hidden_chunks` per micro-batch. The stage's last
    # chunk overlaps too, and the rest of its v chunks is exposed.
    hidden_chunks = 2 * relaxation.max_downstream * (batches - stages) / (batches * stages)
    exposed_share = 1 - (1 + hidden_chunks) / chunks

    # Of n layers, at least `exposed_share` n - `spare_layers` are exposed, since chunks are not
    # quite equal. Each hidden chunk may have up to one layer more than n / v, and the first stage's
    # first chunk may be empty. The time limits the exposed layers, and hence n.
    is_first = relaxation.max_downstream == stages - 1
    spare_layers = hidden_chunks + np.where(is_first, 1 / chunks, 0)
    max_exposed_layers = (seconds / batches - relaxation.output_work) / layer_work
    with_spare_layers = max_exposed_layers + spare_layers

    applies = (exposed_share > 0) & (relaxation.min_downstream > 0)
    return np.where(applies, with_spare_layers / np.maximum(exposed_share, _TINY), np.inf)
