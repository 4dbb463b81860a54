"""Builds the variables and the cost tables of the sharding problem from the computation graph.

A tensor's *placement* says how it lies on the device mesh. An operator's *signature* determines the
placements of its operands and output (`layouts.placement`), and of their gradients
(`layouts.gradient`). There is a *variable* for each signature, for each parameter's placement, and
in training for that of its gradient and optimizer state (its *state*).

A *term* is a table of the seconds to reshard a tensor, or of the bytes to save it for the backward
pass. Its rows are the placements at the tensor's *source*, and its columns those that its *readers*
need. A *pin* is a placement that the user has fixed.

Equal arrays are built once and shared, since the solvers recognise repeated work by `id`.
"""

import math
from collections.abc import Callable, Iterator
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.operator_sharding import layouts
from planner.models.operator_sharding.graph import Form, Node, Tensor
from planner.models.operator_sharding.layouts import OUTPUT, Layout
from planner.models.operator_sharding.tables.costs import Costs, End, Memo, Term, Variable, scaled
from planner.models.operator_sharding.tables.distances import distances
from planner.models.operator_sharding.tables.operator_costs import operator_costs
from planner.models.operator_sharding.view import View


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

        # Some bytes of the gradient and optimizer state may be sharded like the parameter itself.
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

    def _saving_readers(self, tensor: Tensor, readers: list[_Side]) -> list[_Side]:
        """Return the sides of those readers whose backward pass needs the tensor."""
        pairs = zip(readers, tensor.readers, strict=True)
        return [side for side, (index, slot) in pairs if self.view.nodes[index].saves[slot]]

    def _constant(self, host: _Side, placement: Layout) -> _Side:
        """Return a side with a fixed placement.

        Every side needs a variable, so it takes that of `host`, with one placement for all values.
        """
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
        exposed = 1 - training.hidden  # The share that does not overlap with compute.
        backward_readers = self._saving_readers(parameter, readers)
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

        saved_as = self._saving_readers(tensor, readers)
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

        # `number_of` numbers all placements, and `seconds[a, b]` is the time to reshard a to b.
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
