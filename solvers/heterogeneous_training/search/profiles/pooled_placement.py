"""First-fit placement of a pooled pipeline on real GPUs.

A *pooled pipeline* gives each stage its layers and its `StageKind`: a TP degree (`tensor`), a
recomputation, and a *pool*, which is a set of similar clusters. Its *family* has the other
parallelism degrees, among them the number of replicas of a stage (`data`).

The placement first assigns the replicas of each stage to clusters of its pool, and then numbers
their GPUs. A *striped* assignment gives all stages of a pool about the same mix of clusters.
"""

from collections import Counter
from collections.abc import Sequence
from itertools import product

from planner.models.heterogeneous_training.input.pipeline_plan import Host, PipelinePlan, Stage
from planner.models.heterogeneous_training.proofs.profiles.pooled.labelling import PooledPipeline
from planner.models.heterogeneous_training.proofs.profiles.pooled.pools import Pools
from planner.models.heterogeneous_training.proofs.profiles.pooled.stage_kinds import Pool, StageKind
from planner.models.heterogeneous_training.view import Configuration, View


def placed_plans(
    view: View, pools: Pools, family: Configuration, pipeline: PooledPipeline
) -> list[PipelinePlan]:
    """Return up to four distinct plans: plain or striped, in either order of the clusters."""
    kinds = [kind for kind, _ in pipeline.stages]

    # `pools.tier` maps each cluster that can run the model to its class of speed.
    usable_clusters = list(pools.tier)

    # Clusters of one region are joined by fast links, so they are filled one after another.
    by_region = sorted(
        usable_clusters, key=lambda cluster: (pools.region[cluster], -view.clusters[cluster].gpus)
    )

    plans = []
    for is_striped, order in product((False, True), (by_region, by_region[::-1])):
        replicas = _assign_replicas(pools, family, kinds, order, is_striped)
        if replicas:
            plans.append(_number_gpus(view, family, pipeline, replicas))

    return list(dict.fromkeys(plans))


def _assign_replicas(
    pools: Pools,
    family: Configuration,
    kinds: list[StageKind],
    order: Sequence[int],
    is_striped: bool,
) -> list[Counter[int]] | None:
    """Return the replicas of each stage by cluster; `None` if the GPUs do not suffice.

    `kinds` has each stage's pool and TP degree. A stage fills the slowest clusters of its pool
    first, and equally fast ones in the given `order`. If `is_striped`, it first takes only its
    share of each cluster, so that all stages of the pool get about the same mix.
    """
    view = pools.view
    free_gpus = [cluster.gpus for cluster in view.clusters]
    replicas = [Counter[int]() for _ in kinds]
    slowest_first = sorted(order, key=lambda cluster: -pools.tier[cluster])  # Tier 0 is fastest.

    sequence = _least_choice_first(kinds)
    for position, stage in enumerate(sequence):
        pool, tensor, _recompute = kinds[stage]
        clusters = [
            cluster
            for cluster in slowest_first
            if cluster in pool.members and not view.cannot_run(cluster, tensor, family.micro_batch)
        ]

        # A pass with the value g takes up to (free GPUs // g) replicas from each cluster. With
        # g = `tensor` it takes all that fit. Striping first makes a pass with a larger g.
        passes = [tensor]
        if is_striped:
            unplaced = [kinds[other] for other in sequence[position:]]
            passes = [_stripe_gpus(unplaced, pool), tensor]

        for free_gpus_per_replica, cluster in product(passes, clusters):
            missing = family.data - replicas[stage].total()
            count = min(missing, free_gpus[cluster] // free_gpus_per_replica)
            # Fewer than all replicas make the stage span clusters, which `may_mix` must allow.
            if count == family.data or (count > 0 and view.may_mix):
                replicas[stage][cluster] += count
                free_gpus[cluster] -= count * tensor

        if replicas[stage].total() < family.data:
            return None

    # List the clusters of every stage in the same order.
    return [
        Counter({cluster: counts[cluster] for cluster in order if counts[cluster]})
        for counts in replicas
    ]


def _least_choice_first(kinds: list[StageKind]) -> list[int]:
    """Order the stages by how few clusters they can choose from, then by falling TP degree.

    `pool.rank` is a key that sorts a pool before the pools that include its clusters.
    """
    return sorted(
        range(len(kinds)), key=lambda stage: (*kinds[stage].pool.rank, -kinds[stage].tensor)
    )


def _stripe_gpus(unplaced: list[StageKind], pool: Pool) -> int:
    """Return the GPUs for one replica of every unplaced stage of a pool.

    Four stages of TP 2 need 8 GPUs. A cluster with 16 free GPUs thus gives the first of them
    2 replicas, and leaves 2 for each of the others.
    """
    return sum(kind.tensor for kind in unplaced if kind.pool == pool)


def _number_gpus(
    view: View, family: Configuration, pipeline: PooledPipeline, replicas: list[Counter[int]]
) -> PipelinePlan:
    """Return the plan in which each stage has specific GPUs for its `replicas` in each cluster."""
    tensors = [kind.tensor for kind, _ in pipeline.stages]
    pipeline_order = list(range(len(tensors)))
    hosts, fits = _aligned_hosts(view, tensors, replicas, pipeline_order)

    # If the gaps between TP groups make a cluster overflow, number the largest groups first.
    if not fits:
        largest_first = sorted(pipeline_order, key=lambda stage: -tensors[stage])
        hosts, _ = _aligned_hosts(view, tensors, replicas, largest_first)

    stages = tuple(
        Stage(hosts=tuple(stage_hosts), layers=layers, tensor=kind.tensor, recompute=kind.recompute)
        for stage_hosts, (kind, layers) in zip(hosts, pipeline.stages, strict=True)
    )
    return family.plan(stages)


def _aligned_hosts(
    view: View, tensors: list[int], replicas: list[Counter[int]], sequence: list[int]
) -> tuple[list[list[Host]], bool]:
    """Return each stage's hosts, with GPUs numbered in this `sequence`, and whether all fit.

    A host is a stage's run of consecutive GPUs in one cluster. A TP group starts at a multiple of
    its size, which may leave a gap before it.
    """
    next_gpu = [0] * len(view.clusters)
    hosts = [list[Host]() for _ in tensors]
    for stage in sequence:
        for cluster, count in replicas[stage].items():
            gap = -next_gpu[cluster] % tensors[stage]
            first = next_gpu[cluster] + gap
            next_gpu[cluster] = first + count * tensors[stage]
            name = view.clusters[cluster].name
            hosts[stage].append(Host(cluster=name, replicas=count, first_gpu=first))

    fits = all(next_gpu[index] <= cluster.gpus for index, cluster in enumerate(view.clusters))
    return hosts, fits
