"""Symmetry reduction: the interior-point method with one rate per class of equivalent edges.

The problems are convex, so some optimum is constant on the orbits of the automorphism group (Boyd,
Diaconis, Parrilo and Xiao 2009). The certificate is expanded to the full graph, and is valid even
if the classes are not true orbits. Large graphs with two classes get a one-dimensional search.
"""

import math
from dataclasses import dataclass, replace

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.gossip_rates.instance import GossipRates
from planner.models.gossip_rates.laplacian.matrices import dense_laplacian
from planner.models.gossip_rates.plan import RatesPlan
from planner.models.gossip_rates.proofs.bounds import minimax_scale, squared_lengths, unscaled_terms
from planner.models.gossip_rates.proofs.certificate import EmbeddingCertificate, MessagesCertificate
from planner.models.gossip_rates.proofs.check import bound_of
from planner.models.gossip_rates.view import NetworkView
from planner.solvers.contract import Answer, Run
from planner.solvers.engines.threads import blas_threads
from planner.solvers.gossip_rates.common.dual_solutions import Proof, gram_factor
from planner.solvers.gossip_rates.common.infeasible import prove_infeasible
from planner.solvers.gossip_rates.common.refusals import RATE_OBJECTIVES, refuses_limits
from planner.solvers.gossip_rates.common.time_estimates import verification_seconds
from planner.solvers.gossip_rates.search.exact import newton
from planner.solvers.gossip_rates.search.exact.cones import LinearRows, VariableBounds
from planner.solvers.gossip_rates.search.exact.interior_point import (
    ConicProgram,
    follow_central_path,
)
from planner.solvers.gossip_rates.search.exact.newton import objective_of
from planner.solvers.gossip_rates.search.exact.polish import polished
from planner.solvers.gossip_rates.search.large import unfolding
from planner.solvers.gossip_rates.search.symmetric.edge_classes import edge_classes, min_class_count
from planner.solvers.gossip_rates.search.symmetric.orbit_cones import (
    ClassLmi,
    ClassResistances,
    EdgeClasses,
)
from planner.solvers.gossip_rates.search.symmetric.two_classes import best_share, two_classes

MAX_CLASSES = 60
MAX_ENTRIES = 40_000_000
"""Entries of one dense matrix per class."""
ACCURACY = 1e-8
"""Smallest relative gap that is sought."""
EXTRACTION_GAP = 1e-2
"""Duality gap below which iterates are evaluated."""
STALL_GAP = 1e-6
PATIENCE = 4
"""Steps without a better bound after which the run stops, once below `STALL_GAP`."""
D_OPTIMAL_STEPS = 30
"""Multiplicative updates that give the starting point."""
MAX_RANK = 300
"""Dimensions of the embedding that are stored."""

MAX_NODES = 1_200


def refuses(instance: GossipRates) -> str | None:
    """Return why symmetry reduction does not apply to an instance, or `None`."""
    view = instance.view
    if view.objective not in RATE_OBJECTIVES:
        return f"it does not support the objective `{view.objective}`"
    if (reason := refuses_limits(view)) is not None:
        return reason
    if _needs_two_classes(view):
        two = (
            f"above {MAX_NODES:,} nodes, and for `total_resistance`, it supports only two "
            "classes of edges"
        )
        return two if two_classes(view) is None else None
    if (minimum := min_class_count(view)) > MAX_CLASSES:
        return f"there are at least {minimum:,} classes of edges; use `newton` or `unfolding`"
    count = class_count(view)
    if count > MAX_CLASSES or count * view.nodes**2 > MAX_ENTRIES:
        return f"there are {count:,} classes of edges; use `newton` or `unfolding`"
    return None


def class_count(view: NetworkView) -> int:
    """Return how many classes of edges there are."""
    return int(edge_classes(view).max()) + 1


def solve(instance: GossipRates, run: Run) -> Answer:
    """Return the best rates that are equal on classes, and a proof for all rates."""
    if (infeasible := prove_infeasible(instance)) is not None:
        return infeasible
    with blas_threads(run.budget.workers):
        return (
            _solve_two_classes(instance, run)
            if _needs_two_classes(instance.view)
            else _solve_reduced(instance.view, run)
        )


def _needs_two_classes(view: NetworkView) -> bool:
    return view.nodes > MAX_NODES or view.objective == "total_resistance"


def _solve_two_classes(instance: GossipRates, run: Run) -> Answer:
    """Return the best two rates; those of `unfolding` where an eigenspace is too large."""
    view, label = instance.view, two_classes(instance.view)
    assert label is not None, "other networks are refused"
    deadline = run.part(recheck=2 * verification_seconds(view))
    try:
        rate, proof = best_share(view, label, deadline)
    except ArithmeticError:
        return unfolding.solve(instance, run)
    rate, value = rate * (view.total or 1.0), bound_of(view, proof)
    if (
        view.objective == "total_resistance"
        and not deadline.ended_by
        and not newton.refuses(instance)
    ):
        # The classes are heuristic, and a share near zero makes the bound inaccurate.
        objective = objective_of(view, rate)
        if value is None or objective is None or objective > value * (1 + run.budget.gap):
            return newton.solve(instance, run)
    return Answer(
        plan=RatesPlan(rate=rate),
        certificate=None if value is None else proof.model_copy(update={"value": value}),
        notes=(f"{view.edges:,} edges share 2 rates.",),
        stopped_by=deadline.ended_by,
        deterministic=deadline.ended_by is None,
    )


def _solve_reduced(view: NetworkView, run: Run) -> Answer:
    model = _reduced_model(view, EdgeClasses(view, edge_classes(view)))
    best, accuracy = _BestClassRates(model), max(ACCURACY, 0.1 * run.budget.gap)

    def on_iterate(z: FloatArray, mu: float) -> bool:
        duality_gap, stopping = mu * model.barrier_degree / float(z[-1]), run.stopping() is not None
        if duality_gap > EXTRACTION_GAP and not stopping:
            return False
        best.update(z)
        run.report("orbits", answer=best.answer(), objective=best.objective, bound=best.bound)
        return best.gap() <= accuracy or best.is_stuck(duality_gap) or stopping

    last = follow_central_path(model.program, on_iterate)
    if best.rate is None:
        best.update(last)
    if best.gap() > accuracy and isinstance(best.proof, MessagesCertificate):
        best.polish(run)
    return replace(best.answer(), stopped_by=run.stopping())


@dataclass(frozen=True, slots=True)
class _ReducedModel:
    """The reduced program, with the constraints whose duals form the certificate."""

    classes: EdgeClasses
    program: ConicProgram
    eigenvalue: ClassLmi
    resistance: ClassResistances | None

    @property
    def barrier_degree(self) -> int:
        """Number of complementarity pairs."""
        return sum(cone.size for cone in self.program.cones)


def _reduced_model(view: NetworkView, classes: EdgeClasses) -> _ReducedModel:
    """Return the program of an objective and a start strictly inside."""
    rate, k = _starting_rates(classes), classes.count
    edge_rate = classes.per_edge(rate)
    connectivity = float(np.linalg.eigvalsh(dense_laplacian(view.nodes, view.ends, edge_rate))[1])
    resistance = None
    if view.objective != "fastest_mixing":
        # `gradient_rate` is the total cost divided by the messages, so both share one program.
        max_resistance = float(classes.resistances(classes.potentials(classes.inverse(rate))).max())
        # Scaling the rates by k gives R / k and k lambda_2. This k leaves slack on both sides of s.
        scale = 2 * np.sqrt(max_resistance / connectivity)
        extras = [np.sqrt(max_resistance * connectivity)]
        eigenvalue = ClassLmi(classes, np.array([-1.0, 0.0]))
        resistance = ClassResistances(classes)
    else:
        scale, extras = 2 / connectivity, []
        eigenvalue = ClassLmi(classes, np.zeros(1), -1.0)
    size = k + len(extras) + 1
    non_negative = VariableBounds(np.arange(k), 1.0, np.zeros(k), size)
    table = np.concatenate([-classes.cost, np.zeros(len(extras)), [1.0]])[None]
    budget = LinearRows(table, np.zeros(1))
    cones = (eigenvalue, *([] if resistance is None else [resistance]), non_negative, budget)
    start = np.concatenate([rate * scale, extras, [scale]])
    program = ConicProgram(np.append(np.zeros(size - 1), 1.0), cones, start)
    return _ReducedModel(classes, program, eigenvalue, resistance)


def _starting_rates(classes: EdgeClasses) -> FloatArray:
    """Return nearly D-optimal rates of total cost 1/2, blended with uniform ones to stay positive.

    Each step rate_e R_e / c_e raises the determinant (Silvey, Titterington and Torsney 1978).
    """
    uniform = np.full(classes.count, 1 / float(classes.cost.sum()))
    rate = uniform
    edge_cost = classes.cost / classes.size
    for _ in range(D_OPTIMAL_STEPS):
        rate = rate * classes.resistances(classes.potentials(classes.inverse(rate))) / edge_cost
        rate = rate / float(classes.cost @ rate)
    mixed: FloatArray = 0.45 * rate + 0.05 * uniform
    return mixed


class _BestClassRates:
    """The best rates and the best certificate among the iterates."""

    def __init__(self, model: _ReducedModel) -> None:
        self.model, self.view = model, model.classes.view
        self.sign = 1.0 if self.view.objective == "fewest_messages" else -1.0
        self.rate: FloatArray | None = None
        self.objective: float | None = None
        self.proof: Proof | None = None
        self.stalled = 0

    @property
    def bound(self) -> float | None:
        """The bound of the best certificate."""
        return None if self.proof is None else self.proof.value

    def update(self, z: FloatArray) -> None:
        """Take the rates and the multipliers of a point, where they are better."""
        view, classes = self.view, self.model.classes
        rate = classes.per_edge(z[: classes.count])
        rate = rate * (view.total or 1.0) / float(view.cost @ rate)
        objective = objective_of(view, rate)
        better = self.objective is None or (
            objective is not None and self.sign * (objective - self.objective) < 0
        )
        if better:
            self.rate, self.objective = rate, objective
        proof = (
            self._messages_certificate(z)
            if self.model.resistance is not None
            else self._embedding_certificate()
        )
        self.stalled += 1
        if proof is not None:
            self._keep(proof)

    def polish(self, run: Run) -> None:
        """Polish the certificate's reference rates for the objective `fewest_messages`."""
        messages, proof = replace(self.view, objective="fewest_messages"), self.proof
        value = None if proof is None else bound_of(messages, proof)
        if isinstance(proof, MessagesCertificate) and value is not None:
            known = proof.model_copy(update={"value": value})
            self._keep(polished(messages, known, lambda: run.stopping() is not None))

    def _keep(self, proof: Proof) -> None:
        """Keep a certificate if its bound is tighter."""
        value = bound_of(self.view, proof)
        if value is None:
            return
        proof = proof.model_copy(update={"value": value})
        if self.proof is None or self.sign * (proof.value - self.proof.value) > 0:
            self.proof, self.stalled = proof, 0

    def is_stuck(self, duality_gap: float) -> bool:
        """Return whether the bound has stopped improving near the optimum."""
        return self.stalled > PATIENCE and duality_gap < STALL_GAP

    def gap(self) -> float:
        """Return the relative gap, infinity without a bound."""
        if self.objective is None or self.proof is None or not self.proof.value:
            return math.inf
        return abs(self.objective - self.proof.value) / abs(self.proof.value)

    def answer(self) -> Answer:
        """Return the best plan and certificate."""
        note = f"{self.view.edges:,} edges share {self.model.classes.count} rates."
        plan = None if self.rate is None else RatesPlan(rate=self.rate)
        return Answer(plan=plan, certificate=self.proof, notes=(note,))

    def _messages_certificate(self, z: FloatArray) -> MessagesCertificate | None:
        """Return the multipliers of the resistances, spread evenly over each class."""
        view, classes, cone = self.view, self.model.classes, self.model.resistance
        assert cone is not None, "fewest messages limits resistances"
        theta = classes.per_edge(cone.dual / classes.size)
        rate = classes.per_edge(z[: classes.count])
        points = gram_factor(self.model.eigenvalue.dual)[:, :MAX_RANK]
        terms = unscaled_terms(view, points, theta, rate)
        if terms is None:
            return None
        beta = minimax_scale(terms.stretch / view.cost, terms.sensitivity / view.cost)
        return MessagesCertificate(value=0.0, points=points, theta=theta, reference=rate, beta=beta)

    def _embedding_certificate(self) -> EmbeddingCertificate:
        points = gram_factor(self.model.eigenvalue.dual)[:, :MAX_RANK]
        dual = float((squared_lengths(points, self.view.ends) / self.view.cost).max())
        return EmbeddingCertificate(value=0.0, points=points, total_price=dual)
