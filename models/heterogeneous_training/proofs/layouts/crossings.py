"""Lower bounds on the transfers of a pipeline that is too long for one NVLink domain.

A `Relaxation` holds the best-case times of each stage on its own, and so lets every stage send over
NVLink if two stages fit into a domain. By the pigeonhole principle, some stage boundaries must use
NICs or switch uplinks anyway, wherever the stages lie. `least_crossings` bounds the time of these
*crossings*, and `Crossings.added_to` adds it to the relaxation.

Sends *block* if both stages wait for each transfer; otherwise they overlap with compute. All arrays
have one entry per configuration, which is a choice of the parallelism degrees. With v > 1 chunks
(virtual stages) per stage, the pipeline is a *ring*: a micro-batch crosses each boundary v times,
and the boundary from the last stage back to the first v - 1 times.
"""

from dataclasses import replace
from itertools import combinations
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray, IntArray
from planner.models.heterogeneous_training.costs.interconnect.uplinks import uplink_cuts
from planner.models.heterogeneous_training.input.machines import Cluster
from planner.models.heterogeneous_training.proofs.layouts.best_case.sends import BoundaryTimes
from planner.models.heterogeneous_training.proofs.layouts.best_case.stage_costs import BestCaseModel
from planner.models.heterogeneous_training.proofs.layouts.relaxation import Relaxation
from planner.models.heterogeneous_training.proofs.layouts.slots.delays import CriticalPath
from planner.models.heterogeneous_training.search_space.families import Configurations


class Crossings(NamedTuple):
    """Lower bounds in seconds on the transfers that each configuration makes over NICs."""

    excess: FloatArray
    """The time that they add to the way from the first stage to the last."""
    link_time: FloatArray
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
        # The round trip is the sum of all stages' times per micro-batch. Blocking sends lengthen
        # it, once forward and once backward.
        round_trip = relaxation.min_round_trip + np.where(blocks_sends, 2 * self.excess, 0)

        # The slowest stage takes no less than the one that waits, which has at least one layer.
        path = CriticalPath(relaxation.round_trips, relaxation.periods)
        blocked_time = path.min_time(relaxation.batches, round_trip, self.wait + layer_time)

        # Other sends overlap with compute, but the slowest boundary carries them one by one.
        overlapped_time = relaxation.batches * relaxation.chunks * self.link_time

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

    `best_case.clusters` has the indices of the clusters that the stages may use. `times` has the
    minimum seconds of each type of transfer, as `[cluster, configuration]`. All replicas of a stage
    together have `stage_gpus` GPUs, and send `sent` bytes per micro-batch.
    """
    view = best_case.view
    stages = configs.stages
    chunks = configs.interleave
    clusters = [view.clusters[index] for index in best_case.clusters]

    # At most `stages_per_domain` consecutive stages can be joined by NVLink alone. If stages may
    # span clusters, they can have one domain in each cluster for that.
    domain_sizes = [cluster.gpus_per_domain for cluster in clusters]
    domain_gpus = sum(domain_sizes) if best_case.may_mix else max(domain_sizes)
    stages_per_domain = np.maximum(domain_gpus // stage_gpus, 1)
    nic_boundaries = (stages - 1) // stages_per_domain

    # The relaxation has already charged every boundary the best time of any stage, so a boundary
    # over NICs adds only the difference. That best time is `inner` for a stage in one cluster, and
    # `sharing` for one that spans clusters and shares its domains with a neighbour.
    charged_times = times.sharing if best_case.may_mix else times.inner
    nic_time = times.nic.min(axis=0)
    excess = nic_boundaries * (nic_time - charged_times.min(axis=0))

    link_time = np.where(nic_boundaries > 0, times.nic_link_time.min(axis=0), 0)
    wait = np.where(nic_boundaries > 0, nic_time, 0)

    # Two boundaries may have to share the NICs of one node.
    domains_are_nodes = len(clusters) == 1 and domain_gpus == clusters[0].gpus_per_node
    if domains_are_nodes:
        # A node in the middle of a pipeline sends forward and backward through the same NICs, which
        # adds the time of a second transfer to the wait.
        has_middle_node = _fewest_groups(stages, stage_gpus, group_gpus=domain_gpus) > 2
        wait += np.where(has_middle_node, link_time, 0)

        # NICs that serve two boundaries of a ring carry at least v + (v - 1) transfers per
        # micro-batch instead of v, a factor of 2 - 1 / v.
        link_time *= np.where(_ring_shares_nics(clusters[0], stage_gpus, stages), 2 - 1 / chunks, 1)

    # Oversubscribed uplinks may be slower than the NICs. Each tier of switches gives a bound.
    if len(clusters) == 1:
        for gpus_per_switch, uplink_rate in uplink_cuts(view.network, best_case.clusters[0]):
            switches = _fewest_groups(stages, stage_gpus, group_gpus=gpus_per_switch)
            uplink_time = _uplink_time(switches, chunks, sent, uplink_rate)
            link_time = np.maximum(link_time, uplink_time)
            wait = np.maximum(wait, uplink_time)

    # The exchange of a tied embedding needs NICs if no two stages fit into a domain. It is free in
    # the cost model between clusters without a common fabric, so all must have one.
    all_share_fabrics = all(map(view.network.fastest_hop, combinations(best_case.clusters, 2)))
    has_distant_ends = (stages > 1) & (stages_per_domain == 1) & all_share_fabrics
    exchange = np.where(has_distant_ends, times.exchange.min(axis=0), 0)
    return Crossings(excess, link_time, wait, exchange)


def _fewest_groups(stages: IntArray, stage_gpus: IntArray, group_gpus: int) -> FloatArray:
    """Return the fewest groups of GPUs, such as nodes, that one replica of the pipeline visits.

    A replica has the same position in every stage, so its GPUs are at least `stage_gpus` apart. For
    example, a node of 8 GPUs reaches at most 3 of its stages of 3 GPUs, so 7 stages need 3 nodes.
    """
    stages_per_group = np.ceil(group_gpus / stage_gpus)
    return np.asarray(np.ceil(stages / stages_per_group))


def _uplink_time(
    switches: FloatArray, chunks: IntArray, sent: FloatArray, uplink_rate: float
) -> FloatArray:
    """Return a lower bound on the seconds for which a transfer occupies the busiest uplinks.

    A replica visits `switches` switches, and the uplinks of their tier have `uplink_rate` B/s in
    total.

    1. A micro-batch goes through the stages v times, each with `switches` - 1 hops or more.
    2. All but the last time, it makes one more hop, back to the first stage. The mean number of
       hops is thus `switches` - 1 + (v - 1) / v = `switches` - (1 / v).
    3. Each hop puts `sent` bytes on the uplinks of two switches, and the busiest uplinks take at
       least as long as the mean.

    With 3 switches and v = 2, there are 2 + 1 + 2 hops in all, and so a mean of 2.5.
    """
    hops = np.where(switches > 1, switches - 1 / chunks, 0)
    return np.asarray(2 * hops * sent / uplink_rate)


def _ring_shares_nics(cluster: Cluster, stage_gpus: IntArray, stages: IntArray) -> BoolArray:
    """Return whether, in every placement of a ring, some node's NICs serve two stage boundaries.

    That is so if a stage fills the node, or if it lies within a node that the ring must leave.
    """
    node_gpus = cluster.gpus_per_node

    # A stage of two nodes' size fills a node, however it is aligned.
    fills_a_node = stage_gpus >= 2 * node_gpus

    # N nodes have only N - 1 borders that a stage could straddle. So of N or more small stages, at
    # least one lies within a node.
    has_stage_in_node = (stage_gpus <= node_gpus) & (stages >= cluster.nodes)
    must_leave_node = _gpus_to_hold_ring(stage_gpus, stages) > node_gpus
    return np.asarray(fills_a_node | (has_stage_in_node & must_leave_node))


def _gpus_to_hold_ring(stage_gpus: IntArray, stages: IntArray) -> IntArray:
    """Return the fewest GPUs of a node that holds one whole stage and a part of every other.

    Only in such a node can a replica of that stage go round the ring without using NICs.
    """
    # The two outermost stages need one GPU each, and the others lie between them. With 4 stages of
    # 3 GPUs, the node is at least `A BBB CCC D`.
    to_reach_all_stages = (stages - 2) * stage_gpus + 2

    # With only 2 stages, one of them is the whole one: `AAA B`.
    to_hold_whole_stage = stage_gpus + 1
    return np.asarray(np.maximum(to_reach_all_stages, to_hold_whole_stage))
