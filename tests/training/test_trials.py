"""The loop of `planner trials` and `planner measured`, and the logs that it reads."""

import os
import re
import shlex
import subprocess
from pathlib import Path

import pytest
from click.testing import CliRunner

import planner as pl
from planner.api.training.diagnosis_text import training_instance
from planner.cli.main import main
from planner.formats import source
from planner.formats.frameworks import logs
from planner.formats.frameworks.configuration import Supplied
from planner.formats.frameworks.megatron.read import read

MODEL = "llama-3.2-1b"
OUT_OF_MEMORY = "[rank1]: torch.OutOfMemoryError: CUDA out of memory. Tried to allocate 2.00 GiB.\n"
TORCHRUN = f"""#!/bin/sh
# As in Megatron-LM, the first node prints the arguments, and the last the steps.
[ "$NODE_RANK" != 0 ] || {{ printf "'%s' " torchrun "$@"; echo; }}
[ "$NODE_RANK" = $(($2 - 1)) ] || exit 0
[ "$STEP" != oom ] || {{ echo "{OUT_OF_MEMORY}" >&2; exit 1; }}
for ms in 90000 $STEP $STEP $STEP; do echo " elapsed time per iteration (ms): $ms.0 |"; done
"""
TABLE = {
    "bf16": True,
    "global_batch_size": 16,
    "hidden_size": 2048,
    "micro_batch_size": 2,
    "normalization": "RMSNorm",
    "num_attention_heads": 16,
    "num_layers": 8,
    "seq_length": 1024,
    "sequence_parallel": False,
    "tensor_model_parallel_size": 2,
    "vocab_size": 32000,
    "world_size": 4,
}


def steps(*times, batch=16):
    line = " iteration 1/ 12 | elapsed time per iteration (ms): {:.1f} | global batch size: {} |\n"
    return "".join(line.format(1000 * time, batch) for time in times)


def table(end="\n", **changes):
    rows = "".join(f"  {name} ........ {x}{end}" for name, x in (TABLE | changes).items())
    return f"------ arguments ------\n{rows}"


def planner(command):
    ran = CliRunner().invoke(main, shlex.split(command)[1:])
    assert ran.exit_code == 0, ran.output
    return ran.output


def following(output, verb):
    return re.search(rf"next: (planner {verb} .*)", output)[1]


def outcomes(result):
    return [run.step_time or "oom" for run in training_instance(result).measurements]


@pytest.fixture(autouse=True)
def stand_ins(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name, text in {"torchrun": TORCHRUN, "uname": "#!/bin/sh\necho n$NODE_RANK"}.items():
        Path(name).write_text(text)
        Path(name).chmod(0o755)


def shell(command, **variables):
    variables |= {"PATH": f"{Path.cwd()}:{os.defpath}", "SKIP_NODE_CHECK": "1"}
    ran = subprocess.run(["sh", "-c", command], env=variables, capture_output=True, check=False)
    return ran.stdout.decode()


def run_trials(output, *times):
    for command, time in zip(re.findall(r"(?m)^  (sh .*)", output), times, strict=True):
        for rank in "01":
            shell(command, NODE_RANK=rank, MASTER_ADDR="n0", STEP=str(time))


def test_the_loop_on_a_mixed_cluster_from_the_printed_commands():
    small = "--batch 8 --sequence 4096 --set search.interleave=1 --set search.context=1"
    small += " --set search.mixed_stages=false --set search.sharding=optimizer"
    output = planner(f"planner train {MODEL} --gpus H100:1,A100-80G:1 {small}")
    output = planner(following(output, "trials") + " -o 'my trials'")
    run_trials(output, 9000, "oom", 400)
    output = planner(following(output, "measured"))
    folder = Path("my trials")
    result = pl.Result.load(folder / "measured.result.json")
    assert outcomes(result) == [9, "oom", 0.4]
    assert result.value <= 0.4 * (1 + 1e-9)
    assert "out of memory" in output
    assert not pl.verify(result).violations
    planner(following(output, "export"))

    with pytest.raises(pl.InputError, match="another job or layout: the trial is"):
        pl.measured(folder, f"3={folder}/trial-1.n1.log")
    for path in folder.glob("*.log"):
        path.unlink()
    output = planner("planner trials 'my trials/measured.result.json' -o 'my trials'")
    assert re.findall(r"(?m)^ *trial-(\d)", output) == ["4", "5", "6"]
    planner(following(output, "measured") + " 4=700ms")
    assert outcomes(pl.measured(folder, "5=8 s", "1=7")) == ["oom", 0.4, 0.7, 7, 8]


@pytest.fixture(scope="module")
def own(tmp_path_factory):
    """The result of the layout in `TABLE`."""
    path = tmp_path_factory.mktemp("own") / "run.log"
    path.write_text(table())
    return pl.diagnose(path, "H100").current


def measure(result, text):
    Path("run.log").write_text(text)
    return outcomes(pl.measured(result, "run.log"))


def test_one_gpu_has_three_trials_and_a_folder_one_job(own):
    result = pl.train(MODEL, "RTX-4090:1", batch=8, sequence=512, lora=8).result
    written = pl.trials(result)
    assert len({path.with_suffix(".yaml").read_text().split("\n\n")[1] for path in written}) == 3
    assert pl.trials(result).keys() == written.keys()
    with pytest.raises(pl.InputError, match="another job"):
        pl.trials(own)
    assert outcomes(pl.measured("trials", "1=5", "1=oom", "1=5")) == ["oom"]
    with pytest.raises(pl.InputError, match="the program is megatron"):
        measure(result, steps(9, 2, 2, batch=8))


def test_batch_jobs_of_torchtitan_take_options_and_their_logs_are_read():
    result = pl.train(MODEL, "H100:2", batch=8, sequence=1000, framework="torchtitan").result
    result.save("plan.json")
    output = planner("planner trials plan.json --slurm --option hosts=gpu7")
    Path("sbatch").write_text('#!/bin/sh\nsh "$3" --on-node gpu7 > "$2"')
    Path("sbatch").chmod(0o755)
    shell(re.search("sbatch .*", output)[0], NODE_RANK="0")
    assert "'--module' 'trial-1' '--config' 'trial'" in Path("trials/trial-1.log").read_text()
    assert "--nodelist=gpu7" in Path("trials/trial-1.sh").read_text()
    line = "[rank0]:\x1b[31mstep:  {}  \x1b[32mloss: 8.1  \x1b[34mtps: {}  \x1b[36mtflops: 1.00\n"
    first = line.format(1, "10") * 8
    assert measure(result, first + line.format(2, "2,000") + line.format(3, "2,000")) == [2]
    with pytest.raises(pl.InputError, match="neither steps"):
        measure(result, first)
    with pytest.raises(pl.InputError, match="tokens per step is 4096, not 8000"):
        measure(result, f"{first}, 4096 tokens per train step,")


def test_trainers_clock_and_progress_bar():
    line = "{{'loss': '2', 'num_input_tokens_seen': {}, 'train_runtime': '{}', 'x': '1'}}\n"
    text = "".join(line.format(200 * step, 60 + 5 * step) for step in range(1, 5))
    assert logs.step_times(text, 10, 10, 1) == {"trl": 2.5}
    bar = "\r 10%|#  | {}/50 [01:{:02}<09:00, 30.0s/it]"
    text = "".join(bar.format(step, 7 * step) for step in range(1, 9))
    assert logs.step_times(text, 10, 10, 1) == {"trl": 7}
    assert not logs.step_times(text.replace("\r", "\rLoading weights:"), 10, 10, 1)


@pytest.mark.parametrize(
    "crash",
    [
        "RuntimeError: CUDA error: an illegal memory access was encountered",
        "slurmstepd: error: Detected 1 oom_kill event. srun: error: n1: task 0: Out Of Memory",
        "OutOfMemoryError: out of resource: triton_mm Required: 131072 Hardware limit: 101376",
        "expandable_segments: memory mapping failed with OOM on device 0",
    ],
)
def test_another_crash_is_no_measurement(own, crash):
    with pytest.raises(pl.InputError, match="neither steps"):
        measure(own, table() + steps(9) + crash)


def test_out_of_memory_counts_unless_the_run_goes_on(own):
    assert measure(own, table() + steps(9, 2, 2) + OUT_OF_MEMORY) == ["oom"]
    assert measure(own, table() + OUT_OF_MEMORY + steps(9, 2, 2)) == [2]
    assert measure(own, table() + steps(9, 2) + table(micro_batch_size=8) + OUT_OF_MEMORY) == [2]


@pytest.mark.parametrize("name", ["micro_batch_size", "num_layers", "seq_length", "world_size"])
def test_the_log_of_another_job_is_refused(own, name):
    with pytest.raises(pl.InputError, match=f"is {2 * TABLE[name]}, not {TABLE[name]}"):
        measure(own, table(**{name: 2 * TABLE[name]}) + steps(9, 2, 2))


@pytest.mark.parametrize(
    "end", ["NCCL version 2.21.5\n", "[rank3]:[W1228 x.cpp] y\n", "\x1b[0m\r\n0: ", ""]
)
def test_torn_interleaved_and_long_logs(end, monkeypatch):
    text = f"{table(end)}\n{steps(9, 2)}elapsed time per iteration (ms): 1"
    Path("run.log").write_bytes(b"saving: 50%|\xe2\x96\nnoise\n" + text.encode())
    for largest in (source.LARGEST, 100):
        monkeypatch.setattr(source, "LARGEST", largest)
        monkeypatch.setattr(logs, "_HEAD_LINES", largest // 100)
        found = read(Path("run.log"), Supplied())
        assert (found.layout.tensor, found.job["sequence_parallel"]) == (2, False)
        assert (found.step_time, found.written["--bf16"].line) == (2, 4)


def test_arguments_keep_the_trial_settings_unless_they_name_data():
    pl.export(pl.train(MODEL, "H100:1", batch=1, sequence=512).result, "megatron", "start.sh")
    words = shlex.split(shell("sh start.sh --train-iters 5", NODE_RANK="0").splitlines()[0])
    assert {"--mock-data", "--log-throughput", "--manual-gc", "--eval-interval"} < set(words)
    assert words[-2:] == ["--train-iters", "5"]
    assert "--mock-data" not in shell("sh start.sh --train-data-path x", NODE_RANK="0")


@pytest.mark.slow
def test_a_logged_time_orders_the_pools_and_scales_the_recommendation():
    uneven = {"pipeline_model_parallel_size": 2, "decoder_first_pipeline_num_layers": 1}
    Path("run.log").write_text(text := table(**uneven, seq_length=8192))
    right = pl.diagnose("run.log", "A100-80G:2,H100:2").current
    Path("run.log").write_text(text + steps(9, 1.1 * right.value))
    found = pl.diagnose("run.log", "H100:2,A100-80G:2")
    assert found.current.plan == right.plan
    assert outcomes(found.summary.result) == [found.logged_step_time]
    kept = found.model_copy(update={"recommended": None}).result
    assert kept.value == pytest.approx(found.logged_step_time)
    assert "no gain" in found.model_copy(update={"logged_step_time": right.value / 2}).verdict
