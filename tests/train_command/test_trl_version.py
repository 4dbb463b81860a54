"""The verdict names the version of TRL only where its loss decides whether a plan fits."""

import re

import pytest
from own_programs import LORA, command, on_argparse

import planner as pl

ON_SFT = on_argparse(LORA, top="from trl import SFTTrainer", trainer="SFTTrainer(net).train()")
MODEL = "Qwen/Qwen3-4B"
STOCK = "--use_peft --dtype bfloat16 --packing"
GIB = 2**30


@pytest.fixture
def diagnosed(tmp_path):
    def diagnosis(text, gpus="RTX-4090:1", *, source=ON_SFT, **define):
        (tmp_path / "fit.py").write_text(source)
        (tmp_path / "job.sh").write_text(text)
        return pl.diagnose(tmp_path / "job.sh", gpus, define=define)

    return diagnosis


def memory(found):
    return f"{found.current.metrics['peak_memory'] / GIB:.1f} GiB"


def printed_option(found):
    return dict(re.findall(r"in that case, give `--define (\w+)=(\w+)`", found.verdict))


def test_an_overflow_of_full_logits_opens_with_the_version_and_gives_the_option(diagnosed):
    text = command("--lora_r 8 --gradient_checkpointing", model=MODEL, batch=4)
    found = diagnosed(text)
    opening = re.split(r"\. ", found.verdict)[0]
    assert opening.startswith("With TRL before 1.7, job.sh does not fit")
    assert len(opening.split()) <= 30

    newer = diagnosed(text, **printed_option(found))
    assert newer.verdict.startswith("job.sh fits")
    assert "LoRA of rank 8" in str(newer)
    assert "TRL" not in newer.verdict
    sentence = f"With TRL 1.7 or later, your layout needs {memory(newer)}, within the safe limit"
    assert found.verdict.count(sentence) == 1


@pytest.mark.exhaustive
def test_a_fit_without_logits_opens_with_the_version(diagnosed):
    text = command(STOCK, model=MODEL, start="trl sft", batch=4)
    found = diagnosed(text, "RTX-4090:1", num_processes=1)
    assert found.verdict.startswith("With TRL 1.7 or later, job.sh fits")

    older = diagnosed(text, **printed_option(found))
    assert older.verdict.startswith("job.sh does not fit")
    assert f"before 1.7, your layout needs {memory(older)}, above the safe limit" in found.verdict
    assert "add --use_liger_kernel true" in map(str, older.recommended.changes)


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("start", "flags", "opening"),
    [
        ("trl sft", "--use_peft --packing --dtype bfloat16 --torch_compile true", "As priced, "),
        ("python other.py", "--use_peft --dtype bfloat16", "Read as SFT, job.sh"),
    ],
)
def test_the_version_closes_a_paragraph_that_another_condition_opens(
    diagnosed, start, flags, opening
):
    text = command(flags, model=MODEL, start=start, batch=8)
    paragraph = " ".join(str(diagnosed(text, "A100-40G:1")).split("\n\n")[0].split())
    assert paragraph.startswith(opening)
    assert ". All this assumes TRL 1.7 or later. With TRL before 1.7, your layout" in paragraph


@pytest.mark.exhaustive
def test_a_recommended_plan_that_needs_the_newer_loss_is_named_apart(diagnosed):
    flags = f"{STOCK} --gradient_accumulation_steps 8"
    found = diagnosed(command(flags, model=MODEL, start="trl sft", batch=1))
    paragraph, rest = str(found).split("\n\n", maxsplit=1)
    assert paragraph.startswith("job.sh fits, but")
    assert "TRL" not in paragraph
    assert "With TRL before 1.7, the proposed plan needs" in " ".join(rest.split())
    assert found.other_loss.result.plan == found.recommended.result.plan

    withdrawn = found.model_copy(update={"recommended": None})
    assert "TRL" not in withdrawn.verdict


@pytest.mark.exhaustive
@pytest.mark.parametrize(("model", "fits"), [("Qwen/Qwen3-0.6B", True), ("Qwen/Qwen3-32B", False)])
def test_the_version_is_only_listed_if_both_losses_agree(diagnosed, model, fits):
    found = diagnosed(command("--lora_r 8 --gradient_checkpointing", model=model, batch=1))
    assert found.verdict.startswith("job.sh fits") == fits
    assert "TRL" not in found.verdict
    assert "the loss of TRL before 1.7" in str(found)


@pytest.mark.exhaustive
def test_the_printed_type_settles_an_overflow_of_trls_32_bits(diagnosed):
    source = "from trl import ModelConfig\nhow.model_init_kwargs = {'dtype': torch.bfloat16}"
    text = command("--packing", model="Qwen/Qwen3-1.7B", batch=1)
    assert diagnosed(text, source=source).verdict.startswith(
        "Whether job.sh fits depends on fit.py, which may use 16-bit weights. "
        "To settle what fit.py sets, give `--define dtype=TYPE`."
    )
    assert diagnosed(text, source=source, dtype="bfloat16").verdict.startswith("job.sh fits")


@pytest.mark.exhaustive
def test_a_remedy_in_the_headline_names_the_version_that_it_needs(diagnosed):
    text = command(
        "--packing --max_length 4096", model="Qwen/Qwen2.5-1.5B", start="trl sft", batch=4
    )
    found = diagnosed(text, num_processes=1)
    assert 'With the changes under "optimizer offload in DeepSpeed" below' in found.verdict
    # The host holds 16 bytes for each of 1.54B parameters.
    assert "it needs 23 GiB of host memory per node, and fits." in found.verdict
    assert "With TRL before 1.7, the proposed plan needs" in found.verdict


@pytest.mark.parametrize(
    ("gpu", "body", "is_open"),
    [("A100-80G", "", True), ("L40S", "", False), ("L40S", "f(LoraConfig(r=4))", True)],
)
def test_16_bit_weights_leave_the_fit_open_only_if_their_state_fits(tmp_path, gpu, body, is_open):
    # 8.2B parameters take 122 GiB at 16 bytes each, and 61 GiB at 8 bytes.
    (tmp_path / "tune.py").write_text(
        "from trl import SFTConfig, SFTTrainer, TrlParser\n"
        "inputs, how = TrlParser((Inputs, SFTConfig)).parse_args_and_config()\n"
        "net = AutoModelForCausalLM.from_pretrained(inputs.name, dtype=torch.bfloat16)\n"
        f"{body}\nSFTTrainer(net, args=how).train()\n"
    )
    flags = "--model_name_or_path Qwen/Qwen3-8B --per_device_train_batch_size 1 --packing"
    (tmp_path / "job.sh").write_text(f"python tune.py {flags}")

    verdict = pl.diagnose(tmp_path / "job.sh", f"{gpu}:1", time_limit=0.001).verdict
    assert verdict.startswith("Whether job.sh fits" if is_open else "job.sh does not fit")
    assert "--define dtype=TYPE" in verdict
