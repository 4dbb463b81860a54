"""The Lanczos estimate of the step to the boundary of the semidefinite cone."""

import numpy as np
import pytest

import planner as pl
from planner.solvers.gossip_rates.search.exact.definite_cone import LARGE_NODES, _step_to_boundary


@pytest.mark.parametrize("distinct", [1, 2, 3, 5, 12])
@pytest.mark.parametrize("is_rotated", [False, True])
def test_the_step_is_exact_with_few_distinct_eigenvalues(distinct, is_rotated):
    rng = np.random.default_rng(distinct)
    cholesky = rotation = np.eye(LARGE_NODES)
    if is_rotated:
        rotation, _ = np.linalg.qr(rng.normal(size=rotation.shape))
        cholesky = cholesky + np.tril(rng.normal(0, 0.02, cholesky.shape))
    eigenvalues = np.resize(np.linspace(-4, 7, distinct), LARGE_NODES)
    factor = cholesky @ rotation
    assert _step_to_boundary(cholesky, factor * eigenvalues @ factor.T) == pytest.approx(1 / 4)


def test_a_direction_of_zero_never_reaches_the_boundary():
    assert _step_to_boundary(np.eye(LARGE_NODES), np.zeros((LARGE_NODES, LARGE_NODES))) == np.inf


@pytest.mark.exhaustive
def test_two_cliques_of_150_workers_are_proved_optimal():
    topology = {"kind": "family", "family": "barbell", "size": [150]}
    instance = {"problem": "gossip_rates", "topology": topology, "algorithm": "a2cid2"}
    result = pl.solve(instance, "orbits")
    assert (result.status, result.value) == ("optimal", pytest.approx(718.836, abs=1e-3))
