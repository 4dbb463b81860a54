"""What the source of a user's own program decides: its kind, its trainer and its refusal."""

import re
import shlex

import pytest
from click.testing import CliRunner
from own_programs import (
    BATCH,
    COPY_OF_TRL,
    LOAD,
    LORA,
    PARSES_SFT,
    SETTLED,
    WITHOUT_LENGTH,
    command,
    doubts,
    on_argparse,
    texts,
)
from trainer_scripts import read

import planner as pl
from planner.cli.main import main
from planner.formats.frameworks.huggingface.own_program import read_program


@pytest.mark.parametrize(
    ("source", "program", "doubts_lora"),
    [
        (on_argparse(LORA), "Trainer", True),
        (on_argparse(), "Trainer", False),
        (on_argparse(LORA, top="from peft import get_peft_config"), "Trainer", True),
        (on_argparse(LORA, top="from settings import ModelConfig"), "Trainer", True),
        (f"HfArgumentParser(TrainingArguments)\n{LOAD}\n{LORA}", "Trainer", True),
        (on_argparse(LORA, top="from trl import (\n    ModelConfig,\n)"), "TRL", False),
        (on_argparse(LORA, top="from alignment import get_peft_config"), "TRL", False),
        (on_argparse(f"trl.get_peft_config(a)\n{LORA}"), "TRL", False),
        ("from trl.scripts import sft\nsft.main(sft.make_parser().parse_args())", "TRL", False),
        (f"{PARSES_SFT}SFTTrainer(model=a.name, args=b)", "TRL", False),
        (f"{PARSES_SFT}{LOAD}\n{LORA}", "TRL", True),
        (on_argparse("SFTConfig(**vars(o))"), "TRL", False),
        (on_argparse(load="o.model_name_or_path"), "TRL", True),
    ],
)
def test_a_flag_of_trl_does_not_make_its_script(found, source, program, doubts_lora):
    configuration = found(source, command("--packing"))
    assert configuration.program == program
    assert ("LoRA" in doubts(configuration)[0]) == doubts_lora


@pytest.mark.parametrize(
    ("start", "file", "values", "program"),
    [
        ("python -m app.fit", "app/fit.py", {}, "Trainer"),
        ("python trl/fit.py", "trl/fit.py", {}, "TRL"),
        ("python fit.py", "fit.py", {"program": "TRL"}, "TRL"),
    ],
)
def test_a_path_or_a_definition_keeps_trl(found, start, file, values, program):
    text = command("--packing --lora_r 8", start=start)
    assert found(on_argparse(LORA), text, file, **values).program == program


@pytest.mark.parametrize("load", ["Llama.from_pretrained(a)", ""])
def test_a_parser_of_trls_configuration_keeps_its_32_bits(found, load):
    assert found(f"{PARSES_SFT}{load}\n{LORA}", command("--packing")).job["master_weights"]


def test_a_copy_of_trls_script_gets_no_doubt(found):
    source = f"from trl import ModelConfig\n{PARSES_SFT}{LORA}"
    assert doubts(found(source, command(), **SETTLED)) == ((), ())


def test_a_program_with_a_flag_of_trl_keeps_the_guess_of_its_trainer(found):
    source = on_argparse(trainer="Pairs(net).train()")
    assert found(source, command("--use_peft --output_dir llama-dpo")).job["preference"] == "dpo"
    with pytest.raises(pl.InputError, match="KTO, which cannot be planned"):
        found(source, command("--use_peft --output_dir llama-kto"))


def test_a_program_with_a_flag_of_trl_falls_back_on_its_length_and_rank(found):
    configuration = found(on_argparse(), command("--use_peft").replace("--max_length 2048", ""))
    assert configuration.program == "Trainer"
    assert (configuration.job["sequence"], configuration.job["adapter"]["rank"]) == (1024, 16)
    assert "the defaults of fit.py, Trainer and TRL" in str(configuration.remarks)
    assert "`max_length: 1024`" in str(configuration.remarks)


@pytest.mark.parametrize(
    ("trainer", "flags", "preference"),
    [
        ("trl.DPOTrainer(net).train()", "", "dpo"),
        ("trl.DPOTrainer(net).train()", "--mode sft", None),
        ("{'a': SFTTrainer}.get(o.mode, DPOTrainer(net))", "", None),
        ("DPOTrainer(net) if o.pairs else Trainer(net)", "", None),
    ],
)
def test_a_program_with_only_a_dpo_trainer_is_read_as_dpo(found, trainer, flags, preference):
    assert found(on_argparse(trainer=trainer), command(flags)).job.get("preference") == preference


@pytest.mark.parametrize("top", ["from unsloth import FastLanguageModel", "import os, unsloth.a"])
def test_a_program_on_unsloth_is_refused(found, top):
    with pytest.raises(pl.InputError, match="a job for Unsloth"):
        found(on_argparse(top=top))


@pytest.mark.parametrize(
    "top", ["if fast:\n    import unsloth", '"""Moved away\nfrom unsloth."""', "GRPOTrainer = None"]
)
def test_a_mention_of_a_refused_job_is_no_refusal(found, top):
    assert found(on_argparse(top=top, declared=["'--model', default='t5-base'"])).job["adapter"]


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("job.sh", "python fit.py --micro_batch_size 4 --cutoff 256"),
        ("fit.py", on_argparse()),
        ("job.yaml", "net:\n  name: Qwen/Qwen3-8B\nrun:\n  per_device_train_batch_size: 2"),
    ],
)
@pytest.mark.exhaustive
def test_an_unread_file_gets_a_command_that_plans_without_it(tmp_path, monkeypatch, name, text):
    monkeypatch.chdir(tmp_path)
    (tmp_path / name).write_text(text)
    with pytest.raises(pl.InputError) as error:
        pl.diagnose(name, "H100:1")

    fix = error.value.findings[0].fix
    printed, *adapters = re.findall("`(?:planner )?([^`]+)`", fix.partition("without a file")[2])
    assert adapters == ["--lora RANK", "--qlora RANK"]
    filled = printed.replace("MODEL", "qwen3-0.6b").replace("GPUS", "H100:1").replace(" N", " 8")
    for option in ("", *adapters):
        outcome = CliRunner().invoke(main, shlex.split(f"{filled} {option.replace('RANK', '8')}"))
        assert outcome.exit_code == 0, outcome.output


@pytest.mark.parametrize("flag", ["--pipeline_model_parallel_size 1", "--global_batch_size 8"])
def test_megatron_with_underscores_is_recognised_by_a_second_flag(script, flag):
    script.write_text(
        f"torchrun pretrain_gpt.py --micro_batch_size 2 --seq_length 64 --bf16 {flag}"
    )
    with pytest.raises(pl.InputError, match=r"num.layers"):
        read(script, 4)


def test_a_checkpoint_tool_beside_megatron_is_not_its_training_command(script):
    script.write_text(
        "python convert.py --pipeline-model-parallel-size 4\n"
        "torchrun pretrain_gpt.py --num-layers 2 --hidden-size 64 --num-attention-heads 2 --bf16 "
        "--seq-length 64 --vocab-size 128 --micro-batch-size 2"
    )
    assert read(script, 4)[0].layout.pipeline == 1


@pytest.mark.parametrize(
    "line",
    [
        "device_map " * 20_000,
        "p.add_argument('--device_map')\n" + "device_map;" * 20_000,
        "if " + "quant" * 40_000 + " = 1",
        "if " + "quantquant or " * 50 + "b: device_map",
        "if quant:" + " " * 200_000 + "a",
        "Lora" * 50_000,
    ],
    ids=["maps", "declared", "word", "condition", "spaces", "name"],
)
@pytest.mark.exhaustive
def test_the_patterns_finish_on_a_very_long_line(tmp_path, line):
    (tmp_path / "fit.py").write_text(f"{line}\nload(device_map='auto')")
    assert read_program(tmp_path / "fit.py").device_map.always


ON_TRL = "from trl import SFTConfig, SFTTrainer"


def test_a_variable_under_the_key_device_map_does_not_follow_the_rank(tmp_path):
    (tmp_path / "fit.py").write_text('load(**{"device_map": o.placement})')
    assert not read_program(tmp_path / "fit.py").device_map.follows_rank


@pytest.mark.parametrize(
    ("source", "file", "is_offered"),
    [(on_argparse(), "fit.py", False), (COPY_OF_TRL, "fit.py", True), ("", "other.py", True)],
)
def test_trl_is_offered_only_for_a_source_that_may_be_its_own(found, source, file, is_offered):
    assert ("`--define program=TRL`" in texts(found(source, command(), file))) == is_offered


@pytest.mark.parametrize(
    ("trainer", "replicas"),
    [
        ("SFTTrainer(o.model_name_or_path, how)", 1),
        ("SFTTrainer(args=how, model='Qwen/Qwen3-8B')", 1),
        ("SFTTrainer(model=args.model)", 1),
        ("SFTTrainer(net, how)", 4),
        ("SFTTrainer(model=build(o.model_name_or_path))", 4),
        ("SFTTrainer(o.model_name_or_path, tokenizer=tokenizer)", 4),
        ("SFTTrainer(o.model_name_or_path, SFTConfig(max_seq_length=512))", 4),
        ("SFTTrainer(o.model_name_or_path, SFTConfig(dataset_text_field='text'))", 1),
        ("SFTTrainer(o.model_name_or_path, data_collator=Pad(tokenizer=tokenizer))", 1),
    ],
)
def test_trl_spreads_a_model_that_it_gets_by_name(found, trainer, replicas):
    source = on_argparse(top=ON_TRL, load="None", trainer=f"{trainer}.train()\n{LOAD}")
    configuration = found(source, command("--packing"))
    assert configuration.batch_gpus == replicas
    assert not configuration.job["master_weights"]  # TRL's defaults would load 32 bits.
    assert not configuration.places_own_model


def test_the_printed_option_restores_the_batch_of_an_older_trl(found):
    source = on_argparse(top=ON_TRL, load="None", trainer=f"SFTTrainer(o.model_name)\n{LOAD}")
    assert "for an older TRL, give `--define device_map=false`" in texts(found(source))

    older = found(source, device_map="false")
    assert older.batch_gpus == 4
    assert "older TRL" not in texts(older)


def test_a_trainer_that_is_not_trls_spreads_no_model(found):
    source = on_argparse(trainer="SFTTrainer(o.model_name_or_path).train()")
    assert found(source).batch_gpus == 4


@pytest.mark.parametrize("value", ["true", "false"])
def test_the_printed_switch_for_lora_keeps_the_defaults_of_trl(found, value):
    configuration = found(on_argparse(LORA), WITHOUT_LENGTH, use_lora=value)
    assert configuration.job["sequence"] == 1024
    assert ("adapter" in configuration.job) == (value == "true")


def test_the_flag_use_lora_still_shows_an_own_program(found):
    assert found("", command("--packing --use_lora --lora_r 8"), "other.py").program == "Trainer"


def unread(configuration):
    """Return the remarks that say that the program was not read."""
    remarks = [remark for remark in configuration.remarks if "were not read" in remark.text]
    assert all(remark.is_premise and not remark.affects for remark in remarks)
    return [remark.text for remark in remarks]


def test_a_program_that_cannot_be_parsed_is_named_and_still_shows_its_signs(found):
    source = f"{LOAD}\nf(per_device_train_batch_size=32)\ndef ("
    text = "python fit.py --model_name_or_path Qwen/Qwen3-8B --max_length 64 --num_train_epochs 1"
    configuration = found(source, text)
    (remark,) = unread(configuration)
    assert re.fullmatch(r"the defaults in fit.py .* Python 3\.\d+, .* parse its line 3", remark)
    assert BATCH in doubts(configuration)[1]
    assert "the defaults of fit.py" not in texts(configuration)


@pytest.mark.parametrize(
    ("source", "start", "flags", "reason"),
    [
        ("", "python 'my work/run.py'", "", "its path has a space"),
        ("", "python 'my work/run.py'", "--packing", "its path has a space"),
        ("a" + ".b" * 5000, "python fit.py", "", "cannot parse it"),
        (f"a = '{'b' * 300_000}'", "python fit.py", "", "it has over 300,000 characters"),
        ("", "python fit.py", "", None),
        ("", "python examples/scripts/sft.py", "", None),
        ("", "trl sft", "", None),
    ],
    ids=["space", "space for TRL", "deep", "long", "read", "path of TRL", "subcommand"],
)
def test_the_reason_for_an_unread_program(found, source, start, flags, reason):
    remarks = unread(found(source, command(flags, start=start)))
    assert [remark.endswith(reason) for remark in remarks] == ([True] if reason else [])


@pytest.mark.parametrize(("program", "count"), [("Trainer", 1), ("TRL", 0)])
def test_a_path_with_a_space_matters_unless_the_user_calls_it_trls(found, program, count):
    script = command(start='python "my work/run.py"')
    assert len(unread(found("", script, program=program))) == count


@pytest.mark.parametrize("start", ["python fit.py", 'A="b c" python "fit.py"'])
def test_a_source_that_is_not_at_hand_is_not_called_unread(found, start):
    assert not unread(found("", command(start=start), "other.py"))


def test_a_program_in_undeclared_latin_1_is_not_taken_for_trls(script):
    (script.parent / "fit.py").write_bytes(b"# d\xe9j\xe0 vu\n")
    script.write_text(command("--packing"))
    (remark,) = unread(read(script, 4)[0])
    assert "the text is not UTF-8" in remark
