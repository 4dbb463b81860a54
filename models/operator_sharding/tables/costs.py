"""Time and memory as a sum of terms over variables: a minimum-cost labelling problem.

Variables follow the graph: before an operator stand the resting placement and the state of each
parameter that it reads first. Equal layers share their arrays, by which elimination knows them.
"""

import functools
import math
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, NamedTuple, TypeVar

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.operator_sharding import layouts
from planner.models.operator_sharding.graph import BACKWARD, ROW_BYTES, Form, Node, Tensor
from planner.models.operator_sharding.layouts import Layout
from planner.models.operator_sharding.plan import OperatorChoice, ParameterChoice, SignaturePlan
from planner.models.operator_sharding.tables.distances import distances
from planner.models.operator_sharding.view import View

T = TypeVar("T")


class Memo(dict[object, Any]):
    """Makes each thing once; a key may hold the `id` of whatever outlives the memo."""

    def once(self, key: object, make: Callable[..., T], *arguments: Any) -> T:
        """Return `make(*arguments)`, or what it returned for this key before."""
        if key not in self:
            self[key] = make(*arguments)
        found: T = self[key]
        return found


class Variable(NamedTuple):
    """The signature of an operator, or the placement of a parameter or of its state."""

    owner: Node | Tensor
    is_state: bool
    domain: tuple[Layout, ...]
    seconds: FloatArray
    """Per value, as are the bytes that follow."""
    resident: FloatArray
    working: FloatArray


class End(NamedTuple):
    """A variable, and the row or column of a term that each of its values stands for."""

    variable: int
    place: IntArray


class Term(NamedTuple):
    """Costs `table[row of the source, column]` once for each distinct column of its readers."""

    name: str
    """A phase of a move (seconds), or `saved` (bytes)."""
    tensor: Tensor
    source: End
    readers: tuple[End, ...]
    table: FloatArray

    @property
    def is_memory(self) -> bool:
        """Whether the table holds bytes."""
        return self.name == "saved"

    def cost(self, values: Sequence[int]) -> float:
        """Return the cost where each variable has a value."""
        row = self.source.place.item(values[self.source.variable])
        columns = {place.item(values[variable]) for variable, place in self.readers}
        return sum([self.table.item(row, column) for column in columns])

    def spread(self, row: IntArray, *columns: IntArray) -> FloatArray:
        """Return the costs for arrays of rows and of each reader's columns, which broadcast."""
        total: FloatArray = np.zeros(())
        for count, column in enumerate(columns):
            cost = self.table[row, column]
            for earlier in columns[:count]:
                cost = np.where(column == earlier, 0.0, cost)
            total = total + cost
        return total


class Point(NamedTuple):
    """A value for every variable, with its seconds and bytes."""

    values: tuple[int, ...]
    seconds: float
    resident: float
    working: float

    @property
    def memory(self) -> float:
        """Peak bytes of a device."""
        return self.resident + self.working


@dataclass(frozen=True, eq=False)
class Costs:
    """The labelling problem of an instance."""

    variables: list[Variable]
    terms: list[Term]

    @functools.cached_property
    def touching(self) -> list[list[int]]:
        """The terms of each variable."""
        found: list[list[int]] = [[] for _ in self.variables]
        for number, term in enumerate(self.terms):
            for variable in {end.variable for end in (term.source, *term.readers)}:
                found[variable].append(number)
        return found

    @functools.cached_property
    def levels(self) -> FloatArray:
        """The bytes that the largest working set of a plan can have, rising."""
        distinct = {id(each.working): each.working for each in self.variables}.values()
        levels = np.unique(np.concatenate(list(distinct)))
        return np.extract(levels >= max(each.min() for each in distinct), levels)

    def point(self, values: Sequence[int]) -> Point:
        """Return the totals of a labelling."""
        pairs = list(zip(self.variables, values, strict=True))
        seconds = [each.seconds.item(value) for each, value in pairs]
        resident = [each.resident.item(value) for each, value in pairs]
        for term in self.terms:
            (resident if term.is_memory else seconds).append(term.cost(values))
        working = max(each.working.item(value) for each, value in pairs)
        return Point(tuple(values), math.fsum(seconds), math.fsum(resident), working)

    def plan(self, values: Sequence[int]) -> SignaturePlan:
        """Return a labelling in the names of the user."""
        text, operators, parameters = functools.cache(layouts.text), [], {}
        for each, value in zip(self.variables, values, strict=True):
            name, written = each.owner.name, text(each.domain[value])
            if isinstance(each.owner, Node):
                operators.append(OperatorChoice(name=name, signature=written))
            elif not each.is_state:
                parameters[name] = ParameterChoice(name=name, placement=written)
            else:
                parameters[name] = parameters[name].model_copy(update={"state": written})
        return SignaturePlan(operators=tuple(operators), parameters=tuple(parameters.values()))

    def fixed(self, values: Mapping[int, int]) -> "Costs":
        """Return the problem in which some variables have only one value, then numbered 0."""
        memo = Memo()

        def cut(variable: int, array: Any) -> Any:
            at = values.get(variable)
            return array if at is None else memo.once((id(array), at), lambda: array[at : at + 1])

        def end(old: End) -> End:
            return End(old.variable, cut(*old))

        return Costs(
            [
                Variable(each.owner, each.is_state, *(cut(number, array) for array in each[2:]))
                for number, each in enumerate(self.variables)
            ],
            [
                term._replace(source=end(term.source), readers=tuple(map(end, term.readers)))
                for term in self.terms
            ],
        )

    def relaxed(self, readers: int | None) -> "Costs":
        """Return lower costs whose terms have at most so many readers.

        Some readers never pay more than all. A term becomes the mean over groups of its first
        readers and one other, which is exact where those others want the same placement.
        """
        if readers is None:
            return self
        memo, terms = Memo(), []
        for term in self.terms:
            first, others = term.readers[: readers - 1], term.readers[readers - 1 :]
            if len(others) <= 1:
                terms.append(term)
                continue
            share = memo.once((id(term.table), len(others)), np.divide, term.table, len(others))
            terms += [term._replace(readers=(*first, end), table=share) for end in others]
        return replace(self, terms=terms)


def operator_costs(view: View, form: Form, signature: Layout) -> tuple[float, float]:
    """Return the seconds of an operator, its own collectives included, and its working set."""
    cuts: dict[str, int] = {}
    for (word, _), size in zip(signature, view.sizes, strict=True):
        cuts[word] = cuts.get(word, 1) * size
    held = [
        math.prod(shape) // math.prod(cuts.get(letter, 1) for letter in letters) * width
        for letters, shape, width in zip(form.letters, form.shapes, form.widths, strict=True)
    ]
    trains = view.training is not None
    seconds = form.flop / layouts.ways(signature, view.sizes) / view.device.compute
    if view.device.memory_bandwidth is not None:
        touched = held[0] + 2 * held[-1] if form.kind == "embedding" else sum(held)
        seconds = max(seconds, touched / view.device.memory_bandwidth)
    seconds *= form.passes + trains * BACKWARD.get(form.kind, 1.0)
    for (word, _), link in zip(signature, view.mesh, strict=True):
        if word == form.axis:
            length = form.shapes[0][form.letters[0].index(word)] // cuts[word]
            rows, n = held[0] / form.widths[0] / length, link.size
            all_reduce = 2 * (n - 1) * (link.latency + rows * ROW_BYTES / n / link.bandwidth)
            halo = (n - 1) * link.latency + form.halo * held[0] / link.bandwidth
            seconds += {
                "norm": (form.passes + trains) * all_reduce,
                "cross_entropy": 3 * form.passes * all_reduce,
                "aggregate": (form.passes + trains) * halo,
            }.get(form.kind, 0.0)
    return seconds, (1 + trains) * sum(held)


def build_costs(view: View) -> Costs:
    """Return the variables and terms of an instance."""
    builder = _Builder(view)
    terms = [term for tensor in view.tensors.values() for term in builder.terms(tensor)]
    return Costs(builder.variables, terms)


Side = tuple[int, tuple[Layout, ...]]
"""A variable, and the placement of a tensor under each of its values."""


class _Builder:
    def __init__(self, view: View) -> None:
        self.view, self.memo = view, Memo()
        self.variables: list[Variable] = []
        self.number: dict[Node | Tensor, int] = {}
        for node in view.nodes:
            for tensor in node.operands:
                if tensor.role == "parameter":
                    self._add(tensor)
            self._add(node)
        for tensor in view.parameters:
            self._add(tensor)

    def _add(self, owner: Node | Tensor) -> None:
        if owner in self.number:
            return
        self.number[owner] = len(self.variables)
        width = owner.width if isinstance(owner, Tensor) else None
        for is_state in (False, True) if width and self.view.training else (False,):
            domain = self.view.domain(owner, is_state=is_state)
            own = self.memo.once((id(domain), width), self._own, owner, is_state, domain)
            self.variables.append(Variable(owner, is_state, domain, *own))

    def _own(
        self, owner: Node | Tensor, is_state: bool, domain: tuple[Layout, ...]
    ) -> tuple[FloatArray, FloatArray, FloatArray]:
        view, zero = self.view, np.zeros(len(domain))
        if isinstance(owner, Node):
            seconds, working = np.array([operator_costs(view, owner.form, x) for x in domain]).T
            return seconds, zero, working
        state = view.state_widths(owner)
        width = state.with_state if is_state else owner.width + state.with_parameter
        held = [math.prod(owner.shape) // layouts.ways(each, view.sizes) * width for each in domain]
        return zero, np.array(held), zero

    def _side(self, rule: Callable[[Form, Layout, int], Layout], place: int, slot: int) -> Side:
        node = self.view.nodes[place]
        domain = self.variables[self.number[node]].domain
        return self.number[node], self.memo.once(
            (id(domain), rule, slot), lambda: tuple(rule(node.form, each, slot) for each in domain)
        )

    def _constant(self, beside: Side, layout: Layout) -> Side:
        """Return a side that has one placement whatever the variable of another one is."""
        count = len(beside[1])
        return beside[0], self.memo.once((layout, count), lambda: (layout,) * count)

    def terms(self, tensor: Tensor) -> Iterator[Term]:
        parts = self._parameter(tensor) if tensor.role == "parameter" else self._activation(tensor)
        for name, times, source, readers in parts:
            if readers:
                sides = [source, *readers]
                key = (name, times, tensor.shape, tensor.width, *(id(each) for _, each in sides))
                table, places = self.memo.once(key, self._table, name, times, tensor, sides)
                ends = [End(side[0], place) for side, place in zip(sides, places, strict=True)]
                yield Term(name, tensor, ends[0], tuple(ends[1:]), table)

    def _parameter(self, tensor: Tensor) -> Iterator[tuple[str, float, Side, list[Side]]]:
        training, number = self.view.training, self.number[tensor]
        wanted = [self._side(layouts.placement, *reader) for reader in tensor.readers]
        rest = (number, self.variables[number].domain)
        if training is None:
            yield "gather", 1, rest, wanted
            return
        state, share = (number + 1, self.variables[number + 1].domain), 1 - training.hidden
        pairs = zip(wanted, tensor.readers, strict=True)
        again = [side for side, (place, slot) in pairs if self.view.nodes[place].saves[slot]]
        if len(again) == len(wanted) and not training.keep_gathered:
            yield "gather", 2 * share, rest, wanted
        else:
            yield "gather", share, rest, wanted
            yield "saved" if training.keep_gathered else "gather", share, rest, again
        yield "gradient", share, state, [self._side(layouts.gradient, *x) for x in tensor.readers]
        yield "update", share, state, [rest]

    def _activation(self, tensor: Tensor) -> Iterator[tuple[str, float, Side, list[Side]]]:
        view, pin = self.view, self.view.pins.get(tensor)
        wanted = [self._side(layouts.placement, *reader) for reader in tensor.readers]
        times = max((view.nodes[place].form.passes for place, _ in tensor.readers), default=1)
        if tensor.producer is not None:
            made = self._side(layouts.placement, tensor.producer, -1)
            yield "forward", times, made, [self._constant(made, pin)] if pin else wanted
            if view.training:
                found = [self._side(layouts.gradient, *reader) for reader in tensor.readers]
                yield "backward", 1, self._side(layouts.gradient, tensor.producer, -1), found
        if pin and wanted:
            yield "forward", times, self._constant(wanted[0], pin), wanted
        elif tensor.producer is None:
            # Slices of a copy are free, so that there is nothing for readers to share.
            for side in wanted:
                yield "forward", times, self._constant(side, view.everywhere), [side]
        pairs = zip(wanted, tensor.readers, strict=True)
        saved = [side for side, (place, slot) in pairs if view.nodes[place].saves[slot]]
        if saved and view.is_regathered(tensor):
            saved = [made]
        if saved:
            yield "saved", 1, self._constant(saved[0], view.everywhere), saved

    def _table(
        self, name: str, times: float, tensor: Tensor, sides: list[Side]
    ) -> tuple[FloatArray, list[IntArray]]:
        view = self.view
        kind = (tensor.shape, view.sent_width(tensor, name))
        number, seconds = self.memo.once(("distances", kind), distances, view, *kind)
        source, *readers = (np.array([number[each] for each in side]) for _, side in sides)
        rows, columns = np.unique(source), np.unique(np.concatenate(readers))
        if name == "saved":
            held = np.array([tensor.size / layouts.ways(each, view.sizes) for each in number])
            table = held[columns] * ((rows[:, None] != columns) | (tensor.role != "parameter"))
        else:
            directed = seconds.T if name in ("backward", "gradient") else seconds
            table = scaled(directed[np.ix_(rows, columns)], times)
        return table, [rows.searchsorted(source), *(columns.searchsorted(x) for x in readers)]


def scaled(table: FloatArray, factor: float) -> FloatArray:
    """Return a table times a factor; what is impossible stays so where that is zero."""
    return table * factor if factor else np.where(np.isinf(table), np.inf, 0.0)
