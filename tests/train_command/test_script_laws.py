"""Laws that the answer to any fine-tuning script keeps; they use none of the planner's formulas."""

import random
from typing import NamedTuple

import pytest
from config_edits import apply_changes
from repeats import repeated

import planner as pl

TRAINER = "own.py --model_name_or_path {model} --bf16 true --torch_dtype bfloat16 --block_size 1024"
SWIFT = "swift sft --model {model} --tuner_type full --max_length 1024"
SLURM = "#SBATCH --nodes=2\n#SBATCH --gres=gpu:{n}\nsrun "
# For `n` GPUs on each node: the command, its nodes, and its replicas as a function of `n`.
STARTS = [
    ("CUDA_VISIBLE_DEVICES={devices} python " + TRAINER, 1, lambda n: n),  # DataParallel.
    ("NPROC_PER_NODE={n} " + SWIFT, 1, lambda n: n),
    (SLURM + "torchrun --nnodes $SLURM_NNODES --nproc_per_node {n} " + TRAINER, 2, lambda n: 2 * n),
    ("CUDA_VISIBLE_DEVICES={devices} " + SWIFT, 1, lambda n: 1),  # It spreads the model.
    ("accelerate launch --multi_gpu --num_processes {n} " + TRAINER, 1, lambda n: n),
    ("deepspeed --num_gpus {n} " + TRAINER + " --deepspeed ds_z2_config.json", 1, lambda n: n),
]
BILLIONS = {"Qwen/Qwen3-1.7B": 1.7, "Qwen/Qwen3-8B": 8, "Qwen/Qwen3-32B": 32}
SMALL_GPU, LARGE_GPU = "A100-40G", "A100-80G"
ONLY_READ = {"time_limit": 0.001}


class Question(NamedTuple):
    text: str
    own_nodes: int
    batch: int
    state_gib: float
    """Weights, gradients and two moments, each in 16 bits."""
    nodes: int
    per_node: int

    def gpus(self, gpu):
        return f"{gpu}:{self.nodes}x{self.per_node}"


def random_question(seed):
    generator = random.Random(seed)
    command, own_nodes, replicas = STARTS[seed % len(STARTS)]
    model = generator.choice(list(BILLIONS))
    n, micro_batch, steps = generator.choice([2, 4]), generator.choice([1, 2]), 16
    text = command.format(model=model, n=n, devices=",".join(map(str, range(n))))
    text += f" --per_device_train_batch_size {micro_batch} --gradient_accumulation_steps {steps}"

    nodes, per_node = generator.choice([(own_nodes, n), (1, 8), (4, 2)])
    batch = replicas(n) * micro_batch * steps
    return Question(text, own_nodes, batch, 8e9 * BILLIONS[model] / 2**30, nodes, per_node)


def batch_of(result):
    return result.instance.data["training"]["global_batch"]


def advised_seconds(found):
    if found.recommended:
        return found.recommended.result.value
    return float("inf") if found.current.violations else found.current.value


def check_edits(question, proposal):
    """Edits are listed once, spare Slurm's variables, and name the processes on other nodes."""
    places = [(change.file, change.name) for change in proposal.changes]
    assert len(places) == len(set(places))
    assert not {"--nnodes", "--num_machines", "--num_nodes", "NNODES"} & {n for _, n in places}

    gpus = proposal.result.metrics["gpus"]
    nodes, spare_gpus = divmod(gpus, question.per_node)
    if nodes > question.own_nodes and not spare_gpus:
        requirement = f"start {gpus} processes, {question.per_node} on each of {nodes} nodes"
        assert requirement in map(str, proposal.changes)


def check_read_back(question, script, proposal):
    """The edited script has the promised time and batch, and needs no further edit."""
    script.write_text(question.text)
    apply_changes(script, proposal.changes)
    again = pl.diagnose(script, f"{SMALL_GPU}:{proposal.result.metrics['gpus']}", **ONLY_READ)
    assert not again.current.violations
    assert again.current.value == pytest.approx(proposal.result.value, rel=0.01)
    assert batch_of(again.current) == question.batch
    assert not again.assumed_settings


@repeated("seed", range(60), quick=1, in_ci=6)
def test_an_answer_keeps_the_laws(seed, tmp_path):
    question = random_question(seed)
    script = tmp_path / "job.sh"
    script.write_text(question.text)
    found = pl.diagnose(script, question.gpus(SMALL_GPU))
    assert batch_of(found.current) == question.batch

    if question.state_gib > 40 * question.nodes * question.per_node:
        assert "does not fit" in found.verdict
        assert "may fit" not in found.verdict

    if found.current.violations:
        larger = pl.diagnose(script, question.gpus(LARGE_GPU))
        assert advised_seconds(larger) <= 1.1 * advised_seconds(found)

    for proposal in filter(None, (found.recommended, found.repair)):
        assert batch_of(proposal.result) == question.batch
        check_edits(question, proposal)
        edits_code = any(change.file for change in proposal.changes)
        if question.nodes == question.own_nodes == 1 and not edits_code:
            check_read_back(question, script, proposal)
