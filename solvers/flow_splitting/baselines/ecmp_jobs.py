"""Replayed times of concurrent jobs under ECMP, sampled and cached for each group of jobs."""

from collections.abc import Iterator
from dataclasses import replace
from itertools import islice
from typing import NamedTuple

import numpy as np

from planner.models.flow_splitting.evaluation.caching import cached_per_view
from planner.models.flow_splitting.evaluation.fluid import simulation_sampler
from planner.models.flow_splitting.evaluation.job_groups import job_groups
from planner.models.flow_splitting.evaluation.job_objective import at_least, least_time
from planner.models.flow_splitting.evaluation.job_replay import (
    MAX_SAMPLES,
    GroupReplay,
    JobTimes,
    joined_replays,
    replay_group,
    replay_samples,
)
from planner.models.flow_splitting.evaluation.simulation.event_loop import COARSE, FluidSimulation
from planner.models.flow_splitting.evaluation.simulation.pooling import (
    phases_drawn_once,
    pooled_phases,
)
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.routes import Routes
from planner.models.flow_splitting.plans.hashing import all_hashed, sample_count
from planner.solvers.contract import Run, Spread
from planner.solvers.flow_splitting.baselines.ecmp_sampling import Sampler, sample_plan
from planner.solvers.flow_splitting.common.ecmp_times import spread_of
from planner.solvers.flow_splitting.common.queue_pairs import usable_counts

MAX_POOLED_SUBFLOWS = 1_000_000
"""Queue pairs that are drawn for the pooled phases of a group. Beyond this, one stands for several,
which overstates the imbalance of the hash a little."""
DEFAULT_ECMP_SAMPLES = 12
"""Most samples with one queue pair on Ethernet, from which no gain is computed."""


class Hashing(NamedTuple):
    """A setting of ECMP."""

    queue_pairs: int
    """Equal subflows, each hashed by itself, per connection."""
    is_weighted: bool = False
    has_nccl_connections: bool = True
    """Whether a flow has as many connections as NCCL opens, or else one."""


def ecmp_job_times(
    instance: FlowSplitting, hashing: Hashing, *, also_alone: bool = False
) -> JobTimes:
    """Return the mean times of all jobs."""
    groups = job_groups(instance)
    replays = [ecmp_replay(group.instance, hashing, also_alone=also_alone) for group in groups]
    return at_least(joined_replays(groups, replays), least_time(instance))


def last_job_spread(times: JobTimes) -> Spread:
    """Return the statistics of the last job's time; a single sample has no known error."""
    # NumPy's default percentiles of 12 samples hold only 76 % of all hashes. Weibull's hold 85 %,
    # and 90 % from 19 samples on.
    p5, p95 = np.quantile(times.samples, [0.05, 0.95], method="weibull").tolist()
    spread = replace(spread_of(times.samples, seed=0), mean=times.last_end, p5=p5, p95=p95)
    return spread if spread.draws > 1 else replace(spread, stderr=None)


@cached_per_view
def _known_replays(instance: FlowSplitting) -> dict[tuple[Hashing, bool], GroupReplay]:
    return {}


def ecmp_replay(
    instance: FlowSplitting, hashing: Hashing, *, also_alone: bool = False
) -> GroupReplay:
    """Return the replay of one group, given its instance."""
    known = _known_replays(instance)
    key = (hashing, also_alone)
    if key not in known:
        known[key] = _replay(instance, hashing, also_alone=also_alone)
    return known[key]


def _replay(instance: FlowSplitting, hashing: Hashing, *, also_alone: bool) -> GroupReplay:
    view = instance.view
    counts, _ = usable_counts(instance)
    max_samples = DEFAULT_ECMP_SAMPLES if hashing.queue_pairs == 1 < counts[-1] else MAX_SAMPLES
    if view.fabric is not None and not len(Routes(view.fabric, view.steps[0].flows).flows_to_route):
        max_samples = 1  # No flow is hashed.

    # Where a plan can leave a group to ECMP, the baseline takes the samples of that plan.
    if view.may_hash and hashing.has_nccl_connections and not hashing.is_weighted:
        plan = all_hashed(view, hashing.queue_pairs)
        if sample_count(view, plan):
            return replay_group(instance, plan, also_alone=also_alone, max_samples=max_samples)

    samples = islice(_samples(instance, hashing), max_samples)
    return replay_samples(view.steps[0], samples, is_random=True, also_alone=also_alone)


def _samples(instance: FlowSplitting, hashing: Hashing) -> Iterator[FluidSimulation]:
    """Yield the simulation of one random hash after another."""
    (step,) = instance.view.steps
    assert step.flows.phase is not None
    connections = np.full(
        len(step.traffic), step.connections if hashing.has_nccl_connections else 1
    )

    # On InfiniBand, all connections to one target take the same route.
    hashed_connections = np.ones_like(connections) if instance.is_infiniband else connections
    is_pooled = pooled_phases(step, is_random=True)[step.flows.phase]
    pooled_count = hashing.queue_pairs
    while pooled_count > 1 and pooled_count * connections[is_pooled].sum() > MAX_POOLED_SUBFLOWS:
        pooled_count //= 2
    subflows = hashed_connections * np.where(is_pooled, pooled_count, hashing.queue_pairs)

    sampler = Sampler(instance.view, step, is_weighted=hashing.is_weighted)
    rng = Run().rng("ecmp")
    while True:
        plan, _ = sample_plan(instance, [(sampler, subflows)], rng)
        (simulation,) = simulation_sampler(instance, plan)(0)
        simulation.precision = COARSE

        flow = simulation.flow
        simulation.weight = np.ceil(
            hashing.queue_pairs * connections[flow] / np.bincount(flow)[flow]
        )
        yield simulation
        subflows = np.where(phases_drawn_once(step)[step.flows.phase], 1, subflows)
