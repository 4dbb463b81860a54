"""Reference semidefinite programs (SDPs) of the gossip objectives, in CVXPY.

On the space orthogonal to constants (Q a basis, D = Q^T B) the Laplacian of rates is
D diag(rate) D^T, I stands for Q^T Q, and R_e <= 1 / a is the same as L >= a b_e b_e^T:

    fastest_mixing    max s                  L >= s I
    fewest_messages   min c^T rate           L >= s I,  L >= a d_e d_e^T for every edge,  a s >= 1
    gradient_rate     max sqrt(a s)          the same
    total_resistance  min n tr L^-1
    fdla, fmmc        min r                  -r I <= I - L <= r I

B is the incidence matrix and R_e the effective resistance of edge e. See Xiao and Boyd (2004) for
`fdla`, Boyd, Diaconis and Xiao (2004) for `fmmc`, and Ghosh, Boyd and Saberi (2008) for the total
resistance. The solver's value is not trusted: the bound is recomputed from its multipliers.
"""

from dataclasses import dataclass, field
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.gossip_rates.input.fields import SYNCHRONOUS
from planner.models.gossip_rates.instance import GossipRates
from planner.models.gossip_rates.laplacian.matrices import incidence, node_sums
from planner.models.gossip_rates.plan import RatesPlan
from planner.models.gossip_rates.proofs.bounds import minimax_scale, unscaled_terms
from planner.models.gossip_rates.proofs.certificate import (
    EmbeddingCertificate,
    MessagesCertificate,
    RadiusCertificate,
    ReferenceCertificate,
)
from planner.models.gossip_rates.proofs.check import with_bound
from planner.models.gossip_rates.view import NO_LIMIT, NetworkView
from planner.solvers.contract import Answer, Run
from planner.solvers.engines.cvxpy_engine import CLARABEL_TOLERANCES, solve_cvxpy
from planner.solvers.gossip_rates.common.infeasible import prove_infeasible
from planner.solvers.gossip_rates.common.limits import (
    clock_rows,
    first_end_calls,
    limit_rows,
    scale_with_calls,
    total_calls_row,
)
from planner.solvers.gossip_rates.search.exact.certificates import Proof, dual_fields, gram_factor
from planner.solvers.gossip_rates.search.exact.newton import scale_to_boundary, without_negligible
from planner.solvers.gossip_rates.search.exact.polish import polished
from planner.solvers.gossip_rates.search.exact.programs import interior_rates

MAX_NODES, MAX_EDGES = 400, 2_000
MAX_DENSE = 60
"""Rows of the largest dense block; an iteration's work grows with their sixth power."""
MAX_BLOCK_ROWS = 2_000
"""Nodes times edges, where each edge has a matrix inequality."""


def refuses(instance: GossipRates) -> str | None:
    """Return why the program would be too large, or `None`."""
    view = instance.view
    if view.objective == "edge_selection":
        return "choosing edges is for `select_edges`"
    if view.is_matching:
        return "rounds of matchings are for `matching_rounds`"
    has_blocks = view.objective in ("fewest_messages", "gradient_rate")
    is_large = view.nodes > MAX_NODES or view.edges > MAX_EDGES
    is_large |= has_blocks and view.nodes * view.edges > MAX_BLOCK_ROWS
    if is_large or (view.nodes > MAX_DENSE and not _is_sparse(view)):
        return f"{view.nodes} nodes and {view.edges} edges are too many; use `newton`"
    return None


def _is_sparse(view: NetworkView) -> bool:
    """Return whether chordal decomposition leaves small blocks: twice the treewidth or degree."""
    import networkx as nx

    width, _ = nx.approximation.treewidth_min_degree(nx.Graph(view.ends.tolist()))
    degree = np.bincount(view.ends.ravel()).max(initial=0)
    return view.objective != "total_resistance" and 2 * max(width, degree) <= MAX_DENSE


def _basis(view: NetworkView) -> Any:
    """Return a sparse basis (n, n - 1) of the vectors with sum zero."""
    import networkx as nx

    if view.nodes > MAX_DENSE:  # A spanning tree is sparsest, but too ill-conditioned for SCS.
        tree = nx.bfs_edges(nx.Graph(view.ends.tolist()), 0)
        return incidence(view.nodes, np.array(list(tree))).toarray()
    # Orthonormal Haar wavelets: each contrasts two small, connected clusters, which then merge.
    cluster, basis = np.arange(view.nodes), np.zeros((view.nodes, view.nodes - 1))
    for vector in basis.T:
        sides = cluster[view.ends]
        pairs, links = np.unique(np.sort(sides[np.not_equal(*sides.T)]), axis=0, return_counts=True)
        kept, merged = pairs[np.argmin(np.bincount(cluster)[pairs].sum(axis=1) / links)]
        first, second = cluster == kept, cluster == merged
        vector += first / first.sum() - second / second.sum()
        cluster[second] = kept
    return basis / np.linalg.norm(basis, axis=0)


def solve(instance: GossipRates, run: Run) -> Answer:
    """Return the rates that Clarabel or SCS finds, and what its multipliers prove."""
    view = instance.view
    if (infeasible := prove_infeasible(instance)) is not None:
        return infeasible
    backend = str(run.options.get("backend", "clarabel"))
    program = GossipSdp(view)
    options = CLARABEL_TOLERANCES if backend == "clarabel" else {}
    outcome = solve_cvxpy(program.problem(), run=run, backend=backend, options=options)
    if outcome.values is None:
        return Answer(stopped_by=outcome.stopped_by, backends={backend: outcome.version})
    proof = with_bound(view, program.certificate())
    if isinstance(proof, MessagesCertificate | ReferenceCertificate):
        proof = polished(view, proof, lambda: run.stopping() is not None)
    return Answer(
        plan=without_negligible(view, program.plan()) if view.clock is None else program.plan(),
        certificate=proof,
        stopped_by=outcome.stopped_by,
        backends={backend: outcome.version},
    )


@dataclass
class GossipSdp:
    """The variables and constraints of one instance; `rate` counts units of a typical rate."""

    view: NetworkView
    limits: list[Any] = field(default_factory=list)
    caps: dict[int, Any] = field(default_factory=dict)
    """The maximum rates, by place among the usable edges."""
    blocks: list[Any] = field(default_factory=list)
    """One matrix inequality for each edge."""
    eigen: list[Any] = field(default_factory=list)
    """The matrix inequalities on eigenvalues."""

    def __post_init__(self) -> None:
        """Build the variables, scaled to about 1, and the limits."""
        import cvxpy as cp

        view = self.view
        self.used = np.flatnonzero(view.usable)
        self.incidence, self.basis = incidence(view.nodes, view.ends[self.used]), _basis(view)
        self.projected_incidence = self.basis.T @ self.incidence
        # Rounding errors in place of zeros would make the matrices dense.
        self.identity = (self.basis.T @ self.basis).round(12)
        self.rate = cp.Variable(len(self.used), name="scaled_rate")
        self.laplacian = self.projected_incidence @ cp.diag(self.rate) @ self.projected_incidence.T
        self.unit, self.rows = 1.0, []
        if view.objective in SYNCHRONOUS:
            return
        min_rate, max_rate = view.min_rate[self.used], view.max_rate[self.used]
        all_rows = limit_rows(view)
        scale = all_rows if view.clock is None else [*all_rows, total_calls_row(view)]
        typical = interior_rates(scale, view.min_rate, view.max_rate, ~view.usable)
        self.unit = float(typical[self.used].mean())
        self.rows = all_rows
        self.limits = [(row.weight[self.used] * self.unit) @ self.rate <= 1 for row in all_rows]
        self.bounds = [(self.rate >= min_rate / self.unit).set_label("min_rate")]
        if view.clock is not None:
            self._add_calls()
        for edge in np.flatnonzero(max_rate < NO_LIMIT).tolist():
            self.caps[edge] = (self.rate[edge] <= max_rate[edge] / self.unit).set_label("max_rate")

    def _add_calls(self) -> None:
        """Let the calls of both ends of an edge make up its rate, within the clocks."""
        import cvxpy as cp

        twice = np.tile(self.used, 2)
        self.calls = cp.Variable(len(twice), nonneg=True, name="scaled_calls")
        half = len(self.used)
        self.bounds.append((self.rate == self.calls[:half] + self.calls[half:]).set_label("calls"))
        rows = clock_rows(self.view, twice)
        self.rows = [*self.rows, *rows]
        self.limits += [(row.weight * self.unit) @ self.calls <= 1 for row in rows]

    def problem(self) -> Any:
        """Return the `cvxpy.Problem` of the objective."""
        import cvxpy as cp

        view, eye = self.view, self.identity
        if view.objective in SYNCHRONOUS:
            return self._synchronous()
        constraints = [*self.limits, *self.bounds, *self.caps.values()]
        if view.objective == "total_resistance":
            return cp.Problem(cp.Minimize(cp.tr_inv(self.laplacian)), constraints)
        connectivity = cp.Variable(name="connectivity")
        conductance = cp.Variable(name="conductance")
        self.eigen = [(self.laplacian - connectivity * eye >> 0).set_label("connectivity")]
        if view.objective == "fastest_mixing":
            return cp.Problem(cp.Maximize(connectivity), [*constraints, *self.eigen])
        self.blocks = [
            (self.laplacian - conductance * np.outer(b, b) >> 0).set_label(f"resistance_{edge}")
            for edge, b in enumerate(self.projected_incidence.T)
        ]
        matrices = [*self.eigen, *self.blocks]
        if view.objective == "gradient_rate":
            gradient_rate = cp.geo_mean(cp.hstack([conductance, connectivity]))
            return cp.Problem(cp.Maximize(gradient_rate), [*constraints, *matrices])
        cost = view.cost[self.used] / float(view.cost.mean())
        product = cp.geo_mean(cp.hstack([conductance, connectivity])) >= 1
        constraints = [(self.rate >= 0).set_label("min_rate"), product.set_label("gradient_round")]
        return cp.Problem(cp.Minimize(cost @ self.rate), [*constraints, *matrices])

    def _synchronous(self) -> Any:
        import cvxpy as cp

        view, eye, radius = self.view, self.identity, cp.Variable(name="radius")
        self.eigen = [(self.laplacian - (1 - radius) * eye >> 0).set_label("radius_upper")]
        # An upper limit on eigenvalues holds for constants too, so it needs no change of basis.
        eye, whole = np.eye(view.nodes), self.incidence @ cp.diag(self.rate) @ self.incidence.T
        self.eigen.append(((1 + radius) * eye - whole >> 0).set_label("radius_lower"))
        if view.min_eigenvalue is not None:
            limit = (1 - view.min_eigenvalue) * eye - whole >> 0
            self.eigen.append(limit.set_label("min_eigenvalue"))
        constraints = list(self.eigen)
        if view.objective == "fmmc":
            touch = abs(self.incidence)
            self.limits = [(touch @ self.rate <= 1).set_label("self_weight")]
            constraints += [(self.rate >= 0).set_label("min_rate"), *self.limits]
        return cp.Problem(cp.Minimize(radius), constraints)

    def rates(self) -> FloatArray:
        """Return the rates that were found."""
        rate = np.zeros(self.view.edges)
        rate[self.used] = self.rate.value * self.unit
        return rate

    def plan(self) -> RatesPlan:
        """Return the rates within the limits, and calls where workers have clocks."""
        view = self.view
        if view.clock is None:
            return RatesPlan(rate=self._plan_rates())
        twice, directed_calls = np.tile(self.used, 2), np.maximum(self.calls.value, 0.0) * self.unit
        combined = np.asarray(np.bincount(twice, directed_calls, view.edges), dtype=np.float64)
        rate, calls = scale_with_calls(view, combined, first_end_calls(view, twice, directed_calls))
        return RatesPlan(rate=rate, calls=calls)

    def _plan_rates(self) -> FloatArray:
        """Return the rates, clipped and scaled to remove the solver's constraint violations."""
        view, rate = self.view, self.rates()
        if view.objective == "fdla":
            return scale_to_boundary(view, rate)
        rate = np.clip(rate, view.min_rate, view.max_rate)
        if view.objective == "fmmc":
            load = node_sums(view.nodes, view.ends, rate)
            return rate / max(1.0, float(load.max()))
        return scale_to_boundary(view, rate)

    def certificate(self) -> Proof | None:
        """Return the certificate of the multipliers, its value still to be computed."""
        view = self.view
        if view.objective in SYNCHRONOUS:
            return self._radius()
        rate = np.zeros(view.edges)
        rate[self.used] = np.maximum(self.rates()[self.used], 1e-12 * self.unit)
        if view.objective == "total_resistance":
            trace = float(np.trace(np.linalg.inv(self.laplacian.value)))
            return ReferenceCertificate(value=0.0, reference=rate, **self._budget_duals(1 / trace))
        dual = self.basis @ self.eigen[0].dual_value @ self.basis.T
        points = gram_factor((dual + dual.T) / 2)
        if view.objective == "fastest_mixing":
            return EmbeddingCertificate(value=0.0, points=points, **self._budget_duals(self.unit))
        return self._messages(points, float(np.trace(dual)), rate)

    def _messages(
        self, points: FloatArray, trace: float, rate: FloatArray
    ) -> MessagesCertificate | None:
        """Return the certificate of the resistances.

        At the optimum the multiplier of edge e is theta_e beta^2 L^+ b_e b_e^T L^+.
        """
        view, used = self.view, self.used
        inverse = np.linalg.inv(self.laplacian.value * self.unit)
        columns = self.projected_incidence
        resistance = np.einsum("ie,ij,je->e", columns, inverse, columns)
        pairs = zip(columns.T, self.blocks, strict=True)
        along = [max(float(column @ block.dual_value @ column), 0.0) for column, block in pairs]
        theta = np.zeros(view.edges)
        theta[used] = np.array(along) / resistance**2
        if view.objective == "gradient_rate":
            beta, duals = float(np.sqrt(theta.sum() / trace)), self._budget_duals(self.unit / trace)
        else:
            terms = unscaled_terms(view, points, theta, rate)
            if terms is None:
                return None
            stretch, sensitivity, _ = (term / view.cost for term in terms)
            beta, duals = minimax_scale(stretch[used], sensitivity[used]), {}
        return MessagesCertificate(
            value=0.0, points=points, theta=theta, reference=rate, beta=beta, **duals
        )

    def _budget_duals(self, scale: float) -> Any:
        """Return the duals of the budgets as the fields of a certificate."""
        dual = np.array([float(limit.dual_value) for limit in self.limits])
        return dual_fields(self.view, [row.name for row in self.rows], dual * scale)

    def _radius(self) -> RadiusCertificate:
        upper, *lower = (constraint.dual_value for constraint in self.eigen)
        combined = self.basis @ upper @ self.basis.T - sum(lower)
        values, vectors = np.linalg.eigh((combined + combined.T) / 2)
        node_dual = np.maximum(self.limits[0].dual_value, 0.0) if self.limits else np.zeros(0)
        return RadiusCertificate(
            value=0.0,
            positive=vectors[:, values > 0] * np.sqrt(values[values > 0]),
            negative=vectors[:, values < 0] * np.sqrt(-values[values < 0]),
            node_price=node_dual,
        )
