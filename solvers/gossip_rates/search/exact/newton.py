"""Driver of the interior-point method: optimal gossip rates on up to a few thousand edges.

Every iterate is scaled to a feasible plan, and its multipliers are turned into a verified bound;
the best of each are kept. Large graphs first get an incumbent from multiplicative reweighting. If
rounding leaves a gap, the certificate is polished, and small graphs restart from a random point.
"""

import math
from dataclasses import dataclass, field, replace

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.rounding import CONTINUOUS, agrees
from planner.models.gossip_rates.evaluation.objectives import spectral_values, total_resistance
from planner.models.gossip_rates.input.fields import SYNCHRONOUS
from planner.models.gossip_rates.instance import GossipRates
from planner.models.gossip_rates.laplacian.mixing import spectrum
from planner.models.gossip_rates.plan import RatesPlan
from planner.models.gossip_rates.proofs.certificate import MessagesCertificate, ReferenceCertificate
from planner.models.gossip_rates.view import NetworkView
from planner.solvers.contract import Answer, Budget, Run, StopReason
from planner.solvers.engines.threads import blas_threads
from planner.solvers.gossip_rates.common.dual_solutions import Proof
from planner.solvers.gossip_rates.common.infeasible import prove_infeasible
from planner.solvers.gossip_rates.common.limits import (
    first_end_calls,
    scale_to_boundary,
    scale_with_calls,
)
from planner.solvers.gossip_rates.common.time_estimates import verification_seconds
from planner.solvers.gossip_rates.search.exact.certificates import certificate, rates
from planner.solvers.gossip_rates.search.exact.interior_point import follow_central_path
from planner.solvers.gossip_rates.search.exact.polish import polished
from planner.solvers.gossip_rates.search.exact.programs import (
    RateModel,
    rates_model,
    weights_model,
)
from planner.solvers.gossip_rates.search.large import unfolding

MAX_EDGES = 5_000
QUICK_EDGES, REWEIGHTING_SHARE = 600, 0.5
"""Edges up to which it takes about a second; above, reweighting has this share of a time limit."""
SLOW_EDGES, REWEIGHTING_GAP = 1_500, 0.05
"""Edges above which it takes minutes, and the gap to which reweighting goes first on those."""
MAX_RESTART_EDGES = 600
"""Edges up to which a second run, where the first leaves a gap, takes about a second."""
ACCURACY = 1e-8
"""Smallest relative gap that is sought; rounding errors dominate far below it."""
EXTRACTION_GAP = 1e-2
"""Duality gap above which the iterates of a quiet run or a large graph are not evaluated."""
NEGLIGIBLE_ROUNDS = 0.01
"""Share of the averaging rounds that the default search does not try to save on a large graph."""
NEGLIGIBLE_ROUNDS_NOTE = (
    "The search ended once the gap was worth less than one round in a hundred. "
    "The method `newton` closes it."
)
PATIENCE = 4
"""Steps without a better bound after which the run stops, once below `STALL_GAP`."""
STALL_GAP = 1e-6
NEGLIGIBLE_SHARES = (1e-4, 1e-5, 1e-6)
"""Shares of the largest rate below which rates are set to zero, if the objective stays."""
MAXIMISED = ("fastest_mixing", "gradient_rate")


def refuses(instance: GossipRates) -> str | None:
    """Return why Newton's method does not apply to an instance, or `None`."""
    view = instance.view
    if view.objective == "edge_selection":
        return "choosing edges is for `select_edges`"
    if view.is_matching:
        return "rounds of matchings are for `matching_rounds`"
    threshold = MAX_EDGES if view.clock is None else MAX_EDGES // 2
    if view.edges > threshold:
        return f"there are {view.edges:,} edges, more than {threshold:,}"
    return None


def solve(instance: GossipRates, run: Run) -> Answer:
    """Return the optimal rates and their dual certificate."""
    view = instance.view
    if (infeasible := prove_infeasible(instance)) is not None:
        return infeasible
    with blas_threads(run.budget.workers):
        model = weights_model(view) if view.objective in SYNCHRONOUS else rates_model(view)
        assert model is not None, "the minimum rates are feasible"
        best = _reweighted(instance, run)
    if best is None or (best.is_open(run.budget.gap) and best.stopped_by is None):
        best = optimise(view, model, run, best=best)
    if best.is_open(run.budget.gap) and view.edges <= MAX_RESTART_EDGES and run.stopping() is None:
        best = _restart(view, best, run)
    plan = RatesPlan(rate=best.rate, calls=best.calls)
    if run.stopping() is None:
        plan = without_negligible(view, plan, run)
    notes: tuple[str, ...] = ()
    if view.objective == "fewest_messages":
        notes = ("The method `prune` may find a better plan by dropping links.",)
    if best.is_open(run.budget.gap) and _saves_too_few_rounds(view, best, run):
        notes = (NEGLIGIBLE_ROUNDS_NOTE,)
    return Answer(
        plan=plan,
        certificate=best.proof,
        stopped_by=best.stopped_by if best.is_open(run.budget.gap) else None,
        notes=notes,
    )


def without_negligible(view: NetworkView, plan: RatesPlan, run: Run | None = None) -> RatesPlan:
    """Remove the tiny rates that an interior point leaves on edges which the optimum avoids."""
    for share in NEGLIGIBLE_SHARES:
        used = (abs(plan.rate) >= share * plan.rate.max()) | (view.min_rate > 0)
        if not plan.rate[~used].any():
            break
        rate = scale_to_boundary(view, plan.rate * used) if view.clock is None else plan.rate * used
        if run is not None and view.objective in SYNCHRONOUS and view.edges <= MAX_RESTART_EDGES:
            # Both ends of the spectrum are tight, so the other weights must make up for the change.
            support = replace(view, max_rate=view.max_rate * used)
            rate = optimise(support, weights_model(support), run, quiet=True).rate
        before, after = objective_of(view, plan.rate), objective_of(view, rate)
        if before and after and agrees(after, before, CONTINUOUS / 2):
            return RatesPlan(rate=rate, calls=plan.calls * used[: len(plan.calls)])
    return plan


def _reweighted(instance: GossipRates, run: Run) -> "BestRates | None":
    """Return an incumbent for a large graph, in case the interior-point method runs out of time."""
    view = instance.view
    threshold = SLOW_EDGES if run.remaining() is None else QUICK_EDGES
    if view.edges <= threshold or unfolding.refuses(instance) is not None:
        return None
    part = run if view.edges > SLOW_EDGES else run.part(REWEIGHTING_SHARE)
    # Under a time limit, Newton's steps on so many edges may not get anywhere.
    is_last = view.edges > SLOW_EDGES and run.remaining() is not None
    answer = unfolding.solve(instance, part, 0.0 if is_last else REWEIGHTING_GAP)
    assert isinstance(answer.plan, RatesPlan), "the instance is feasible"
    rate, proof = answer.plan.rate, answer.certificate
    if (objective := objective_of(view, rate)) is None or not isinstance(proof, Proof):
        return None
    run.report("unfolding", answer=answer, objective=objective, bound=proof.value)
    stopped_by = answer.stopped_by if part is run else None
    return BestRates(rate, objective, proof, answer.plan.calls, stopped_by)


def _restart(view: NetworkView, best: "BestRates", run: Run) -> "BestRates":
    """Solve again from a randomly perturbed start, and keep the better rates and bound.

    A uniform start can lead to degenerate points, where constraints are linearly dependent.
    """
    if view.objective in SYNCHRONOUS:
        return best
    model = rates_model(view, perturbation=run.rng("newton").uniform(0.3, 1.0, view.edges))
    if model is None:
        return best
    other, sign = optimise(view, model, run), -1.0 if view.objective in MAXIMISED else 1.0
    best.submit(other.rate, other.calls, other.objective, sign)
    if other.proof is not None and (
        best.proof is None or sign * (other.proof.value - best.proof.value) > 0
    ):
        best.proof = other.proof
    best.stopped_by = other.stopped_by
    return best


@dataclass(slots=True)
class BestRates:
    """The incumbent: the best rates, their objective (NaN at first), and the best certificate."""

    rate: FloatArray
    objective: float
    proof: Proof | None
    calls: FloatArray = field(default_factory=lambda: np.zeros(0))
    """Calls of the first end of each edge, where workers have clocks."""
    stopped_by: StopReason | None = None

    def submit(
        self, rate: FloatArray, calls: FloatArray, objective: float | None, sign: float
    ) -> None:
        """Keep the rates if they are better; `sign` is -1 where more is better."""
        if objective is not None and not sign * objective >= sign * self.objective:
            self.rate, self.calls, self.objective = rate, calls, objective

    def is_open(self, gap: float) -> bool:
        """Return whether the relative gap is larger."""
        return self.gap() > gap

    def gap(self) -> float:
        """Return the relative gap, infinity without a bound."""
        if self.proof is None:
            return math.inf
        if self.proof.value == 0:
            return 0.0 if self.objective == 0 else math.inf
        return abs(self.objective - self.proof.value) / abs(self.proof.value)


def optimise(
    view: NetworkView,
    model: RateModel,
    run: Run,
    sets: tuple[IntArray, ...] = (),
    *,
    quiet: bool = False,
    prove: bool = True,
    best: BestRates | None = None,
) -> BestRates:
    """Return the best rates and the best certificate on the way to the optimum.

    `sets` are the odd sets of the model. A `quiet` run reports no progress. Without `prove`, no
    certificate is built, and the run stops by its duality gap.
    """
    best = best or BestRates(rates(view, model, model.program.start), math.nan, None)
    accuracy = max(ACCURACY, 0.1 * run.budget.gap)
    sign, stalled = (-1.0 if view.objective in MAXIMISED else 1.0), 0
    barrier_degree = sum(cone.size for cone in model.program.cones)
    deadline = run.part(recheck=verification_seconds(view))

    def on_iterate(z: FloatArray, mu: float) -> bool:
        nonlocal stalled
        stopping, duality_gap = deadline.is_late(), mu * barrier_degree / abs(float(z[-1]))
        if stopping:
            best.stopped_by = deadline.ended_by
        skips_early = quiet or not prove or view.edges > QUICK_EDGES
        if skips_early and duality_gap > EXTRACTION_GAP and not stopping:
            return False
        rate, calls = rates_at(view, model, z, sets)
        objective = objective_of(view, rate)
        best.submit(rate, calls, objective, sign)
        if not prove:
            return duality_gap <= run.budget.gap or stopping
        stalled += 1
        proof = certificate(view, model, z, sets)
        if proof is not None and (
            best.proof is None or sign * (proof.value - best.proof.value) > 0
        ):
            best.proof, stalled = proof, 0
        if not quiet:
            bound = None if best.proof is None else best.proof.value
            plan = RatesPlan(rate=best.rate, calls=best.calls)
            answer = Answer(plan=plan, certificate=best.proof)
            objective = None if math.isnan(best.objective) else best.objective
            run.report("newton", answer=answer, objective=objective, bound=bound)
        has_stalled = stalled > PATIENCE and duality_gap < STALL_GAP
        is_close = best.gap() <= accuracy or _saves_too_few_rounds(view, best, run)
        return is_close or has_stalled or stopping

    with blas_threads(run.budget.workers):
        last = follow_central_path(model.program, on_iterate)
    if math.isnan(best.objective):
        best.rate, best.calls = rates_at(view, model, last, sets)
        best.objective = objective_of(view, best.rate) or math.nan
    if prove and best.gap() > accuracy and view.objective not in SYNCHRONOUS:
        _polish(view, best, (certificate(view, model, last, sets), best.proof), sets, run)
    return best


def _saves_too_few_rounds(view: NetworkView, best: BestRates, run: Run) -> bool:
    """Return whether the default search for the weights of a large graph may end at this gap."""
    is_default = run.budget.is_default_effort and run.budget.gap >= Budget().gap
    if not is_default or view.objective not in SYNCHRONOUS:
        return False
    if view.edges <= QUICK_EDGES or best.proof is None or best.proof.value <= 0:
        return False
    # The rounds to any accuracy are inversely proportional to the logarithm of the factor.
    return math.pow(best.objective, 1 + NEGLIGIBLE_ROUNDS) <= best.proof.value


def _polish(
    view: NetworkView,
    best: BestRates,
    proofs: tuple[Proof | None, ...],
    sets: tuple[IntArray, ...],
    run: Run,
) -> None:
    """Polish the certificates' reference rates, and try those rates as a plan."""
    sign = -1.0 if view.objective in MAXIMISED else 1.0
    for proof in proofs:
        if best.proof is None or not isinstance(proof, MessagesCertificate | ReferenceCertificate):
            continue
        improved = polished(view, proof, lambda: run.stopping() is not None)
        if sign * (improved.value - best.proof.value) > 0:
            best.proof = improved
        # Reference rates have no call directions, and may violate minimum rates.
        is_plan = isinstance(improved, ReferenceCertificate) and view.clock is None
        if is_plan and not view.min_rate.any():
            rate = scale_to_boundary(view, improved.reference, sets)
            best.submit(rate, best.calls, objective_of(view, rate), sign)


def objective_of(view: NetworkView, rate: FloatArray) -> float | None:
    """Return the objective of rates on every edge, as the evaluation finds it."""
    if view.objective in SYNCHRONOUS:
        return spectrum(view.nodes, view.ends, rate, dense=True).radius
    if view.objective == "total_resistance":
        return total_resistance(view, rate)
    with_resistances = view.objective != "fastest_mixing"
    spectral = spectral_values(view, rate, view.usable, needs_resistances=with_resistances)
    if view.objective == "fastest_mixing":
        return spectral.connectivity
    return spectral.messages if view.objective == "fewest_messages" else spectral.gradient_rate


def rates_at(
    view: NetworkView, model: RateModel, z: FloatArray, sets: tuple[IntArray, ...] = ()
) -> tuple[FloatArray, FloatArray]:
    """Return the rates of a point, scaled to the limits, and calls where workers have clocks."""
    rate = rates(view, model, z)
    if view.clock is None:
        return scale_to_boundary(view, rate, sets), np.zeros(0)
    return scale_with_calls(view, rate, first_end_calls(view, model.used, z / z[-1]))
