"""The load ILP with the replica counts of a plan, and the swaps that repair its start."""

import itertools

import numpy as np
import pytest
from repeats import repeated

import planner as pl
from planner.solvers.contract import Run
from planner.solvers.engines.pulp_engine import solve_pulp
from planner.solvers.expert_placement.formulation import builder


@pytest.fixture
def always_large(monkeypatch):
    def refuses(view, *, has_given_counts=False):
        return None if has_given_counts else "it is too large"

    monkeypatch.setattr(builder, "_refuses_load", refuses)


def question(seed, experts=14, slots=4, speeds=(1, 1, 1, 0.7), limits=None, **fields):
    rng = np.random.default_rng(seed)
    loads = rng.poisson(rng.lognormal(4, 0.7, experts) * rng.lognormal(0, 0.3, (3, 1, experts)))
    data = {
        "problem": "expert_placement",
        "objective": "step_load",
        "topology": {"gpus": len(speeds), "speeds": list(speeds)},
        "workload": {"loads": loads.tolist()},
        "limits": {"slots_per_gpu": slots, **(limits or {})},
    }
    return pl.load(data | fields), loads[:, 0]


@repeated("seed", range(10), quick=1, in_ci=3)
def test_the_optimum_is_that_of_all_placements_with_the_counts(always_large, seed):
    instance, loads = question(seed, experts=5, slots=2, speeds=(1, 1, 0.5))
    slots = [0, 1, 0, 2, 3, 4]
    tokens = loads / np.bincount(slots)
    placements = np.reshape(list(itertools.permutations(slots)), (-1, 3, 2))
    placements = placements[(placements[..., 0] != placements[..., 1]).all(axis=1)]
    best = (tokens[:, placements].sum(axis=3) / [1, 1, 0.5]).max(axis=2).sum(axis=0).min()

    model = pl.formulate(instance, around={"kind": "placement", "experts": [slots]})
    assert solve_pulp(model.model, run=Run()).objective * model.scale == pytest.approx(best)
    assert model.solve(time_limit=1e4).value == pytest.approx(best)


CURRENT = [[*range(14), 0, 5]]


@repeated("seed", range(12), quick=1, in_ci=4)
@pytest.mark.parametrize(
    "fields",
    [
        {},
        {"migration": {"placement": CURRENT, "price": 20}},
        {"migration": {"placement": CURRENT}, "limits": {"moves": 7}},
        {"migration": {"placement": CURRENT}, "limits": {"moves_per_gpu": 2}},
    ],
)
def test_no_feasible_swap_improves_the_repaired_start(always_large, seed, fields):
    instance, _ = question(seed, **fields)
    model = pl.formulate(instance, around={"kind": "placement", "experts": CURRENT})
    copies = model.variables["copies"]
    model.add([copies[0, 1, gpu] + copies[0, 2, gpu] <= 1 for gpu in range(4)])
    result = model.solve(backend="ortools")

    def is_apart(slots):
        return not any(1 in gpu and 2 in gpu for gpu in slots.reshape(4, 4))

    assert is_apart(result.plan.experts)
    assert "fitted its start" in result.provenance.notes[-1]
    evaluate = pl.catalog.get("expert_placement").model.evaluate
    for i, j in itertools.combinations(range(16), 2):
        slots = result.plan.experts.copy()
        slots[0, [i, j]] = slots[0, [j, i]]
        swapped = evaluate(instance, type(result.plan)(experts=slots))
        if is_apart(slots) and not swapped.violations:
            assert swapped.objective.value >= result.value * (1 - 1e-6)


def test_another_objective_is_searched_for_without_a_time_limit(always_large):
    model = pl.formulate(question(0)[0], around={"kind": "placement", "experts": CURRENT})
    model.model.setObjective(1 * model.variables["copies"][0, 1, 0])
    assert 1 not in model.solve().plan.experts[0, :4]


def test_infeasibility_holds_only_for_the_given_counts(always_large):
    model = pl.formulate(question(0)[0], around={"kind": "placement", "experts": CURRENT})
    model.add(sum(model.variables["copies"][0, 3, gpu] for gpu in range(4)) >= 2, "spare")
    result = model.solve()
    assert result.is_infeasible
    assert result.bound_scope == "the given replica counts and the added constraints"
    assert "model-restricted" in [warning.code for warning in result.warnings]


def test_an_unchanged_model_keeps_the_plan_and_the_bound_of_its_result(always_large, tmp_path):
    instance, _ = question(0)
    given = pl.solve(instance, "quick")
    given.save(tmp_path / "given.json")
    for around in (given, tmp_path / "given.json"):
        result = pl.formulate(instance, around=around).solve()
        assert (result.value, result.bound, result.bound_verified) == (
            given.value,
            given.bound,
            True,
        )
        assert "replica counts of one plan" in " ".join(result.provenance.notes)
        assert "only confirmed its start" in " ".join(result.provenance.notes)
    assert pl.formulate(question(1)[0], around=given).solve().certificate is None


def test_a_start_that_meets_the_verified_bound_ends_the_search():
    instance, _ = question(
        0, experts=4, slots=2, speeds=(1, 1), workload={"loads": [[[1, 2, 3, 4]]]}
    )
    result = pl.formulate(instance).solve()
    assert (result.status, result.value, result.bound_verified) == ("optimal", 5, True)
    assert "meets the verified bound" in result.provenance.notes[-1]


def test_a_reference_plan_that_omits_an_expert_is_refused(always_large):
    with pytest.raises(pl.CapabilityError, match="every expert"):
        pl.formulate(
            question(0)[0], around={"kind": "placement", "experts": [[*range(13), 0, 1, 2]]}
        )


def test_a_cp_model_that_is_too_large_is_refused_with_the_field():
    with pytest.raises(pl.CapabilityError, match="`pin`"):
        pl.formulate(pl.new("expert_placement"), "cp", overrides={"cluster.nodes": 4})


@pytest.mark.slow
def test_an_added_placement_constraint_is_within_1_percent_of_the_equivalent_pin():
    model = pl.formulate(pl.new("expert_placement"))
    copies = model.variables["copies"]
    model.add([copies[layer, expert, 0] == 0 for layer in range(48) for expert in range(16)])
    result = model.solve(backend="ortools")

    pins = {f"expert_{expert}": [f"gpu_{gpu}" for gpu in range(1, 8)] for expert in range(16)}
    pinned = pl.solve(pl.new("expert_placement"), overrides={"pin": pins})
    assert result.plan.experts[:, :17].min() >= 16
    assert result.value <= 1.01 * pinned.value
