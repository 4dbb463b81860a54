"""Lower bounds on the iteration time of many layer partitions, by critical paths through 1F1B.

A critical path is a chain of passes and transfers of which each waits for the one before, so no
iteration is shorter than it. The schedule is plain or interleaved 1F1B (Narayanan et al. 2021).
All times are in seconds.
"""

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.heterogeneous_training.search_space.pipeline import PlacedPipeline
from planner.models.heterogeneous_training.search_space.stage_costs import StageCosts


def path_bounds(pipeline: PlacedPipeline, costs: StageCosts) -> FloatArray:
    """Return critical-path bounds on the iteration time, as `[bottleneck stage, plan]`.

    Each stage is taken in turn as the bottleneck of a path:

    1. The first micro-batch travels to the stage.
    2. The stage runs the passes of all micro-batches, and may have to idle between them.
    3. The last micro-batch travels back to the first stage. The time is then `passes_end`.
    4. Some stage finishes closing.
    """
    # `transfers` has the time of each boundary, with a 0 at both ends of the pipeline. If sends
    # block, a stage waits for the transfers on both its sides, for `boundary_wait` per micro-batch.
    outbound = pipeline.transfers[1:, None]
    inbound_wait = pipeline.transfers[:-1, None] if pipeline.blocks_sends else 0.0

    # The passes are `[turn, stage, plan]`, so their sums are `[stage, plan]`.
    forward = costs.forward.sum(axis=0)
    backward = costs.backward.sum(axis=0)
    load = forward + backward + pipeline.boundary_wait[:, None]

    # Steps 1 and 3 pass through the first chunk and the outbound boundary of each earlier
    # stage. `inbound_wait` is subtracted because the load includes it already.
    there_and_back = costs.forward[0] + costs.backward[0] + 2 * outbound
    upstream = _sum_over_earlier_stages(there_and_back) - inbound_wait
    passes_end = upstream + pipeline.batches * load

    # The idle time of step 2 depends on the schedule.
    if pipeline.chunks == 1:  # One chunk per stage is plain 1F1B.
        downstream = there_and_back.sum(axis=0) - upstream - load
        passes_end, end_via_last_stage = _plain_ends(
            pipeline, passes_end, downstream, forward, backward
        )
    else:
        known_end = passes_end[:-1]
        end_by_loss = _end_by_loss(pipeline, costs, upstream)
        passes_end[:-1] = np.maximum(known_end, end_by_loss)
        end_via_last_stage = np.zeros((1, 1))  # A placeholder: only plain 1F1B has this bound.

    if not pipeline.blocks_sends:
        # A boundary carries one transfer at a time, so it may be the bottleneck itself.
        sending_time = (
            pipeline.batches * pipeline.chunks * pipeline.link_time[: pipeline.stages - 1, None]
        )
        end_so_far = passes_end[:-1]
        end_by_link = upstream[:-1] + sending_time
        passes_end[:-1] = np.maximum(end_so_far, end_by_link)

    # Step 4. A stage starts to close once the last micro-batch has left it, and so has a head
    # start on `passes_end`.
    head_start = _sum_over_earlier_stages(costs.backward[0] + outbound) - inbound_wait
    closing_left = costs.closing - head_start

    # A path can end at any stage that the last micro-batch passes on its way back: the
    # bottleneck and those before it, or all stages if it comes from the last one.
    ending_upstream = passes_end + np.maximum.accumulate(closing_left, axis=0)
    ending_anywhere = end_via_last_stage + closing_left.max(axis=0)
    return np.asarray(np.maximum(ending_upstream, ending_anywhere))


def _sum_over_earlier_stages(times: FloatArray) -> FloatArray:
    """Return the exclusive prefix sums of `[stage, plan]`: the times 1, 2, 3 give 0, 1, 3."""
    return np.asarray(times.cumsum(axis=0) - times)


def _plain_ends(
    pipeline: PlacedPipeline,
    end_without_idling: FloatArray,
    downstream: FloatArray,
    forward: FloatArray,
    backward: FloatArray,
) -> tuple[FloatArray, FloatArray]:
    """Return `passes_end` with the idle time of plain 1F1B, as `[bottleneck stage, plan]`.

    The first result is over all paths. The second is over those on which the last micro-batch
    visits the last stage. `downstream` is the time from a stage to the last one and back.
    """
    boundary_wait = pipeline.boundary_wait[:, None]
    warmup = pipeline.depths[:, None] - 1

    # With blocking sends, one exchange normally carries an activation and a gradient. Those of
    # the warm-up travel separately, and so wait once more.
    busy_end = end_without_idling + warmup * boundary_wait

    # While the first micro-batch is downstream, the stage has only `warmup` forward passes to
    # run, and then idles. While the last one is, it has as many backward passes.
    first_idle = np.maximum(downstream - warmup * (forward + boundary_wait), 0)
    last_idle = downstream - warmup * (backward + boundary_wait)

    # If all micro-batches are in flight at once, the idle times overlap, so only one counts.
    idles_twice = pipeline.batches > pipeline.depths[:, None]
    end_via_last_stage = busy_end + np.where(idles_twice, first_idle, 0) + last_idle
    return np.maximum(busy_end + first_idle, end_via_last_stage), end_via_last_stage


def _end_by_loss(pipeline: PlacedPipeline, costs: StageCosts, upstream: FloatArray) -> FloatArray:
    """Return a bound on `passes_end` with interleaving, for each stage but the last.

    1. The model's last chunk computes the loss of each micro-batch. With p stages, it does so
       for groups of p micro-batches in a row.
    2. During a group, a stage that has k later stages can run its own last chunk, but only
       2 k runs of its earlier chunks. That overlap occurs in every group but one.
    3. The other runs of its earlier chunks are exposed: they add to the time of the losses.
    """
    batches = pipeline.batches
    chunk_work = costs.forward + costs.backward  # [turn, stage, plan]
    loss_time = batches * chunk_work[-1, -1]  # The last chunk of the last stage.

    work = chunk_work[:, :-1]  # Without the last stage.
    later_stages = np.arange(pipeline.stages - 1, 0, -1)[:, None]
    groups = batches // pipeline.stages
    overlapping_runs = 2 * later_stages * (groups - 1)
    overlapped_time = overlapping_runs * work.max(axis=0)  # At most, each is the longest chunk.

    earlier_chunks_time = batches * work[:-1].sum(axis=0)
    exposed_time = earlier_chunks_time - overlapped_time
    return np.asarray(upstream[:-1] + loss_time + exposed_time)
