"""The expert model without loads, against all placements.

A named back end keeps the replica counts; the search for `constraints` may change them.
"""

import itertools

import numpy as np
import pytest
from repeats import repeated

import planner as pl
from planner.models.expert_placement.plan import Placement
from planner.solvers.contract import Run
from planner.solvers.expert_placement.formulation import builder
from planner.solvers.expert_placement.formulation.swap_repair import balance_by_swaps

SLOTS = [0, 1, 0, 2, 3, 4, 0, 5]
"""Four GPUs with two slots each."""
AROUND = {"kind": "placement", "experts": [SLOTS]}
evaluate = pl.catalog.get("expert_placement").model.evaluate


@pytest.fixture
def always_large(monkeypatch):
    monkeypatch.setattr(builder, "_refuses_load", lambda view, **_: "it is too large")


def question(seed=0, limits=None, **fields):
    rng = np.random.default_rng(seed)
    loads = rng.poisson(rng.lognormal(4, 0.7, 6) * rng.lognormal(0, 0.3, (3, 1, 6)))
    data = {
        "problem": "expert_placement",
        "objective": "step_load",
        "topology": {"gpus": 4, "nodes": 2},
        "workload": {"loads": loads.tolist()},
        "limits": {"slots_per_gpu": 2, **(limits or {})},
    }
    return pl.load(data | fields)


def counts_of(slots):
    """Return the replicas by GPU and expert."""
    return (np.reshape(slots, (4, 2, 1)) == np.arange(6)).sum(axis=1)


def value_of(instance, slots):
    """Return the objective of a placement, or `None` if it violates a limit."""
    evaluation = evaluate(instance, Placement(experts=np.array([slots])))
    return None if evaluation.violations else evaluation.objective.value


FIELDS = {
    "even": {},
    "nearest": {"split": "nearest"},
    "shared_gpus": {"limits": {"distinct_gpus": False}},
    "pin": {"pin": {"expert_1": ["gpu_0", "gpu_1"], "expert_4": "gpu_2"}},
    "moves": {"migration": {"placement": [SLOTS]}, "limits": {"moves": 2}},
    "moves_per_gpu": {"migration": {"placement": [SLOTS]}, "limits": {"moves_per_gpu": 1}},
    "price": {"migration": {"placement": [SLOTS], "price": 20}},
}


@repeated("seed", range(20), quick=2, in_ci=6)
@pytest.mark.parametrize("name", FIELDS)
def test_random_rows_are_met_whenever_some_placement_meets_them(always_large, name, seed):
    backend = "highs" if seed % 2 or name == "shared_gpus" else None
    instance = question(seed, **FIELDS[name])
    factors = np.random.default_rng(seed).choice([-1, 0, 0, 1], (3, 4, 6))
    caps = (factors * counts_of(SLOTS)).sum(axis=(1, 2)) - [1 + seed % 3, seed % 2, 0]

    def meets_rows(slots):
        return ((factors * counts_of(slots)).sum(axis=(1, 2)) <= caps).all()

    model = pl.formulate(instance, around=AROUND)
    copies = model.variables["copies"]
    for row, cap in zip(factors, caps.tolist(), strict=True):
        terms = [int(row[gpu, e]) * copies[0, e, gpu] for gpu, e in np.argwhere(row)]
        model.add(sum(terms) <= cap)
    result = model.solve(backend=backend)

    pairs = list(itertools.combinations_with_replacement(range(6), 2))
    on_gpu = (np.array(pairs)[:, :, None] == np.arange(6)).sum(axis=1)
    chosen = np.indices([len(pairs)] * 4).reshape(4, -1).T
    counts = on_gpu[chosen]  # [placement, GPU, expert]
    is_allowed = (np.einsum("rge,pge->pr", factors, counts) <= caps).all(axis=1)
    is_allowed &= counts.sum(axis=1).all(axis=1)
    if backend:
        is_allowed &= (counts.sum(axis=1) == counts_of(SLOTS).sum(axis=0)).all(axis=1)

    placements = np.array(pairs)[chosen[is_allowed]].reshape(-1, 1, 8)
    exists = len(placements) and pl.evaluator(instance)(placements).feasible.any()
    assert (result.has_plan, result.is_infeasible) == (exists, not exists)
    if not exists:
        return

    slots = result.plan.experts[0]
    assert meets_rows(slots)
    assert pl.verify(result).ok
    assert result.solver_bound is None
    for i, j in itertools.combinations(range(8), 2):
        swapped = slots.copy()
        swapped[[i, j]] = slots[[j, i]]
        is_replicated = np.bincount(slots)[slots[[i, j]]] > 1
        may_change_shares = name == "nearest" and is_replicated.any()
        if meets_rows(swapped) and not may_change_shares:
            assert (value_of(instance, swapped) or np.inf) >= result.value * (1 - 1e-6)


def test_groups_stay_on_their_nodes(always_large):
    instance = question(model={"groups": 2}, limits={"groups_on_nodes": True})
    around = {"kind": "placement", "experts": [[0, 1, 0, 2, 3, 4, 3, 5]]}
    model = pl.formulate(instance, around=around)
    copies = model.variables["copies"]
    model.add(copies[0, 1, 0] == 0, "first")
    assert np.sort(model.solve().plan.experts[0, :4].reshape(2, 2)).tolist() == [[0, 2], [0, 1]]

    model.add(copies[0, 4, 3] == 1, "harmless")
    model.add(copies[0, 1, 1] == 0, "second")
    result = model.solve(backend="highs")
    assert result.bound_scope.startswith("the given replica counts and nodes of groups")
    assert model.conflict == (("first", "second"), True, None)


def test_uneven_shares_are_planned_for_the_fitted_placement(always_large):
    model = pl.formulate(question(split="uneven"), around=AROUND)
    model.add(model.variables["copies"][0, 1, 0] == 0)
    result = model.solve()
    assert 1 not in result.plan.experts[0, :2]
    assert result.value < value_of(question(), result.plan.experts[0])


def test_bounds_and_objectives_apply_to_variables_that_are_in_no_constraint(always_large):
    model = pl.formulate(question(), around=AROUND)
    copies = model.variables["copies"]
    copies[0, 1, 0].upBound = 0
    assert 1 not in model.solve().plan.experts[0, :2]

    model.model.setObjective(-copies[0, 0, 2] - copies[0, 5, 2])
    assert sorted(model.solve().plan.experts[0, 4:6]) == [0, 5]


def test_the_keys_number_failed_gpus_too(always_large):
    instance = question(topology={"gpus": 5, "failed_gpus": [1]})
    model = pl.formulate(instance, around=AROUND)
    copies = model.variables["copies"]
    assert set(copies) == set(itertools.product([0], range(6), [0, 2, 3, 4]))
    assert "copies: 24, such as (0, 0, 0)" in repr(model)
    with pytest.raises(KeyError, match=r"up to \(0, 5, 4\)"):
        copies[0, 0, 1]

    model.add(copies[0, 1, 4] == 1)
    assert 1 in model.solve().plan.experts[0, 6:]


def test_other_solvers_are_refused(always_large, tmp_path):
    model = pl.formulate(question(), around=AROUND)
    model.add(model.variables["copies"][0, 1, 0] == 0)
    assert "no loads" in model.scope
    with pytest.raises(pl.CapabilityError, match="use its `solve`"):
        model.plan({"copies(0,1,0)": 0})
    for format in ("mps", "lp"):
        with pytest.raises(pl.CapabilityError, match="no loads"):
            pl.export(question(), format, tmp_path / "model")


def test_a_plan_that_violates_a_limit_is_refused(always_large):
    with pytest.raises(pl.CapabilityError, match="must keep the limits"):
        pl.formulate(question(pin={"expert_1": "gpu_3"}), around=AROUND)


@pytest.mark.exhaustive
def test_the_method_returns_the_default_plan_of_a_large_model():
    overrides = {"model.base": "deepseek-v3", "model.layers": 4, "cluster.nodes": 4}
    overrides |= {"model.bytes_per_weight": 1, "split": "nearest", "objective": "load"}
    instance = pl.load(pl.new("expert_placement"), overrides=overrides)
    assert pl.solve(instance, "formulation").value == pl.solve(instance).value


def test_the_moves_of_the_plan_count_against_the_limit(always_large):
    """The plan has made both moves that are allowed, in a layer that no constraint names."""
    workload = {"loads": [[5, 4, 3, 2, 1, 6]] * 2}
    migration = {"placement": [SLOTS, SLOTS]}
    instance = question(
        limits={"moves": 2}, objective="load", workload=workload, migration=migration
    )
    around = {"kind": "placement", "experts": [SLOTS, [0, 2, 0, 1, 3, 4, 0, 5]]}
    model = pl.formulate(instance, around=around)
    model.add(model.variables["copies"][0, 1, 0] == 0)
    assert model.solve().plan.experts[1].tolist() == SLOTS


@repeated("seed", range(10), quick=1, in_ci=5)
def test_swaps_change_no_share_under_a_replica_rule(seed):
    view = question(seed, split="nearest", limits={"distinct_gpus": False}).view
    original = Placement(experts=np.array([sorted(SLOTS)]))
    placed = np.random.default_rng(seed).permutation(SLOTS).reshape(1, 4, 2)

    def shares(placed):
        return sorted(view.rule.shares(placed)[placed == 0].tolist())

    before = shares(placed)
    assert shares(balance_by_swaps(view, placed, original, {}, [], Run())) == pytest.approx(before)
