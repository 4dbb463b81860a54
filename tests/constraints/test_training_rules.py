"""Rules on a pipeline, against brute force, and what every interface does with them."""

import functools
import itertools
import math

import numpy as np
import pytest
from repeats import repeated
from ruled_instances import broken, edited_verification, rule

import planner as pl
from planner.models.heterogeneous_training import evaluate
from planner.models.heterogeneous_training.input.pipeline_plan import Host, PipelinePlan, Stage
from planner.models.heterogeneous_training.search_space.placements import QUOTA_SCOPE, SCOPE

LAYERS = 6
MODEL = {"kind": "transformer", "layers": LAYERS, "hidden": 2048, "heads": 16, "vocabulary": 8192}
VARIANTS = {
    "plain": {},
    "mixed stages": {"mixed_stages": True, "data": [2], "tensor": [1], "pipeline": [1, 2, 3]},
    "interleaved": {"interleave": [1, 2], "tensor": [1]},
    "tensor per stage": {"per_stage": ["tensor"], "data": [1], "pipeline": [1, 2, 3]},
    "three pools": {"tensor": [2], "data": [1]},
    "experts": {"tensor": [1], "expert": [1], "expert_tensor": [1]},
}
QUOTA = rule("gpus", "quota", where={"pool": "old"}, at_most=2)
SHORT_END = rule("layers", "short end", where={"stage": "last"}, at_most=1)


def job(*constraints, variant="plain", **search):
    """A small model on pools of four GPUs; the third pool has two."""
    nics = [{"fabric": "ib", "profile": "HDR", "count": 2}]
    node = {"nodes": 2, "gpus_per_node": 2, "nics": nics}
    pools = [node | {"name": "new", "gpu": "H100-80G"}, node | {"name": "old", "gpu": "A100-80G"}]
    if variant == "three pools":
        pools.append(node | {"name": "spare", "gpu": "H200", "nodes": 1})

    model = MODEL
    if variant == "experts":
        model = MODEL | {"experts": 4, "experts_per_token": 2, "dense_layers": [0, 1]}

    allowed = {"tensor": [1, 2], "data": [1, 2], "pipeline": [1, 2, 3, 4], "micro_batch": [1]}
    allowed |= {"context": [1], "interleave": [1], "recompute": ["none"], "sharding": ["optimizer"]}
    allowed |= {"mixed_stages": False}
    return {
        "problem": "heterogeneous_training",
        "schema_version": 2,
        "name": "small",
        "cluster": {"pools": pools},
        "model": model,
        "job": {"sequence": 2048, "global_batch": 24},
        "search": allowed | VARIANTS[variant] | search,
        "constraints": list(constraints),
    }


def placements(instance, data, stages):
    """Yield the TP degree and hosts of each stage, in every order of the pools."""
    supply = {pool.name: pool.gpus for pool in instance.clusters}
    hosts = [(Host(cluster=name, replicas=data),) for name in supply]
    if data == 2 and instance.search.mixed_stages:
        pairs = itertools.permutations(supply, 2)
        hosts += [tuple(Host(cluster=name, replicas=1) for name in pair) for pair in pairs]

    options = list(itertools.product(instance.search.tensor, hosts))
    for chosen in itertools.product(options, repeat=stages):
        if len({tensor for tensor, _ in chosen}) > 1 and not instance.search.per_stage:
            continue
        used = dict.fromkeys(supply, 0)
        for tensor, stage_hosts in chosen:
            for host in stage_hosts:
                used[host.cluster] += tensor * host.replicas
        if all(used[name] <= supply[name] for name in supply):
            yield chosen


@functools.cache
def all_plans(variant):
    """Return every plan of the search space, feasible or not."""
    instance = pl.load(job(variant=variant))
    search = instance.search
    plans = []
    for data, count, chunks in itertools.product(search.data, search.pipeline, search.interleave):
        for chosen in placements(instance, data, count):
            for cuts in itertools.combinations(range(1, LAYERS), count - 1):
                sizes = np.diff([0, *cuts, LAYERS]).tolist()
                stages = tuple(
                    Stage(hosts=hosts, tensor=tensor, layers=size)
                    for (tensor, hosts), size in zip(chosen, sizes, strict=True)
                )
                degrees = {"data": data, "interleave": chunks, "sharded_optimizer": True}
                plans.append(PipelinePlan(stages=stages, **degrees))
    return instance, plans


@functools.cache
def step_time(variant, plan):
    instance, _ = all_plans(variant)
    evaluation = evaluate(instance, plan)
    return math.inf if evaluation.violations else evaluation.objective.value


def amount(quantity, plan, stage, pool):
    if quantity == "layers":
        return stage.layers
    replicas = sum(
        host.replicas or plan.data for host in stage.hosts if pool in (None, host.cluster)
    )
    return stage.tensor * (replicas * plan.context if quantity == "gpus" else min(replicas, 1))


def selected_stages(plan, where):
    wanted = where.get("stage", {"not": []})
    is_exclusion = isinstance(wanted, dict)
    labels = np.atleast_1d(np.array(wanted["not"] if is_exclusion else wanted, dtype=object))
    numbers = {len(plan.stages) - 1 if label == "last" else label for label in labels}
    return [stage for at, stage in enumerate(plan.stages) if (at in numbers) != is_exclusion]


def meets(plan, written):
    """Check a rule by arithmetic of the test's own."""
    amounts = []
    for term in written.get("terms", [{}]):
        where = written.get("where", {}) | term.get("where", {})
        for stage in selected_stages(plan, where):
            value = amount(written["sum"], plan, stage, where.get("pool"))
            amounts.append(term.get("times", 1) * value)

    lowest = written.get("equals", written.get("at_least", -math.inf))
    highest = written.get("equals", written.get("at_most", math.inf))
    sums = amounts if "for_each" in written else [sum(amounts)]
    return all(lowest <= total <= highest for total in sums)


def random_rules(seed):
    rng = np.random.default_rng(seed)

    def one_of(*options):
        return options[rng.integers(len(options))]

    def limit(low, high):
        return {one_of("at_most", "at_most", "at_least", "equals"): int(rng.integers(low, high))}

    rules = []
    for number in range(rng.integers(1, 4)):
        stage = one_of(0, 1, 2, "last", [0, "last"], {"not": "last"}, {"not": [0, "last"]})
        pool = one_of("new", "old")
        ends = [{"where": {"stage": 0}}, {"where": {"stage": "last"}, "times": one_of(-1, -1.5)}]
        pools = [{"where": {"pool": "new"}}, {"where": {"pool": "old"}, "times": -1}]
        written = one_of(
            rule("layers", where={"stage": stage}, **limit(1, 5)),
            rule("layers", where={"stage": stage}, for_each="stage", **limit(1, 4)),
            rule("layers", terms=ends, **limit(-1, 2)),
            rule("gpus", where={"pool": pool}, at_most=int(rng.integers(4))),
            rule("gpus", where={"pool": pool, "stage": stage}, **limit(0, 3)),
            rule("gpus", terms=pools, **limit(-2, 3)),
            rule("gpus", **limit(2, 8)),
            rule("tensor", where={"pool": pool, "stage": stage}, for_each="stage", at_most=1),
            rule("tensor", where={"pool": pool}, for_each="stage", at_most=one_of(0, 1)),
        )
        rules.append(written | {"name": f"rule {number}"})
    return rules


def allowed_plans(variant, rules):
    _, plans = all_plans(variant)
    within = (plan for plan in plans if all(meets(plan, each) for each in rules))
    return [plan for plan in within if step_time(variant, plan) < math.inf]


def assert_agrees_with_brute_force(variant, rules):
    instance = pl.load(job(*rules, variant=variant))
    result = pl.solve(instance)
    assert pl.verify(result)

    allowed = allowed_plans(variant, rules)
    if result.is_infeasible:
        named = [each for each in rules if f"`{each['name']}`" in result.why[0].message]
        assert not allowed_plans(variant, named)
    if result.plan is None:
        assert all(evaluate(instance, plan).scope not in (SCOPE, QUOTA_SCOPE) for plan in allowed)
        return result

    assert all(meets(result.plan, each) for each in rules)
    covered = {SCOPE, result.bound_scope}
    for plan in allowed:
        if step_time(variant, plan) < result.bound:
            assert result.bound_scope is not None
            assert evaluate(instance, plan).scope not in covered
        if step_time(variant, plan) * 1.01 < result.value:  # These instances are enumerated.
            assert evaluate(instance, plan).scope != SCOPE
    return result


@pytest.fixture(scope="module")
def free():
    return pl.solve(job())


@pytest.fixture(scope="module")
def ruled():
    return pl.solve(job(QUOTA, SHORT_END))


@repeated("seed", range(200), quick=1, in_ci=8)
def test_plans_bounds_and_conflicts_agree_with_brute_force(seed):
    variants = list(VARIANTS)
    assert_agrees_with_brute_force(variants[seed % len(variants)], random_rules(seed))


@repeated("seed", range(100), quick=3, in_ci=20)
def test_the_evaluator_reports_exactly_the_broken_rules(seed):
    rules = random_rules(seed)
    instance = pl.load(job(*rules))
    _, plans = all_plans("plain")
    for index in np.random.default_rng(seed).choice(len(plans), size=8):
        expected = [f"constraints[{x['name']}]" for x in rules if not meets(plans[index], x)]
        assert broken(pl.evaluate(instance, plans[index])) == expected


def test_a_rule_that_is_met_changes_nothing(free):
    result = pl.solve(job(rule("gpus", at_most=8), rule("layers", "off", at_most=None)))
    assert (result.plan, result.status, result.bound) == (free.plan, free.status, free.bound)
    assert result.certificate == free.certificate
    assert result.performance.baseline == free.performance.baseline


def test_a_proof_relies_on_the_rules_that_it_names(free, ruled):
    assert ruled.is_optimal
    assert ruled.bound_verified
    assert ruled.value > free.value
    assert ruled.certificate.rules == ("quota", "short end")


def test_verify_refutes_an_edited_plan_or_certificate(free, ruled, tmp_path):
    path = tmp_path / "edited.json"
    verification = edited_verification(ruled, path, plan=free.plan)
    assert "constraint-violated" in [violation.code for violation in verification.violations]

    for names in ((), ("short end",), ("quota", "short end", "another")):
        certificate = ruled.certificate.model_copy(update={"rules": names})
        assert not edited_verification(ruled, path, certificate=certificate)


def test_a_quota_is_as_good_as_a_smaller_pool():
    """The best plan fills the rest of the quota by a stage in both pools."""
    degrees = {"data": [3], "tensor": [1], "pipeline": [2], "mixed_stages": True}
    result = pl.solve(job(QUOTA, **degrees))
    smaller = pl.solve(job(**degrees), overrides={"cluster.pools[1].nodes": 1})
    assert result.is_optimal
    assert result.value == pytest.approx(smaller.value)
    assert result.bound_scope == QUOTA_SCOPE
    assert pl.verify(result)


def test_a_conflict_names_only_the_rules_that_it_needs():
    few_gpus = rule("gpus", "few GPUs", at_most=2)
    thin = rule("layers", "thin", for_each="stage", at_most=2)
    result = assert_agrees_with_brute_force("plain", [SHORT_END | {"at_most": 5}, few_gpus, thin])
    assert result.is_infeasible
    assert result.verified
    assert "meets `few GPUs`, `thin` together" in result.headline


@pytest.mark.exhaustive
def test_an_integer_program_refutes_what_propagation_cannot():
    ends = [{"where": {"stage": 0}}, {"where": {"stage": "last"}, "times": -1}]
    odd = rule("layers", "odd", where={"stage": [0, "last"]}, equals=9)
    rules = [rule("layers", "equal", terms=ends, equals=0), QUOTA, odd]
    result = pl.solve(job(*rules), overrides={"model.layers": 16})
    assert result.is_infeasible
    assert "`equal` and `odd` conflict" in result.headline


def test_a_pipeline_may_return_to_a_pool_and_a_failed_search_proves_nothing():
    def in_pool(stage, pool):
        return rule("gpus", f"stage {stage}", where={"stage": stage, "pool": pool}, at_least=1)

    rules = [in_pool(0, "new"), in_pool(1, "old"), in_pool(2, "new")]
    result = pl.solve(job(*rules))
    assert [stage.hosts[0].cluster for stage in result.plan.stages[:3]] == ["new", "old", "new"]

    # Only the first stage spans both pools, and both pools have a later stage.
    mixed = [in_pool(0, "old") | {"name": "both"}, *rules]
    whole = rule("gpus", "whole", where={"stage": [1, 2]}, for_each=["stage", "pool"], at_most=2)
    exact = [each | {"at_least": 2} for each in mixed[2:]]
    result = assert_agrees_with_brute_force("mixed stages", [*mixed[:2], *exact, whole])
    assert not result.is_infeasible


def test_a_lower_limit_on_a_slow_pool_shares_the_stages():
    rules = [QUOTA | {"at_most": None, "at_least": 2}, rule("gpus", at_most=4)]
    result = pl.solve(job(*rules, tensor=[1], data=[1]))
    assert sorted(stage.hosts[0].cluster for stage in result.plan.stages) == 2 * ["new"] + 2 * [
        "old"
    ]


def test_a_limit_on_one_tensor_degree_is_said_to_hold_for_all():
    no_tensor = rule("tensor", "no TP", where={"pool": "old"}, for_each="stage", at_most=1)
    degrees = {"data": [1], "pipeline": [1, 2, 3]}
    shared = pl.solve(job(no_tensor, **degrees))
    assert "All stages share one TP degree" in str(shared)

    separate = pl.solve(job(no_tensor, per_stage=["tensor"], **degrees))
    assert separate.value <= shared.value
    assert "All stages share one TP degree" not in str(separate)


def test_a_measured_or_previous_plan_that_breaks_a_rule_is_not_returned(free, ruled):
    assert pl.solve(job(QUOTA, SHORT_END), previous=free).value == ruled.value

    run = {"plan": free.plan.model_dump(mode="json"), "step_time": f"{free.value} s"}
    result = pl.solve(job(QUOTA, SHORT_END) | {"measurements": [run]})
    assert result.is_optimal
    assert result.value == pytest.approx(ruled.value)


def test_no_gain_is_claimed_over_a_baseline_that_breaks_a_rule(ruled):
    assert ruled.performance.baseline is None
    assert "rules out" in ruled.headline
    assert broken(pl.solve(job(QUOTA, SHORT_END), "uniform"))
    assert "the sum of `layers` is 1" in str(pl.explain(ruled))


@pytest.mark.exhaustive
def test_runners_up_and_trials_meet_the_rules(tmp_path):
    rules = [QUOTA, rule("layers", for_each="stage", at_most=2)]
    data = job(*rules)
    overrides = {"constraints": rules, "search": data["search"]}
    summary = pl.train(
        pl.Transformer(**MODEL),
        cluster=pl.Cluster(**data["cluster"]),
        batch=24,
        sequence=2048,
        overrides=overrides,
    )
    trials = pl.trials(summary.result, tmp_path).values()
    for other in (*summary.runners_up, *trials):
        assert all(meets(other.plan, each) for each in rules)


def test_the_evaluator_and_the_formulation_have_the_rows(free, ruled, tmp_path):
    instance = job(QUOTA, SHORT_END)
    stages = len(ruled.plan.stages)
    partitions = [x for x in itertools.product(range(1, 6), repeat=stages) if sum(x) == LAYERS]
    _, feasible = pl.evaluator(instance, around=ruled)(partitions)
    assert feasible.tolist() == [layers[-1] == 1 for layers in partitions]
    assert not pl.evaluator(job(QUOTA), around=free)(free).feasible

    formulation = pl.formulate(instance, around=ruled)
    assert {"quota", "short end"} <= formulation.constraints.keys()
    assert formulation.solve().value == pytest.approx(ruled.value)
    assert pl.formulate(job(QUOTA), around=free).solve().plan is None

    pl.export(ruled, "lp", tmp_path / "model.lp")
    assert "short_end" in (tmp_path / "model.lp").read_text()


def test_the_megatron_export_has_the_layers_of_the_plan(ruled, tmp_path):
    pl.export(ruled, "megatron", tmp_path / "arguments.txt")
    layout = "|".join(f"t*{stage.layers}" for stage in ruled.plan.stages)
    assert f"'E{layout},L'" in (tmp_path / "arguments.txt").read_text()


@pytest.mark.parametrize(
    ("written", "words"),
    [
        (rule("layers", where={"stage": "lats"}, at_most=1), "`last`"),
        (rule("layers", where={"stage": 4}, at_most=1), "no stage `4`"),
        (rule("gpus", where={"pool": "odl"}, at_most=1), "new, old"),
        (rule("tensor", for_each="stage", at_most=1), "for_each: [stage, pool]"),
        (rule("tensor", for_each=["stage", "pool"], at_least=2), "only an upper limit"),
    ],
)
def test_a_wrong_rule_is_refused_with_the_nearest_one(written, words):
    with pytest.raises(pl.InputError) as raised:
        pl.load(job(written))
    assert words in str(raised.value)


@pytest.mark.parametrize("name", ["one_f_one_b_even", "three_regions", "two_towers"])
def test_instances_without_a_model_refuse_the_field(name, request):
    path = request.config.rootpath / "instances" / "heterogeneous_training" / f"{name}.yaml"
    with pytest.raises(pl.InputError, match="takes no constraints"):
        pl.load(path, overrides={"constraints": [SHORT_END]})


def test_a_stopped_search_does_not_show_the_rules_as_free(ruled):
    relaxed = ruled.baselines["without constraints"]
    no_better = relaxed.model_copy(update={"objective": ruled.objective})
    changes = {"baselines": {"without constraints": no_better}, "status": "feasible"}
    assert "no better plan was found" in str(ruled.model_copy(update=changes))

    stopped = ruled.model_copy(update=changes | {"stopped_by": "time"})
    assert "without constraints" not in str(stopped)
