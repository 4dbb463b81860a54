"""Puts the rules of a fabric into its view: lower rates, barred links and caps."""

from collections.abc import Sequence
from dataclasses import replace
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray
from planner.models.flow_splitting.network.routes import LEAF_DOWN, LEAF_UP, Routes
from planner.models.flow_splitting.network.traffic import Bars
from planner.models.flow_splitting.plan import pinned_part, uses_ecmp
from planner.models.flow_splitting.plans.listing import FabricPlan, list_subflows
from planner.models.flow_splitting.plans.next_hops import table_keys
from planner.models.flow_splitting.view import View


class Avoidance(NamedTuple):
    """A rule that keeps some flows off some links."""

    path: str
    """The constraint as a field of the instance."""
    flows: BoolArray | bool
    """Whether it selects each flow, of all steps in one list."""
    links: BoolArray


def with_rates(view: View, rate: FloatArray) -> View:
    """Return the view with another rate[link] between its switches."""
    fabric = view.fabric
    assert fabric is not None
    routes = Routes(fabric)
    _, *flat_tiers = np.split(rate, routes.tier_start[:-1])
    up, down, *others = (
        flat.reshape(tier.shape) for flat, tier in zip(flat_tiers, routes.tiers, strict=True)
    )

    fabric = replace(fabric, up=up, down=down)
    if fabric.core is not None:
        fabric = replace(fabric, core=others[0], core_down=others[1])
    return replace(view, fabric=fabric)


def with_bars(view: View, rules: Sequence[Avoidance]) -> View:
    """Return the view whose flows are barred from the links that they must avoid."""
    assert view.fabric is not None
    steps = [Routes(view.fabric, step.flows) for step in view.steps]
    is_bound = np.array([rule.flows & _may_meet(steps, rule.links) for rule in rules])
    if not is_bound.any():
        return view

    if view.per_target:  # Flows that share an entry of a forwarding table share their route.
        key = np.concatenate([table_keys(routes) for routes in steps])
        is_bound = np.array([np.isin(key, key[of_rule]) for of_rule in is_bound])

    # Flows under the same rules form a class. A leading flow under none keeps class 0 free.
    is_bound = np.pad(is_bound, ((0, 0), (1, 0)))
    flow_class = np.zeros(is_bound.shape[1], dtype=np.int64)
    for of_rule in is_bound:
        _, first, flow_class = np.unique(2 * flow_class + of_rule, True, True)
    rules_by_class = [np.flatnonzero(column).tolist() for column in is_bound[:, first].T]

    links = np.array([rule.links for rule in rules])
    barred = np.array([links[own].any(axis=0) for own in rules_by_class])
    paths = tuple(tuple(rules[rule].path for rule in own) for own in rules_by_class)

    step_ends = np.cumsum([len(routes.flows) for routes in steps])
    barred_steps = tuple(
        replace(step, traffic=replace(step.flows, bars=Bars(classes, barred, paths)))
        for step, classes in zip(view.steps, np.split(flow_class[1:], step_ends), strict=False)
    )
    return replace(view, steps=barred_steps)


def _may_meet(steps: Sequence[Routes], links: BoolArray) -> BoolArray:
    """Return whether each flow has an end with one of the given links that works."""
    meets = []
    for routes in steps:
        ends = list(routes.ends)
        if routes.fabric.port is not None:  # A flow within a leaf may change planes at a spine.
            ends[LEAF_UP], ends[LEAF_DOWN] = routes.flows.source, routes.flows.target

        _, *by_tier = np.split(links & (routes.rate > 0), routes.tier_start[:-1])
        of_step = np.zeros(len(routes.flows), dtype=bool)
        for end, rates, of_tier in zip(ends, routes.tiers, by_tier, strict=True):
            of_step |= (end >= 0) & of_tier.reshape(len(rates), -1).any(axis=1)[end]
        meets.append(of_step)
    return np.concatenate(meets)


def crosses_bars(view: View, plan: object) -> bool:
    """Return whether a plan hashes a flow that has barred links, or sends it over one."""
    if not view.has_bars or not isinstance(plan, FabricPlan):
        return False

    assert view.fabric is not None
    for listed in list_subflows(view, pinned_part(plan) if uses_ecmp(plan) else plan):
        routes = Routes(view.fabric, listed.flows, keeps_pins=True)
        flow, route, _ = listed.routed(routes)
        blocked = flow[routes.width(flow, route) == 0]
        hashed = np.setdiff1d(routes.flows_to_route, flow)
        if listed.flows.has_bars[np.append(blocked, hashed)].any():
            return True
    return False
