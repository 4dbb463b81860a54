"""Lagrangian bound that dualises the constraint "one start in each window".

A certificate names groups of qubit pools, and each group gets its own copy of the schedule. If a
demand's alternative uses the group, that copy must have a start in each window of the demand. This
constraint is relaxed with one multiplier y >= 0 per group and window. The problem then falls into
independent parts, whose optima add up to an upper bound:

- A demand gains the value of its best alternative, but pays the multipliers of all its windows to
  each group that this alternative uses. An optional demand may instead be rejected, and gain zero.
- A group earns a window's multiplier for each start in that window. Its starts must not collide, so
  it earns at most the longest path in an automaton whose paths are the collision-free sequences.
"""

import math
from collections.abc import Sequence

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.rounding import upper
from planner.models.entanglement_scheduling.compiled.shape import Shape
from planner.models.entanglement_scheduling.proofs.automaton import (
    Automaton,
    Flags,
    build_automaton,
    collisions,
    segments,
)
from planner.models.entanglement_scheduling.proofs.branching import Fixings, leaf_fixings
from planner.models.entanglement_scheduling.proofs.certificate import SequencesCertificate
from planner.models.entanglement_scheduling.proofs.utilisation import (
    Alternatives,
    alternatives_of,
    round_down,
)
from planner.models.entanglement_scheduling.view import View

# These limit the time and memory of a verification.
MAX_HYPERPERIOD = 4096
"""Longest hyperperiod, in slots."""
MAX_ALTERNATIVES = 600
"""Most alternatives of all demands."""
MAX_CELLS = 16_000_000
"""Most edges of an automaton times slots of the hyperperiod, and most entries of `collisions`."""
MAX_EDGES = 30_000
"""Most edges of an automaton."""


def supports_sequence_bound(view: View) -> bool:
    """Return whether the argument holds for an instance, and its tables are small enough."""
    # The argument needs runs that end within the hyperperiod (`wraps` lets them cross its end), and
    # an objective that adds up the values of alternatives.
    if view.wraps or view.instance.objective == "latency" or view.hyperperiod > MAX_HYPERPERIOD:
        return False
    if sum(map(len, view.shapes)) > MAX_ALTERNATIVES:
        return False

    shapes = _shapes_of(view, alternatives_of(view))
    if not shapes:
        return False

    # A shape is given by its length and its `segments`, the intervals in which it holds qubits. The
    # table of collisions has an entry for every two distinct shapes and every offset.
    distinct = {(shape.length, segments(shape)) for shape in shapes}
    longest = max(shape.length for shape in shapes)
    return 2 * longest * len(distinct) ** 2 <= MAX_CELLS


def _shapes_of(view: View, table: Alternatives) -> list[Shape]:
    """Return the shape of each alternative; `table.index` is its number within its demand."""
    return [view.shapes[j][a] for j, a in zip(table.demand, table.index, strict=True)]


class WindowModel:
    """The W windows of all demands, and the slots in which their A alternatives may start.

    Windows are numbered demand by demand, and then in order of time. Methods that take `fixings`
    apply to one node of a branch-and-bound tree, at which some demands are fixed as admitted (true)
    or rejected (false).

    Attributes
    ----------
    table
        The demand and the value of each alternative.
    shapes
        The distinct shapes of the alternatives.
    shape
        (A,): the index of each alternative's shape in `shapes`.
    collide
        (shapes, shapes, 2L + 1): entry [a, b, L + d] says that b cannot start d slots after a. L is
        the length of the longest shape, and the offset d runs from -L to L.
    count, first
        (demands,): the number of each demand's windows, and the index of its first one.
    slack
        (A,): period minus length, which is the latest start within a window.
    window
        (A, H): the window of the alternative's demand in which each slot lies.
    max_edges
        The most edges of an automaton that verification builds.

    """

    def __init__(self, view: View) -> None:
        self.view = view
        self.table = alternatives_of(view)
        self.max_edges = min(MAX_EDGES, MAX_CELLS // view.hyperperiod)

        # Alternatives with equal shapes share their collisions.
        all_shapes = _shapes_of(view, self.table)
        keys = [(shape.length, segments(shape)) for shape in all_shapes]
        distinct = dict(zip(keys, all_shapes, strict=True))
        index_of = {key: index for index, key in enumerate(distinct)}
        self.shapes = list(distinct.values())
        self.shape = np.array([index_of[key] for key in keys])
        self.collide = collisions(self.shapes, view.pool_qubits)

        demand = self.table.demand
        self.count = view.hyperperiod // view.period
        self.first = np.cumsum(self.count) - self.count
        self.slack = view.period[demand] - np.array([shape.length for shape in all_shapes])

        # Both are (A, H): which of the demand's windows a slot lies in, and where in that window.
        repetition, offset = np.divmod(np.arange(view.hyperperiod), view.period[demand, None])
        self.window = self.first[demand, None] + repetition
        self._ends_in_window: Flags = offset <= self.slack[:, None]

    def required(self, fixings: Fixings) -> Flags:
        """Return which demands are mandatory or fixed as admitted."""
        demands = enumerate(self.view.demands)
        return np.array([demand.mandatory or fixings.get(j, False) for j, demand in demands])

    def allowed(self, fixings: Fixings) -> Flags:
        """Return the starts (A, H) that end in time and block no window of a required demand."""
        demand = self.table.demand
        starts = self._ends_in_window.copy()

        rejected = [j for j, is_admitted in fixings.items() if not is_admitted]
        starts[np.isin(demand, rejected)] = False

        # A required demand needs a start in each window, so no other demand may block one.
        for required_demand in np.flatnonzero(self.required(fixings)).tolist():
            is_blocking = self._blocking(required_demand)[self.shape]  # (A, H)
            is_same_demand = (demand == required_demand)[:, None]
            starts &= ~is_blocking | is_same_demand

        # An alternative needs a start in every one of its windows.
        for by_slot, windows in zip(starts, self.count[demand].tolist(), strict=True):
            window_has_start = by_slot.reshape(windows, -1).any(axis=1)
            if not window_has_start.all():
                by_slot[:] = False
        return starts

    def _blocking(self, demand: int) -> Flags:
        """Return the starts (shapes, H) that collide with every start in a window of a demand."""
        period = int(self.view.period[demand])

        # The demand may use any of its alternatives, so a start must block them all.
        blocks_all = np.ones((len(self.shapes), period), bool)
        for alternative in np.flatnonzero(self.table.demand == demand).tolist():
            blocks_all &= self._blocking_in_period(alternative, period)
        return np.tile(blocks_all, int(self.count[demand]))

    def _blocking_in_period(self, alternative: int, period: int) -> Flags:
        """Return the starts (shapes, period) that leave an alternative no start in some window.

        1. A window offers the alternative `choices` consecutive starts, from its first slot on.
        2. A shape thus blocks a window that opens d slots after its own start, if it collides with
           the alternative at all `choices` offsets from d on.
        3. Windows open at multiples of the period, so the shape then starts at -d modulo it.

        For example, let a window of 5 slots offer 2 starts, and let a shape collide at the offsets
        -1, 0 and 1. Then d is -1 or 0, and the shape may start in neither slot 1 nor slot 0.
        """
        choices = int(self.slack[alternative]) + 1

        collides_at = self.collide[:, self.shape[alternative]]  # (shapes, 2L + 1)
        blocking_shape, first_column = _true_runs(collides_at, choices)
        longest = self.collide.shape[2] // 2  # L
        d = first_column - longest

        blocks = np.zeros((len(self.shapes), period), bool)
        blocks[blocking_shape, -d % period] = True
        return blocks

    def bound(
        self, automata: Sequence[Automaton], fixings: Fixings, multipliers: FloatArray
    ) -> float:
        """Return the upper bound of a branch-and-bound node; -inf if the node is infeasible.

        There is one automaton per group of pools, and `multipliers` is (groups, W).
        """
        table = self.table
        allowed = self.allowed(fixings)

        # The groups earn the multipliers, and the alternatives that use a group pay them.
        earned = 0.0
        reduced_value = table.value.copy()
        for automaton, group_multipliers in zip(automata, multipliers, strict=True):
            earned += self._earnings(automaton, group_multipliers, allowed)
            # Sum the multipliers over each demand's windows.
            payment_by_demand = np.add.reduceat(group_multipliers, self.first)
            uses_group = automaton.kind[self.shape] >= 0
            reduced_value -= np.where(uses_group, payment_by_demand[table.demand], 0.0)

        # Each demand takes its best alternative that has starts; an optional one may take none.
        surplus = np.where(self.required(fixings), -np.inf, 0.0)
        has_starts = allowed.any(axis=1)
        np.maximum.at(surplus, table.demand[has_starts], reduced_value[has_starts])
        if np.isinf(surplus).any():
            return -math.inf

        # Every objective value is a multiple of the gcd of the values, so round down to one.
        margin = self._rounding_margin(earned, multipliers)
        return round_down(earned + float(surplus.sum()) + margin, table.value)

    def _rounding_margin(self, earned: float, multipliers: FloatArray) -> float:
        """Return an allowance for the rounding errors in `bound`: one ulp for each operation."""
        values = self.table.value
        magnitude = earned + float(multipliers.sum() + np.abs(values).sum())

        # The sums run over the multipliers, the slots and the alternatives; 16 covers the rest.
        operations = multipliers.size + self.view.hyperperiod + 2 * len(values) + 16
        rounded_up = upper(magnitude, operations)
        return rounded_up - magnitude

    def _earnings(self, automaton: Automaton, multipliers: FloatArray, allowed: Flags) -> float:
        """Return the most that one group can earn, for its multipliers (W,) and `allowed` starts.

        The automaton merges similar shapes into kinds. A start of a kind earns the largest
        multiplier among the alternatives of that kind that may start in the slot.
        """
        kind = automaton.kind[self.shape]  # -1 for the alternatives that the group ignores.
        kind_count = len(automaton.forbids)  # It has one set of collisions per kind.
        gain = np.zeros((kind_count, self.view.hyperperiod))
        for alternative in np.flatnonzero(kind >= 0).tolist():
            is_allowed = allowed[alternative]
            window_multipliers = multipliers[self.window[alternative]]
            by_slot = np.where(is_allowed, window_multipliers, 0.0)
            gain_so_far = gain[kind[alternative]]
            gain[kind[alternative]] = np.maximum(gain_so_far, by_slot)
        return automaton.longest_path(gain)


def _true_runs(flags: Flags, length: int) -> tuple[IntArray, IntArray]:
    """Return the row and the first column of every `length` consecutive true entries.

    Column 0 is ignored. For the row [0, 1, 1, 1, 0] and the length 2, the columns are 1 and 2.
    """
    count_so_far = np.cumsum(flags, axis=1)
    count_in_run: IntArray = count_so_far[:, length:] - count_so_far[:, :-length]
    row, column_before_run = np.nonzero(count_in_run == length)
    return row, column_before_run + 1


def sequences_bound(view: View, certificate: SequencesCertificate) -> float | None:
    """Return the upper bound that a well-formed certificate proves, or `None` if it proves none.

    The certificate has a branch-and-bound tree, and in `price` the multipliers of each leaf. The
    largest bound of any leaf holds for all schedules.
    """
    leaves = leaf_fixings(certificate)
    if leaves is None or not supports_sequence_bound(view):
        return None

    windows = WindowModel(view)
    automata = []
    for pools in certificate.groups:
        automaton = build_automaton(windows.shapes, windows.collide, pools, windows.max_edges)
        if automaton is None:
            return None
        automata.append(automaton)

    window_count = int(windows.count.sum())
    multipliers_by_leaf = certificate.price.reshape(len(leaves), len(automata), window_count)
    bound = max(
        windows.bound(automata, fixings, multipliers)
        for fixings, multipliers in zip(leaves, multipliers_by_leaf, strict=True)
    )
    return bound if math.isfinite(bound) else None
