"""Driver of multiplicative reweighting: anytime gossip rates with a dual bound on large graphs.

It starts from uniform rates and runs the updates of `reweighting` until the gap, the step limit or
the deadline is reached. Evaluating a plan and verifying a certificate are costly, so both happen at
growing intervals. The method is named after the dual of fastest mixing, maximum variance unfolding.
"""

from dataclasses import replace

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.gossip_rates.input.fields import SYNCHRONOUS
from planner.models.gossip_rates.instance import GossipRates
from planner.models.gossip_rates.laplacian.fill_in import has_heavy_fill, is_unfactorisable
from planner.models.gossip_rates.laplacian.mixing import spectrum
from planner.models.gossip_rates.plan import RatesPlan
from planner.models.gossip_rates.proofs.certificate import (
    EmbeddingCertificate,
    ReferenceCertificate,
)
from planner.models.gossip_rates.proofs.check import bound_of
from planner.models.gossip_rates.view import NetworkView
from planner.solvers.contract import Answer, Part, Run
from planner.solvers.engines.threads import blas_threads
from planner.solvers.gossip_rates.common import synchronous
from planner.solvers.gossip_rates.common.infeasible import prove_infeasible
from planner.solvers.gossip_rates.common.initial_plan import distance_certificate, equal_rates
from planner.solvers.gossip_rates.common.limits import forbidden, uniform_calls_plan
from planner.solvers.gossip_rates.common.refusals import RATE_OBJECTIVES, unevaluated_note
from planner.solvers.gossip_rates.common.time_estimates import trace_seconds, verification_seconds
from planner.solvers.gossip_rates.search.large.rate_allocation import RateAllocator
from planner.solvers.gossip_rates.search.large.reweighting import (
    MessagesReweighting,
    MixingReweighting,
    Proof,
    ResistanceReweighting,
    Reweighting,
)

MAX_WORK, MIN_STEPS, MAX_STEPS = 8e6, 80, 480
"""Limit on steps times edges, and the range of the step limit (both for fastest mixing)."""
WARM_UP_STEPS, WARM_UP_SHARE = 14, 0.35
"""Steps with estimated resistances, and the share of the time that they may take."""
EVALUATION_INTERVAL = 8
"""Minimum number of steps between two evaluations of a plan."""


def refuses(instance: GossipRates) -> str | None:
    """Return why reweighting does not apply to an instance, or `None`."""
    view = instance.view
    if view.objective in SYNCHRONOUS:
        return synchronous.refuses_size(view)
    if view.objective not in RATE_OBJECTIVES:
        return "choosing edges is for `select_edges`"
    if view.is_matching:
        return "rounds of matchings are for `matching_rounds`"
    if view.min_rate.any() and (RateAllocator(view).spare < 1e-6).any():
        return "minimum rates use up a budget and leave nothing for other edges; use `newton`"
    return None


def solve(instance: GossipRates, run: Run, target_gap: float = 0.0) -> Answer:
    """Return feasible rates and a bound, stopping at `target_gap` or the run's own gap."""
    if (infeasible := prove_infeasible(instance)) is not None:
        return infeasible
    with blas_threads(run.budget.workers):
        gap = max(target_gap, run.budget.gap)
        if instance.view.objective in SYNCHRONOUS:
            return _weights(instance.view, run, gap)
        return _ReweightingRun(instance.view, run, gap).solve()


def _weights(view: NetworkView, run: Run, gap: float) -> Answer:
    """Return the better of Metropolis weights and the fastest mixing rates, each scaled."""
    metropolis = synchronous.best_multiple(view, synchronous.metropolis_weights(view))
    metropolis_radius = spectrum(view.nodes, view.ends, metropolis, dense=True).radius
    run.report(
        "first plan", answer=Answer(plan=RatesPlan(rate=metropolis), objective=metropolis_radius)
    )
    # Scaling, comparison and verification each need the full spectrum.
    part = run.part(recheck=3 * verification_seconds(view))
    if part.stopping() is not None:
        return Answer(
            plan=RatesPlan(rate=metropolis), stopped_by=part.ended_by, deterministic=False
        )
    mixed = _ReweightingRun(synchronous.as_mixing(view), part, gap).solve()
    assert isinstance(mixed.plan, RatesPlan)
    weights = synchronous.best_multiple(view, mixed.plan.rate)
    proof = None
    if isinstance(mixed.certificate, EmbeddingCertificate):
        proof = synchronous.radius_proof(view, mixed.certificate)
    radius = spectrum(view.nodes, view.ends, weights, dense=True).radius
    best = weights if radius < metropolis_radius else metropolis
    return replace(mixed, plan=RatesPlan(rate=best), certificate=proof)


class _ReweightingRun:
    """One run: the best rates and the best checked proof, over all edges of the instance."""

    def __init__(self, view: NetworkView, run: Run, gap: float) -> None:
        self.gap = gap
        self.view, self.run, self.deadline = view, run, run.part(recheck=verification_seconds(view))
        self.rate, self.notes = equal_rates(view), unevaluated_note(view)
        self.calls = np.zeros(0)
        if view.clock is not None:
            even = uniform_calls_plan(view)
            self.rate, self.calls = even.rate, even.calls
        self.value: float | None = None
        self.proof: Proof | None = distance_certificate(view)
        self._checked: Proof | None = None

    def solve(self) -> Answer:
        """Reweight the usable edges for the instance's objective, and return the best answer."""
        columns = ("ends", "cost", "duration", "min_rate", "max_rate")
        kept = {name: getattr(self.view, name)[self.view.usable] for name in columns}
        view = replace(self.view, **kept)
        if view.objective == "fastest_mixing":
            self._iterate(MixingReweighting(view), self.deadline)
        elif view.objective != "total_resistance":
            self._solve_messages(view)
        elif self._can_invert(view):
            self._iterate(ResistanceReweighting(view), self.deadline)
        elif self.deadline.ended_by is None:
            self._update_proof(
                ReferenceCertificate(value=0.0, reference=self.rate[self.view.usable])
            )
        stopped = self.deadline.ended_by
        return replace(self._answer(), stopped_by=stopped, deterministic=stopped is None)

    def _can_invert(self, view: NetworkView) -> bool:
        """Return whether memory and time allow a step, its certificate, and verification."""
        return not is_unfactorisable(view.nodes, view.ends) and not self.deadline.lacks(
            3 * trace_seconds(view)
        )

    def _solve_messages(self, view: NetworkView) -> None:
        if has_heavy_fill(view.nodes, view.ends):
            # Heavy fill-in allows few inversions, if any. Foster's bound needs only an embedding.
            mixing, deadline = MixingReweighting(view), self.deadline.part(WARM_UP_SHARE)
            while mixing.steps < MIN_STEPS and not deadline.is_late():
                mixing.step()
            self._update_proof(mixing.proof)
            self._report()
        if self._can_invert(view):
            state, deadline = MessagesReweighting(view), self.deadline.part(WARM_UP_SHARE)
            while state.steps < WARM_UP_STEPS and not deadline.is_late():
                state.approximate_step()
            self._iterate(state, self.deadline)

    def _iterate(self, state: Reweighting, deadline: Part) -> None:
        """Run the steps, evaluating plan and certificate at growing intervals."""
        run, gap = self.run, self.gap
        steps = int(np.clip(MAX_WORK / state.view.edges, MIN_STEPS, MAX_STEPS)) // state.step_cost
        evaluation_time = self._update_plan(state)
        next_evaluation = EVALUATION_INTERVAL
        inverts = not isinstance(state, MixingReweighting)
        for step in range(1, steps + 1):
            begun = run.elapsed()
            try:
                state.step()
            except ArithmeticError as error:
                self.notes += (f"The search ended early: {error}.",)
                break
            # Checking a certificate with an inverse costs one step now, and one in verification.
            needed = (3 if inverts else 1) * (run.elapsed() - begun) + 2 * evaluation_time
            if deadline.lacks(needed):
                break
            if step == next_evaluation:
                evaluation_time = self._update_plan(state)
                next_evaluation = step + max(EVALUATION_INTERVAL, step // 4)
                if not inverts or step > 3 * EVALUATION_INTERVAL:
                    self._update_proof(state.proof)
                self._report()
            if state.gap <= gap or deadline.lacks(needed - evaluation_time):
                break
        self._update_plan(state)
        self._update_proof(state.proof)

    def _update_plan(self, state: Reweighting) -> float:
        """Take the best rates so far, and return the seconds that this took."""
        view, begun = self.view, self.run.elapsed()
        state.update_best()
        if state.merit > 0:
            self.rate = self._on_all_edges(state.best)
            if view.clock is not None:
                self.calls = self._on_all_edges(state.calls)
            numerator = {"total_resistance": 1.0, "fewest_messages": view.total}.get(view.objective)
            self.value = state.merit if numerator is None else numerator / state.merit
        return self.run.elapsed() - begun

    def _update_proof(self, proof: Proof | None) -> None:
        """Extend a certificate to all edges, and keep it if its verified bound is tighter."""
        if proof is None or proof is self._checked:
            return
        self._checked = proof
        columns = {
            name: self._on_all_edges(column)
            for name, column in proof
            if name in ("theta", "reference")
        }
        proof = proof.model_copy(update=columns)
        value = bound_of(self.view, proof)
        sign = 1 if self.view.objective in ("fewest_messages", "total_resistance") else -1
        if value is not None and (self.proof is None or sign * (value - self.proof.value) > 0):
            self.proof = proof.model_copy(update={"value": value})

    def _on_all_edges(self, column: FloatArray) -> FloatArray:
        padded = np.zeros(self.view.edges)
        padded[self.view.usable] = column
        return padded

    def _report(self) -> None:
        bound = None if self.proof is None else self.proof.value
        self.run.report("unfolding", answer=self._answer(), objective=self.value, bound=bound)

    def _answer(self) -> Answer:
        plan = RatesPlan(rate=self.rate, calls=self.calls, dropped=forbidden(self.view))
        return Answer(plan=plan, certificate=self.proof, notes=self.notes)
