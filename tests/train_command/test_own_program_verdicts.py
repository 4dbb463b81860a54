"""The verdict on a user's own program names what its code may set, and what must leave it."""

import re

import pytest
from own_programs import LOAD, LORA, command, on_argparse

import planner as pl

QLORA = f"BitsAndBytesConfig(load_in_4bit=True)\n{LORA}\nf(gradient_checkpointing=True)"
ADAPTED = command("--lora_r 8", model="Qwen/Qwen3-14B")
GIB = 2**30


@pytest.fixture
def diagnosed(tmp_path):
    def diagnosis(source, text, gpus, **options):
        (tmp_path / "fit.py").write_text(source)
        (tmp_path / "job.sh").write_text(text)
        return pl.diagnose(tmp_path / "job.sh", gpus, **options)

    return diagnosis


def test_an_overflow_is_no_verdict_until_the_printed_options_settle_the_savings(diagnosed):
    found = diagnosed(on_argparse(QLORA), ADAPTED, "A100-40G:1", time_limit=0.001)
    assert found.verdict.startswith(
        "Whether job.sh fits depends on fit.py, which may use gradient checkpointing and "
        "quantisation. To settle what fit.py sets, give"
    )
    assert "does not fit" not in found.verdict
    assert "above the safe limit, if samples reach the full length." in found.verdict
    assert "No other layout" not in found.verdict
    assert found.verdict.count("To settle") == 1
    assert f"it needs {found.current.metrics['peak_memory'] / GIB:.1f} GiB" in found.verdict
    assert "gradient_checkpointing: false" not in str(found)

    filled = found.verdict.replace("TYPE", "bfloat16").replace("A,B", "q_proj,v_proj")
    options = dict(re.findall(r"--define (\w+)=([^`]+)", filled))
    settled = diagnosed(on_argparse(QLORA), ADAPTED, "A100-40G:1", define=options)
    assert settled.verdict.startswith("job.sh fits")
    assert "fit.py" not in settled.verdict


@pytest.mark.exhaustive
def test_without_a_possible_saving_the_job_does_not_fit(diagnosed):
    verdict = diagnosed(on_argparse(LORA), ADAPTED, "A100-40G:1").verdict
    assert verdict.startswith("job.sh does not fit")
    assert "it fits unless fit.py uses 32-bit weights or adapters on more modules" in verdict


@pytest.mark.exhaustive
def test_only_what_raises_the_memory_qualifies_a_fit(diagnosed):
    text = command("--lora_r 8 --lora_target_modules q_proj", model="Qwen/Qwen3-1.7B")
    found = diagnosed(on_argparse(QLORA), text, "A100-80G:1")
    spare, unless = re.match(
        r"job.sh fits with (\S+) GiB to spare, (.*?)\. ", found.verdict
    ).groups()
    assert unless == "unless fit.py uses 32-bit weights"

    # The manual's example on this GPU needs 275.5 GiB, which is 204.8 above the safe limit.
    limit = found.current.metrics["peak_memory"] / GIB + float(spare)
    assert limit == pytest.approx(275.5 - 204.8, abs=0.1)

    found = diagnosed(on_argparse(QLORA), text, "A100-80G:1", define={"dtype": "bfloat16"})
    assert "unless" not in found.verdict
    assert "To settle what fit.py sets" in found.verdict


def test_a_spread_model_keeps_its_own_verdict_and_gets_the_options(diagnosed):
    source = on_argparse(QLORA, load=LOAD.replace(")", ", device_map='auto')"))
    verdict = diagnosed(source, ADAPTED, "A100-40G:2", time_limit=0.001).verdict
    assert "job.sh may fit as it is." in verdict
    assert "To settle what fit.py sets" in verdict


@pytest.mark.exhaustive
def test_ms_swift_keeps_its_device_map(diagnosed):
    text = (
        "CUDA_VISIBLE_DEVICES=0 swift sft --model Qwen/Qwen3-4B --max_length 64 --device_map auto"
    )
    changes = diagnosed("", text, "A100-80G:2").assumed_settings
    assert changes
    assert not any(change.note for change in changes)


@pytest.mark.exhaustive
def test_a_gain_is_followed_by_the_doubt(diagnosed):
    source = f"HfArgumentParser(TrainingArguments)\n{LOAD}\nnet.gradient_checkpointing_enable()"
    text = command("--torch_dtype bfloat16", model="Qwen/Qwen3-1.7B")
    found = diagnosed(source, text, "A100-80G:1", overrides={"job.mean_sequence": 2048})
    assert found.recommended
    assert "That holds unless fit.py uses gradient checkpointing." in found.verdict


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("device_map", "start", "gpus", "must_go"),
    [
        ("'auto'", "python", 2, True),
        ("{'': 0}", "CUDA_VISIBLE_DEVICES=0 python", 2, True),
        ("'auto'", "#SBATCH --gres=gpu:1\npython", 2, True),
        ("'auto'", "python", 1, False),
        ("'auto'", "torchrun --nproc_per_node 2", 4, False),
        ("None", "python", 2, False),
        ("{'': int(os.environ.get('LOCAL_RANK', 0))}", "python", 2, False),
        ("{'': index}", "python", 2, False),
        ("{'model': where}", "python", 2, True),
    ],
)
def test_a_device_map_must_go_before_several_processes_start(
    diagnosed, device_map, start, gpus, must_go
):
    source = on_argparse(LORA, load=LOAD.replace(")", f", device_map={device_map})"))
    text = command("--lora_r 8", model="Qwen/Qwen3-1.7B", start=f"{start} fit.py", batch=4)
    found = diagnosed(source, text, f"A100-80G:{gpus}")
    assert bool(found.assumed_settings) == (gpus > 1)
    notes = [change for change in found.assumed_settings if "remove `device_map`" in str(change)]
    assert len(notes) == must_go
