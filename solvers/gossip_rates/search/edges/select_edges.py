"""Edge selection: the k edges of maximum algebraic connectivity lambda_2, by branch and bound.

Each selected edge runs at its maximum rate. An *embedding* places the nodes at points x with mean
zero. By the Rayleigh quotient, lambda_2 is at most the sum over the selected edges (i, j) of
rate |x_i - x_j|^2 / |x|^2, so any embedding gives an upper bound. The method has three steps:

1. Greedy and local search give an incumbent, and the SDP relaxation gives the root's embedding.
2. If the selection must be a spanning tree, a specialised enumeration tries to finish the search.
3. Otherwise, or if that is cut short, general branch and bound runs. Its certificate is the search
   tree, with an embedding at each leaf.

Large graphs get only the heuristics, and the best of a few root embeddings. The bound is weak
if the selection must be a spanning tree of a large graph.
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
from planner.solvers.contract import Answer, Run, StopReason
from planner.solvers.engines.threads import blas_threads
from planner.solvers.gossip_rates.common.infeasible import prove_infeasible
from planner.solvers.gossip_rates.search.edges.branch_and_bound import EdgeBranchAndBound
from planner.solvers.gossip_rates.search.edges.heuristics import run_greedy, search_from
from planner.solvers.gossip_rates.search.edges.local_search import fiedler_pair
from planner.solvers.gossip_rates.search.edges.relaxation import (
    ROOT_GAP,
    Relaxation,
    solve_relaxation,
)
from planner.solvers.gossip_rates.search.edges.search_tree import Node, branch_tree

MAX_EDGES = 600
"""Edges up to which the search branches."""
MAX_RELAXATION_EDGES = 3_000
"""Edges up to which the root relaxation is solved."""
MAX_SIMPLEX_NODES = 300
"""Most nodes that are embedded as the corners of a simplex, which takes a dimension per node."""
RANDOM_DIMENSIONS = 32
"""Dimensions of the random embedding that approximates a larger simplex."""
MAX_FIEDLER_EDGES = 100_000
"""Edges above which the Fiedler vector of the full graph is skipped, if a tree is sought."""

SOLVER_NAME = "branch and bound"
ENUMERATION_MARGIN = 1e-8
"""Relative margin of the claimed bound over the best tree; above the enumeration's tolerance."""
TREE_SHARE = 0.4
"""Share of the remaining time for enumerating trees; verification takes as long again."""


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
    """One run of the method, which reports each new incumbent with the current certificate.

    The argument `search` holds the state of the search. Its incumbent is the edge mask `best`, with
    the lambda_2 `connectivity` (0 until a connected selection is found). Its `bound` is the current
    upper bound, and a subproblem is pruned if its bound is at most `cutoff`, which is just above
    `connectivity`.
    """

    view: NetworkView
    run: Run
    root_proof: CasesCertificate | None = None
    """The certificate of the best root embedding so far; its `value` is the upper bound."""

    def answer(self) -> Answer:
        """Return the best selection that was found, with the tightest certificate."""
        view = self.view
        search = EdgeBranchAndBound(view, self.run, self._report)
        if view.edges > MAX_EDGES:
            return self._solve_heuristically(search)

        run_greedy(search)
        points, edge_ranking = self._root_embedding()
        self._set_certificate(search, _root_certificate(view, points))
        root = search.make_root(points, edge_ranking)

        must_be_spanning_tree = wants_tree(view)
        if must_be_spanning_tree and root.bound > search.cutoff:
            is_optimal = self._enumerate_spanning_trees(search)
            if is_optimal:
                proof = _enumeration_certificate(view, search.connectivity)
                return Answer(plan=_plan(view, search), certificate=proof)
        return self._branch_and_bound(search, root)

    def _branch_and_bound(self, search: EdgeBranchAndBound, root: Node) -> Answer:
        """Explore the search tree, and return the answer with that tree as its certificate."""
        search.explore(root)
        search_tree = branch_tree(root, search.embeddings, self.view.nodes)

        proof = self.root_proof
        solver_bound = None
        if search_tree is not None:
            proof = _certificate(self.view, search_tree)
        elif search.bound < self._root_bound():
            # The search tree is too large to store, so its tighter bound cannot be verified.
            solver_bound = search.bound

        stopped_by: StopReason | None = None
        has_gap = search.bound > search.cutoff
        if has_gap:
            stopped_by = self.run.stopping() or "time"
        return Answer(
            plan=_plan(self.view, search),
            certificate=proof,
            solver_bound=solver_bound,
            solver=None if solver_bound is None else SOLVER_NAME,
            stopped_by=stopped_by,
        )

    def _solve_heuristically(self, search: EdgeBranchAndBound) -> Answer:
        """Return a heuristic selection, with the best bound of up to three embeddings."""
        view, run = self.view, self.run

        # 1. Equidistant points, followed by the greedy search.
        points = _equidistant_points(view, run)
        self._set_certificate(search, _root_certificate(view, points))
        run_greedy(search)

        # 2. The Fiedler vector of all usable edges, followed by the local search.
        is_too_costly = view.edges > MAX_FIEDLER_EDGES and wants_tree(view)
        if not is_too_costly:
            _, fiedler_vector = fiedler_pair(view, view.usable)
            points = fiedler_vector[:, None]
            fiedler_proof = _root_certificate(view, points)
            if self._is_tighter(fiedler_proof):
                self.root_proof = fiedler_proof
        self._set_certificate(search, self.root_proof)
        # `make_root` is called only for its local search, which here prefers the fastest edges.
        search.make_root(points, view.max_rate)

        # 3. The points of the relaxation, followed by a local search from its `share`, the selected
        # fraction of each edge.
        if view.edges <= MAX_RELAXATION_EDGES and not run.stopping():
            relaxation = self._root_relaxation()
            if relaxation is not None and relaxation.points is not None:
                relaxation_proof = _root_certificate(view, relaxation.points)
                if self._is_tighter(relaxation_proof):
                    self._set_certificate(search, relaxation_proof)
                search_from(search, root_subproblem(view), relaxation.share * view.max_rate)

        stopped_by = run.stopping()
        # The search may use only a part of the time limit, so it can stop before the run does.
        if stopped_by is None and search.should_stop():
            stopped_by = "time"
        return Answer(plan=_plan(view, search), certificate=self.root_proof, stopped_by=stopped_by)

    def _root_bound(self) -> float:
        """Return the upper bound that `root_proof` proves; infinite without one."""
        return np.inf if self.root_proof is None else self.root_proof.value

    def _is_tighter(self, proof: CasesCertificate | None) -> bool:
        """Return whether a certificate proves a smaller upper bound than the current one."""
        if proof is None:
            return False
        return self.root_proof is None or proof.value < self.root_proof.value

    def _root_relaxation(self) -> Relaxation | None:
        """Solve the SDP relaxation; `None` if it fails, or if the budget allows all edges."""
        subproblem = root_subproblem(self.view)
        selectable_edges = subproblem.count
        if int(subproblem.undecided.sum()) <= selectable_edges:
            return None
        return solve_relaxation(
            self.view,
            subproblem,
            cutoff=0.0,  # No bound ends the solve early.
            gap=ROOT_GAP,
            stop=lambda: self.run.stopping() is not None,
        )

    def _root_embedding(self) -> tuple[FloatArray, FloatArray]:
        """Return an embedding that bounds every selection, and a ranking of the edges.

        Both come from the relaxation if possible.
        """
        relaxation = self._root_relaxation()
        if relaxation is not None and relaxation.points is not None:
            return relaxation.points, relaxation.share

        # Otherwise take the Fiedler vector of all usable edges, and rank the edges by their rates.
        view = self.view
        matrix = dense_laplacian(view.nodes, view.ends, np.where(view.usable, view.max_rate, 0.0))
        _, eigenvectors = np.linalg.eigh(matrix)
        return eigenvectors[:, 1:2], view.max_rate

    def _enumerate_spanning_trees(self, search: EdgeBranchAndBound) -> bool:
        """Look for a spanning tree that beats the incumbent; return whether all were covered."""
        run = self.run
        trees = tree_search(self.view, search.connectivity)
        time_limit = run.budget.time_limit
        deadline = np.inf
        if time_limit is not None:
            deadline = run.elapsed() + TREE_SHARE * (time_limit - run.elapsed())
        trees.stop = lambda: run.stopping() is not None or run.elapsed() > deadline
        trees.run(self.view)

        if len(trees.best):  # The edges of a better tree, if one was found.
            selected = np.zeros(self.view.edges, dtype=bool)
            selected[trees.best] = True
            search.submit(selected)
        return trees.complete

    def _set_certificate(self, search: EdgeBranchAndBound, proof: CasesCertificate | None) -> None:
        """Make a certificate the current one, and report the incumbent again with it."""
        self.root_proof = proof
        search.improved = True  # Makes `_report` send the whole answer.
        self._report(search)

    def _report(self, search: EdgeBranchAndBound) -> None:
        """Report the objective and the bound, with an answer if that has changed."""
        answer = None
        if search.improved:
            search.improved = False
            answer = Answer(plan=_plan(self.view, search), certificate=self.root_proof)

        bound = min(search.bound, self._root_bound())
        self.run.report(
            "select",
            answer=answer,
            objective=search.connectivity or None,
            bound=bound if bound < np.inf else None,
        )


def _equidistant_points(view: NetworkView, run: Run) -> FloatArray:
    """Return an embedding whose bound on lambda_2 is the mean of the positive eigenvalues.

    The corners of a simplex give that bound exactly, and random signs approximate it.
    """
    if view.nodes <= MAX_SIMPLEX_NODES:
        return np.eye(view.nodes)
    return run.rng("apart").choice([-1.0, 1.0], (view.nodes, RANDOM_DIMENSIONS))


def _enumeration_certificate(view: NetworkView, best_connectivity: float) -> TreesCertificate:
    """Return the claim that no spanning tree beats the best one, whose lambda_2 is given.

    Verification confirms the claim by enumerating again. The claim is therefore raised by twice the
    rounding error of a computed eigenvalue.
    """
    # The enumeration is set up only to read its rounding error, and is never run.
    eigenvalue_error = tree_search(view, cutoff=0.0).rounding
    bound = (best_connectivity + 2 * eigenvalue_error) * (1 + ENUMERATION_MARGIN)
    return TreesCertificate(value=bound)


def _root_certificate(view: NetworkView, points: FloatArray) -> CasesCertificate | None:
    """Return the certificate of a single embedding, without branching."""
    # The search tree is a single leaf, which embedding number 0 bounds.
    return _certificate(view, BranchTree(np.array([LEAF]), np.array([0]), points))


def _certificate(view: NetworkView, tree: BranchTree) -> CasesCertificate | None:
    """Return a branch-and-bound tree as a certificate, with the bound that it proves."""
    # `branch` has the edge that each node of the tree decides, and `place` the number of each
    # leaf's embedding in `points`. The value 0 is a placeholder until the bound is computed.
    proof = CasesCertificate(value=0.0, branch=tree.branch, place=tree.place, points=tree.points)
    value = branch_certificate_bound(view, proof)
    return None if value is None else proof.model_copy(update={"value": value})


def _plan(view: NetworkView, search: EdgeBranchAndBound) -> RatesPlan | None:
    """Return the incumbent as a plan; `None` if it does not connect the network."""
    if not search.connectivity > 0:
        return None
    return RatesPlan(rate=np.where(search.best, view.max_rate, 0.0))
