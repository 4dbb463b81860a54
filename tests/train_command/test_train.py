"""`train`: the cluster that it assumes, and the advice around its plan."""

import re

import pytest
from narrow_search import NARROW_OVERRIDES

import planner as pl
from planner.api.training.question import read_tokens
from planner.api.training.stored import summary_of
from planner.api.training.summary.outline import outline
from planner.api.training.train import solve_draft
from planner.loading.shared.gpus import cluster_of, read_gpus
from planner.models.descriptions.hardware import catalog
from planner.pictures import pictures_of
from planner.results import shown


def pools(gpus):
    return pl.Cluster(**cluster_of(read_gpus(gpus))).pools


@pytest.fixture(scope="module")
def summary():
    return pl.train("llama-3-8b", {"H100": 8}, batch=16, sequence=8192, tokens="1T")


@pytest.mark.parametrize("name", catalog("gpus"))
def test_every_gpu_of_the_catalog_has_a_usual_node(name):
    (pool,) = pools(f"{name}:16")
    assert pool.gpus == 16
    assert pool.nics[0].count >= 1


@pytest.mark.parametrize("gpus", ["h100:16", " H100-80GB = 16, ", "H100:8,H100:8", "H100:2x8"])
def test_every_spelling_of_a_gpu_list_gives_the_same_pools(gpus):
    assert pools(gpus) == pools({"H100": 16})


@pytest.mark.parametrize(("gpus", "domain"), [(4, 4), (64, 64), (72, 72), (128, 64), (144, 72)])
def test_a_gb200_nvlink_domain_uses_the_whole_rack_or_64_of_its_72_gpus(gpus, domain):
    (pool,) = pools(f"GB200:{gpus}")
    assert (pool.gpus_per_node, pool.gpus_per_domain) == (4, domain)


def test_gpus_beyond_whole_nodes_form_a_smaller_node():
    shapes = [(x.name, x.nodes, x.gpus_per_node, x.nics[0].count) for x in pools("H100:20")]
    assert shapes == [("h100", 2, 8, 8), ("h100_2", 1, 4, 4)]


def test_pools_always_have_a_fabric_in_common():
    def fabrics(gpus):
        return [[nic.fabric for nic in pool.nics] for pool in pools(gpus)]

    assert fabrics("H100:8,A100-40G:8") == [["ib"], ["ib"]]
    assert fabrics("H100:8,RTX-4090:8") == [["ib", "ethernet"], ["ethernet"]]


@pytest.mark.parametrize("written", ["15T", "15e12", "15000B", "15 trillion", 15e12])
def test_every_notation_of_a_token_count_parses_to_the_same_number(written):
    assert read_tokens(written) == 15e12


@pytest.mark.exhaustive
def test_days_follow_from_the_step_time(summary):
    steps = 1e12 / (16 * 8192)
    assert summary.days == pytest.approx(steps * summary.result.value / 86_400)


@pytest.mark.exhaustive
def test_mfu_counts_masked_attention_and_flop_per_second_do_not(summary):
    """Llama 3 8B at 8,192 tokens has 51.47 GFLOP per token (NVIDIA's performance tables)."""
    tokens_per_gpu = 16 * 8192 / summary.result.value / 8
    executed = 51.47e9 * tokens_per_gpu / 989e12
    masked = 32 * 3 * 2 * 4096 * 8192 * tokens_per_gpu / 989e12
    text = str(pl.explain(summary.result))
    teraflops = int(re.search(r"(\d+) TFLOP/s", text)[1])
    assert teraflops == pytest.approx(989 * executed, abs=5.5)
    (mfu,) = map(int, re.findall(r"MFU of (\d+) %", str(summary)))
    assert mfu == pytest.approx(100 * (executed + masked), abs=0.55)
    assert "a share of the bf16 peak" in text


def test_runners_up_differ_in_kind_and_have_the_stated_time(summary):
    plans = [summary.result.plan, *(other.plan for other in summary.runners_up)]
    kinds = {
        (x.stages[0].tensor, len(x.stages), x.effective_sharding == "optimizer") for x in plans
    }
    assert len(kinds) == len(plans) == 4
    for other in summary.runners_up:
        priced = pl.evaluate(summary.instance_text, other.plan)
        assert not priced.violations
        assert priced.value == pytest.approx(other.step_time, rel=1e-9)


@pytest.mark.exhaustive
def test_enough_nodes_have_a_plan_and_one_fewer_has_none():
    def on(nodes):
        pool = {"name": "own", "nodes": nodes, "gpus_per_node": 2, "gpu": "A100-40G"}
        site = pl.Cluster(pools=[pool | {"nics": [{"fabric": "ib", "profile": "HDR"}]}])
        few = {"search.interleave": 1, "search.micro_batch": 1}
        return pl.train("llama-3-8b", cluster=site, batch=4, sequence=1024, overrides=few)

    enough = on(1).enough
    assert (enough.pool, enough.gpus, enough.argument) == ("own", 2 * enough.nodes, None)
    assert on(enough.nodes).result.has_plan
    assert on(enough.nodes - 1).result.is_infeasible


@pytest.mark.exhaustive
def test_a_job_that_does_not_fit_lists_only_changes_that_were_tried():
    answer = str(pl.train("llama-3-8b", "H100:1", batch=8, sequence=1024))
    assert "Each change below makes it fit." in " ".join(answer.split())
    assert "to change" not in answer


@pytest.mark.exhaustive
def test_a_plan_with_idle_gpus_suggests_a_batch_size_that_uses_them_all():
    def on(batch):
        plain = {"search.pipeline": 1, "search.micro_batch": 1}
        return pl.train("gpt2-xl", "H100:7", batch=batch, sequence=1024, overrides=plain)

    idle, busy = on(64), on(63)
    gain = 63 / busy.result.value / (64 / idle.result.value) - 1
    said = "The plan leaves 3 of 7 GPUs idle."
    assert idle.idle.startswith(f"{said} `--batch 63` uses all and gives ")
    assert int(re.search(r"(\d+) % more", idle.idle)[1]) <= round(100 * gain)
    assert busy.idle is None
    assert said in idle.result.provenance.notes
    assert "`job.global_batch=63` uses all" in " ".join(str(pl.explain(idle.result)).split())


@pytest.mark.exhaustive
@pytest.mark.parametrize(("search", "hints"), [({}, 1), ({"interleave": 1}, 0)])
def test_a_large_bubble_hints_at_interleaving_unless_it_was_ruled_out(search, hints):
    result = pl.solve(
        pl.instance(
            "heterogeneous_training",
            cluster={"base": "dgx_h100", "nodes": 1},
            model={"architecture": "llama-3-8b", "sequence": 2048},
            training={"global_batch": 8},
            search={"pipeline": 8, "micro_batch": 1, "recompute": "none", **search},
        )
    )
    assert " ".join(result.provenance.notes).count("`search.interleave") == hints
    assert str(pl.explain(result)).count("`search.interleave") == hints


@pytest.mark.parametrize(
    ("seconds", "metrics", "text"),
    [
        (7.8503, {"expected_error": 0.13}, "7.9 s ± 13 %"),
        (10.44, {"expected_error": 0.06}, "10.4 s ± 6 %"),
        (0.71161, {"expected_error": 0.06}, "710 ms ± 6 %"),
        (115.49, {"expected_error": 0.2}, "120 s ± 20 %"),
        (8.01, {"expected_error": 0.1}, "8.0 s ± 10 %"),
        (7.8503, {"expected_error": None}, "7.85 s (error unknown)"),
        (7.8503, {}, "7.8503 s"),
    ],
)
def test_a_prediction_is_rounded_according_to_its_expected_error(seconds, metrics, text):
    objective = pl.Objective(name="iteration_time", value=seconds, unit="s")
    assert shown.predicted(objective, "heterogeneous_training", metrics) == text


def test_every_view_of_a_result_shows_the_error(summary):
    result = summary.result
    low, high = (
        float(f"{16 * 8192 / result.value / ratio:.3g}")
        for ratio in reversed(shown.time_range(result.metrics))
    )
    for view in (summary, result, result._repr_html_(), summary._repr_html_()):
        assert f"likely {low:,.0f} to {high:,.0f} tokens/s" in " ".join(str(view).split())


def test_a_cluster_without_nodes_has_no_plan():
    down = {"cluster.pools[0].nodes": 0}
    summary = pl.train("gpt2", "H100:1", batch=1, sequence=1024, overrides=down)
    assert summary.result.is_infeasible
    assert "No cluster has a node" in str(summary)


@pytest.mark.exhaustive
def test_mixed_gpus_are_compared_with_the_fastest_alone(summary):
    def on(gpus):
        return pl.train("gpt2-xl", gpus, batch=64, sequence=1024, overrides=NARROW_OVERRIDES)

    mixed, alone = on("A100-40G:2,V100-32G:2"), on("A100-40G:2")
    gain = 100 * (alone.result.value / mixed.result.value - 1)
    assert mixed.mixing.startswith(f"{gain:.2g} % more throughput")
    assert mixed.mixing.endswith("the 2 A100-40G alone.")
    assert summary.mixing is None
    for run, lacks_bf16 in ((mixed, True), (alone, False)):
        assert any(each.code == "gpu-lacks-bf16" for each in run.result.warnings) == lacks_bf16


def stored(result, folder):
    result.save(folder / "result.json")
    return pl.Result.load(folder / "result.json")


@pytest.mark.exhaustive
def test_a_stored_recommendation_has_the_same_metrics_and_ranking(tmp_path):
    job = {"batch": 256, "sequence": 2048, "tokens": "1T", "overrides": {"search.pipeline": 2}}
    summary = pl.train("llama-2-7b", "H100:4", **job, price=2, simplest=True)
    assert summary.fastest is not None
    first, again = outline(summary), outline(summary_of(stored(summary.result, tmp_path)))
    labels = [each.label for each in first.metrics]
    assert labels == ["per GPU", "duration", "cost", "memory"]
    assert again.metrics == first.metrics
    assert [each.rows for each in again.answer] == [each.rows for each in first.answer]


def test_the_ranking_has_the_memory_that_each_plan_evaluates_to(summary):
    rows = [row for row in outline(summary).answer[1].rows if row[0] == "runner-up"]
    for row, other in zip(rows, summary.runners_up, strict=True):
        peak = pl.evaluate(summary.instance_text, other.plan).metrics["peak_memory"]
        assert row[3] == f"{peak / 2**30:.1f}"


def test_a_given_slower_plan_is_not_called_recommended(summary):
    given = pl.evaluate(summary.instance_text, summary.runners_up[-1].plan)
    ranking = outline(summary_of(given)).answer[1]
    assert (ranking.rows[0][0], ranking.rows[ranking.chosen][0]) == ("fastest", "this plan")


@pytest.mark.exhaustive
def test_every_view_gives_the_answer_before_the_proof(summary):
    metrics = (x.value for x in outline(summary).metrics)
    parts = ["this plan", "best possible", *metrics, "runner-up", "16 x 8,192", "Branch and bound"]
    report = re.sub("<figure.*?</figure>", "", pl.report(summary.result), flags=re.DOTALL)
    for view in (str(summary), summary._repr_html_(), report):
        positions = [view.index(part) for part in parts]
        assert positions == sorted(positions)


@pytest.mark.exhaustive
def test_what_does_not_fit_has_its_breakdown_and_remedies_also_when_stored(tmp_path):
    summary = pl.train("llama-3-8b", "A100-40G:1", batch=8, sequence=1024, price=2)
    said = outline(summary)
    assert "of llama-3-8b does not fit on 1 A100-40G." in said.headline
    # 8.03e9 parameters of 2, 4 and 12 bytes.
    assert "weights 15.0, gradients 29.9, optimizer 89.7" in said.metrics[0].details[1]
    assert str(summary).count("fewest") == 1
    result = stored(summary.result, tmp_path)
    (remedies,) = outline(summary_of(result)).answer
    assert remedies.rows == said.answer[0].rows
    assert all("--price A100-40G=2" in command for command in remedies.commands)
    assert all(x.command in " ".join(result.provenance.notes) for x in summary.remedies)
    assert [each.name for each in pictures_of(result)] == ["memory"]


@pytest.mark.parametrize(
    ("framework", "sharding", "name"),
    [
        ("transformers", "none", "DDP"),
        ("transformers", "parameters", "FSDP2"),
        ("deepspeed", "gradients", "DeepSpeed ZeRO-2"),
    ],
)
def test_trainer_jobs_are_described_in_the_terms_of_the_trainer(framework, sharding, name):
    fixed = {"search.sharding": sharding, "search.micro_batch": 2, "search.recompute": "full"}
    summary = pl.train(
        "gpt2", "H100:2", batch=12, sequence=512, framework=framework, overrides=fixed
    )
    settings = f"{name}, batch 2 per device, gradient accumulation 3, gradient checkpointing."
    assert settings in summary.result.headline
    assert not re.search("TP|PP|Megatron|overlap_tensor|nics|no plan", str(summary))


@pytest.mark.exhaustive
def test_one_stage_has_no_plot_of_one_bar_and_a_peak_without_gradients_names_its_moment():
    summary = pl.train("llama-3-8b", "H100:1", batch=1, sequence=4096, lora=16)
    assert re.search("before the backward pass.*gradients 0.0", str(outline(summary).metrics))
    (plot,) = pictures_of(summary.result)
    assert len(plot.figure.axes[0].patches) > 3
    assert pl.plot(summary.result, "layers").axes  # It can still be asked for.


def two_rooms(second_gpu, first_nodes, model, **job):
    """Return a job on H100 with InfiniBand and two nodes with RoCE, which share only TCP."""
    tcp = {"fabric": "eth", "profile": "TCP-100"}
    infiniband = {"fabric": "ib", "profile": "NDR", "count": 8}
    roce = {"fabric": "roce", "profile": "RoCE-200", "count": 2}
    pools = [
        {"name": "ib", "nodes": first_nodes, "gpu": "H100-80G", "nics": [infiniband, tcp]},
        {"name": "roce", "nodes": 2, "gpu": second_gpu, "nics": [roce, tcp]},
    ]
    document = {"problem": "heterogeneous_training", "schema_version": 2}
    return document | {"cluster": {"pools": pools}, "model": model, "job": job}


@pytest.mark.exhaustive
def test_the_memory_row_shows_the_pool_with_least_memory_left():
    """The H100s allocate more, but use about half of their memory; the A100s are nearly full."""
    result = pl.solve(two_rooms("A100-40G", 1, "llama-2-13b", sequence=4096, global_batch=128))
    (memory,) = [row for row in outline(summary_of(result)).metrics if row.label == "memory"]
    assert memory.details[0].endswith("of 40.0 per GPU in `roce`")
    assert float(memory.value.removesuffix(" GiB")) * 2**30 < result.metrics["peak_memory"]


@pytest.mark.exhaustive
def test_a_wide_gap_of_spread_stages_is_explained():
    job = two_rooms("A100-80G", 2, "llama-2-7b", sequence=2048, global_batch=256)
    spread = pl.solve(job)
    assert spread.plan.spread
    assert "Only a weak bound is known" in outline(summary_of(spread)).comparison.note

    consecutive = pl.solve(job, overrides=["search.spread_stages=false"])
    assert "weak bound" not in outline(summary_of(consecutive)).comparison.note


@pytest.mark.exhaustive
def test_an_idle_pool_is_said_to_gain_nothing():
    """A step of a few dozen milliseconds cannot pay for sends over TCP."""
    result = pl.solve(two_rooms("A100-40G", 1, "gpt2", sequence=1024, global_batch=8))
    (pool,) = {host.cluster for stage in result.plan.stages for host in stage.hosts}
    assert f"no gain over using `{pool}` alone" in outline(summary_of(result)).comparison.note


@pytest.mark.exhaustive
@pytest.mark.parametrize(("model", "gpus"), [("gpt2", "H100:2"), ("llama-3-8b", "H100:1")])
def test_the_answer_says_once_that_the_time_limit_ended_its_advice(model, gpus):
    job = {"batch": 8, "sequence": 1024, "overrides": NARROW_OVERRIDES}
    draft = solve_draft(model, gpus, cluster=None, time_limit=3600, **job)
    draft.run.reserve = 3600

    answer = str(draft.with_advice(None))
    assert answer.count("The time limit ended the search for advice.") == 1
    assert "No change that fits" not in answer
    assert "was stopped" not in answer


@pytest.mark.exhaustive
def test_only_explain_shows_how_to_change_the_assumptions():
    job = {"batch": 8, "sequence": 1024}
    summary = pl.train("gpt2", "H100:1", **job)
    for answer in (str(summary), str(summary.result)):
        assert "to change" not in answer
        assert "time limit" not in answer

    row = str(pl.explain(summary.result)).partition("to change")[2]
    options = re.findall(r"--set\s+(\S+\w)", row)
    assert len(options) == 3
    for option in options:
        assert pl.solve(summary.instance_text, overrides=[option]).has_plan

    # These fields do not exist in a file without `cluster` and `job`.
    expanded = pl.evaluate(summary.result.instance.data, summary.result.plan)
    assert "to change" not in str(pl.explain(expanded))
