"""The plan that `train` recommends, against one `solve` for each layout."""

import re
from itertools import product

import pytest
from narrow_search import NARROW_OVERRIDES

import planner as pl
from planner.api.training.stored import summary_of
from planner.results import shown
from planner.solvers.heterogeneous_training.search.layouts.narrowing import pinned_fields

GIB = 2**30
NO_INTERLEAVING = {"search.interleave": 1, "search.context": 1}


def small_job(**arguments):
    """Return a job whose fastest plan is a pipeline that gains less than 2 %."""
    # That pipeline needs more than the usual share of the memory.
    overrides = NO_INTERLEAVING | {"limits.memory_share": 0.99}
    return pl.train(
        "qwen3-1.7b", "RTX-3090:4", batch=256, sequence=2048, overrides=overrides, **arguments
    )


@pytest.fixture(scope="module")
def summary():
    return small_job(simplest=True)


@pytest.fixture(scope="module")
def every_layout(summary):
    """Return the result of each layout of the small job that has a plan."""
    results = []
    for tensor, pipeline, sharding in product(
        (1, 2, 4), (1, 2, 3, 4), ("optimizer", ["gradients", "parameters"])
    ):
        if tensor * pipeline <= 4:
            layout = {"tensor": tensor, "pipeline": pipeline, "sharding": sharding}
            overrides = {f"search.{name}": value for name, value in layout.items()}
            overrides["search.simplest_within"] = None
            results.append(pl.solve(summary.instance_text, overrides=overrides))
    return [result for result in results if result.has_plan]


def kind(plan):
    is_fsdp = plan.effective_sharding != "optimizer" and plan.data > 1
    return plan.stages[0].tensor, len(plan.stages), is_fsdp


@pytest.mark.exhaustive
def test_data_parallelism_is_preferred_to_a_slightly_faster_pipeline(summary, every_layout):
    fastest = min(every_layout, key=lambda result: result.value)
    assert len(fastest.plan.stages) > 1
    assert summary.fastest.value == pytest.approx(fastest.value)
    assert kind(summary.result.plan) == (1, 1, False)
    assert fastest.value < summary.result.value <= 1.02 * fastest.value
    assert re.search(r"^fastest +[\d,]+ +\+\d\.\d+ % +[\d.]+ +PP", str(summary), re.MULTILINE)


@pytest.mark.exhaustive
def test_a_plan_just_beyond_the_margin_is_not_said_to_be_within_it(summary):
    assert "the simplest within 2 %" in str(summary)
    loss = summary.result.value / summary.fastest.value - 1
    narrower = {"search.simplest_within": loss - 0.003}
    result = pl.evaluate(summary.instance_text, summary.result.plan, overrides=narrower)
    assert "the simplest within" not in str(summary_of(result))


@pytest.mark.exhaustive
def test_the_recommendation_is_an_ordinary_result(summary, tmp_path):
    summary.result.save(tmp_path / "plan.json")
    assert pl.verify(tmp_path / "plan.json").ok
    assert summary.result.status == "feasible"
    assert summary.result.bound == summary.fastest.bound
    assert summary.result.instance.sha256 == pl.load(summary.instance_text).sha256()
    for method in ("auto", "chain"):
        assert pl.solve(summary.instance_text, method=method).plan == summary.result.plan


@pytest.mark.exhaustive
def test_the_default_is_the_fastest_and_names_the_simplest(summary):
    default = small_job()
    assert default.fastest is None
    assert default.result.is_optimal
    assert default.result.plan == summary.fastest.plan
    assert default.simplest.plan == summary.result.plan
    assert re.search(r"^simplest +[\d,]+ +-\d\.\d+ %", str(default), re.MULTILINE)
    with pytest.raises(pl.InputError, match="both --fastest and --simplest"):
        small_job(fastest=True, simplest=True)


@pytest.mark.exhaustive
def test_the_simplest_plan_stays_within_the_given_tolerance_of_the_fastest(summary):
    half = (summary.result.value / summary.fastest.value - 1) / 2
    result = pl.solve(summary.instance_text, overrides={"search.simplest_within": half})
    assert result.value <= summary.fastest.value * (1 + half)


@pytest.mark.exhaustive
def test_interleaving_counts_as_complexity():
    """The bubble of 3 / 16 makes the plain schedule more than 8 % slower."""
    fields = {"tensor": 1, "pipeline": 4, "context": 1, "simplest_within": "25 %"}
    overrides = {f"search.{name}": value for name, value in fields.items()}
    found = pl.train("llama-2-7b", "H100:4", batch=16, sequence=4096, overrides=overrides)
    assert found.fastest.plan.interleave > found.result.plan.interleave == 1
    assert found.result.value > 1.08 * found.fastest.value


@pytest.mark.exhaustive
def test_each_runner_up_is_the_best_of_its_kind(summary, every_layout):
    assert summary.runners_up
    for other in summary.runners_up:
        best = min(x.value for x in every_layout if kind(x.plan) == kind(other.plan))
        assert other.step_time == pytest.approx(best, rel=0.005)


@pytest.mark.exhaustive
def test_train_returns_the_plan_of_a_requested_baseline_method_unchanged():
    baseline = small_job(method="uniform")
    assert (baseline.result.method, baseline.fastest) == ("uniform", None)


@pytest.mark.exhaustive
def test_a_gap_does_not_hide_a_faster_plan():
    job = {"batch": 2048, "sequence": 4096, "overrides": {"search.interleave": 1}}
    loose = pl.train("kimi-k2", "H200:512", gap="50 %", fastest=True, **job)
    stopped = pl.solve(loose.instance_text, gap="50 %")
    assert loose.result.plan == stopped.plan
    assert loose.runners_up[0].step_time < stopped.value
    assert re.search(r"^fastest .*^this plan ", str(loose), re.MULTILINE | re.DOTALL)


@pytest.mark.exhaustive
def test_reserved_memory_must_fit_unless_the_margin_is_given_up():
    def reserved(**limits):
        instance = pl.instance(
            "heterogeneous_training",
            cluster={"base": "dgx_h100", "nodes": 1},
            model="llama-3-8b",
            job={"sequence": 8192, "global_batch": 128},
            search={"interleave": 1},
            limits=limits,
        )
        # A fragmented allocator, so that the share of 92 % alone is not enough.
        overrides = {"cluster.pools[0].calibration": {"base": "ideal", "reserved_share": 0.3}}
        result = pl.solve(instance, overrides=overrides)
        assert result.metrics["reserved_memory"] == pytest.approx(
            1.3 * result.metrics["peak_memory"]
        )
        return result

    capacity = 81_559 * 2**20
    assert reserved().metrics["reserved_memory"] <= capacity - 1.5 * GIB
    assert reserved(memory_share=0.95).metrics["reserved_memory"] > capacity
    unlimited = reserved(reserved=False)
    assert unlimited.metrics["reserved_memory"] > capacity
    limited = pl.load(unlimited.instance.written, overrides={"limits.reserved": True})
    violations = pl.evaluate(limited, unlimited.plan).violations
    assert {each.constraint for each in violations} == {"limits.reserved"}


@pytest.mark.exhaustive
def test_a_file_and_train_give_one_answer_in_the_same_units():
    site = {"base": "dgx_h100", "nodes": 2}
    job = {"sequence": 4096, "global_batch": 16}
    solved = pl.solve(
        pl.instance("heterogeneous_training", cluster=site, model="llama-2-13b", job=job)
    )
    trained = pl.train("llama-2-13b", "H100:16", batch=16, sequence=4096, fastest=True)
    assert solved.value == trained.result.value
    displayed = dict(shown.metrics(solved, every=True))
    memory, mfu = displayed["peak memory"], displayed["MFU"]
    assert f"{memory} allocated" in str(trained)
    assert mfu.endswith(" %")
    assert f"MFU of {float(mfu.removesuffix(' %')):.0f} %" in str(trained)


@pytest.mark.exhaustive
def test_a_nearby_batch_is_suggested_without_idle_gpus():
    def on(batch):
        return pl.train(
            "llama-3-8b", "H100:8", batch=batch, sequence=4096, overrides=NARROW_OVERRIDES
        )

    prime, even = on(31), on(32)
    assert prime.result.metrics["idle_gpus"] == 0
    gain = 32 / even.result.value / (31 / prime.result.value) - 1
    said = re.fullmatch(r"`--batch 32` gives ([\d.]+) % more samples per second.", prime.idle)
    assert float(said[1]) == pytest.approx(100 * gain, abs=2.5)
    assert even.idle is None


@pytest.mark.exhaustive
def test_less_than_a_node_is_counted_in_gpus():
    """Four is also the answer in Alpha-VLLM/LLaMA2-Accessory issue 26."""
    enough = pl.train("llama-2-13b", "A800:2", batch=4, sequence=512).enough
    assert (enough.gpus, enough.nodes, enough.argument) == (4, 1, "A800-80G:4")


def experts_on_one_node(expert, **search):
    model = {"layers": 4, "hidden": 1024, "heads": 8, "vocabulary": 1024, "gated": True}
    model |= {"kind": "transformer", "experts": 8, "experts_per_token": 2, "feed_forward": 4096}
    layout = {"tensor": 1, "pipeline": 1, "context": 1, "data": 8, "micro_batch": 8}
    return pl.solve(
        pl.instance(
            "heterogeneous_training",
            cluster={"base": "dgx_h100", "nodes": 1},
            model=model,
            job={"sequence": 16_384, "global_batch": 64},
            search=layout
            | {"expert": expert, "recompute": "none", "sharding": "optimizer"}
            | search,
        )
    )


def message(result, code):
    return next(each.message for each in result.warnings if each.code == code)


def test_the_tolerated_routing_imbalance_is_stated():
    result = experts_on_one_node(expert=8)
    # For each token and chosen expert, a layer keeps the input and three tensors of its width.
    # Small tensors add 1 %. The dispatcher holds three further copies of the received tokens.
    routed_bytes = (8 * 16_384) * 2 * 2 * (4 * (1024 + 3 * 4096) * 1.01 + 3 * 1024)
    free = 0.92 * 81_559 * 2**20 - result.metrics["peak_memory"]
    said = re.search(r"([\d.]+) times the mean load", message(result, "even-routing-assumed"))
    assert float(said[1]) == pytest.approx(1 + free / routed_bytes, abs=0.01)
    assert "any routing" in message(experts_on_one_node(expert=1), "even-routing-assumed")


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("model", "gpus", "batch", "sequence", "best"),
    [("llama-3.2-3b", "L40S:4", 128, 4096, 1), ("qwen3-0.6b", "H100:1", 1, 65_536, 8)],
)
def test_the_search_chooses_the_chunks_of_the_loss(model, gpus, batch, sequence, best):
    """Over PCIe, chunks cost more than they save; at long context, the logits need them."""
    job = {"batch": batch, "sequence": sequence, "framework": "torchtitan", "fastest": True}
    summary = pl.train(model, gpus, **job)
    fixed = {
        chunks: pl.solve(summary.instance_text, overrides={"job.loss_chunks": chunks})
        for chunks in (1, 8)
    }
    assert summary.result.plan.loss_chunks == best
    assert summary.result.value == min(x.value for x in fixed.values() if x.has_plan)
    text = " ".join(str(summary).partition("ranking")[0].split())
    assert ("chunked loss" in text) == (best > 1)


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("model", "job", "named"),
    [
        ("gemma-3-1b", {}, "cannot build this model"),
        ("qwen3-0.6b", {"framework": "torchtitan", "precision": "fp8"}, "`fp8`"),
    ],
)
def test_a_plan_without_a_launch_file_says_so(model, job, named, summary):
    refused = pl.train(model, "H100:1", batch=1, sequence=1024, **job)
    assert named in refused.launch_refusal
    assert "warning: No launch file" in str(refused)
    assert summary.launch_refusal is None


def test_explain_says_that_the_layout_is_pinned(summary):
    pins = {f"search.{name}": x for name, x in pinned_fields(summary.result.plan).items()}
    assert "this layout alone" in str(pl.explain(pl.solve(summary.instance_text, overrides=pins)))
    assert "this layout alone" not in str(pl.explain(summary.result))
