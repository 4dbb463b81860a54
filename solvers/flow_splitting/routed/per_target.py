"""Routes per target: destination-mod-k or edge colouring, breakout local search, then CP-SAT.

A group is the traffic of all steps from one leaf (with planes: from one NIC) to one target. It
takes one route, and the groups of a target that meet at a switch leave it on the same link.
"""

import functools
from dataclasses import replace

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.grouping import rank_by, sum_by
from planner.models.flow_splitting.next_hops import link_tails, targets
from planner.models.flow_splitting.routes import NO_WAY, Routed, Routes
from planner.models.flow_splitting.traffic import Flows
from planner.models.flow_splitting.view import View
from planner.solvers.contract import Answer, Run
from planner.solvers.engines.cp_model import load_cp_model
from planner.solvers.engines.cpsat import solve_cpsat
from planner.solvers.flow_splitting.answer import certificate_for, simple_proofs
from planner.solvers.flow_splitting.routed.moves import FITS, deal, hashed
from planner.solvers.flow_splitting.routed.plans import plan_of

ROUNDS, PATIENCE, CANDIDATES, PENALTY = 500, 50, 256, 0.2
"""Local search: most rounds without a time limit, and without progress; groups that a round tries;
rise of the weight of an overloaded link per round."""
CHOICES, SECONDS, TICKS = 20_000, 5.0, 1e9
"""CP-SAT: most groups times routes; seconds without a time limit; units per completion time."""


class TargetSearch:
    """The best route[group] so far, and the times[step] that it takes."""

    def __init__(self, view: View, run: Run) -> None:
        assert view.fabric is not None
        self.view, self.run, self.rng = view, run, run.rng("per target")
        self.rounds = ROUNDS if run.remaining() is None else np.inf
        steps = [step.flows for step in view.steps]
        columns = zip(*((f.source, f.target, f.size, *f.nics) for f in steps), strict=True)
        flows = replace(Flows(*map(np.concatenate, columns)), pins=view.pins)
        self.routes = routes = Routes(view.fabric, flows, keeps_pins=True)
        # A flow from a whole leaf has no NIC whose route would fix its plane.
        is_free = view.fabric.is_tiered & (flows.source_host < 0)
        key = np.where(is_free, np.arange(len(flows)), targets(routes))
        self.first, self.group = routes.commodities(key)  # Flow[group] and group[flow].
        self.step = np.repeat(np.arange(len(steps)), [len(each) for each in steps])
        cell = (self.group * len(steps) + self.step)[routes.routed]
        self.size = sum_by(cell, flows.size[routes.routed], len(self.first), len(steps))
        self.target, self.tail = targets(routes)[self.first], link_tails(routes)
        self.entries = np.nonzero(self.size)
        self.rate = np.where(routes.rate > 0, routes.rate, np.inf)
        self.repeat = np.array([step.repeat for step in view.steps])
        self.bound = np.array([proof.value for proof in simple_proofs(view)])
        self.best, self.times = self.first, np.full(len(steps), np.inf)
        self._start_mod_k()

    def solve(self) -> Answer:
        """Run the stages for as long as a gap and time remain."""
        for stage in (self._start_coloured, self._step_by_step):
            if self._is_open() and self.run.stopping() is None:
                stage()
                self.run.report("routes per target", answer=self.answer())
        if self._is_open() and len(self.first) * self.routes.count <= CHOICES:
            return self._solve_cpsat()
        reason = self.run.stopping() or (None if self.rounds else "time")
        return replace(self.answer(), stopped_by=reason if self._is_open() else None)

    def answer(self) -> Answer:
        """Return the best plan, with the bounds of unsplittable flows."""
        at, size, time = self.routes.routed, self.routes.flows.size, float(self.repeat @ self.times)
        parts = Routed(rank_by(self.step)[at], self.best[self.group[at]], size[at])
        plan = plan_of(self.routes, [parts]).model_copy(update={"step": self.step[at]})
        certificate = certificate_for(self.view, simple_proofs(self.view), at=time)
        return Answer(plan=plan, objective=time, certificate=certificate)

    def _is_open(self) -> bool:
        gap = max(self.run.budget.gap, 1e-8)
        return bool(self.repeat @ self.times > self.repeat @ self.bound * (1 + gap))

    def _start_mod_k(self) -> None:
        """Choose by the index of the target, shifted per leaf so that all links are used."""
        fabric, flows = self.routes.fabric, self.routes.flows
        place = np.append(fabric.host_place, 0)
        slot = place[flows.target_host] + (place.max() + 1) * (flows.source + flows.target)
        lane = (slot // fabric.spines + place[flows.source_host] * fabric.is_tiered) % fabric.lanes
        spine = (slot + lane) % fabric.spines * (flows.source != flows.target)
        self._start(self.routes.number(lane, spine, 0 * lane, lane))

    def _start_coloured(self) -> None:
        """Choose by an equitable edge colouring of the step in which a group sends most."""
        route, heaviest = np.zeros_like(self.step), (self.size * self.repeat).argmax(axis=1)
        for step in np.unique(heaviest):
            pieces = np.bincount(self.first[heaviest == step], minlength=len(route))
            dealt = deal(self.routes, pieces)
            route[dealt.flow] = dealt.route
        self._start(route)

    def _start(self, route: IntArray) -> None:
        """Offer route[flow] of the first flow of each group, moved off links that are down."""
        working = hashed(self.routes, Routed(self.first, route[self.first], self.size), self.rng)
        self._offer(self._merged(working.route, np.arange(len(self.first))))

    def _merged(self, route: IntArray, groups: IntArray) -> IntArray:
        """Make `groups` follow the first of them that has their target and passes their switch."""
        flow, own = self.first[groups], route[groups]
        # A leaf decides the whole route, and a spine its last digit, the lane down.
        for tier, choices in enumerate((self.routes.count, self.routes.shape[3])):
            link = self.routes.links(flow, own)[tier]
            key = self.target[groups] * len(self.tail) + self.tail[link]
            key = np.where(link > NO_WAY, key, -1 - flow)
            _, leader, place = np.unique(key, return_index=True, return_inverse=True)
            own += own[leader[place]] % choices - own % choices
        route[groups] = own
        return route

    def _offer(self, route: IntArray) -> tuple[FloatArray, IntArray]:
        """Keep faster routes; return busy time[step, link] and link[tier, group]."""
        (group, step), links = self.entries, self.routes.links(self.first, route)
        cells, size = step * len(self.rate) + links[:, group], self.size[group, step]
        load = sum_by(cells.ravel(), np.tile(size, len(links)), len(self.bound), len(self.rate))
        times = np.maximum((load / self.rate).max(axis=1), self.bound)
        if self.repeat @ times * FITS < self.repeat @ self.times:
            self.best, self.times = route.copy(), times
        return load / self.rate, links

    def _descend(self, goal: FloatArray) -> None:
        """Lower the weighted squares of the time by which links exceed goal[step]."""
        route, least, idle = self.best.copy(), np.inf, 0
        (group, step), goal = self.entries, np.where(goal > 0, goal, np.inf)[:, None]
        scale, weight = self.repeat[:, None] / goal, np.ones((len(goal), len(self.rate)))
        while idle < PATIENCE and self.rounds > 0 and self.run.stopping() is None:
            busy, links = self._offer(route)
            is_late = busy > goal * FITS
            if not is_late.any():
                return
            cost = (scale * _squared(busy - goal)).sum()
            least, idle = (cost, 0) if cost < 0.99 * least else (least, idle + 1)
            weight[is_late] += PENALTY
            late = self.rng.permutation(group[is_late[step, links[:, group]].any(axis=0)])
            route = self._move(route, late[:CANDIDATES], busy - goal, scale * weight)
            self.rounds -= 1

    def _move(
        self, route: IntArray, groups: IntArray, excess: FloatArray, weight: FloatArray
    ) -> IntArray:
        """Make the best moves of `groups`; one per leaf, so that their gains are independent."""
        options, rows = self.routes.every(self.first[groups]), np.arange(len(groups))
        row, step = np.nonzero(self.size[groups])
        links, here = options[:, row], options[:, row, route[groups[row]], None]
        time = self.size[groups[row], step, None] / self.rate[links]
        rest = excess[step[:, None], links] - time * (links == here)
        rise = weight[step[:, None], links] * (_squared(rest + time) - _squared(rest))
        cost = np.add.reduceat(rise.sum(axis=0), np.searchsorted(row, rows))
        cost += 1e-12 * cost.max() * self.rng.random(cost.shape)
        # A detour from the target's own leaf would be a second next hop beside the target's port.
        is_detour = (self.routes.ends[0][self.first[groups], None] < 0) & (options[0] > NO_WAY)
        is_detour[rows, route[groups]] = False
        cost[is_detour | (self.routes.rate[options] == 0).any(axis=0)] = np.inf
        change = cost.min(axis=1) - cost[rows, route[groups]]
        chosen = np.argsort(change)[: (change < 0).sum()]
        for leaf in (self.routes.flows.source, self.routes.flows.target):
            chosen = chosen[rank_by(leaf[self.first[groups[chosen]]]) == 0]
        route[groups[chosen]] = cost[chosen].argmin(axis=1)
        affected = np.flatnonzero(np.isin(self.target, self.target[groups[chosen]]))
        return self._merged(route, np.concatenate([groups[chosen], affected]))

    def _step_by_step(self) -> None:
        """Halve the gap of one step at a time, since not all steps may reach their bounds."""
        for step in np.argsort(self.repeat * (self.bound - self.times)):
            before = np.inf
            while self.bound[step] * FITS < self.times[step] < before and self._is_open():
                before, goal = self.times[step], self.times.copy()
                goal[step] = (before + self.bound[step]) / 2
                self._descend(goal)

    def _solve_cpsat(self) -> Answer:
        """Solve the model with a Boolean per group and route; times round down, to keep bounds."""
        model, options = load_cp_model().CpModel(), self.routes.every(self.first)
        group, route = np.nonzero(self.routes.rate[options].all(axis=0))
        taken, links = np.array([model.new_bool_var("") for _ in group]), options[:, group, route]
        for own in np.split(taken, np.flatnonzero(np.diff(group)) + 1):
            model.add_exactly_one(own)
        scale = TICKS / float(self.repeat @ self.times)
        ticks = scale * self.repeat
        times = [model.new_int_var(int(least), int(TICKS), "") for least in ticks * self.bound]
        next_hop = functools.cache(lambda switch, target: model.new_int_var(0, len(self.rate), ""))
        for link in np.unique(links[links > NO_WAY]).tolist():
            on = np.flatnonzero((links == link).any(axis=0))
            for target, is_taken in zip(self.target[group[on]], taken[on], strict=True):
                model.add(next_hop(self.tail[link], target) == link).only_enforce_if(is_taken)
            busy = np.minimum(self.size[group[on]] * ticks / self.rate[link], 2 * TICKS)
            for time, weights in zip(times, busy.astype(np.int64).T, strict=True):
                model.add(taken[on] @ weights <= time)
        model.minimize(sum(times))
        for variable, is_best in zip(taken, route == self.best[group], strict=True):
            model.add_hint(variable, bool(is_best))
        run = self.run.part(0.9, SECONDS if self.run.remaining() is None else None)
        # With large coefficients, presolve has cut off the optimum of this model.
        outcome = solve_cpsat(model, run=run, scale=scale, options={"cp_model_presolve": False})
        if outcome.values is not None:
            self._offer(route[outcome.values[: len(route)] > 0])
        return replace(
            self.answer(),
            solver_bound=outcome.bound,
            solver="CP-SAT",
            stopped_by=outcome.stopped_by,
            backends=outcome.backends,
            deterministic=False,
        )


def _squared(excess: FloatArray) -> FloatArray:
    return np.square(np.maximum(excess, 0.0))
