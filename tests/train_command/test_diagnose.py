"""`diagnose` and `planner train --from`."""

import json

import pytest
from click import echo
from click.testing import CliRunner

import planner as pl
from planner.api.training import train as train_module
from planner.cli.verbs import import_, train
from planner.formats import get_format
from planner.formats.frameworks.configuration import Supplied
from planner.formats.frameworks.reading import read_configuration
from planner.formats.heterogeneous_training.run_rows import read_runs
from planner.formats.options import Options

LLAMA = (
    "--num-layers 32 --hidden-size 4096 --ffn-hidden-size 14336 --num-attention-heads 32 --swiglu "
    "--group-query-attention --num-query-groups 8 --vocab-size 128256 --disable-bias-linear "
    "--untie-embeddings-and-output-weights --seq-length 4096 --bf16 --micro-batch-size 1 "
    "--global-batch-size 16"
)
WASTEFUL = "--tensor-model-parallel-size 4 --recompute-granularity full --recompute-num-layers 1"


def flags_of(text):
    return dict(f"--{each.strip()}".partition(" ")[::2] for each in text.split("--")[1:])


def script(folder, text, changes=()):
    """Write a script, edited as the printed changes say."""
    flags = flags_of(f"{LLAMA} {text}")
    environment = ""
    for action, name, *rest in (str(change).split() for change in changes):
        if action == "remove":
            del flags[name]
        elif name == "export":
            environment = rest[0]
        else:
            flags[name] = " ".join(rest).partition(" instead of")[0]
    lines = [
        f"{environment} torchrun --nproc-per-node 4 pretrain_gpt.py",
        *map(" ".join, flags.items()),
    ]
    (folder / "run.sh").write_text(" \\\n".join(lines))
    return folder / "run.sh"


def evaluated(path):
    imported = pl.import_(path)
    return pl.evaluate(imported, imported.plan)


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("flags", "overrides"),
    [
        (WASTEFUL, {"search.sharding": "parameters"}),
        ("--use-torch-fsdp2 --recompute-activations", {"search.pipeline": 4}),
        ("--pipeline-model-parallel-size 4 --num-virtual-stages-per-pipeline-rank 2", {}),
        ("--num-layers 8 --num-experts 8", {"search.tensor": 2, "search.expert": 4}),
    ],
)
def test_the_printed_changes_give_the_recommended_plan(tmp_path, flags, overrides):
    best = pl.diagnose(script(tmp_path, flags), "H100", overrides=overrides).recommended
    assert evaluated(script(tmp_path, flags, best.changes)).metrics == best.result.metrics


@pytest.mark.slow
@pytest.mark.parametrize(
    "flags",
    [
        "--recompute-activations --context-parallel-size 4",
        "--use-megatron-fsdp --data-parallel-sharding-strategy optim_grads",
        "--use-megatron-fsdp --data-parallel-sharding-strategy optim_grads_params "
        "--num-distributed-optimizer-instances 2",
        "--num-experts 4 --tensor-model-parallel-size 2 --sequence-parallel",
    ],
)
def test_an_unusual_layout_lies_within_the_saved_search(tmp_path, flags):
    found = pl.diagnose(script(tmp_path, f"--num-layers 4 {flags}"), "H100")
    assert (found.corrected.value, found.corrected.violations) == (found.current.value, ())
    assert len(pl.load(found.result.instance.data).view.ranges.shardings) > 1
    assert pl.verify(found.result)


@pytest.mark.exhaustive
def test_a_script_with_the_recommended_changes_gets_no_further_recommendation(tmp_path):
    first = pl.diagnose(script(tmp_path, WASTEFUL), "H100")
    assert "faster with the changes" in first.verdict
    assert "add --overlap-grad-reduce" in str(first)
    second = pl.diagnose(script(tmp_path, WASTEFUL, first.recommended.changes), "H100")
    assert (second.recommended, second.assumed_settings) == (None, ())
    assert second.current.metrics == first.recommended.result.metrics
    assert pl.verify(second.result)
    without = [each for each in first.recommended.changes if "overlap" not in each.name]
    third = pl.diagnose(script(tmp_path, WASTEFUL, without), "H100")
    assert "is uncertain" in third.verdict


@pytest.mark.exhaustive
def test_a_layout_that_does_not_fit_gets_its_smallest_change(tmp_path):
    flags = "--tensor-model-parallel-size 4 --micro-batch-size 16"
    found = pl.diagnose(script(tmp_path, flags), "H100")
    assert "does not fit" in found.verdict
    assert "activations" in str(found)
    assert [each.name for each in found.repair.changes if each.old] == ["--micro-batch-size"]
    assert not evaluated(script(tmp_path, flags, found.repair.changes)).violations


@pytest.mark.exhaustive
def test_fused_attention_needs_transformer_engine(tmp_path):
    found = pl.diagnose(script(tmp_path, f"{WASTEFUL} --transformer-impl local"), "H100")
    assert "set --transformer-impl transformer_engine" in str(found)
    assert found.recommended.changes[0].name.endswith("parallel-size")


@pytest.mark.exhaustive
def test_an_impossible_layout_is_explained(tmp_path):
    found = pl.diagnose(script(tmp_path, "--micro-batch-size 3"), "H100")
    assert "does not divide the global batch" in found.verdict
    assert "set --micro-batch-size" in str(found)


@pytest.mark.exhaustive
def test_remedies_are_spelled_in_the_keys_of_the_file(tmp_path):
    path = tmp_path / "sft.yaml"
    path.write_text("model_name_or_path: meta-llama/Llama-3.1-8B\nper_device_train_batch_size: 1\n")
    found = pl.diagnose(path, "RTX-4090:1", root=tmp_path)
    assert "No other layout fits" in found.verdict
    assert "add load_in_4bit: true" in str(found)


@pytest.mark.exhaustive
def test_a_log_is_compared_with_the_prediction(tmp_path):
    steps = [
        f"iteration 1/ 9 | elapsed time per iteration (ms): {time} | global batch size: {batch} |"
        for time, batch in ((900, 8), (90000, 16), (9000, 16), (9100, 16), (50000, 16), (9000, 16))
    ]
    flags = f"{WASTEFUL} --transformer-impl transformer_engine --world-size 4"
    found = pl.diagnose(log(tmp_path, flags, *steps), "H100")
    assert found.logged_step_time == 9.1
    assert "does not explain" in str(found)
    (tmp_path / "runs.csv").write_text(found.run_table)
    (run,) = read_runs(tmp_path / "runs.csv", Options(get_format("training-runs"), {})).runs
    assert pl.evaluate(run.instance, run.plan).value == pytest.approx(found.current.value)
    fitted = tmp_path / "mine.yaml"
    arguments = ["training-runs", str(tmp_path / "runs.csv"), "-o", str(fitted)]
    assert CliRunner().invoke(import_.command, arguments).exit_code == 0
    constants = {"clusters[0].calibration": pl.load(fitted).data()["clusters"][0]["calibration"]}
    calibrated = pl.evaluate(pl.load(run.instance, overrides=constants), run.plan).value
    assert abs(calibrated - 9.1) < abs(found.current.value - 9.1)


@pytest.mark.exhaustive
def test_train_from_and_import_read_a_script_on_the_command_line(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    script(tmp_path, "--tensor-model-parallel-size $TP --fp8-format hybrid")
    ran = CliRunner().invoke(train.command, "--from run.sh --gpus H100 --define TP=4 --json")
    result = json.loads(ran.stdout)
    assert result["instance"]["data"]["training"]["precision"] == "fp8"
    assert any(note.startswith("Change: set --tensor") for note in result["provenance"]["notes"])
    CliRunner().invoke(import_.command, "run.sh --option define=TP=4 -o job.yaml")
    assert pl.evaluate("job.yaml", "job.plan.json").metrics["tensor"] == 4


@pytest.mark.exhaustive
def test_a_t4_has_no_flash_attention_in_either_plan(tmp_path):
    planned = pl.train("llama-3.2-1b", "T4:1", batch=2, sequence=4096, lora=8)
    assert "fp16, Hugging Face Trainer" in str(planned)
    pl.export(planned.result, "trl", tmp_path / "sft.yaml")
    found = pl.diagnose(tmp_path / "sft.yaml", "T4:1")
    assert found.current.value == planned.result.value
    assert found.summary.result.instance.data["training"]["flash_attention"] is False

    # SDPA stores no scores, which would take 16 GiB without checkpointing.
    assert found.summary.result.plan.stages[0].recompute == "none"


@pytest.mark.exhaustive
def test_an_old_script_gets_only_flags_of_its_version(tmp_path):
    path = script(tmp_path, f"{WASTEFUL} --data-impl mmap --fp16")
    found = pl.diagnose(path, "H100", define={"bf16": False})
    added = {each.name for each in found.recommended.changes if each.old is None}
    assert "--use-flash-attn" in added
    assert not added & {"--cross-entropy-loss-fusion", "--overlap-grad-reduce"}
    assert "fp16, Megatron-LM" in str(found)


def test_a_missing_count_of_gpus_is_asked_for(tmp_path):
    (tmp_path / "run.sh").write_text(LLAMA)
    with pytest.raises(pl.InputError, match="does not say how many"):
        pl.diagnose(tmp_path / "run.sh", "H100")


def test_a_script_keeps_its_own_gpus_if_its_batch_cannot_use_more(tmp_path):
    found = pl.diagnose(script(tmp_path, f"{WASTEFUL} --global-batch-size 3 --new-gate"), "H100:8")
    assert found.current.metrics["gpus"] == 4
    assert found.verdict.startswith("run.sh, read without 1 unknown setting, fits")


def log(folder, text, *lines):
    """Write the log of a version that has only these arguments."""
    flags = flags_of(f"{LLAMA} --world-size 8 {text}")
    rows = [f"{name[2:].replace('-', '_')} ...... {value or True}" for name, value in flags.items()]
    (folder / "log").write_text("".join(f"[default0]:  {row}\n" for row in [*rows, *lines]))
    return folder / "log"


@pytest.mark.exhaustive
@pytest.mark.parametrize("write", [script, log])
def test_a_version_without_a_distributed_optimizer_is_not_given_one(tmp_path, write):
    flags = "--num-layers 8 --tensor-model-parallel-size 4 --activations-checkpoint-method uniform"
    path = write(tmp_path, f"{flags} --distribute-checkpointed-activations")
    best = pl.diagnose(path, "H100", overrides={"search.pipeline": 1}).recommended
    assert [each.name for each in best.changes if each.old is None and "--" in each.name] == []
    assert "--distribute-checkpointed-activations" in [each.name for each in best.changes]
    assert read_configuration(path, Supplied())[0].search["recompute"] == ["none", "full"]
    wished = pl.diagnose(path, "H100", overrides={"job.cuda_graphs": "partial"})
    assert "--cuda-graph-impl transformer_engine (needs a newer version)" in str(wished)


def test_a_v100_is_not_given_flash_attention(tmp_path):
    path = script(tmp_path, f"{WASTEFUL} --num-layers 4 --data-impl mmap --fp16")
    assert "--use-flash-attn" not in str(pl.diagnose(path, "V100-32G", define={"bf16": False}))


@pytest.mark.exhaustive
def test_a_logs_memory_is_shown_and_its_derived_arguments_are_not_edited(tmp_path):
    lines = [
        f"elapsed time per iteration (ms): 900\nmemory (MB) | allocated: 9 | max allocated: {peak}"
        for peak in (20480.25, 10240.0)
    ]
    path = log(tmp_path, f"{WASTEFUL} --expert-tensor-parallel-size 4", *lines)
    text = str(pl.diagnose(path, "H100", overrides={"search.tensor": 2}))
    assert "20.0 GiB per GPU," in text
    assert "set --tensor-model-parallel-size 2" in text
    assert "--expert-tensor" not in text


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("flags", "per_logit"),
    [
        ("", 2 + 4),
        ("--cross-entropy-loss-fusion", 2 + 4),
        ("--cross-entropy-fusion-impl te", 2 + 4),
        ("--cross-entropy-loss-fusion --cross-entropy-fusion-impl te", 4.212),
    ],
)
def test_only_transformer_engine_avoids_a_wide_copy_of_the_logits(tmp_path, flags, per_logit):
    metrics = evaluated(script(tmp_path, f"{WASTEFUL} {flags}")).metrics
    assert metrics["memory_logits"] == pytest.approx(per_logit * 4096 * 128_256 / 4)


@pytest.mark.exhaustive
def test_the_verdict_is_printed_and_saved_before_the_advice(tmp_path, monkeypatch):
    path = script(tmp_path, WASTEFUL)
    saved = tmp_path / "plan.json"
    expected = pl.diagnose(path, "H100")
    rank = train_module.ranking_fields

    def rank_later(*arguments):
        assert json.loads(saved.read_text())["plan"] == expected.result.data()["plan"]
        assert pl.verify(saved).ok
        echo("LATER")
        return rank(*arguments)

    monkeypatch.setattr(train_module, "ranking_fields", rank_later)
    done = CliRunner().invoke(train.command, f"--from {path} --gpus H100 -o {saved}")
    first, rest = done.stdout.split("LATER\n")
    assert "\nchange " in first
    assert first + rest == f"{expected}\n"


GATHER = "--overlap-param-gather"
OVERLAPPED = f"--num-layers 8 --use-distributed-optimizer --overlap-grad-reduce {GATHER}"
STAGES = "--pipeline-model-parallel-size"


def diagnosed_with(folder, flags, interleave=1):
    layout = {"tensor": 1, "pipeline": 2, "context": 1, "micro_batch": 1, "interleave": interleave}
    overrides = {f"search.{name}": value for name, value in layout.items()}
    return pl.diagnose(script(folder, flags), "H100", overrides=overrides)


@pytest.mark.exhaustive
def test_an_overlapped_gather_is_removed_from_a_plain_pipeline(tmp_path):
    flags = f"{OVERLAPPED} {STAGES} 2 --recompute-granularity full"
    found = diagnosed_with(tmp_path, flags)
    text = " ".join(str(found).split())
    assert f"In your layout, {GATHER} makes the stages gather their parameters one after" in text
    assert f"remove {GATHER}" in text
    assert GATHER not in text.partition("as if it had")[2].partition(".")[0]
    assert GATHER not in script(tmp_path, flags, found.recommended.changes).read_text()

    interleaved = diagnosed_with(tmp_path, flags, interleave=2).recommended
    assert GATHER in script(tmp_path, flags, interleaved.changes).read_text()


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    "flags",
    [
        OVERLAPPED,
        f"{OVERLAPPED} {STAGES} 2 --num-virtual-stages-per-pipeline-rank 2",
        f"{OVERLAPPED} {STAGES} 4",  # One replica gathers nothing.
        f"{OVERLAPPED.removesuffix(GATHER)} {STAGES} 2",
    ],
)
def test_gather_overlap_is_not_removed_outside_a_plain_pipeline(tmp_path, flags):
    found = diagnosed_with(tmp_path, flags)
    assert GATHER not in [each.name for each in found.assumed_settings]
    assert "one after another" not in " ".join(str(found).split())


@pytest.mark.parametrize(
    ("sequence", "edited"),
    [(2048, {"--seq-length"}), (16_000, {"--seq-length", "--max-position-embeddings"})],
)
def test_another_sequence_is_written_into_a_script_of_megatron(tmp_path, sequence, edited):
    path = script(tmp_path, "--max-position-embeddings 8192")
    as_written = pl.diagnose(path, "H100", time_limit=0.001)
    found = pl.diagnose(path, "H100", sequence=sequence, batch=16, time_limit=0.001)

    further = set(found.assumed_settings) - set(as_written.assumed_settings)
    assert {change.name: change.new for change in further} == dict.fromkeys(edited, str(sequence))
    assert "unknown setting" not in found.verdict
