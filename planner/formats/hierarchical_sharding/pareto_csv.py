"""The Pareto front of memory and time as a table, one line per plan."""

# For example, with some columns left out; `8x2` is 8 shards in a node, times 2 nodes:
#
#     memory_bytes,time_s,parameters,gradients,optimizer,fits,chosen
#     7e9,1.9,8x2,8x2,8x2,true,false
#     14e9,1.2,8x1,8x1,8x1,true,true
#
# A plan is uniform if it shards all layers alike. The front holds only such plans.
# The `STATES` are what a plan shards: parameters, their secondary copy (hpZ), gradients and
# optimizer. The column `keep` says whether gathered parameters stay until the backward pass.

from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from planner.formats.csv_file import write_csv
from planner.formats.format import Format
from planner.formats.options import Options
from planner.models.base.errors import CapabilityError

if TYPE_CHECKING:
    from planner.models.hierarchical_sharding.instance import HierarchicalSharding
    from planner.results.result import Result
    from planner.solvers.hierarchical_sharding.reporting.runners_up import Candidate

SAME = 1e-9
"""Relative tolerance within which two memories, or two times, are equal."""

FORMAT = Format(
    name="pareto-csv",
    summary="The memory, time and sharding of every plan on the memory-time Pareto front.",
    problems=("hierarchical_sharding",),
    suffixes=(".csv",),
    write="planner.formats.hierarchical_sharding.pareto_csv:write",
    has_alternatives=True,
    check="planner.formats.hierarchical_sharding.pareto_csv:check_front",
)


def write(
    result: "Result", instance: "HierarchicalSharding", path: Path, options: Options
) -> list[Path]:
    """Write the table: bytes, seconds, vectors from the innermost level, bits of each collective.

    `fits` tells whether the memory suffices, `chosen` which line is the plan of the result.
    Raises `CapabilityError` where the front is not known.
    """
    from planner.models.hierarchical_sharding.view import COLLECTIVES
    from planner.solvers.hierarchical_sharding.reporting.report import STATES, plan_values

    view = instance.view
    front = front_of(instance)
    chosen = chosen_of(result, instance)
    memory_limit = float("inf") if view.memory is None else view.memory * (1 + SAME)
    bit_columns = [f"{name}_bits" for name in COLLECTIVES]
    plan_columns = (*STATES, "keep", "schedule", "microbatches", *bit_columns)

    rows = []
    for point in front:
        # Dynamic programming may give only a point's memory and time; its other cells stay empty.
        plan_cells: list[object] = [None] * len(plan_columns)
        if point.plan is not None:
            values = plan_values(point.plan, view)
            plan_cells = ["x".join(map(str, values[state])) for state in STATES]
            plan_cells += [values[name] for name in ("keep", "schedule", "microbatches")]
            plan_cells += [values["bits"][name] for name in COLLECTIVES]
        is_chosen = chosen is not None and chosen.is_at(point.memory, point.time)
        rows.append(
            (point.memory, point.time, *plan_cells, point.memory <= memory_limit, is_chosen)
        )
    return write_csv(path, ("memory_bytes", "time_s", *plan_columns, "fits", "chosen"), rows)


@dataclass(frozen=True, slots=True)
class Chosen:
    """What the plan of a result costs."""

    memory: float
    time: float

    def is_at(self, memory: float, time: float) -> bool:
        """Return whether a point of the front is this plan's, but for rounding."""
        has_same_memory = abs(memory - self.memory) <= SAME * self.memory
        has_same_time = abs(time - self.time) <= SAME * max(self.time, time)
        return has_same_memory and has_same_time


def front_of(instance: "HierarchicalSharding") -> "tuple[Candidate, ...]":
    """Return the front of uniform plans of any memory, memory rising and time falling.

    Raises `CapabilityError` where the plans are too many to look at, or there are none.
    """
    from planner.solvers.hierarchical_sharding.reporting.runners_up import landscape

    _check_enumerable(instance)
    uniform_plans = landscape(instance.view)
    if uniform_plans is None or not uniform_plans.front:
        raise CapabilityError("the policy allows no plan, so there is no Pareto front")
    return uniform_plans.front


def check_front(result: "Result", instance: "HierarchicalSharding") -> None:
    """Raise `CapabilityError` if the table cannot be written.

    A feasible plan shows that the front is not empty, so it is computed only if there is none.
    """
    _check_enumerable(instance)
    if result.plan is None or result.violations:
        front_of(instance)


def _check_enumerable(instance: "HierarchicalSharding") -> None:
    from planner.solvers.hierarchical_sharding.common.uniform_optimum import why_no_uniform_optimum

    if (reason := why_no_uniform_optimum(instance.view)) is not None:
        raise CapabilityError(f"the Pareto front of uniform plans is not known: {reason}")


def chosen_of(result: "Result", instance: "HierarchicalSharding") -> Chosen | None:
    """Return the memory and time of a result's plan; `None` if it has none that can be priced."""
    from planner.models.hierarchical_sharding.evaluate import evaluate
    from planner.models.hierarchical_sharding.plan import PLANS

    if not isinstance(result.plan, PLANS):
        return None
    time, memory = (objective.value for objective in evaluate(instance, result.plan).objectives)
    return None if time is None or memory is None else Chosen(memory, time)
