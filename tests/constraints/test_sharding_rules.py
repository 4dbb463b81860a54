"""Rules on a sharding, against brute force, and what every interface does with them."""

import functools
import itertools
import json
import math

import numpy as np
import pytest
from repeats import repeated
from ruled_instances import broken, rule, sharding

import planner as pl
from planner.models.hierarchical_sharding.plan import STATES
from planner.results.document import document, seal

GIB = 2**30
FILES = rule("shards", "files", where={"state": "optimizer"}, at_most=8)
MEMORY = rule("memory", "memory", at_most="40 GiB")


@functools.cache
def all_plans():
    """Return the array, time, memory and shards of every feasible plan without constraints."""
    instance = pl.load(sharding())
    score = pl.evaluator(instance)
    vectors = list(itertools.product((1, 2, 4, 8), (1, 2)))
    options = list(itertools.product((0, 1), range(len(instance.view.schedules))))
    rows = itertools.product(*[vectors] * 4, options)
    arrays = np.array([list(itertools.chain(*row)) for row in rows])

    plans = []
    for array in arrays[score(arrays).feasible]:
        result = pl.evaluate(instance, array)
        shards = {state: math.prod(getattr(result.plan.sharding, state)) for state in STATES}
        plans.append((array, result.value, result.metrics["memory"], shards))
    return plans


@repeated("seed", range(60), quick=0, in_ci=12)
def test_solve_and_evaluator_agree_with_brute_force(seed):
    rng = np.random.default_rng(seed)
    cap = int(rng.integers(15, 70))
    state = str(rng.choice(STATES))
    low, high = sorted(rng.choice([1, 2, 4, 8, 16], size=2).tolist())
    instance = sharding(
        rule("memory", "memory", at_most=f"{cap} GiB"),
        rule("shards", "shards", where={"state": state}, at_least=low, at_most=high),
    )

    plans = all_plans()
    is_met = [memory <= cap * GIB and low <= shards[state] <= high for *_, memory, shards in plans]
    assert pl.evaluator(instance)([array for array, *_ in plans]).feasible.tolist() == is_met

    result = pl.solve(instance)
    costs = [(time, memory) for _, time, memory, _ in itertools.compress(plans, is_met)]
    assert result.status == ("optimal" if costs else "infeasible")
    assert pl.verify(result)
    if costs:
        time, _ = min(costs)
        assert result.value == pytest.approx(time) == result.bound
        least_memory = min(memory for other, memory in costs if other <= time * (1 + 1e-12))
        assert result.metrics["memory"] == pytest.approx(least_memory)
        assert (result.objectives[1].bound or 0) <= least_memory * (1 + 1e-9)
        assert pl.formulate(instance).solve().value == pytest.approx(time)


@pytest.fixture(scope="module")
def free():
    return pl.solve(sharding())


@pytest.fixture(scope="module")
def ruled():
    return pl.solve(sharding(FILES, MEMORY))


def test_a_met_rule_changes_nothing(free):
    result = pl.solve(sharding(rule("memory", at_most="80 GiB")))
    assert (result.plan, result.value, result.bound) == (free.plan, free.value, free.bound)
    assert result.bound_verified
    assert "the constraints cost nothing" in " ".join(str(result).split())


def test_the_answer_meets_its_rules_and_shows_their_cost(free, ruled):
    assert ruled.is_optimal
    assert ruled.metrics["memory"] <= 40 * GIB
    assert math.prod(ruled.plan.sharding.optimizer) <= 8
    assert ruled.baselines["without constraints"].objective.value == free.value < ruled.value
    assert ruled.checked_bound == free.bound
    assert ruled.objectives[1].bound is None  # The certificate's memory is that of another plan.

    text = " ".join(str(ruled).split())
    assert "subject to `files` (at most 8), `memory` (at most 40 GiB)" in text
    assert "without constraints" in text
    assert "the sum of `shards` is 8" in " ".join(str(pl.explain(ruled)).split())


def test_the_evaluator_checks_each_rule(free, ruled):
    for constraint in (MEMORY, rule("shards", terms=[{"where": {"state": "optimizer"}}], equals=8)):
        assert pl.evaluator(sharding(constraint))([free, ruled]).feasible.tolist() == [False, True]


def test_verify_refutes_a_plan_that_was_edited_to_break_a_rule(free, ruled, tmp_path):
    edited = free.model_copy(update={"instance": ruled.instance})
    values, _ = document(edited)
    path = tmp_path / "edited.json"
    path.write_text(json.dumps(values | {"sha256": seal(values)}))
    verification = pl.verify(path)
    assert not verification
    assert "constraint-violated" in [violation.code for violation in verification.violations]


def test_a_conflict_names_only_the_rules_that_it_needs():
    replicated = rule("shards", "replicated", where={"state": "optimizer"}, at_most=4)
    harmless = rule("shards", "harmless", at_least=1)
    result = pl.solve(sharding(harmless, replicated, rule("memory", "tight", at_most="30 GiB")))
    assert result.is_infeasible
    assert "under `replicated` and `tight` conflict" in result.headline


def test_a_named_method_and_a_previous_plan_are_checked(free, ruled):
    instance = sharding(FILES, MEMORY)
    named = pl.solve(instance, "uniform")
    assert named.status == "violates_limits"
    assert "constraints[memory]" in broken(named)
    assert pl.solve(instance, "exhaustive").value == ruled.value
    assert pl.solve(instance, previous=free).value == ruled.value


def test_the_advised_framework_keeps_within_a_rule_on_memory():
    zero2 = pl.solve(sharding(), "zero2")
    assert "peak in DeepSpeed" in str(zero2)  # Another framework needs less.

    least = rule("memory", at_most=f"{math.ceil(zero2.metrics['memory'])} B")
    ruled = pl.evaluate(sharding(least), zero2.plan)
    assert not ruled.violations
    assert "in Megatron-FSDP" in ruled.headline


def test_exports_keep_to_the_rules(ruled):
    assert "pareto-csv" not in [each.name for each in pl.applicable_exports(ruled)]
    assert pl.export(ruled, "plan-json")["report"]["front"] is None
    assert "files." in pl.export(ruled, "lp")
    with pytest.raises(pl.CapabilityError, match=r"nearest plan violates `constraints\[files\]`"):
        pl.export(ruled, "deepspeed", options={"nearest": True})


@pytest.mark.exhaustive
def test_compare_shows_the_bound_within_the_rules(ruled):
    assert pl.compare(sharding(FILES, MEMORY)).bound == pytest.approx(ruled.value)


@pytest.mark.exhaustive
def test_a_study_varies_a_limit_and_switches_it_off(free):
    axes = {"constraints[memory].at_most": ["30 GiB", "40 GiB", None]}
    study = pl.study({"study": 1, "name": "cost", "instance": sharding(MEMORY), "axes": axes})
    tight, loose, off = study.run(workers=1).to_frame().filter(regex="^step_time").iloc[:, 0]
    assert tight >= loose > off == free.value
