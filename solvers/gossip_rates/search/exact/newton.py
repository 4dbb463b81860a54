"""Driver of the interior-point method: optimal gossip rates on up to a few thousand edges.

The same method finds the weights of a synchronous mixing matrix. `solve` has four steps:

1. A large graph first gets an incumbent from multiplicative reweighting (`unfolding`).
2. `optimise` runs the interior-point method. Every iterate is scaled to a feasible plan, and its
   multipliers give a certificate, or proof: a dual solution whose `value` is a verified bound. The
   best plan and the best certificate are kept.
3. If rounding leaves a gap between the two, a small graph is solved again from a random start.
4. The tiny rates that an interior point leaves on unused edges are removed.
"""

import math
from dataclasses import dataclass, field, replace

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray, IntArray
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
"""Largest graph that is accepted; the Newton system is dense, with one row per edge."""
SLOW_EDGES = 1_500
"""Above this many edges the method takes minutes, so reweighting always runs first."""
QUICK_EDGES = 600
"""Up to this many edges the method takes about a second."""
MAX_RESTART_EDGES = 600
"""Up to this many edges a second run is affordable."""

REWEIGHTING_SHARE = 0.5
"""Share of a time limit that reweighting gets between `QUICK_EDGES` and `SLOW_EDGES`."""
REWEIGHTING_GAP = 0.05
"""Relative gap at which reweighting hands over to the interior-point method; a tuning value."""

ACCURACY = 1e-8
"""Smallest relative gap that is sought; rounding errors dominate far below it."""
EXTRACTION_GAP = 1e-2
"""Duality gap above which the iterates of a quiet run or a large graph are not evaluated."""
STALL_GAP = 1e-6
"""Duality gap below which a run may be stopped for lack of progress."""
PATIENCE = 4
"""Steps without a better bound after which the run stops, once below `STALL_GAP`."""

NEGLIGIBLE_ROUNDS = 0.01
"""Share of the averaging rounds that the default search does not try to save on a large graph."""
NEGLIGIBLE_ROUNDS_NOTE = (
    "The search ended once the gap was worth less than one round in a hundred. "
    "The method `newton` closes it."
)
NEGLIGIBLE_SHARES = (1e-4, 1e-5, 1e-6)
"""Fractions of the largest rate that are tried, in order, as the threshold for a zero rate."""

MAXIMISED = ("fastest_mixing", "gradient_rate")
"""The objectives for which more is better; all others are minimised."""


def refuses(instance: GossipRates) -> str | None:
    """Return why Newton's method does not apply to an instance, or `None`."""
    view = instance.view
    if view.objective == "edge_selection":
        return "choosing edges is for `select_edges`"
    if view.is_matching:
        return "rounds of matchings are for `matching_rounds`"

    # Clocks limit how often each worker may initiate an exchange (a "call"). Each edge then has two
    # variables: the call rates of its ends.
    threshold = MAX_EDGES if view.clock is None else MAX_EDGES // 2
    if view.edges > threshold:
        return f"there are {view.edges:,} edges, more than {threshold:,}"
    return None


def solve(instance: GossipRates, run: Run) -> Answer:
    """Return the optimal rates and their dual certificate, or the best found when the run stops."""
    view = instance.view
    if (infeasible := prove_infeasible(instance)) is not None:
        return infeasible

    with blas_threads(run.budget.workers):
        model = weights_model(view) if view.objective in SYNCHRONOUS else rates_model(view)
        assert model is not None, "the minimum rates are feasible"
        best = _incumbent_by_reweighting(instance, run)

    target_gap = run.budget.gap
    # An incumbent with `stopped_by` has already used up the time, or was interrupted.
    if best is None or (best.gap() > target_gap and best.stopped_by is None):
        best = optimise(view, model, run, best=best)
    if best.gap() > target_gap and view.edges <= MAX_RESTART_EDGES and run.stopping() is None:
        best = _restart(view, best, run)

    plan = RatesPlan(rate=best.rate, calls=best.calls)
    if run.stopping() is None:
        plan = without_negligible(view, plan, run)

    has_gap = best.gap() > target_gap
    notes: tuple[str, ...] = ()
    if view.objective == "fewest_messages":
        notes = ("The method `prune` may find a better plan by dropping links.",)
    if has_gap and _saves_too_few_rounds(view, best, run):
        notes = (NEGLIGIBLE_ROUNDS_NOTE,)
    return Answer(
        plan=plan,
        certificate=best.proof,
        stopped_by=best.stopped_by if has_gap else None,
        notes=notes,
    )


def without_negligible(view: NetworkView, plan: RatesPlan, run: Run | None = None) -> RatesPlan:
    """Remove the tiny rates that an interior point leaves on edges which the optimum avoids.

    Ever lower thresholds are tried, until the removal leaves the objective unchanged. If none does,
    the plan stays as it is.
    """
    for share in NEGLIGIBLE_SHARES:
        is_kept = (abs(plan.rate) >= share * plan.rate.max()) | (view.min_rate > 0)
        if not plan.rate[~is_kept].any():
            break

        rate = _rates_on_kept_edges(view, plan.rate, is_kept, run)
        before, after = objective_of(view, plan.rate), objective_of(view, rate)
        if before and after and agrees(after, before, CONTINUOUS / 2):
            # Without clocks, `calls` is empty, and the slice empties the mask too.
            return RatesPlan(rate=rate, calls=plan.calls * is_kept[: len(plan.calls)])
    return plan


def _rates_on_kept_edges(
    view: NetworkView, rate: FloatArray, is_kept: BoolArray, run: Run | None
) -> FloatArray:
    """Return rates that are zero outside `is_kept`, and make up for that loss where possible."""
    kept_rate: FloatArray = rate * is_kept
    if view.clock is None:
        kept_rate = scale_to_boundary(view, kept_rate)  # Use the budget that has become free.

    # The best mixing matrix has its spectral radius at both ends of the spectrum. Scaling cannot
    # improve both, so a small one is optimised again, with the other edges limited to zero.
    if run is not None and view.objective in SYNCHRONOUS and view.edges <= MAX_RESTART_EDGES:
        kept_view = replace(view, max_rate=view.max_rate * is_kept)
        return optimise(kept_view, weights_model(kept_view), run, quiet=True).rate
    return kept_rate


def _incumbent_by_reweighting(instance: GossipRates, run: Run) -> "BestRates | None":
    """Return an incumbent for a large graph, in case the interior-point method runs out of time."""
    view = instance.view
    has_time_limit = run.remaining() is not None
    min_edges = QUICK_EDGES if has_time_limit else SLOW_EDGES
    if view.edges <= min_edges or unfolding.refuses(instance) is not None:
        return None

    stopped_by: StopReason | None
    if view.edges <= SLOW_EDGES:
        # Reweighting gets only a share of the time, so its timeout does not end the run.
        answer = unfolding.solve(instance, run.part(REWEIGHTING_SHARE), REWEIGHTING_GAP)
        stopped_by = None
    elif has_time_limit:
        # The interior-point method may not finish, so reweighting aims for the run's own gap.
        answer = unfolding.solve(instance, run)
        stopped_by = answer.stopped_by
    else:
        answer = unfolding.solve(instance, run, REWEIGHTING_GAP)
        stopped_by = answer.stopped_by
    assert isinstance(answer.plan, RatesPlan), "the instance is feasible"

    objective = objective_of(view, answer.plan.rate)
    proof = answer.certificate
    if objective is None or not isinstance(proof, Proof):
        return None
    run.report("unfolding", answer=answer, objective=objective, bound=proof.value)
    return BestRates(answer.plan.rate, objective, proof, answer.plan.calls, stopped_by)


def _restart(view: NetworkView, best: "BestRates", run: Run) -> "BestRates":
    """Solve again from a randomly perturbed start, and keep the better rates and bound.

    A uniform start can lead to degenerate points, where constraints are linearly dependent.
    """
    if view.objective in SYNCHRONOUS:
        return best
    model = rates_model(view, perturbation=run.rng("newton").uniform(0.3, 1.0, view.edges))
    if model is None:
        return best

    second = optimise(view, model, run)
    sign = minimising_sign(view)
    best.submit(second.rate, second.calls, second.objective, sign)
    best.submit_proof(second.proof, sign)
    best.stopped_by = second.stopped_by
    return best


def minimising_sign(view: NetworkView) -> float:
    """Return 1 or -1, such that a smaller sign * objective is better."""
    return -1.0 if view.objective in MAXIMISED else 1.0


@dataclass(slots=True)
class BestRates:
    """The incumbent: the best rates, their objective (NaN at first), and the best certificate."""

    rate: FloatArray
    objective: float
    proof: Proof | None
    calls: FloatArray = field(default_factory=lambda: np.zeros(0))
    """The part of each edge's rate that its first end initiates; empty without clocks."""
    stopped_by: StopReason | None = None

    def submit(
        self, rate: FloatArray, calls: FloatArray, objective: float | None, sign: float
    ) -> None:
        """Keep the rates if they are better; `sign` is -1 if the objective is maximised."""
        if objective is None:
            return
        # The comparison with the initial NaN is false, so the first rates are always kept.
        is_no_better = sign * objective >= sign * self.objective
        if not is_no_better:
            self.rate = rate
            self.calls = calls
            self.objective = objective

    def submit_proof(self, proof: Proof | None, sign: float) -> bool:
        """Keep a certificate if its bound is tighter, and return whether it is."""
        if proof is None:
            return False
        is_tighter = self.proof is None or sign * (proof.value - self.proof.value) > 0
        if is_tighter:
            self.proof = proof
        return is_tighter

    def gap(self) -> float:
        """Return the relative gap between objective and bound, or infinity without a bound."""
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
    """Run the interior-point method, and return the best rates and certificate of its iterates.

    Parameters
    ----------
    view
        The network, its limits and its objective.
    model
        The conic program of `view`.
    run
        Gives the target gap and the time limit, and receives progress reports.
    sets
        The node sets of the model's odd-set constraints; only rounds of matchings have them.
    quiet
        Whether to omit the progress reports.
    prove
        Whether to build certificates. Without them, the method stops by its own duality gap.
    best
        An incumbent to improve on, which is updated in place.
    """
    best = best or BestRates(rates(view, model, model.program.start), math.nan, None)
    accuracy = max(ACCURACY, 0.1 * run.budget.gap)
    sign = minimising_sign(view)
    barrier_degree = model.program.barrier_degree
    # `recheck` keeps back the time that the final plan needs to be verified.
    deadline = run.part(recheck=verification_seconds(view))

    # Evaluating an iterate far from the optimum serves only the progress reports of a small graph.
    skips_early_iterates = quiet or not prove or view.edges > QUICK_EDGES
    stalled_steps = 0

    def on_iterate(z: FloatArray, mu: float) -> bool:
        """Update the incumbent from the iterate z, and return whether to stop."""
        nonlocal stalled_steps
        is_late = deadline.is_late()
        if is_late:
            best.stopped_by = deadline.ended_by

        duality_gap = _relative_duality_gap(z, mu, barrier_degree)
        if skips_early_iterates and duality_gap > EXTRACTION_GAP and not is_late:
            return False

        rate, calls = rates_at(view, model, z, sets)
        best.submit(rate, calls, objective_of(view, rate), sign)
        if not prove:
            return duality_gap <= run.budget.gap or is_late

        if best.submit_proof(certificate(view, model, z, sets), sign):
            stalled_steps = 0
        else:
            stalled_steps += 1
        if not quiet:
            _report(run, best)

        has_stalled = stalled_steps > PATIENCE and duality_gap < STALL_GAP
        is_close = best.gap() <= accuracy or _saves_too_few_rounds(view, best, run)
        return is_close or has_stalled or is_late

    with blas_threads(run.budget.workers):
        last_iterate = follow_central_path(model.program, on_iterate)

    if math.isnan(best.objective):  # The method ended before it evaluated an iterate.
        best.rate, best.calls = rates_at(view, model, last_iterate, sets)
        best.objective = objective_of(view, best.rate) or math.nan
    if prove and best.gap() > accuracy and view.objective not in SYNCHRONOUS:
        last_proof = certificate(view, model, last_iterate, sets)
        _polish(view, best, (last_proof, best.proof), sets, run)
    return best


def _relative_duality_gap(z: FloatArray, mu: float, barrier_degree: int) -> float:
    """Return the duality gap at the iterate z, as a share of the program's objective.

    The gap is the sum of `barrier_degree` products of a slack and its multiplier, with the mean mu.
    """
    objective = float(z[-1])  # The program minimises its last variable.
    return mu * barrier_degree / abs(objective)


def _report(run: Run, best: BestRates) -> None:
    answer = Answer(plan=RatesPlan(rate=best.rate, calls=best.calls), certificate=best.proof)
    objective = None if math.isnan(best.objective) else best.objective
    bound = None if best.proof is None else best.proof.value
    run.report("newton", answer=answer, objective=objective, bound=bound)


def _saves_too_few_rounds(view: NetworkView, best: BestRates, run: Run) -> bool:
    """Return whether closing the gap of a large mixing matrix would save too few averaging rounds.

    1. The objective r < 1 is the factor by which a round shrinks the error.
    2. The rounds that a given accuracy needs are thus proportional to 1 / -log r.
    3. If r^(1 + e) <= bound, the plan needs at most 1 + e times the rounds of the optimum.

    For example, r = 0.9 is within 1 % if the bound is at least 0.9^1.01, about 0.899. This test
    ends only the default search, in which the user has asked for no gap or time limit.
    """
    is_default = run.budget.is_default_effort and run.budget.gap >= Budget().gap
    if not is_default or view.objective not in SYNCHRONOUS:
        return False
    if view.edges <= QUICK_EDGES or best.proof is None or best.proof.value <= 0:
        return False

    return math.pow(best.objective, 1 + NEGLIGIBLE_ROUNDS) <= best.proof.value


def _polish(
    view: NetworkView,
    best: BestRates,
    proofs: tuple[Proof | None, ...],
    sets: tuple[IntArray, ...],
    run: Run,
) -> None:
    """Tighten the certificates that involve resistances, and update `best`.

    Such a certificate replaces the resistances by their tangents at some "reference" rates. Any
    reference gives a valid bound, so `polished` adjusts it in search of a tighter one.
    """
    sign = minimising_sign(view)
    for proof in proofs:
        if best.proof is None or not isinstance(proof, MessagesCertificate | ReferenceCertificate):
            continue
        improved = polished(view, proof, lambda: run.stopping() is not None)
        best.submit_proof(improved, sign)

        # The new reference rates of a total resistance may also be a better plan. But they have no
        # call directions, and may violate minimum rates.
        can_be_plan = view.clock is None and not view.min_rate.any()
        if isinstance(improved, ReferenceCertificate) and can_be_plan:
            rate = scale_to_boundary(view, improved.reference, sets)
            best.submit(rate, best.calls, objective_of(view, rate), sign)


def objective_of(view: NetworkView, rate: FloatArray) -> float | None:
    """Return the objective of rates, shape (m,), with no edge dropped; `None` if not computable."""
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
    """Return an iterate's rates and first ends' calls (empty without clocks), scaled to fit."""
    rate = rates(view, model, z)
    if view.clock is None:
        return scale_to_boundary(view, rate, sets), np.zeros(0)

    # The program's variables are the call rates times a common scale, which is its last variable.
    scale = z[-1]
    calls = first_end_calls(view, model.used, z / scale)
    return scale_with_calls(view, rate, calls)
