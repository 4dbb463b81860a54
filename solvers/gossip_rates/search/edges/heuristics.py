"""Primal heuristics of edge selection: a greedy start, and a multi-start local search.

A selection is a mask over the edges, each of which runs at its maximum rate. Its value is the
algebraic connectivity lambda_2. A subproblem includes some edges, excludes others, and may select
`count` more of the undecided ones. A priority, or ranking, gives each edge a score, from which
Kruskal's algorithm builds a connected selection.

This module chooses which local searches to run, and from which starts, and submits the selections
to the `Search`. One of them, `packed_trees`, starts from a shortest-path tree and yields spanning
trees of high lambda_2. A graph is *small* if it has at most `SMALL_NODES` nodes, so that a dense
eigensolver evaluates a swap of two edges quickly.
"""

import itertools
from collections.abc import Iterable
from dataclasses import replace
from typing import Protocol

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.gossip_rates.laplacian.matrices import components
from planner.models.gossip_rates.proofs.branch_tree import Subproblem, root_subproblem
from planner.models.gossip_rates.view import NetworkView
from planner.solvers.contract import Run
from planner.solvers.gossip_rates.search.edges.local_search import (
    SMALL_NODES,
    breadth_first_rankings,
    greedy_augmentation,
    kruskal_selection,
    reattach_leaves,
    swap_search,
)
from planner.solvers.gossip_rates.search.edges.tree_packing import packed_trees

RANDOM_STARTS = 4
"""Random perturbations of each edge ranking that start a local search."""
PACKING_ABOVE_NODES, ONLY_PACKING_ABOVE_NODES = 12, 30
"""Sizes above which `packed_trees` is used, and above which it replaces the other starts."""
STARTS_IF_SMALL, STARTS_IF_LARGE = 10, 3
"""Number of the best starts that are improved by edge swaps."""
GREEDY_STEPS = (16, 128, 1024)
"""Eigenvectors that successive greedy passes compute at most; a finer pass takes longer."""


class Search(Protocol):
    """The search that the heuristics serve, which keeps the incumbent and the time."""

    view: NetworkView
    run: Run
    best: np.ndarray
    """The incumbent selection."""

    def submit(self, selected: np.ndarray, connectivity: float | None = None) -> float:
        """Keep a selection if it is the best, and return its lambda_2."""

    def should_stop(self) -> bool:
        """Return whether the time is up."""


def run_greedy(search: Search) -> None:
    """Submit a shortest-path tree, then its greedy augmentations in ever smaller batches."""
    view = search.view
    subproblem = root_subproblem(view)

    # When it is stopped at once, `packed_trees` yields its starting tree.
    tree = next(packed_trees(view, search.run.rng("grow"), stop=lambda: True))
    if subproblem.included.any():
        # Use the tree only to join the components that the included edges form. `components`
        # labels each node from 0 to k - 1, and joining k components takes k - 1 edges.
        joining_edges = int(components(view.nodes, view.ends[subproblem.included]).max())
        joining = replace(subproblem, count=joining_edges)
        # The edges of the tree take priority over all others, and the fastest come first.
        tree = kruskal_selection(view, joining, tree * view.max_rate)
    search.submit(tree)

    unspent_budget = subproblem.count - int((tree & subproblem.undecided).sum())
    if unspent_budget <= 0:
        return
    for steps in GREEDY_STEPS:
        search.submit(greedy_augmentation(view, subproblem, tree, steps, search.should_stop))
        # With a step for each edge that is left to add, no later pass can be finer.
        if steps >= unspent_budget or search.should_stop():
            break


def search_from(search: Search, subproblem: Subproblem, priority: FloatArray) -> None:
    """Run a local search from the selection that prefers edges of high `priority`."""
    _swap_search(search, subproblem, _selection_by(search, subproblem, priority))


def multi_start(search: Search, subproblem: Subproblem, priorities: list[FloatArray]) -> None:
    """Run local searches from good spanning trees, and from several rankings of the edges."""
    view = search.view
    rng = search.run.rng("select")

    # If the selection must be a spanning tree, a specialised heuristic gives the best starts.
    is_tree = not subproblem.included.any() and subproblem.count == view.nodes - 1
    trees = []
    if is_tree and view.nodes > PACKING_ABOVE_NODES:
        trees = _submit_and_rank(search, packed_trees(view, rng, search.should_stop))
    if trees and view.nodes > ONLY_PACKING_ABOVE_NODES:
        start_count = STARTS_IF_LARGE if view.nodes <= SMALL_NODES else 1
        _improve_by_swaps(search, subproblem, trees[:start_count])
        return

    priorities = [*priorities, view.max_rate]
    perturbed = []
    for priority in priorities:
        for _ in range(RANDOM_STARTS):
            perturbed.append(priority * rng.random(len(priority)))

    # The selections are built lazily, because the time may run out.
    rankings = [*breadth_first_rankings(view), *priorities, *perturbed]
    selections = (_selection_by(search, subproblem, ranking) for ranking in rankings)
    known_starts = trees or [search.best]
    _improve_by_swaps(search, subproblem, itertools.chain(known_starts, selections))


def _submit_and_rank(search: Search, selections: Iterable[np.ndarray]) -> list[np.ndarray]:
    """Submit the selections, and return them by decreasing lambda_2."""
    return sorted(selections, key=lambda selected: -search.submit(selected))


def _selection_by(search: Search, subproblem: Subproblem, priority: FloatArray) -> np.ndarray:
    """Return the connected selection that prefers the usable edges of high `priority`."""
    return kruskal_selection(search.view, subproblem, np.where(search.view.usable, priority, 0.0))


def _improve_by_swaps(search: Search, subproblem: Subproblem, starts: Iterable[np.ndarray]) -> None:
    """Submit the starts, and improve the best of them by edge swaps."""
    is_small = search.view.nodes <= SMALL_NODES
    scored = []
    for selected in starts:
        if search.should_stop():
            return
        if is_small:
            selected = reattach_leaves(search.view, subproblem, selected, search.should_stop)
        scored.append((search.submit(selected), selected))

    scored.sort(key=lambda pair: -pair[0])
    start_count = STARTS_IF_SMALL if is_small else STARTS_IF_LARGE
    for _, selected in scored[:start_count]:
        _swap_search(search, subproblem, selected)


def _swap_search(search: Search, subproblem: Subproblem, start: np.ndarray) -> None:
    """Submit every selection on the way from `start` to a local optimum."""
    for selected, connectivity in swap_search(search.view, subproblem, start, search.should_stop):
        search.submit(selected, connectivity)
