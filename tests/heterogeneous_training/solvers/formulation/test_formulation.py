"""The integer programs have the iteration time of `evaluate`, also under added constraints."""

import re
from itertools import combinations, pairwise
from pathlib import Path

import highspy
import numpy as np
import pytest
from random_instances.heterogeneous_training import draw
from repeats import ALL, repeated

import planner as pl
from planner.models.heterogeneous_training.evaluate import evaluate
from planner.models.heterogeneous_training.input.pipeline_plan import Host, PipelinePlan, Stage
from planner.solvers.contract import Budget, Run
from planner.solvers.engines.pulp_engine import solve_pulp
from planner.solvers.heterogeneous_training.formulation import schedule
from planner.solvers.run import Part

SHAPE = {"layers": 10, "hidden": 1024, "heads": 8, "sequence": 1024, "vocabulary": 8192}
UNEQUAL = SHAPE | {
    "experts": 4,
    "experts_per_token": 2,
    "expert_feed_forward": 4096,
    "dense_layers": [0, 1, 5],
    "window": 128,
    "full_attention_every": 3,
}
STAGES = 3


def job(batch=15, interleave=1, search=(), **fields):
    """Return three GPUs of different speeds on a slow network, and a plan with a stage on each."""
    clusters = [
        {
            "name": name,
            "nodes": 1,
            "gpus_per_node": 1,
            "gpu": {"memory": "80 GB", "peak": f"{peak} TFLOP/s", "memory_bandwidth": "1 TB/s"},
            "nics": [{"fabric": "eth", "protocol": "tcp", "bandwidth": rate, "latency": "1 ms"}],
        }
        for name, peak, rate in (("a", 60, "0.2 GB/s"), ("b", 25, "1 GB/s"), ("c", 40, "2 GB/s"))
    ]
    search = {"pipeline": [STAGES], "interleave": [interleave], "micro_batch": [1], **dict(search)}
    data = {"problem": "heterogeneous_training", "schema_version": 1, "name": "test"}
    data |= {"clusters": clusters, "search": search, **fields}
    data["training"] = {"global_batch": batch, **fields.get("training", {})}
    stages = [
        Stage(hosts=(Host(cluster=name),), layers=layers, extra_warmup=extra)
        for name, layers, extra in zip(
            "abc", (4, 3, 3), (search.get("extra_warmup", 0), 0, 0), strict=True
        )
    ]
    return pl.load(data), PipelinePlan(
        interleave=interleave, sharded_optimizer="model" in fields, stages=tuple(stages)
    )


def profiles():
    rng = np.random.default_rng(0)
    return [
        {
            "gpu": name,
            "layers": [
                {"forward": f"{a} ms", "backward": f"{b} ms", "update": f"{c} ms"}
                | {"parameters": 1e7, "output": f"{size} MB"}
                for a, b, c, size in rng.integers(1, 9, (SHAPE["layers"], 4))
            ],
        }
        for name in "abc"
    ]


def optimum(formulation):
    outcome = solve_pulp(formulation.model, run=Run(budget=Budget(gap=0)))
    return outcome.objective * formulation.scale


def splits(instance, around):
    """Yield the layers and time of every valid division of the layers among the plan's stages."""
    total = instance.view.layers
    for cuts in combinations(range(1, total), STAGES - 1):
        layers = [end - start for start, end in pairwise((0, *cuts, total))]
        stages = [
            stage.model_copy(update={"layers": count})
            for stage, count in zip(around.stages, layers, strict=True)
        ]
        result = pl.evaluate(instance, around.model_copy(update={"stages": tuple(stages)}))
        if not result.violations:
            yield layers, result.value


CASES = {
    "blocking": {"model": SHAPE, "batch": 200},
    "fewer micro-batches than stages": {"model": SHAPE, "batch": 2},
    "interleaved": {"model": SHAPE, "batch": 6, "interleave": 2},
    "warm-up": {"model": SHAPE, "batch": 9, "search": {"extra_warmup": 1}},
    "unequal layers": {"model": UNEQUAL},
    "unequal layers, interleaved": {"model": UNEQUAL, "batch": 6, "interleave": 2},
    "profiles": {"profiles": profiles(), "batch": 9},
    "profiles, blocking": {"profiles": profiles(), "training": {"framework": "megatron"}},
}
QUICK = "blocking", "unequal layers", "profiles"


@repeated(
    "case",
    [x if x in QUICK else pytest.param(x, marks=pytest.mark.slow) for x in CASES],
    quick=["unequal layers"],
    in_ci=ALL,
)
def test_the_optimum_under_a_constraint_is_that_of_brute_force(case):
    instance, around = job(**CASES[case])
    times = list(splits(instance, around))
    best, _ = min(times, key=lambda each: each[1])
    formulation = pl.formulate(instance, around=around)
    assert formulation.accuracy == "exact"
    for stage, cluster in enumerate("abc") if "on_cluster" in formulation.variables else ():
        formulation.model.add(formulation.variables["on_cluster"][stage, cluster] == 1)
    formulation.model.add(formulation.variables["layers"][1] >= best[1] + 1)
    expected = min(time for layers, time in times if layers[1] > best[1])
    assert optimum(formulation) == pytest.approx(expected, rel=1e-6)
    assert pl.evaluate(instance, formulation.plan()).value == pytest.approx(expected, rel=1e-6)


@repeated(
    "case", ["blocking", "interleaved", "unequal layers"], quick=["unequal layers"], in_ci=ALL
)
@pytest.mark.parametrize("by_bounds", [False, True])
def test_no_feasible_move_of_a_layer_improves_the_start(case, by_bounds, monkeypatch):
    instance, around = job(**CASES[case])
    times = list(splits(instance, around))
    best, _ = min(times, key=lambda each: each[1])
    cap = best[0] - 1

    formulation = pl.formulate(instance, around=around)
    if by_bounds:
        for (stage, count), binary in formulation.variables["has_layers"].items():
            binary.upBound = int(stage > 0 or count <= cap)
    else:
        formulation.add(formulation.variables["layers"][0] <= cap)
    monkeypatch.setattr(Part, "lacks", lambda *_: True)  # No time is left after the start.
    result = formulation.solve()

    found = np.array([stage.layers for stage in result.plan.stages])
    allowed = [(layers, time) for layers, time in times if layers[0] <= cap]
    fastest = min(time for layers, time in allowed if abs(found - layers).sum() <= 2)
    assert found[0] <= cap
    assert result.value == pytest.approx(fastest, rel=1e-6)


def test_the_start_takes_two_moves_where_an_equation_forbids_one(monkeypatch):
    instance, around = job(**CASES["blocking"])
    formulation = pl.formulate(instance, around=around)
    layers = formulation.variables["layers"]
    formulation.add(layers[1] == layers[2])
    monkeypatch.setattr(Part, "lacks", lambda *_: True)

    fastest = min(time for split, time in splits(instance, around) if split[1] == split[2])
    assert fastest < pl.evaluate(instance, around).value
    assert formulation.solve().value == pytest.approx(fastest, rel=1e-6)


@repeated("case", ["blocking", "profiles"], quick=["profiles"], in_ci=ALL)
def test_a_plan_that_meets_the_constraints_needs_no_time(case):
    instance, around = job(**CASES[case])
    formulation = pl.formulate(instance, around=around)
    formulation.add(formulation.variables["layers"][0] == 4)
    if "on_cluster" in formulation.variables:
        formulation.add(formulation.variables["on_cluster"][1, "b"] == 1)
    assert formulation.solve(time_limit=1e-9).plan == around

    formulation.add(formulation.variables["layers"][1] >= 4)
    assert formulation.solve(time_limit=1e-9).plan is None


@pytest.mark.exhaustive
def test_recomputation_is_chosen_per_stage_whatever_the_plan_has():
    search = {"recompute": ["none", "full"], "per_stage": ["recompute"]}
    instance, plain = job(model=SHAPE, search=search)
    stages = (plain.stages[0].model_copy(update={"recompute": "full"}), *plain.stages[1:])
    formulation = pl.formulate(instance, around=plain.model_copy(update={"stages": stages}))
    expected = min(time for _, time in splits(instance, plain))
    assert optimum(formulation) == pytest.approx(expected, rel=1e-6)


def test_a_long_overlapping_schedule_is_an_approximation(shipped, monkeypatch):
    """Each pair of micro-batches takes one round trip of 8 s, so the period is exact here."""
    monkeypatch.setattr(schedule, "FULL", schedule.FULL._replace(passes=16))
    formulation = pl.formulate(shipped("one_f_one_b_slow_link"))
    assert formulation.accuracy == "approximation"
    assert "12 of the 16 micro-batches" in formulation.scope
    assert optimum(formulation) == pytest.approx(8 * 8 + 3)


def test_a_long_blocking_schedule_is_an_approximation(monkeypatch):
    monkeypatch.setattr(schedule, "FULL", schedule.FULL._replace(passes=16))
    instance, around = job(model=SHAPE, batch=200)
    formulation = pl.formulate(instance, around=around)
    assert formulation.accuracy == "approximation"
    value = optimum(formulation)
    # The estimate errs only while the pipeline fills and drains.
    expected = pl.evaluate(instance, formulation.plan()).value
    assert value == pytest.approx(expected, rel=STAGES / 200)


def test_too_many_unequal_layers_are_an_approximation(monkeypatch):
    monkeypatch.setattr(schedule, "FULL", schedule.FULL._replace(contents=1))
    instance, around = job(model=UNEQUAL)
    formulation = pl.formulate(instance, around=around)
    assert formulation.accuracy == "approximation"
    assert "mean layer" in formulation.scope
    optimum(formulation)
    assert not pl.evaluate(instance, formulation.plan()).violations


def check_export(instance, path):
    result = pl.solve(instance)
    if result.plan is None:
        return
    is_free = evaluate(instance, result.plan).scope == "stages placed freely"
    if is_free and pl.solve(instance, "ilp").is_infeasible:
        with pytest.raises(pl.CapabilityError, match="no such placement fits"):
            pl.formulate(instance, around=result)
        return
    formulation = pl.formulate(instance, around=result)
    highs = highspy.Highs()
    highs.silent()
    highs.setOptionValue("mip_rel_gap", 0)
    highs.setOptionValue("mip_abs_gap", 0)
    highs.readModel(str(*pl.export(result, "mps", path)))
    highs.run()
    values = dict(zip(highs.getLp().col_names_, highs.getSolution().col_value, strict=True))
    evaluated = pl.evaluate(instance, formulation.plan(values))
    assert not evaluated.violations
    assert highs.getObjectiveValue() == pytest.approx(evaluated.value, rel=1e-6)
    if formulation.accuracy == "restriction":
        assert is_free
    else:
        assert formulation.accuracy == "exact"
        assert evaluated.value == pytest.approx(result.value, rel=1e-6)


@pytest.mark.slow
def test_highs_solves_the_examples_to_the_planners_optimum(folder, tmp_path):
    for source in folder.glob("*.yaml"):
        if source.stem == "llama_405b":
            continue  # Its optimum is not proved.
        if (instance := pl.load(source)).clusters:
            check_export(instance, tmp_path / f"{source.stem}.mps")


@pytest.mark.slow
def test_highs_solves_samples_to_the_planners_optimum(tmp_path):
    for seed in range(40):
        if (instance := pl.load(draw(np.random.default_rng(seed), layers=6))).clusters:
            check_export(instance, tmp_path / f"{seed}.mps")


@repeated(
    "layers",
    [{"model": SHAPE}, {"profiles": profiles()}],
    ids=["model", "profiles"],
    quick=1,
    in_ci=ALL,
)
def test_the_number_of_gpus_is_not_limited(layers):
    clusters = [x.model_dump() | {"nodes": 128} for x in job(**layers)[0].clusters]
    instance, around = job(batch=512, clusters=clusters, **layers)
    around = around.model_copy(update={"data": 128})
    formulation = pl.formulate(instance, around=around)
    for stage, cluster in enumerate("abc") if "on_cluster" in formulation.variables else ():
        formulation.model.add(formulation.variables["on_cluster"][stage, cluster] == 1)
    expected = min(time for _, time in splits(instance, around))
    assert optimum(formulation) == pytest.approx(expected, rel=1e-6)


def test_formulate_refuses_a_model_given_as_a_layer_graph(shipped):
    with pytest.raises(pl.CapabilityError, match="describe the GPUs as `clusters`"):
        pl.formulate(shipped("two_towers"))


def test_the_manual_lists_the_constraints(shipped):
    page = (Path(__file__).parents[4] / "docs/problems/heterogeneous_training.md").read_text()
    table = page.split("| constraint |")[1].split("\n\n")[0]
    families = re.findall(r"^\| `(\w+)`", table, re.MULTILINE)
    instance, plan = job(model=UNEQUAL)
    models = pl.formulate(instance, around=plan), pl.formulate(shipped("one_f_one_b_even"))
    names = [row.name for each in models for row in each.model.constraints()]
    assert {next(filter(name.startswith, families), name) for name in names} == set(families)


def test_an_extended_model_proves_nothing_about_other_degrees():
    instance, around = job(model=SHAPE)
    formulation = pl.formulate(instance, around=around)
    formulation.add(formulation.variables["layers"][0] == 1)
    result = formulation.solve()
    assert (result.plan.stages[0].layers, result.status, result.bound) == (1, "feasible", None)
    with pytest.raises(pl.CapabilityError, match="ignore the added constraints"):
        pl.trials(result)
    formulation.add(formulation.variables["layers"][0] == 2)
    assert formulation.solve().status == "unknown"
