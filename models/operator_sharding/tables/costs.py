"""The sharding problem as a minimum-cost labelling problem.

A variable's value is an index into its allowed layouts, and a *labelling* gives every variable a
value. Then

    step time = seconds of the variables + seconds of the terms,
    memory = resident bytes of the variables + bytes of the terms + the largest working set.

Identical layers share their array objects, so the solvers recognise repeated work by `id`.
"""

import functools
import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.operator_sharding import layouts
from planner.models.operator_sharding.graph import Node, Tensor
from planner.models.operator_sharding.layouts import Layout
from planner.models.operator_sharding.plan import OperatorChoice, ParameterChoice, SignaturePlan


class Memo(dict[object, Any]):
    """A cache with explicit keys. A key may contain the `id` of an object that outlives it."""

    def once[T](self, key: object, make: Callable[..., T], *arguments: Any) -> T:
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

    Rows and columns are placements of the tensor. Readers that need the same one pay only once:
    with the source's row [0, 3, 5], readers in the columns 1, 1 and 2 cost 3 + 5.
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
            variable._replace(
                domain=restrict(index, variable.domain),
                seconds=restrict(index, variable.seconds),
                resident=restrict(index, variable.resident),
                working=restrict(index, variable.working),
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


def scaled(table: FloatArray, factor: float) -> FloatArray:
    """Return a table times a factor. Infinite entries stay infinite even if the factor is zero."""
    return table * factor if factor else np.where(np.isinf(table), np.inf, 0.0)
