"""Cut bounds under `constraints`: the traffic of a leaf or pod, over the links that are left to it.

For each class of flows with the same barred links, a cut has the links of one end that the class
may use. It carries that class, and every class that is barred from all the same links. In the time
T, a link of the rate c carries at most c T, and at most its cap.
"""

import math
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray, IntArray
from planner.models.base.grouping import order_by, sum_by
from planner.models.base.rounding import lower
from planner.models.constraints.rule import TOLERANCE
from planner.models.flow_splitting.costs.counting import group_of, group_time, sizes_by_end
from planner.models.flow_splitting.costs.nic_time import phase_times
from planner.models.flow_splitting.network.routes import (
    CORE_DOWN,
    LEAF_DOWN,
    LEAF_UP,
    NO_PATH,
    Routes,
)
from planner.models.flow_splitting.network.traffic import Bars, Step
from planner.models.flow_splitting.view import View


class RuledCut(NamedTuple):
    """Some links of one leaf or pod in one direction, with the least time that they need."""

    time: float
    """Infinite if their caps are below their traffic."""
    tier: int
    end: int
    rules: tuple[str, ...]
    """The paths of the constraints that bar its other links."""

    def place(self, leaves: Sequence[str]) -> str:
        """Return words such as `the links out of leaf3`, given the names of the leaves."""
        end = leaves[self.end] if self.tier <= LEAF_DOWN else f"pod{self.end}"
        return f"the links {'into' if self.tier % 2 else 'out of'} {end}"


def ruled_cut_bound(view: View, step: Step) -> float:
    """Return the time of a step's slowest cut that can carry its traffic; 0 without any rules."""
    times = [cut.time for cut in ruled_cuts(view, step)]
    return max(filter(np.isfinite, times), default=0.0)


def ruled_job_bounds(view: View, step: Step) -> dict[int, float]:
    """Return the least time of each job, whose phases run in order on the links left to them."""
    uncapped = replace(view, caps=None)
    cut_times = [ruled_cut_bound(uncapped, phase) for phase in step.phase_steps]
    times = np.maximum(phase_times(view, step), cut_times)
    return {job: math.fsum(times[own]) for job, own in step.phases_by_job.items()}


def ruled_jobs_bound(view: View, step: Step) -> float:
    """Return a bound on the end of the last job, but not on the paced time; 0 without bars."""
    if not view.has_bars or not step.phases:
        return 0.0
    return lower(max(ruled_job_bounds(view, step).values()), len(step.traffic) + 16)


def ruled_cuts(view: View, step: Step) -> Iterator[RuledCut]:
    """Yield the slowest cuts of each tier and class."""
    if view.fabric is None or not view.limits_traffic:
        return

    # An implicit all-to-all has no bars, and its flows between two leaves count as one.
    flows = step.between_nodes
    routes = Routes(view.fabric, flows)
    bars = flows.bars or Bars.none(len(flows), len(routes.rate))

    # A plan may exceed a cap by the tolerance of constraints.
    caps = np.full(len(routes.rate), np.inf) if view.caps is None else view.caps
    caps = caps / (1 - TOLERANCE) / step.repeat

    for tier in range(1 + (LEAF_DOWN if view.fabric.core is None else CORE_DOWN)):
        links = slice(*routes.tier_start[tier : tier + 2])
        ends = len(routes.tiers[tier])
        barred = bars.links[:, links]
        for own in np.unique(bars.of_flow).tolist():
            if view.caps is None and not barred[own].any():
                continue

            is_confined = barred[:, barred[own]].all(axis=1)  # By class.
            end = np.where(is_confined[bars.of_flow], routes.ends[tier], -1)
            rate = np.where(barred[own], 0.0, routes.rate[links]).reshape(ends, -1)

            # The traffic is rounded down before the caps are subtracted from it.
            demand = sum_by(end + 1, flows.size, ends + 1)[1:]
            demand *= lower(1.0, len(flows) + 2 * rate.shape[1] + 8)
            times = _filling_times(demand, rate, caps[links].reshape(ends, -1))
            slowest = int(times.argmax())
            yield RuledCut(float(times[slowest]), tier, slowest, bars.rules[own])

            is_unsplit = _has_unsplit_flows(view, routes, tier, barred[own].reshape(ends, -1))
            end = np.where(is_unsplit[end], end, -1)
            for at, time in _counting_times(end, flows.size, rate):
                yield RuledCut(time, tier, at, bars.rules[own])


def _has_unsplit_flows(view: View, routes: Routes, tier: int, barred: BoolArray) -> BoolArray:
    """Return the ends at which the flows that avoid some barred[end, link] take one path each."""
    # ECMP splits a flow, but on an intact fabric it would use every uplink, including barred ones.
    is_intact = routes.rate[NO_PATH + 1 :].all()
    must_be_pinned = view.may_hash and tier == LEAF_UP and is_intact
    return np.asarray(barred.any(axis=1) & (view.splitting == "whole" or must_be_pinned))


def _counting_times(
    end: IntArray, size: FloatArray, rate: FloatArray
) -> Iterator[tuple[int, float]]:
    """Yield ends with the counting bound of their flows, given end[flow] and rate[end, link]."""
    counted = np.flatnonzero(end >= 0)
    order = counted[order_by(-size[counted], end[counted])] if len(counted) else counted

    seen = set()
    for at, sizes in sizes_by_end(end[order], size[order]):
        group = group_of(sizes, rate[at][rate[at] > 0])
        if group.key not in seen:  # Equal groups have equal bounds.
            seen.add(group.key)
            yield int(at), group_time(group)


def _filling_times(demand: FloatArray, rate: FloatArray, cap: FloatArray) -> FloatArray:
    """Return by end the least T with sum of min(rate T, cap) >= demand; 0 without a usable link.

    `rate` and `cap` are by [end, link]. Links reach their caps in the order of cap / rate. For any
    number of them, the others must carry the rest of the demand.
    """
    cap = np.where(rate > 0, cap, 0.0)
    order = np.argsort(cap / np.where(rate > 0, rate, 1.0), axis=1)
    rate, cap = np.take_along_axis(rate, order, 1), np.take_along_axis(cap, order, 1)

    rest = demand[:, None] - np.pad(cap.cumsum(axis=1), ((0, 0), (1, 0)))
    other_rate = np.pad(rate[:, ::-1].cumsum(axis=1)[:, ::-1], ((0, 0), (0, 1)))
    times = np.where(rest > 0, np.inf, 0.0)
    np.divide(rest, other_rate, out=times, where=(rest > 0) & (other_rate > 0))
    return np.where(rate.any(axis=1), times.max(axis=1), 0.0)
