"""`train`, a file, a study, sizing and the service give one question one plan, which can start."""

import os
import random
import re
from pathlib import Path

import pytest
from click import echo
from click.testing import CliRunner
from repeats import ALL, repeated
from serving import served

import planner as pl
from planner.api.training import train as train_module
from planner.api.training.stored import summary_of
from planner.cli.verbs.train import command
from planner.models.heterogeneous_training.costs.degrees import Degrees
from planner.models.heterogeneous_training.search_space.factory import PipelineFactory
from planner.service import intake
from planner.service.bodies import SolveBody
from planner.service.settings import Settings
from planner.solvers.contract import Budget
from planner.solvers.heterogeneous_training.search.layouts import alternatives, method
from planner.solvers.heterogeneous_training.search.layouts.narrowing import pinned_fields

QUICK = [
    ("qwen3-0.6b", "H100:8", 2048, 512, {}),
    ("llama-3-8b", "L40S:2", 16, 1024, {"lora": 8}),
    ("llama-2-7b", "H100:2,A100-80G:2", 16, 2048, {}),
]
SLOW = [
    ("llama-3-8b", "H100:16", 256, 4096, {}),
    ("llama-3-8b", "H100:16", 1024, 8192, {}),
    ("llama-3-8b", "H200:32", 32, 65_536, {}),
    ("llama-3-8b", "H100:64", 128, 8192, {"framework": "torchtitan"}),
    ("llama-3-70b", "H100:64", 512, 4096, {}),
    ("llama-3-70b", "B200:64", 128, 8192, {"precision": "fp8"}),
    ("llama-3-70b", "H100:8", 32, 2048, {"lora": 16}),
    ("llama-2-13b", "A100-80G:24", 384, 2048, {}),
    ("llama-3.2-1b", "A100-40G:8", 1024, 256, {}),
    ("mixtral-8x7b", "H100:64", 256, 4096, {}),
    ("qwen3-30b", "GB200:8", 512, 4096, {}),
    ("deepseek-v3", "H200:512", 2048, 4096, {}),
    ("llama-3-70b", "H100:64,A100-80G:32", 1024, 8192, {}),
    ("qwen3-30b", "H200:4,A100-40G:2", 96, 4096, {}),
]
SMALL = {"model": "llama-2-7b", "batch": 16, "sequence": 2048}


@pytest.fixture(scope="module")
def client(tmp_path_factory, preloaded_workers):
    with served(tmp_path_factory.mktemp("jobs")) as client:
        yield client


def short_file(model, gpus, batch, sequence, lora=None, **job):
    job |= {"global_batch": batch, "sequence": sequence}
    job |= {"adapter": {"rank": lora}} if lora else {}
    return {"problem": "heterogeneous_training", "cluster": gpus, "model": model, "job": job}


def served_plan(client, instance, **body):
    job = client.start(instance=instance, **body)
    client.ended(job)
    return client.get(f"{job}/result").json()["plan"]


@repeated(
    ("model", "gpus", "batch", "sequence", "more"),
    [*QUICK, *(pytest.param(*each, marks=pytest.mark.slow) for each in SLOW)],
    quick=["qwen3-0.6b"],
    in_ci=ALL,
)
def test_all_entry_points_give_the_same_plan(client, tmp_path, model, gpus, batch, sequence, more):
    asked = {"model": model, "gpus": gpus, "batch": batch, "sequence": sequence, **more}
    summary = pl.train(**asked, save_instance=tmp_path / "saved.yaml")
    result, file = summary.result, short_file(**asked)
    assert result.has_plan
    assert summary.launch_refusal is None
    # The stored instance also has the expert load that the solve chose.
    saved = pl.solve(tmp_path / "saved.yaml")
    assert (saved.instance.sha256, saved.plan) == (result.instance.sha256, result.plan)
    assert pl.solve(file).plan == result.plan
    [case] = pl.study(file, axes={"job.global_batch": [batch]}).run(workers=1)
    assert case.result().plan == result.plan
    if "," not in gpus:  # To sizing, several kinds of GPU are alternatives.
        [size] = pl.size(**asked, workers=1).run
        assert size.result().plan == result.plan
    form = client.post("/v1/training", json=asked).json()["instance"]
    assert served_plan(client, form) == result.data()["plan"]


@pytest.mark.exhaustive
def test_the_service_recommends_the_simplest_plan(client):
    file = short_file("llama-2-7b", "H100:4", 256, 2048) | {"search": {"pipeline": 2}}
    simplest = pl.solve(file, overrides={"search.simplest_within": "2 %"})
    assert simplest.plan != pl.solve(file).plan
    assert served_plan(client, file, recommend=True) == simplest.data()["plan"]


@pytest.mark.exhaustive
def test_only_a_requested_time_limit_adds_rounds(monkeypatch):
    rounds = []
    monkeypatch.setattr(method, "ROUND_STAGES", [rounds.append])
    file = short_file(**SMALL, gpus="H100:4")
    for is_safeguard, expected in ((True, 1), (False, 3)):
        rounds.clear()
        pl.solve(file, budget=Budget(time_limit=3600, is_safeguard=is_safeguard))
        assert len(rounds) == expected
    axes = {"job.global_batch": [16]}
    assert pl.study(file, axes=axes)._batch().budget.is_safeguard
    assert not pl.study(file, axes=axes, limits={"time": 600})._batch().budget.is_safeguard
    settings = Settings(data=Path())
    for limit in (None, 60):
        body = SolveBody(instance=file, time_limit=limit)
        assert intake.batch_of(body, settings, "").budget.is_safeguard == (limit is None)
    study = intake.study_of(intake.StudyBody(study=1, instance=file, axes=axes), settings)
    assert study._batch().budget.is_safeguard


@pytest.mark.exhaustive
def test_only_the_ranking_lists_slower_layouts(monkeypatch):
    margins = []
    shortlist = alternatives.Alternatives._shortlist

    def record(self, margin):
        margins.append(margin)
        shortlist(self, margin)

    monkeypatch.setattr(alternatives.Alternatives, "_shortlist", record)
    monkeypatch.setattr(method, "ROUND_STAGES", [])
    file = short_file("llama-2-13b", "H100:8", 16, 4096)
    file |= {"search": {"tensor": 4, "sharding": "optimizer"}}
    result = pl.solve(file)
    assert result.gap > 0.02
    assert not margins
    summary_of(result)
    assert max(margins) == alternatives.RUNNER_UP_MARGIN


@pytest.mark.exhaustive
def test_a_changed_result_gets_the_answer_of_a_fresh_question():
    result = pl.train(**SMALL, gpus="H100:8", simplest=True).result
    doubled = pl.solve(result, overrides={"cluster.pools[0].nodes": 2})
    assert doubled.metrics["gpus"] == 16
    assert doubled.plan == pl.train(**SMALL, cluster="H100:16", simplest=True).result.plan


@pytest.mark.exhaustive
def test_a_stored_result_is_ranked_within_the_restrictions_of_its_user():
    result = pl.train(**SMALL, gpus="H100:8", overrides={"search.tensor": 4}).result
    assert set(re.findall(r"\bTP \d+", str(summary_of(result)))) == {"TP 4"}


@pytest.mark.exhaustive
def test_an_older_narrowed_result_is_solved_again_among_all_layouts():
    file = short_file(**SMALL, gpus="H100:4")
    slower = pl.solve(file, overrides={"search.tensor": 4}).plan
    result = pl.solve(file | {"search": pinned_fields(slower)})
    notes = ("The instance is narrowed to the layout of this plan, the simplest within 2 %",)
    provenance = result.provenance.model_copy(update={"notes": notes})
    older = result.model_copy(update={"provenance": provenance}).sealed()
    assert pl.solve(older).plan == pl.solve(file).plan
    assert pl.solve(result).plan == result.plan != pl.solve(file).plan


@pytest.mark.exhaustive
def test_the_command_prints_the_plan_before_it_ranks_other_layouts(monkeypatch, tmp_path):
    expected, rank = str(pl.train(**SMALL, gpus="H100:4")), train_module.ranking_fields
    monkeypatch.setattr(train_module, "ranking_fields", lambda *x: echo("LATER") or rank(*x))
    arguments = f"llama-2-7b --gpus H100:4 --batch 16 --sequence 2048 -o {tmp_path}/plan.json"
    first, rest = CliRunner().invoke(command, arguments).stdout.split("LATER\n")
    assert "\nsettings " in first
    seconds = re.compile(r"(?<=`\), )[\d.]+ s")  # Of the method.
    assert seconds.sub("", first + rest) == seconds.sub("", expected) + "\n"


@pytest.mark.exhaustive
def test_speed_features_are_combined_into_a_plan_that_can_start():
    """NVIDIA measures 39,936 tokens/s per GPU with them (Megatron Bridge 26.08)."""
    job = {"batch": 512, "sequence": 4096, "precision": "mxfp8"}
    fixed = {"search.pipeline": 1, "search.tensor": 1, "search.context": 1}
    combined = pl.train("qwen3-30b", "GB200:8", **job, overrides=fixed).remedies[-1]
    assert combined.job.items() >= {("dispatcher", "hybridep"), ("cuda_graphs", "full")}
    assert "overlap_tensor" not in combined.job
    assert combined.launch_refusal is None
    assert combined.result.metrics["tokens_per_second"] / 8 == pytest.approx(39_936, rel=0.1)


@pytest.mark.exhaustive
def test_ranks_that_return_to_a_node_are_renumbered(monkeypatch, tmp_path):
    file = short_file(**SMALL, gpus="H100:2,A100-80G:2")
    hosts = [{"cluster": "h100", "replicas": 1}, {"cluster": "a100", "replicas": 1}]
    stages = [{"hosts": hosts, "layers": 16}] * 2
    plan = {"kind": "pipeline", "data": 2, "sharding": "optimizer", "stages": stages}
    result = pl.evaluate(file, plan)
    for format, name in (("megatron", "a.sh"), ("sbatch", "a.sbatch"), ("torchtitan", "a.py")):
        [path] = pl.export(result, format, tmp_path / name)
        source = re.search(r'RANKS_BY_NODE = .*?"LOCAL_RANK"]\)]\)', path.read_text(), re.DOTALL)
        for node, gpu, rank in ("000", "012", "101", "113"):
            for variable, value in (("GROUP_RANK", node), ("LOCAL_RANK", gpu), ("RANK", "")):
                monkeypatch.setenv(variable, value)
            exec(source[0], {"os": os})
            assert os.environ["RANK"] == rank
    with pytest.raises(pl.CapabilityError, match="consecutive_ranks=true"):
        pl.export(result, "rank-placement", tmp_path / "order.yaml")
    for is_required in (False, True):
        view = pl.load(file, overrides={"search.consecutive_ranks": is_required}).view
        built = PipelineFactory(view).build(Degrees.of(result.plan), view.places(result.plan))
        assert (built is None) == is_required


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(10))
def test_every_plan_on_a_mixed_cluster_has_a_launch_script(seed, tmp_path):
    draw = random.Random(seed)
    kinds = draw.sample(["H100", "H200", "A100-80G", "A100-40G", "L40S"], 2)
    gpus = ",".join(f"{kind}:{draw.choice([4, 6, 8, 16])}" for kind in kinds)
    file = short_file(draw.choice(["llama-3-8b", "llama-2-13b", "qwen3-14b"]), gpus, 96, 2048)
    [script] = pl.export(pl.solve(file), "megatron", tmp_path / "start.sh")
    assert "exec torchrun" in script.read_text()
    if "RANKS_BY_NODE" in script.read_text():
        ordered = pl.solve(file, overrides={"search.consecutive_ranks": True})
        assert ordered.bound_verified
        assert "RANKS_BY_NODE" not in pl.export(ordered, "megatron", script)[0].read_text()
