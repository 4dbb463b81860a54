"""Cost model 2: analytical time and memory of a transformer's stage under any parallel layout.

`view.prices` gives the costs of the embedding, of each kind of layer and of the output layer, and
a stage adds up those that it holds. This covers context and expert parallelism, and FSDP.
"""

import math

import numpy as np

from planner.models.costs.layout import Layout
from planner.models.costs.parts import Memory, ModelCosts
from planner.models.heterogeneous_training.costs.part_costs import NO_RINGS, total
from planner.models.heterogeneous_training.simulation.placed_plan import PlacedPlan, StageCosts


def layout_stage(placed: PlacedPlan, index: int) -> StageCosts:
    """Return the time, memory and boundary bytes of a stage, each on its worst cluster."""
    view = placed.view
    part_costs = view.prices
    place = placed.places[index]
    layout = placed.layouts[index]
    rings = part_costs.rings(layout, place, placed.sharing[index])

    def members(layout: Layout) -> list[StageCosts]:
        priced = (
            part_costs.scalar_costs(x.cluster, layout, rings or NO_RINGS) for x in place.parts
        )
        return [_member_stage(placed, index, costs) for costs in priced]

    # The predicted memory is that of even routing, which published runs and trials enforce.
    replicas = loaded = members(layout)
    if layout.recipe.effective_expert_load > 1:
        replicas = members(layout.with_recipe(expert_load=1.0))
    fullest = max(replicas, key=lambda x: x.memory)
    return StageCosts(
        forward=np.max([replica.forward for replica in replicas], axis=0).tolist(),
        backward=np.max([replica.backward for replica in replicas], axis=0).tolist(),
        collectives=max(replicas, key=lambda x: x.work).collectives,
        update=max(replica.update for replica in replicas),
        output=replicas[0].output,
        depth=replicas[0].depth,
        state=max(replica.state for replica in replicas),
        activations=max(replica.activations for replica in replicas),
        memory=fullest.memory,
        memory_limit=min(replica.memory_limit for replica in replicas),
        sync=max(replica.sync for replica in replicas) if rings else math.inf,
        ring=part_costs.gradient_ring(place, placed.sharing[index]),
        breakdown=fullest.breakdown,
        peak_moment=fullest.peak_moment,
        headroom=max(replica.memory for replica in loaded) - fullest.memory,
    )


def _member_stage(placed: PlacedPlan, index: int, costs: ModelCosts) -> StageCosts:
    """Return the costs of a stage on one of its clusters."""
    view = placed.view
    stages, depth = len(placed.places), placed.depth(index)
    kinds = view.prices.kinds.tolist()
    chunks = [[costs.layers[kind] for kind in kinds[a:b]] for a, b in placed.spans[index::stages]]
    activations = depth * max(total(chunk).kept for chunk in chunks)
    if index == 0:
        chunks[0].append(costs.embedding)
        activations += min(depth, placed.batches) * float(costs.embedding.kept)
    if index == stages - 1:
        chunks[-1].append(costs.output)
        activations += float(costs.output.kept)  # Its backward pass follows at once.
    sums = [total(chunk) for chunk in chunks]
    stage_total = total(sums)
    place = placed.places[index]
    breakdown = costs.peak or Memory(
        weights=stage_total.state - stage_total.gradients - stage_total.optimizer,
        gradients=stage_total.gradients,
        optimizer=stage_total.optimizer,
        activations=activations,
        logits=stage_total.logits,
        buffers=stage_total.buffers - stage_total.logits + costs.workspace,
    )
    return StageCosts(
        forward=[chunk.forward + float(costs.handoff) for chunk in sums],
        backward=[chunk.backward + float(costs.handoff) for chunk in sums],
        collectives=stage_total.communication,
        update=stage_total.update,
        output=[float(costs.sent)] * len(chunks),
        depth=depth,
        state=stage_total.state,
        activations=activations,
        memory=stage_total.state + activations + stage_total.buffers + float(costs.workspace),
        memory_limit=min(view.memory_limit(part.cluster, place.tensor) for part in place.parts),
        sync=stage_total.sync + float(costs.sync_latency),
        breakdown=breakdown,
        peak_moment=costs.peak_moment,
    )
