"""Where an edit goes for a user's own program: to a flag, a file of settings or the code."""

from dataclasses import replace

import pytest
from own_programs import LOAD, LORA, command, on_argparse

import planner as pl
from planner.formats.frameworks.configuration import Setup
from planner.models.descriptions.job import Adapter


def edits(configuration, **layout):
    model = pl.Transformer.named("qwen3-8b")
    current = Setup(model, 2048, configuration.layout, [model.layers])
    wanted = current._replace(layout=replace(current.layout, **layout))
    return list(map(str, configuration.changes(current, wanted)))


def test_a_declared_flag_of_trl_remains_a_flag(found):
    source = on_argparse(declared=["'--use_peft', action='store_true'"])
    configuration = found(source, command("--packing"))
    recipe = configuration.layout.with_recipe(adapter=Adapter(rank=4)).recipe
    instructions = {edit.partition(" (changes")[0] for edit in edits(configuration, recipe=recipe)}
    assert {"add --use_peft", "add --lora_r 4"} < instructions


def test_a_defined_key_of_a_yaml_file_is_edited_in_that_file(found, script):
    keys = "model_name_or_path: Qwen/Qwen3-8B\nblock_size: 2048\ngradient_checkpointing: false"
    (script.parent / "job.yaml").write_text(keys)
    source = on_argparse("net.gradient_checkpointing_enable()")
    text = "python train.py --config job.yaml"
    configuration = found(source, text, "train.py", gradient_checkpointing="true")
    (edit,) = edits(configuration, recompute="none")
    assert edit.endswith("(job.yaml, line 3)")


def test_a_program_with_trls_defaults_gets_its_keys_but_not_its_flags(found, script):
    source = on_argparse("SFTConfig(**settings)")
    configuration = found(source, command("--packing"))
    assert edits(configuration, recompute="none") == ["add gradient_checkpointing: false (fit.py)"]

    (script.parent / "job.yaml").write_text("model_name_or_path: Qwen/Qwen3-8B\nwarmup_ratio: 0.1")
    configuration = found(source, "python train.py --config job.yaml", "train.py")
    assert configuration.improvements["kernels"] == "fused"


PARSED = "a, b = {}.parse_args_into_dataclasses()\n" + LOAD
BUILDS = "\nTrainingArguments('out')"
HF = "transformers.HfArgumentParser"


@pytest.mark.parametrize(
    ("source", "takes_flags"),
    [
        (on_argparse(), False),
        (f"from flags import o\n{LOAD}{BUILDS}", False),
        (f"from flags import o\n{LOAD}\nloss.backward()", False),
        (PARSED.format(f"{HF}(ScriptArguments)") + BUILDS, False),
        ("class TrainingArguments:\n  a: int\n" + PARSED.format(f"{HF}(TrainingArguments)"), False),
        (on_argparse(top="from trl import get_peft_config"), False),
        (on_argparse("type Newer[T] = list[T] def"), False),
        (PARSED.format(f"{HF}((Model, transformers.TrainingArguments))") + BUILDS, True),
        ("class Own(Base): ...\n" + PARSED.format(f"{HF}(Own)") + "\nloss.backward()", True),
        ("class OwnTrainingArguments(Base): ...\n" + PARSED.format(f"{HF}(kinds)"), True),
        (PARSED.format(f"{HF}((Model, TuningArguments))"), True),
        (PARSED.format("YamlArgumentParser((Model, SFTConfig))") + BUILDS, True),
        ("import patch\npatch.apply()\nimport tuner.core", True),
    ],
)
def test_only_a_parser_of_trainers_arguments_is_given_their_flags(found, source, takes_flags):
    configuration = found(source, command())
    flag, in_code = "--gradient_checkpointing true", "gradient_checkpointing: true (fit.py)"
    assert edits(configuration, recompute="full") == [f"add {flag if takes_flags else in_code}"]
    assert ("kernels" in configuration.improvements) == takes_flags


SWITCH = "'--gradient-checkpointing', action='store_true'"


@pytest.mark.parametrize(
    ("declared", "flags", "recompute", "edit"),
    [
        ("'--gradient-checkpointing'", "", "full", "add --gradient-checkpointing true"),
        (SWITCH, "", "full", "add --gradient-checkpointing"),
        (SWITCH, "--gradient-checkpointing", "none", "remove --gradient-checkpointing (line 1)"),
        (f"{SWITCH}, default=True", "", "none", "add gradient_checkpointing: false (fit.py)"),
    ],
)
def test_a_flag_is_spelled_as_it_is_declared(found, declared, flags, recompute, edit):
    configuration = found(on_argparse(declared=[declared]), command(flags))
    assert edits(configuration, recompute=recompute) == [edit]


@pytest.mark.parametrize(
    ("body", "flags", "edit"),
    [
        ("net.gradient_checkpointing_enable()", "", "gradient_checkpointing: false"),
        ("net.gradient_checkpointing_enable()", "--gradient_checkpointing", "--gradient_check"),
        ("", "", "--gradient_checkpointing false"),
    ],
)
def test_a_setting_that_the_code_decides_is_edited_there(found, body, flags, edit):
    source = PARSED.format(f"{HF}(TrainingArguments)") + f"\n{body}"
    configuration = found(source, command(flags), gradient_checkpointing="true")
    (text,) = edits(configuration, recompute="none")
    assert text.startswith(f"set {edit}")


DATACLASS = "class Arguments:\n  model_name_or_path: str = ''\n  max_length: int = 64\n"
OWN_PARSER = f"{DATACLASS}HfArgumentParser(Arguments).parse_json_file(path)\n{LOAD}"
ONLY_FILE = f"p.add_argument('--config')\no = p.parse_args()\n{LOAD}"


@pytest.mark.parametrize(
    ("source", "further_keys", "place"),
    [
        (OWN_PARSER, "", "train.py"),
        (OWN_PARSER, "seed: 1", "train.py"),
        (OWN_PARSER, "datasets: {chats: 1, books: 2}", "train.py"),
        (OWN_PARSER, "seed: 1\nreport_to: none", "job.yaml"),
        (OWN_PARSER, "gradient_checkpointing: false", "job.yaml, line 3"),
        (OWN_PARSER.replace("64", "64\n  gradient_checkpointing: bool = False"), "", "job.yaml"),
        (
            f"{DATACLASS}HfArgumentParser((Arguments, TrainingArguments))\n{LOAD}\n{LORA}",
            "",
            "job.yaml",
        ),
        (f"{DATACLASS}{ONLY_FILE}\nTrainingArguments(**keys)", "", "job.yaml"),
        (f"{ONLY_FILE}\nbuild(keys)", "", "job.yaml"),
    ],
)
def test_a_new_key_goes_to_the_code_if_the_parser_would_stop(
    found, script, source, further_keys, place
):
    keys = f"model_name_or_path: Qwen/Qwen3-8B\nmax_length: 2048\n{further_keys}"
    (script.parent / "job.yaml").write_text(keys)
    (edit,) = edits(found(source, "python train.py job.yaml", "train.py"), recompute="full")
    assert edit.endswith(f"({place})")
