"""What is assumed of the checkpoint that a Megatron-LM script loads."""

import pytest

import planner as pl
from planner.formats.frameworks.configuration import Supplied
from planner.formats.frameworks.reading import read_configuration
from planner.models.descriptions.transformer import Transformer

# Llama 3 8B, except that the script leaves its eight query groups to the checkpoint.
RUN = (
    "srun python pretrain_gpt.py --num-layers 32 --hidden-size 4096 --ffn-hidden-size 14336 "
    "--num-attention-heads 32 --swiglu --untie-embeddings-and-output-weights --vocab-size 128256 "
    "--disable-bias-linear --normalization RMSNorm --position-embedding-type rope --bf16 "
    "--seq-length 2048 --micro-batch-size 1 --global-batch-size 16 --load llama "
    "--tensor-model-parallel-size 4 --pipeline-model-parallel-size 2"
)
CONTINUED = f"{RUN} --use-checkpoint-args"
LOADS_ANYWHERE = "the checkpoint loads with any TP and PP, as `torch_dist` does"
CONVERTED = "you convert the `torch` checkpoint if TP or PP changes"


@pytest.fixture
def remarks(tmp_path):
    def read(text, **supplied):
        (tmp_path / "run.sh").write_text(text)
        return read_configuration(tmp_path / "run.sh", Supplied(**supplied))[0].remarks

    return read


def premises(remarks):
    return [remark for remark in remarks if remark.is_premise]


def test_a_shape_from_the_checkpoint_asks_for_the_model(remarks):
    found = remarks(CONTINUED)
    (premise,) = premises(found)
    # The page shows this text too, and has no first argument.
    assert premise.text.endswith("from the checkpoint; give the model's `config.json`")
    # A remark that affects memory or time would withhold edits.
    assert not any(remark.affects for remark in found)


def test_a_script_that_states_its_own_shape_is_not_asked_for_the_model(remarks):
    assert not premises(remarks(RUN))
    assert not premises(remarks(CONTINUED, values={"use-checkpoint-args": "false"}))


def test_a_given_model_is_not_asked_for_again(remarks):
    assert not premises(remarks(CONTINUED, model=Transformer.named("llama-3.1-8b")))


def test_a_log_already_has_the_shape_of_the_checkpoint(remarks):
    table = {
        "bf16": True,
        "hidden_size": 1024,
        "micro_batch_size": 1,
        "num_attention_heads": 16,
        "num_layers": 8,
        "seq_length": 2048,
        "use_checkpoint_args": True,
        "vocab_size": 32000,
        "world_size": 8,
    }
    log = "".join(f"  {name} ........ {value}\n" for name, value in table.items())
    assert not premises(remarks(log))


@pytest.mark.parametrize(
    ("option", "expected"),
    [
        ("--ckpt-format torch", CONVERTED),
        ("--ckpt-format torch_dist", LOADS_ANYWHERE),
        ("--ckpt-format $FORMAT", LOADS_ANYWHERE),
        ("", LOADS_ANYWHERE),
    ],
)
def test_only_the_format_torch_is_assumed_to_be_converted(remarks, option, expected):
    texts = {remark.text for remark in remarks(f"{RUN} {option}")}
    assert texts & {CONVERTED, LOADS_ANYWHERE} == {expected}


@pytest.mark.exhaustive
def test_the_verdict_on_a_continued_run_asks_for_the_model_and_keeps_its_edits(tmp_path):
    script = tmp_path / "run.sh"
    script.write_text(CONTINUED)
    found = pl.diagnose(script, "H100:8")
    text = " ".join(str(found).split())

    assert "give the model's `config.json`." in text
    assert "make sure to start 8 processes" in text
    assert found.recommended.result.value < found.current.value
