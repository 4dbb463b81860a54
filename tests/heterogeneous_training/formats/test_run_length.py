"""Launch files hold or name the planned length of the run, and the priced checkpoint interval."""

import pytest
import yaml
from fork_plans import FOR_DEEPSPEED
from launch_plans import job, pipeline
from repeats import repeated

import planner as pl

RUN_KEYS = ("num_train_epochs", "max_steps", "save_steps")
PACKED = {"packing": True, "mean_sequence": 1024}


def planned(framework="transformers", *, mtbf=None, **training):
    """Return a plan whose step has 64 sequences of 4,096 tokens, which are 262,144 tokens."""
    instance = job("llama-2-7b", nodes=1, framework=framework, **training)
    if mtbf:
        instance["clusters"][0]["mtbf"] = mtbf
        instance["storage_bandwidth"] = "2 GB/s"
    sharding = "parameters" if framework in ("transformers", "torchtitan") else "optimizer"
    return pl.evaluate(instance, pipeline([32], data=8, sharding=sharding))


def run_settings(result, tmp_path):
    result.save(tmp_path / "plan.json")
    (path,) = pl.export(tmp_path / "plan.json", "trl", tmp_path / "sft.yaml")
    settings = yaml.safe_load(path.read_text())
    return {key: settings[key] for key in RUN_KEYS if key in settings}


@repeated(
    "case",
    [
        ({"samples": 50_000}, {"num_train_epochs": 1}),
        ({"tokens": 1e9, "steps": 5, "epochs": 2}, {"max_steps": 3815}),
        ({"epochs": 1}, {"num_train_epochs": 1}),
        ({}, {}),
        ({"samples": 50_000, "epochs": 2.5} | PACKED, {"num_train_epochs": 2.5}),
        ({"samples": 50_000, "steps": 700}, {"max_steps": 700}),
        ({"tokens": 1e9, "mean_sequence": 1024}, {"max_steps": 15_259}),
        ({"tokens": 1e9} | PACKED, {"max_steps": 3815}),
    ],
    quick=3,
    in_ci=8,
)
def test_trl_gets_the_stated_length(case, tmp_path):
    training, expected = case
    assert run_settings(planned(**training), tmp_path) == expected


def test_trl_saves_at_the_priced_interval(tmp_path):
    result = planned(mtbf="1000 h")
    seconds = run_settings(result, tmp_path)["save_steps"] * result.value
    assert seconds == pytest.approx(result.metrics["checkpoint_interval"], abs=result.value / 2)


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("format", "name", "framework"),
    [
        ("megatron", "arguments.txt", "megatron"),
        ("sbatch", "job.sbatch", "megatron"),
        ("sbatch", "job.sbatch", "transformers"),
        ("flagscale", "config.yaml", "megatron"),
        ("holmes", "clusters.json", "megatron"),
        ("deepspeed-pipeline", "config.json", "megatron"),
        ("galvatron", "strategy.json", "megatron"),
    ],
)
def test_other_formats_name_the_numbers(format, name, framework, tmp_path, caplog):
    needed = FOR_DEEPSPEED if format == "deepspeed-pipeline" else {}
    # In floating point, 96,000 x 1.1 exceeds 105,600.
    result = planned(framework, mtbf="1000 h", samples=96_000, epochs=1.1, **needed)
    interval = round(result.metrics["checkpoint_interval"] / result.value)
    pl.export(result, format, tmp_path / name)
    assert f"assumes 1,650 steps and a checkpoint every {interval:,} steps" in caplog.text


@pytest.mark.exhaustive
def test_a_recipe_has_the_steps_and_names_only_the_interval(tmp_path):
    result = planned("torchtitan", mtbf="1000 h", tokens=1e9)
    (path,) = pl.export(result, "torchtitan", tmp_path / "recipe.py")
    assert "\nSTEPS = 3815\n" in path.read_text()
    assert "The plan assumes a checkpoint every" in path.read_text()


def test_an_overridden_length_gets_a_warning():
    warnings = planned(steps=700, epochs=2).warnings
    assert [each.field for each in warnings if each.code == "field-unused"] == ["training.epochs"]


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("length", "lacking"),
    [
        ({"steps": 700}, {}),
        ({"samples": 50_000, "epochs": 2}, {"samples": 50_000, "mean_sequence": 512}),
    ],
)
def test_an_export_reads_back_with_its_duration_or_says_what_it_lacks(length, lacking, tmp_path):
    def overrides(fields):
        return {f"job.{name}": value for name, value in fields.items()}

    def read_back(fields):
        return pl.diagnose(path, "H100:1", overrides=overrides(fields))

    job = {"batch": 4, "sequence": 512, "lora": 8, "overrides": overrides(length)}
    result = pl.train("llama-3.2-1b", "H100:1", **job).result
    (path,) = pl.export(result, "trl", tmp_path / "sft.yaml")
    assert read_back(lacking).current.metrics["duration"] == pytest.approx(
        result.metrics["duration"]
    )
    if lacking:
        assert "unknown without `--samples` and `--mean-sequence`" in str(read_back({}))
        assert "unknown without `--mean-sequence`" in str(read_back({"samples": 50_000}))


@pytest.mark.exhaustive
def test_a_script_for_megatron_says_that_it_lacks_the_tokens(tmp_path):
    result = pl.train("llama-3.2-1b", "H100:1", batch=4, sequence=512, tokens="1B").result
    (path,) = pl.export(result, "megatron", tmp_path / "start.sh")
    assert "unknown without `--tokens`" in str(pl.diagnose(path, "H100:1"))
    duration = pl.diagnose(path, "H100:1", tokens="1B").current.metrics["duration"]
    assert duration == pytest.approx(result.metrics["duration"])


@pytest.mark.exhaustive
def test_packed_samples_of_unknown_length_give_epochs_and_no_steps(tmp_path, caplog):
    pl.export(planned(samples=6400, epochs=2, packing=True), "sbatch", tmp_path / "job.sbatch")
    assert "The plan assumes 2 epochs" in caplog.text


@pytest.mark.parametrize(
    ("flag", "tokens", "epochs"),
    [
        ("--num_train_epochs 5", None, 5),
        ("--num_train_epochs 1", None, 1),
        ("--num_train_epochs 5", "1M", None),
        ("", None, None),
    ],
)
def test_stated_epochs_reach_the_export_without_samples(tmp_path, caplog, flag, tokens, epochs):
    script = tmp_path / "job.sh"
    script.write_text(f"swift sft --model Qwen/Qwen3-0.6B --use_liger_kernel {flag}")
    found = pl.diagnose(script, "H100:1", sequence=512, tokens=tokens, time_limit=0.001)
    (path,) = pl.export(found.result, "trl", tmp_path / "sft.yaml")
    assert yaml.safe_load(path.read_text()).get("num_train_epochs") == epochs
    assert "epochs" not in str(found.result.warnings)
