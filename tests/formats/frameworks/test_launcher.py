"""The changes of a script start one process for each GPU, and keep the script's batch."""

from dataclasses import replace

import pytest
from config_edits import apply_changes

import planner as pl
from planner.formats.frameworks.configuration import PROCESSES, SPREAD, UNKNOWN, Setup, Supplied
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
SLURM = "#SBATCH --nodes=2\n#SBATCH --gres=gpu:4\n"
OWN = f"own.py {ARGUMENTS} --model_max_length 512"
QLORA = {"load_in_4bit": "true", "use_lora": "true", "lora_r": "8"}
INT8_LORA = {"load_in_8bit": "true", "use_lora": "true", "lora_r": "8"}
ON_ONE_NODE = "start 4 processes on 4 GPUs of one node"
ON_TWO_NODES = "start 8 processes, 4 on each of 2 nodes"


@pytest.fixture
def script(tmp_path):
    return tmp_path / "job.sh"


def read(script, gpus, **values):
    supplied = Supplied(root=script.parent, values=values)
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
        (f"{VISIBLE}=0,1,2,3 NNODES=2 NPROC_PER_NODE=4 {SWIFT}", 8, []),
        (f"{VISIBLE}=0 {SWIFT} --deepspeed zero2", 1, ["export NPROC_PER_NODE=1"]),
        (f"{VISIBLE}=0 {FACTORY}", 4, [f"{VISIBLE}=0,1,2,3"]),
        (f"{VISIBLE}=0 {FACTORY} --deepspeed z2.json", 1, ["export FORCE_TORCHRUN=1"]),
        (f"{VISIBLE}=0 FORCE_TORCHRUN=1 {FACTORY} --deepspeed z2.json", 1, []),
        (FACTORY, 4, []),
        (f"{FACTORY} --output_dir run$SLURM_JOB_ID", 2, [f"export {VISIBLE}=0,1"]),
        (FACTORY, 2, [f"export {VISIBLE}=0,1"]),
        (f"NNODES=2 {FACTORY}", 8, []),
        (f"python3 -u {TRL}", 4, ["torchrun --nproc_per_node 4"]),
        (f"torchrun --nproc-per-node 8 {TRL}", 4, ["--nproc-per-node 4"]),
        (f"{SLURM}srun torchrun --nnodes $SLURM_NNODES --nproc_per_node 4 {TRL}", 8, []),
        (f"{VISIBLE}=$GPUS torchrun --nproc_per_node 4 {TRL}", 4, []),
        (f"# Like srun.\ntorchrun --nproc_per_node 2 {TRL}", 4, ["--nproc_per_node 4"]),
        (f"deepspeed --include a:6,7 {TRL}", 4, ["--include a:0,1,2,3"]),
        (f"uv run python {TRL}", 2, ["torchrun --nproc_per_node 2"]),
        (f"RANK=16\npython {TRL} --lora_r $RANK", 2, ["torchrun --nproc_per_node 2"]),
        (f"torchrun --nnodes 1 --nproc_per_node 2 $OPTIONS {TRL}", 4, ["--nproc_per_node 4"]),
        (
            f"{VISIBLE}=0,1 torchrun --nproc_per_node 2 {MEGATRON}",
            4,
            [f"{VISIBLE}=0,1,2,3", "--nproc_per_node 4"],
        ),
        (f"{VISIBLE}=0,1,2,3 torchrun --nproc_per_node 4 {TRL}", 2, ["--nproc_per_node 2"]),
        (f"accelerate launch --num_processes 2 {TRL}", 4, ["--num_processes 4"]),
        (f"python {MEGATRON}", 2, ["torchrun --nproc_per_node 2"]),
        (MEGATRON.removeprefix("pretrain_gpt.py "), 8, []),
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


@pytest.mark.parametrize(
    ("text", "gpus", "expected"),
    [
        # Other nodes than the script's.
        (f"NPROC_PER_NODE=4 {SWIFT}", 8, ON_TWO_NODES),
        (f"NNODES=2 NPROC_PER_NODE=2 {SWIFT}", 4, ON_ONE_NODE),
        (FACTORY, 8, ON_TWO_NODES),
        (f"torchrun --standalone --nproc_per_node 4 {TRL}", 8, ON_TWO_NODES),
        (f"torchrun --nproc_per_node 8 {TRL}", 8, ON_TWO_NODES),
        (f"accelerate launch --num_processes 2 {TRL}", 8, ON_TWO_NODES),
        (f"deepspeed --include localhost:0,1 {TRL}", 8, ON_TWO_NODES),
        (f"torchrun --nnodes 4 --nproc_per_node 4 {MEGATRON}", 8, ON_TWO_NODES),
        (
            f"torchrun --nproc_per_node 2 {TRL}",
            6,
            "start 6 processes, one for each GPU of the plan",
        ),
        # Counts that the script does not show.
        (f"torchrun --nproc_per_node $N {TRL}", 8, ON_TWO_NODES),
        (f"torchrun $OPTIONS {TRL}", 4, ON_ONE_NODE),
        (f"torchrun $OPTIONS {MEGATRON}", 4, ON_ONE_NODE),
        (f"export RANK=$SLURM_PROCID\npython {MEGATRON}", 4, ON_ONE_NODE),
        (f"srun python {MEGATRON}", 4, ON_ONE_NODE),
        (
            f"python {MEGATRON} --tensor-model-parallel-size 1 --context-parallel-size 2",
            2,
            ON_ONE_NODE,
        ),
        (f"python {MEGATRON} --num-experts 8 --expert-model-parallel-size 2", 4, ON_ONE_NODE),
        (f"deepspeed --exclude localhost:0,1 {TRL}", 4, ON_ONE_NODE),
        (f"deepspeed -i localhost:0,1 {TRL}", 4, ON_ONE_NODE),
        # GPUs that a scheduler or a variable decides.
        (f"#SBATCH --gres=gpu:2\ntorchrun --nproc_per_node 2 {TRL}", 4, ON_ONE_NODE),
        (f"#SBATCH --gres=gpu:2\ntorchrun --nproc_per_node 2 {MEGATRON}", 4, ON_ONE_NODE),
        (f"#SBATCH --gres=gpu:2\n{FACTORY}", 4, ON_ONE_NODE),
        (f"#SBATCH --gres=gpu:4\npython {OWN}", 1, "start 1 process on 1 GPU of one node"),
        (f"MASTER_ADDR=$SLURM_NODELIST torchrun --nproc_per_node 2 {TRL}", 4, ON_ONE_NODE),
        (f"{VISIBLE}=$GPUS torchrun --nproc_per_node 2 {TRL}", 4, ON_ONE_NODE),
        (f"{VISIBLE}=$GPUS torchrun --nproc_per_node 2 {MEGATRON}", 4, ON_ONE_NODE),
        (
            f"#PBS -l ngpus=1\n{VISIBLE}=0 {SWIFT} --deepspeed zero2",
            1,
            "start 1 process with a launcher",
        ),
    ],
)
def test_a_launcher_that_cannot_be_edited_gets_one_requirement(script, text, gpus, expected):
    script.write_text(text)
    found, model = read(script, gpus)
    assert list(map(str, found.relaunch(setup_on(found, model, gpus)))) == [expected]


def test_a_plan_on_parts_of_two_pools_is_not_put_on_one_node(script):
    script.write_text(f"torchrun --nproc_per_node 2 {TRL}")
    found, model = read(script, 4)
    setup = setup_on(found, model, 4)
    (change,) = found.relaunch(setup._replace(pools=2 * setup.pools))
    assert str(change) == "start 4 processes, one for each GPU of the plan"


def test_plain_python_is_replaced_in_words(script):
    script.write_text(f"python {TRL}")
    found, model = read(script, 4)
    (change,) = found.relaunch(setup_on(found, model, 4))
    assert str(change) == "replace `python` by `torchrun --nproc_per_node 4` (line 1)"


@pytest.mark.parametrize(
    ("text", "gpus", "batch", "micro_batch"),
    [
        (SWIFT, 4, 8, 2),
        (SWIFT, 8, 8, 1),
        (f"NPROC_PER_NODE=8 {SWIFT}", 2, 64, 2),
        (FACTORY, 4, 32, 2),
        (f"{SLURM}srun torchrun --nnodes $SLURM_NNODES --nproc_per_node 4 {TRL}", 4, 64, 2),
        (f"{VISIBLE}=$GPUS torchrun --nproc_per_node 2 {TRL}", 4, 16, 2),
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
    ("text", "gpus", "batch"),
    [
        # By default, ms-swift accumulates 16 samples on any number of processes.
        ("NPROC_PER_NODE=2 swift sft --model Qwen/Qwen3-8B --max_length 512", "H100:2", 16),
        ("NPROC_PER_NODE=2 swift sft --model Qwen/Qwen3-8B --max_length 512", "H100:8", 16),
        (f"{VISIBLE}=0,1 {SWIFT}", "H100", 8),  # One process spreads the model.
        (f"{VISIBLE}=0,1,2 {SWIFT}", "H100", 24),  # Three GPUs cannot divide its 8 samples.
        (f"{VISIBLE}=0,1 python {OWN}", "H100", 16),
    ],
)
def test_an_import_has_the_batch_of_the_real_program(script, text, gpus, batch):
    script.write_text(text)
    assert pl.import_("training-config", script, {"gpus": gpus})["job"]["global_batch"] == batch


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
    assert list(map(str, found.relaunch(setup_on(found, model, 8)))) == [ON_TWO_NODES]
    assert "`--define num_processes=N`" in str(found.remarks)

    found, _ = read(script, 8, num_processes="2")
    assert place(found, model, {"a": 8}).job["global_batch"] == 16
    assert list(map(str, found.relaunch(setup_on(found, model, 4)))) == [ON_ONE_NODE]
    assert "num_processes=N" not in str(found.remarks)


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
    assert {change.name for change in found.relaunch(setup_on(found, model, gpus))} <= {PROCESSES}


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
        (f"#SBATCH -N 2 -G 4\nNNODES=2 NPROC_PER_NODE=2 {SWIFT}", False),
        (f"{SWIFT} --deepspeed zero2", False),
        (f"python {TRL}", True),
        (f"torchrun --nproc_per_node 2 {TRL}", False),
    ],
)
def test_a_process_with_several_gpus_is_recognised(script, text, is_spread):
    script.write_text(text)
    assert (SPREAD in [each.text for each in read(script, 4)[0].remarks]) == is_spread


@pytest.mark.parametrize(
    ("source", "values", "batch"),
    [
        ("Trainer()", {}, 32),
        ("Trainer(device_map=1)", {}, 8),
        ("load(device_map='auto', token=None)\nTrainer()", {}, 8),
        ("device_map = None\nload(device_map=device_map)\nTrainer()", {}, 32),
        ("# load(device_map='auto')\nTrainer()", {}, 32),
        ("load(device_map='auto')  # or device_map=None\nTrainer()", {}, 8),
        ("load(device_map=None if ddp else 'auto')\nTrainer()", {}, 8),
        ("device_map = None\nif world == 1:\n    device_map = 'auto'\nTrainer()", {}, 8),
        ("device_map = None\nif args.q_lora:\n    device_map = 'auto'\nTrainer()", {}, 32),
        ("load(device_map='auto' if quantised else None)\nTrainer()", {}, 32),
        ("load(device_map='auto' if quantised else None)\nTrainer()", QLORA, 8),
        ("load(device_map='auto' if quantised else None)\nTrainer()", INT8_LORA, 8),
        ("load(q=q if use_4bit else None, device_map='auto' if one else None)", {}, 8),
        ("if use_4bit:\n    load(device_map='auto')\nelse:\n    load(device_map=split())", {}, 8),
        ("p.add_argument('--device_map', default='auto')\nargs.device_map = None", {}, 8),
        ("p.add_argument('--device_map')\nload(device_map=args.device_map)", {}, 32),
        ("device_map = None\nif one:\n    device_map = infer_auto_device_map(model)", {}, 8),
        ("if not args.use_4bit:\n    load(device_map='auto')", {}, 8),
        ("if args.quantization is None:\n    load(device_map='auto')", {}, 8),
        ("if a.in_8bit or a.quant is not None:\n    load(device_map='auto')", {}, 32),
        ("load(device_map='auto' if not use_qlora else None)", {}, 8),
        ("load(device_map={'': 0} if use_qlora else 'auto')", {}, 8),
        ("load(device_map=args.device_map or 'auto')", {}, 8),
        ("p.add_argument('--device_map')\nload(device_map=args.device_map or 'auto')", {}, 8),
        ("p.add_argument('--device_map')\nif not a.device_map:\n    a.device_map = 'auto'", {}, 8),
        ("p.add_argument('--device_map')\nload(device_map=a.device_map or MAP)", {}, 8),
        ("p.add_argument('--device_map')\nif a.device_map is None:\n    split(a)", {}, 8),
        ("p.add_argument('--device_map')\nm = a.device_map if a.device_map else MAP", {}, 8),
        ("p.add_argument('--device_map')\nm = a.device_map if a.device_map else None", {}, 32),
        ("load(device_map=config.device_map)", {}, 8),
        ("loss.backward()", {}, 8),
        (None, {}, 32),
        (None, {"device_map": "auto"}, 8),
    ],
)
def test_without_a_device_map_one_process_has_a_micro_batch_on_each_gpu(
    script, source, values, batch
):
    if source:
        (script.parent / "own.py").write_text(source)
    script.write_text(f"python {OWN}")
    placed = place(*read(script, 4, **values), {"a": 4})
    assert placed.job["global_batch"] == batch
    assert ("`--define device_map=auto`" in str(placed.remarks)) == (batch == 32)


@pytest.mark.parametrize(
    ("name", "flags", "batch"),
    [("qlora.py", "", 8), ("own.py", "--method qlora", 8), ("qlora.py", "--bits 16", 32)],
)
def test_implied_quantisation_turns_on_the_device_map_that_depends_on_it(
    script, name, flags, batch
):
    (script.parent / name).write_text("load(device_map='auto' if quantised else None)\nTrainer()")
    script.write_text(f"python {OWN.replace('own.py', name)} --lora_r 8 {flags}")
    assert read(script, 4)[0].own_batch(4) == batch


@pytest.mark.parametrize(("source", "batch"), [("load(device_map='auto')", 8), ("load()", 32)])
@pytest.mark.parametrize("file", ["app/own.py", "app/own/__main__.py", "src/app/own.py"])
def test_a_device_map_is_found_in_the_module_that_python_runs(script, file, source, batch):
    program = script.parent / file
    program.parent.mkdir(parents=True)
    program.write_text(source)
    script.write_text(f"python -m app.{OWN.replace('.py', '')}")
    assert read(script, 4)[0].own_batch(4) == batch


@pytest.mark.parametrize(
    ("text", "places_own_model"),
    [
        (SWIFT, False),
        (f"{SWIFT} --device_map auto", True),
        (f"""python {TRL} --model_init_kwargs '{{"device_map": "auto"}}'""", True),
        (f"""python {OWN} --inference '{{"device_map": "auto"}}'""", False),
    ],
)
def test_a_device_map_is_found_in_the_settings(script, text, places_own_model):
    script.write_text(text)
    assert read(script, 4)[0].places_own_model == places_own_model


@pytest.mark.parametrize(
    ("source", "values", "places_own_model"),
    [
        (b"SFTTrainer(load(device_map='auto'))", {}, True),
        (b"SFTTrainer(load())", {"device_map": "auto"}, True),
        (b"SFTTrainer(load(device_map=a.device_map))", {"device_map": "null"}, False),
        (b"SFTTrainer(load(device_map=kbit() if quantization_config else None))", {}, False),
        (b"\0\xff\0\0\x81", {}, False),
    ],
)
def test_a_device_map_is_found_in_a_program_on_trl(script, source, values, places_own_model):
    (script.parent / "sft.py").write_bytes(source)
    script.write_text(f"python {TRL}")
    found, _ = read(script, 4, **values)
    assert found.program.startswith("TRL")
    assert (found.places_own_model, found.own_batch(4)) == (places_own_model, 8)


@pytest.mark.parametrize(
    ("start", "visible"),
    [
        ("#SBATCH --gres=gpu:1\n", 1),
        ("#SBATCH --gres=gpu:a100:2\n", 2),
        ("#SBATCH --gpus=2\n", 2),
        ("#SBATCH -G 1\n", 1),
        ("#SBATCH --gpus-per-task=2\n", 2),
        ("#SBATCH --gpus-per-task=1 --ntasks=1\n", 1),
        ("#SBATCH --gres=gpu:a100:1,lscratch:50\n", 1),
        ("#SBATCH --gres=gpu:2,nvme:950\n", 2),
        ("#SBATCH --nodes=2 --gpus=4\n", 2),
        (f"#SBATCH --gres=gpu:4\n{VISIBLE}=0,1 ", 2),
    ],
)
def test_data_parallel_counts_the_gpus_that_slurm_grants(script, start, visible):
    script.write_text(f"{start}python {OWN}")
    found, _ = read(script, 4)
    assert found.own_batch(4) == 2 * 4 * visible
    assert f"--define {VISIBLE}" not in str(found.remarks)


@pytest.mark.parametrize(
    "start",
    [
        f"{VISIBLE}=$GPU ",
        f"#SBATCH -G 2\n{VISIBLE}=$GPU ",
        "#PBS -l select=1\n",
        "#SBATCH --ntasks-per-node=4\n#SBATCH --gpus-per-task=1\n",
        "#SBATCH -n 12 --gpus-per-task=1\n",
    ],
)
def test_data_parallel_on_unknown_gpus_names_the_option_for_one(script, start):
    script.write_text(f"{start}python {OWN}")
    found, _ = read(script, 4)
    assert found.own_batch(4) == 32
    assert f"`--define {VISIBLE}=0`" in str(found.remarks)
    assert read(script, 4, **{VISIBLE: "0"})[0].own_batch(4) == 8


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


@pytest.mark.parametrize(
    ("start", "gpus", "may_fit"),
    [
        (f"{VISIBLE}=0,1,2,3", "L40S:4", True),
        (f"{VISIBLE}=0,1,2,3", "RTX-4090:2", False),
        (f"{VISIBLE}=0,1,2,3 NPROC_PER_NODE=2", "RTX-4090:4", False),
    ],
)
def test_nothing_may_fit_whose_state_exceeds_the_gpus_of_a_process(script, start, gpus, may_fit):
    # The frozen weights alone take 61 GiB: 32.8 billion parameters of 2 bytes.
    script.write_text(f"{start} {SWIFT}")
    verdict = pl.diagnose(script, gpus, time_limit=0.001).verdict
    assert ("may fit" in verdict) == may_fit
    assert ("job.sh does not fit:" in verdict) != may_fit


@pytest.mark.parametrize(("suffix", "may_fit"), [("AWQ", True), ("BF16", False)])
def test_a_quantised_checkpoint_may_fit_where_its_16_bits_would_not(script, suffix, may_fit):
    # In 4 bits, the 32.8 billion parameters take 18 GiB of the 48.
    script.write_text(f"{VISIBLE}=0,1 {SWIFT}".replace("32B", f"32B-{suffix}"))
    assert ("may fit" in pl.diagnose(script, "RTX-4090:2", time_limit=0.001).verdict) == may_fit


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
