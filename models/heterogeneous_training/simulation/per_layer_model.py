"""The per-layer cost model: a stage costs the sum of its layers, on its slowest replica.

The layers are measured (`profiles`), or predicted for a dense transformer (cost model 1). A stage
holds the model state of its layers, and their activations for each micro-batch in flight. It covers
tensor, pipeline and data parallelism, and ZeRO-1.
"""

import math
from collections.abc import Iterator

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.heterogeneous_training.costs.layers import worst_case
from planner.models.heterogeneous_training.costs.network import exposed_sync
from planner.models.heterogeneous_training.simulation import sailor
from planner.models.heterogeneous_training.simulation.placed_plan import PlacedPlan, StageCosts


def per_layer_stage(placed: PlacedPlan, index: int) -> StageCosts:
    """Return the time, memory and boundary bytes of a stage."""
    view = placed.view
    plan, place = placed.plan, placed.places[index]
    stages, sharded = len(plan.stages), plan.effective_sharding != "none"
    spans, depth = placed.spans[index::stages], placed.depth(index)
    replicas = placed.replica_costs(index)
    layers = worst_case(replicas)

    def chunks(values: FloatArray) -> list[float]:
        return [math.fsum(values[start:end].tolist()) for start, end in spans]

    def slowest(per_replica: Iterator[FloatArray]) -> float:
        return max(float(np.sum(chunks(values))) for values in per_replica)

    # Each pass waits for its slowest replica; Sailor takes both passes from the same one.
    if view.sailor_fits:
        replicas = [max(replicas, key=lambda x: sum(chunks(x.forward) + chunks(x.backward)))]
    parameters = sum(chunks(layers.parameters)) - (float(layers.tied) if stages == 1 else 0)
    state = parameters * view.state_bytes(plan.data, sharded)
    activations = depth * max(chunks(layers.kept))
    costs = StageCosts(
        forward=np.max([chunks(replica.forward) for replica in replicas], axis=0).tolist(),
        backward=np.max([chunks(replica.backward) for replica in replicas], axis=0).tolist(),
        collectives=slowest(replica.collectives for replica in replicas),
        update=slowest(replica.update for replica in replicas) / (plan.data if sharded else 1),
        output=[float(layers.output[end - 1]) for _, end in spans],
        depth=depth,
        state=state,
        activations=activations,
        memory=state + activations + sum(chunks(layers.logits)) + float(layers.workspace),
        memory_limit=min(view.memory_limit(part.cluster, place.tensor) for part in place.parts),
    )
    if view.sailor_fits:
        start, end = spans[0]
        costs.sync = float(sailor.sync(view, place, start, end))
        costs.update = float(layers.update[start])  # Sailor counts the first layer alone.
        return costs
    forward_time = slowest(replica.forward for replica in replicas)
    overlap_window = slowest(replica.window for replica in replicas)
    overlap = plan.stages[index].layers, forward_time, overlap_window
    for ring in view.network.rings(place, placed.sharing[index]):
        sync = float(exposed_sync(view.training, sharded, ring, parameters, *overlap))
        if sync < costs.sync:
            costs.sync, costs.ring = sync, ring
    return costs
