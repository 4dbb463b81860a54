"""Aggregation of a large phase into one subflow per link, for the replay of concurrent jobs.

A pooled subflow has the bytes and the fair shares of its members, the phase's subflows on that
link. Each member is also held back by the busiest link on its path, so the pool's speed is capped
at the sum of the members' sizes, each divided by the time of that link. By itself, a pooled phase
thus lasts as long as its busiest link needs.
"""

from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray
from planner.models.flow_splitting.evaluation.simulation.event_loop import FluidSimulation
from planner.models.flow_splitting.network.traffic import Step

MAX_EQUAL_FLOWS = 20_000
"""Flows above which a phase is pooled, if they have one size."""
MAX_EQUAL_HASHED_FLOWS = 4_000
"""The same in samples of ECMP, which differ from each other by more than the error of pooling."""
MAX_UNEQUAL_FLOWS = 300_000
"""The same for flows of several sizes, whose order of completion a pool ignores."""
MAX_REDRAWN_FLOWS = 50_000
"""Flows of a pooled phase above which its first sample of ECMP serves for all."""


def pooled_phases(step: Step, *, is_random: bool) -> BoolArray:
    """Return whether each phase of a step of jobs is pooled, in a random sample or otherwise."""
    max_equal_flows = MAX_EQUAL_HASHED_FLOWS if is_random else MAX_EQUAL_FLOWS
    is_pooled = []
    for phase in step.phase_steps:
        limit = MAX_UNEQUAL_FLOWS if phase.flows.equal_size is None else max_equal_flows
        is_pooled.append(len(phase.traffic) > limit)
    return np.array(is_pooled)


def phases_drawn_once(step: Step) -> BoolArray:
    """Return whether each phase is pooled, and so large that its samples hardly differ."""
    flows = np.array([len(phase.traffic) for phase in step.phase_steps])
    return pooled_phases(step, is_random=True) & (flows > MAX_REDRAWN_FLOWS)


class Pools(NamedTuple):
    """The pooled subflows of one phase, as arrays by link."""

    size: FloatArray
    weight: FloatArray
    max_speed: FloatArray
    link_time: FloatArray


def pooled(simulation: FluidSimulation, step: Step, pools: dict[int, Pools]) -> FluidSimulation:
    """Return the simulation with the given pools[phase], in which each phase counts as a flow."""
    job_of_phase = np.array([phase.job for phase in step.phases])
    is_pooled = np.isin(np.arange(len(step.phases)), list(pools))
    kept = np.flatnonzero(~is_pooled[simulation.phase])
    phase, size, weight = simulation.phase[kept], simulation.size[kept], simulation.weight[kept]
    links, rate = simulation.links[:, kept], simulation.rate

    for number, pool in pools.items():
        # Of the links that no other job uses, only the busiest of the phase can decide its end.
        is_needed = np.zeros(len(simulation.rate), dtype=bool)
        is_needed[simulation.links[:, simulation.job != job_of_phase[number]]] = True
        is_needed[pool.link_time.argmax()] = True
        link = np.flatnonzero(is_needed & (pool.link_time > 0))

        # The first hop of a pool is its link, and the second a new link that caps its speed.
        pool_links = np.zeros((max(len(links), 2), len(link)), dtype=np.int64)
        pool_links[0] = link
        pool_links[1] = len(rate) + np.arange(len(link))
        padded_links = np.pad(links, ((0, len(pool_links) - len(links)), (0, 0)))

        links, rate = np.hstack([padded_links, pool_links]), np.append(rate, pool.max_speed[link])
        phase = np.append(phase, np.full(len(link), number))
        size, weight = np.append(size, pool.size[link]), np.append(weight, pool.weight[link])

    result = FluidSimulation(phase, size, links, rate, simulation.precision)
    result.weight = weight
    result.phase = phase
    result.job = job_of_phase[phase]
    return result


def pools_of(simulation: FluidSimulation, phase: int) -> Pools:
    """Return the pools of one phase."""
    is_member = simulation.phase == phase
    links = simulation.links.compress(is_member, axis=1)
    size = simulation.size[is_member]
    link_count = len(simulation.rate)

    def by_link(value: FloatArray) -> FloatArray:
        return np.asarray(sum(np.bincount(hop, value, link_count) for hop in links))

    load = by_link(size)
    link_time = np.divide(load, simulation.rate, out=np.zeros(link_count), where=load > 0)
    path_time = link_time[links].max(axis=0)
    max_speed = by_link(np.divide(size, path_time, out=np.zeros_like(size), where=path_time > 0))
    return Pools(load, by_link(simulation.weight[is_member]), max_speed, link_time)
