"""The settings that the source of a user's own program puts in doubt, and what settles them."""

import pytest
from own_programs import (
    BATCH,
    COPY_OF_TRL,
    LOAD,
    LORA,
    SETTLED,
    WITHOUT_LENGTH,
    command,
    doubts,
    on_argparse,
    texts,
)

from planner.formats.frameworks.configuration import Supplied
from planner.formats.frameworks.huggingface.own_program import read_program
from planner.formats.frameworks.reading import read_configuration

CHECKPOINTING, QUANTISATION = "gradient checkpointing", "quantisation"


@pytest.mark.parametrize(
    ("body", "savings", "costs"),
    [
        ("", (), ()),
        ("# net.gradient_checkpointing_enable()", (), ()),
        ("f(gradient_checkpointing=False, quantization_config=None, deepspeed=None)", (), ()),
        ("f(gradient_checkpointing=True)", (CHECKPOINTING,), ()),
        ("f(**{'gradient_checkpointing': True})", (CHECKPOINTING,), ()),
        ("net.gradient_checkpointing_enable()", (CHECKPOINTING,), ()),
        ("prepare_model_for_kbit_training(net)", (CHECKPOINTING,), ()),
        ("SFTConfig('out')", (CHECKPOINTING,), ()),
        ("BitsAndBytesConfig(**options)", (QUANTISATION,), ()),
        ("f(load_in_8bit=True)", (QUANTISATION,), ()),
        ("f(deepspeed='zero.json', bf16=True)", ("sharding",), ()),
        ("f(per_device_train_batch_size=1)", (), ()),
    ],
)
def test_a_sign_in_the_code_puts_its_setting_in_doubt(found, body, savings, costs):
    assert doubts(found(on_argparse(body), **SETTLED)) == (savings, costs)


@pytest.mark.parametrize(
    ("body", "flags", "savings", "costs"),
    [
        (LORA, "", ("LoRA",), ()),
        ("f(load_in_4bit=True)", "", (), ()),
        (f"f(load_in_4bit=True)\n{LORA}", "", ("LoRA", QUANTISATION), ()),
        ("f(bf16=True)", "", (), ()),
        ("f(bf16=True)", "--fsdp full_shard", (), ("mixed precision",)),
        (
            "SFTConfig('out')",
            "--fsdp full_shard --gradient_checkpointing",
            (),
            ("mixed precision",),
        ),
        ("SFTConfig('out')", "--gradient_checkpointing", (), ()),
        ("f(fsdp='full_shard')", "--bf16", ("sharding",), ("sharding with master weights",)),
        ("f(fsdp='full_shard')", "--fsdp full_shard", (), ()),
        (
            "f(gradient_checkpointing=True)",
            """--fsdp full_shard --fsdp_config '{"activation_checkpointing": false}'""",
            (CHECKPOINTING,),
            (),
        ),
    ],
)
def test_the_doubts_of_full_training(found, body, flags, savings, costs):
    assert doubts(found(on_argparse(body), command(flags), **SETTLED)) == (savings, costs)


def test_a_batch_in_the_code_may_lower_or_raise_the_memory_and_its_accumulation_neither(found):
    text = "python fit.py --model_name_or_path Qwen/Qwen3-8B --max_length 64 --num_train_epochs 1"
    source = f"{LOAD}\nf(gradient_accumulation_steps=4)"
    configuration = found(source, text, **SETTLED)
    assert doubts(configuration) == ((), ())
    assert "`--define gradient_accumulation_steps=N`" in str(configuration.remarks)

    configuration = found(f"{source}\nf(per_device_train_batch_size=1)", text, **SETTLED)
    assert doubts(configuration) == ((BATCH,), (BATCH,))
    assert "per_device_train_batch_size: 8" not in str(configuration.remarks)


@pytest.mark.parametrize(
    ("declared", "flags", "values"),
    [
        (["'--gradient_checkpointing', action='store_true'", "'--bits', default=16"], "", {}),
        (["'--gradient-checkpointing', default=False", "'--quantization_bit'"], "", {}),
        ([], "--gradient_checkpointing false --load_in_8bit false", {}),
        ([], "", {"gradient_checkpointing": "true", "load_in_4bit": "true"}),
        ([], "", {"gradient_checkpointing": "false", "load_in_4bit": "false"}),
    ],
)
def test_any_value_settles_a_doubt(found, declared, flags, values):
    source = on_argparse("f(gradient_checkpointing=a, load_in_4bit=b)", declared=declared)
    assert doubts(found(source, command(f"--lora_r 8 {flags}"), **SETTLED, **values)) == ((), ())


@pytest.mark.parametrize(
    "source",
    [
        "import fit_core",
        "PeftModel.from_pretrained(a)",
        "AutoTokenizer.from_pretrained(a)",
        "def (",
        "a" + ".b" * 5000,
    ],
    ids=["wrapper", "adapter", "tokenizer", "unparsable", "deep"],
)
def test_a_file_that_loads_no_model_may_use_any_saving(found, source):
    savings, _ = doubts(found(source, command(), **SETTLED))
    assert savings == (CHECKPOINTING, "LoRA", QUANTISATION)


@pytest.mark.parametrize(
    ("load", "declared", "is_doubted"),
    [
        (LOAD, [], False),
        ("AutoModelForCausalLM.from_pretrained(a, **options)", [], False),
        ("transformers.AutoModelForCausalLM.from_pretrained(a)", [], True),
        ("AutoModelForCausalLM.from_pretrained(a)", ["'--torch_dtype'"], True),
        ("AutoModelForCausalLM.from_pretrained(a)", ["'--torch_dtype', default='auto'"], False),
    ],
)
def test_frozen_weights_without_a_type_may_have_32_bits(found, load, declared, is_doubted):
    text = command("--lora_r 8 --lora_target_modules q_proj --bf16")
    _, costs = doubts(found(on_argparse(load=load, declared=declared), text))
    assert costs == (("32-bit weights",) if is_doubted else ())


@pytest.mark.parametrize("flags", ["--load_in_4bit", "--deepspeed ds_z2.json"])
def test_the_loaded_type_does_not_matter_for_quantised_or_converted_weights(found, flags):
    text = command(f"--lora_r 8 --lora_target_modules q_proj --bf16 {flags}")
    assert doubts(found(on_argparse(load="Llama.from_pretrained(a)"), text)) == ((), ())


def test_mixed_precision_of_the_launcher_is_not_doubted(found):
    text = command(start="accelerate launch --mixed_precision bf16 fit.py")
    _, costs = doubts(found(on_argparse("f(fsdp='a', bf16=True)"), text, **SETTLED))
    assert costs == ("sharding with master weights",)


HALF = "b.model_init_kwargs = {'dtype': torch.bfloat16}"


@pytest.mark.parametrize(
    ("body", "flags", "is_doubted"),
    [
        (HALF, "", True),
        ("load(dtype='float16')", "", True),
        ("", "", False),
        ('"""Run it with --dtype bfloat16."""', "", False),
        ("with torch.autocast('cuda', dtype=torch.bfloat16): pass", "", False),
        ("BitsAndBytesConfig(bnb_4bit_compute_dtype=torch.bfloat16)", "", False),
        (HALF, "--dtype float32", False),
        (HALF, "--use_peft", True),
        (HALF, "--fsdp full_shard", False),
        (HALF, "--deepspeed ds_z2.json", False),
    ],
)
def test_16_bits_in_the_code_put_trls_32_bits_in_doubt(found, body, flags, is_doubted):
    savings = ("16-bit weights",) if is_doubted else ()
    assert doubts(found(COPY_OF_TRL + body, command(f"--packing {flags}"))) == (savings, ())


def test_16_bits_in_the_code_save_nothing_without_trls_default(found):
    assert doubts(found(on_argparse(), command("--bf16"))) == ((), ("32-bit weights",))


@pytest.mark.parametrize(
    ("length", "values", "is_doubted"),
    [
        ("max_length=3000", {}, True),
        ("max_seq_length=LONGEST", {}, True),
        ("max_length=None", {}, True),
        ("max_length=o.max_length", {}, False),
        ("max_length=3000", {"max_length": "3000"}, False),
        ("max_length=3000", {"max_source_length": "64", "max_target_length": "64"}, False),
    ],
)
def test_a_length_in_the_code_puts_the_default_in_doubt(found, length, values, is_doubted):
    source = on_argparse(f"f({length})").replace("p.add_argument('--max_length')", "")
    configuration = found(source, WITHOUT_LENGTH, **SETTLED, **values)
    features = ("another sequence length",) if is_doubted else ()
    assert doubts(configuration) == (features, features)
    assert ("`--define max_length=N`" in texts(configuration)) == is_doubted


def test_the_option_sequence_settles_the_length(found, script):
    found(f"p.add_argument('--packing')\np.parse_args()\n{LOAD}\nf(max_length=9)", WITHOUT_LENGTH)
    configuration, _ = read_configuration(script, Supplied(values=SETTLED, sequence=512))
    assert doubts(configuration) == ((), ())


@pytest.mark.parametrize(("call", "is_doubted"), [("net.generate", False), ("tokenizer", True)])
def test_the_length_of_a_generation_is_no_sign(tmp_path, call, is_doubted):
    (tmp_path / "fit.py").write_text(f"{call}(**encode(text), max_length=50)")
    assert ("sequence" in read_program(tmp_path / "fit.py").signs) == is_doubted
