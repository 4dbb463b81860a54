"""Lower bounds on the transfers of a pipeline that is too long for one NVLink domain.

The period bound (see `period`) tests whether the stages could process all layers within a given
time. Its input, a `Relaxation`, holds the best-case times of each stage on its own, and so lets
every stage send over NVLink if two stages fit into a domain. By the pigeonhole principle, some
stage boundaries must use NICs or switch uplinks anyway, wherever the stages lie. `least_crossings`
bounds the time of these *crossings*, and `Crossings.added_to` adds it to the relaxation.

Sends *block* if both stages wait for each transfer; otherwise they overlap with compute. A stage's
*load* is its time per micro-batch, including such waits. The *round trip* is the sum of all loads,
and the *period* is the largest.

All arrays have one entry per configuration, which is a choice of the parallelism degrees. With v
chunks (virtual stages) per stage, a micro-batch crosses each boundary v times, and the boundary
from the last stage back to the first v - 1 times.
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
        # Blocking sends lengthen the round trip, once forward and once backward. The stage that
        # waits for them also has at least one layer, so its load gives a lower bound on the period.
        round_trip = relaxation.min_round_trip + np.where(blocks_sends, 2 * self.excess, 0)
        period = self.wait + layer_time

        # A critical path of 1F1B consists of `round_trips` round trips and `periods` periods. For
        # m micro-batches on p < m stages, these are 2 and m - p - 1. Another path stays on the
        # slowest stage, and takes one period per micro-batch.
        blocked_time = relaxation.round_trips * round_trip + relaxation.periods * period
        blocked_time = np.maximum(blocked_time, relaxation.batches * period)

        # Other sends overlap with compute, but the slowest boundary carries them one by one.
        overlapped_time = relaxation.batches * relaxation.chunks * self.busy

        # `fixed_closing` is the time that a stage without layers takes after its last pass. Its
        # fourth axis is the position in the pipeline, and the exchange delays the first stage.
        fixed_closing = relaxation.fixed_closing.copy()
        fixed_closing[:, :, :, 0] += self.exchange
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

    # At most `stages_per_domain` consecutive stages can be joined by NVLink alone. If stages may
    # span clusters (`may_mix`), they can have one domain in each cluster for that.
    domain_sizes = [cluster.gpus_per_domain for cluster in clusters]
    domain_gpus = sum(domain_sizes) if best_case.may_mix else max(domain_sizes)
    stages_per_domain = np.maximum(domain_gpus // stage_gpus, 1)
    nic_boundaries = (stages - 1) // stages_per_domain

    # The relaxation has charged every boundary the fastest time that any stage can have: `sharing`
    # if stages may span clusters, and otherwise `inner`. Those over NICs add the difference.
    nic_time = times.nic.min(axis=0)
    assumed_times = times.sharing if best_case.may_mix else times.inner
    excess = nic_boundaries * (nic_time - assumed_times.min(axis=0))
    busy = np.where(nic_boundaries > 0, times.nic_busy.min(axis=0), 0)
    wait = np.where(nic_boundaries > 0, nic_time, 0)

    domains_are_nodes = len(clusters) == 1 and domain_gpus == clusters[0].gpus_per_node
    if domains_are_nodes:
        # The stages of one replica are at least `stage_gpus` apart, which limits how many of them
        # a node can hold. With more than twice that many stages, the replica visits three nodes or
        # more. A node in the middle then sends forward and backward through the same NICs, which
        # adds the time of a second transfer to the wait.
        has_middle_node = stages > 2 * np.ceil(domain_gpus / stage_gpus)
        wait += np.where(has_middle_node, busy, 0)

        # An interleaved pipeline is a ring. If two of its boundaries share NICs, these carry at
        # least v + (v - 1) transfers per micro-batch instead of v, a factor of 2 - 1 / v.
        busy *= np.where(_ring_shares_nics(clusters[0], stage_gpus, stages), 2 - 1 / chunks, 1)

    if len(clusters) == 1:
        # Oversubscribed uplinks may be slower than the NICs. In each tier of switches, at most
        # `switch_gpus` GPUs are below one switch, and all uplinks together have `total_rate` B/s.
        for switch_gpus, total_rate in view.network.uplink_cuts(best_case.clusters[0]):
            # The fewest switches that can hold the stages of one replica, `stage_gpus` apart.
            switches = np.ceil(stages / np.ceil(switch_gpus / stage_gpus))

            # A micro-batch goes through the stages v times. Each time it makes `switches` - 1 hops
            # between switches, and all but the last time one more, back to the first stage. The
            # mean is `switches` - 1 + (v - 1) / v.
            hops = np.where(switches > 1, switches - 1 / chunks, 0)

            # Each hop loads two switches, and the busiest switch has at least the mean load.
            mean_load = 2 * hops * sent / total_rate
            busy = np.maximum(busy, mean_load)
            wait = np.maximum(wait, mean_load)

    # The exchange of a tied embedding needs NICs if no two stages fit into a domain. The evaluator
    # does not count it between stages without a common fabric, so the bound counts it only if every
    # two clusters have one (`hop` is then not `None`).
    is_connected = all(map(view.network.hop, combinations(best_case.clusters, 2)))
    has_distant_ends = (stages > 1) & (stages_per_domain == 1) & is_connected
    exchange = np.where(has_distant_ends, times.exchange.min(axis=0), 0)
    return Crossings(excess, busy, wait, exchange)


def _ring_shares_nics(cluster: Cluster, stage_gpus: IntArray, stages: IntArray) -> BoolArray:
    """Return whether some node's NICs carry two full boundaries in every placement of a ring.

    That is so if a stage fills the node or lies within it, and the ring leaves the node.
    """
    node_gpus = cluster.gpus_per_node

    # A stage of two nodes' size fills a node, however it is aligned.
    fills_a_node = stage_gpus >= 2 * node_gpus

    # N nodes have only N - 1 borders that a stage could straddle. So of N or more small stages, at
    # least one lies within a node.
    has_stage_in_node = (stage_gpus <= node_gpus) & (stages >= cluster.nodes)

    # A replica of that stage avoids the NICs only if its whole ring stays in the node. All stages
    # must then reach into the node. Two can do so with a single GPU, one at either end, and the
    # others lie in it entirely. The second term is for the stage itself and one GPU of a neighbour.
    gpus_to_stay = np.maximum((stages - 2) * stage_gpus + 2, stage_gpus + 1)
    return np.asarray(fills_a_node | (has_stage_in_node & (gpus_to_stay > node_gpus)))
