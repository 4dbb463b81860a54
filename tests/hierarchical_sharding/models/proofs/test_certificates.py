"""Valid certificates are accepted, and invalid ones are rejected with a specific code."""

import math

import numpy as np
import pytest
from random_instances.hierarchical_sharding import draw
from reference_optima.hierarchical_sharding import optimum
from repeats import repeated

import planner as pl
from planner.models.hierarchical_sharding.proofs.all_reduce import all_reduce_bound
from planner.models.hierarchical_sharding.proofs.certificate import (
    EnumerationCertificate,
    FloorCertificate,
    MemoryCertificate,
    MixedCertificate,
    PolicyCertificate,
)
from planner.models.hierarchical_sharding.proofs.check import check_certificate
from planner.solvers.hierarchical_sharding.common.uniform_optimum import certify, find_optimum

LAYERS = {"classes": [{"name": "layer", "count": 10, "parameters": 1e8, "unit_parameters": 0}]}
MIXED = {
    "model": LAYERS,
    "training": {"microbatches": 4},
    "policy": {"mixed": True},
    "limits": {"memory": "5.5 GB"},
}


@pytest.fixture(scope="module")
def mixed(build) -> tuple[pl.Instance, MixedCertificate]:
    """A mixed instance with the certificate of its best plan."""
    instance = build(**MIXED)
    certificate = pl.solve(instance, "mixed").certificate
    assert isinstance(certificate, MixedCertificate)
    return instance, certificate


def codes(instance: pl.Instance, certificate: object) -> set[str]:
    """Return the codes of what is wrong with a certificate."""
    return {violation.code for violation in check_certificate(instance, certificate).violations}


def test_the_optimum_and_front_of_an_enumeration_certificate_are_recomputed(build) -> None:
    instance = build(training={"microbatches": 4})
    honest = certify(find_optimum(instance.view))
    assert codes(instance, honest) == set()
    values = honest.model_dump()
    for name in ("value", "memory"):
        false = EnumerationCertificate(**{**values, name: values[name] * 1.01})
        assert codes(instance, false) == {"certificate-value"}
    for name in ("front_memory", "front_time"):
        longer = np.append(values[name], 1.0)
        changed = values[name] * np.array([1.0] * (len(values[name]) - 1) + [1.1])
        for column, code in ((longer, "certificate-shape"), (changed, "certificate-value")):
            assert codes(instance, EnumerationCertificate(**{**values, name: column})) == {code}


def test_enumeration_of_uniform_plans_proves_nothing_about_mixed_ones(build) -> None:
    honest = certify(find_optimum(build(training={"microbatches": 4}).view))
    assert codes(build(**MIXED), honest) == {"certificate-kind"}


@pytest.mark.exhaustive
def test_a_wrong_lagrangian_bound_or_invalid_multipliers_are_rejected(mixed) -> None:
    instance, honest = mixed
    assert codes(instance, honest) == set()
    more = honest.model_copy(update={"value": honest.value * 1.01})
    assert codes(instance, more) == {"certificate-value"}
    for change in ({"memory": -1e-12}, {"forward": 0.5}, {"backward": 1.5}):
        assert codes(instance, repriced(honest, change)) == {"certificate-multiplier"}


def test_a_certificate_needs_multipliers_for_every_schedule_and_buffer_size(mixed) -> None:
    instance, honest = mixed
    fewer = honest.model_copy(update={"schedules": (honest.schedules[0][1:],)})
    none = honest.model_copy(update={"schedules": ()})
    other = repriced(honest, {"gather_unit": 7.0})
    for certificate in (fewer, none, other):
        assert codes(instance, certificate) == {"certificate-shape"}


def repriced(certificate: MixedCertificate, change: dict[str, float]) -> MixedCertificate:
    """Return a certificate with the first prices changed."""
    first, *rest = certificate.schedules[0]
    row = (first.model_copy(update=change), *rest)
    return certificate.model_copy(update={"schedules": (row, *certificate.schedules[1:])})


@pytest.mark.exhaustive
def test_random_multipliers_give_a_valid_bound_on_mixed_plans() -> None:
    tried, rng = 0, np.random.default_rng(5)
    for seed in range(2000, 2060):
        instance = pl.load(draw(np.random.default_rng(seed)))
        expected = optimum(instance) if instance.view.mixed else None
        if expected is None:
            continue
        honest = pl.solve(instance, "uniform").certificate if same_fanout(instance) else None
        if not isinstance(honest, MixedCertificate):
            continue
        assert honest.value <= expected * (1 + 1e-9)
        hidden = instance.view.overlap and instance.view.minimises_step_time
        price = 0.0 if instance.view.memory is None else float(rng.uniform(0, 1e-9))
        weights = rng.uniform(0, 1, 2).tolist() if hidden else [1.0, 1.0]
        change = {"memory": price, "forward": weights[0], "backward": weights[1]}
        rows = tuple(
            tuple(each.model_copy(update=change) for each in row) for row in honest.schedules
        )
        checked = check_certificate(instance, honest.model_copy(update={"schedules": rows}))
        assert {v.code for v in checked.violations} <= {"certificate-value"}
        assert checked.bounds[instance.view.objective_name] <= expected * (1 + 1e-9)
        tried += 1
    assert tried >= 5


def same_fanout(instance: pl.Instance) -> bool:
    """Return whether one sharding can serve all classes."""
    return len({layer.fanout for layer in instance.view.layers}) == 1


@pytest.mark.exhaustive
@repeated("count", [60, 200], quick=1)
def test_the_floor_certificate_never_exceeds_the_optimum(count) -> None:
    tried = reached = 0
    for seed in range(count):
        data = draw(np.random.default_rng(seed))
        if data["topology"]["kind"] != "hierarchy":
            continue
        for level in data["topology"]["levels"]:
            level |= {"in_network_reduction": False, "efficiency": 0.8}
        for layer in data["model"].get("classes", []):
            layer.pop("expert_parallel", None)
        data["training"]["collectives"] = "sequential"
        data["model"]["gradient_bytes"] = data["model"]["parameter_bytes"]
        data |= {"policy": {}, "limits": {"memory": "unlimited"}}
        instance = pl.load(data)
        value, best = all_reduce_bound(instance.view), find_optimum(instance.view).time
        assert value is not None
        assert value <= best * (1 + 1e-12)
        tried, reached = tried + 1, reached + (value >= best * (1 - 1e-9))
    assert tried > 0.65 * count
    assert reached > 0.15 * count


@pytest.mark.parametrize(
    "fields",
    [
        {"training": {"collectives": "pipelined"}},
        {"model": {"parameters": 1e9, "unit_parameters": 0, "gradient_bytes": 4}},
    ],
)
def test_the_floor_certificate_is_rejected_for_pipelined_collectives_or_unequal_widths(
    build, fields
) -> None:
    assert codes(build(**fields), FloorCertificate(value=0.1)) == {"certificate-kind"}


def test_an_overstated_floor_certificate_is_rejected(build) -> None:
    assert codes(build(), FloorCertificate(value=0.12)) == set()
    assert codes(build(), FloorCertificate(value=0.13)) == {"certificate-value"}


def test_a_memory_certificate_needs_the_true_minimum_above_the_limit(build) -> None:
    small = build(limits={"memory": "3 GB"})
    checked = check_certificate(small, MemoryCertificate(smallest=4e9))
    assert checked.infeasible
    assert checked.reasons[0].where == "model.optimizer_bytes"
    assert codes(small, MemoryCertificate(smallest=5e9)) == {"certificate-value"}
    assert codes(build(), MemoryCertificate(smallest=4e9)) == {"certificate-kind"}


def test_a_certificate_that_the_policy_excludes_every_plan_is_recomputed(build) -> None:
    instance = build(
        model={"parameters": 1e9, "unit_parameters": 1e9},
        policy={"frameworks": ["fsdp2"]},
        limits={"memory": "7.5 GB"},
    )
    result = pl.solve(instance)
    assert result.status == "infeasible"
    assert isinstance(result.certificate, PolicyCertificate)
    assert pl.verify(result).ok
    smallest = result.certificate.smallest
    assert codes(instance, PolicyCertificate(smallest=smallest * 2)) == {"certificate-value"}
    assert codes(instance, PolicyCertificate(smallest=None)) == {"certificate-value"}
    free = build(limits={"memory": "16 GB"})
    assert codes(free, PolicyCertificate(smallest=smallest)) == {"certificate-kind"}


def test_bounds_are_rounded_down(build) -> None:
    instance = build(training={"microbatches": 3})
    found = find_optimum(instance.view)
    checked = check_certificate(instance, certify(found))
    assert checked.bounds["communication_time"] <= found.time
    assert math.isclose(checked.bounds["communication_time"], found.time, rel_tol=1e-12)
