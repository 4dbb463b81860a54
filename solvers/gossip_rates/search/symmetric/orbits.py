"""Symmetry reduction: the interior-point method with one rate per class of equivalent edges.

The problems are convex, so some optimum is constant on the orbits of the graph's automorphism group
(Boyd, Diaconis, Parrilo and Xiao 2009). The method finds classes of equivalent edges, and solves a
small program in the class rates u. That program fixes the objective at 1, and minimises the total
cost tau that this needs. The rates are then scaled to the real budget.

The dual solution is expanded to a certificate (proof) for the full graph. Its bound is verified,
and is thus valid even if the classes are not true orbits. Large graphs and the total resistance are
supported only with two classes, by the one-dimensional search of `two_classes`.
"""

import math
from dataclasses import dataclass, replace

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.gossip_rates.instance import GossipRates
from planner.models.gossip_rates.laplacian.matrices import dense_laplacian
from planner.models.gossip_rates.plan import RatesPlan
from planner.models.gossip_rates.proofs.bounds.embedding import squared_lengths
from planner.models.gossip_rates.proofs.bounds.minimax import minimax_scale
from planner.models.gossip_rates.proofs.bounds.tangents import unscaled_terms
from planner.models.gossip_rates.proofs.certificate import EmbeddingCertificate, MessagesCertificate
from planner.models.gossip_rates.proofs.check import bound_of, with_bound
from planner.models.gossip_rates.view import NetworkView
from planner.solvers.contract import Answer, Run
from planner.solvers.engines.threads import blas_threads
from planner.solvers.gossip_rates.common.dual_solutions import Proof, gram_factor
from planner.solvers.gossip_rates.common.infeasible import prove_infeasible
from planner.solvers.gossip_rates.common.refusals import RATE_OBJECTIVES, refuses_limits
from planner.solvers.gossip_rates.common.time_estimates import verification_seconds
from planner.solvers.gossip_rates.search.exact import newton
from planner.solvers.gossip_rates.search.exact.cones import Cone, LinearRows, VariableBounds
from planner.solvers.gossip_rates.search.exact.incumbent import minimising_sign, objective_of
from planner.solvers.gossip_rates.search.exact.interior_point import (
    ConicProgram,
    follow_central_path,
)
from planner.solvers.gossip_rates.search.exact.polish import polished
from planner.solvers.gossip_rates.search.large import unfolding
from planner.solvers.gossip_rates.search.symmetric.edge_classes import edge_classes, min_class_count
from planner.solvers.gossip_rates.search.symmetric.orbit_cones import (
    ClassLmi,
    ClassResistances,
    EdgeClasses,
)
from planner.solvers.gossip_rates.search.symmetric.two_classes.best_share import best_share
from planner.solvers.gossip_rates.search.symmetric.two_classes.detection import two_classes

MAX_NODES = 1_200
"""Size limit of the reduced program, whose matrices are dense with one row per node."""
MAX_CLASSES = 60
MAX_ENTRIES = 40_000_000
"""Limit on classes times nodes squared, since each class needs such a matrix."""
MAX_RANK = 300
"""Most dimensions of the node embedding that a certificate stores."""

ACCURACY = 1e-8
"""Smallest relative gap that is sought."""
EXTRACTION_GAP = 1e-2
"""Duality gap below which iterates are evaluated."""
STALL_GAP = 1e-6
PATIENCE = 4
"""Steps without a better bound after which the run stops, once below `STALL_GAP`."""
D_OPTIMAL_STEPS = 30
"""Multiplicative updates that give the starting point."""
D_OPTIMAL_COST, UNIFORM_COST = 0.45, 0.05
"""The costs of the two parts of the starting rates."""


def refuses(instance: GossipRates) -> str | None:
    """Return why symmetry reduction does not apply to an instance, or `None`."""
    view = instance.view
    if view.objective not in RATE_OBJECTIVES:
        return f"it does not support the objective `{view.objective}`"
    if (reason := refuses_limits(view)) is not None:
        return reason

    if _needs_two_classes(view):
        if two_classes(view) is not None:
            return None
        return (
            f"above {MAX_NODES:,} nodes, and for `total_resistance`, it supports only two "
            "classes of edges"
        )

    # A cheap lower bound on the number of classes rules out most irregular graphs.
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
        if _needs_two_classes(instance.view):
            return _solve_two_classes(instance, run)
        return _solve_reduced(instance.view, run)


def _needs_two_classes(view: NetworkView) -> bool:
    return view.nodes > MAX_NODES or view.objective == "total_resistance"


def _solve_two_classes(instance: GossipRates, run: Run) -> Answer:
    """Return the best rates for two classes, or fall back to a general method if that fails."""
    view = instance.view
    label = two_classes(view)
    assert label is not None, "other networks are refused"

    # `recheck` keeps back time for two verifications: the one below, and that of the answer.
    deadline = run.part(recheck=2 * verification_seconds(view))
    try:
        rate, proof = best_share(view, label, deadline)
    except ArithmeticError:
        return unfolding.solve(instance, run)
    rate = rate * (view.total or 1.0)
    bound = bound_of(view, proof)

    # The classes are heuristic, and a share near zero makes the bound of the total resistance
    # inaccurate. The unreduced method `newton` can close the gap that this leaves.
    is_total_resistance = view.objective == "total_resistance"
    may_use_newton = is_total_resistance and not deadline.ended_by and not newton.refuses(instance)
    if may_use_newton:
        objective = objective_of(view, rate)
        if bound is None or objective is None or objective > bound * (1 + run.budget.gap):
            return newton.solve(instance, run)

    return Answer(
        plan=RatesPlan(rate=rate),
        certificate=None if bound is None else proof.model_copy(update={"value": bound}),
        notes=(f"{view.edges:,} edges share 2 rates.",),
        stopped_by=deadline.ended_by,
        deterministic=deadline.ended_by is None,
    )


def _solve_reduced(view: NetworkView, run: Run) -> Answer:
    """Run the interior-point method on the class rates, and return the best of its iterates."""
    model = _reduced_model(view, EdgeClasses(view, edge_classes(view)))
    best = _BestClassRates(model)
    accuracy = max(ACCURACY, 0.1 * run.budget.gap)

    def on_iterate(z: FloatArray, mu: float) -> bool:
        """Update the incumbent from the iterate z at the barrier weight mu; return if done."""
        tau = float(z[-1])
        duality_gap = mu * model.program.barrier_degree / tau
        is_stopping = run.stopping() is not None
        if duality_gap > EXTRACTION_GAP and not is_stopping:
            return False

        best.update(z)
        run.report("orbits", answer=best.answer(), objective=best.objective, bound=best.bound)
        return best.gap() <= accuracy or best.is_stuck(duality_gap) or is_stopping

    last_iterate = follow_central_path(model.program, on_iterate)
    if best.rate is None:
        best.update(last_iterate)
    if best.gap() > accuracy:
        best.polish(run)
    return replace(best.answer(), stopped_by=run.stopping())


@dataclass(frozen=True, slots=True)
class _ReducedModel:
    """The reduced program, with the constraints whose duals form the certificate."""

    classes: EdgeClasses
    program: ConicProgram
    eigenvalue: ClassLmi
    resistance: ClassResistances | None
    """`None` for `fastest_mixing`, which does not limit the resistances."""


def _reduced_model(view: NetworkView, classes: EdgeClasses) -> _ReducedModel:
    """Return the reduced program of the view's objective, with a strictly feasible start."""
    rate = _starting_rates(classes)
    matrix = dense_laplacian(view.nodes, view.ends, classes.per_edge(rate))
    lambda_2 = float(np.linalg.eigvalsh(matrix)[1])

    if view.objective == "fastest_mixing":
        return _mixing_model(classes, rate, lambda_2)
    return _messages_model(classes, rate, lambda_2)


def _mixing_model(classes: EdgeClasses, rate: FloatArray, lambda_2: float) -> _ReducedModel:
    """Return the program in (u, tau) that requires the algebraic connectivity lambda_2 >= 1.

    It starts from a multiple of `rate`, whose connectivity is the given `lambda_2`.
    """
    eigenvalue = ClassLmi(classes, slope=np.zeros(1), constant=-1.0)  # lambda_2 - 1 >= 0

    # The scaled rates have lambda_2 = 2. They cost scale / 2, so tau = scale is feasible.
    scale = 2 / lambda_2
    start = np.append(rate * scale, scale)
    return _ReducedModel(classes, _min_cost_program(classes, [eigenvalue], start), eigenvalue, None)


def _messages_model(classes: EdgeClasses, rate: FloatArray, lambda_2: float) -> _ReducedModel:
    """Return the program in (u, level, tau) that requires R <= level <= lambda_2.

    R is the largest effective resistance of an edge, so this says sqrt(lambda_2 / R) >= 1. The
    program serves `gradient_rate`, which maximises that root, and `fewest_messages`, which
    minimises the total cost divided by it. It starts as `_mixing_model` does.
    """
    potentials = classes.potentials(classes.inverse(rate))
    max_resistance = float(classes.resistances(potentials).max())

    # Scaling the rates divides R and multiplies lambda_2, here to level / 2 and 2 level.
    scale = 2 * np.sqrt(max_resistance / lambda_2)
    level = np.sqrt(max_resistance * lambda_2)
    start = np.append(rate * scale, [level, scale])

    # `slope` has the coefficients of (level, tau).
    eigenvalue = ClassLmi(classes, slope=np.array([-1.0, 0.0]))  # lambda_2 - level >= 0
    resistance = ClassResistances(classes)  # R <= level
    program = _min_cost_program(classes, [eigenvalue, resistance], start)
    return _ReducedModel(classes, program, eigenvalue, resistance)


def _min_cost_program(classes: EdgeClasses, cones: list[Cone], start: FloatArray) -> ConicProgram:
    """Return: minimise tau subject to `cones`, u >= 0 and cost @ u <= tau.

    The variables begin with the class rates u, and end with tau.
    """
    count = classes.count
    variable_count = len(start)
    non_negative = VariableBounds(
        np.arange(count), sign=1.0, limit=np.zeros(count), variable_count=variable_count
    )

    budget_row = np.zeros((1, variable_count))
    budget_row[0, :count] = -classes.cost
    budget_row[0, -1] = 1.0
    budget = LinearRows(budget_row, np.zeros(1))

    objective = np.append(np.zeros(variable_count - 1), 1.0)
    return ConicProgram(objective, (*cones, non_negative, budget), start)


def _starting_rates(classes: EdgeClasses) -> FloatArray:
    """Return nearly D-optimal class rates of total cost 1/2, blended with uniform ones.

    D-optimal rates maximise the determinant of the Laplacian. Multiplying each rate by its edge's
    resistance over its cost raises this determinant (Silvey, Titterington and Torsney 1978). The
    uniform part keeps every rate away from zero.
    """
    uniform = np.full(classes.count, 1 / float(classes.cost.sum()))
    rate = uniform
    edge_cost = classes.cost / classes.size
    for _ in range(D_OPTIMAL_STEPS):
        # The resistance of an edge is the potential difference under a unit current across it.
        potentials = classes.potentials(classes.inverse(rate))
        rate = rate * classes.resistances(potentials) / edge_cost
        rate = rate / float(classes.cost @ rate)

    # Both `rate` and `uniform` cost 1.
    mixed: FloatArray = D_OPTIMAL_COST * rate + UNIFORM_COST * uniform
    return mixed


class _BestClassRates:
    """The best rates and the best certificate among the iterates."""

    def __init__(self, model: _ReducedModel) -> None:
        self.model = model
        self.view = model.classes.view
        self.sign = minimising_sign(self.view)
        """1 if the objective is minimised, and -1 if it is maximised."""
        self.rate: FloatArray | None = None
        self.objective: float | None = None
        self.proof: Proof | None = None
        self.stalled_steps = 0

    @property
    def bound(self) -> float | None:
        """The bound of the best certificate."""
        return None if self.proof is None else self.proof.value

    def update(self, z: FloatArray) -> None:
        """Keep the rates and the certificate of an iterate, each if it is better."""
        view, classes = self.view, self.model.classes
        rate = classes.per_edge(z[: classes.count])
        rate = rate * (view.total or 1.0) / float(view.cost @ rate)
        objective = objective_of(view, rate)
        is_better = self.objective is None or (
            objective is not None and self.sign * (objective - self.objective) < 0
        )
        if is_better:
            self.rate = rate
            self.objective = objective

        self.stalled_steps += 1
        if self.model.resistance is None:
            self._submit_proof(self._embedding_certificate())
        elif (proof := self._messages_certificate(z)) is not None:
            self._submit_proof(proof)

    def polish(self, run: Run) -> None:
        """Tighten the certificate by adjusting the rates at which it linearises the resistances."""
        if not isinstance(self.proof, MessagesCertificate):
            return

        # Both objectives with resistances have the same optimal rates, so polishing the
        # certificate for `fewest_messages` also serves `gradient_rate`.
        messages_view = replace(self.view, objective="fewest_messages")
        proof = with_bound(messages_view, self.proof)
        if proof is not None:
            self._submit_proof(polished(messages_view, proof, lambda: run.stopping() is not None))

    def _submit_proof(self, unverified: Proof) -> None:
        """Compute the bound of a certificate, and keep the certificate if that is tighter."""
        proof = with_bound(self.view, unverified)
        if proof is None:
            return
        if self.proof is None or self.sign * (proof.value - self.proof.value) > 0:
            self.proof = proof
            self.stalled_steps = 0

    def is_stuck(self, duality_gap: float) -> bool:
        """Return whether the bound has stopped improving near the optimum."""
        return self.stalled_steps > PATIENCE and duality_gap < STALL_GAP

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
        """Return the certificate of an objective with resistances; `None` if it is degenerate.

        Its parts come from the dual solution:

        1. The dual matrix of lambda_2 gives a point for each node. An edge's *stretch* is the
           squared distance between its ends, relative to the spread of all points.
        2. The duals of the resistances give a weight theta to each edge. An edge's *sensitivity* is
           the fall of the weighted mean resistance per unit of its rate.
        3. For any beta > 0, the total cost over sqrt(lambda_2 / R) is then at least

               2 mean resistance / max over edges of ((stretch / beta + beta sensitivity) / cost).
        """
        view, classes, cone = self.view, self.model.classes, self.model.resistance
        assert cone is not None, "fewest messages limits resistances"
        theta = classes.per_edge(cone.dual / classes.size)
        rate = classes.per_edge(z[: classes.count])
        points = gram_factor(self.model.eigenvalue.dual)[:, :MAX_RANK]

        terms = unscaled_terms(view, points, theta, rate)
        if terms is None:
            return None

        # The best beta minimises the maximum of step 3.
        beta = minimax_scale(terms.stretch / view.cost, terms.sensitivity / view.cost)
        return MessagesCertificate(value=0.0, points=points, theta=theta, reference=rate, beta=beta)

    def _embedding_certificate(self) -> EmbeddingCertificate:
        """Return the certificate of lambda_2: a factor of the dual matrix, with a row per node."""
        points = gram_factor(self.model.eigenvalue.dual)[:, :MAX_RANK]

        # The dual of the budget is the largest squared length of an edge per unit of its cost.
        dual = float((squared_lengths(points, self.view.ends) / self.view.cost).max())
        return EmbeddingCertificate(value=0.0, points=points, total_price=dual)
