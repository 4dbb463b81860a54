"""ILP of the default question, one sharding for all layers: it only picks an enumerated plan.

Time and memory are not linear in the sharding degrees. So every plan that the policy allows is
enumerated and priced beforehand (`models/hierarchical_sharding/costs/uniform.py`), and those that
exceed the memory limit are dropped. The program itself decides nothing but which of the others to
take. It exists so that users can add constraints; the default search does not build it.

Sets
    j       the plans that fit into memory, each a sharding with a schedule

Data
    T[j]    the step or communication time of plan j

Variables
    z[j]    binary (`chosen`): whether plan j is taken

Minimise    sum T[j] z[j]

    1. one_plan    sum z[j] = 1
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Any


@dataclass(slots=True)
class SelectionProgram:
    """The ILP that picks one plan."""

    problem: Any
    z: list[Any]
    """The variables, by plan."""

    def of_chosen(self, values: Iterable[float]) -> Any:
        """Return the value of the chosen plan as a linear expression, given those of all plans."""
        from planner.solvers.engines.pulp_model import weighted_sum

        return weighted_sum(zip(self.z, values, strict=True))


def build_selection(times: Sequence[float]) -> SelectionProgram:
    """Build the ILP over plans with the given times."""
    from planner.solvers.engines.pulp_model import Problem

    problem = Problem("uniform_sharding")
    z = [problem.add_variable(f"x_{index}", cat="Binary") for index in range(len(times))]
    program = SelectionProgram(problem, z)

    program.problem += program.of_chosen(times)
    _add_one_plan(program)
    return program


def _add_one_plan(program: SelectionProgram) -> None:
    """1. Exactly one plan is taken."""
    program.problem += program.of_chosen(1 for _ in program.z) == 1, "one_plan"
