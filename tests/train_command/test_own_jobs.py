"""`--from` judges the job that a file runs, and proposes nothing that depends on an unknown."""

import random
import shlex

import pytest
import yaml
from click.testing import CliRunner
from repeats import ALL, repeated

import planner as pl
from planner.api.training.caution import Caution
from planner.cli.main import main
from planner.formats.frameworks.configuration import Remark, Supplied
from planner.formats.frameworks.reading import read_configuration
from planner.models.base.errors import InputError
from planner.models.base.quantities import DURATION
from planner.models.base.readable import readable

TRL = {"model_name_or_path": "Qwen/Qwen3-8B", "dtype": "bfloat16"}
LORA = TRL | {"use_peft": True, "lora_target_modules": "all-linear"}
FACTORY = {"model_name_or_path": "Qwen/Qwen2.5-7B-Instruct", "stage": "sft", "bf16": True}
AXOLOTL = {"base_model": "Qwen/Qwen3-8B", "adapter": "lora", "lora_r": 8}
SHORT = FACTORY | {
    "cutoff_len": 4096,
    "max_samples": 50_000,
    "per_device_train_batch_size": 16,
    "deepspeed": "ds_z3_config.json",
}


@pytest.fixture
def saved(tmp_path):
    def save(settings, name="job.yaml"):
        flags = shlex.join(x for key, value in settings.items() for x in (f"--{key}", str(value)))
        text = f"trl sft {flags}\n" if name.endswith(".sh") else yaml.safe_dump(settings)
        (tmp_path / name).write_text(text)
        return tmp_path / name

    return save


def edits(proposal):
    return {change.name: change for change in proposal.changes}


@repeated(
    ("settings", "expected"),
    [
        (LORA, {"preference": None}),
        (LORA | {"output_dir": "qwen-sft-dpo"}, {"preference": "dpo", "loss": "fused"}),
        (LORA | {"output_dir": "for-dpo", "packing": True}, {"preference": None}),
        (SHORT | {"max_steps": -1}, {"samples": 50_000, "epochs": 3, "packing": None}),
        (LORA | {"beta": 0.1}, {"preference": "dpo"}),
        (LORA | {"precompute_ref_log_probs": True}, {"preference": "reference_free"}),
        (FACTORY | {"stage": "dpo", "pref_loss": "orpo"}, {"preference": "reference_free"}),
        (FACTORY | {"stage": "dpo", "enable_liger_kernel": True}, {"loss": "full"}),
        (AXOLOTL | {"rl": "dpo"}, {"preference": "dpo"}),
        (FACTORY | {"model_name_or_path": "Qwen/Qwen3-VL-8B-Instruct"}, {"frozen_encoder": 576e6}),
        (FACTORY | {"model_name_or_path": "Qwen-2.5-VL-3B"}, {"frozen_encoder": 677e6}),
        (FACTORY | {"freeze_vision_tower": True}, {"frozen_encoder": None}),
        (SHORT | {"max_steps": 20}, {"samples": None, "steps": 20}),
        (SHORT | {"packing": True}, {"packing": True}),
        (LORA | {"padding_free": True}, {"sequence_variation": 0}),
    ],
    quick=6,
    in_ci=ALL,
)
def test_dataset_settings_are_read_into_the_job(saved, settings, expected):
    job = read_configuration(saved(settings), Supplied())[0].job
    assert {name: job.get(name) for name in expected} == expected


def test_the_mean_length_has_no_effect_on_fully_padded_samples(saved):
    path = saved(AXOLOTL | {"pad_to_sequence_len": True})
    assert not read_configuration(path, Supplied(data={"mean_sequence": 9}))[0].job["mean_sequence"]


def test_another_trainer_with_beta_is_not_taken_for_dpo(saved):
    with pytest.raises(InputError, match="read as KTO"):
        read_configuration(saved(LORA | {"beta": 0.1}, "kto.yaml"), Supplied())


@pytest.mark.exhaustive
@pytest.mark.parametrize("mean", [None, 128])
def test_the_recommended_layout_is_no_slower_on_short_samples(saved, mean):
    data = {"job.mean_sequence": mean, "job.epochs": 2} if mean else {}
    found = pl.diagnose(saved(SHORT), "A100-80G:4", overrides=data)
    best = found.recommended.result
    equal = {"job.mean_sequence": 128, "job.sequence_variation": 0}
    before, after = (
        pl.evaluate(x.instance, x.plan, overrides=equal) for x in (found.current, best)
    )
    assert after.value <= before.value
    assert not (found.repair and found.repair.slowdown)
    assert "duration    up to" in str(found)
    assert ("The mean sample length is unknown" in found.verdict) == (mean is None)
    assert best.metrics["duration"] == pytest.approx(50_000 * (2 if mean else 3) / 64 * best.value)


@repeated("packing", [False, True], quick=[1], in_ci=ALL)
def test_truncation_is_marked_or_not_proposed(saved, packing):
    found = pl.diagnose(saved(FACTORY | {"packing": packing}), "H100:1", sequence=128, qlora=8)
    marked = {name for name, each in edits(found.recommended).items() if each.changes_training}
    assert ("cutoff_len" in edits(found.recommended)) == packing
    assert marked == {"quantization_bit", *["cutoff_len"] * packing}


@pytest.mark.exhaustive
def test_sharding_is_recommended_only_once_the_launcher_is_known_and_keeps_bf16(saved):
    path = saved(TRL | {"model_name_or_path": "Qwen/Qwen3-14B", "bf16": True, "packing": True})
    found = pl.diagnose(path, "H100:8")
    assert found.verdict.startswith("With DDP, job.yaml does not fit")
    assert "The launcher is unknown" in found.verdict
    assert (found.recommended, found.repair, found.remedies) == (None, None, ())
    changes = edits(pl.diagnose(path, "H100:8", define={"accelerate_config": "ddp"}).recommended)
    assert "bf16" not in changes
    assert changes["fsdp"].changes_training


@pytest.mark.exhaustive
def test_with_an_unknown_launcher_a_batch_that_fits_only_sharded_gets_no_recommendation(saved):
    sizes = {"max_length": 2048, "per_device_train_batch_size": 32, "bf16": True}
    path = saved(TRL | sizes | {"model_name_or_path": "mistralai/Mistral-7B-v0.1"})
    found = pl.diagnose(path, "H100:8")
    assert found.summary.result.plan.effective_sharding == "none"
    assert found.current.violations
    assert found.recommended is None
    assert "--mean-sequence" not in found.verdict


@pytest.mark.exhaustive
def test_an_out_of_memory_fix_changes_only_the_batch_and_states_its_slowdown(saved):
    sizes = {"sequence_len": 4096, "micro_batch_size": 32, "gradient_checkpointing": True}
    found = pl.diagnose(saved(AXOLOTL | sizes), "A100-40G:1")
    assert set(edits(found.repair)) == {"micro_batch_size", "gradient_accumulation_steps"}
    equal = {"job.mean_sequence": 32, "job.sequence_variation": 0}
    results = found.current, found.recommended.result
    old, new = (pl.evaluate(x.instance, x.plan, overrides=equal).value for x in results)
    times = f"{readable(new, DURATION)} against your file's {readable(old, DURATION)}"
    assert f"{times} if all samples have 32 tokens" in found.verdict


def test_a_fused_loss_is_a_smaller_repair_than_sharding(saved):
    sizes = {"cutoff_len": 16384, "per_device_train_batch_size": 1, "packing": True}
    found = pl.diagnose(saved(FACTORY | sizes), "RTX-A6000:4")
    assert list(edits(found.repair)) == ["enable_liger_kernel"]


@pytest.mark.exhaustive
def test_pairs_with_too_many_logits_get_a_shorter_sequence(saved):
    found = pl.diagnose(saved(FACTORY | {"stage": "dpo", "cutoff_len": 16384}), "A100-40G:1")
    assert "give a shorter `--sequence`" in found.verdict
    assert "cutoff_len" in edits(found.remedies[-1])


@pytest.mark.exhaustive
def test_remedies_warn_of_slowdowns_and_name_each_file_once(saved):
    found = pl.diagnose(saved(SHORT | {"finetuning_type": "full"}), "A100-80G:1")
    _, *paragraphs = str(found).split("\n\n")
    table, offload = (x for x in paragraphs if "optimizer offload" in x)
    assert "against your file's" in " ".join(table.split())
    assert offload.count("ds_z3_config.json") == 1
    assert "model_save" not in offload


def test_an_unknown_checkpoint_leads_to_the_command_that_names_the_model(saved, tmp_path):
    with pytest.raises(InputError, match="planner train MODEL --from FILE"):
        pl.diagnose(saved(TRL | {"model_name_or_path": "me/mine"}), "H100:1", root=tmp_path)


@pytest.mark.exhaustive
def test_diagnose_withholds_edits_that_an_unmodelled_setting_could_invalidate(saved):
    packed = FACTORY | {"packing": True, "per_device_train_batch_size": 1}
    assert "disable_gradient_checkpointing" in edits(
        pl.diagnose(saved(packed), "H100:1").recommended
    )
    found = pl.diagnose(saved(packed | {"adapter_name_or_path": "earlier"}), "H100:1")
    assert "Memory may differ: `adapter_name_or_path: earlier`" in found.verdict
    assert list(edits(found.recommended)) == ["enable_liger_kernel"]
    found = pl.diagnose(saved(packed | {"torch_compile": True}), "H100:1")
    assert found.verdict.startswith("As priced, job.yaml fits. No change for speed is proposed.")
    assert "Time may differ: `torch_compile: true`" in found.verdict
    assert found.recommended is None


def test_no_speedup_is_allowed_if_the_time_is_uncertain(saved):
    packed = FACTORY | {"packing": True, "per_device_train_batch_size": 1}
    found = pl.diagnose(saved(packed), "H100:1")
    doubt = Remark(kind="unpriced", text="its kernels are not priced", affects=("time",))
    assert Caution(found.current, []).allows_speedup(found.recommended)
    assert not Caution(found.current, [doubt]).allows_speedup(found.recommended)


def edited(settings, changes):
    settings = yaml.safe_load(yaml.safe_dump(settings))
    for change in changes:
        holder, (*parents, key) = settings, change.name.removeprefix("--").split(".")
        for parent in parents:
            holder = holder.setdefault(parent, {})
        if change.new is None:
            del holder[key]
        else:
            holder[key] = yaml.safe_load(change.new or "true")
    return settings


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    "seed", [*range(4), *(pytest.param(x, marks=pytest.mark.slow) for x in range(4, 16))]
)
def test_edited_files_fit_and_are_no_slower(saved, seed):
    draw = random.Random(seed)
    settings, name, length, batch = [
        (LORA, "job.yaml", "max_length", "per_device_train_batch_size"),
        (LORA, "job.sh", "max_length", "per_device_train_batch_size"),
        (FACTORY, "job.yaml", "cutoff_len", "per_device_train_batch_size"),
        (AXOLOTL, "job.yaml", "sequence_len", "micro_batch_size"),
    ][seed % 4]
    settings = settings | {length: draw.choice([1024, 4096]), batch: draw.choice([1, 2, 8])}
    settings["gradient_accumulation_steps"] = draw.choice([1, 4])
    if name == "job.yaml" and draw.random() < 0.3:
        settings[
            "rl" if "base_model" in settings else "stage" if "stage" in settings else "trainer"
        ] = "dpo"
    gpus = draw.choice(["H100:1", "A100-80G:2", "RTX-A6000:1"])
    data = {"job.mean_sequence": draw.randint(40, 1000)}
    before = pl.diagnose(saved(settings, name), gpus, overrides=data)
    found = before if draw.random() < 0.5 else pl.diagnose(saved(settings, name), gpus)
    proposals = [x for x in (found.recommended, found.repair, *found.remedies) if x]
    assert proposals or not found.current.violations
    for proposal in proposals:
        path = saved(edited(settings, proposal.changes), name)
        after = pl.diagnose(path, gpus, overrides=data).current
        assert not after.violations
        if after.value > before.current.value:
            assert before.current.violations
            assert "against your file's" in proposal.slowdown


def test_train_on_one_gpu_prints_working_commands_for_a_trl_export(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    question = "train qwen3-0.6b --gpus RTX-4090:1 --batch 8 --sequence 2048 -o one.json"
    run = CliRunner().invoke
    line = run(main, question).stderr.split("to fine-tune with TRL: ")[1].splitlines()[0]
    assert run(main, "export megatron one.json -o launch.sh").exit_code == 0
    assert line in run(main, "export trl one.json -o sft.yaml").stderr
    assert [run(main, shlex.split(each)[1:]).exit_code for each in line.split("&&")] == [0, 0]
    assert "Qwen/Qwen3-0.6B" in (tmp_path / "sft.yaml").read_text()


def test_a_limit_on_the_samples_does_not_qualify_the_price_per_token(saved):
    """With packing and an unknown sample length there is no duration, which `up to` is for."""
    packed = FACTORY | {"finetuning_type": "lora", "max_samples": 1000, "packing": True}
    text = str(pl.diagnose(saved(packed), "H100:1", price=2))
    assert "per 1B tokens" in text
    assert "cost        up to" not in text


@repeated(
    ("path", "argument", "value"),
    [
        ("job.sequence", "sequence", 512),
        ("job.global_batch", "batch", 64),
        ("training.global_batch", "batch", 64),
    ],
    quick=1,
    in_ci=ALL,
)
def test_an_override_of_a_size_acts_as_its_argument(saved, path, argument, value):
    file = saved(LORA | {"max_length": 2048, "packing": True})
    overridden = pl.diagnose(file, "H100:2", overrides=[f"{path}={value}"], time_limit=0.001)
    given = pl.diagnose(file, "H100:2", time_limit=0.001, **{argument: value})

    data = overridden.current.instance.data
    sizes = {"sequence": data["model"]["sequence"], "batch": data["training"]["global_batch"]}
    assert sizes == {"sequence": 2048, "batch": 16, argument: value}
    assert overridden.assumed_settings == given.assumed_settings != ()


@pytest.mark.parametrize("value", ["long", 0])
def test_an_invalid_override_of_the_sequence_is_refused(saved, value):
    with pytest.raises(InputError, match=r"job\.sequence"):
        pl.diagnose(saved(LORA), "H100:1", overrides={"job.sequence": value})


def test_an_override_of_the_tokens_replaces_the_steps_of_the_file(saved):
    file = saved(LORA | {"max_steps": 10, "packing": True})
    own = pl.diagnose(file, "H100:1", overrides=["job.tokens=8192k"], time_limit=0.001).current
    assert own.metrics["duration"] == pytest.approx(8_192_000 / (8 * 1024) * own.value)
