"""Plans and proofs against the list of all plans, and against the linear programme."""

from pathlib import Path

import numpy as np
import pytest
from random_instances.gradient_compression import draw
from reference_optima.gradient_compression import optimum
from repeats import repeated
from scipy.optimize import linprog

import planner as pl
from planner.models.gradient_compression import certificate, check_certificate, evaluate
from planner.models.gradient_compression.certificate import BudgetCertificate, PricesCertificate
from planner.models.gradient_compression.evaluate import ChoicesPlan
from planner.solvers.contract import Run
from planner.solvers.gradient_compression.prices import relax

FOLDER = Path(__file__).parents[2] / "instances" / "gradient_compression"
THREE = FOLDER / "three_layers.yaml"


def feasible(count):
    for seed in range(count):
        data = draw(rng := np.random.default_rng(seed))
        if seed % 4 == 0:
            data["choices"] = [row | {"ready": "7 ms"} for row in data["choices"]]
        if best := optimum(instance := pl.load(data)):
            yield instance, best, rng


@repeated("count", [30, 1200], quick=1)
def test_the_optimum_is_found_and_no_multipliers_prove_more(count):
    for instance, best, rng in feasible(count):
        result = pl.solve(instance)
        assert (result.status, result.value) == ("optimal", pytest.approx(best, rel=1e-12))
        weights = np.sort(rng.uniform(-0.3, 1.5, len(instance.view.layers))).clip(0, 1)
        any_proof = PricesCertificate(price=rng.random() * best / 5, weights=weights)
        for proof in (result.certificate, any_proof):
            assert check_certificate(instance, proof).bounds[instance.objective] <= best
            for claim in (best, best * (1 + 1e-8), best * 2):
                checked = check_certificate(instance, proof.model_copy(update={"optimum": claim}))
                assert bool(checked.violations) == (claim > best)


@pytest.mark.exhaustive
def test_bisection_reaches_the_linear_relaxation():
    for instance, _, _ in feasible(60):
        view = instance.view
        offered = np.isfinite(view.cost)
        layer, each = np.nonzero(offered)[0], np.arange(len(offered))[:, None]
        ends = np.c_[(layer >= each) * view.cost[offered], -np.ones(len(each))]
        relaxed = linprog(
            np.r_[0 * layer, 1],
            np.vstack([ends, np.r_[view.error[offered], 0]]),
            np.r_[-view.release, instance.budget],
            np.c_[layer == each, 0 * each],
            np.ones(len(each)),
        )
        _, proof = relax(instance, Run())
        bound = check_certificate(instance, proof).bounds[instance.objective]
        assert bound == pytest.approx(relaxed.fun)


@pytest.mark.parametrize(
    ("cells", "size"), [(1, 2944), (10, 2816), (11, 2560), (22, 2176), (10_000, 2816)]
)
def test_rounding_up_loses_the_plan_on_the_edge(cells, size):
    assert pl.solve(THREE, "l_greco", options={"cells": cells}).value == size


@pytest.mark.parametrize(("method", "time"), [("l_greco", 18), ("uniform", 14)])
def test_the_smallest_plan_is_not_the_fastest(method, time):
    assert pl.solve(FOLDER / "late_layer.yaml", method).value == time


def test_equal_layers_are_proved():
    rows = [
        {"layer": layer, "choice": rank, "size": f"{rank} B", "error": rank**-0.5}
        for layer in range(100)
        for rank in range(1, 17)
    ]
    data = draw(np.random.default_rng(0)) | {"choices": rows, "budget": 48, "objective": "size"}
    # Rank 4 everywhere has an error of 50, and each rank 5 saves 0.0528.
    result = pl.solve(data)
    assert (result.status, result.value) == ("optimal", 438)


def test_lists_that_are_too_long_prove_nothing(monkeypatch):
    monkeypatch.setattr(certificate, "MAX_PARTIAL_PLANS", 3)
    result = pl.solve(FOLDER / "transformer.yaml")
    assert (result.status, result.bound_source) == ("feasible", "certificate")


@pytest.mark.parametrize(
    ("ranks", "code"),
    [("111", "error-over-budget"), ("443", "choice-not-offered"), ("4444", "plan-shape")],
)
def test_broken_plans_are_named(ranks, code):
    plan = ChoicesPlan(layer=["first", "second", "third"], choice=[f"rank{r}" for r in ranks])
    assert [each.code for each in evaluate(pl.load(THREE), plan).violations] == [code]


@pytest.mark.parametrize(
    ("proof", "code"),
    [
        (BudgetCertificate(), "certificate-value"),
        (PricesCertificate(price=-1), "certificate-price"),
        (PricesCertificate(price=1, weights=[1, 1, 2]), "certificate-price"),
        (PricesCertificate(price=1, weights=[1, 0, 1]), "certificate-price"),
        (PricesCertificate(price=1, weights=[1]), "certificate-shape"),
    ],
)
def test_broken_proofs_are_named(proof, code):
    assert [each.code for each in check_certificate(pl.load(THREE), proof).violations] == [code]
