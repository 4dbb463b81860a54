"""Sizing a cluster: ranges of GPUs, the deadline, and the command for the chosen size."""

import json
import shlex

import pytest
from click.testing import CliRunner
from repeats import ALL, repeated

import planner as pl
from planner.api.training.purchase import purchase, study_text
from planner.cli.main import main
from planner.studies.sizing import size

JOB = {"batch": 48, "sequence": 2048, "overrides": ["search.pipeline=[1]", "search.context=[1]"]}


@pytest.mark.exhaustive
def test_a_deadline_uses_the_slow_end_of_the_range(preloaded_workers):
    job = {**JOB, "tokens": "1B"}
    one = pl.train("llama-3.2-1b", "A100-80G:1", **job).result.metrics["duration"]
    sizing = size("llama-3.2-1b", "A100-80G:1..2", deadline=f"{1.1 * one} s", workers=1, **job)
    assert sizing.gpus == "A100-80G:2"
    assert "If a trial run confirms the prediction, use 1 A100" in str(sizing.run.notes)
    assert "The lead" not in str(sizing.run.notes)


@pytest.mark.exhaustive
def test_a_size_between_two_doublings_is_found_and_reproduced(preloaded_workers):
    job = {**JOB, "tokens": "1B", "price": 2}
    six = pl.train("llama-3-8b", "H100:6", fastest=True, **job).result.metrics["duration"]
    sizing = size("llama-3-8b", "H100:1..8", deadline=f"{1.01 * six} s", workers=1, **job)
    rows = {row["GPUs"].split()[0]: row for row in sizing.run.decision.table().records()}
    assert list(rows) == ["1", "2", "4", "6", "8"]
    assert (rows["1"]["layout"], rows["4"]["verdict"]) == ("does not fit", "misses")
    assert rows["6"]["cost"] == pytest.approx(6 * 2 * six / 3600)
    done = CliRunner().invoke(main, [*shlex.split(sizing.command)[1:], "--json"])
    cheapest = min(rows["6"]["cost"], rows["8"]["cost"])
    assert json.loads(done.stdout)["metrics"]["cost"] == pytest.approx(cheapest)
    assert pl.study(sizing.study_text).check() == sizing.run.study.check()


def test_bisection_tries_the_last_size_between_a_miss_and_a_hit(preloaded_workers):
    job = {**JOB, "tokens": "1B"}
    # Two GPUs need about 1.5 times as long as three, and four are faster.
    three = pl.train("llama-3.2-1b", "H100:3", **job).result.metrics["duration"]
    sizing = size("llama-3.2-1b", "H100:2..4", deadline=f"{1.1 * three} s", workers=1, **job)
    assert [case.labels["GPUs"].split()[0] for case in sizing.run] == ["2", "3", "4"]


@pytest.mark.exhaustive
def test_a_larger_size_that_divides_the_batch_can_be_cheapest(preloaded_workers):
    job = {**JOB, "batch": 1200, "tokens": "1B"}
    job["overrides"] = [*JOB["overrides"], "search.tensor=[1]"]
    sizing = size("llama-3-8b", "H100:32..64", deadline="9 d", workers=1, **job)
    # Both doublings meet the deadline, but pay for idle GPUs: they use 30 and 60.
    assert sizing.gpus == "H100-80G:40"
    assert "the fewest GPU-hours" in sizing.run.headline


@repeated(("gpus", "shown"), [("16..32", ["16", "24"]), ("32", ["32"])], quick=["32"], in_ci=ALL)
def test_unused_nodes_are_dropped_within_the_range(preloaded_workers, gpus, shown):
    job = {**JOB, "overrides": [*JOB["overrides"], "search.tensor=[1]"]}
    sizing = size("llama-3-8b", f"H100:{gpus}", workers=1, **job)
    assert [case.labels["GPUs"].split()[0] for case in sizing.run] == shown


@repeated(
    ("mtbf", "text"),
    # Writing 14 bytes for each of 8.03e9 parameters takes 112 s; sqrt(2 * 112 s / 100 h) is 2.5 %.
    [("100 h", "they take 2.5 % of the time"), ("1 min", "fails too often to checkpoint")],
    quick=["100 h"],
    in_ci=ALL,
)
def test_the_report_states_the_cost_of_failures(preloaded_workers, mtbf, text):
    failures = ["cluster.storage.bandwidth=1 GB/s", f"cluster.pools[0].mtbf={mtbf}"]
    job = {**JOB, "overrides": [*JOB["overrides"], *failures]}
    assert text in " ".join(size("llama-3-8b", "H100:8", workers=1, **job).report().split())


@pytest.mark.exhaustive
def test_a_partly_used_node_has_checkpoint_overhead_and_the_title_lists_prices(preloaded_workers):
    failures = ["cluster.storage.bandwidth=1 GB/s", "cluster.pools[0].mtbf=100 h"]
    job = {**JOB, "overrides": [*JOB["overrides"], *failures], "price": "H100=2,H200=3"}
    run = size("llama-3-8b", "H100:12,H200:8", workers=1, **job).run
    assert all(row.metrics["checkpoint_overhead"] > 0 for row in run.rows)
    assert "2 per H100-80G, 3 per H200-141G; with checkpoints" in run.decision.table().full_title


def test_the_title_takes_the_gpu_type_from_the_instance(preloaded_workers):
    job = pl.train("llama-3.2-1b", "A100-80G:1", tokens="1B", price=2, **JOB).result
    axes = {"job.global_batch": [24, 48]}  # No axis names the GPUs.
    run = pl.study(job, axes=axes, choose={"minimise": "cost"}).run(workers=1)
    assert "; hourly price 2 per A100-80G;" in run.decision.table().full_title


def test_the_study_needs_no_price_deadline_or_tokens():
    asked = purchase("llama-3-8b", "H100:3..20, H200:1..2x4", **JOB)
    study = pl.study(study_text(asked.study(asked.sizes)))
    counts = [label.split()[0] for label in study.axes["GPUs"]]
    assert counts == ["3", "6", "8", "16", "20", "1x4", "2x4"]
    assert study.fields.choose.near_best == {"gpu_hours": 0.05}


@pytest.mark.parametrize(
    ("gpus", "more", "message"),
    [
        ("H100:64..8", {}, "not an increasing range"),
        ("H100:8..", {}, "not a GPU with a count"),
        ("H100:8..16", {"deadline": "30 d"}, "needs the tokens"),
        ("H100:8..16", {"deadline": "30", "tokens": "1T"}, "30 d"),
        ("H100:8..16,H200:8", {"price": "H100=2"}, r"key\] no price is given for H200"),
    ],
)
def test_an_invalid_question_is_refused(gpus, more, message):
    with pytest.raises(pl.InputError, match=message):
        size("llama-3-8b", gpus, **JOB, **more)


def test_the_command_says_when_no_size_fits(preloaded_workers, tmp_path):
    words = ["train", "llama-3-70b", "--gpus", "H100:1..2", "--batch", "8", "--sequence", "2048"]
    study, report = tmp_path / "sizes.yaml", tmp_path / "sizes.html"
    done = CliRunner().invoke(main, [*words, "--save-instance", str(study), "-o", str(report)])
    assert (done.exit_code, len(pl.study(study))) == (3, 2)
    assert "No case has a feasible plan" in report.read_text()


@pytest.mark.exhaustive
def test_only_a_bound_makes_a_deadline_infeasible(preloaded_workers):
    line = "train llama-3-8b --gpus H100:16..16 --batch 256 --sequence 4096 --tokens 100B"
    run = size("llama-3-8b", "H100:16..16", batch=256, sequence=4096, tokens="100B", gap=0.5).run
    row = run[0].row
    assert row.bound < row.objective

    for step_time, code in ((0.99 * row.bound, 3), ((row.bound + row.objective) / 2, 4)):
        deadline = row.metrics["duration"] * step_time / row.objective
        words = [*line.split(), "--gap=0.5", "--workers=1", f"--deadline={deadline:.0f}s"]
        done = CliRunner().invoke(main, words)
        assert done.exit_code == code
        assert ("No size tried can" in done.stdout) == (code == 3)
        assert "next: try more GPUs" in done.stderr


def test_more_gpus_are_not_advised_against_failures(preloaded_workers):
    words = ["train", "llama-3-8b", "--gpus", "H100:8..8", "--batch", "8", "--sequence", "2048"]
    words += ["--set", "cluster.pools[0].mtbf=1 min", "--set", "cluster.storage.bandwidth=10 MB/s"]
    done = CliRunner().invoke(main, words)
    assert done.exit_code == 3
    assert "would never finish" in done.stdout
    assert "next: check the MTBF" in done.stderr


def test_a_trainer_job_has_the_layout_names_of_trainer(preloaded_workers):
    run = size("llama-3-8b", "H100:2", batch=8, sequence=512, lora=16, workers=1).run
    (row,) = run.decision.table().records()
    assert f"Train on 2 GPUs with {row['layout']}" in run[0].result().headline
    assert row["layout"].startswith(("DDP", "FSDP2"))


@pytest.mark.exhaustive
def test_sizing_explains_that_listed_gpu_types_are_tried_separately(preloaded_workers):
    line = "train gpt2 --batch 8 --sequence 512 --tokens 1B --deadline 1s --workers 1 --gpus"
    for gpus, is_list in (("H100:1,A100-80G:1", True), ("H100:1..2", False)):
        done = CliRunner().invoke(main, [*line.split(), gpus])
        assert ("tried alone; omit --deadline" in done.stderr) == is_list
        assert ("try more GPUs" in done.stderr) != is_list
