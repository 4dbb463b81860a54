"""Plan and bound of the multi-commodity flow of a graph, better from stage to stage."""

from planner.models.base.rounding import COMBINATORIAL
from planner.models.flow_splitting.bounds import arc_metric_bound, best_simple_proof
from planner.models.flow_splitting.certificate import ArcMetricProof, StepProof
from planner.models.flow_splitting.plan import AggregatedArcsPlan, ExplicitPathsPlan
from planner.models.flow_splitting.traffic import Flows
from planner.models.flow_splitting.view import View
from planner.models.topologies.fabrics.arrays import ArcNetwork
from planner.solvers.contract import Answer, Run
from planner.solvers.flow_splitting.answer import certificate_for
from planner.solvers.flow_splitting.caching import once
from planner.solvers.flow_splitting.explicit import listed
from planner.solvers.flow_splitting.graphs.clos import Clos, as_clos
from planner.solvers.flow_splitting.graphs.clos_routing import ClosRouting
from planner.solvers.flow_splitting.graphs.column_generation import CLOSED, PathGeneration
from planner.solvers.flow_splitting.graphs.demand import demand_of, on_rows, on_trees
from planner.solvers.flow_splitting.graphs.flow_deviation import Deviation, responding_trees
from planner.solvers.flow_splitting.graphs.paths_plan import master_plan, utilisation
from planner.solvers.flow_splitting.graphs.trees import Trees

MANY = 10
"""From this many demands per arc on, exponential prices come before column generation."""
SMALL = 200
"""Up to this many arcs plain shortest paths are as good a start, and fewer pairs are split."""
PATIENCE = 0.5
"""Least seconds between two reports of a plan."""
ONE_BY_ONE = 5_000
"""Most flows of a fabric that are placed one by one where they may be split freely."""


@once
def clos_of(view: View) -> tuple[Clos, StepProof] | None:
    """Return a graph as a fabric with the best bound that needs no LP, or `None` if it is none."""
    step = view.steps[0]
    if view.network is None or view.pins is not None or not len(listed(step).crosses):
        return None
    clos = as_clos(view.network, listed(step))
    if clos is None:
        return None
    cut = ArcMetricProof(value=arc_metric_bound(view, step, clos.cut), length=clos.cut)
    simple = best_simple_proof(view, step)
    return clos, cut if cut.value > simple.value * (1 + COMBINATORIAL) else simple


def route_clos(view: View, clos: Clos, time: float, run: Run) -> ClosRouting:
    """Place the flows of a fabric on shortest paths, within `time` as far as that succeeds."""
    by_pair = view.splitting == "free" and len(clos.pair) > ONE_BY_ONE
    return ClosRouting(clos, time, run, by_pair=by_pair)


class FlowSearch:
    """Shortest paths first, then exponential prices or column generation, then both proofs.

    A demand is not empty, and every flow has a path.
    """

    def __init__(
        self, view: View, network: ArcNetwork, run: Run, start: ClosRouting | None = None
    ) -> None:
        """Start from a routing of a fabric, or else from a tree of shortest paths per source."""
        self._view, self._run = view, run
        self.flows: Flows = listed(view.steps[0])
        self._deviation: Deviation | None = None
        self._trees: Trees | None = None
        length = 1 / network.rate
        if start is not None and (fabric := clos_of(view)) is not None:
            clos, self._simple = fabric
            commodities, bound = on_rows(clos, start.rows), self._simple.value
        else:
            self._simple = best_simple_proof(view, view.steps[0])
            demand = demand_of(network, self.flows)
            distance, self._trees = demand.trees(length)
            bound = max(self._simple.value, demand.bound(distance, length))
            if len(length) > SMALL and view.pins is None:
                self._trees = responding_trees(demand, self._trees)
            commodities = on_trees(demand, self.flows, self._trees)
        self.demand = commodities.demand
        self.generation = PathGeneration(commodities, bound, length)
        self._reported = run.elapsed()

    def proof(self) -> StepProof:
        """Return the best proof, rounded as its check will round it."""
        length = self.generation.length
        value = arc_metric_bound(self._view, self._view.steps[0], length)
        if value > self._simple.value:
            return ArcMetricProof(value=value, length=length)
        return self._simple

    def plan(self) -> AggregatedArcsPlan | ExplicitPathsPlan:
        """Return the best plan."""
        master = self.generation.master
        if self._deviation is not None and self._deviation.value < master.value:
            return self._deviation.plan()
        return master_plan(master)

    def improve(self, *, gap: float = CLOSED, reports: bool = True) -> None:
        """Go on until the gap is closed or a limit is reached."""
        if reports:
            self._report("shortest paths")
        arcs = len(self.demand.network.rate)
        is_dense = int((self.demand.amount > 0).sum()) >= MANY * arcs
        # Exponential prices give amounts on arcs, not paths.
        is_dense &= self._view.plan_form != "paths" and self._view.pins is None
        if self._trees is not None and is_dense and self.generation.gap > gap:
            self._deviate(self._trees, reports=reports)
        for _ in self.generation.rounds(self._run, gap):
            self._report_sometimes("column generation", reports=reports)
        if self.generation.gap <= gap:
            self._deviation = None

    def _deviate(self, trees: Trees, *, reports: bool) -> None:
        start = self.generation
        deviation = Deviation(self.demand, trees, start.bound, start.length)
        self._deviation = deviation
        for _ in deviation.sweeps():
            if self._run.stopping() is not None:
                break
            self._report_sometimes("multiplicative weights", reports=reports)
        start.learn(deviation.bound, deviation.length)

    def _report_sometimes(self, phase: str, *, reports: bool) -> None:
        bound = self.generation.bound
        if self._deviation is not None:
            bound = max(bound, self._deviation.bound)
        if reports and self._run.elapsed() - self._reported > PATIENCE:
            self._report(phase)
        else:
            self._run.report(phase, bound=bound)

    def _report(self, phase: str) -> None:
        plan, certificate = self.plan(), certificate_for(self._view, [self.proof()])
        value = utilisation(self.demand.network, plan)
        self._run.report(phase, answer=Answer(plan=plan, objective=value, certificate=certificate))
        self._reported = self._run.elapsed()
