"""Destination-based routing: mod-k or edge colouring, breakout local search, then CP-SAT.

A switch has one next hop per target, in all steps of the workload. The objective is the sum over
the steps of their repeats times the time of their busiest link. Since the routes couple the steps,
all steps are searched together.

A *group* is the traffic of all steps from one leaf to one target, and takes one route. A *route* is
the number of a path: a spine, with one of the parallel links (*lanes*) up to it and one down from
it. A route has one link in each *tier*, such as the uplinks and the downlinks. Groups with the same
target that meet at a switch must leave it on the same link.

The search proceeds for as long as the time exceeds its lower bound:

1. Routes follow from the index of the target (mod-k), or from an edge colouring.
2. Local search moves groups off the links that exceed a goal time, and raises the weights of
   links that stay overloaded (the breakout method; Morris 1993).
3. CP-SAT solves small instances exactly.
"""

import functools
from dataclasses import replace
from typing import TYPE_CHECKING

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray, IntArray
from planner.models.base.grouping import rank_by, sum_by
from planner.models.base.rounding import COMBINATORIAL, CONTINUOUS
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.routes import NO_LINK, NO_PATH, Routed, Routes
from planner.models.flow_splitting.network.traffic import Flows, Pins
from planner.models.flow_splitting.plan import HASHED
from planner.models.flow_splitting.plans.listing import FabricPlan, list_subflows
from planner.models.flow_splitting.plans.next_hops import is_mod_k, link_tails, next_hops, targets
from planner.models.flow_splitting.view import View
from planner.solvers.contract import Answer, Run
from planner.solvers.engines.cp_model import load_cp_model
from planner.solvers.flow_splitting.common.answer import certificate_for, simple_proofs
from planner.solvers.flow_splitting.common.heuristics.construction import (
    FIT_FACTOR,
    colour_routes,
    rehash_broken,
)
from planner.solvers.flow_splitting.common.subflows import explicit_plan

if TYPE_CHECKING:
    from ortools.sat.python.cp_model import CpModel

UPLINKS, DOWNLINKS = 0, 1
"""The first two tiers. Multi-port NICs add two more, for their ports up and down."""
TICKS = 1e9
"""Integer time units of the CP-SAT model per completion time of the best routes."""

# The constants below are tuning values.
MAX_ROUNDS = 500
"""Most rounds of local search, if the run has no time limit."""
PATIENCE = 50
"""Rounds without progress after which local search gives up a goal time."""
PROGRESS_FACTOR = 0.99
"""A round makes progress if it lowers the cost by this factor."""
CANDIDATES = 256
"""Most groups whose moves a round evaluates."""
PENALTY = 0.2
"""Increase of an overloaded link's weight per round."""
MAX_CPSAT_CHOICES = 20_000
"""Groups times routes up to which CP-SAT is used."""
CPSAT_SECONDS, CPSAT_TIME_SHARE = 5.0, 0.9
"""Time for CP-SAT without a time limit, and its share of the remaining time with one."""
QUICK_FLOWS, QUICK_ROUNDS, QUICK_WORK = 500_000, 100, 3_000_000
"""Limits of the search in `prefer_routes`: flows, rounds, and rounds times groups."""


def prefer_routes(instance: FlowSplitting, answer: Answer, run: Run) -> Answer:
    """Replace unsplit flows by routes per target, if a short search finds some as fast."""
    view = instance.view
    plan = answer.plan

    # Routes per target are sought only on two tiers. A mod-k plan is such a routing already.
    if not isinstance(plan, FabricPlan) or is_mod_k(plan) or instance.topology.kind != "leaf_spine":
        return answer

    # Other paths could delay single flows or jobs, whose times are reported too.
    workload = instance.workload
    if view.pins or workload.jobs or workload.fluid or workload.demands:
        return answer
    if sum(len(step.traffic) for step in view.steps) > QUICK_FLOWS:
        return answer

    # A flow is split if it has a subflow with a number above 0.
    is_split = any(subflows.number_in_flow().any() for subflows in list_subflows(view, plan))
    if is_split:
        return answer

    # A conflict is a switch that sends to one target on several links. A plan without conflicts
    # has routes per target already.
    if not len(next_hops(view, plan).conflicts):
        return answer

    search = DestinationRoutingSearch(view, run)
    search.rounds_left = min(QUICK_ROUNDS, QUICK_WORK // search.group_count)
    per_target = search.improve()
    # `FIT_FACTOR` is just above 1, and allows for rounding errors.
    if search.total_time <= (answer.objective or 0.0) * FIT_FACTOR:
        return replace(answer, plan=per_target.plan, objective=per_target.objective)
    return answer


class DestinationRoutingSearch:
    """The search for a route per group, which starts from the mod-k routes.

    Attributes
    ----------
    routes
        The numbering of routes and links, for the flows of all steps in one list. Real links come
        after two placeholders: `NO_LINK` for a skipped tier, and `NO_PATH` for an invalid route.
    group_of_flow, step_of_flow
        The group and the step of each flow in that list.
    first_flow, target
        By group: a flow that stands for it, and its target.
    size
        Bytes[group, step].
    switch_of_link, rate
        By link: the switch that sends on it, and its rate, which is infinite if the link is down.
    repeat, bound
        By step: how often it runs, and a lower bound on its time.
    best_route, times
        The best route[group] so far, and the time[step] that it takes.
    rounds_left
        The rounds of local search that may still run.
    """

    def __init__(self, view: View, run: Run) -> None:
        assert view.fabric is not None
        self.view = view
        self.run = run
        self.rng = run.rng("per target")
        self.rounds_left = MAX_ROUNDS if run.remaining() is None else np.inf

        step_flows = [step.flows for step in view.steps]
        step_count = len(step_flows)
        flows = _concatenate_flows(step_flows, view.pins)
        self.step_of_flow = np.repeat(np.arange(step_count), list(map(len, step_flows)))
        self.repeat = np.array([step.repeat for step in view.steps])
        # This search leaves no target to ECMP, so it may use the bounds for unsplit flows.
        self.bound = np.array([proof.value for proof in simple_proofs(view.fully_pinned)])

        routes = self.routes = Routes(view.fabric, flows, keeps_pins=True)
        self.switch_of_link = link_tails(routes)
        self.rate = np.where(routes.rate > 0, routes.rate, np.inf)

        self.first_flow, self.group_of_flow = _group_flows(routes)
        self.group_count = len(self.first_flow)
        self.target = targets(routes)[self.first_flow]

        # `cell` is the flat index of [group, step] for each flow that needs a route.
        cell = (self.group_of_flow * step_count + self.step_of_flow)[routes.routed]
        self.size = sum_by(cell, flows.size[routes.routed], self.group_count, step_count)

        # An *entry* is a group together with a step in which it sends.
        self._group_of_entry, self._step_of_entry = np.nonzero(self.size)

        self.best_route = np.zeros_like(self.first_flow)
        self.times = np.full(step_count, np.inf)
        self._submit_start(_mod_k_routes(routes))

    @property
    def total_time(self) -> float:
        """The completion time of the best routes."""
        return float(self.repeat @ self.times)

    @property
    def total_bound(self) -> float:
        """A lower bound on the completion time of any routes."""
        return float(self.repeat @ self.bound)

    def solve(self) -> Answer:
        """Search locally, and solve small instances exactly if a gap remains."""
        self.improve()
        return self.finish()

    def improve(self) -> Answer:
        """Run the heuristics for as long as a gap and time remain."""
        for stage in (self._start_coloured, self._tighten_each_step):
            if self._has_gap() and self.run.stopping() is None:
                stage()
                self.run.report("routes per target", answer=self.answer())
        return self.answer()

    def finish(self) -> Answer:
        """Close the gap of a small instance with CP-SAT; otherwise note why a gap remains."""
        if self._has_gap() and self.group_count * self.routes.count <= MAX_CPSAT_CHOICES:
            return self._solve_cpsat()

        reason = self.run.stopping()
        # A run without a time limit is limited by rounds instead.
        if reason is None and self.rounds_left == 0:
            reason = "time"
        return replace(self.answer(), stopped_by=reason if self._has_gap() else None)

    def answer(self) -> Answer:
        """Return the best plan, with the closed-form bounds."""
        routed = self.routes.routed
        subflows = Routed(
            flow=rank_by(self.step_of_flow)[routed],  # A plan numbers the flows within each step.
            route=self.best_route[self.group_of_flow[routed]],
            size=self.routes.flows.size[routed],
        )
        plan = explicit_plan(self.routes.fabric, [subflows])
        plan = plan.model_copy(update={"step": self.step_of_flow[routed]})

        certificate = certificate_for(self.view, simple_proofs(self.view), at=self.total_time)
        return Answer(plan=plan, objective=self.total_time, certificate=certificate)

    def links_of_all_routes(self, group: int) -> IntArray:
        """Return link[tier, route] of a group."""
        return self.routes.every(self.first_flow[[group]])[:, 0]

    def next_hops_of_others(self, route: IntArray, groups: IntArray) -> IntArray:
        """Return the next hops that other groups with the same target fix, under route[group].

        The result is link[position in `groups`, switch], or `NO_LINK` where no next hop is fixed.
        A group whose route is `HASHED` is left to ECMP, and fixes none.
        """
        # The peers are the groups that fix next hops towards any of these targets.
        peers = np.flatnonzero(np.isin(self.target, self.target[groups]) & (route != HASHED))
        peer_links = self.routes.links(self.first_flow[peers], route[peers])  # By [tier, peer].

        # Each of `groups` must follow the links of every other peer with its own target.
        has_same_target = self.target[groups[:, None]] == self.target[peers]
        position, peer = np.nonzero(has_same_target & (groups[:, None] != peers))
        links = peer_links[:, peer]

        # An extra last column takes the placeholder links, whose switch is -1.
        switch_count = self.switch_of_link.max() + 1
        next_hop = np.full((len(groups), switch_count + 1), NO_LINK)
        next_hop[position, self.switch_of_link[links]] = links
        return next_hop

    def _has_gap(self) -> bool:
        # A requested gap of at most `CONTINUOUS`, the tolerance of LPs, asks for the optimum. No LP
        # is involved here, so the tighter tolerance `COMBINATORIAL` is used then.
        gap = self.run.budget.gap if self.run.budget.gap > CONTINUOUS else COMBINATORIAL
        return self.total_time > self.total_bound * (1 + gap)

    def _start_coloured(self) -> None:
        """Choose by an equitable edge colouring of the step in which a group sends most."""
        route_of_flow = np.zeros_like(self.step_of_flow)
        heaviest_step = (self.size * self.repeat).argmax(axis=1)

        for step in np.unique(heaviest_step):
            # edges[flow] is 1 for the first flow of each group that sends most in this step, and 0
            # for all other flows. Each of these groups is thus one edge to colour.
            edges = np.bincount(
                self.first_flow[heaviest_step == step], minlength=len(route_of_flow)
            )
            coloured = colour_routes(self.routes, edges)
            route_of_flow[coloured.flow] = coloured.route

        self._submit_start(route_of_flow)

    def _submit_start(self, route_of_flow: IntArray) -> None:
        """Submit the route of each group's first flow, moved off failed links and conflicts."""
        subflows = Routed(self.first_flow, route_of_flow[self.first_flow], self.size.sum(axis=1))
        route = rehash_broken(self.routes, subflows, self.rng).route

        # Groups with one target must leave a leaf on the same link, so they copy one whole route.
        route = route[self._leaders(route, UPLINKS)]

        # At a spine they need to share only the lane down, which is the last digit of a route.
        _, _, _, down_lanes = self.routes.shape
        down_lane = route % down_lanes
        route = route - down_lane + down_lane[self._leaders(route, DOWNLINKS)]

        self._submit(route)

    def _leaders(self, route: IntArray, tier: int) -> IntArray:
        """Return for each group the first one with the same target and the same switch in a tier.

        A group whose route has no real link in this tier is its own leader.
        """
        link = self.routes.links(self.first_flow, route)[tier]
        target_and_switch = self.target * len(self.switch_of_link) + self.switch_of_link[link]
        unique_negative = -1 - self.first_flow
        key = np.where(link > NO_PATH, target_and_switch, unique_negative)

        _, first_with_key, key_index = np.unique(key, return_index=True, return_inverse=True)
        return np.asarray(first_with_key[key_index])

    def _submit(self, route: IntArray) -> tuple[FloatArray, IntArray]:
        """Keep route[group] if faster; return busy time[step, link] and link[tier, group]."""
        links = self.routes.links(self.first_flow, route)

        # Each entry loads one link in every tier.
        group, step = self._group_of_entry, self._step_of_entry
        cell = step * len(self.rate) + links[:, group]  # Flat [step, link], by [tier, entry].
        size_per_tier = np.tile(self.size[group, step], len(links))
        link_time = sum_by(cell.ravel(), size_per_tier, len(self.bound), len(self.rate)) / self.rate

        # A step is no faster than its bound, so nothing is gained by links that finish earlier.
        times = np.maximum(link_time.max(axis=1), self.bound)
        if self.repeat @ times * FIT_FACTOR < self.total_time:
            self.best_route = route.copy()
            self.times = times
        return link_time, links

    def _tighten_each_step(self) -> None:
        """Halve the gap of one step at a time, since not all steps may reach their bounds."""
        largest_gap_first = np.argsort(self.repeat * (self.bound - self.times))
        for step in largest_gap_first:
            # Continue while the step is above its bound and the last descent has shortened it.
            previous_time = np.inf
            while (
                self.bound[step] * FIT_FACTOR < self.times[step] < previous_time and self._has_gap()
            ):
                previous_time = self.times[step]
                goal_times = self.times.copy()
                goal_times[step] = (previous_time + self.bound[step]) / 2
                self._descend(goal_times)

    def _descend(self, goal_times: FloatArray) -> None:
        """Search from the best routes for some in which no link exceeds goal_times[step].

        The cost is the sum over steps and links of repeat / goal time * excess time ** 2.
        """
        route = self.best_route.copy()

        # A step with the goal 0 has no traffic. An infinite limit gives it the weight 0.
        limit = np.where(goal_times > 0, goal_times, np.inf)[:, None]  # By [step, 1].
        step_weight = self.repeat[:, None] / limit
        link_weight = np.ones((len(limit), len(self.rate)))  # By [step, link].

        cost_at_last_progress = np.inf
        stalled_rounds = 0
        while stalled_rounds < PATIENCE and self.rounds_left > 0 and self.run.stopping() is None:
            link_time, links = self._submit(route)
            is_overloaded = link_time > limit * FIT_FACTOR
            if not is_overloaded.any():
                return

            excess = link_time - limit
            cost = (step_weight * _squared_excess(excess)).sum()
            if cost < PROGRESS_FACTOR * cost_at_last_progress:
                cost_at_last_progress = cost
                stalled_rounds = 0
            else:
                stalled_rounds += 1

            link_weight[is_overloaded] += PENALTY

            movers = self._groups_on_overloaded_links(links, is_overloaded)
            candidates = self.rng.permutation(movers)[:CANDIDATES]
            self._move(route, candidates, excess, step_weight * link_weight)
            self.rounds_left -= 1

    def _groups_on_overloaded_links(self, links: IntArray, is_overloaded: BoolArray) -> IntArray:
        """Return each group once for every step in which it sends over an overloaded link.

        The arguments are link[tier, group] and a mask by [step, link].
        """
        group, step = self._group_of_entry, self._step_of_entry
        meets_overload = is_overloaded[step, links[:, group]].any(axis=0)  # By entry.
        return np.asarray(group[meets_overload])

    def _move(
        self, route: IntArray, groups: IntArray, excess: FloatArray, weight: FloatArray
    ) -> None:
        """Move some of `groups` to their cheapest routes, changing route[group] in place.

        `excess` is the time of a link above its goal time, and `weight` that of its square in the
        cost. Both are by [step, link].
        """
        all_links = self.routes.every(self.first_flow[groups])  # By [tier, candidate, route].
        cost = self._route_costs(route, groups, all_links, excess, weight)
        cost += 1e-12 * cost.max() * self.rng.random(cost.shape)  # Breaks ties.
        cost[self._barred_routes(route, groups, all_links)] = np.inf

        # List the candidates that have a cheaper route, the greatest saving first.
        current_cost = cost[np.arange(len(groups)), route[groups]]
        change = cost.min(axis=1) - current_cost
        improving_count = (change < 0).sum()
        chosen = np.argsort(change)[:improving_count]

        # So that the moves share no link, keep only the first of each sending leaf, and then only
        # the first of each receiving leaf.
        for leaf_of_flow in (self.routes.flows.source, self.routes.flows.target):
            leaf = leaf_of_flow[self.first_flow[groups[chosen]]]
            is_first_of_leaf = rank_by(leaf) == 0
            chosen = chosen[is_first_of_leaf]
        route[groups[chosen]] = cost[chosen].argmin(axis=1)

    def _barred_routes(self, route: IntArray, groups: IntArray, all_links: IntArray) -> BoolArray:
        """Return by [candidate, route] whether a link is down, or contradicts another group."""
        # For each of `all_links`, look up the next hop that other groups have fixed at its switch.
        next_hop = self.next_hops_of_others(route, groups)
        candidate = np.arange(len(groups))[:, None]
        required_link = next_hop[candidate, self.switch_of_link[all_links]]

        has_conflict = (required_link != NO_LINK) & (required_link != all_links)
        is_down = self.routes.rate[all_links] == 0
        return np.asarray((is_down | has_conflict).any(axis=0))

    def _route_costs(
        self,
        route: IntArray,
        groups: IntArray,
        all_links: IntArray,
        excess: FloatArray,
        weight: FloatArray,
    ) -> FloatArray:
        """Return the cost[candidate, route] that each of `groups` adds if it is reinserted."""
        # List the entries of these candidates. Links and times are by [tier, entry, route].
        candidate, step = np.nonzero(self.size[groups])
        group = groups[candidate]
        links = all_links[:, candidate]
        current_links = all_links[:, candidate, route[group], None]

        own_time = self.size[group, step, None] / self.rate[links]

        # Take the group off its current links, and then add it to the links of each route.
        time_removed = np.where(links == current_links, own_time, 0.0)
        without_group = excess[step[:, None], links] - time_removed
        added_square = _squared_excess(without_group + own_time) - _squared_excess(without_group)
        entry_cost = (weight[step[:, None], links] * added_square).sum(axis=0)

        # Sum over the entries of each candidate, which are consecutive.
        first_entry = np.searchsorted(candidate, np.arange(len(groups)))
        cost: FloatArray = np.add.reduceat(entry_cost, first_entry)
        return cost

    def _solve_cpsat(self) -> Answer:
        """Minimise the completion time with CP-SAT, starting from the best routes."""
        from planner.solvers.engines.cpsat import solve_cpsat

        # A choice is a group with a working route.
        all_links = self.routes.every(self.first_flow)
        group, route = np.nonzero(self.routes.rate[all_links].all(axis=0))
        ticks_per_second = TICKS / self.total_time
        model = self._build_model(group, route, all_links[:, group, route], ticks_per_second)

        # With large coefficients, presolve has cut off the optimum of this model.
        options = {"cp_model_presolve": False}
        max_seconds = CPSAT_SECONDS if self.run.remaining() is None else None
        run = self.run.part(CPSAT_TIME_SHARE, max_seconds)
        outcome = solve_cpsat(model, run=run, scale=ticks_per_second, options=options)

        if outcome.values is not None:
            # The choices are sorted by group, and each group makes one. The chosen routes are
            # therefore in the order of the groups.
            is_chosen = outcome.values[: len(route)] > 0
            self._submit(route[is_chosen])
        return replace(
            self.answer(),
            solver_bound=outcome.bound,
            solver="CP-SAT",
            stopped_by=outcome.stopped_by,
            backends=outcome.backends,
            deterministic=False,
        )

    def _build_model(
        self, group: IntArray, route: IntArray, links: IntArray, ticks_per_second: float
    ) -> "CpModel":
        """Return the model for group[choice], route[choice] and links[tier, choice].

        Its first variables are a Boolean per choice. Times are rounded down to whole ticks, so the
        solver's bound is valid.
        """
        model: CpModel = load_cp_model().CpModel()

        # Each group makes exactly one of its choices, which are consecutive.
        is_chosen = np.array([model.new_bool_var("") for _ in group])
        group_starts = np.flatnonzero(np.diff(group)) + 1
        for choices_of_group in np.split(is_chosen, group_starts):
            model.add_exactly_one(choices_of_group)

        # The time of a step includes its repeats.
        step_ticks = ticks_per_second * self.repeat
        step_times = [
            model.new_int_var(int(bound), int(TICKS), "") for bound in step_ticks * self.bound
        ]

        # One variable per switch and target holds the next hop; it is created on first use.
        next_hop = functools.cache(lambda switch, target: model.new_int_var(0, len(self.rate), ""))
        for link in np.unique(links[links > NO_PATH]).tolist():
            on_link = np.flatnonzero((links == link).any(axis=0))
            switch = self.switch_of_link[link]
            for target, literal in zip(
                self.target[group[on_link]], is_chosen[on_link], strict=True
            ):
                model.add(next_hop(switch, target) == link).only_enforce_if(literal)

            # Ticks[choice, step] on this link. Any value above `TICKS` rules a choice out.
            ticks = np.minimum(self.size[group[on_link]] * step_ticks / self.rate[link], 2 * TICKS)
            for step_time, weights in zip(step_times, ticks.astype(np.int64).T, strict=True):
                model.add(is_chosen[on_link] @ weights <= step_time)

        model.minimize(sum(step_times))
        for variable, is_best in zip(is_chosen, route == self.best_route[group], strict=True):
            model.add_hint(variable, bool(is_best))
        return model


def _group_flows(routes: Routes) -> tuple[IntArray, IntArray]:
    """Return the first flow of each group, and the group of each flow.

    Some fabrics consist of parallel networks (*planes*), in each of which a NIC has a port. A NIC
    then chooses its port as a switch chooses its next hop, so a group starts at a NIC instead of a
    leaf. A flow that names only its leaf has no such NIC, and forms a group of its own.
    """
    flows = routes.flows
    has_planes = routes.fabric.is_tiered
    is_own_group = has_planes & (flows.source_host < 0)

    # `commodities` groups the flows by their sender and by this key.
    key = np.where(is_own_group, np.arange(len(flows)), targets(routes))
    return routes.commodities(key)


def _mod_k_routes(routes: Routes) -> IntArray:
    """Return route[flow] by the index of the target, shifted per leaf so that all links are used.

    For example, take 4 hosts per leaf and 8 spines. The index alone would use only the spines 0 to
    3. With the shift, leaf 0 uses the spines 4 to 7 towards leaf 1, and 0 to 3 towards leaf 2.
    """
    fabric, flows = routes.fabric, routes.flows

    # The appended 0 serves the ends of flows that have no host, and so the host -1.
    index_on_leaf = np.append(fabric.host_place, 0)
    hosts_per_leaf = index_on_leaf.max() + 1
    leaf_shift = hosts_per_leaf * (flows.source + flows.target)
    shifted_index = index_on_leaf[flows.target_host] + leaf_shift

    # Consecutive indices take the spines in turn, and each full turn takes the next lane. If the
    # fabric has planes, these are the lanes, and the sender's index shifts them too.
    plane_offset = index_on_leaf[flows.source_host] if fabric.is_tiered else 0
    lane = (shifted_index // fabric.spines + plane_offset) % fabric.lanes
    spine = (shifted_index + lane) % fabric.spines

    # A route has the number 0 for a switch that it skips.
    spine = np.where(flows.source != flows.target, spine, 0)
    return routes.number(up=lane, spine=spine, core=np.zeros_like(lane), down=lane)


def _concatenate_flows(step_flows: list[Flows], pins: Pins | None) -> Flows:
    """Return the flows of all steps as one list, with the hosts whose NICs carry them."""
    senders, receivers = zip(*(flows.nics for flows in step_flows), strict=True)
    return Flows(
        source=np.concatenate([flows.source for flows in step_flows]),
        target=np.concatenate([flows.target for flows in step_flows]),
        size=np.concatenate([flows.size for flows in step_flows]),
        source_host=np.concatenate(senders),
        target_host=np.concatenate(receivers),
        pins=pins,
    )


def _squared_excess(excess: FloatArray) -> FloatArray:
    return np.square(np.maximum(excess, 0.0))
