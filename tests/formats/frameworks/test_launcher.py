"""The edits of a script start one process for each GPU, and keep the script's batch."""

from dataclasses import replace

import pytest
from config_edits import apply_changes

import planner as pl
from planner.formats.frameworks.configuration import SPREAD, UNKNOWN, Setup, Supplied
from planner.formats.frameworks.reading import for_gpus, place, read_configuration
from planner.models.heterogeneous_training.input.machines import Cluster

BATCH = "--per_device_train_batch_size 2 --gradient_accumulation_steps 4"
SWIFT = f"swift sft --model Qwen/Qwen3-32B --max_length 512 {BATCH}"
ARGUMENTS = f"--model_name_or_path Qwen/Qwen3-32B --bf16 true {BATCH}"
TRL = f"sft.py {ARGUMENTS} --use_peft --dtype bfloat16"
FACTORY = f"llamafactory-cli train {ARGUMENTS} --finetuning_type lora"
MEGATRON = (
    "pretrain_gpt.py --num-layers 8 --hidden-size 1024 --num-attention-heads 16 --bf16 "
    "--vocab-size 32000 --seq-length 2048 --micro-batch-size 1"
)
VISIBLE = "CUDA_VISIBLE_DEVICES"
NODE_GPUS = 4


@pytest.fixture
def script(tmp_path):
    return tmp_path / "job.sh"


def read(script, gpus):
    supplied = Supplied(root=script.parent)
    found, model = read_configuration(script, supplied)
    return for_gpus(found, script, supplied, gpus, NODE_GPUS), model


def setup_on(found, model, gpus, **fields):
    pool = Cluster.model_construct(name="a", nodes=2, gpus_per_node=NODE_GPUS)
    layout = replace(found.layout, data=gpus, **fields)
    return Setup(model, found.job["sequence"], layout, [model.layers], [pool])


@pytest.mark.parametrize(
    ("text", "gpus", "expected"),
    [
        (SWIFT, 4, ["export NPROC_PER_NODE=4"]),
        (SWIFT, 1, [f"export {VISIBLE}=0"]),
        (f"{VISIBLE}=3 {SWIFT}", 2, [f"{VISIBLE}=0,1", "export NPROC_PER_NODE=2"]),
        (f"{VISIBLE}=4,5,6,7 NPROC_PER_NODE=2 {SWIFT}", 2, [f"{VISIBLE}=4,5"]),
        (f"NPROC_PER_NODE=4 {SWIFT}", 8, ["export NNODES=2"]),
        (f"{VISIBLE}=0,1 NNODES=2 NPROC_PER_NODE=2 {SWIFT}", 4, []),
        (f"{VISIBLE}=0 {SWIFT} --deepspeed zero2", 1, ["export NPROC_PER_NODE=1"]),
        (f"{VISIBLE}=0 {FACTORY}", 4, [f"{VISIBLE}=0,1,2,3"]),
        (f"{VISIBLE}=0 {FACTORY} --deepspeed z2.json", 1, ["export FORCE_TORCHRUN=1"]),
        (f"{VISIBLE}=0 FORCE_TORCHRUN=1 {FACTORY} --deepspeed z2.json", 1, []),
        (FACTORY, 4, []),
        (f"torchrun --nproc_per_node 2 {TRL}", 6, []),  # No count gives nodes of 4 and 2.
        (f"python3 -u {TRL}", 4, ["launcher: torchrun --nproc_per_node 4"]),
        (f"torchrun --nproc-per-node 8 {TRL}", 4, ["--nproc-per-node 4"]),
        (f"torchrun --nproc_per_node 4 {TRL}", 8, ["launcher: torchrun --nnodes 2"]),
        (f"torchrun --nproc_per_node $N {TRL}", 8, []),
        (f"torchrun $OPTIONS {TRL}", 4, []),
        (f"deepspeed --include a:6,7 {TRL}", 4, ["--include a:0,1,2,3"]),
        (f"uv run python {TRL}", 2, ["launcher: torchrun --nproc_per_node 2"]),
        (f"RANK=16\npython {TRL} --lora_r $RANK", 2, ["launcher: torchrun --nproc_per_node 2"]),
        (f"torchrun --nnodes 1 --nproc_per_node 2 $OPTIONS {TRL}", 4, ["--nproc_per_node 4"]),
        (
            f"{VISIBLE}=0,1 torchrun --nproc_per_node 2 {MEGATRON}",
            4,
            [f"{VISIBLE}=0,1,2,3", "--nproc_per_node 4"],
        ),
        (f"{VISIBLE}=0,1,2,3 torchrun --nproc_per_node 4 {TRL}", 2, ["--nproc_per_node 2"]),
        (
            f"accelerate launch --num_processes 2 {TRL}",
            8,
            ["--num_processes 8", "launcher: accelerate launch --num_machines 2"],
        ),
        (f"python {MEGATRON}", 2, ["launcher: torchrun --nproc_per_node 2"]),
        (f"torchrun --nnodes 4 --nproc_per_node 4 {MEGATRON}", 8, ["--nnodes 2"]),
        (f"torchrun $OPTIONS {MEGATRON}", 4, []),
        (f"export RANK=$SLURM_PROCID\npython {MEGATRON}", 4, []),
        (f"srun python {MEGATRON}", 4, []),
    ],
)
def test_the_launcher_starts_a_process_for_each_gpu(script, text, gpus, expected):
    script.write_text(text)
    found, model = read(script, gpus)
    setup = setup_on(found, model, gpus)
    changes = found.relaunch(setup)
    assert [change.setting for change in changes] == expected

    apply_changes(script, changes)
    assert not read(script, gpus)[0].relaunch(setup)


def test_further_nodes_are_told_how_to_meet(script):
    script.write_text(f"NPROC_PER_NODE=4 {SWIFT}")
    found, model = read(script, 8)
    (change,) = found.relaunch(setup_on(found, model, 8))
    assert str(change).endswith("each of the 2 nodes also needs NODE_RANK and MASTER_ADDR")


@pytest.mark.parametrize(
    ("text", "gpus", "batch", "micro_batch"),
    [
        (SWIFT, 4, 8, 2),
        (SWIFT, 8, 8, 1),
        (f"NPROC_PER_NODE=8 {SWIFT}", 2, 64, 2),
        (FACTORY, 4, 32, 2),
        (f"torchrun --nproc_per_node 4 {MEGATRON}", 2, 4, 1),
        (f"torchrun --nproc_per_node 8 {MEGATRON} --tensor-model-parallel-size 2", 4, 4, 1),
    ],
)
def test_a_script_keeps_its_batch_on_other_gpus(script, text, gpus, batch, micro_batch):
    script.write_text(text)
    placed = place(*read(script, gpus), {"a": gpus})
    assert (placed.job["global_batch"], placed.plan.micro_batch) == (batch, micro_batch)
    assert "raised" not in str(placed.remarks)


def test_an_import_keeps_the_accumulation_of_a_script_on_other_gpus(script):
    script.write_text(f"torchrun --nproc_per_node 2 {TRL}")
    imported = pl.import_("training-config", script, {"gpus": "H100:8"})
    assert imported["job"]["global_batch"] == 2 * 4 * 8


@pytest.mark.parametrize(
    "start",
    [
        "accelerate launch --config_file two.yaml --num_processes $N",
        "deepspeed --hostfile hosts --num_gpus 4",
        "python -m accelerate.commands.launch",
        "python launch.py --gpus 4",
        "export PET_NPROC_PER_NODE=4\ntorchrun",
        "torchrun --nproc_per_node 4 $OPTIONS",
        f"export {VISIBLE}=0,1,2,3\nsrun python",
    ],
)
def test_a_launcher_whose_counts_are_elsewhere_runs_on_all_gpus(script, start):
    (script.parent / "two.yaml").write_text("distributed_type: MULTI_GPU\nnum_processes: 2")
    script.write_text(f"{start} {TRL}")
    found, model = read(script, 8)
    assert place(found, model, {"a": 8}).job["global_batch"] == 64
    assert not found.relaunch(setup_on(found, model, 8))


def test_visible_gpus_do_not_count_the_gpus_of_unknown_nodes(script):
    script.write_text(f"{VISIBLE}=0,1 torchrun --nnodes $N --nproc_per_node 2 {TRL}")
    assert read(script, 8)[0].gpus is None


@pytest.mark.parametrize(
    ("start", "gpus"),
    [
        ("accelerate launch --config_file template.yaml", 16),
        (f"{VISIBLE}=0,1,2,3 accelerate launch --config_file template.yaml", 16),
        ("export NNODES=$N\naccelerate launch --num_processes 16 --num_machines $NNODES", 16),
        (f"{VISIBLE}=0,1 accelerate launch --gpu_ids all", 2),
    ],
)
def test_a_count_that_is_left_open_does_not_hide_the_known_gpus(script, start, gpus):
    template = "distributed_type: MULTI_GPU\nnum_processes: 16\nnum_machines: ${NNODES}"
    (script.parent / "template.yaml").write_text(template)
    script.write_text(f"{start} {TRL}")
    found, model = read(script, gpus)
    assert found.gpus == gpus
    assert not found.relaunch(setup_on(found, model, gpus))


def test_torchrun_on_further_nodes_cannot_stay_standalone(script):
    script.write_text(f"torchrun --standalone --nproc_per_node 4 {TRL}")
    found, model = read(script, 8)
    (change,) = found.relaunch(setup_on(found, model, 8))
    assert str(change).endswith("and no --standalone")


def test_deepspeed_loses_its_list_of_gpus_on_several_nodes(script):
    script.write_text(f"deepspeed --include localhost:0,1 {TRL}")
    found, model = read(script, 8)
    apply_changes(script, found.relaunch(setup_on(found, model, 8)))
    assert script.read_text().split() == f"deepspeed --num_nodes 2 {TRL}".split()


def test_the_smaller_micro_batch_of_megatron_is_among_the_edits(script):
    script.write_text(f"torchrun --nproc_per_node 2 {MEGATRON}".replace("ch-size 1", "ch-size 2"))
    found, model = read(script, 4)
    setup = setup_on(found, model, 4, micro_batch=place(found, model, {"a": 4}).plan.micro_batch)
    setup = setup._replace(pools=())
    settings = {change.setting for change in found.changes(setup, setup)}
    assert settings >= {"--micro-batch-size 1", "--global-batch-size 4"}


@pytest.mark.parametrize(("given", "batch"), [(None, 16), (64, 64)])
def test_a_kept_batch_is_named_and_a_given_one_wins(script, given, batch):
    script.write_text(f"torchrun --nproc_per_node 2 {TRL}")
    placed = place(*read_configuration(script, Supplied(batch=given)), {"a": 4})
    assert placed.job["global_batch"] == batch
    assert ("its batch is computed" in str(placed.remarks)) == (given is None)


def test_a_batch_that_the_gpus_cannot_divide_is_raised_with_a_premise(script):
    script.write_text(SWIFT)
    placed = place(*read(script, 3), {"a": 3})
    assert placed.job["global_batch"] == 9
    assert any(each.is_premise and "raised to 9" in each.text for each in placed.remarks)


@pytest.mark.parametrize(
    ("text", "is_spread"),
    [
        (SWIFT, True),
        (f"NPROC_PER_NODE=2 {SWIFT}", True),
        (f"NPROC_PER_NODE=4 {SWIFT}", False),
        (f"{VISIBLE}=0 {SWIFT}", False),
        (f"{SWIFT} --deepspeed zero2", False),
        (f"python {TRL}", True),
        (f"torchrun --nproc_per_node 2 {TRL}", False),
    ],
)
def test_a_process_with_several_gpus_is_recognised(script, text, is_spread):
    script.write_text(text)
    assert (SPREAD in [each.text for each in read(script, 4)[0].remarks]) == is_spread


@pytest.mark.parametrize(("source", "batch"), [("Trainer()", 32), ("Trainer(device_map=1)", 8)])
def test_without_a_device_map_one_process_has_a_micro_batch_on_each_gpu(script, source, batch):
    (script.parent / "own.py").write_text(source)
    script.write_text(f"python own.py {ARGUMENTS} --model_max_length 512")
    assert place(*read(script, 4), {"a": 4}).job["global_batch"] == batch


def edits_for_fsdp(script, text):
    script.write_text(text)
    found, model = read(script, 4)
    wanted = setup_on(found, model, 4, sharding="parameters", micro_batches=1)
    return found.changes(setup_on(found, model, 4, micro_batches=1), wanted)


def test_the_advised_fsdp_of_swift_saves_weights_alone_and_is_read_back(script):
    changes = edits_for_fsdp(script, f"{SWIFT} --save_only_model true")
    assert not any(change.changes_training for change in changes)
    apply_changes(script, changes)
    assert '"state_dict_type": "FULL_STATE_DICT"' in script.read_text()
    assert "export FSDP_STATE_DICT_TYPE=FULL_STATE_DICT" in script.read_text()

    found, _ = read(script, 4)
    assert (found.layout.sharding, found.own_batch(4)) == ("parameters", 8)
    assert UNKNOWN not in str(found.remarks)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (f"python {TRL}", "--fsdp 'full_shard auto_wrap'"),
        (f"{SWIFT} --save_only_model true --load_best_model_at_end", "--save_only_model false"),
        (f"accelerate launch --config_file one.yaml {TRL}", "distributed_type: MULTI_GPU"),
    ],
)
def test_sharding_brings_the_settings_that_the_program_demands(script, text, expected):
    (script.parent / "one.yaml").write_text("distributed_type: 'NO'\nnum_processes: 1")
    assert expected in [change.setting for change in edits_for_fsdp(script, text)]


@pytest.mark.exhaustive
def test_a_script_that_spreads_its_model_is_not_told_that_it_does_not_fit(script):
    script.write_text(f"{VISIBLE}=0,1,2,3 NPROC_PER_NODE=2 {SWIFT}")
    found = pl.diagnose(script, "L40S")
    assert "job.sh may fit as it is. With the changes below, it fits." in found.verdict
    assert "not fit" not in found.verdict
    assert "batch 16 x 512" in str(found)
    assert "set NPROC_PER_NODE=4 instead of 2 (line 1)" in map(str, found.recommended.changes)


def test_a_back_end_that_the_program_refuses_is_not_searched(script):
    script.write_text(f"{FACTORY} --deepspeed z2.json --pissa_init true")
    found, _ = read(script, 4)
    assert found.search == {"sharding": ["gradients"]}
    assert found.is_refused(replace(found.layout, sharding="parameters"))
    assert not found.is_refused(replace(found.layout, sharding="optimizer"))


@pytest.mark.exhaustive
def test_axolotl_gets_no_fsdp_for_quantised_dpo(tmp_path):
    path = tmp_path / "job.yaml"
    adapter = "adapter: qlora\nload_in_4bit: true\nlora_r: 8\nlora_target_linear: true"
    path.write_text(f"base_model: Qwen/Qwen3-32B\nrl: dpo\n{adapter}")
    found = pl.diagnose(path, "RTX-4090:4")
    assert found.recommended is None
    assert not any("fsdp" in str(each.changes) for each in found.remedies)


def test_axolotl_keeps_a_loss_of_its_own(tmp_path):
    path = tmp_path / "job.yaml"
    path.write_text("base_model: Qwen/Qwen3-8B\nuse_eaft: true")
    found, _ = read(path, 4)
    assert "loss" not in found.improvements
    assert found.is_refused(found.layout.with_recipe(loss="fused"))


def test_only_another_batch_changes_the_training(script):
    script.write_text(SWIFT)
    found, model = read(script, 4)
    setup = setup_on(found, model, 4, micro_batches=2)
    marked = [change.name for change in found.changes(setup, setup) if change.changes_training]
    assert marked == ["--gradient_accumulation_steps"]


def test_one_process_of_accelerate_loses_its_flag_for_several(script):
    script.write_text(f"accelerate launch --multi_gpu --num_processes 4 {TRL}")
    found, model = read(script, 1)
    setup = setup_on(found, model, 1, micro_batches=16)
    assert "remove --multi_gpu (line 1)" in map(str, found.changes(setup, setup))


def test_an_empty_count_of_nodes_leaves_the_gpus_of_megatron_unknown(script):
    script.write_text(f"torchrun --nnodes= --nproc_per_node 2 {MEGATRON}")
    assert read(script, 8)[0].gpus is None
