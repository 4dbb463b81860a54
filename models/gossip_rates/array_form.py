"""Gossip plans as one weight or rate per edge, in the order in which the user listed the edges.

`EdgeValues` lets a user score many plans at once, and converts between three forms of a plan:

- An array has one value for each of the m edges, in listed order. If workers have clocks, it has
  2 m call rates instead: how often each edge's first node calls the second, and then the reverse.
- A `RatesPlan` follows the order of the instance's view, whose edges are sorted by their nodes.
- The native forms are a networkx graph, a pandas table, and an (n, n) mixing matrix on the n nodes.
"""

from typing import Any

import numpy as np

from planner.models.base.array_form import ArrayForm, Scores
from planner.models.base.arrays import BoolArray, FloatArray, IntArray
from planner.models.base.errors import CapabilityError
from planner.models.constraints.rule import Rule
from planner.models.gossip_rates.evaluate import evaluate
from planner.models.gossip_rates.evaluation import batch
from planner.models.gossip_rates.evaluation.slow_links import slow_sets, subgraph
from planner.models.gossip_rates.input.columns import edge_columns
from planner.models.gossip_rates.input.fields import ACCELERATED, MAX_MAGNITUDE, SYNCHRONOUS
from planner.models.gossip_rates.input.native_plans import NativePlans
from planner.models.gossip_rates.instance import GossipRates
from planner.models.gossip_rates.laplacian.matrices import DENSE_SOLVE_NODES
from planner.models.gossip_rates.plan import GossipPlan, RatesPlan
from planner.models.topologies.labels import EdgeMapping, node_labels


def listed_edges(instance: GossipRates) -> tuple[IntArray, IntArray]:
    """Return the edges as first listed: their ends (m, 2), and their positions in the view (m,)."""
    view = instance.view

    # If the edges are generated, as all pairs or from a family of graphs, the user has listed none.
    if instance.overlay == "complete" or instance.family is not None:
        return view.ends, np.arange(view.edges)

    ends, _ = edge_columns(instance)
    ends = ends[ends[:, 0] != ends[:, 1]]  # The view has no self-loops.

    # The view has each edge once, sorted by its nodes, as `np.unique` does. For example, the list
    # (2, 1), (0, 1), (1, 2) gives the view (0, 1), (1, 2), whose edges first occur in rows 1 and 0.
    _, first_row_of_edge = np.unique(np.sort(ends, axis=1), axis=0, return_index=True)
    view_position = np.argsort(first_row_of_edge)
    return ends[first_row_of_edge[view_position]], view_position


def _call_columns(ends: IntArray, view_position: IntArray) -> tuple[IntArray, IntArray]:
    """Turn the m listed edges into 2 m calls: first along each edge, and then against each.

    Returns the caller and callee of each call (2 m, 2), and its position in the view's order. That
    order has the calls by the lower-numbered ends of all edges, and then those by the higher ends.
    """
    calls = np.concatenate([ends, ends[:, ::-1]])
    is_by_higher_end = calls[:, 0] > calls[:, 1]
    return calls, np.tile(view_position, 2) + np.where(is_by_higher_end, len(ends), 0)


class EdgeValues(ArrayForm):
    """Weights or rates by edge; with clocks, call rates along each edge and then against each."""

    def __init__(self, instance: GossipRates) -> None:
        view = instance.view
        if view.is_matching:
            raise CapabilityError(
                "under `budget.matching` a plan is a list of matchings, which has no array form; "
                "`budget: {node: 1}` is its relaxation"
            )

        self._instance = instance
        # Synchronous averaging has mixing weights; under all other objectives, edges have rates.
        has_rates = view.objective not in SYNCHRONOUS
        noun = "rate" if has_rates else "weight"
        # A worker with a clock wakes up at that rate, and then calls one peer.
        self._has_calls = view.clock is not None
        self.work_size = view.nodes**2  # Temporary entries per plan; this limits a batch's size.

        if self._has_calls:
            self.quantity = "the rate at which the first node of each pair calls the second"
            self.limits = (0, MAX_MAGNITUDE)
        else:
            self.quantity = f"the {noun} of each edge"
            self.limits = (-MAX_MAGNITUDE, MAX_MAGNITUDE)
        if has_rates and view.unit == "1/s":
            self.quantity += " per second"

        ends, position = listed_edges(instance)
        if self._has_calls:
            ends, position = _call_columns(ends, position)
        self._view_position = position  # For each column of an array, its position in the view.
        self._array_column = np.argsort(position)  # The inverse permutation.

        names = list(instance.topology.names())
        labels = node_labels(instance, names)
        self.axes = {"edge": [(labels[a], labels[b]) for a, b in ends.tolist()]}
        column_of = EdgeMapping({edge: column for column, edge in enumerate(self.axes["edge"])})
        self._native = NativePlans(
            names, ends, column_of, has_rates, self._has_calls, self.quantity
        )

        self._droppable = np.array([np.zeros(view.edges, dtype=bool), *slow_sets(view)])
        """Masks (sets, m) of the edges that a plan may drop: none, then ever more slow links.

        A link is slow if it takes several times as long as those that connect the network.
        """

    def _dropped_set(self, rate: FloatArray) -> IntArray:
        """Return the row of `_droppable` with the edges that rates (..., m) are taken to drop.

        Dropping an edge differs from giving it a rate of zero, since the objectives of accelerated
        gossip depend on the largest effective resistance of any kept edge. An array cannot say
        which edges it drops. By convention, it drops the largest set on which all rates are zero.
        Given the sets {}, {a} and {a, b, c}, zero rates on a and b thus drop only a.
        """
        rate_in_set = abs(rate) @ self._droppable[1:].T  # Shape (..., non-empty sets).
        is_unused = rate_in_set == 0

        # The sets are nested, so the number of unused ones is the row of the largest.
        return np.asarray(is_unused.sum(axis=-1))

    def _rates_and_calls(self, array: FloatArray) -> tuple[FloatArray, FloatArray]:
        """Return the `rate` and `calls` of a `RatesPlan`, both in the view's order.

        With clocks, an edge's rate is the sum of the calls in both directions, and `calls` is the
        part that its lower-numbered end initiates. Without clocks, the calls are empty.
        """
        values = array[..., self._array_column]
        if not self._has_calls:
            return values, values[..., :0]
        forward, backward = np.split(values, 2, axis=-1)
        return forward + backward, forward

    def score(self, plans: FloatArray) -> Scores:
        """Score the plans in batches; large networks and ill-conditioned plans one at a time."""
        view = self._instance.view
        scores = Scores(np.empty(len(plans)), np.zeros(len(plans), dtype=bool))
        is_unscored = np.ones(len(plans), dtype=bool)

        # Batches use dense matrices, which need a small network. Synchronous weights are batched at
        # any size, since scoring them one by one would take dense matrices too.
        if view.nodes <= DENSE_SOLVE_NODES or view.objective in SYNCHRONOUS:
            # The plans that drop the same edges form a batch.
            rate, calls = self._rates_and_calls(plans)
            dropped_set = self._dropped_set(rate)
            for index in np.unique(dropped_set):
                in_batch = dropped_set == index
                network = subgraph(view, self._droppable[index])
                scored, is_ill_conditioned = batch.score(network, rate[in_batch], calls[in_batch])
                scores.value[in_batch] = scored.value
                scores.feasible[in_batch] = scored.feasible
                is_unscored[in_batch] = is_ill_conditioned

        for row in np.flatnonzero(is_unscored):
            evaluation = evaluate(self._instance, self.plan(plans[row]))
            scores.value[row] = evaluation.objectives[0].value
            scores.feasible[row] = not evaluation.violations
        return scores

    def meets(self, rule: Rule, plans: FloatArray) -> BoolArray:
        """Check the rates or weights."""
        rate, _ = self._rates_and_calls(plans)
        return rule.is_met(rate)

    def plan(self, array: FloatArray) -> RatesPlan:
        """Return the plan, which keeps every edge but the slow links that it does not use."""
        rate, calls = self._rates_and_calls(array)
        dropped = np.flatnonzero(self._droppable[self._dropped_set(rate)])
        return RatesPlan(rate=rate, calls=calls, dropped=dropped)

    def array(self, plan: GossipPlan) -> FloatArray:
        """Return the values of a plan in the listed order."""
        view = self._instance.view
        if not isinstance(plan, RatesPlan) or not self._has_value_per_edge(plan):
            raise CapabilityError(f"the plan does not give {self.quantity}")

        # Refuse a plan that drops an edge which its array would be taken to keep. Only the
        # objectives of accelerated gossip depend on the difference.
        is_kept_by_array = view.usable & ~self._droppable[self._dropped_set(plan.rate)]
        if view.objective in ACCELERATED and is_kept_by_array[plan.dropped].any():
            raise CapabilityError(
                "an array cannot drop these edges; give them `max_rate: 0` instead"
            )

        values = plan.rate
        if self._has_calls:
            calls_by_higher_end = plan.rate - plan.calls
            values = np.append(plan.calls, calls_by_higher_end).clip(0)
        return values[self._view_position]

    def _has_value_per_edge(self, plan: RatesPlan) -> bool:
        values = plan.calls if self._has_calls else plan.rate
        return len(values) == self._instance.view.edges

    def from_native(self, given: Any) -> Any:
        """Convert a networkx graph, a pandas table or mixing matrices; return others unchanged."""
        return self._native.to_array(given)
