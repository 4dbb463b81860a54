"""Rules on the replicas of experts, against brute force, and in every interface."""

import functools
import itertools
import json
import logging
import re

import numpy as np
import pytest
from repeats import repeated
from ruled_instances import broken, edited_verification, rule

import planner as pl
from planner.solvers.expert_placement.formulation import builder
from planner.solvers.expert_placement.search.load.within_rules.added_rows import (
    _disjoint_groups,
    _Row,
)

GPUS, NODES, EXPERTS, SLOTS = 4, 2, 4, 2
CURRENT = [[0, 1, 2, 3, 0, 1, 2, 3]]
VARIANTS = {
    "plain": {},
    "repeats on a GPU": {"limits": {"distinct_gpus": False}},
    "failed GPU": {"topology": {"failed_gpus": [1]}},
    "pin": {"pin": {"expert_3": ["gpu_0", "gpu_3"]}},
    "groups": {"model": {"groups": 2}, "limits": {"groups_on_nodes": True}},
    "priced moves": {"migration": {"placement": CURRENT, "price": 3}},
    "limited moves": {"migration": {"placement": CURRENT}, "limits": {"moves": 3}},
    "moves per GPU": {"migration": {"placement": CURRENT}, "limits": {"moves_per_gpu": 1}},
    "speeds": {"topology": {"speeds": [1, 1, 2, 0.5]}},
}
APART = rule("copies", "apart", where={"load_rank": "0-1"}, for_each=["layer", "gpu"], at_most=1)
SURVIVES = rule(
    "copies", "survives", where={"node": {"not": 1}}, for_each=["layer", "expert"], at_least=1
)
DRAIN = rule("copies", "drain", where={"gpu": "0-1", "expert": "0-3"}, at_most=0)


def loads_of(seed):
    return (np.random.default_rng(seed).permutation(40)[:EXPERTS] * 3 + 1).tolist()


def small(*constraints, seed=0, variant="plain"):
    """One layer of four experts, on two nodes of two GPUs with two slots."""
    base = {
        "model": {"layers": 1, "experts": EXPERTS},
        "topology": {"gpus": GPUS, "nodes": NODES},
        "limits": {"slots_per_gpu": SLOTS},
        "workload": {"loads": [loads_of(seed)]},
    }
    changed = {key: base.get(key, {}) | value for key, value in VARIANTS[variant].items()}
    head = {"problem": "expert_placement", "schema_version": 2, "name": "small"}
    return head | base | changed | {"objective": "load", "constraints": list(constraints)}


def server(*constraints, **fields):
    """Two layers of 32 experts on 12 GPUs, with steps that are held out."""
    return {
        "problem": "expert_placement",
        "schema_version": 2,
        "name": "server",
        "model": {"layers": 2, "experts": 32, "experts_per_token": 4},
        "topology": {"gpus": 12, "nodes": 3},
        "limits": {"redundant_experts": 28},
        "workload": {"synthetic": {"skew": 0.8, "drift": 0.2}},
        "constraints": list(constraints),
        **fields,
    }


def random_rules(seed):
    rng = np.random.default_rng(seed)

    def one_of(*options):
        return options[rng.integers(len(options))]

    def limit(low, high):
        return {one_of("at_most", "at_least", "equals"): int(rng.integers(low, high))}

    rules = []
    for number in range(rng.integers(1, 4)):
        experts = sorted(rng.choice(EXPERTS, size=2, replace=False).tolist())
        first, second = ({"where": {"expert": each}} for each in experts)
        written = one_of(
            {"where": {"expert": experts[0]}, **limit(1, 4)},
            {"where": {"expert": experts}, "for_each": "gpu", "at_most": 1},
            {"where": {"expert": experts}, "for_each": ["node", "expert"], **limit(1, 2)},
            {"where": {"load_rank": one_of(0, 1), "node": one_of(0, 1)}, **limit(0, 2)},
            {"where": {"gpu": one_of(0, 1, 2), "expert": experts}, **limit(0, 2)},
            {"terms": [first, second | {"times": one_of(-1, -1.5)}], **limit(-1, 2)},
        )
        rules.append(rule("copies", f"rule {number}", **written))
    return rules


def meets(layer, working, loads, written):
    """Check a rule on the experts of each working GPU, replica by replica."""
    ranking = sorted(range(EXPERTS), key=lambda expert: -loads[expert])

    def labels(gpu, expert):
        node = gpu // (GPUS // NODES)
        return {"gpu": gpu, "node": node, "expert": expert, "load_rank": ranking.index(expert)}

    def is_selected(cell, where):
        return all(cell[column] in np.atleast_1d(wanted) for column, wanted in where.items())

    columns = np.atleast_1d(written.get("for_each", [])).tolist()
    sums = {}
    for term in written.get("terms", [{"where": written.get("where")}]):
        for (gpu, held), expert in itertools.product(zip(working, layer, strict=True), ranking):
            cell = labels(gpu, expert)
            if is_selected(cell, term["where"]):
                row = tuple(cell[column] for column in columns)
                sums[row] = sums.get(row, 0) + term.get("times", 1) * list(held).count(expert)

    low = written.get("at_least", written.get("equals", -np.inf))
    high = written.get("at_most", written.get("equals", np.inf))
    return all(low <= value <= high for value in sums.values() or [0])


def working_gpus(variant):
    return [0, 2, 3] if variant == "failed GPU" else range(GPUS)


@functools.cache
def all_layers(variant):
    repeats = variant == "repeats on a GPU"
    choose = itertools.combinations_with_replacement if repeats else itertools.combinations
    of_gpu = list(choose(range(EXPERTS), SLOTS))
    layers = itertools.product(of_gpu, repeat=len(working_gpus(variant)))
    return np.array([each for each in layers if len(set(sum(each, ()))) == EXPERTS])


def values_within(seed, variant, rules):
    """Return the objective of every feasible layer that meets the rules."""
    layers = all_layers(variant)
    values, is_feasible = pl.evaluator(small(seed=seed, variant=variant))(
        layers.reshape(len(layers), 1, -1)
    )
    given = working_gpus(variant), loads_of(seed)
    return [
        value
        for layer, value in zip(layers[is_feasible].tolist(), values[is_feasible], strict=True)
        if all(meets(layer, *given, each) for each in rules)
    ]


def counts(experts, gpus):
    """Return [layer, GPU, expert]: the replicas of a map."""
    placed = np.reshape(experts, (len(experts), gpus, -1))
    return (placed[..., None] == np.arange(placed.max() + 1)).sum(axis=2)


@pytest.fixture(scope="module")
def free():
    return pl.solve(server())


@pytest.fixture(scope="module")
def ruled():
    return pl.solve(server(APART, SURVIVES))


@repeated("seed", range(450), quick=2, in_ci=36)
def test_plans_bounds_and_conflicts_agree_with_brute_force(seed):
    variant, rules = list(VARIANTS)[seed % len(VARIANTS)], random_rules(seed)
    result = pl.solve(small(*rules, seed=seed, variant=variant))
    assert pl.verify(result)

    allowed = values_within(seed, variant, rules)
    if not allowed:
        assert result.is_infeasible
        named = [each for each in rules if f"`{each['name']}`" in result.why[0].message]
        assert not values_within(seed, variant, named or rules)
        return

    layer = result.plan.experts.reshape(-1, SLOTS).tolist()
    assert all(meets(layer, working_gpus(variant), loads_of(seed), each) for each in rules)
    assert result.bound <= min(allowed) * (1 + 1e-9)
    assert result.value == pytest.approx(min(allowed))


@pytest.mark.exhaustive
def test_rules_that_need_too_many_moves_are_named():
    rules = [*random_rules(330), rule("copies", "idle", where={"gpu": 0}, at_most=SLOTS)]
    result = pl.solve(small(*rules, seed=330, variant="limited moves"))
    assert result.is_infeasible

    named = [each for each in rules if f"`{each['name']}`" in result.why[0].message]
    assert not values_within(330, "limited moves", named)
    for others in itertools.combinations(named, len(named) - 1):
        assert values_within(330, "limited moves", others)
    assert "and `limits.moves` conflict, and the conflict needs each" in result.why[0].message
    assert values_within(330, "plain", named)


@repeated("seed", range(100), quick=2, in_ci=18)
def test_both_evaluators_report_exactly_the_broken_rules(seed):
    variant, rules = ("plain", "failed GPU")[seed % 2], random_rules(seed)
    instance = pl.load(small(*rules, seed=seed, variant=variant))
    evaluator = pl.evaluator(instance)

    for layer in np.random.default_rng(seed).choice(all_layers(variant), size=8):
        given = layer.tolist(), working_gpus(variant), loads_of(seed)
        expected = [f"constraints[{x['name']}]" for x in rules if not meets(*given, x)]
        experts = layer.reshape(1, -1)
        assert set(broken(pl.evaluate(instance, evaluator.plan(experts)))) == set(expected)
        assert evaluator(experts).feasible == (not expected)


@repeated("seed", range(60), quick=1, in_ci=6)
def test_the_formulation_has_the_rows(seed):
    rules = random_rules(seed)
    formulation = pl.formulate(small(*rules, seed=seed))
    assert {each["name"] for each in rules} <= formulation.constraints.keys()

    result, allowed = formulation.solve(), values_within(seed, "plain", rules)
    assert result.value == (pytest.approx(min(allowed)) if allowed else None)


@pytest.mark.exhaustive
def test_a_rule_that_is_met_changes_nothing(free):
    met = rule("copies", for_each=["layer", "expert"], at_least=1)
    result = pl.solve(server(met, rule("copies", "off", at_most=None)))
    assert (result.plan, result.status, result.bound) == (free.plan, free.status, free.bound)
    assert result.performance.baseline == free.performance.baseline


@repeated("split", ["even", "nearest", "uneven"], quick=0, in_ci=1)
def test_the_plan_and_its_trial_meet_the_rules_and_stay_balanced(split):
    result = pl.solve(server(APART, SURVIVES, DRAIN, split=split))
    assert pl.verify(result)
    for plan in filter(None, (result.plan, result.plan.trial)):
        copies = counts(plan.experts, gpus=12)
        assert not copies[:, :2, :4].any()
        assert np.delete(copies, slice(4, 8), axis=1).sum(axis=1).min() >= 1

    # The repair alone, without the descent, ends about a third above the plan without rules.
    assert result.value < 1.1 * result.baselines["without constraints"].objective.value


@pytest.mark.exhaustive
def test_verify_refutes_a_plan_that_breaks_a_rule(free, ruled, tmp_path):
    verification = edited_verification(ruled, tmp_path / "edited.json", plan=free.plan)
    assert "constraint-violated" in [violation.code for violation in verification.violations]


def test_too_few_slots_are_proved_by_the_rule_that_needs_them(tmp_path):
    """Outside node 1, eight GPUs with three slots cannot hold 32 experts."""
    result = pl.solve(server(APART, SURVIVES, limits={"redundant_experts": 4}))
    assert result.is_infeasible
    assert result.why[0].constraint == "constraints[survives]"
    assert "by at least 8 in total" in result.why[0].message
    assert pl.verify(result)

    without_multipliers = {"multipliers": np.zeros_like(result.certificate.multipliers)}
    certificate = result.certificate.model_copy(update=without_multipliers)
    assert not edited_verification(result, tmp_path / "edited.json", certificate=certificate)


def test_an_integer_program_refutes_three_experts_apart_on_two_nodes():
    pairs = itertools.combinations(range(3), 2)
    apart = [
        rule("copies", f"{a} and {b}", where={"expert": [a, b]}, for_each="node", at_most=1)
        for a, b in pairs
    ]
    result = pl.solve(small(*apart, variant="repeats on a GPU"))
    assert result.is_infeasible
    assert all(f"`{each['name']}`" in result.why[0].message for each in apart)


@pytest.mark.exhaustive
def test_no_gain_is_claimed_over_a_baseline_that_breaks_a_rule(ruled):
    text = " ".join(str(ruled).split())
    assert ruled.performance.baseline is None
    assert "rules out" in text
    assert "without constraints" in text


@pytest.mark.exhaustive
def test_a_previous_plan_that_breaks_a_rule_is_not_kept(free):
    result = pl.solve(server(APART, SURVIVES), previous=free)
    assert not result.violations
    assert result.plan != free.plan


@pytest.mark.exhaustive
def test_the_export_has_the_map_and_warns_of_rebalancing(tmp_path, caplog):
    instance = server(DRAIN, model="qwen3-30b-a3b", limits={"redundant_experts": 4})
    result = pl.solve(instance | {"objective": "load"}, time_limit=5)
    with caplog.at_level(logging.WARNING):
        pl.export(result, "sglang", tmp_path / "map.json")

    exported = json.loads((tmp_path / "map.json").read_text())["physical_to_logical_map"]
    assert not counts(exported, gpus=12)[:, :2, :4].any()
    assert "ignores `constraints`" in caplog.text


@pytest.mark.parametrize(
    ("written", "words"),
    [
        (rule("copies", where={"gpu": 0}, at_most=4), "Add `layer` to `for_each`"),
        (rule("copys", at_most=0), "copies"),
        (rule("copies", where={"nodes": 0}, at_most=0), "node"),
        (rule("copies", where={"gpu": "1-12"}, at_most=0), "there is no gpu `12`"),
        (rule("copies", where={"node": "!1"}, at_most=0), "To exclude labels"),
    ],
)
def test_a_wrong_rule_is_refused_with_the_nearest_one(written, words):
    with pytest.raises(pl.InputError, match=words):
        pl.load(server(written))


@pytest.fixture
def without_loads(monkeypatch):
    """Give `server` the model of DeepSeek-V3's size, which has no loads."""
    monkeypatch.setattr(builder, "_refuses_load", lambda view, **_: "it is too large")


def test_added_rows_on_copies_may_change_the_replica_counts(free, without_loads):
    replicas = counts(free.plan.experts, gpus=12).sum(axis=1)
    lone, other = np.flatnonzero(replicas[0] == 1)[:2].tolist()
    formulation = pl.formulate(server(), around=free)
    assert "no loads" in formulation.scope
    copies = formulation.variables["copies"]

    formulation.add(sum(copies[0, lone, gpu] for gpu in range(12)) >= 3)
    # These rows overlap, and the bound is a row too.
    formulation.add([copies[0, lone, gpu] + copies[0, lone, gpu + 1] <= 1 for gpu in range(11)])
    formulation.add(2 * copies[0, other, 4] + copies[0, other, 5] == 3)
    copies[0, lone, 7].lowBound = 1
    placed = counts(formulation.solve().plan.experts, gpus=12)

    gpus = np.flatnonzero(placed[0, :, lone])
    assert len(gpus) >= 3
    assert 7 in gpus
    assert np.diff(gpus).min() >= 2
    assert placed[0, 4:6, other].all()
    assert (placed[1] == counts(free.plan.experts, gpus=12)[1]).all()


def test_added_rows_over_several_layers_still_hold(free, without_loads):
    formulation = pl.formulate(server(), around=free)
    copies = formulation.variables["copies"]
    held = counts(free.plan.experts, gpus=12)[:, 0]
    cells = [(layer, expert) for layer, expert in np.argwhere(held).tolist()]

    formulation.add(sum(copies[layer, expert, 0] for layer, expert in cells) == 7)
    placed = counts(formulation.solve().plan.experts, gpus=12)
    assert (placed[:, 0] * held).sum() == 7


def test_added_rows_that_share_an_entry_are_in_different_rules():
    """The descent keeps one row per entry and rule."""
    rows = [_Row({0: 1, 1: 1}, 0, 1), _Row({1: 1, 2: 1}, 0, 1), _Row({2: 1, 3: 1}, 0, 1)]
    other_limit = _Row({4: 1}, 1, 1)
    assert _disjoint_groups(iter([*rows, other_limit])) == [rows[::2], rows[1:2], [other_limit]]


@pytest.mark.exhaustive
def test_a_trial_is_fitted_although_the_plan_meets_the_rule(free):
    only_in_trial = counts(free.plan.trial.experts, gpus=12) > counts(free.plan.experts, gpus=12)
    layer, gpu, expert = np.argwhere(only_in_trial)[0].tolist()
    ban = rule("copies", where={"layer": layer, "gpu": gpu, "expert": expert}, at_most=0)

    plan = pl.solve(server(ban)).plan
    assert (plan.experts == free.plan.experts).all()
    assert not counts(plan.trial.experts, gpus=12)[layer, gpu, expert]


def test_a_method_that_ignores_the_rules_is_still_scored_on_held_out_steps():
    free, ruled = (pl.compare(server(*rules), ["quick"]) for rules in ((), (SURVIVES,)))
    assert re.search(r"quick +(1\.\d+)", str(free))[1] in str(ruled)
