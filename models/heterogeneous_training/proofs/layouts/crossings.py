"""Lower bounds on the transfers of a pipeline that is too long for one NVLink domain.

The costs of a slot let every stage send over NVLink if two stages fit into a domain. By the
pigeonhole principle, some boundaries must use NICs or uplinks anyway, wherever the stages lie.
"""

from dataclasses import replace
from itertools import combinations
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray, IntArray
from planner.models.heterogeneous_training.input.machines import Cluster
from planner.models.heterogeneous_training.proofs.layouts.best_case import (
    BestCaseModel,
    BoundaryTimes,
)
from planner.models.heterogeneous_training.proofs.layouts.relaxation import Relaxation
from planner.models.heterogeneous_training.search_space.families import Configurations


class Crossings(NamedTuple):
    """What each configuration sends over NICs at least."""

    excess: FloatArray
    """Seconds by which these transfers lengthen the way from the first stage to the last."""
    busy: FloatArray
    """Seconds for which a transfer occupies the slowest boundary, if sends do not block."""
    wait: FloatArray
    """Seconds per micro-batch for which some stage waits, if sends block."""
    exchange: FloatArray
    """Seconds of the all-reduce of a tied embedding."""

    def added_to(
        self, relaxation: Relaxation, blocks_sends: BoolArray, layer_time: FloatArray
    ) -> Relaxation:
        """Return a tighter relaxation; `layer_time` is the work of the fastest layer."""
        round_trip = relaxation.min_round_trip + np.where(blocks_sends, 2 * self.excess, 0)
        period = self.wait + layer_time
        # Inequality 2 of `period`, and all micro-batches on the stage that waits.
        blocked_time = relaxation.round_trips * round_trip + relaxation.periods * period
        blocked_time = np.maximum(blocked_time, relaxation.batches * period)
        overlapped_time = relaxation.batches * relaxation.chunks * self.busy
        fixed_closing = relaxation.fixed_closing.copy()
        fixed_closing[:, :, :, 0] += self.exchange  # The position of the first stage.
        return replace(
            relaxation,
            min_round_trip=round_trip,
            sending_time=np.where(blocks_sends, blocked_time, overlapped_time),
            fixed_closing=fixed_closing,
        )


def least_crossings(
    best_case: BestCaseModel,
    times: BoundaryTimes,
    configs: Configurations,
    stage_gpus: IntArray,
    sent: FloatArray,
) -> Crossings:
    """Return the crossings of pipelines, given the GPUs of a stage and the bytes that all send."""
    view, stages, chunks = best_case.view, configs.stages, configs.interleave
    clusters = [view.clusters[index] for index in best_case.clusters]
    widths = [cluster.gpus_per_domain for cluster in clusters]
    # Mixed stages avoid the NICs if they stay in one domain of each cluster.
    width = sum(widths) if best_case.may_mix else max(widths)
    stages_per_domain = np.maximum(width // stage_gpus, 1)
    boundaries = (stages - 1) // stages_per_domain
    nearest = times.sharing if best_case.may_mix else times.inner
    excess = boundaries * (times.nic.min(axis=0) - nearest.min(axis=0))
    busy = np.where(boundaries > 0, times.nic_busy.min(axis=0), 0)
    wait = np.where(boundaries > 0, times.nic.min(axis=0), 0)
    if len(clusters) == 1 and width == clusters[0].gpus_per_node:
        # Beyond the nodes of the two ends, some run of stages sends both ways through one node.
        has_middle_node = stages > 2 * np.ceil(width / stage_gpus)
        wait += np.where(has_middle_node, busy, 0)
        # An interleaved pipeline is a ring, whose last boundary is idle in one of the turns.
        busy *= np.where(_ring_shares_nics(clusters[0], stage_gpus, stages), 2 - 1 / chunks, 1)
    if len(clusters) == 1:
        for switch_gpus, total_rate in view.network.uplink_cuts(best_case.clusters[0]):
            # A replica's stages are a stage apart at least, so it visits this many switches.
            switches = np.ceil(stages / np.ceil(switch_gpus / stage_gpus))
            hops = np.where(switches > 1, switches - 1 / chunks, 0)
            # Each hop loads two switches, and the busiest has at least the mean load.
            mean_load = 2 * hops * sent / total_rate
            busy, wait = np.maximum(busy, mean_load), np.maximum(wait, mean_load)
    # Ends without a common fabric get a warning instead of a time.
    is_connected = all(map(view.network.hop, combinations(best_case.clusters, 2)))
    has_distant_ends = (stages > 1) & (stages_per_domain == 1) & is_connected
    exchange = np.where(has_distant_ends, times.exchange.min(axis=0), 0)
    return Crossings(excess, busy, wait, exchange)


def _ring_shares_nics(cluster: Cluster, stage_gpus: IntArray, stages: IntArray) -> BoolArray:
    """Return whether, in every placement of a ring, some node carries two full boundaries."""
    width = cluster.gpus_per_node
    fills_a_node = stage_gpus >= 2 * width
    # There are too few borders between nodes for every stage to straddle one.
    has_whole_stage = (stage_gpus <= width) & (stages >= cluster.nodes)
    # A replica stays in that stage's node only if all stages reach into it, and two at most partly.
    gpus_to_stay = np.maximum((stages - 2) * stage_gpus + 2, stage_gpus + 1)
    return np.asarray(fills_a_node | (has_whole_stage & (gpus_to_stay > width)))
