"""The plans of entanglement scheduling: timetables, standing reservations and allocations.

- `SchedulePlan` is a periodic timetable. An admitted demand with period p runs its `Protocol` H/p
  times. A rigid task has no protocol, since the input gives its qubit usage.
- `PreemptedPlan` is the same, but a protocol may pause.
- `ReservationPlan` gives each admitted demand its own memories (communication qubits) for good.
- `AllocationPlan` only gives the number of memories of each router, for random requests.
"""

import functools
from collections import Counter
from collections.abc import Callable
from typing import Annotated, Any, Literal

import numpy as np
from pydantic import Field

from planner.models.base.arrays import IntArray, Integers
from planner.models.base.artefacts import Plan
from planner.models.base.record import Index, Record

Slots = Annotated[int, Field(strict=True, ge=0, le=1_000_000)]
type Hook[Value] = Callable[..., Value]
"""A function of an instance and a plan, such as an evaluation."""


class Link(Record):
    """Generate a pair over a link, on a communication qubit of each of its two nodes."""

    kind: Literal["link"] = "link"
    start: Slots
    """First slot, counted from the start of the protocol."""
    duration: Annotated[Slots, Field(ge=1)]
    """Slots spent on generation attempts."""
    link: Index
    """Index of the link in the topology."""
    setting: Index
    """Index in the link's `capabilities`, each of which is a fidelity with a rate."""
    stored: tuple[bool, bool]
    """For each end of the link, whether its qubit of the pair moves to a storage qubit, which is
    then reserved from `start`. Otherwise it stays in the communication qubit until it is
    used."""


class Swap(Record):
    """Entanglement swap of two pairs that meet at a node; frees both qubits there."""

    kind: Literal["swap"] = "swap"
    start: Slots
    duration: Annotated[Slots, Field(ge=1)]
    inputs: tuple[Index, Index]
    """Operations of the protocol whose pairs are joined; they share exactly one end."""


class Distil(Record):
    """Distil two pairs between the same nodes into one; frees the qubits of the second."""

    kind: Literal["distil"] = "distil"
    start: Slots
    duration: Annotated[Slots, Field(ge=1)]
    inputs: tuple[Index, Index]
    """Operations whose pairs are used; the better pair stays in the qubits of the first."""
    scheme: Literal["bbpssw", "dejmps", "epl"] = "bbpssw"


Operation = Annotated[Link | Swap | Distil, Field(discriminator="kind")]


class Protocol(Record):
    """The operations that produce one end-to-end pair.

    Every intermediate pair is used exactly once, by an operation later in the list. Both end nodes
    hold the pair until all operations have finished.
    """

    operations: Annotated[tuple[Operation, ...], Field(min_length=1, max_length=100_000)]


class SchedulePlan(Plan):
    """Which demands are admitted, the protocol of each, and every start within a hyperperiod.

    Row r admits `demand[r]`. With the period p, that demand runs H/p times in the hyperperiod of H
    slots. `start` lists all starts of row 0, then those of row 1, and so on.
    """

    kind: Literal["schedule"] = "schedule"
    demand: Integers
    """(rows,): indices of the admitted demands in `workload`, ascending."""
    start: Integers
    """(sum of H/p over the rows,): first slot of each repetition, from 0 on; repetitions in order.
    """
    protocol: Integers | None = None
    """(rows,): index in `protocols`; `None` for rigid tasks."""
    protocols: tuple[Protocol, ...] = ()


class PreemptedPlan(Plan):
    """A schedule whose protocols may pause; qubits that are held across a pause stay held.

    A piece is a part of one repetition that runs without a pause. Piece i runs the protocol's own
    slots from `begin[i]` up to `end[i]`, and does so from the timetable's slot `start[i]` on.
    """

    kind: Literal["preempted"] = "preempted"
    demand: Integers
    """(rows,): indices of the admitted demands, ascending."""
    row: Integers
    """(pieces,): the demand of each piece, as an index in `demand`."""
    repetition: Integers
    """(pieces,): repetition of each piece within the hyperperiod, from 0."""
    begin: Integers
    end: Integers
    start: Integers
    protocol: Integers | None = None
    protocols: tuple[Protocol, ...] = ()


class Reservation(Record):
    """Memories that a demand holds along one route, which generate and swap as soon as they can."""

    demand: Index
    """Index in `workload`. The rates of a demand's reservations add up."""
    links: Annotated[tuple[Index, ...], Field(min_length=1, max_length=100_000)]
    """The route, in order from the node that requests the reservation."""
    settings: tuple[Index, ...]
    """For each of these links, the index in its `capabilities` (pairs of fidelity and rate)."""
    memories: Annotated[Slots, Field(ge=1)]
    """Communication qubits at each end node; every node between them holds twice as many."""
    reverse: bool = False
    """Whether the demand's `to` node requests the reservation, rather than its `from` node."""


class ReservationPlan(Plan):
    """Standing reservations; a demand is admitted if it has any."""

    kind: Literal["reservations"] = "reservations"
    reservations: tuple[Reservation, ...]

    @property
    def demand(self) -> IntArray:
        """Indices of the admitted demands, ascending."""
        admitted = {reservation.demand for reservation in self.reservations}
        return np.array(sorted(admitted), dtype=np.int64)


class AllocationPlan(Plan):
    """The memories of each router, for requests that arrive at random."""

    kind: Literal["allocation"] = "allocation"
    routers: tuple[str, ...]
    """All nodes, in the order of the topology."""
    memories: Integers
    """(routers,): communication qubits."""


EntanglementPlan = SchedulePlan | PreemptedPlan
PLANS = (SchedulePlan, PreemptedPlan, ReservationPlan, AllocationPlan)


def changes(old: Plan, new: Plan) -> int | None:
    """Return how many demands, protocols and starts changed, or `None` if that is unknown.

    If both plans admit the same demands, every changed protocol and start counts. Otherwise starts
    cannot be matched without the instance, so only added and dropped demands count. Between plans
    of standing reservations, each added, dropped or replaced reservation counts once.
    """
    if isinstance(old, ReservationPlan) and isinstance(new, ReservationPlan):
        dropped = Counter(old.reservations) - Counter(new.reservations)
        added = Counter(new.reservations) - Counter(old.reservations)
        dropped_by_demand = Counter(each.demand for each in dropped.elements())
        added_by_demand = Counter(each.demand for each in added.elements())
        return (dropped_by_demand | added_by_demand).total()  # The union takes the larger count.
    if not isinstance(old, SchedulePlan) or not isinstance(new, SchedulePlan):
        return None

    before, after = set(old.demand.tolist()), set(new.demand.tolist())
    if before != after:
        return len(after ^ before)
    # Even with the same demands, the entries do not match if a plan lists a demand twice, or if
    # the plans were made for different periods.
    if len(old.demand) != len(new.demand) or len(old.start) != len(new.start):
        return None

    changed_protocols = sum(a != b for a, b in zip(_protocols(old), _protocols(new), strict=True))
    changed_starts = int((old.start != new.start).sum())
    return changed_protocols + changed_starts


def _protocols(plan: SchedulePlan) -> list[object]:
    """Return the protocol of each row, or its index if that is out of range, for comparison."""
    if plan.protocol is None:
        return [None] * len(plan.demand)
    known = dict(enumerate(plan.protocols))
    return [known.get(index, index) for index in plan.protocol.tolist()]


def by_kind[Value](**others: Hook[Any]) -> Callable[[Hook[Value]], Hook[Value]]:
    """Return a decorator that dispatches a function `(instance, plan, ...)` on `plan.kind`.

    Each keyword is a kind of plan, and gives the function to call for it. The decorated function
    handles all remaining kinds, which are the timetables.
    """

    def decorate(for_timetables: Hook[Value]) -> Hook[Value]:
        @functools.wraps(for_timetables)
        def hook(instance: Any, plan: Any, *rest: Any) -> Value:
            chosen: Hook[Value] = others.get(getattr(plan, "kind", ""), for_timetables)
            return chosen(instance, plan, *rest)

        return hook

    return decorate
