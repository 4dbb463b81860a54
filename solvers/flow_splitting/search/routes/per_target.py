"""Destination-based routing: mod-k or edge colouring, breakout local search, then CP-SAT.

A switch has one next hop per target, in all steps. A group is the traffic of all steps from one
leaf (with planes: from one NIC) to one target. It takes one route, and the groups of a target that
meet at a switch leave it on the same link. Since routes couple the steps, they are searched
together. The local search raises the weights of links that stay overloaded (the breakout method;
Morris 1993).
"""

import functools
from dataclasses import replace

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.grouping import rank_by, sum_by
from planner.models.base.rounding import COMBINATORIAL, CONTINUOUS
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.routes import NO_LINK, NO_PATH, Routed, Routes
from planner.models.flow_splitting.network.traffic import Flows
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

MAX_ROUNDS, PATIENCE = 500, 50
"""Most rounds of local search without a time limit, and without progress."""
PROGRESS_FACTOR = 0.99
"""A round makes progress if it lowers the cost by this factor."""
CANDIDATES = 256
"""Groups whose moves a round evaluates."""
PENALTY = 0.2
"""Increase of an overloaded link's weight per round."""
MAX_CPSAT_CHOICES = 20_000
"""Groups times routes up to which CP-SAT is used."""
CPSAT_SECONDS, CPSAT_TIME_SHARE = 5.0, 0.9
"""Time for CP-SAT without a time limit, and its share of the remaining time with one."""
TICKS = 1e9
"""Integer time units per completion time of the incumbent."""
QUICK_FLOWS, QUICK_ROUNDS, QUICK_WORK = 500_000, 100, 3_000_000
"""The search that only breaks a tie: most flows, rounds, and rounds times groups."""


def prefer_routes(instance: FlowSplitting, answer: Answer, run: Run) -> Answer:
    """Exchange unsplit flows for routes per target, if a short search finds some as fast."""
    view, plan, workload = instance.view, answer.plan, instance.workload
    if not isinstance(plan, FabricPlan) or is_mod_k(plan) or instance.topology.kind != "leaf_spine":
        return answer
    flows = sum(len(step.traffic) for step in view.steps)
    # Other paths could delay single flows or jobs, whose times are reported too.
    if view.pins or workload.jobs or workload.fluid or workload.demands or flows > QUICK_FLOWS:
        return answer
    is_split = any(subflows.number_in_flow().any() for subflows in list_subflows(view, plan))
    if is_split or not len(next_hops(view, plan).conflicts):
        return answer
    search = DestinationRoutingSearch(view, run)
    search.rounds = min(QUICK_ROUNDS, QUICK_WORK // len(search.first))
    routed = search.improve()
    is_as_fast = search.repeat @ search.times <= (answer.objective or 0.0) * FIT_FACTOR
    return replace(answer, plan=routed.plan, objective=routed.objective) if is_as_fast else answer


class DestinationRoutingSearch:
    """The best route[group] so far, and the times[step] that it takes."""

    def __init__(self, view: View, run: Run) -> None:
        assert view.fabric is not None
        self.view, self.run, self.rng = view, run, run.rng("per target")
        self.rounds = MAX_ROUNDS if run.remaining() is None else np.inf
        steps = [step.flows for step in view.steps]
        columns = zip(*((f.source, f.target, f.size, *f.nics) for f in steps), strict=True)
        source, target, size, sender, receiver = map(np.concatenate, columns)
        flows = Flows(source, target, size, sender, receiver, pins=view.pins)
        self.routes = routes = Routes(view.fabric, flows, keeps_pins=True)
        # A flow from a whole leaf has no NIC whose route would fix its plane.
        is_free = view.fabric.is_tiered & (sender < 0)
        key = np.where(is_free, np.arange(len(flows)), targets(routes))
        self.first, self.group = routes.commodities(key)  # Flow[group] and group[flow].
        self.step = np.repeat(np.arange(len(steps)), [len(step_flows) for step_flows in steps])
        cell = (self.group * len(steps) + self.step)[routes.routed]
        self.size = sum_by(cell, size[routes.routed], len(self.first), len(steps))
        self.target, self.tail = targets(routes)[self.first], link_tails(routes)
        self.entries = np.nonzero(self.size)
        self.rate = np.where(routes.rate > 0, routes.rate, np.inf)
        self.repeat = np.array([step.repeat for step in view.steps])
        self.bound = np.array([proof.value for proof in simple_proofs(view.fully_pinned)])
        self.best, self.times = self.first, np.full(len(steps), np.inf)
        self._start_mod_k()

    def solve(self) -> Answer:
        """Search locally, and solve small instances exactly if a gap remains."""
        self.improve()
        return self.finish()

    def finish(self) -> Answer:
        """Close the gap of a small instance with CP-SAT."""
        if self._is_open() and len(self.first) * self.routes.count <= MAX_CPSAT_CHOICES:
            return self._solve_cpsat()
        reason = self.run.stopping() or (None if self.rounds else "time")
        return replace(self.answer(), stopped_by=reason if self._is_open() else None)

    def improve(self) -> Answer:
        """Run the heuristics for as long as a gap and time remain."""
        for stage in (self._start_coloured, self._tighten_each_step):
            if self._is_open() and self.run.stopping() is None:
                stage()
                self.run.report("routes per target", answer=self.answer())
        return self.answer()

    def answer(self) -> Answer:
        """Return the best plan, with the closed-form bounds."""
        routed = self.routes.routed
        size = self.routes.flows.size
        time = float(self.repeat @ self.times)
        subflows = Routed(rank_by(self.step)[routed], self.best[self.group[routed]], size[routed])
        plan = explicit_plan(self.routes.fabric, [subflows]).model_copy(
            update={"step": self.step[routed]}
        )
        certificate = certificate_for(self.view, simple_proofs(self.view), at=time)
        return Answer(plan=plan, objective=time, certificate=certificate)

    def _is_open(self) -> bool:
        gap = self.run.budget.gap if self.run.budget.gap > CONTINUOUS else COMBINATORIAL
        return bool(self.repeat @ self.times > self.repeat @ self.bound * (1 + gap))

    def _start_mod_k(self) -> None:
        """Choose by the index of the target, shifted per leaf so that all links are used."""
        fabric, flows = self.routes.fabric, self.routes.flows
        place = np.append(fabric.host_place, 0)
        slot = place[flows.target_host] + (place.max() + 1) * (flows.source + flows.target)
        plane_offset = place[flows.source_host] if fabric.is_tiered else 0
        lane = (slot // fabric.spines + plane_offset) % fabric.lanes
        spine = np.where(flows.source != flows.target, (slot + lane) % fabric.spines, 0)
        self._start(self.routes.number(lane, spine, np.zeros_like(lane), lane))

    def _start_coloured(self) -> None:
        """Choose by an equitable edge colouring of the step in which a group sends most."""
        route = np.zeros_like(self.step)
        heaviest = (self.size * self.repeat).argmax(axis=1)
        for step in np.unique(heaviest):
            pieces = np.bincount(self.first[heaviest == step], minlength=len(route))
            coloured = colour_routes(self.routes, pieces)
            route[coloured.flow] = coloured.route
        self._start(route)

    def _start(self, route: IntArray) -> None:
        """Submit route[flow] of each group's first flow, moved off failed links and conflicts."""
        subflows = Routed(self.first, route[self.first], self.size.sum(axis=1))
        route = rehash_broken(self.routes, subflows, self.rng).route
        # Groups follow the first with their target at their leaf, which decides the whole route,
        # and at their spine, which decides its last digit: the lane down.
        for tier, choices in enumerate((self.routes.count, self.routes.shape[3])):
            link = self.routes.links(self.first, route)[tier]
            key = np.where(
                link > NO_PATH, self.target * len(self.tail) + self.tail[link], ~self.first
            )
            _, leader, place = np.unique(key, return_index=True, return_inverse=True)
            route += route[leader[place]] % choices - route % choices
        self._submit(route)

    def _submit(self, route: IntArray) -> tuple[FloatArray, IntArray]:
        """Keep faster routes; return busy time[step, link] and link[tier, group]."""
        (group, step), links = self.entries, self.routes.links(self.first, route)
        cells, size = step * len(self.rate) + links[:, group], self.size[group, step]
        load = sum_by(cells.ravel(), np.tile(size, len(links)), len(self.bound), len(self.rate))
        times = np.maximum((load / self.rate).max(axis=1), self.bound)
        if self.repeat @ times * FIT_FACTOR < self.repeat @ self.times:
            self.best, self.times = route.copy(), times
        return load / self.rate, links

    def _descend(self, goal: FloatArray) -> None:
        """Lower the weighted squares of the time by which links exceed goal[step]."""
        route, least_cost, stalled = self.best.copy(), np.inf, 0
        (group, step), goal = self.entries, np.where(goal > 0, goal, np.inf)[:, None]
        scale = self.repeat[:, None] / goal
        weight = np.ones((len(goal), len(self.rate)))
        while stalled < PATIENCE and self.rounds > 0 and self.run.stopping() is None:
            link_time, links = self._submit(route)
            is_overloaded = link_time > goal * FIT_FACTOR
            if not is_overloaded.any():
                return
            cost = (scale * _squared_excess(link_time - goal)).sum()
            least_cost, stalled = (
                (cost, 0) if cost < PROGRESS_FACTOR * least_cost else (least_cost, stalled + 1)
            )
            weight[is_overloaded] += PENALTY
            candidates = self.rng.permutation(
                group[is_overloaded[step, links[:, group]].any(axis=0)]
            )
            self._move(route, candidates[:CANDIDATES], link_time - goal, scale * weight)
            self.rounds -= 1

    def _move(
        self, route: IntArray, groups: IntArray, excess: FloatArray, weight: FloatArray
    ) -> None:
        """Make the best moves of `groups`; one per leaf, so that they are independent."""
        options, rows = self.routes.every(self.first[groups]), np.arange(len(groups))
        row, step = np.nonzero(self.size[groups])
        links, current = options[:, row], options[:, row, route[groups[row]], None]
        time = self.size[groups[row], step, None] / self.rate[links]
        rest = excess[step[:, None], links] - np.where(links == current, time, 0.0)
        rise = weight[step[:, None], links] * (_squared_excess(rest + time) - _squared_excess(rest))
        cost = np.add.reduceat(rise.sum(axis=0), np.searchsorted(row, rows))
        cost += 1e-12 * cost.max() * self.rng.random(cost.shape)
        fixed = self.hops_of_others(route, groups)[rows[:, None], self.tail[options]]
        is_forbidden = (self.routes.rate[options] == 0) | ((fixed != NO_LINK) & (fixed != options))
        cost[is_forbidden.any(axis=0)] = np.inf
        change = cost.min(axis=1) - cost[rows, route[groups]]
        chosen = np.argsort(change)[: (change < 0).sum()]
        for leaf in (self.routes.flows.source, self.routes.flows.target):
            chosen = chosen[rank_by(leaf[self.first[groups[chosen]]]) == 0]
        route[groups[chosen]] = cost[chosen].argmin(axis=1)

    def hops_of_others(self, route: IntArray, groups: IntArray) -> IntArray:
        """Return link[one of `groups`, switch] that other groups take to its target, if any."""
        others = np.flatnonzero(np.isin(self.target, self.target[groups]) & (route != HASHED))
        own = groups[:, None]
        row, other = np.nonzero((self.target[own] == self.target[others]) & (own != others))
        links = self.routes.links(self.first[others], route[others])[:, other]
        hops = np.full((len(groups), self.tail.max() + 2), NO_LINK)
        hops[row, self.tail[links]] = links
        return hops

    def _tighten_each_step(self) -> None:
        """Halve the gap of one step at a time, since not all steps may reach their bounds."""
        for step in np.argsort(self.repeat * (self.bound - self.times)):
            before = np.inf
            while self.bound[step] * FIT_FACTOR < self.times[step] < before and self._is_open():
                before, goal = self.times[step], self.times.copy()
                goal[step] = (before + self.bound[step]) / 2
                self._descend(goal)

    def _solve_cpsat(self) -> Answer:
        """Solve the model with a Boolean per group and route; times round down, to keep bounds."""
        from planner.solvers.engines.cpsat import solve_cpsat

        model, options = load_cp_model().CpModel(), self.routes.every(self.first)
        group, route = np.nonzero(self.routes.rate[options].all(axis=0))
        taken = np.array([model.new_bool_var("") for _ in group])
        links = options[:, group, route]
        for own in np.split(taken, np.flatnonzero(np.diff(group)) + 1):
            model.add_exactly_one(own)
        scale = TICKS / float(self.repeat @ self.times)
        ticks = scale * self.repeat
        times = [model.new_int_var(int(bound), int(TICKS), "") for bound in ticks * self.bound]
        next_hop = functools.cache(lambda switch, target: model.new_int_var(0, len(self.rate), ""))
        for link in np.unique(links[links > NO_PATH]).tolist():
            on_link = np.flatnonzero((links == link).any(axis=0))
            for target, is_taken in zip(self.target[group[on_link]], taken[on_link], strict=True):
                model.add(next_hop(self.tail[link], target) == link).only_enforce_if(is_taken)
            link_time = np.minimum(self.size[group[on_link]] * ticks / self.rate[link], 2 * TICKS)
            for time, weights in zip(times, link_time.astype(np.int64).T, strict=True):
                model.add(taken[on_link] @ weights <= time)
        model.minimize(sum(times))
        for variable, is_best in zip(taken, route == self.best[group], strict=True):
            model.add_hint(variable, bool(is_best))
        run = self.run.part(
            CPSAT_TIME_SHARE, CPSAT_SECONDS if self.run.remaining() is None else None
        )
        # With large coefficients, presolve has cut off the optimum of this model.
        outcome = solve_cpsat(model, run=run, scale=scale, options={"cp_model_presolve": False})
        if outcome.values is not None:
            self._submit(route[outcome.values[: len(route)] > 0])
        return replace(
            self.answer(),
            solver_bound=outcome.bound,
            solver="CP-SAT",
            stopped_by=outcome.stopped_by,
            backends=outcome.backends,
            deterministic=False,
        )


def _squared_excess(excess: FloatArray) -> FloatArray:
    return np.square(np.maximum(excess, 0.0))
