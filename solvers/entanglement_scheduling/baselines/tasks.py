"""Demands as the published schedulers see them: periodic tasks of rigid shape on named qubits.

The pipeline of Skrzypczyk and Wehner (arXiv 2111.13124) maps one protocol of each demand to named
qubits before anything is scheduled; from then on a task is a length, a period and busy intervals.
"""

import functools
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from fractions import Fraction

import numpy as np

from planner.models.entanglement_scheduling.demands import Want
from planner.models.entanglement_scheduling.input.hardware import Protocols
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.plan import Protocol
from planner.models.entanglement_scheduling.protocols.offers import Offer
from planner.models.entanglement_scheduling.shape import Shape
from planner.models.entanglement_scheduling.view import View

PUBLISHED = Protocols(schemes=("published",), most=1)
"""What the published pipeline looks at."""
Span = tuple[int, int, int]
"""Qubit, first slot, slot after the last, counted from the start of the protocol."""
Choose = Callable[[View, int], Offer | None]
"""Says which protocol serves a demand, by its place in the view, if any."""


@dataclass(frozen=True, eq=False)
class Periodic:
    """One demand with one protocol; repetition k runs within [k period, (k + 1) period]."""

    place: int
    """Place of the demand in the workload, which is the order of arrival."""
    label: str
    """Decides between equal deadlines, by the order of letters."""
    period: int
    length: int
    spans: tuple[Span, ...]
    """No two of one qubit overlap."""
    pauses: tuple[int, ...]
    """Slots within the protocol at which no operation runs, ascending."""
    offer: Offer | None = None
    """The protocol with its quality; `None` for a rigid task."""

    @functools.cached_property
    def rank(self) -> tuple[str, int]:
        """Order among equal deadlines: by label, then by arrival."""
        return self.label, self.place

    @functools.cached_property
    def qubits(self) -> frozenset[int]:
        """Qubits that it ever holds."""
        return frozenset(qubit for qubit, _, _ in self.spans)

    @functools.cached_property
    def whole_length(self) -> tuple[Span, ...]:
        """The reservation of every qubit from the first slot to the last."""
        return tuple((qubit, 0, self.length) for qubit in sorted(self.qubits))


def shortest(view: View, place: int) -> Offer | None:
    """Choose the first offer, which is the shortest."""
    return next(iter(view.offers[place]), None)


def published(view: View, place: int) -> Offer | None:
    """Choose the protocol of the published search, which takes no notice of decoherence."""
    return next(iter(view.offers_for(view.demands[place], PUBLISHED)), None)


def periodic_tasks(instance: EntanglementScheduling, choose: Choose) -> list[Periodic]:
    """Return the tasks in order of arrival; demands without a protocol are left out."""
    view = instance.view
    return _rigid(view) if view.is_rigid else _mapped(view, choose)


def _rigid(view: View) -> list[Periodic]:
    found = []
    for place, (want, (shape,)) in enumerate(zip(view.demands, view.shapes, strict=True)):
        columns = (shape.pool.tolist(), shape.begin.tolist(), shape.end.tolist())
        spans = tuple(zip(*columns, strict=True))
        pauses = by_intervals(view, shape)
        found.append(Periodic(place, _label(view, want), want.period, shape.length, spans, pauses))
    return found


def _mapped(view: View, choose: Choose) -> list[Periodic]:
    naming, found = Naming(view.capacity.tolist()), []
    for place, want in enumerate(view.demands):
        if (offer := choose(view, place)) is None:
            continue
        shape, label = offer.shape, _label(view, want)
        spans, pauses = naming.name(shape, want.period), by_operations(offer.protocol)
        found.append(Periodic(place, label, want.period, shape.length, spans, pauses, offer))
    return found


def _label(view: View, want: Want) -> str:
    """Return the text that the published code names a task by, and so orders tasks by."""
    names = view.network.names
    source = "" if want.source is None else names[want.source]
    target = "" if want.target is None else names[want.target]
    return f"S={source}, D={target}, F={want.min_fidelity}, R={want.rate}, "


def by_operations(protocol: Protocol) -> tuple[int, ...]:
    """Return the slots at which some operation begins or ends and none is under way."""
    begin = np.array([each.start for each in protocol.operations])
    end = begin + np.array([each.duration for each in protocol.operations])
    return _between(begin, end, np.union1d(begin, end), int(end.max()))


def by_intervals(view: View, shape: Shape) -> tuple[int, ...]:
    """Return the slots at which a rigid task can be seen to be between operations.

    Its operations are not given. A communication qubit that is held across a slot generates a
    link then, unless a storage qubit of its node begins to be held: that is where one generation
    ends and the next begins. Swaps and distillations are taken to last one slot.
    """
    events = np.union1d(shape.begin, shape.end)
    communicates = np.array(["-C" in name for name in view.pools], dtype=bool)[shape.pool]
    node = view.pool_node[shape.pool]
    begin, end = [], []
    for place in np.flatnonzero(communicates).tolist():
        stored = shape.begin[~communicates & (node == node[place])]
        inner = stored[(stored > shape.begin[place]) & (stored < shape.end[place])]
        cuts = np.unique(np.concatenate([shape.begin[[place]], inner, shape.end[[place]]]))
        begin += cuts[:-1].tolist()
        end += cuts[1:].tolist()
    return _between(np.array(begin, np.int64), np.array(end, np.int64), events, shape.length)


def _between(
    begin: np.ndarray[tuple[int], np.dtype[np.int64]],
    end: np.ndarray[tuple[int], np.dtype[np.int64]],
    events: np.ndarray[tuple[int], np.dtype[np.int64]],
    length: int,
) -> tuple[int, ...]:
    """Return the events strictly within the protocol and within no interval [begin, end)."""
    inside = (begin[None] < events[:, None]) & (events[:, None] < end[None])
    free = ~inside.any(axis=1) & (events > 0) & (events < length)
    return tuple(events[free].tolist())


class Naming:
    """Gives one protocol after the other qubits of each pool, with an eye on how used they are.

    The published rule sorts the qubits that a protocol needs of a pool by how much it uses them,
    the least first, and the pool's by how much earlier protocols use them, the most first, and
    pairs them in that order. (It packs where it could spread; the published task sets follow it.)
    """

    def __init__(self, capacity: Sequence[int]) -> None:
        """Begin with every qubit unused; `capacity` says how many each pool has."""
        self._pools: list[list[int]] = []
        total = 0
        for count in capacity:
            self._pools.append(list(range(total, total + count)))
            total += count
        self._use = [Fraction(0)] * total

    def name(self, shape: Shape, period: int) -> tuple[tuple[int, int, int], ...]:
        """Return the segments of a shape as (qubit, begin, end); they count as use from then on."""
        spans = []
        for pool in sorted(set(shape.pool.tolist())):
            at = shape.pool == pool
            rows = sorted(zip(shape.begin[at].tolist(), shape.end[at].tolist(), strict=True))
            lines = sorted(_lines(rows), key=_work)
            free = sorted(self._pools[pool], key=lambda qubit: (-self._use[qubit], qubit))
            for line, qubit in zip(lines, free, strict=False):
                self._use[qubit] += Fraction(_work(line), period)
                spans += [(qubit, begin, end) for begin, end in line]
        return tuple(sorted(spans))


def _lines(rows: list[tuple[int, int]]) -> list[list[tuple[int, int]]]:
    """Deal intervals, in order of their begin, to as few lines as hold them without overlap."""
    lines: list[list[tuple[int, int]]] = []
    for begin, end in rows:
        for line in lines:
            if line[-1][1] <= begin:
                line.append((begin, end))
                break
        else:
            lines.append([(begin, end)])
    return lines


def _work(line: list[tuple[int, int]]) -> int:
    return sum(end - begin for begin, end in line)
