"""Longest first on a graph: every flow on the path that is least busy with it."""

from planner.models.base.errors import CapabilityError
from planner.models.base.rounding import agrees
from planner.models.flow_splitting.bounds import arc_metric_bound, best_simple_proof
from planner.models.flow_splitting.certificate import ArcMetricProof, BoundsCertificate, StepProof
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.plan import ExplicitPathsPlan
from planner.models.flow_splitting.view import View
from planner.models.topologies.fabrics.arrays import ArcNetwork
from planner.solvers.contract import Answer, Run
from planner.solvers.flow_splitting.answer import (
    answer_for,
    certificate_for,
    is_infeasible,
    unreachable_answer,
)
from planner.solvers.flow_splitting.explicit import listed
from planner.solvers.flow_splitting.graphs.demand import demand_of
from planner.solvers.flow_splitting.graphs.exact_paths import FLOWS
from planner.solvers.flow_splitting.graphs.flow_search import clos_of, route_clos
from planner.solvers.flow_splitting.graphs.paths_plan import no_paths, tree_plan, utilisation
from planner.solvers.flow_splitting.graphs.rerouting import Routing

QUICK, HASTE = 200_000, 0.2
"""Flows times arcs up to which placing all flows longest first takes some tenths of a second, and
seconds in which they are then rerouted."""


def refuses(instance: FlowSplitting) -> str | None:
    """Say why an instance is not for this method, or return `None`."""
    if instance.view.network is None:
        return "it plans general graphs; use `lpt` for leaf-spine fabrics"
    if instance.view.plan_form == "amounts":
        return "it routes flow by flow; set `splitting` to `whole` to list those of an all-to-all"
    flows = len(instance.view.steps[0].traffic)
    if flows > FLOWS:
        return f"it routes flow by flow, and {flows} flows are more than {FLOWS}"
    return None


def solve(instance: FlowSplitting, run: Run) -> Answer:
    """Return the plan of whole flows placed longest first."""
    network, refusal = instance.view.network, refuses(instance)
    if refusal is not None or network is None:
        raise CapabilityError(refusal)
    unreachable = unreachable_answer(instance)
    if unreachable is not None:
        return unreachable
    # Longest first takes long on large graphs: a plan is at hand before.
    known = first_plan(instance, network, run)
    if run.incumbent is not None and known.parts_at is not None:
        return run.incumbent
    routing = Routing(network, listed(instance.view.steps[0]))
    routing.place_longest_first(run)
    answer = answer_for(
        instance,
        routing.plan(),
        known.steps,
        objective=routing.utilisation(),
        stopped_by=run.stopping(),
    )
    return run.better(answer, known.value)


def opening(instance: FlowSplitting, run: Run) -> Answer | None:
    """Report whole flows on their fastest paths, then longest first where that takes no time.

    On a fabric they are spread over all shortest paths instead.
    A plan is returned if it meets its bound: with no flow cut, it has the fewest parts as well.
    Nothing is reported where some traffic has no path.
    """
    view, network = instance.view, instance.view.network
    if is_infeasible(instance) or network is None:
        return None
    if (fabric := clos_of(view)) is not None:
        clos, cut = fabric
        plan = route_clos(view, clos, cut.value, run.part(seconds=HASTE)).whole()
        known = _report(view, network, plan, cut, run)
        return run.incumbent if known.parts_at is not None else None
    known = first_plan(instance, network, run)
    if known.parts_at is not None:
        return run.incumbent
    if len(view.steps[0].traffic) * len(network.rate) > QUICK:
        return None
    routing = Routing(network, listed(view.steps[0]))
    routing.place_longest_first(run)
    routing.relieve(known.value, run.part(seconds=HASTE))
    known = _report(view, network, routing.plan(), known.steps[0], run)
    return run.incumbent if known.parts_at is not None else None


def first_plan(instance: FlowSplitting, network: ArcNetwork, run: Run) -> BoundsCertificate:
    """Report that plan, and return what is proved: the same lengths give a metric bound.

    Every flow has a path. The certificate speaks of parts only where the plan meets the bound.
    """
    view = instance.view
    step, flows, length = view.steps[0], listed(view.steps[0]), 1 / network.rate
    proof: StepProof = best_simple_proof(view, step)
    if not len(flows.crosses):
        return _report(view, network, no_paths(), proof, run)
    demand = demand_of(network, flows)
    _, trees = demand.trees(length)
    metric = ArcMetricProof(value=arc_metric_bound(view, step, length), length=length)
    best = metric if metric.value > proof.value else proof
    return _report(view, network, tree_plan(demand, trees, flows), best, run)


def _report(
    view: View, network: ArcNetwork, plan: ExplicitPathsPlan, proof: StepProof, run: Run
) -> BoundsCertificate:
    value = utilisation(network, plan)
    certificate = certificate_for(view, [proof])
    if agrees(value, certificate.value):
        certificate = certificate_for(view, [proof], at=value)
    answer = Answer(plan=plan, objective=value, certificate=certificate)
    run.report("first plan", answer=answer, bound=certificate.value)
    return certificate
