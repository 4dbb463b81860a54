"""Greedy shortest-path routing in a Clos network, repaired by ejection chains.

A target time gives each arc the capacity rate * time. An item is a flow between two switches or,
on request, all flows of such a pair. Paths are rows of `Clos.table`, which is arc[path, hop] for
all shortest paths. Short paths are padded with -1, which indexes a last, dummy arc of infinite
capacity. No LP is solved:

1. Items are routed largest first, each on its least utilised shortest path.
2. Items leave overloaded arcs and may displace others in turn, which pushes an overload along an
   alternating path, as in bipartite edge colouring.
3. If overloads remain, `split` divides the flows that cause them.
"""

from collections import defaultdict, deque

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.grouping import sum_by
from planner.models.flow_splitting.plan import ExplicitPathsPlan
from planner.solvers.contract import Run
from planner.solvers.flow_splitting.search.graph.clos import Clos
from planner.solvers.flow_splitting.search.graph.clos_items import ClosItems
from planner.solvers.flow_splitting.search.graph.clos_splitting import split_excess

_OVERLOAD_TOLERANCE = 1e-9
"""Relative difference of two sums of overloads that is rounding error."""

HOPS_WITHIN_POD = 2
"""Arcs of a path from a leaf to a switch above it, and down to another leaf."""

PATIENCE = 2
"""Moves in a row without gain, per item, at which a repair ends."""
RETRIES = 10
"""Further repairs after which equal splitting is tried again."""


class ClosRouting:
    """One shortest path per item, chosen on construction so that few arcs need more than `time`.

    With `by_pair`, an item comprises all flows between two switches.
    """

    def __init__(self, clos: Clos, time: float, run: Run, *, by_pair: bool = False) -> None:
        self._clos = clos
        self._run = run
        self._rng = run.rng("clos routing")
        self._items = ClosItems(clos, time, by_pair=by_pair)
        self._path = self._items.first_path.copy()
        """The current path of each item. Its candidates are consecutive rows from `first_path`."""
        self._fixed_items: set[int] = set()
        self._load = np.zeros(len(self._items.capacity))

        self._fix_items_within_pods()
        self._place_greedily()
        self._repair()

    @property
    def path_of_flow(self) -> IntArray:
        """The row of `Clos.table` that each flow between two switches takes."""
        return self._path[self._items.item_of_flow]

    def unsplit_plan(self) -> ExplicitPathsPlan:
        """Return the plan with one path per flow, even if it misses the target time."""
        flows = self._clos.flows
        paths = self._clos.paths(self.path_of_flow)
        return self._clos.plan(flows.crossing_ids, flows.size[flows.crossing_ids], paths)

    def split(self, *, is_equal: bool) -> ExplicitPathsPlan | None:
        """Return a plan within the time, in which flows on overloaded arcs are split.

        `is_equal` asks for subflows of equal size. Returns `None` if the flows do not fit, or if
        an item comprises several flows.
        """
        has_merged_flows = len(self._items.size) < len(self._items.item_of_flow)
        if has_merged_flows:
            return None

        plan = split_excess(self._items, self._path, self._load, self._run, is_equal=is_equal)
        if not is_equal:
            return plan

        # Equal splitting is retried from other placements, which the repair's random ties give.
        for _ in range(RETRIES):
            if plan is not None:
                break
            self._repair()
            plan = split_excess(self._items, self._path, self._load, self._run, is_equal=True)
        return plan

    def _fix_items_within_pods(self) -> None:
        """Fix items that stay in their pod on the middle switches that have lost uplinks.

        With three tiers, a *pod* is a group of leaves and the *middle switches* above them. A path
        within a pod has two hops, via a middle switch.

        A switch that has lost uplinks cannot fill its links from the leaves with traffic between
        pods. At full load, the items within the pod must therefore fill them. Single moves do not
        find that arrangement, so these items are used here to level the switches' *throughput*:
        the capacity of their uplinks, plus the items fixed on them.
        """
        table = self._clos.table
        if table.shape[1] <= HOPS_WITHIN_POD:  # Two tiers have no pods.
            return

        throughput = self._uplink_capacities()
        hop_count = (table[self._items.first_path] >= 0).sum(axis=1)
        for item in np.flatnonzero(hop_count == HOPS_WITHIN_POD).tolist():
            candidates = self._items.candidates(item)  # Arc[candidate, hop].
            size = self._items.size[item]
            middle_switch = self._clos.network.head[candidates[:, 0]]  # Where the first arc ends.
            fits = (self._load[candidates] + size <= self._items.capacity[candidates]).all(axis=1)

            # Take the switch that is furthest below the highest throughput, if the item brings it
            # closer. An item of size 4 turns a deficit of 3 into -1, but one of 1 into -3.
            deficit = throughput[middle_switch].max() - throughput[middle_switch]
            deficit[~fits] = 0.0
            if deficit.max() > size / 2:
                best = int(deficit.argmax())
                self._fixed_items.add(item)
                self._path[item] = self._items.first_path[item] + best
                self._load[candidates[best]] += size
                throughput[middle_switch[best]] += size

    def _uplink_capacities(self) -> FloatArray:
        """Return by node the capacity of a middle switch's uplinks; 0 for any other node."""
        table = self._clos.table
        network = self._clos.network

        # An uplink is the second arc of a path that is long enough to leave its pod.
        leaves_pod = table[:, HOPS_WITHIN_POD] >= 0
        uplinks = np.unique(table[leaves_pod, 1])
        return sum_by(network.tail[uplinks], self._items.capacity[uplinks], network.nodes)

    def _place_greedily(self) -> None:
        """Place the items that are not fixed, largest first, each on its least utilised path.

        Once the run has to stop, the remaining items stay on their first paths.
        """
        for item in np.argsort(-self._items.size, kind="stable").tolist():
            if item in self._fixed_items:
                continue

            if self._run.stopping() is None:
                candidates = self._items.candidates(item)  # Arc[candidate, hop].
                load_with_item = self._load[candidates] + self._items.size[item]
                utilisation = load_with_item / self._items.capacity[candidates]

                # The busiest arc decides, and the sum breaks the ties of a common bottleneck.
                best = np.lexsort((utilisation.sum(axis=1), utilisation.max(axis=1)))[0]
                self._path[item] = self._items.first_path[item] + best
            arcs: IntArray = self._clos.table[self._path[item]]
            self._load[arcs] += self._items.size[item]

    def _repair(self) -> None:
        """Remove overloads: first those at the leaves, then those further up."""
        table = self._clos.table
        max_hops = table.shape[1]
        last_hop = (table >= 0).sum(axis=1) - 1

        # The arcs at a leaf are the first and the last of each path.
        leaf_weight = np.zeros(len(self._load))
        leaf_weight[table[:, 0]] = 1.0
        leaf_weight[table[np.arange(len(table)), last_hop]] = 1.0
        self._displace(weight=leaf_weight)

        # Now all arcs count, but an arc at a leaf outweighs all inner arcs of a path together.
        if max_hops > HOPS_WITHIN_POD:
            self._displace(weight=1 + max_hops * leaf_weight)

    def _displace(self, weight: FloatArray) -> None:
        """Move the oldest item off each overloaded arc, to the path with the least overload.

        A move that only shifts an overload displaces the next item. The placement with the least
        sum of weight[arc] * overload is kept.
        """
        table = self._clos.table
        load = self._load
        capacity = self._items.capacity

        # The movable items on each arc, in their order of arrival.
        items_on: defaultdict[int, list[int]] = defaultdict(list)
        for item, arcs in enumerate(table[self._path].tolist()):
            if item not in self._fixed_items:
                for arc in arcs:
                    items_on[arc].append(item)

        queue = deque(np.flatnonzero((load > capacity) & (weight > 0)).tolist())
        best_overload = weight @ np.maximum(load - capacity, 0.0)
        best_placement = self._path.copy(), load.copy()
        stalled_moves = 0

        while queue and stalled_moves < PATIENCE * len(self._path) and self._run.stopping() is None:
            overloaded_arc = queue.popleft()
            if load[overloaded_arc] <= capacity[overloaded_arc] or not items_on[overloaded_arc]:
                continue

            # Move one item, and queue the arcs that are overloaded afterwards.
            item = items_on[overloaded_arc][0]
            for arc in table[self._path[item]].tolist():
                items_on[arc].remove(item)
            for arc in self._move(item, overloaded_arc, weight):
                items_on[arc].append(item)
                if weight[arc] > 0 and load[arc] > capacity[arc] and arc not in queue:
                    queue.append(arc)
            if load[overloaded_arc] > capacity[overloaded_arc] and overloaded_arc not in queue:
                queue.append(overloaded_arc)

            # An equally good placement replaces the best one, but is no progress.
            overload = weight @ np.maximum(load - capacity, 0.0)
            is_progress = overload < best_overload * (1 - _OVERLOAD_TOLERANCE)
            stalled_moves = 0 if is_progress else stalled_moves + 1
            if overload <= best_overload * (1 + _OVERLOAD_TOLERANCE):
                best_overload = overload
                best_placement = self._path.copy(), load.copy()

        self._path, self._load = best_placement

    def _move(self, item: int, overloaded_arc: int, weight: FloatArray) -> list[int]:
        """Put an item on the path with the least weighted overload, and return that path's arcs."""
        candidates = self._items.candidates(item)  # Arc[candidate, hop].
        size = self._items.size[item]
        load = self._load
        old_arcs: IntArray = self._clos.table[self._path[item]]
        load[old_arcs] -= size

        # Overloads are rounded up to multiples of the item's size, so that costs are integers.
        beyond_capacity = load[candidates] + size - self._items.capacity[candidates]
        overload = np.maximum(beyond_capacity, 0.0)
        excess = np.ceil(overload / size)
        cost = (weight[candidates] * excess).sum(axis=1)

        # A fraction below one breaks ties: in favour of leaving the arc, and then at random.
        stay_penalty = np.where((candidates == overloaded_arc).any(axis=1), 1.0, 0.0)
        tie_break = (stay_penalty + self._rng.random(len(candidates))) / 2
        best = (cost + tie_break).argmin()

        self._path[item] = self._items.first_path[item] + best
        load[candidates[best]] += size
        return list(candidates[best].tolist())
