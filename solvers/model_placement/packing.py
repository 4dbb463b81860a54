"""Vector bin packing of resident copies of models onto nodes, improved by swaps.

1. `Packing.place` packs the copies that save most waiting per unit of capacity.
2. `Packing.swap` saves more waiting, and merges unused capacity into usable gaps.
3. `Packing.plans` routes the remaining requests.
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.model_placement.plan import Placement
from planner.models.model_placement.view import HOST, MEMORY, ON_GPU, SLOTS, TIME, View
from planner.solvers.contract import Run
from planner.solvers.model_placement.greedy import ROUNDING, complete, pinned_copies

MARGINAL_COPIES = 10
"""How many of the best unpacked copies stand for those that might fill a gap."""
MIN_GAIN_FACTOR = 1e-3
"""Scales the gain below which a swap is not worth making."""

# The rows of a packing's arrays: the scarcer of GPU memory and slots, the other one, and time.
_SCARCE_ROW, _AMPLE_ROW, _TIME_ROW = range(3)
_BLANK = -1
"""The model of a blank copy."""


def unpinned_copies(
    view: View, pinned: Placement, max_copy_time: float
) -> tuple[IntArray, FloatArray]:
    """Return each model's number of copies besides the `pinned` ones, and their total share.

    `max_copy_time` is the fraction of a node's time that one copy may take.
    """
    pinned_count = np.bincount(pinned.model, minlength=len(view.models))
    pinned_share = np.bincount(pinned.model, weights=pinned.share, minlength=len(view.models))
    unserved = (1.0 - pinned_share).clip(0)

    # Enough copies for the work and for the required replicas, but at most one per node.
    count = np.ceil(view.work * unserved / max_copy_time - ROUNDING).astype(int)
    count = np.maximum(count, view.replicas - pinned_count)
    min_count = np.where(unserved > ROUNDING, 1, 0)
    return count.clip(min_count, len(view.nodes) - pinned_count), unserved


def _savings(
    view: View, on_demand_cost: FloatArray, time_price: float, model: IntArray, count: IntArray
) -> FloatArray:
    """Return what each copy saves by being resident, given its `model` and each model's `count`.

    A resident model avoids its cheapest cost on demand, but still pays `time_price` for its work.
    Its copies share the difference equally.
    """
    saving_by_model = on_demand_cost.min(axis=1) - view.work * time_price
    saving: FloatArray = saving_by_model[model] / count[model]

    # A copy that must be resident has an infinite saving. Give it a finite one that outweighs all
    # optional copies together.
    is_required = np.isinf(saving)
    optional_total = saving[~is_required].sum()
    saving[is_required] = 2 * optional_total if optional_total else 1.0
    return saving


def _capacity_beside_pins(
    view: View, pinned: Placement, resident_time: FloatArray, need: FloatArray
) -> FloatArray:
    """Return the finite capacity [nodes, 4] that is left for copies with this need [copies, 4]."""
    # Time is the last column, and resident copies get only `resident_time` of it.
    capacity = np.c_[view.capacity[:, :TIME], resident_time] - pinned.used(view)

    # A capacity above the total need never binds, and so can replace an infinite one.
    finite_capacity: FloatArray = capacity.clip(0, need.sum(axis=0) + 1) * (1 + ROUNDING)
    return finite_capacity


def _scarcity(node_prices: FloatArray, capacity: FloatArray, need: FloatArray) -> FloatArray:
    """Return a weight for each of the two resources `ON_GPU`, memory and slots.

    The weight is the price of the whole capacity. If both prices are zero, it is the ratio of the
    total need to the total capacity.
    """
    total_price: FloatArray = (node_prices * capacity).sum(axis=0)[ON_GPU]
    if total_price.any():
        return total_price
    usage: FloatArray = need.sum(axis=0)[ON_GPU] / capacity.sum(axis=0)[ON_GPU].clip(ROUNDING)
    return usage


class Packing:
    """An assignment of copies to nodes, where they are resident, or else to `outside`.

    `outside` is an extra node of infinite capacity. Every node also holds a *blank* copy that takes
    nothing, so that moving a copy is a swap with a blank. *Pinned* copies, which the user has put
    on a node, are not packed, and only reduce the capacity.

    Parameters
    ----------
    prices
        [kinds, 4]: the dual value of each resource on each kind of identical nodes.
    resident_time
        [nodes]: the fraction of each node's time that resident copies may take.
    max_copy_time
        The fraction of a node's time that one copy may take.

    Attributes
    ----------
    model, node, saving
        [copies]: the model, the current node, and the waiting that the copy saves if resident.
    need, free
        [3, copies] and [3, nodes + 1]: resources, in units of the mean capacity of a node.
    density
        The saving of each copy but the blanks, per unit of the memory and slots that it needs.
    time_price
        [nodes + 1]: by how much a unit of time costs more than on the cheapest node.
    """

    def __init__(
        self, view: View, prices: FloatArray, resident_time: FloatArray, max_copy_time: float
    ) -> None:
        self.view = view
        self.outside = len(view.nodes)
        self.pinned = pinned_copies(view, max_copy_time)

        # Divide each model's remaining requests equally among its copies.
        count, unserved = unpinned_copies(view, self.pinned, max_copy_time)
        self.share_per_copy = unserved / count.clip(1)
        model = np.repeat(np.arange(len(count)), count)
        need = view.uses(model, self.share_per_copy[model], resident=1)  # [copies, 4]

        # On demand, a model costs its waiting, plus the price of its host memory and time.
        priced_resources = np.c_[view.size, view.work] @ prices[:, [HOST, TIME]].T
        self.on_demand_cost = view.on_demand_waiting + priced_resources  # [models, kinds]
        min_time_price = prices[:, TIME].min()
        saving = _savings(view, self.on_demand_cost, min_time_price, model=model, count=count)

        # Measure each resource in mean capacities of a node, so that resources can be compared.
        capacity = _capacity_beside_pins(view, self.pinned, resident_time, need)
        unit = capacity.mean(axis=0).clip(ROUNDING)
        scaled_need = (need / unit).T  # [4, copies]
        scaled_capacity = (capacity / unit).T  # [4, nodes]

        # A copy's size adds up its memory and slot, with the weight 1 for the scarcer of the two.
        scarcity = _scarcity(prices[view.kind], capacity, need)
        weights = scarcity / scarcity.max()
        weighted_size = weights @ scaled_need[ON_GPU]
        self.density = saving / weighted_size
        fits_no_node = need[:, MEMORY] > capacity[:, MEMORY].max()
        self.density[fits_no_node] = 0

        # Reorder the resources as `_SCARCE_ROW`, `_AMPLE_ROW` and `_TIME_ROW`.
        is_memory_scarcer = scarcity[MEMORY] > scarcity[SLOTS]
        rows = [MEMORY, SLOTS, TIME] if is_memory_scarcer else [SLOTS, MEMORY, TIME]

        # Arrays by copy end with the blanks. All other copies start outside.
        blanks = self.outside + 1
        self.model = np.r_[model, np.full(blanks, _BLANK)]
        self.node = np.r_[np.full(len(model), self.outside), np.arange(blanks)]
        self.saving = np.pad(saving, (0, blanks))
        self.need = np.pad(scaled_need[rows], ((0, 0), (0, blanks)))

        # Arrays by node end with `outside`.
        self.free = np.c_[scaled_capacity[rows], np.full(len(rows), np.inf)]
        self.time_price = np.r_[prices[view.kind, TIME] - min_time_price, 0] * unit[TIME]

        # Placeholders until `_estimate_gap_value` sets them.
        self.marginal_density = 0.0
        self.marginal_time_per_unit = 0.0

    def place(self, rng: np.random.Generator, noise: float) -> None:
        """Pack the densest copies that fit the total capacity of the nodes."""
        need = self.need
        free_on_nodes = self.free[:, : self.outside]  # A view, which follows every move.
        densest_first = np.argsort(-self.density * rng.lognormal(0, noise, len(self.density)))

        # Choose the longest prefix of that order that fits in every resource.
        prefix_need = need[:, densest_first].cumsum(axis=1).T  # [copies, 3]
        prefix_fits = (free_on_nodes.sum(axis=1) >= prefix_need).all(axis=1)
        chosen_count = prefix_fits.sum()
        chosen = densest_first[:chosen_count]

        last_chosen = max(0, chosen_count - 1)
        self._estimate_gap_value(densest_first[last_chosen : chosen_count + MARGINAL_COPIES])

        # Models with required replicas go first, and large copies before small ones.
        total_need = need[:, chosen].sum(axis=0) * rng.lognormal(0, noise, chosen_count)
        is_optional = self.view.replicas[self.model[chosen]] == 0
        packing_order = chosen[np.lexsort((-total_need, is_optional))]  # The last key leads.
        for copy in packing_order:
            # No node may hold two copies of a model, whether packed or pinned.
            model = self.model[copy]
            fits = (self.free >= need[:, [copy]]).all(axis=0)
            fits[self.node[self.model == model]] = False
            fits = fits[: self.outside] & ~self.view.pins[model]

            # The dot-product rule: take the node whose free capacity is most like the need.
            if fits.any():
                alignment = need[:, copy] @ free_on_nodes
                self._move(copy, int(np.where(fits, alignment, -1).argmax()))

    def _estimate_gap_value(self, marginal: IntArray) -> None:
        """Estimate what a free unit of the scarce resource saves, and the time needed to use it.

        `marginal` lists the last copy that was chosen, and then the first ones that were left out.
        More capacity would go to such copies.
        """
        on_both_sides_of_cutoff = marginal[:2]
        self.marginal_density = self.density[on_both_sides_of_cutoff].min()

        total_time = self.need[_TIME_ROW, marginal].sum()
        total_scarce = self.need[_SCARCE_ROW, marginal].sum()
        self.marginal_time_per_unit = max(total_time / total_scarce, ROUNDING)

    def swap(self, half_value_size: float, rng: np.random.Generator, run: Run) -> None:
        """Swap pairs of copies while the waiting saved plus the value of the gaps grows.

        A node's *gap* is its free amount of the scarce resource, as far as it has the time to use
        it. A large gap can take further copies, whereas a tiny one is wasted. So a gap g is worth

            marginal_density * g * g / (g + h),

        where h is `half_value_size` times the mean need of a copy. With h = 1 and a density of 1,
        two gaps of 1 are worth 0.5 each, but one gap of 2 is worth 1.33. Merging gaps thus pays.
        """
        mean_need = self.need[_SCARCE_ROW, self.model != _BLANK].mean()
        h = half_value_size * mean_need

        # Negligible gains are ignored, so that the search ends.
        negligible_gap_value = MIN_GAIN_FACTOR * self.marginal_density * mean_need / (1 + h)
        min_gain = negligible_gap_value + ROUNDING * self.saving.max()

        # Each pass revisits only the copies on nodes that the previous pass has changed.
        changed_nodes = set(range(self.outside))
        while changed_nodes:
            candidates = np.flatnonzero(np.isin(self.node, list(changed_nodes)))
            changed_nodes = set()
            for copy in rng.permutation(candidates).tolist():
                if run.stopping():
                    return
                here = self.node[copy]
                if here == self.outside:
                    continue

                partner = self._best_partner(copy, h, min_gain)
                if partner is not None:
                    there = self.node[partner]
                    self._move(copy, there)
                    self._move(partner, here)
                    changed_nodes |= {here, there} - {self.outside}

    def _best_partner(self, copy: int, h: float, min_gain: float) -> int | None:
        """Return the copy with which a swap gains most, if one gains more than `min_gain`."""
        need, node, free = self.need, self.node, self.free
        here = node[copy]

        # A swap adds the difference of the needs here, and frees it at the partner's node.
        difference = need - need[:, [copy]]  # [3, copies]: one column per possible partner
        fits_here = difference <= free[:, [here]]
        fits_there = -difference <= free.take(node, axis=1)
        partners = np.flatnonzero((fits_here & fits_there).all(axis=0) & (node != here))
        if not len(partners):
            return None
        there = node[partners]
        added = difference.take(partners, axis=1)

        # Only a swap with `outside` changes which copies are resident.
        saving_change = self.saving[partners] - self.saving[copy]
        gain = np.where(there == self.outside, saving_change, 0.0)

        # The time that is added here is no longer paid for there.
        gain += added[_TIME_ROW] * (self.time_price[there] - self.time_price[here])

        # The gaps of both nodes change.
        value_before = self._gap_value(free, h)
        value_here = self._gap_value(free[:, [here]] - added, h)
        value_there = self._gap_value(free.take(there, axis=1) + added, h)
        gain += value_here + value_there
        gain -= value_before[here] + value_before[there]

        # Take the best swap that leaves no node with two copies of a model.
        best = gain.argmax()
        while gain[best] > min_gain:
            if self._may_go(copy, there[best]) and self._may_go(partners[best], here):
                return int(partners[best])
            gain[best] = 0
            best = gain.argmax()
        return None

    def _gap_value(self, free: FloatArray, h: float) -> FloatArray:
        """Return what the gaps in free capacities [3, nodes] are worth, as defined in `swap`."""
        usable_in_time = free[_TIME_ROW] / self.marginal_time_per_unit
        gap = np.minimum(free[_SCARCE_ROW], usable_in_time)
        gap = np.where(np.isinf(gap), 0, gap)  # `outside` has no gap.
        return np.asarray(self.marginal_density * gap * gap / (gap + h))

    def _may_go(self, copy: int, node: int) -> bool:
        """Return whether the node has no copy of this copy's model yet, pinned or packed."""
        model = self.model[copy]
        if model == _BLANK or node == self.outside:
            return True
        return not self.view.pins[model, node] and model not in self.model[self.node == node]

    def _move(self, copy: int, node: int) -> None:
        """Move a copy to a node; a blank stays where it is, so that every node keeps its own."""
        if self.model[copy] != _BLANK:
            self.free[:, self.node[copy]] += self.need[:, copy]
            self.free[:, node] -= self.need[:, copy]
            self.node[copy] = node

    def plans(self) -> list[Placement]:
        """Return two plans with these resident copies, which route the other requests greedily."""
        view = self.view
        is_packed = (self.model != _BLANK) & (self.node != self.outside)
        model = np.r_[self.pinned.model, self.model[is_packed]]
        node = np.r_[self.pinned.node, self.node[is_packed]]
        packed_share = self.share_per_copy[self.model[is_packed]]
        share = np.r_[self.pinned.share, packed_share]
        residents = Placement(model=model, node=node, resident=np.ones_like(model), share=share)

        waiting_per_work = view.on_demand_waiting.max(axis=1) / view.work.clip(ROUNDING)
        costliest_first = np.argsort(-waiting_per_work, kind="stable")
        largest_first = np.argsort(-view.loaded_size, kind="stable")
        all_hosts_limited = bool(np.isfinite(view.capacity[:, HOST]).all())

        for_scarce_time = complete(
            view, start=residents, order=costliest_first, on_demand_cost=view.on_demand_waiting
        )
        for_scarce_host_memory = complete(
            view,
            start=residents,
            order=largest_first,
            on_demand_cost=self.on_demand_cost,
            prefer_free_host_memory=all_hosts_limited,
        )
        return [for_scarce_time, for_scarce_host_memory]
