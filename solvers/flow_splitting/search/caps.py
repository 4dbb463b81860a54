"""The method `within_caps`: meets caps on the bytes of links by lowering their rates.

At the rate cap / T, a link carries at most its cap within the time T. Each round lets the ordinary
method plan for such rates, and times its plan at the true ones. The first T is a lower bound. A
link's rate is then corrected by cap / carried, with a growing margin while some cap is exceeded.
If no plan meets the caps, a last round turns these links almost off.
"""

import math
from dataclasses import replace
from typing import cast

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray
from planner.models.base.evaluation import Reason
from planner.models.constraints.compilation import rules_of
from planner.models.constraints.rule import TOLERANCE
from planner.models.flow_splitting.costs.constraints.cuts import RuledCut, ruled_cuts
from planner.models.flow_splitting.costs.constraints.kinds import is_cap, is_headroom
from planner.models.flow_splitting.costs.constraints.links import link_traffic
from planner.models.flow_splitting.costs.constraints.quantities import QUANTITIES
from planner.models.flow_splitting.costs.constraints.ruled_view import with_rates
from planner.models.flow_splitting.evaluate import evaluate
from planner.models.flow_splitting.evaluation.labels import Labels
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.routes import Routes
from planner.models.flow_splitting.network.traffic import Step
from planner.models.flow_splitting.plan import AggregatedPlan
from planner.models.flow_splitting.plans.listing import FabricPlan
from planner.models.flow_splitting.proofs.certificate import BoundsCertificate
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

MARGINS = (0.999, 0.98, 0.8, 0.5)
"""Factors on the rate of a link that exceeds its cap, by the number of earlier such rounds."""
MAX_ROUNDS = 6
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

    cut = _slowest_cut(instance.view)
    if math.isinf(cut.time):
        return _infeasible(instance, cut)

    search = _RateSearch(instance, run, solve_uncapped, cut.time)
    search.correct_rates()
    if search.best.plan is None and not run.stopping() and search.refutes_caps():
        return _infeasible(instance, cut=None)
    return replace(search.best, stopped_by=run.stopping(), deterministic=search.is_repeatable)


class _RateSearch:
    """The best answer of the rounds so far; `cut_time` is a lower bound on its objective."""

    def __init__(
        self, instance: FlowSplitting, run: Run, solve_uncapped: Solver, cut_time: float
    ) -> None:
        view = self._view = instance.view
        assert view.fabric is not None
        assert view.caps is not None
        self._instance, self._run, self._solve = instance, run, solve_uncapped
        self._full_rate = Routes(view.fabric).rate
        self._capped = np.flatnonzero(np.isfinite(view.caps))
        self._caps = view.caps[self._capped]

        self._proofs = (jobs_proof(view),) if instance.workload.jobs else simple_proofs(view)
        self._bound = max(cut_time, completion_time(view, [each.value for each in self._proofs]))
        self.best = Answer(certificate=certificate_for(view, self._proofs), is_final=True)
        self.is_repeatable = True

    def correct_rates(self) -> None:
        """Run rounds until a plan is close to the bound, or the rates or its time have settled."""
        full_rate = self._full_rate[self._capped]
        rate = np.minimum(full_rate, self._caps / (self._bound or 1.0))
        margins = iter(MARGINS)
        good_enough = self._bound * (1 + max(CLOSE, self._run.budget.gap))
        for _ in range(MAX_ROUNDS):
            before = self.best.objective or math.inf
            _, carried = self._round(rate)
            if carried is None:
                return

            correction = self._caps / carried.clip(min=self._caps / MAX_INCREASE)
            is_exceeded = self._exceeds(carried)
            if is_exceeded.any():
                correction = np.where(is_exceeded, next(margins, MARGINS[-1]) * correction, 1.0)
            elif not good_enough < (self.best.objective or 0.0) < before * (1 - CLOSE):
                return

            corrected = np.minimum(full_rate, rate * correction)
            if self._run.stopping() or np.allclose(corrected, rate, rtol=CLOSE / 2, atol=0):
                return
            rate = corrected

    def refutes_caps(self) -> bool:
        """Plan with the capped links almost off; return whether a bound then refutes the caps.

        No link needs longer than the horizon for all traffic. At the rate cap / horizon, the same
        holds for a link within its cap. So no step, or phase of a job, of such a plan takes longer.
        """
        steps = self._view.steps
        traffic = sum(step.repeat * step.between_nodes.size.sum() for step in steps)
        horizon = max(traffic / self._full_rate[self._full_rate > 0].min(), self._bound)
        rate = np.minimum(self._full_rate[self._capped], self._caps / horizon)
        answer, _ = self._round(rate)
        if self.best.plan is not None or not isinstance(answer.certificate, BoundsCertificate):
            return False

        longest = horizon * max(1, len(steps[0].phases)) * (1 + CLOSE)
        bounds = zip(steps, answer.certificate.steps, strict=True)
        return any(step.repeat * proof.value > longest for step, proof in bounds)

    def _exceeds(self, carried: FloatArray) -> BoolArray:
        return carried - self._caps > TOLERANCE * carried

    def _round(self, capped_rate: FloatArray) -> tuple[Answer, FloatArray | None]:
        """Plan for these rates of the capped links; return the answer and the bytes on them."""
        rate = self._full_rate.copy()
        rate[self._capped] = capped_rate
        view = with_rates(replace(self._view, caps=None), rate)
        slowed = self._instance.model_copy(update={"view": view, "constraints": ()})
        answer = self._solve_briefly(slowed)
        if not isinstance(answer.plan, FabricPlan):
            return answer, None

        # An aggregated plan divides its amounts among parallel links by their rates.
        plan: FabricPlan = answer.plan
        assert view.fabric is not None
        if isinstance(plan, AggregatedPlan) and view.fabric.lanes > 1 and not cannot_list(slowed):
            plan = cast("FabricPlan", listed(view, plan))

        carried = link_traffic(self._view, plan)[self._capped]
        if not self._exceeds(carried).any():
            self._submit(plan)
        return answer, carried

    def _solve_briefly(self, slowed: FlowSplitting) -> Answer:
        # A method would fill a time limit with work, whereas a cutoff only stops it.
        run = self._run
        remaining = run.remaining()
        seconds = ROUND_SECONDS if remaining is None else ROUND_SHARE * remaining
        budget = Budget(cutoff=seconds, gap=run.budget.gap, workers=1, is_default_effort=True)
        brief_run = Run(budget, seed=run.seed, stop=run.stop_event)
        answer = self._solve(slowed, brief_run)
        if brief_run.stopping() or not answer.deterministic:
            self.is_repeatable = False
        return answer

    def _submit(self, plan: FabricPlan) -> None:
        """Time a plan within the caps at the true rates, and keep it if it is the fastest."""
        time = evaluate(self._instance, plan).objective.value
        if time is None or (self.best.objective is not None and self.best.objective <= time):
            return
        certificate = certificate_for(self._view, self._proofs, at=time)
        self.best = replace(self.best, plan=plan, objective=time, certificate=certificate)
        self._run.report("lowering rates", answer=self.best)


def _slowest_cut(view: View) -> RuledCut:
    """Return the cut that needs longest for the traffic of all steps and repeats together."""
    step_flows = [step.between_nodes for step in view.steps]
    flows = concatenate_flows(step_flows, pins=None)
    repeat = np.repeat([step.repeat for step in view.steps], list(map(len, step_flows)))
    whole = Step("all steps", 1, replace(flows, size=flows.size * repeat))
    return max(ruled_cuts(replace(view, splitting="free"), whole), key=lambda cut: cut.time)


def _infeasible(instance: FlowSplitting, cut: RuledCut | None) -> Answer:
    """Return the claim that no plan meets the caps of one cut, or else all rules on traffic."""
    switches = instance.switches
    rules = [rule for rule in rules_of(instance, QUANTITIES) if not is_headroom(rule.constraint)]
    paths, where = [rule.path for rule in rules], "the links between switches"
    if cut is not None:
        in_cut = np.isin(switches.working, switches.routes.links_of_end(cut.tier, cut.end))
        caps = [rule for rule in rules if is_cap(rule) and in_cut[rule.matrix.indices].any()]
        paths = [*(rule.path for rule in caps), *cut.rules]
        where = cut.place(Labels(instance).ends)

    names = joined([f"`{path}`" for path in paths])
    message = f"they must carry more than is allowed by {names}"
    reason = Reason(code="flow-over-caps", constraint=paths[0], where=where, message=message)
    return Answer(infeasible=True, reasons=(reason,), solver="a cut bound")
