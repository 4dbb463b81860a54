"""The sharding problem as a minimum-cost labelling problem.

There is a *variable* for the signature of each operator, for the placement of each parameter, and
in training for the placement of its gradient and optimizer state (its *state*). A variable's value
is an index into its allowed layouts, and a *labelling* gives every variable a value. Then

    step time = seconds of the variables + seconds of the terms,
    memory = resident bytes of the variables + bytes of the terms + the largest working set.

A *term* is the cost of resharding one tensor in one phase of the step, or of saving it for the
backward pass. It depends on the variable that determines where the tensor is (its *source*), and on
those of the operators that read it (its *readers*).

Identical layers share their array objects, so the solvers recognise repeated work by `id`.
"""

import functools
import math
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, NamedTuple, TypeVar

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.operator_sharding import layouts
from planner.models.operator_sharding.graph import (
    BACKWARD,
    CROSS_ENTROPY_REDUCTIONS,
    ROW_BYTES,
    Form,
    Node,
    Tensor,
)
from planner.models.operator_sharding.layouts import OUTPUT, Layout
from planner.models.operator_sharding.plan import OperatorChoice, ParameterChoice, SignaturePlan
from planner.models.operator_sharding.tables.distances import distances
from planner.models.operator_sharding.view import View

T = TypeVar("T")


class Memo(dict[object, Any]):
    """A cache with explicit keys. A key may contain the `id` of an object that outlives it."""

    def once(self, key: object, make: Callable[..., T], *arguments: Any) -> T:
        """Return `make(*arguments)`, or the result that is cached under this key."""
        if key not in self:
            self[key] = make(*arguments)
        result: T = self[key]
        return result


class Variable(NamedTuple):
    """The signature of an operator, or the placement of a parameter or of its state."""

    owner: Node | Tensor
    is_state: bool
    domain: tuple[Layout, ...]
    """The layout of each value. The arrays below also have one entry per value."""
    seconds: FloatArray
    """The operator's own time; zero for a parameter."""
    resident: FloatArray
    """Bytes of the parameter or state on a device; zero for an operator."""
    working: FloatArray
    """Bytes of the operator's working set; zero for a parameter."""


class End(NamedTuple):
    """The source or a reader of a term."""

    variable: int
    positions: IntArray
    """For each value of the variable, the row (source) or column (reader) in the term's table."""


class Term(NamedTuple):
    """The cost `table[source's row, column]`, summed over the distinct columns of the readers.

    Rows and columns are placements of the tensor. Readers that need the same one pay only once.
    """

    name: str
    """The phase of a resharding, or `saved` for the memory of copies kept for the backward pass."""
    tensor: Tensor
    source: End
    readers: tuple[End, ...]
    table: FloatArray

    @property
    def is_memory(self) -> bool:
        """Whether the table holds bytes instead of seconds."""
        return self.name == "saved"

    @property
    def ends(self) -> tuple[End, ...]:
        """The source, followed by the readers."""
        return (self.source, *self.readers)

    def cost(self, values: Sequence[int]) -> float:
        """Return the cost under a labelling."""
        row = self.source.positions.item(values[self.source.variable])
        columns = {positions.item(values[variable]) for variable, positions in self.readers}
        return sum([self.table.item(row, column) for column in columns])

    def cost_array(self, rows: IntArray, *reader_columns: IntArray) -> FloatArray:
        """Return the costs for an array of rows and an array of columns per reader, broadcast."""
        total: FloatArray = np.zeros(())
        for reader, columns in enumerate(reader_columns):
            cost = self.table[rows, columns]
            for earlier_columns in reader_columns[:reader]:
                cost = np.where(columns == earlier_columns, 0.0, cost)
            total = total + cost
        return total


class Point(NamedTuple):
    """A labelling with its step time and its memory in bytes."""

    values: tuple[int, ...]
    seconds: float
    resident: float
    """Parameters, states and saved tensors."""
    working: float
    """The largest working set of an operator."""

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
    def incident_terms(self) -> list[list[int]]:
        """For each variable, the indices of the terms that depend on it."""
        incident: list[list[int]] = [[] for _ in self.variables]
        for term_index, term in enumerate(self.terms):
            for variable in {end.variable for end in term.ends}:
                incident[variable].append(term_index)
        return incident

    @functools.cached_property
    def working_sizes(self) -> FloatArray:
        """The sizes that a plan's largest working set can have, in ascending order."""
        distinct = {id(variable.working): variable.working for variable in self.variables}.values()
        sizes = np.unique(np.concatenate(list(distinct)))
        unavoidable = max(working.min() for working in distinct)
        return np.extract(sizes >= unavoidable, sizes)

    def point(self, values: Sequence[int]) -> Point:
        """Return a labelling with its time and memory."""
        labelled = list(zip(self.variables, values, strict=True))
        seconds = [variable.seconds.item(value) for variable, value in labelled]
        resident = [variable.resident.item(value) for variable, value in labelled]
        working = max(variable.working.item(value) for variable, value in labelled)

        for term in self.terms:
            if term.is_memory:
                resident.append(term.cost(values))
            else:
                seconds.append(term.cost(values))
        return Point(tuple(values), math.fsum(seconds), math.fsum(resident), working)

    def plan(self, values: Sequence[int]) -> SignaturePlan:
        """Return a labelling as a plan, with names and layouts as text."""
        text = functools.cache(layouts.text)
        operators = []
        parameters = {}
        for variable, value in zip(self.variables, values, strict=True):
            name = variable.owner.name
            written = text(variable.domain[value])
            if isinstance(variable.owner, Node):
                operators.append(OperatorChoice(name=name, signature=written))
            elif not variable.is_state:
                parameters[name] = ParameterChoice(name=name, placement=written)
            else:
                parameters[name] = parameters[name].model_copy(update={"state": written})
        return SignaturePlan(operators=tuple(operators), parameters=tuple(parameters.values()))

    def fixed(self, values: Mapping[int, int]) -> "Costs":
        """Return the problem in which the given variables keep only one value, renumbered to 0."""
        memo = Memo()

        def restrict(index: int, by_value: Any) -> Any:
            if index not in values:
                return by_value
            value = values[index]
            return memo.once((id(by_value), value), lambda: by_value[value : value + 1])

        def restrict_end(end: End) -> End:
            return End(end.variable, restrict(end.variable, end.positions))

        variables = [
            Variable(
                variable.owner,
                variable.is_state,
                restrict(index, variable.domain),
                restrict(index, variable.seconds),
                restrict(index, variable.resident),
                restrict(index, variable.working),
            )
            for index, variable in enumerate(self.variables)
        ]
        terms = []
        for term in self.terms:
            readers = tuple(map(restrict_end, term.readers))
            terms.append(term._replace(source=restrict_end(term.source), readers=readers))
        return Costs(variables, terms)

    def relaxed(self, max_readers: int | None) -> "Costs":
        """Return a relaxation whose terms have at most `max_readers` readers; `None` is exact.

        A subset of a term's readers never pays more than all of them, so the mean over several
        subsets is a lower bound. Each subset has the first `max_readers - 1` readers and one of the
        others. The bound is exact if those others all need the same placement.
        """
        if max_readers is None:
            return self

        memo = Memo()
        terms = []
        for term in self.terms:
            common = term.readers[: max_readers - 1]
            others = term.readers[max_readers - 1 :]
            if len(others) <= 1:
                terms.append(term)
                continue
            share = memo.once((id(term.table), len(others)), np.divide, term.table, len(others))
            terms += [term._replace(readers=(*common, other), table=share) for other in others]
        return replace(self, terms=terms)


def operator_costs(view: View, form: Form, signature: Layout) -> tuple[float, float]:
    """Return an operator's seconds, including its own collectives, and its working set in bytes."""
    shards: dict[str, int] = {}
    for (symbol, _), size in zip(signature, view.sizes, strict=True):
        shards[symbol] = shards.get(symbol, 1) * size
    local_bytes = [
        math.prod(shape) // math.prod(shards.get(letter, 1) for letter in letters) * width
        for letters, shape, width in zip(form.letters, form.shapes, form.widths, strict=True)
    ]

    # The roofline time of one forward pass.
    seconds = form.flop / layouts.shard_count(signature, view.sizes) / view.device.compute
    if view.device.memory_bandwidth is not None:
        memory_traffic = sum(local_bytes)
        if form.kind == "embedding":
            # It reads the ids and only their rows of the table, which have the size of the output.
            memory_traffic = local_bytes[0] + 2 * local_bytes[OUTPUT]
        seconds = max(seconds, memory_traffic / view.device.memory_bandwidth)

    backward_passes = 0 if view.training is None else 1
    seconds *= form.passes + backward_passes * BACKWARD.get(form.kind, 1.0)

    # An operator needs collectives of its own if the axis that it works along is split.
    for (symbol, _), link in zip(signature, view.mesh, strict=True):
        if symbol != form.axis:
            continue

        # A norm or cross entropy all-reduces a statistic for each row of its first operand.
        row_length = form.shapes[0][form.letters[0].index(symbol)] // shards[symbol]
        rows = local_bytes[0] / form.widths[0] / row_length
        ring_step = link.latency + rows * ROW_BYTES / link.size / link.bandwidth
        all_reduce = 2 * (link.size - 1) * ring_step
        if form.kind == "norm":
            seconds += (form.passes + backward_passes) * all_reduce
        elif form.kind == "cross_entropy":
            seconds += CROSS_ENTROPY_REDUCTIONS * form.passes * all_reduce
        elif form.kind == "aggregate":
            # A GNN sends each vertex to the `halo` other partitions that need it.
            exchange = (link.size - 1) * link.latency + form.halo * local_bytes[0] / link.bandwidth
            seconds += (form.passes + backward_passes) * exchange

    # The backward pass also holds a gradient for each operand and for the output.
    return seconds, (1 + backward_passes) * sum(local_bytes)


def build_costs(view: View) -> Costs:
    """Return the variables and terms of an instance."""
    builder = _Builder(view)
    terms = [term for tensor in view.tensors.values() for term in builder.terms(tensor)]
    return Costs(builder.variables, terms)


class _Side(NamedTuple):
    """The source or a reader of a term, before placements are numbered as rows or columns."""

    variable: int
    placements: tuple[Layout, ...]
    """The tensor's placement for each value of the variable."""


class _Draft(NamedTuple):
    """A term before its table is computed."""

    name: str
    factor: float
    """Multiplies the time of a resharding: its repetitions, times the share that is not hidden."""
    source: _Side
    readers: list[_Side]


class _Builder:
    """Creates the variables in the order of the graph, and then the terms of each tensor."""

    def __init__(self, view: View) -> None:
        self.view = view
        self.memo = Memo()
        self.variables: list[Variable] = []
        self.index_of: dict[Node | Tensor, int] = {}
        """The variable of each operator and parameter. A parameter's state has the next index."""

        for node in view.nodes:
            for parameter in node.parameters:
                self._add_variables(parameter)
            self._add_variables(node)
        # A parameter that no operator reads still takes memory.
        for parameter in view.parameters:
            self._add_variables(parameter)

    def _add_variables(self, owner: Node | Tensor) -> None:
        if owner in self.index_of:
            return
        self.index_of[owner] = len(self.variables)
        self.variables.append(self._variable(owner, is_state=False))
        if isinstance(owner, Tensor) and self.view.training:
            self.variables.append(self._variable(owner, is_state=True))

    def _variable(self, owner: Node | Tensor, *, is_state: bool) -> Variable:
        # Owners that share a domain object differ at most in their element size.
        domain = self.view.domain(owner, is_state=is_state)
        width = owner.width if isinstance(owner, Tensor) else None
        arrays = self.memo.once((id(domain), width), self._unary_costs, owner, is_state, domain)
        return Variable(owner, is_state, domain, *arrays)

    def _unary_costs(
        self, owner: Node | Tensor, is_state: bool, domain: tuple[Layout, ...]
    ) -> tuple[FloatArray, FloatArray, FloatArray]:
        """Return the arrays `seconds`, `resident` and `working` of a variable."""
        view = self.view
        zeros = np.zeros(len(domain))
        if isinstance(owner, Node):
            by_signature = [operator_costs(view, owner.form, signature) for signature in domain]
            seconds, working = np.array(by_signature).T
            return seconds, zeros, working

        state = view.state_widths(owner)
        width = state.with_state if is_state else owner.width + state.with_parameter
        resident = [
            math.prod(owner.shape) // layouts.shard_count(placement, view.sizes) * width
            for placement in domain
        ]
        return zeros, np.array(resident), zeros

    def _operator_side(
        self, rule: Callable[[Form, Layout, int], Layout], node_index: int, slot: int
    ) -> _Side:
        """Return the side of an operator; `rule` derives a placement from each signature."""
        node = self.view.nodes[node_index]
        variable = self.index_of[node]
        domain = self.variables[variable].domain

        def placements() -> tuple[Layout, ...]:
            return tuple(rule(node.form, signature, slot) for signature in domain)

        return _Side(variable, self.memo.once((id(domain), rule, slot), placements))

    def _reader_sides(
        self, rule: Callable[[Form, Layout, int], Layout], tensor: Tensor
    ) -> list[_Side]:
        return [self._operator_side(rule, node_index, slot) for node_index, slot in tensor.readers]

    def _saving(self, tensor: Tensor, readers: list[_Side]) -> list[_Side]:
        """Return the sides of those readers whose backward pass needs the tensor."""
        pairs = zip(readers, tensor.readers, strict=True)
        return [side for side, (index, slot) in pairs if self.view.nodes[index].saves[slot]]

    def _constant(self, host: _Side, placement: Layout) -> _Side:
        """Return a side with a fixed placement. It borrows the variable of the `host` side."""
        count = len(host.placements)
        placements = self.memo.once((placement, count), lambda: (placement,) * count)
        return _Side(host.variable, placements)

    def terms(self, tensor: Tensor) -> Iterator[Term]:
        if tensor.role == "parameter":
            drafts = self._parameter_drafts(tensor)
        else:
            drafts = self._activation_drafts(tensor)

        for draft in drafts:
            if not draft.readers:
                continue
            sides = [draft.source, *draft.readers]
            side_ids = [id(side.placements) for side in sides]
            key = (draft.name, draft.factor, tensor.shape, tensor.width, *side_ids)
            table, positions = self.memo.once(key, self._table, tensor, draft)
            variables = [side.variable for side in sides]
            source, *readers = map(End, variables, positions)
            yield Term(draft.name, tensor, source, tuple(readers), table)

    def _parameter_drafts(self, parameter: Tensor) -> Iterator[_Draft]:
        training = self.view.training
        index = self.index_of[parameter]
        stored = _Side(index, self.variables[index].domain)
        readers = self._reader_sides(layouts.placement, parameter)
        if training is None:
            yield _Draft("gather", 1, stored, readers)
            return

        # The backward pass needs the gathered parameter too, so it is kept or gathered twice.
        exposed = 1 - training.hidden
        backward_readers = self._saving(parameter, readers)
        if training.keep_gathered:
            yield _Draft("gather", exposed, stored, readers)
            yield _Draft("saved", exposed, stored, backward_readers)
        elif len(backward_readers) == len(readers):
            yield _Draft("gather", 2 * exposed, stored, readers)
        else:
            yield _Draft("gather", exposed, stored, readers)
            yield _Draft("gather", exposed, stored, backward_readers)

        # Gradients go to the optimizer state, and the updated values return from there.
        state = _Side(index + 1, self.variables[index + 1].domain)
        yield _Draft("gradient", exposed, state, self._reader_sides(layouts.gradient, parameter))
        yield _Draft("update", exposed, state, [stored])

    def _activation_drafts(self, tensor: Tensor) -> Iterator[_Draft]:
        view = self.view
        pin = view.pins.get(tensor)
        readers = self._reader_sides(layouts.placement, tensor)
        passes = max((view.nodes[index].form.passes for index, _ in tensor.readers), default=1)

        # A pinned tensor goes from its producer to the pinned placement, and then to its readers.
        if tensor.producer is not None:
            producer = self._operator_side(layouts.placement, tensor.producer, OUTPUT)
            targets = [self._constant(producer, pin)] if pin else readers
            yield _Draft("forward", passes, producer, targets)
            if view.training:
                gradient = self._operator_side(layouts.gradient, tensor.producer, OUTPUT)
                yield _Draft("backward", 1, gradient, self._reader_sides(layouts.gradient, tensor))
        if pin and readers:
            yield _Draft("forward", passes, self._constant(readers[0], pin), readers)
        elif tensor.producer is None:
            # An unpinned input is replicated. Slicing it is free, so readers have nothing to share.
            for reader in readers:
                yield _Draft("forward", passes, self._constant(reader, view.everywhere), [reader])

        saved_as = self._saving(tensor, readers)
        if saved_as and view.is_regathered(tensor):
            # Megatron-LM saves a norm's output as it is produced, and gathers it again later.
            saved_as = [producer]
        if saved_as:
            # The size of a saved activation does not depend on a source, so any placement serves.
            yield _Draft("saved", 1, self._constant(saved_as[0], view.everywhere), saved_as)

    def _table(self, tensor: Tensor, draft: _Draft) -> tuple[FloatArray, list[IntArray]]:
        """Return a term's table, and the `End.positions` of its source and of each reader."""
        view = self.view
        payload = (tensor.shape, view.sent_width(tensor, draft.name))
        number_of, seconds = self.memo.once(("distances", payload), distances, view, *payload)

        def numbered(side: _Side) -> IntArray:
            return np.array([number_of[placement] for placement in side.placements])

        # The table has a row or column only for the placements that can occur.
        source = numbered(draft.source)
        readers = [numbered(side) for side in draft.readers]
        rows = np.unique(source)
        columns = np.unique(np.concatenate(readers))

        if draft.name == "saved":
            shards = [layouts.shard_count(placement, view.sizes) for placement in number_of]
            local_bytes = np.array([tensor.size / count for count in shards])
            # A parameter that is read as it is stored needs no second copy.
            needs_copy = (rows[:, None] != columns) | (tensor.role != "parameter")
            table = np.where(needs_copy, local_bytes[columns], 0.0)
        else:
            # Gradients flow from the readers to the source.
            directed = seconds.T if draft.name in ("backward", "gradient") else seconds
            table = scaled(directed[np.ix_(rows, columns)], draft.factor)
        return table, [rows.searchsorted(source), *map(columns.searchsorted, readers)]


def scaled(table: FloatArray, factor: float) -> FloatArray:
    """Return a table times a factor. Infinite entries stay infinite even if the factor is zero."""
    return table * factor if factor else np.where(np.isinf(table), np.inf, 0.0)
