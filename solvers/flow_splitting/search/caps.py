"""The method `within_caps`: meets caps on the bytes of links by lowering their rates.

At the rate cap / T, a link carries at most its cap within the time T. Each round lets the ordinary
method plan for such rates, and times its plan at the true ones. The first T is a lower bound. A
link's rate is then corrected by cap / carried, with a growing margin while some cap is exceeded.
"""

import math
from dataclasses import replace

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.artefacts import Plan
from planner.models.base.evaluation import Reason
from planner.models.constraints.compilation import rules_of
from planner.models.constraints.rule import TOLERANCE
from planner.models.flow_splitting.constraints.kinds import is_cap
from planner.models.flow_splitting.constraints.links import link_traffic
from planner.models.flow_splitting.constraints.ruled_view import with_rates
from planner.models.flow_splitting.evaluate import evaluate
from planner.models.flow_splitting.evaluation.labels import Labels
from planner.models.flow_splitting.evaluation.quantities import QUANTITIES
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.routes import Routes
from planner.models.flow_splitting.network.traffic import Step
from planner.models.flow_splitting.plan import AggregatedPlan
from planner.models.flow_splitting.plans.listing import FabricPlan
from planner.models.flow_splitting.proofs.ruled_cuts import RuledCut, ruled_cuts
from planner.models.flow_splitting.view import View
from planner.solvers.contract import Answer, Budget, Run
from planner.solvers.flow_splitting.common.answer import (
    cannot_list,
    certificate_for,
    completion_time,
    simple_proofs,
    unreachable_answer,
)
from planner.solvers.flow_splitting.search.jobs.candidates import Solver, listed
from planner.solvers.flow_splitting.search.jobs.method import jobs_proof
from planner.solvers.flow_splitting.search.routes.state import concatenate_flows
from planner.solvers.headline import joined

MARGINS = (0.999, 0.98, 0.8, 0.5, 1e-3)
"""Factors on the rate of a link that exceeds its cap, by the number of earlier such rounds."""
MAX_ROUNDS = 7
MAX_INCREASE = 4.0
"""The largest factor by which one round raises a rate."""
CLOSE = 1e-3
"""A further round must be able to gain this share of the time."""
ROUND_SECONDS, ROUND_SHARE = 5.0, 0.4
"""Time after which a round is cut off, and its share of the remaining time limit."""


def refuses(instance: FlowSplitting) -> str | None:
    """Return why the method does not support the instance, or `None`."""
    if instance.view.caps is None:
        return "it needs `constraints` that limit the `traffic` of a fabric's links"
    return None


def solve(instance: FlowSplitting, run: Run, solve_uncapped: Solver) -> Answer:
    """Return the fastest plan found within the caps; `solve_uncapped` plans for given rates."""
    if (unreachable := unreachable_answer(instance)) is not None:
        return unreachable

    view = instance.view
    assert view.fabric is not None
    assert view.caps is not None
    cut = _slowest_cut(view)
    if math.isinf(cut.time):
        return Answer(infeasible=True, reasons=(_overload(instance, cut),), solver="a cut")

    proofs = (jobs_proof(view),) if instance.workload.jobs else simple_proofs(view)
    bound = max(cut.time, completion_time(view, [proof.value for proof in proofs]))
    best = Answer(certificate=certificate_for(view, proofs), is_final=True)

    full_rate = Routes(view.fabric).rate
    is_capped = np.isfinite(view.caps)
    caps = view.caps[is_capped]
    rate = np.minimum(full_rate, view.caps / (bound or 1.0))
    margins = iter(MARGINS)
    is_repeatable = True
    for _ in range(MAX_ROUNDS):
        plan, is_complete = _plan_for(instance, rate, run, solve_uncapped)
        is_repeatable &= is_complete
        if not isinstance(plan, FabricPlan):
            break

        carried = link_traffic(view, plan)[is_capped]
        correction = caps / carried.clip(min=caps / MAX_INCREASE)
        is_exceeded = carried - caps > TOLERANCE * carried
        if is_exceeded.any():
            margin = next(margins, MARGINS[-1])
            correction = np.where(is_exceeded, margin * correction, 1.0)
        else:
            time = evaluate(instance, plan).objective.value or 0.0
            gain = 1 - time / best.objective if best.objective else 1.0
            if gain > 0:
                certificate = certificate_for(view, proofs, at=time)
                best = replace(best, plan=plan, objective=time, certificate=certificate)
                run.report("lowering rates", answer=best)
            if gain < CLOSE or time <= bound * (1 + max(CLOSE, run.budget.gap)):
                break

        corrected = np.minimum(full_rate[is_capped], rate[is_capped] * correction)
        if run.stopping() or np.allclose(corrected, rate[is_capped], rtol=CLOSE / 2, atol=0):
            break
        rate[is_capped] = corrected
    return replace(best, stopped_by=run.stopping(), deterministic=is_repeatable)


def _plan_for(
    instance: FlowSplitting, rate: FloatArray, run: Run, solve_uncapped: Solver
) -> tuple[Plan | None, bool]:
    """Return a plan for the given rate[link], and whether no clock has cut its search short."""
    view = with_rates(replace(instance.view, caps=None), rate.copy())
    slowed = instance.model_copy(update={"view": view, "constraints": ()})

    # A method would fill a time limit with work, whereas a cutoff only stops it.
    remaining = run.remaining()
    seconds = ROUND_SECONDS if remaining is None else ROUND_SHARE * remaining
    budget = Budget(cutoff=seconds, gap=run.budget.gap, workers=1, is_default_effort=True)
    round_run = Run(budget, seed=run.seed, stop=run.stop_event)
    answer = solve_uncapped(slowed, round_run)

    # An aggregated plan divides its amounts among parallel links by their rates.
    plan = answer.plan
    assert view.fabric is not None
    if isinstance(plan, AggregatedPlan) and view.fabric.lanes > 1 and not cannot_list(slowed):
        plan = listed(view, plan)
    return plan, answer.deterministic and not round_run.stopping()


def _slowest_cut(view: View) -> RuledCut:
    """Return the cut that needs longest for the traffic of all steps and repeats together."""
    step_flows = [step.between_nodes for step in view.steps]
    flows = concatenate_flows(step_flows, pins=None)
    repeat = np.repeat([step.repeat for step in view.steps], list(map(len, step_flows)))
    whole = Step("all steps", 1, replace(flows, size=flows.size * repeat))
    return max(ruled_cuts(replace(view, splitting="free"), whole), key=lambda cut: cut.time)


def _overload(instance: FlowSplitting, cut: RuledCut) -> Reason:
    """Return the reason for a cut whose caps are below its traffic."""
    paths = list(cut.rules)
    switches = instance.switches
    entries = np.isin(switches.working, switches.routes.links_of_end(cut.tier, cut.end))
    for rule in rules_of(instance, QUANTITIES):
        if is_cap(rule) and entries[rule.matrix.indices].any():
            paths.append(rule.path)

    names = joined([f"`{path}`" for path in paths])
    return Reason(
        code="flow-over-caps",
        constraint=paths[-1],
        where=cut.place(Labels(instance).ends),
        message=f"they must carry more than is allowed by {names}",
    )
