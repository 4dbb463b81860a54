"""The layers of each stage as an integer programme, one per promising line of stages.

The objective is the round trip, plus m - 1 periods, plus the synchronisation that outlasts the
pipeline. It is close to the time of 1F1B and no bound on it, so each plan is timed exactly.
"""

from typing import NamedTuple

import numpy as np
import pulp

from planner.models.heterogeneous_training.layouts.line import Line
from planner.solvers.engines.pulp_engine import solve_pulp
from planner.solvers.heterogeneous_training.layouts.division import Sketch, best_of
from planner.solvers.heterogeneous_training.layouts.search import LayoutSearch

_SOLVER_STEPS = 30_000


class Programme(NamedTuple):
    """The programme of one line of stages."""

    problem: pulp.LpProblem
    picks: list[dict[int, pulp.LpVariable]]
    """For each stage, a binary per number of layers that fits."""
    unit: float
    """Seconds in one unit of the objective."""

    def layers(self) -> list[int]:
        """Return the layers of each stage in the solution that stands in the variables."""
        return [max((pick.value(), n) for n, pick in own.items())[1] for own in self.picks]


def formulate(line: Line) -> Programme:
    """Return the programme that divides the layers among the stages."""
    kinds = np.bincount(line.view.prices.kinds)
    load, closing = line.by_layers(kinds / kinds.sum())
    unit = load[np.isfinite(load)].max(initial=0) or 1.0
    problem = pulp.LpProblem("stages", pulp.LpMinimize)
    picks = [
        {
            layers: problem.add_variable(f"stage_{stage}_layers_{layers}", cat="Binary")
            for layers in np.flatnonzero(np.isfinite(load[stage])).tolist()
            if layers >= line.fewest[stage]
        }
        for stage in range(line.stages)
    ]

    def chosen(table: np.ndarray) -> list[pulp.LpAffineExpression]:
        return [
            pulp.lpSum(row[layers] / unit * pick for layers, pick in own.items())
            for row, own in zip(table.tolist(), picks, strict=True)
        ]

    period, tail = problem.add_variable("period", 0), problem.add_variable("tail", 0)
    loads, closings = chosen(load), chosen(closing)
    problem += pulp.lpSum(n * pick for own in picks for n, pick in own.items()) == line.view.layers
    for stage, own in enumerate(picks):
        problem += pulp.lpSum(own.values()) == 1
        problem += period >= loads[stage]
        # A stage ends early by the backward passes before it: two thirds of their first chunks.
        problem += tail >= closings[stage] - 2 / 3 / line.chunks * pulp.lpSum(loads[:stage])
    problem += pulp.lpSum(loads) / line.chunks + (line.batches - 1 / line.chunks) * period + tail
    return Programme(problem, picks, float(unit))


class ByProgramme(LayoutSearch):
    """Divides the layers of the best sketches by the programme."""

    version: str | None = None

    def finish(self, sketch: Sketch, margin: float = 0.0) -> None:
        """Offer the programme's plan, or the sketch if the mean layer has misled it."""
        line = sketch.line
        programme = formulate(line)
        self.spend(_SOLVER_STEPS)
        if all(programme.picks):
            outcome = solve_pulp(programme.problem, run=self.run.part())
            self.version = outcome.version
            if outcome.has_solution:
                layers = programme.layers()
                if (solved := best_of(line, np.array([layers]))).fits:
                    sketch = solved
        self.keep(float(line.times(line.price(sketch.layers[None]), self.tick)[0]), sketch)
