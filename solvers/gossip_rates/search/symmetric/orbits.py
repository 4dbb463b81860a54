"""Symmetry reduction: the interior-point method with one rate per class of equivalent edges.

The problems are convex, so some optimum is constant on the orbits of the graph's automorphism group
(Boyd, Diaconis, Parrilo and Xiao 2009). The method finds classes of equivalent edges, and solves a
small program in the class rates u, which `orbit_cones` states. That program fixes the objective at
1, and minimises the total cost tau that this needs. The rates are then scaled to the real budget.

With lambda_2 the algebraic connectivity and R the largest effective resistance of an edge,
`fastest_mixing` maximises lambda_2, and `gradient_rate` maximises sqrt(lambda_2 / R).
`fewest_messages` minimises the total cost divided by that root, the "messages".

The multipliers are expanded to a certificate (proof) for the full graph: a dual solution whose
bound is verified, and is thus valid even if the classes are not true orbits. Large graphs and the
total resistance are supported only with two classes, by the one-dimensional search of
`two_classes`.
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
    # inaccurate. If a gap remains, the unreduced method can close it.
    is_total_resistance = view.objective == "total_resistance"
    if is_total_resistance and not deadline.ended_by and not newton.refuses(instance):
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
        """Update the incumbent from the iterate z, and return whether to stop."""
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
    """Return the reduced program, with a strictly feasible start.

    Its variables are the class rates, possibly a level s, and lastly tau. `fastest_mixing` requires
    lambda_2 >= 1. The other objectives require R <= s <= lambda_2, that is, lambda_2 / R >= 1. The
    start has twice the smallest multiple of `_starting_rates` that satisfies this.
    """
    rate = _starting_rates(classes)
    matrix = dense_laplacian(view.nodes, view.ends, classes.per_edge(rate))
    connectivity = float(np.linalg.eigvalsh(matrix)[1])

    # A `ClassLmi` requires L + (constant + slope @ extras) P >= 0, where P = I - 11^T / n and the
    # extras are (tau) or (s, tau). The two cases below are thus L - P >= 0 and L - s P >= 0.
    cones: list[Cone]
    if view.objective == "fastest_mixing":
        tau = 2 / connectivity
        start = np.append(rate * tau, tau)
        eigenvalue = ClassLmi(classes, slope=np.zeros(1), constant=-1.0)
        resistance = None
        cones = [eigenvalue]
    else:
        # `gradient_rate` is the total cost divided by the messages, so both share one program.
        # Scaling the rates by tau turns R into R / tau, and lambda_2 into tau lambda_2. With this
        # tau, they become s / 2 and 2 s for s = `level`, so both constraints hold strictly.
        potentials = classes.potentials(classes.inverse(rate))
        max_resistance = float(classes.resistances(potentials).max())
        tau = 2 * np.sqrt(max_resistance / connectivity)
        level = np.sqrt(max_resistance * connectivity)
        start = np.append(rate * tau, [level, tau])
        eigenvalue = ClassLmi(classes, slope=np.array([-1.0, 0.0]))
        resistance = ClassResistances(classes)
        cones = [eigenvalue, resistance]

    # The rates are non-negative, and their cost is at most tau.
    count = classes.count
    variable_count = len(start)
    cones.append(
        VariableBounds(
            np.arange(count), sign=1.0, limit=np.zeros(count), variable_count=variable_count
        )
    )
    budget_row = np.zeros((1, variable_count))  # tau - cost @ u > 0
    budget_row[0, :count] = -classes.cost
    budget_row[0, -1] = 1.0
    cones.append(LinearRows(budget_row, np.zeros(1)))

    program = ConicProgram(np.append(np.zeros(variable_count - 1), 1.0), tuple(cones), start)
    return _ReducedModel(classes, program, eigenvalue, resistance)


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

    # Both `rate` and `uniform` cost 1, so this blend of 9 to 1 costs 1/2.
    mixed: FloatArray = 0.45 * rate + 0.05 * uniform
    return mixed


class _BestClassRates:
    """The best rates and the best certificate among the iterates."""

    def __init__(self, model: _ReducedModel) -> None:
        self.model = model
        self.view = model.classes.view
        self.sign = newton.minimising_sign(self.view)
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

        # A bound on `gradient_rate` involves the dual of the budget, which this certificate does
        # not store. `fewest_messages` needs none and has the same optimum, so polish for that.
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

        The multiplier theta of each class's resistance is spread evenly over its edges. An edge's
        stretch is its squared length among the `points`, and its sensitivity is the fall of the
        theta-weighted resistance per unit of its rate. The bound on the messages is inversely
        proportional to max_e (stretch / beta + beta sensitivity) / cost, which beta minimises.
        """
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
        """Return the certificate of lambda_2: a factor of the dual matrix, with a row per node."""
        points = gram_factor(self.model.eigenvalue.dual)[:, :MAX_RANK]
        dual = float((squared_lengths(points, self.view.ends) / self.view.cost).max())
        return EmbeddingCertificate(value=0.0, points=points, total_price=dual)
