"""Whole flows of any sizes by local search: good plans fast, a bound beside them, no proof.

The best of three placements (dealt round robin; longest first; an edge colouring of flows ranked
by size) is improved by tabu search, until the busiest link meets the bound or nothing helps any
more.
"""

import functools
from collections.abc import Iterator

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.errors import CapabilityError
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.routes import Routed, Routes
from planner.models.flow_splitting.traffic import Flows
from planner.models.topologies.fabrics.arrays import Fabric
from planner.solvers.contract import Answer, Run, StopReason
from planner.solvers.flow_splitting.answer import (
    cannot_list,
    certificate_for,
    completion_time,
    simple_proofs,
    unreachable_answer,
)
from planner.solvers.flow_splitting.explicit import (
    StepParts,
    busiest_time,
    explicit_plan,
    listed,
)
from planner.solvers.flow_splitting.insertion import insert
from planner.solvers.flow_splitting.round_robin import deal
from planner.solvers.flow_splitting.routed.tabu import balance
from planner.solvers.flow_splitting.search.ranked_colouring import ranked_colouring

REPORT_EVERY = 0.5
"""Seconds between two incumbents that are reported, at least."""
REPORTING = 0.1
"""Share of the time that reports may take; millions of flows need a while to be handed over."""
HASTE, SHARE = 0.2, 0.1
"""Seconds, and share of the time left, that a search in haste takes at most."""
BUSY = 2_000
"""Flows at a leaf up to which all flows are placed longest first in haste."""
GOOD = 1.005
"""A first placement that exceeds the bound by less is improved without looking for another."""


def refuses(instance: FlowSplitting) -> str | None:
    """Return why flows cannot be placed one by one, or `None`."""
    return cannot_list(instance)


def solve(instance: FlowSplitting, run: Run) -> Answer:
    """Return a plan of whole flows; better ones are reported on the way."""
    if (unreachable := unreachable_answer(instance)) is not None:
        return unreachable
    if (reason := refuses(instance)) is not None or instance.view.fabric is None:
        raise CapabilityError(reason)
    return _Search(instance, instance.view.fabric, run).finish()


class _Search:
    """The plan so far, step by step."""

    def __init__(self, instance: FlowSplitting, fabric: Fabric, run: Run) -> None:
        self._instance, self._fabric, self._run = instance, fabric, run
        self._proofs = simple_proofs(instance.view)
        self._flows = [listed(step) for step in instance.view.steps]
        self._parts = [deal(fabric, flows) for flows in self._flows]
        self._next_report = 0.0

    def finish(self) -> Answer:
        """Improve every step and return the plan."""
        self._report()
        for step, (flows, proof) in enumerate(zip(self._flows, self._proofs, strict=True)):
            if self._run.stopping() is None:
                order = _longest_first(flows, flows.crosses)
                self._parts[step] = _first_placement(
                    self._fabric, flows, self._parts[step], proof.value, order
                )
        self._report()
        for step, (flows, proof) in enumerate(zip(self._flows, self._proofs, strict=True)):
            # A link that needs no longer than the bound, NICs included, is as good as idle.
            target = proof.value * (1 + self._run.budget.gap)
            for parts in improved(self._fabric, flows, self._parts[step], target, self._run):
                self._parts[step] = parts
                if self._run.elapsed() >= self._next_report:
                    self._report()
        return self._answer(self._run.stopping())

    def _report(self) -> None:
        start = self._run.elapsed()
        self._run.report("local search", answer=self._answer(None, is_final=False))
        end = self._run.elapsed()
        self._next_report = end + max(REPORT_EVERY, (end - start) / REPORTING)

    def _answer(self, stopped_by: StopReason | None, *, is_final: bool = True) -> Answer:
        """Return the plan and the bound; that on the parts, which takes a while, in the end."""
        view = self._instance.view
        thetas = map(functools.partial(busiest_time, self._fabric), self._flows, self._parts)
        objective = completion_time(view, list(thetas))
        return Answer(
            plan=explicit_plan(self._fabric, self._parts),
            objective=objective,
            certificate=certificate_for(view, self._proofs, at=objective if is_final else None),
            stopped_by=stopped_by,
            deterministic=stopped_by is None,
        )


def in_haste(
    fabric: Fabric, flows: Flows, dealt: StepParts, bound: float, run: Run, share: float
) -> StepParts:
    """Return a placement no worse than `dealt`, after some tenths of a second times `share`."""
    seconds = share * (run.part(SHARE, HASTE).remaining() or 0.0)
    rng, crosses = run.rng("haste"), flows.crosses
    # In random order flows of one size are placed many at a time.
    order = _longest_first(flows, rng.permutation(crosses))
    busiest = max(int(np.bincount(end[crosses]).max()) for end in (flows.source, flows.target))
    best = _first_placement(fabric, flows, dealt, bound, order if busiest <= BUSY else None)
    for parts in improved(fabric, flows, best, bound, run.part(seconds=seconds)):
        best = parts
    return best


def improved(
    fabric: Fabric, flows: Flows, parts: StepParts, target: float, run: Run
) -> Iterator[StepParts]:
    """Yield ever faster placements of whole flows, until no link needs longer than `target`."""
    routes = Routes(fabric, flows)
    route = routes.number(parts.up_lane, parts.spine, np.zeros_like(parts.spine), parts.down_lane)
    for found in balance(routes, Routed(parts.flow, route, parts.size), target, run):
        up_lane, spine, _, down_lane = routes.choices(found.route)
        yield StepParts(parts.flow, spine, parts.size, up_lane, down_lane)


def _longest_first(flows: Flows, flow: IntArray) -> IntArray:
    """Return flows in descending order of size; equal ones keep their order."""
    order: IntArray = flow[np.argsort(-flows.size[flow], kind="stable")]
    return order


def _first_placement(
    fabric: Fabric, flows: Flows, dealt: StepParts, bound: float, longest_first: IntArray | None
) -> StepParts:
    """Return the best of three placements; just the first that is good enough already.

    Without an order `longest_first`, the best of two.
    """
    if not len(dealt) or busiest_time(fabric, flows, dealt) <= bound * GOOD:
        return dealt
    ranked = ranked_colouring(fabric, flows)
    if ranked is not None and busiest_time(fabric, flows, ranked) <= bound * GOOD:
        return ranked
    placed = None if longest_first is None else insert(fabric, flows, longest_first)
    tries = [parts for parts in (placed, ranked, dealt) if parts is not None]
    return min(tries, key=functools.partial(busiest_time, fabric, flows))
