"""Methods for large and for symmetric networks: unfolding, design and classes of edges."""

import math
from dataclasses import replace
from typing import Any

import numpy as np
import pytest
from random_instances.gossip_rates import draw
from repeats import ALL, repeated

import planner as pl
from planner.models.gossip_rates import Instance, check_certificate, evaluate
from planner.models.gossip_rates.laplacian.eigenvalues import fiedler
from planner.models.gossip_rates.laplacian.factorisation.factors import factorise
from planner.models.gossip_rates.laplacian.factorisation.selected_inverse import selected_inverse
from planner.models.gossip_rates.laplacian.matrices import (
    components,
    coupling,
    edge_gram,
    laplacian,
    pseudo_inverse,
)
from planner.models.gossip_rates.laplacian.resistances.per_edge import resistances
from planner.models.gossip_rates.proofs.certificate import EmbeddingCertificate
from planner.solvers.contract import Budget, Run
from planner.solvers.gossip_rates.baselines import d_optimal
from planner.solvers.gossip_rates.search.large import embedding, unfolding
from planner.solvers.gossip_rates.search.symmetric import orbits

MIXING, MESSAGES = "fastest_mixing", "fewest_messages"


def family(name: str, size: list[int], objective: str = MESSAGES, seed: int = 0) -> Instance:
    """Return an instance of a family."""
    topology = {"kind": "family", "family": name, "size": size, "seed": seed}
    head = {"problem": "gossip_rates", "schema_version": 1, "name": name, "objective": objective}
    return Instance.model_validate({**head, "topology": topology})


def judged(instance: Instance, answer: Any) -> tuple[float, float]:
    """Return value and bound of an answer, recomputed; neither may have a violation."""
    evaluation = evaluate(instance, answer.plan)
    checked = check_certificate(instance, answer.certificate)
    assert not evaluation.violations
    assert not checked.violations
    value = evaluation.objectives[0].value
    assert value is not None
    return value, checked.bounds[instance.objective]


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("name", "size", "value"),
    [("barbell", [3], 2 / 19), ("barbell", [8], 2 / 64), ("grid", [12, 12], 6 / (144 * 143))],
)
def test_unfolding_closes_in_on_known_optima(name: str, size: list[int], value: float) -> None:
    """The plan and the dual bound bracket the derived optimum within the requested gap."""
    instance = family(name, size, MIXING)
    found, bound = judged(instance, unfolding.solve(instance, Run(Budget(gap=2e-3))))
    assert found <= value * (1 + 1e-9)
    assert bound >= value * (1 - 1e-9)
    assert bound <= found * (1 + 2e-3)


@pytest.mark.exhaustive
def test_unfolding_finds_the_dimensions_it_needs() -> None:
    """A random regular network needs more dimensions than the first eight."""
    instance = family("random_regular", [150, 6], MIXING)
    answer = unfolding.solve(instance, Run(Budget(gap=1e-2)))
    found, bound = judged(instance, answer)
    assert bound <= found * (1 + 1e-2)
    assert isinstance(answer.certificate, EmbeddingCertificate)
    assert answer.certificate.points.shape[1] > embedding.INITIAL_RANK


def test_design_equalises_resistances() -> None:
    """No rates of total cost 1 have a smaller largest R_e / c_e than n - 1 (Foster)."""
    view = family("lollipop", [5, 4]).view
    view = replace(view, cost=np.random.default_rng(0).uniform(0.5, 2, view.edges))
    rate = d_optimal.design(view)
    assert float(view.cost @ rate) == pytest.approx(1)
    excess = resistances(view.nodes, view.ends, rate) / view.cost
    assert float(excess.max()) == pytest.approx(view.nodes - 1, rel=1e-5)


@repeated(
    ("name", "size", "value"),
    [
        ("barbell", [3], 8.221006),
        ("barbell", [8], 32.923916),
        ("wheel", [16], 19.787474),
        ("path", [36], 35 / (2 * math.sin(math.pi / 72))),
    ],
    quick=1,
    in_ci=ALL,
)
def test_classes_of_edges_reach_the_optimum(name: str, size: list[int], value: float) -> None:
    """One rate per class is optimal, and a certificate of all edges says so (derived)."""
    instance = family(name, size)
    found, bound = judged(instance, orbits.solve(instance, Run()))
    assert found == pytest.approx(value, rel=1e-6)
    assert found <= bound * (1 + 1e-6)


def test_classes_are_those_of_the_symmetries() -> None:
    """A barbell has three classes; equal degrees alone make no class."""
    assert int(orbits.edge_classes(family("barbell", [9]).view).max()) + 1 == 3
    assert int(orbits.edge_classes(family("hypercube", [4]).view).max()) + 1 == 1
    irregular = family("random_regular", [20, 3]).view
    assert int(orbits.edge_classes(irregular).max()) + 1 > 5


def test_edges_of_different_cost_are_in_different_classes() -> None:
    view = family("cycle", [8]).view
    view = replace(view, cost=np.where(np.arange(8) == 0, 2.0, 1.0))
    assert int(orbits.edge_classes(view).max()) + 1 == 5


def test_entries_of_the_inverse_are_those_of_the_dense_one() -> None:
    """Selected inversion gives the resistances of the dense inverse, edges without rate too."""
    view = family("grid", [26, 26]).view
    rng = np.random.default_rng(1)
    rate = np.where(rng.random(view.edges) < 0.1, 0.0, rng.uniform(1e-3, 1, view.edges))
    assert components(view.nodes, view.ends[rate > 0]).max() == 0
    inverse = pseudo_inverse(view.nodes, view.ends, rate)
    i, j = view.ends.T
    dense = inverse[i, i] + inverse[j, j] - 2 * inverse[i, j]
    assert resistances(view.nodes, view.ends, rate) == pytest.approx(dense, rel=1e-9)


def test_a_pair_outside_the_pattern_is_refused() -> None:
    """Selected inversion knows entries of the pattern alone, and says so."""
    view = family("path", [6]).view
    factors = factorise(laplacian(6, view.ends, np.ones(5)).tocsc()[:-1, :-1])
    assert factors is not None
    with pytest.raises(KeyError):
        selected_inverse(factors, np.array([0]), np.array([4]))


def test_coupling_matches_the_dense_sum_of_squares_and_is_never_below_it() -> None:
    view = family("lollipop", [5, 4]).view
    rng = np.random.default_rng(2)
    rate, weights = rng.uniform(0.1, 1, view.edges), rng.random(view.edges)
    inverse = pseudo_inverse(view.nodes, view.ends, rate)
    table = edge_gram(inverse, view.ends)
    total, own = coupling(inverse, view.ends, weights)
    exact = weights @ (table * table)
    assert total == pytest.approx(exact, rel=1e-11)
    assert (total >= exact * (1 - 1e-15)).all()
    assert own == pytest.approx(table.diagonal(), rel=1e-11)


@pytest.mark.parametrize(("name", "size"), [("grid", [30, 30]), ("hypercube", [10])])
def test_large_second_eigenvalues(name: str, size: list[int]) -> None:
    """Lanczos finds lambda_2 of networks with few and with many edges per node."""
    view = family(name, size).view
    wanted = 2.0 if name == "hypercube" else 2 - 2 * math.cos(math.pi / 30)
    assert fiedler(view.nodes, view.ends, np.ones(view.edges))[0] == pytest.approx(wanted, rel=1e-9)


def test_orbits_gives_a_verified_plan_if_the_central_path_hits_the_boundary() -> None:
    found = pl.solve(draw(np.random.default_rng(3284694397)), "orbits")
    assert found.verified
    assert found.bound <= found.value
