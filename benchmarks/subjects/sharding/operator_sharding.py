"""Operator sharding: predicted seconds per step of LLaMA 3.

The baseline is our reimplementation of the integer program of Alpa and AutoParallel, on our graph
and costs; neither tool is run. Its time includes building the model in PuLP.
"""

from collections import defaultdict
from collections.abc import Iterator
from functools import partial
from typing import Any

import numpy as np

import planner as pl
from benchmarks.support.driver import ROOT
from benchmarks.support.timing import Case, Figure
from planner.models.operator_sharding.tables.factors import Factors, Region
from planner.solvers.contract import Budget, Run
from planner.solvers.engines.pulp_engine import solve_pulp

INSTANCE = ROOT / "instances" / "operator_sharding" / "llama3_8b.yaml"
LIMIT = 60.0
WHOLE = (
    ("8b", (4, 8), "26.5 GB"),
    ("70b", (4, 8), "150 GB"),
    ("405b", (64, 8), "300 GB"),
    ("8b", (2, 4, 8), "30 GB"),
    ("405b", (4, 16, 8), "400 GB"),
)


def cases(*, quick: bool) -> Iterator[Case]:
    """Yield every case, the smaller sizes first."""
    for layers in [1, 2, 32] if quick else [1, 2, 4, 32, 320, 1_280]:
        data = _llama("8b", (4, 8), layers)
        contenders = {"topoplan": partial(_solve, data)}
        if layers <= 4:
            contenders |= {f"PuLP + {x}": partial(_peer, data, x.lower()) for x in ("HiGHS", "CBC")}
        yield Case("layers", str(layers), contenders)
    for model, sizes, memory in WHOLE[2:3] if quick else WHOLE:
        data, size = _llama(model, sizes), f"{model} on {' x '.join(map(str, sizes))}"
        yield Case("whole model", size, {"topoplan": partial(_solve, data)})
        limited = data | {"limits": {"memory": memory}}
        yield Case(f"in {memory}", size, {"topoplan": partial(_solve, limited)})


def _llama(model: str, sizes: tuple[int, ...], layers: int | None = None) -> dict[str, Any]:
    """One sequence per device."""
    data, rates = pl.load(INSTANCE).data(), (25, 50, 400)[-len(sizes) :]
    data["topology"]["dimensions"] = [
        {"name": f"at{rate}", "size": size, "bandwidth": f"{rate} GB/s"}
        for size, rate in zip(sizes, rates, strict=True)
    ]
    batch = int(np.prod(sizes))
    data["model"] |= {"transformer": f"llama-3-{model}", "batch": batch, "layers": layers}
    return data


def _solve(data: dict[str, Any]) -> Figure:
    return Figure.of(pl.solve(data))


def _peer(data: dict[str, Any], backend: str) -> Figure:
    import pulp

    run, factors = Run(Budget(time_limit=LIMIT)), Factors(pl.load(data).costs)
    problem, milliseconds = pulp.LpProblem("sharding"), []
    x = [
        [problem.add_variable(f"x{variable}_{value}", cat="Binary") for value in range(size)]
        for variable, size in enumerate(factors.sizes)
    ]
    for choice in x:
        problem += pulp.lpSum(choice) == 1
    for scope, table in factors.priced(0.0, Region()):
        marginals = defaultdict(list)
        for values in np.argwhere(np.isfinite(table)).tolist():
            column = problem.add_variable(f"y{len(milliseconds)}", lowBound=0)
            milliseconds.append((column, 1e3 * table.item(*values)))
            for pair in zip(scope, values, strict=True):
                marginals[pair].append(column)
        for variable in scope:
            for value, chosen in enumerate(x[variable]):
                problem += pulp.lpSum(marginals[variable, value]) == chosen
    problem += pulp.LpAffineExpression.from_list(milliseconds)
    outcome = solve_pulp(problem, run=run, backend=backend)
    value, bound = (each and each / 1e3 for each in (outcome.objective, outcome.bound))
    return Figure(value, note=f"{len(milliseconds):,} columns", word=bound)
