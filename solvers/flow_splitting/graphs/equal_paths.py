"""Equal cuts on a graph: paths of the flow LP, insertion, local search, and a programme if small.

Small graphs are cut over all their paths, so that the programme finds the best plan there is.
"""

import math

import numpy as np

from planner.models.base.errors import CapabilityError
from planner.models.base.rounding import COMBINATORIAL
from planner.models.flow_splitting.bounds import best_simple_proof
from planner.models.flow_splitting.certificate import EnumerationProof, StepProof
from planner.models.flow_splitting.enumeration import step_bound
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.view import View
from planner.models.topologies.fabrics.arrays import ArcNetwork
from planner.solvers.contract import Answer, Run, StopReason
from planner.solvers.flow_splitting.answer import answer_for, certificate_for, unreachable_answer
from planner.solvers.flow_splitting.explicit import listed
from planner.solvers.flow_splitting.graphs import cut_search, greedy_paths
from planner.solvers.flow_splitting.graphs.clos_routing import ClosRouting
from planner.solvers.flow_splitting.graphs.cut_program import COLUMNS, CutProgramme
from planner.solvers.flow_splitting.graphs.cut_routing import CutRouting
from planner.solvers.flow_splitting.graphs.exact_paths import FLOWS
from planner.solvers.flow_splitting.graphs.flow_search import FlowSearch, clos_of, route_clos
from planner.solvers.flow_splitting.graphs.multi_commodity import LARGEST
from planner.solvers.flow_splitting.graphs.path_set import PathSet
from planner.solvers.flow_splitting.graphs.paths_plan import utilisation
from planner.solvers.flow_splitting.graphs.rerouting import TRIES

SHARE = 0.4
"""Share of the time that is left for the flow LP."""
MOST_OF_IT = 0.9
"""Share of the time that is left then for ruin and recreate; parts are saved in the rest."""


def refuses(instance: FlowSplitting) -> str | None:
    """Say why an instance is not for this method, or return `None`."""
    network = instance.view.network
    if network is None:
        return "it plans general graphs; use `equal_search` for leaf-spine fabrics"
    if instance.view.splitting != "equal":
        return "it splits flows equally; use `multi_commodity` or `exact_paths`"
    flows = listed(instance.view.steps[0])
    if len(flows) > FLOWS:
        return f"it splits flows one by one, and {len(flows)} flows exceed its limit of {FLOWS}"
    entries = len(np.unique(flows.source)) * max(network.nodes, len(network.rate))
    if entries > LARGEST:
        return f"it would need tables of {entries} entries, more than {LARGEST}"
    return None


def solve(instance: FlowSplitting, run: Run) -> Answer:
    """Return the best plan of equal cuts found, and what proves how good it is."""
    network, refusal = instance.view.network, refuses(instance)
    if refusal is not None or network is None:
        raise CapabilityError(refusal)
    if (unreachable := unreachable_answer(instance)) is not None:
        return unreachable
    start = None
    if (fabric := clos_of(instance.view)) is not None:
        clos, cut = fabric
        start = route_clos(instance.view, clos, cut.value, run)
        if (split := start.split(is_equal=True)) is not None:
            return answer_for(instance, split, [cut], objective=utilisation(network, split))
    if (best := greedy_paths.opening(instance, run)) is not None:
        return best
    search = _Search(instance.view, network, run, start)
    for act in (search.improve, search.enumerate, search.solve, search.recreate, search.save):
        if run.stopping() is None:
            act()
            run.report("equal splits", answer=search.answer())
    return run.better(search.answer(is_final=True), search.claim)


class _Search:
    """The best cuts and the best bound so far."""

    def __init__(
        self, view: View, network: ArcNetwork, run: Run, start: ClosRouting | None
    ) -> None:
        self.view, self.network, self.run = view, network, run
        self.flows = listed(view.steps[0])
        self.proof: StepProof = best_simple_proof(view, view.steps[0])
        self.backends: dict[str, str] = {}
        self.is_told = False
        """Whether the claim is only the solver's word."""
        self.stopped_by: StopReason | None = None
        self.claim = self.proof.value
        flow = FlowSearch(view, network, run.part(SHARE), start)
        flow.improve(reports=False)
        self.backends |= flow.generation.master.backends
        self._learn(flow.proof())
        paths = PathSet(network, self.flows)
        paths.complete()
        if not paths.is_complete:
            paths.add_master(flow.generation.master)
        self.routing = CutRouting(self.flows, paths)
        cut_search.place(self.routing, run)
        run.report("insertion", answer=self.answer())

    @property
    def is_open(self) -> bool:
        """Whether plan and bound differ."""
        return self.routing.utilisation() > self.floor

    @property
    def floor(self) -> float:
        """The utilisation below which nothing is gained."""
        return self.claim * (1 + COMBINATORIAL)

    def _learn(self, proof: StepProof) -> None:
        if proof.value > self.proof.value:
            self.proof = proof
        self.claim = max(self.claim, proof.value)

    def improve(self) -> None:
        """Relieve the busiest arcs, and insert all flows within lower times."""
        self.routing.relieve(self.floor, self.run)
        cut_search.narrow(self.routing, self.claim, self.run)
        self.routing.relieve(self.floor, self.run)

    def enumerate(self) -> None:
        """Take the optimum of a very small instance as bound."""
        bound = step_bound(self.view, self.view.steps[0]) if self.is_open else None
        if bound is not None:
            self._learn(EnumerationProof(value=bound))

    def solve(self) -> None:
        """Solve the integer programme of a small instance."""
        programme = CutProgramme(self.routing, self.claim)
        if not self.is_open or programme.columns > COLUMNS:
            return
        outcome = programme.solve(self.run)
        self.backends |= outcome.backends
        self.stopped_by = outcome.stopped_by
        if outcome.values is not None:
            before, kept = self.routing.utilisation(), self.routing.chosen
            self.routing.restore(programme.cuts(outcome.values))
            if self.routing.utilisation() > before:
                self.routing.restore(kept)
        bound = programme.bound(outcome)
        if self.routing.paths.is_complete and bound is not None and bound > self.claim:
            self.claim, self.is_told = min(bound, self.routing.utilisation()), True

    def recreate(self) -> None:
        """Take flows out and put them back, for most of the time there is."""
        tries = TRIES if self.run.budget.time_limit is None else math.inf
        rng, part = self.run.rng("equal paths"), self.run.part(MOST_OF_IT)
        for _ in cut_search.recreate(self.routing, self.floor, part, rng, tries):
            self.run.report("ruin and recreate", answer=self.answer())
        self.stopped_by = self.stopped_by or part.stopping()

    def save(self) -> None:
        """Cut no flow into more parts than needed."""
        cut_search.save_parts(self.routing, self.run)

    def answer(self, *, is_final: bool = False) -> Answer:
        """Return the best cuts with their proof."""
        plan = self.routing.plan()
        value = utilisation(self.network, plan)
        return Answer(
            plan=plan,
            objective=value,
            certificate=certificate_for(self.view, [self.proof], at=value if is_final else None),
            solver_bound=min(self.claim, value) if self.is_told else None,
            solver="HiGHS" if self.is_told else None,
            stopped_by=(self.stopped_by or self.run.stopping()) if self.is_open else None,
            backends=self.backends,
        )
