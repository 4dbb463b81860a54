"""Lower bounds on the transfers of a pipeline that is too long for one NVLink domain.

The period bound (see `period`) treats each stage separately, and so lets every stage send over
NVLink if two stages fit into a domain. By the pigeonhole principle, some stage boundaries must use
NICs or switch uplinks anyway, wherever the stages lie. `least_crossings` bounds the time of these
*crossings*, and `Crossings.added_to` tightens the input of the period bound with it.

Sends *block* if both stages wait for each transfer; otherwise they overlap with compute. A stage's
*load* is its time per micro-batch, including such waits. The *round trip* is the sum of all loads,
and the *period* is the largest.

All arrays have one entry per configuration. With v chunks per stage, a micro-batch crosses each
boundary v times, and the boundary from the last stage back to the first v - 1 times.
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
    """Lower bounds in seconds on the transfers that each configuration makes over NICs."""

    excess: FloatArray
    """The time that they add to the way from the first stage to the last."""
    busy: FloatArray
    """The time for which one transfer occupies the slowest boundary, if sends do not block."""
    wait: FloatArray
    """The time per micro-batch for which some stage waits, if sends block."""
    exchange: FloatArray
    """The time of the all-reduce of a tied embedding between the first and the last stage."""

    def added_to(
        self, relaxation: Relaxation, blocks_sends: BoolArray, layer_time: FloatArray
    ) -> Relaxation:
        """Return the relaxation with these transfers included.

        `layer_time` is the forward and backward time of the fastest layer.
        """
        # Blocking sends lengthen the round trip, and slow down the stage that waits. That stage
        # also has at least one layer, which bounds the period. The passes take at least a sum of
        # round trips and periods (inequality 2 of `period`), and one period per micro-batch.
        round_trip = relaxation.min_round_trip + np.where(blocks_sends, 2 * self.excess, 0)
        period = self.wait + layer_time
        blocked_time = relaxation.round_trips * round_trip + relaxation.periods * period
        blocked_time = np.maximum(blocked_time, relaxation.batches * period)

        # Other sends overlap with compute, but the slowest boundary carries them one by one.
        overlapped_time = relaxation.batches * relaxation.chunks * self.busy

        fixed_closing = relaxation.fixed_closing.copy()
        fixed_closing[:, :, :, 0] += self.exchange  # Position 0 is the first stage.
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
    """Return the crossings that each configuration has under any placement.

    `times` has the minimum time of each type of boundary, as `[cluster, configuration]`. `sent` is
    the bytes that all replicas of a stage together send per micro-batch.
    """
    view = best_case.view
    stages = configs.stages
    chunks = configs.interleave
    clusters = [view.clusters[index] for index in best_case.clusters]

    # A stage that spans clusters avoids the NICs if it stays in one domain of each cluster.
    domain_sizes = [cluster.gpus_per_domain for cluster in clusters]
    domain_gpus = sum(domain_sizes) if best_case.may_mix else max(domain_sizes)
    stages_per_domain = np.maximum(domain_gpus // stage_gpus, 1)
    nic_boundaries = (stages - 1) // stages_per_domain

    # The relaxation has charged every boundary the fastest time of any type. Those over NICs add
    # the difference.
    nic_time = times.nic.min(axis=0)
    assumed_times = times.sharing if best_case.may_mix else times.inner
    excess = nic_boundaries * (nic_time - assumed_times.min(axis=0))
    busy = np.where(nic_boundaries > 0, times.nic_busy.min(axis=0), 0)
    wait = np.where(nic_boundaries > 0, nic_time, 0)

    domains_are_nodes = len(clusters) == 1 and domain_gpus == clusters[0].gpus_per_node
    if domains_are_nodes:
        # A node in the middle of the pipeline sends forward and backward through the same NICs.
        has_middle_node = stages > 2 * np.ceil(domain_gpus / stage_gpus)
        wait += np.where(has_middle_node, busy, 0)

        # An interleaved pipeline is a ring. If two of its boundaries share NICs, these carry at
        # least v + (v - 1) transfers per micro-batch instead of v.
        busy *= np.where(_ring_shares_nics(clusters[0], stage_gpus, stages), 2 - 1 / chunks, 1)

    if len(clusters) == 1:
        # Each tier of switches has some GPUs under each switch, and a total uplink rate.
        for switch_gpus, total_rate in view.network.uplink_cuts(best_case.clusters[0]):
            # The stages of a replica are at least `stage_gpus` apart, so it visits this many
            # switches.
            switches = np.ceil(stages / np.ceil(switch_gpus / stage_gpus))

            # In each of its v turns, a micro-batch makes `switches` - 1 hops between switches, and
            # in all turns but the last, one more back to the first stage. `hops` is the mean.
            hops = np.where(switches > 1, switches - 1 / chunks, 0)

            # Each hop loads two switches, and the busiest switch has at least the mean load.
            mean_load = 2 * hops * sent / total_rate
            busy = np.maximum(busy, mean_load)
            wait = np.maximum(wait, mean_load)

    # If the end stages have no common fabric, the evaluator warns instead of counting the exchange.
    is_connected = all(map(view.network.hop, combinations(best_case.clusters, 2)))
    has_distant_ends = (stages > 1) & (stages_per_domain == 1) & is_connected
    exchange = np.where(has_distant_ends, times.exchange.min(axis=0), 0)
    return Crossings(excess, busy, wait, exchange)


def _ring_shares_nics(cluster: Cluster, stage_gpus: IntArray, stages: IntArray) -> BoolArray:
    """Return whether some node's NICs carry two full boundaries in every placement of a ring."""
    node_gpus = cluster.gpus_per_node

    # A stage of two nodes' size fills a node, however it is aligned.
    fills_a_node = stage_gpus >= 2 * node_gpus

    # A small stage lies within one node if there are too few node borders for all to straddle one.
    has_stage_in_node = (stage_gpus <= node_gpus) & (stages >= cluster.nodes)

    # A replica of that stage avoids the NICs only if its whole ring stays in the node. All stages
    # must then reach into the node: at most two with a single GPU, and the others entirely.
    gpus_to_stay = np.maximum((stages - 2) * stage_gpus + 2, stage_gpus + 1)
    return np.asarray(fills_a_node | (has_stage_in_node & (gpus_to_stay > node_gpus)))
