"""On random small instances, bound <= optimum <= plan for every method, against enumeration."""

import functools
import importlib

import pytest
from repeats import repeated
from suite import PROBLEMS, enumeration_of, random_instance, samples_of

import planner as pl
from planner.catalog import get
from planner.catalog.problem import resolve

SAMPLED = [problem for problem in PROBLEMS if samples_of(problem)]
problems = pytest.mark.parametrize("problem", SAMPLED, ids=lambda problem: problem.name)
EPS = 1e-9
MOST_CI_SEEDS = {"heterogeneous_training": 1, "gossip_rates": 2}
"""The next samples of these problems take seconds each, and reach no further method."""


def samples(seeds: int, in_ci: int, further=()) -> pytest.MarkDecorator:
    """Parametrise a test by problem and seed; one seed runs by default, and `in_ci` seeds in CI."""
    cases = [(problem, seed) for seed in range(seeds) for problem in SAMPLED]
    cases += [(get(name), seed) for name, seed in further]
    positions = [
        position
        for position, (problem, seed) in enumerate(cases)
        if seed < min(in_ci, MOST_CI_SEEDS.get(problem.name, in_ci))
    ]
    ids = [f"{seed}-{problem.name}" for problem, seed in cases]
    return repeated(("problem", "seed"), cases, quick=len(SAMPLED), in_ci=positions, ids=ids)


def accepting(problem: pl.Problem, instance: pl.Instance) -> list[pl.Method]:
    # `formulation` has only the accuracy of its solver; see `test_formulation_method.py`.
    return [m for m in problem.solver.methods if m.refuses(instance) is None]


def is_enumerated(problem: pl.Problem, instance: pl.Instance, result: pl.Result) -> bool:
    """Return whether the enumeration tries plans of the class that this one belongs to."""
    module = importlib.import_module(enumeration_of(problem).partition(":")[0])
    scopes = getattr(module, "SCOPES", None)
    return scopes is None or problem.model.evaluate(instance, result.plan).scope in scopes


def check(problem: pl.Problem, instance: pl.Instance, methods: list[pl.Method | None]) -> None:
    """Judge methods, `None` being `auto`, by one enumeration."""
    best = functools.cache(lambda: resolve(enumeration_of(problem))(instance))
    for method in methods:
        check_one(problem, instance, method, best)


def check_one(problem: pl.Problem, instance: pl.Instance, method: pl.Method | None, best) -> None:
    result = pl.solve(instance, "auto" if method is None else method.name)
    if result.status == "unknown":
        # A method that searches one class of plans may exhaust it, and then names another.
        assert method is not None
        assert (method.proves, result.stopped_by) == ("bounded", None)
        others = {each.name for each in accepting(problem, instance)} - {method.name}
        assert any(f"`{name}`" in note for name in others for note in result.provenance.notes)
    assert pl.verify(result).ok
    if result.status in {"infeasible", "violates_limits"} or result.objective is None:
        return
    optimum = None
    if enumeration_of(problem) is not None and is_enumerated(problem, instance, result):
        optimum = best()
    if optimum is not None:
        sign = 1.0 if result.objective.sense == "min" else -1.0
        assert result.value is not None
        assert sign * (result.value - optimum) >= -EPS * abs(optimum)
        if result.bound is not None:
            assert sign * (optimum - result.bound) >= -EPS * abs(optimum)
        if method is not None and method.proves == "exact":
            assert result.status == "optimal"
            assert abs(result.value - optimum) <= 1e-6 * abs(optimum)


def test_every_shipped_problem_has_samples_and_all_but_one_an_enumeration() -> None:
    shipped = [problem for problem in PROBLEMS if problem.models.startswith("planner.")]
    assert all(map(samples_of, shipped))
    without = {problem.name for problem in shipped if enumeration_of(problem) is None}
    assert without == {"gossip_rates"}


@samples(15, in_ci=3, further=[("model_placement", 25), ("model_placement", 35)])
def test_in_process_methods_match_enumeration_and_verify(problem: pl.Problem, seed: int) -> None:
    instance = random_instance(problem, seed)
    check(problem, instance, [m for m in accepting(problem, instance) if not m.isolated])


@samples(12, in_ci=2)
def test_worker_methods_and_auto_match_enumeration(problem: pl.Problem, seed: int) -> None:
    """Every method that runs in the worker process does too, and so does `auto`."""
    instance = random_instance(problem, seed)
    check(problem, instance, [None, *(m for m in accepting(problem, instance) if m.isolated)])


@problems
@repeated("seeds", [range(10), range(10, 40)], quick=1)
def test_canonical_form_loads_again(problem: pl.Problem, seeds: range) -> None:
    """The canonical JSON of an instance validates to an equal instance with the same digest."""
    for seed in seeds:
        instance = random_instance(problem, seed)
        again = pl.load(instance.data())
        assert again == instance, seed
        assert again.data() == instance.data(), seed
        assert again.sha256() == instance.sha256(), seed
