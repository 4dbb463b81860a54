"""Memory for uneven routing: the default load chooses among plans, and a stated one is a limit."""

import functools
import random
import re

import pytest
from lost_worker import rescued
from reference_optima.heterogeneous_training import optimum
from repeats import repeated

import planner as pl
from planner.api.training.stored import question_of
from planner.api.training.trials import identity
from planner.results.instance import known_instance
from planner.studies.running import backlog

MODEL = {"kind": "transformer", "layers": 4, "hidden": 1024, "heads": 8, "vocabulary": 1024}
MODEL |= {"gated": True, "experts": 8, "experts_per_token": 2, "feed_forward": 4096}
PINNED = {"tensor": 1, "pipeline": 1, "interleave": 1, "context": 1, "data": 8, "expert": 8}
PINNED |= {"expert_tensor": 1, "micro_batch": 8, "recompute": "none", "sharding": "optimizer"}
STAGE = {"hosts": [{"cluster": "a"}], "layers": 4}
PLAN = {"kind": "pipeline", "data": 8, "micro_batch": 8, "expert": 8, "stages": [STAGE]}
PLAN |= {"sharding": "optimizer"}
ROUTED_BYTES = (8 * 16_384) * 2 * 2 * (4 * (1024 + 3 * 4096) * 1.01 + 3 * 1024)
"""For each token and chosen expert, a layer keeps the input and three tensors of its width. Small
tensors add 1 %. The dispatcher holds three further copies of the received tokens."""


def question(memory, search=(), **job):
    gpu = {"base": "H100", "memory": f"{memory!r} B"}
    return {
        "problem": "heterogeneous_training",
        "name": "experts",
        "cluster": {"pools": [{"name": "a", "nodes": 1, "gpu": gpu}]},
        "model": MODEL,
        "job": {"sequence": 16_384, "global_batch": 64} | job,
        "search": PINNED | dict(search),
        "limits": {"reserved": False},
    }


@functools.cache
def even_memory():
    return pl.evaluate(question(1e12), PLAN).metrics["peak_memory"]


def tolerating(load, search=(), **job):
    """Return the job on GPUs that `PLAN` fills at this load."""
    return question((even_memory() + (load - 1) * ROUTED_BYTES) / 0.92, search, **job)


def chosen_load(result):
    return result.instance.data["training"]["chosen_expert_load"]


def warned_load(result):
    messages = [each.message for each in result.warnings if each.code == "expert-headroom-low"]
    return float(re.search(r"([\d.]+) times the mean", messages[0])[1]) if messages else None


@pytest.mark.parametrize(
    ("tolerated", "chosen", "warned"), [(1.505, 1.5, None), (1.495, 1.2, 1.49), (1.105, 1, 1.1)]
)
def test_a_fixed_layout_assumes_the_highest_default_imbalance_that_fits(tolerated, chosen, warned):
    result = pl.solve(tolerating(tolerated))
    assert (result.status, chosen_load(result), warned_load(result)) == ("optimal", chosen, warned)
    assert result.metrics["peak_memory"] == even_memory()
    is_said = f"memory for {chosen} times the mean expert load" in " ".join(str(result).split())
    assert is_said == (chosen > 1)
    assert pl.verify(result)


@pytest.mark.exhaustive
@pytest.mark.parametrize(("tolerated", "chosen"), [(1.505, 1.5), (1.495, 1.2)])
def test_a_stopped_solve_assumes_the_highest_imbalance_that_fits(tolerated, chosen):
    assert chosen_load(rescued(tolerating(tolerated))) == chosen


def test_the_default_prefers_a_slower_plan_with_headroom():
    choice = {"recompute": ["none", "full"]}
    safe, fast = (pl.solve(tolerating(1.3, choice, **job)) for job in ({}, {"expert_load": 1}))
    assert [each.plan.stages[0].recompute for each in (safe, fast)] == ["full", "none"]
    assert safe.bound > fast.value
    assert warned_load(safe) is warned_load(fast) is None


def test_a_plan_that_does_not_fit_at_the_given_expert_load_is_infeasible():
    data = tolerating(1.9, expert_load=2)
    [violation] = pl.evaluate(data, PLAN).violations
    assert (violation.code, violation.constraint) == ("memory-over-limit", "training.expert_load")
    assert violation.amount == pytest.approx(0.1 * ROUTED_BYTES)

    result = pl.solve(data)
    assert result.is_infeasible
    assert pl.solve(data, overrides={"job.expert_load": 1.8}).is_optimal


def test_no_routing_gives_a_gpu_more_than_one_copy_of_every_token():
    """A token chooses 2 of 8 experts, so one expert gets at most four times the mean."""
    assert not pl.evaluate(tolerating(4.01, expert_load=100), PLAN).violations
    assert pl.evaluate(tolerating(3.99, expert_load=100), PLAN).violations


def test_a_given_plan_that_fits_only_below_the_default_expert_load_just_warns():
    roomy, tight = pl.solve(tolerating(2)), tolerating(1.105)
    for given in (PLAN, roomy):
        result = pl.evaluate(tight, given)
        assert (result.violations, warned_load(result)) == ((), 1.1)

    [violation] = pl.evaluate(tolerating(0.9), PLAN).violations
    assert violation.constraint == "limits.memory_share"
    assert violation.amount == pytest.approx(0.1 * ROUTED_BYTES)


def test_a_plan_that_ran_is_kept_unless_a_load_is_stated():
    data = tolerating(1.105, {"recompute": ["none", "full"]})
    seconds = pl.evaluate(data, PLAN).value
    data["measurements"] = [{"plan": PLAN, "step_time": f"{seconds} s"}]

    result = pl.solve(data)
    assert (result.metrics["time_source"], warned_load(result)) == ("measured", 1.1)
    limited = pl.solve(data, overrides={"job.expert_load": 1.5})
    assert limited.plan.stages[0].recompute == "full"
    assert "plans that have run, even with less" in " ".join(str(result).split())
    assert "plans that have run" not in " ".join(str(limited).split())


@pytest.mark.exhaustive
def test_a_script_is_refused_only_by_a_stated_load(tmp_path):
    [flags] = pl.export(pl.evaluate(question(1e12), PLAN), "megatron", tmp_path / "flags.txt")
    settings = " ".join(x for x in flags.read_text().splitlines() if x.startswith("--"))
    script = tmp_path / "launch.sh"
    script.write_text(f"torchrun --nproc-per-node 8 pretrain_gpt.py {settings}")
    cluster = pl.Cluster(**tolerating(1.105)["cluster"])
    unreserved = {"limits.reserved": False}

    found = pl.diagnose(script, cluster=cluster, overrides=unreserved)
    assert (found.corrected.violations, warned_load(found.corrected)) == ((), 1.1)
    assert " ".join(str(found).split()).count("memory for 1.5 times the mean expert load") == 1

    found = pl.diagnose(script, cluster=cluster, overrides=unreserved | {"job.expert_load": 2})
    assert [each.constraint for each in found.corrected.violations] == ["training.expert_load"]
    assert not found.recommended.result.violations
    assert "at an expert load of 2: it needs" in " ".join(str(found).split())
    assert not any("memory suffices" in each.message for each in found.corrected.warnings)


@pytest.mark.exhaustive
def test_all_methods_are_compared_at_one_load():
    """Only an uneven split fits at 1.5, because the first stage holds two micro-batches."""
    layout = {"pipeline": 2, "data": 4, "expert": 4, "micro_batch": 4}
    stages = [STAGE | {"layers": 2}] * 2
    even = PLAN | {"data": 4, "expert": 4, "micro_batch": 4, "stages": stages}
    memory = 1.2 * pl.evaluate(question(1e12, layout), even).metrics["peak_memory"] / 0.92

    results = pl.compare(question(memory, layout), ["uniform", "chain", "formulation"]).results
    assert [chosen_load(each) for each in results.values()] == [1.5] * 3
    assert results["uniform"].value is None or results["uniform"].violations
    assert results["chain"].plan.stages[0].layers == 1

    results = pl.compare(tolerating(1.3), ["uniform", "chain", "formulation"]).results
    assert [chosen_load(each) for each in results.values()] == [1.2] * 3
    assert not any(each.violations for each in results.values())


@pytest.mark.exhaustive
def test_a_study_chooses_the_load_of_each_case(monkeypatch):
    """With so large a batch, a case would otherwise take over the proof of its neighbour."""
    monkeypatch.setattr(backlog, "CHAIN_WORKERS", 1)  # So few cases then have neighbours.
    loads = [1.05 + 0.1 * step for step in range(10)]
    sizes = [tolerating(x)["cluster"]["pools"][0]["gpu"]["memory"] for x in loads]
    data = tolerating(1, global_batch=16_384)
    run = pl.study(data, axes={"cluster.pools[0].gpu.memory": sizes}).run(1)
    assert [chosen_load(case.result()) for case in run] == [1] * 2 + [1.2] * 3 + [1.5] * 5


def test_choosing_an_expert_load_leaves_the_job_identity_of_a_result_unchanged():
    data = tolerating(2)
    result = pl.solve(data)
    assert question_of(result, known_instance(result)) is not None
    assert identity(result, result.plan) == identity(pl.evaluate(data, PLAN), result.plan)


@pytest.mark.exhaustive
def test_speedups_keep_the_headroom_of_the_plan():
    summary = pl.train("qwen3-30b", "H100:16", batch=128, sequence=4096)
    assert {chosen_load(each.result) for each in summary.remedies} == {1.5}


def test_full_cuda_graphs_size_their_buffers_by_a_stated_load(tmp_path):
    def capacity(**job):
        graphs = {"cuda_graphs": "full", "dispatcher": "hybridep", "precision": "bf16"}
        result = pl.evaluate(tolerating(4, **graphs, **job), PLAN)
        flags = pl.export(result, "megatron", tmp_path / "flags.txt")[0].read_text().split()
        return float(flags[flags.index("--moe-expert-rank-capacity-factor") + 1])

    assert (capacity(), capacity(expert_load=2.5)) == (1.5, 2.5)


@pytest.mark.exhaustive
@repeated("seed", range(24), quick=(6, 8), in_ci=(0, 2, 6, 8, 12))
def test_the_default_loses_no_plan_and_is_optimal_at_its_load(seed):
    draw = random.Random(seed)
    search = {"pipeline": [1, 2], "data": [4, 8], "expert": [2, 4], "micro_batch": [2, 4]}
    search["recompute"] = draw.choice(["none", ["none", "full"]])
    data = question(draw.uniform(4e9, 20e9), search)

    result, even = pl.solve(data), pl.solve(data, overrides={"job.expert_load": 1})
    assert result.has_plan == even.has_plan
    best = {x: optimum(pl.load(data, overrides={"job.expert_load": x})) for x in (1.5, 1.2, 1)}
    load = next((x for x in best if best[x]), 1)
    assert (chosen_load(result), result.value) == (load, pytest.approx(best[load]))
    assert result.verified


def test_the_memory_that_a_stated_load_lacks_is_shown_as_needed():
    answer = " ".join(str(pl.solve(tolerating(1.1, expert_load=2))).split())
    needed = (even_memory() + ROUTED_BYTES) / 2**30
    usable = (even_memory() + 0.1 * ROUTED_BYTES) / 2**30
    assert f"{needed:.1f} GiB needed per GPU, {usable:.1f} usable" in answer
