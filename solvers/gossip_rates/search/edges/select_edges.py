"""Edge selection: the k edges of maximum algebraic connectivity lambda_2, by branch and bound.

Each selected edge runs at its maximum rate. Any embedding of the nodes as points gives an upper
bound on lambda_2 of all selections, by the Rayleigh quotient. The method has three steps:

1. Greedy and local search give an incumbent, and the SDP relaxation gives the root's embedding.
2. If the selection must be a spanning tree, a specialised enumeration tries to finish the search.
   Its certificate is just the bound, which verification confirms by enumerating again.
3. Otherwise, or if that is cut short, general branch and bound runs. Its certificate is the search
   tree, with an embedding at each leaf.

Large graphs get only the heuristics, and the best of a few root embeddings.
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
from planner.solvers.gossip_rates.search.edges.local_search import fiedler_pair
from planner.solvers.gossip_rates.search.edges.relaxation import (
    ROOT_GAP,
    Relaxation,
    solve_relaxation,
)

# The limits on sizes are tuning values.
MAX_EDGES = 600
"""Edges up to which the search branches."""
MAX_RELAXATION_EDGES = 3_000
"""Edges up to which the root relaxation is solved."""
MAX_SIMPLEX_NODES = 300
"""Nodes up to which they are embedded as a simplex, which needs one dimension per node."""
RANDOM_DIMENSIONS = 32
"""Dimensions of the random embedding that approximates a larger simplex."""
MAX_FIEDLER_EDGES = 100_000
"""Edges above which the Fiedler vector of the full graph is too costly a bound for a tree."""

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
    """One run of the method, which reports each new incumbent with the current certificate."""

    view: NetworkView
    run: Run
    proof: CasesCertificate | None = None
    """The certificate of the best root embedding so far."""

    def answer(self) -> Answer:
        """Return the best selection that was found, with the tightest certificate."""
        view = self.view
        search = EdgeBranchAndBound(view, self.run, self._report)
        if view.edges > MAX_EDGES:
            return self._solve_heuristically(search)

        search.run_greedy()
        points, edge_ranking = self._root_embedding()
        self._set_certificate(search, _root_certificate(view, points))
        root = search.make_root(points, edge_ranking)

        if wants_tree(view) and root.bound > search.cutoff and self._enumerate_trees(search):
            # No tree beats the incumbent. The claim leaves twice the rounding error of a computed
            # eigenvalue, so that verification agrees. The search below is built only to read
            # that error.
            rounding = 2 * tree_search(view, cutoff=0.0).rounding
            bound = (search.connectivity + rounding) * (1 + ENUMERATION_MARGIN)
            return Answer(plan=_plan(view, search), certificate=TreesCertificate(value=bound))

        search.explore(root)
        tree = search.tree(root)

        # If the tree is too large to store, only the root's bound can be verified. A tighter bound
        # is then reported as the solver's.
        root_bound = np.inf if self.proof is None else self.proof.value
        is_uncertified = tree is None and search.bound < root_bound
        proof = self.proof if tree is None else _certificate(view, tree)
        stopped_by: StopReason | None = None
        if search.bound > search.cutoff:
            stopped_by = self.run.stopping() or "time"
        return Answer(
            plan=_plan(view, search),
            certificate=proof,
            solver_bound=search.bound if is_uncertified else None,
            solver=SOLVER_NAME if is_uncertified else None,
            stopped_by=stopped_by,
        )

    def _solve_heuristically(self, search: EdgeBranchAndBound) -> Answer:
        """Return a heuristic selection, with the best root bound that the time allows."""
        view, run = self.view, self.run

        # Equidistant points give the trace bound: lambda_2 is at most the mean positive eigenvalue.
        if view.nodes <= MAX_SIMPLEX_NODES:
            points = np.eye(view.nodes)
        else:
            points = run.rng("apart").choice([-1.0, 1.0], (view.nodes, RANDOM_DIMENSIONS))
        self._set_certificate(search, _root_certificate(view, points))
        search.run_greedy()

        # The next embedding is the Fiedler vector of all usable edges.
        is_too_costly = view.edges > MAX_FIEDLER_EDGES and wants_tree(view)
        if not is_too_costly:
            _, fiedler_vector = fiedler_pair(view, view.usable)
            points = fiedler_vector[:, None]
            fiedler_proof = _root_certificate(view, points)
            if self._is_tighter(fiedler_proof):
                self.proof = fiedler_proof
        self._set_certificate(search, self.proof)
        search.make_root(points, view.max_rate)  # This runs the local search.

        # The relaxation gives a last embedding, and another start for the local search.
        if view.edges <= MAX_RELAXATION_EDGES and not run.stopping():
            relaxation = self._root_relaxation()
            if relaxation is not None and relaxation.points is not None:
                relaxation_proof = _root_certificate(view, relaxation.points)
                if self._is_tighter(relaxation_proof):
                    self._set_certificate(search, relaxation_proof)
                search.search_from(root_subproblem(view), relaxation.share * view.max_rate)

        stopped_by = run.stopping()
        if stopped_by is None and search.should_stop():
            stopped_by = "time"
        return Answer(plan=_plan(view, search), certificate=self.proof, stopped_by=stopped_by)

    def _is_tighter(self, proof: CasesCertificate | None) -> bool:
        """Return whether a certificate proves a smaller upper bound than the current one."""
        if proof is None:
            return False
        return self.proof is None or proof.value < self.proof.value

    def _root_relaxation(self) -> Relaxation | None:
        """Solve the SDP relaxation; `None` if it fails, or if the budget allows all edges."""
        subproblem = root_subproblem(self.view)
        if int(subproblem.undecided.sum()) <= subproblem.count:
            return None
        return solve_relaxation(
            self.view,
            subproblem,
            cutoff=0.0,
            gap=ROOT_GAP,
            stop=lambda: self.run.stopping() is not None,
        )

    def _root_embedding(self) -> tuple[FloatArray, FloatArray]:
        """Return an embedding that bounds every selection, and a ranking of the edges.

        Both come from the relaxation; failing that, the Fiedler vector and rates of all edges.
        """
        relaxation = self._root_relaxation()
        if relaxation is not None and relaxation.points is not None:
            return relaxation.points, relaxation.share

        view = self.view
        matrix = dense_laplacian(view.nodes, view.ends, np.where(view.usable, view.max_rate, 0.0))
        _, eigenvectors = np.linalg.eigh(matrix)
        return eigenvectors[:, 1:2], view.max_rate

    def _enumerate_trees(self, search: EdgeBranchAndBound) -> bool:
        """Look for a spanning tree that beats the incumbent; return whether all were covered."""
        run = self.run
        trees = tree_search(self.view, search.connectivity)
        time_limit = run.budget.time_limit
        deadline = np.inf
        if time_limit is not None:
            deadline = run.elapsed() + TREE_SHARE * (time_limit - run.elapsed())
        trees.stop = lambda: run.stopping() is not None or run.elapsed() > deadline
        trees.run(self.view)

        if len(trees.best):
            selected = np.zeros(self.view.edges, dtype=bool)
            selected[trees.best] = True
            search.submit(selected)
        return trees.complete

    def _set_certificate(self, search: EdgeBranchAndBound, proof: CasesCertificate | None) -> None:
        """Make a certificate the current one, and report the incumbent again with it."""
        self.proof = proof
        search.improved = True
        self._report(search)

    def _report(self, search: EdgeBranchAndBound) -> None:
        """Report the objective and the bound, with an answer if that has changed."""
        answer = None
        if search.improved:
            search.improved = False
            answer = Answer(plan=_plan(self.view, search), certificate=self.proof)

        bound = min(search.bound, np.inf if self.proof is None else self.proof.value)
        self.run.report(
            "select",
            answer=answer,
            objective=search.connectivity or None,
            bound=bound if bound < np.inf else None,
        )


def _root_certificate(view: NetworkView, points: FloatArray) -> CasesCertificate | None:
    """Return the certificate of a single embedding, without branching."""
    # The tree is a single leaf, which embedding number 0 bounds.
    return _certificate(view, BranchTree(np.array([LEAF]), np.array([0]), points))


def _certificate(view: NetworkView, tree: BranchTree) -> CasesCertificate | None:
    """Return a branch-and-bound tree as a certificate, with the bound that it proves."""
    proof = CasesCertificate(value=0.0, branch=tree.branch, place=tree.place, points=tree.points)
    value = branch_certificate_bound(view, proof)
    return None if value is None else proof.model_copy(update={"value": value})


def _plan(view: NetworkView, search: EdgeBranchAndBound) -> RatesPlan | None:
    """Return the incumbent as a plan; `None` if it does not connect the network."""
    if not search.connectivity > 0:
        return None
    return RatesPlan(rate=np.where(search.best, view.max_rate, 0.0))
