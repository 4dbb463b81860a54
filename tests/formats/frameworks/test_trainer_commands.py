"""Command lines of Trainer: the same job as the equivalent YAML, and edits as arguments."""

from dataclasses import replace

import pytest
from config_edits import apply_changes
from repeats import ALL, repeated

import planner as pl
from planner.formats.frameworks.configuration import Setup, Supplied
from planner.formats.frameworks.reading import read_configuration
from planner.models.base.errors import InputError

MODEL = "--model_name_or_path Qwen/Qwen3-8B"
ARGUMENTS = f"{MODEL} --per_device_train_batch_size 2 --bf16 True"
LENGTH = "--model_max_length 512"
OWN = f"torchrun train.py {ARGUMENTS} {LENGTH}"
NO_STAGE = OWN.replace("torchrun", "accelerate launch --config_file no_stage.yaml")
TRL = f"trl sft {ARGUMENTS}"
SWIFT = "swift sft --model Qwen/Qwen3-8B --max_length 512"
KEYS = "model_name_or_path: Qwen/Qwen3-8B\nper_device_train_batch_size: 2\nbf16: true\n"
FILES = {
    "trl.yaml": KEYS,
    "factory.yaml": KEYS + "stage: sft\n",
    "axolotl.yml": "base_model: Qwen/Qwen3-8B\nmicro_batch_size: 2\n",
    "ds.json": '{"zero_optimization": {"stage": 2}}',
    "launch.yaml": "distributed_type: DEEPSPEED\nnum_processes: 4\ndeepspeed_config.zero_stage: 3",
    "no_stage.yaml": "distributed_type: DEEPSPEED",
    "no_zero.json": '{"bf16": {"enabled": true}}',
    "common.sh": f'COMMON="{ARGUMENTS} {LENGTH}"',
}


@pytest.fixture
def read(tmp_path):
    for name, text in FILES.items():
        (tmp_path / name).write_text(text)

    def read_text(text, name="job.sh", **values):
        (tmp_path / name).write_text(text)
        return read_configuration(tmp_path / name, Supplied(values=values, root=tmp_path))[0]

    return read_text


@repeated(
    ("script", "keys"),
    [
        (
            f"{TRL} --use_peft --lora_target_modules q_proj up_proj --max-length=64",
            KEYS + "use_peft: true\nlora_target_modules: [q_proj, up_proj]\nmax_length: 64",
        ),
        (f"{TRL} --no_gradient_checkpointing", KEYS + "gradient_checkpointing: false"),
        (f"python sft.py {ARGUMENTS} --packing", KEYS + "packing: true"),
        (OWN, KEYS + "model_max_length: 512"),
        ("source common.sh\ntorchrun --nnodes 1 $ENTRY $COMMON", KEYS + "model_max_length: 512"),
        ("trl sft --config trl.yaml --per_device_train_batch_size 4", KEYS.replace("2", "4")),
        (
            "accelerate launch --config_file launch.yaml sft.py trl.yaml",
            KEYS + "accelerate_config: launch.yaml",
        ),
        ("llamafactory-cli train $ROOT/factory.yaml cutoff_len=64", KEYS + "cutoff_len: 64"),
        (f"deepspeed src/train.py {ARGUMENTS} --finetuning_type lora", FILES["factory.yaml"]),
        ("accelerate launch -m axolotl.cli.train axolotl.yml", FILES["axolotl.yml"]),
        ("axolotl train axolotl.yml --micro-batch-size 4", FILES["axolotl.yml"].replace("2", "4")),
        (SWIFT, "model: Qwen/Qwen3-8B\nmax_length: 512\ntuner_type: lora"),
        (f"{TRL} --max_length 64", KEYS + "base: &base {max_length: 64, bf16: no}\n<<: *base"),
    ],
    quick=[1, 2],
    in_ci=ALL,
)
def test_command_line_flags_give_the_same_layout_as_the_equivalent_yaml(read, script, keys):
    found, expected = read(script), read(keys, "job.yaml")
    assert (found.program, found.layout) == (expected.program, expected.layout)
    assert "unknown setting" not in str([*found.remarks, *expected.remarks])


@repeated(
    ("script", "expected"),
    [
        (OWN, {"recompute": "none", "loss": "full", "rank": None, "gpus": None}),
        (f"{OWN} --fsdp '' --deepspeed ''", {"sharding": "none"}),
        (OWN.replace("bf16", "fp16"), {"master_weights": True}),
        (f"{OWN} --lora_rank 4 --bits 4", {"rank": 4, "frozen_precision": "nf4"}),
        (f"{OWN} --lora_r 4 --use_lora False", {"rank": None}),
        (f"python a.py {ARGUMENTS} --source_max_len 8 --target_max_len 4", {"sequence": 12}),
        (f"{OWN} --fsdp 'shard_grad_op auto_wrap' > >(tee log)", {"sharding": "gradients"}),
        (f"{OWN} --deepspeed $(pwd)/ds.json", {"sharding": "gradients"}),
        (f"{OWN} --deepspeed zero2.json", {"sharding": "gradients", "offload": "none"}),
        (
            f"{OWN} --deepspeed stage1_offload.json",
            {"sharding": "optimizer", "offload": "optimizer"},
        ),
        (
            f"{OWN} --deepspeed stage3_no_offload.conf",
            {"sharding": "parameters", "offload": "none"},
        ),
        (OWN.replace("torchrun", "torchrun --nnodes=2 --nproc-per-node 4"), {"gpus": 8}),
        (OWN.replace("torchrun", "torchrun --nnodes $N --nproc_per_node 4"), {"gpus": None}),
        (OWN.replace("torchrun", "torchrun --nproc_per_node auto"), {"gpus": None}),
        (OWN.replace("torchrun", "deepspeed --include localhost:4,5,6"), {"gpus": 3}),
        (
            OWN.replace("torchrun", "accelerate launch --use_deepspeed --zero_stage 3"),
            {"sharding": "parameters"},
        ),
        (OWN.replace("torchrun", "accelerate launch --use_deepspeed"), {"sharding": "gradients"}),
        (NO_STAGE, {"sharding": "gradients"}),
        (NO_STAGE.replace("launch", "launch --zero_stage 0"), {"sharding": "none"}),
        (f"{NO_STAGE} --deepspeed no_zero.json", {"sharding": "none"}),
        (f"{OWN} --wandb_config absent.json", {"sequence": 512}),
        ("lmf train factory.yaml dataset=a,b,c max_samples=10", {"samples": 30}),
        (f"{OWN} --dataset a,b,c --max_samples 10", {"samples": 10}),
        (OWN.replace("Qwen/", "$MODELS/") + " --output_dir $(date)", {"sequence": 512}),
        (SWIFT, {"micro_batch": 1, "micro_batches": 16, "rank": 8, "recompute": "full"}),
        (f"NPROC_PER_NODE=3 {SWIFT}", {"micro_batches": 6, "gpus": 3}),
        (f"NPROC_PER_NODE=3\n{SWIFT}", {"gpus": None}),
        (f"NPROC_PER_NODE=3; export NPROC_PER_NODE\n{SWIFT}", {"gpus": 3}),
        (f"set -ea; NPROC_PER_NODE=3; set +a; NNODES=2\n{SWIFT}", {"gpus": 3}),
        (f"NPROC_PER_NODE=2 ls; NPROC_PER_NODE=3\n{SWIFT}", {"gpus": None}),
        (f"{SWIFT} --train_type full", {"rank": None, "master_weights": False}),
        (f"{SWIFT} --deepspeed zero2", {"offload": "none", "overlap_gradients": False}),
        (f"{SWIFT} --fsdp fsdp2", {"sharding": "parameters"}),
        (f"{SWIFT} --quant_method bnb --quant_bits 4", {"frozen_precision": "nf4"}),
        (SWIFT.replace("sft", "rlhf"), {"preference": "dpo"}),
        (f"{OWN} --beta 0.1", {"preference": "dpo"}),
        (TRL.replace("sft", "dpo"), {"preference": "dpo"}),
    ],
    quick=4,
    in_ci=ALL,
)
def test_each_program_has_its_own_names_and_defaults(read, script, expected):
    found = read(script)
    fields = found.job | {"rank": found.job.get("adapter", {}).get("rank"), "gpus": found.gpus}
    assert {x: fields[x] if x in fields else getattr(found.layout, x) for x in expected} == expected


@pytest.mark.parametrize(
    ("script", "words"),
    [
        (f"{OWN} --gradient_accumulation_steps $STEPS", "--define STEPS=VALUE"),
        (f"{OWN} --use_lora", "--define lora_r="),
        (f"{OWN} --ds_config_path ds.json", "--define deepspeed="),
        (f"lmf train {MODEL} \\\n # --seed 1 \\\n --fp16", "ends before --fp16"),
        (f"{OWN} --deepspeed absent.json", "is missing"),
        (f"{OWN} --deepspeed {{", "no valid JSON"),
        (f"if [ $A = 1 ]; then\n{TRL} --use_peft\nelse\n{TRL}\nfi", "--define A=VALUE"),
        (f"[ $A = 1 ] && {TRL} || {TRL} --use_peft", "--define A=VALUE"),
        ("sed -i s/2/4/ trl.yaml\ntrl sft --config trl.yaml", "that the script writes"),
        (TRL.replace("sft", "grpo"), "reinforcement learning"),
        (
            "python -m verl.trainer.main_ppo actor_rollout_ref.model.path=a",
            "reinforcement learning",
        ),
        (f"{SWIFT} --tuner_backend unsloth", "Unsloth"),
        ("tune run lora_finetune_single_device --config llama3/8B", "torchtune"),
        (OWN.replace("Qwen/Qwen3-8B", "FacebookAI/xlm-roberta-base"), "encoder"),
    ],
)
def test_one_error_says_what_is_wrong(read, script, words):
    with pytest.raises(InputError) as caught:
        read(script)
    assert len(caught.value.findings) == 1
    assert words in str(caught.value)


@pytest.mark.parametrize(
    ("script", "words"),
    [
        (f"{TRL} $MORE", "$MORE may hold"),
        (f"{OWN} --deepspeed zero3.json", "read by its name"),
        (f"{OWN} \\\n # --seed 1 \\\n --use_lora", "ends before --use_lora"),
        (OWN, "--define torch_dtype=TYPE"),
        (f"{OWN} --lora_r 8", "--define lora_target_modules=A,B"),
        (f"CUDA_VISIBLE_DEVICES=0,1 {SWIFT}", "spreads a process"),
        (f"NPROC_PER_NODE=2\nCUDA_VISIBLE_DEVICES=0,1 {SWIFT}", "spreads a process"),
    ],
)
def test_an_unresolved_script_setting_gets_a_remark_that_memory_may_differ(read, script, words):
    assert any(words in each.text for each in read(script).remarks if "memory" in each.affects)


def test_definitions_choose_the_command_and_replace_variables_and_arguments(read):
    script = f"python evaluate.py {ARGUMENTS}\nfor n in 64 $1; do {TRL} --max_length $n; done"
    assert read(script).job["sequence"] == 64
    assert read(script, command="2", **{"1": "32"}).job["sequence"] == 32
    assert read(script, n="16").job["sequence"] == 16
    assert read(script, max_length="8").job["sequence"] == 8
    with pytest.raises(InputError, match="not used by the script"):
        read(script, LENGTH="8")


@repeated(
    "script",
    [
        TRL,
        f"{OWN} --torch_dtype float32",
        f"{OWN} --deepspeed ds.json",
        f"{SWIFT} --deepspeed zero2",
        SWIFT,
        "llamafactory-cli train factory.yaml per_device_train_batch_size=8",
        OWN.replace("torchrun", "accelerate launch --use_deepspeed --zero_stage 1"),
        NO_STAGE,
    ],
    quick=[1],
    in_ci=ALL,
)
def test_an_edited_script_runs_the_wanted_layout(read, script, tmp_path):
    found, path = read(script), tmp_path / "job.sh"
    model, own = pl.Transformer.named("qwen3-8b"), replace(found.layout, data=4)
    wanted = {"micro_batch": 4, "micro_batches": 3, "sharding": "parameters", "recompute": "full"}
    current = Setup(model, found.job["sequence"], own, [model.layers])
    apply_changes(path, found.changes(current, current._replace(layout=replace(own, **wanted))))
    again = read(path.read_text())
    assert {name: getattr(again.layout, name) for name in wanted} == wanted
    assert again.layout.framework == own.framework
    same = current._replace(layout=replace(again.layout, data=4))
    assert not again.changes(same, same)


@pytest.mark.exhaustive
def test_the_default_accumulation_of_swift_follows_the_given_gpus(read, tmp_path):
    read(f"NPROC_PER_NODE=2 {SWIFT}")
    assert "batch 16 x 512" in str(pl.diagnose(tmp_path / "job.sh", "H100:4"))


@pytest.mark.exhaustive
def test_the_verdict_names_a_missing_export(read, tmp_path):
    read(f"NPROC_PER_NODE=2\n{SWIFT} --fsdp fsdp2 --prediction_loss_only true")
    verdict = pl.diagnose(tmp_path / "job.sh", "H100:2").verdict
    assert ". `NPROC_PER_NODE` has no effect without `export`" in verdict
    assert "with `export NPROC_PER_NODE=2` and " in verdict
    assert " and `--gradient_accumulation_steps 8` fits" in verdict


def test_files_are_found_after_cd(read, tmp_path):
    (tmp_path / "a/b").mkdir(parents=True)
    (tmp_path / "a/b/ds.json").write_text(FILES["ds.json"].replace("2", "3"))
    script = f"cd $ROOT/a; (cd c); cd b && {OWN} --deepspeed ds.json"
    assert read(script).layout.sharding == "parameters"


@pytest.mark.exhaustive
def test_argparse_gets_only_the_flags_that_it_declares(read, tmp_path):
    source = "p.add_argument('--gradient_accumulation_steps')\np.parse_args()\nloss.backward()"
    (tmp_path / "train.py").write_text(source)
    read(f"{OWN} --lora_r 8 --target_modules q_proj --gradient_accumulation_steps 4")
    text = str(pl.diagnose(tmp_path / "job.sh", "H100:1"))
    assert "\n\nThe training loop of train.py" in text
    assert "the defaults of train.py" in text
    assert "liger" not in text


@pytest.mark.parametrize(
    ("classes", "takes_liger"),
    [("OwnArguments", False), ("(OwnArguments, TrainingArguments)", True), ("[Derived]", True)],
)
def test_a_parser_of_own_dataclasses_gets_no_flags_of_trainer(read, tmp_path, classes, takes_liger):
    (tmp_path / "train.py").write_text(
        "class OwnArguments:\n    seed: int = 0\n"
        "class Derived(TrainingArguments): ...\n"
        f"HfArgumentParser({classes}).parse_args_into_dataclasses()"
    )
    assert ("kernels" in read(OWN).improvements) == takes_liger


def test_the_defaults_of_an_own_program_are_read_from_its_source(read, tmp_path):
    (tmp_path / "train.py").write_text(
        "raise SystemExit\n"
        "class OwnArguments:\n"
        "    max_seq_length: int = field(default=96)\n"
        "    use_lora: bool = False\n"
        "    lora_r: int = 64\n"
        "    target_modules: list = field(default_factory=lambda: ['q_proj'])\n"
        "parser.add_argument('--gradient-checkpointing', default=True)\n"
    )
    job = read(f"torchrun train.py {ARGUMENTS} --use_lora").job
    assert (job["sequence"], job["adapter"]["rank"], job["adapter"]["targets"]) == (96, 64, ["q"])
    found = read(f"{OWN} --lora_r 8")
    assert (found.job["sequence"], found.layout.recompute) == (512, "full")
    assert "adapter" not in found.job


@pytest.mark.parametrize(
    ("sharding", "words"),
    [("parameters", "--deepspeed zero3"), ("optimizer", '"bf16": {"enabled": "auto"}')],
)
def test_a_preset_is_replaced_by_another_or_by_a_whole_configuration(read, sharding, words):
    found = read(f"{SWIFT} --deepspeed zero2")
    model, own = pl.Transformer.named("qwen3-8b"), replace(found.layout, data=4)
    current = Setup(model, 512, own, [model.layers])
    (change,) = found.changes(current, current._replace(layout=replace(own, sharding=sharding)))
    assert words in change.setting
