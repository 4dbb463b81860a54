"""Edge selection: the k edges of maximum algebraic connectivity lambda_2, by branch and bound.

Greedy and local search give an incumbent, and the SDP relaxation a root bound. If the selection
must be a spanning tree, a specialised enumeration runs first; verification repeats it. Otherwise,
or if that is cut short, the general branch-and-bound tree is the certificate. Large graphs get only
the heuristics and a root bound.
"""

from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.gossip_rates.instance import GossipRates
from planner.models.gossip_rates.laplacian.matrices import dense_laplacian
from planner.models.gossip_rates.plan import RatesPlan
from planner.models.gossip_rates.proofs.branch_tree import (
    LEAF,
    BranchTree,
    branch_certificate_bound,
    root_subproblem,
)
from planner.models.gossip_rates.proofs.certificate import CasesCertificate, TreesCertificate
from planner.models.gossip_rates.proofs.spanning_trees import tree_search, wants_tree
from planner.models.gossip_rates.view import NetworkView
from planner.solvers.contract import Answer, Run
from planner.solvers.engines.threads import blas_threads
from planner.solvers.gossip_rates.common.infeasible import prove_infeasible
from planner.solvers.gossip_rates.search.edges.branch_and_bound import EdgeBranchAndBound
from planner.solvers.gossip_rates.search.edges.local_search import fiedler_pair
from planner.solvers.gossip_rates.search.edges.relaxation import ROOT_GAP, solve_relaxation

MAX_EDGES, MAX_RELAXATION_EDGES = 600, 3_000
"""Sizes up to which the search branches, and up to which the root relaxation is solved."""
MAX_SIMPLEX_NODES, RANDOM_DIMENSIONS = 300, 32
"""Size up to which the nodes are embedded as a simplex; dimensions of its random substitute."""
MAX_FIEDLER_EDGES = 100_000
"""Size above which the Fiedler vector of the full graph is too costly a bound for a tree."""
SOLVER_NAME = "branch and bound"
ENUMERATION_MARGIN = 1e-8
"""Relative margin of the claimed bound over the best tree; above the enumeration's tolerance."""
TREE_SHARE = 0.4
"""Share of the time limit for the search of trees, which checking its proof takes again."""


def refuses(instance: GossipRates) -> str | None:
    """Return why edges cannot be chosen for an instance, or `None`."""
    view = instance.view
    if view.objective != "edge_selection":
        return f"it chooses edges; `{view.objective}` chooses rates"
    return None


def solve(instance: GossipRates, run: Run) -> Answer:
    """Return the best selection of edges and its certificate."""
    if (infeasible := prove_infeasible(instance)) is not None:
        return infeasible
    with blas_threads(run.budget.workers):
        return _EdgeSelection(instance.view, run).answer()


@dataclass(slots=True)
class _EdgeSelection:
    """One run of the method, which reports each new incumbent with the current certificate."""

    view: NetworkView
    run: Run
    proof: CasesCertificate | None = None
    """The proof that is reported with each new choice."""

    def answer(self) -> Answer:
        """Return the best choice that was found and the strongest proof."""
        view, run = self.view, self.run
        search = EdgeBranchAndBound(view, run, self._report)
        if view.edges > MAX_EDGES:
            return self._solve_heuristically(search)
        search.run_greedy()
        points, share = self._root_embedding()
        root = _root_certificate(view, points)
        self._set_certificate(search, root)
        node = search.make_root(points, share)
        if wants_tree(view) and node.bound > search.cutoff and self._enumerate_trees(search):
            rounding = 2 * tree_search(view, 0.0).rounding
            proof = TreesCertificate(
                value=(search.connectivity + rounding) * (1 + ENUMERATION_MARGIN)
            )
            return Answer(plan=_plan(view, search), certificate=proof)
        search.explore(node)
        tree = search.tree(node)
        # A tree that is too large to store leaves only a solver-reported bound.
        is_uncertified = tree is None and search.bound < (root.value if root else np.inf)
        return Answer(
            plan=_plan(view, search),
            certificate=root if tree is None else _certificate(view, tree),
            solver_bound=search.bound if is_uncertified else None,
            solver=SOLVER_NAME if is_uncertified else None,
            stopped_by=None if search.bound <= search.cutoff else run.stopping() or "time",
        )

    def _solve_heuristically(self, search: EdgeBranchAndBound) -> Answer:
        """Return a heuristic selection, with the best root bound that the time allows."""
        view, run = self.view, self.run
        # Equidistant points give the trace bound: lambda_2 is at most the mean positive eigenvalue.
        points = run.rng("apart").choice([-1.0, 1.0], (view.nodes, RANDOM_DIMENSIONS))
        points = np.eye(view.nodes) if view.nodes <= MAX_SIMPLEX_NODES else points
        proof = _root_certificate(view, points)
        self._set_certificate(search, proof)
        search.run_greedy()
        if view.edges <= MAX_FIEDLER_EDGES or not wants_tree(view):
            points = fiedler_pair(view, view.usable)[1][:, None]
            fiedler_proof = _root_certificate(view, points)
            if fiedler_proof is not None and (proof is None or fiedler_proof.value < proof.value):
                proof = fiedler_proof
        self._set_certificate(search, proof)
        search.make_root(points, view.max_rate)
        subproblem = root_subproblem(view)
        if (
            view.edges <= MAX_RELAXATION_EDGES
            and int(subproblem.undecided.sum()) > subproblem.count
            and not run.stopping()
        ):
            relaxation = solve_relaxation(
                view, subproblem, 0.0, ROOT_GAP, lambda: run.stopping() is not None
            )
            if relaxation is not None and relaxation.points is not None:
                tighter = _root_certificate(view, relaxation.points)
                if tighter is not None and (proof is None or tighter.value < proof.value):
                    proof = tighter
                    self._set_certificate(search, proof)
                search.search_from(subproblem, relaxation.share * view.max_rate)
        stopped_by = run.stopping() or ("time" if search.should_stop() else None)
        return Answer(plan=_plan(view, search), certificate=proof, stopped_by=stopped_by)

    def _root_embedding(self) -> tuple[FloatArray, FloatArray]:
        """Return an embedding that bounds every selection, and a ranking of the edges.

        Both come from the relaxation; failing that, the Fiedler vector and rates of all edges.
        """
        view, subproblem = self.view, root_subproblem(self.view)
        if int(subproblem.undecided.sum()) > subproblem.count:
            relaxation = solve_relaxation(
                view, subproblem, 0.0, ROOT_GAP, lambda: self.run.stopping() is not None
            )
            if relaxation is not None and relaxation.points is not None:
                return relaxation.points, relaxation.share
        matrix = dense_laplacian(view.nodes, view.ends, np.where(view.usable, view.max_rate, 0.0))
        points: FloatArray = np.linalg.eigh(matrix)[1][:, 1:2]
        return points, view.max_rate

    def _enumerate_trees(self, search: EdgeBranchAndBound) -> bool:
        """Enumerate spanning trees; return whether the enumeration was complete."""
        run, limit = self.run, self.run.budget.time_limit
        trees = tree_search(self.view, search.connectivity)
        until = None if limit is None else run.elapsed() + TREE_SHARE * (limit - run.elapsed())
        trees.stop = lambda: (
            run.stopping() is not None or (until is not None and run.elapsed() > until)
        )
        trees.run(self.view)
        if len(trees.best):
            selected = np.zeros(self.view.edges, dtype=bool)
            selected[trees.best] = True
            search.submit(selected)
        return trees.complete

    def _set_certificate(self, search: EdgeBranchAndBound, proof: CasesCertificate | None) -> None:
        """Report the best choice again with a new proof, which later choices carry too."""
        self.proof = proof
        search.improved = True
        self._report(search)

    def _report(self, search: EdgeBranchAndBound) -> None:
        answer = None
        if search.improved:
            search.improved = False
            answer = Answer(plan=_plan(self.view, search), certificate=self.proof)
        bound = min(search.bound, np.inf if self.proof is None else self.proof.value)
        known = bound if bound < np.inf else None
        self.run.report("select", answer=answer, objective=search.connectivity or None, bound=known)


def _root_certificate(view: NetworkView, points: FloatArray) -> CasesCertificate | None:
    """Return the certificate of a single embedding, without branching."""
    return _certificate(view, BranchTree(np.array([LEAF]), np.array([0]), points))


def _certificate(view: NetworkView, tree: BranchTree) -> CasesCertificate | None:
    """Return a branch-and-bound tree as a certificate, with the bound that it proves."""
    fields = {"branch": tree.branch, "place": tree.place, "points": tree.points}
    proof = CasesCertificate(value=0.0, **fields)
    value = branch_certificate_bound(view, proof)
    return None if value is None else proof.model_copy(update={"value": value})


def _plan(view: NetworkView, search: EdgeBranchAndBound) -> RatesPlan | None:
    if not search.connectivity > 0:
        return None
    return RatesPlan(rate=np.where(search.best, view.max_rate, 0.0))
