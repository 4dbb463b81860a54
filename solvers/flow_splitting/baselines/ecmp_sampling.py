"""Monte Carlo samples of the hash of equal-cost multi-path routing (ECMP).

Each flow is split into equal subflows, and each subflow is hashed independently onto a shortest
path. A sample, or draw, is one outcome of all hashes. `Sampler` draws the time of the busiest link,
load over rate, for one step on any topology. `sample_plan` draws the paths of all steps as a plan.
"""

from collections.abc import Sequence
from dataclasses import replace

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.routes import Routed, Routes
from planner.models.flow_splitting.network.traffic import PerFlow, Step
from planner.models.flow_splitting.plan import ExplicitPathsPlan, ExplicitPlan
from planner.models.flow_splitting.plans.graph_plans import join_steps
from planner.models.flow_splitting.view import View
from planner.solvers.flow_splitting.baselines.hop_by_hop import HashedHops
from planner.solvers.flow_splitting.baselines.leaf_spine_hash import (
    LeafSpineHash,
    draw_times,
    hash_of,
)
from planner.solvers.flow_splitting.baselines.tiered_hash import TieredHash
from planner.solvers.flow_splitting.common.heuristics import construction
from planner.solvers.flow_splitting.common.subflows import explicit_plan, max_link_time, on_paths

ROUTED_WORK = 8
"""Work per subflow on a graph, fat-tree or multi-plane fabric. On two tiers it is 1."""
CALL_WORK = 4_000
"""Fixed work per sample on those topologies."""


class Sampler:
    """Monte Carlo samples of one step (a set of concurrent flows) under ECMP.

    `subflows` is one number for all flows, or one for each. With `is_weighted`, the switches of
    a fabric hash in proportion to the bandwidths of their paths to the target leaf.
    """

    def __init__(self, view: View, step: Step, *, is_weighted: bool = False) -> None:
        self.hashed: LeafSpineHash | HashedHops | TieredHash
        """The paths on two tiers, on a graph, or on a fat-tree or parallel networks (planes)."""
        self._flows = len(step.traffic)

        if view.fabric is None:  # A graph.
            assert view.network is not None
            self.hashed = HashedHops(view.network, step.flows)
        elif view.fabric.has_cores_or_planes:
            self.hashed = TieredHash(Routes(view.fabric, step.flows), is_weighted=is_weighted)
        else:
            self.hashed = hash_of(view.fabric, step, is_weighted=is_weighted)

    def work(self, subflows: PerFlow) -> int:
        """Return the effort of one sample, as the random numbers drawn plus the links visited."""
        if isinstance(self.hashed, LeafSpineHash):
            random_numbers = replace(self.hashed, subflows=subflows).work
            uplinks = self.hashed.fabric.up.size
            return random_numbers + uplinks
        if isinstance(self.hashed, TieredHash):
            return ROUTED_WORK * self.hashed.numbers_drawn(subflows) + CALL_WORK
        return ROUTED_WORK * round(self._flows * float(np.mean(subflows))) + CALL_WORK

    def times(self, subflows: PerFlow, draws: int, rng: np.random.Generator) -> FloatArray:
        """Return the time of the busiest link in each of `draws` samples."""
        hashed = self.hashed
        if isinstance(hashed, LeafSpineHash):
            return draw_times(replace(hashed, subflows=subflows), draws, rng)
        if isinstance(hashed, HashedHops):
            return np.array([hashed.draw_time(subflows, rng) for _ in range(draws)])
        return hashed.times(subflows, draws, rng)


def sample_plan(
    instance: FlowSplitting, steps: Sequence[tuple[Sampler, PerFlow]], rng: np.random.Generator
) -> tuple[ExplicitPlan | ExplicitPathsPlan, list[float]]:
    """Return one sample as a plan, and the time of the busiest link in each step.

    `steps` has the sampler of each step, and the number of subflows of its flows.
    """
    view = instance.view
    merge = _may_merge_subflows(instance)

    graph_steps = []
    fabric_steps = []
    link_times = []
    for sampler, subflows in steps:
        hashed = sampler.hashed
        if isinstance(hashed, HashedHops):
            paths, time = hashed.draw_plan(subflows, rng, merge=merge)
            graph_steps.append(paths)
        elif isinstance(hashed, TieredHash):
            sample = hashed.draw(subflows, rng)
            if merge:
                sample = construction.merge_subflows(sample)
            time = hashed.routes.time(sample)
            fabric_steps.append(sample)
        else:
            sample = draw_plan(replace(hashed, subflows=subflows), rng, merge=merge)
            time = max_link_time(hashed.fabric, hashed.step.flows, sample)
            fabric_steps.append(sample)
        link_times.append(time)

    fabric = view.fabric
    plan = join_steps(graph_steps) if fabric is None else explicit_plan(fabric, fabric_steps)

    # The plan's flag `hashed` declares that two subflows of a flow may take the same path.
    # It also makes `constraints` on traffic judge the mean instead of this sample.
    may_repeat_paths = not merge and any(np.max(subflows) > 1 for _, subflows in steps)
    if may_repeat_paths or view.limits_traffic:
        plan = plan.model_copy(update={"hashed": True})
    return plan, link_times


def draw_plan(hashed: LeafSpineHash, rng: np.random.Generator, *, merge: bool = True) -> Routed:
    """Return one sample; `merge` joins the subflows of a flow that take the same path."""
    fabric = hashed.fabric

    # `hashed.flow` lists the flows that leave their leaf, and `pair_of` their pairs of leaves.
    # `position` has an entry per subflow: the index of its flow in these two lists.
    position = hashed.subflow_positions()
    spine, up_lane, down_lane = hashed.choose(hashed.pair_of[position], rng)

    count = np.ones_like(position)
    if merge:
        # Pack flow and path into one key, and count the subflows of each key.
        shape = (len(hashed.flow), fabric.spines, fabric.lanes, fabric.lanes)
        key = np.ravel_multi_index((position, spine, up_lane, down_lane), shape)
        key, count = np.unique(key, return_counts=True)
        position, spine, up_lane, down_lane = np.unravel_index(key, shape)

    flow = hashed.flow[position]
    subflow_size = (hashed.step.flows.size / hashed.subflows)[flow]
    return on_paths(fabric, flow, spine, count * subflow_size, up_lane, down_lane)


def _may_merge_subflows(instance: FlowSplitting) -> bool:
    """Return whether the subflows of one flow on one path can be listed as a single subflow."""
    if instance.view.splitting == "equal":
        return False  # Merging would make their sizes unequal.

    # Workloads with `jobs` or `fluid` are timed by a fluid simulation. It gives each subflow its
    # own fair share of a link, and a merged one would get only one share.
    return not (instance.workload.jobs or instance.workload.fluid)
