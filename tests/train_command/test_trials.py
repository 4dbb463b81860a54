"""The loop of `planner trials` and `planner measured`, and the logs that it reads."""

import os
import re
import shlex
import subprocess
from pathlib import Path

import pytest
from click.testing import CliRunner

import planner as pl
from planner.api.training.diagnosing.result_values import training_instance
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


def steps(*times, batch=16, interval=10):
    """Return the lines of every `interval`-th step."""
    line = " iteration {}/ 99 | elapsed time per iteration (ms): {:.1f} | global batch size: {} |\n"
    return "".join(line.format(interval * n, 1000 * x, batch) for n, x in enumerate(times, 1))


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


@pytest.mark.exhaustive
def test_the_printed_trial_commands_record_times_and_oom_on_a_mixed_cluster():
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
    assert outcomes(pl.measured(folder, "5=8 s", "1=7")) == [7, "oom", 0.4, 0.7, 8]


@pytest.fixture(scope="module")
def own(tmp_path_factory):
    """The result of the layout in `TABLE`."""
    path = tmp_path_factory.mktemp("own") / "run.log"
    path.write_text(table())
    return pl.diagnose(path, "H100").current


def measure(result, text):
    Path("run.log").write_text(text)
    return outcomes(pl.measured(result, "run.log"))


@pytest.mark.exhaustive
def test_one_gpu_gets_three_distinct_trials_and_their_folder_refuses_another_job(own):
    result = pl.train(MODEL, "RTX-4090:1", batch=8, sequence=512, lora=8).result
    written = pl.trials(result)
    assert len({path.with_suffix(".yaml").read_text().split("\n\n")[1] for path in written}) == 3
    assert pl.trials(result).keys() == written.keys()
    with pytest.raises(pl.InputError, match="another job"):
        pl.trials(own)
    assert outcomes(pl.measured("trials", "1=5", "1=oom", "1=5")) == ["oom"]
    output = planner("planner measured trials 1=oom --set job.sequence=1024")
    assert "trials/what-if/trial-1.sh" in planner(following(output, "trials"))
    with pytest.raises(pl.InputError, match="the program is megatron"):
        measure(result, steps(9, 2, 2, batch=8))


@pytest.mark.exhaustive
def test_batch_jobs_of_torchtitan_take_options_and_their_logs_are_read():
    result = pl.train(MODEL, "H100:2", batch=8, sequence=1000, framework="torchtitan").result
    result.save("plan.json")
    output = planner("planner trials plan.json --slurm --option hosts=gpu7")
    assert "in a checkout of TorchTitan 0.5," in output
    assert "This recipe needs TorchTitan 0.5" in Path("trials/trial-1.py").read_text()
    Path("sbatch").write_text('#!/bin/sh\nsh "$3" --on-node gpu7 > "$2"')
    Path("sbatch").chmod(0o755)
    shell(re.search("sbatch .*", output)[0], NODE_RANK="0")
    assert "'--module' 'trial-1' '--config' 'trial'" in Path("trials/trial-1.log").read_text()
    assert "--nodelist=gpu7" in Path("trials/trial-1.sh").read_text()
    line = "[rank0]:\x1b[31mstep:  {}  \x1b[32mloss: 8.1  \x1b[34mtps: {}  \x1b[36mtflops: 1.00\n"
    first = line.format(1, "10") * 8
    assert measure(result, first + line.format(2, "2,000") + line.format(5, "2,000")) == [2]
    with pytest.raises(pl.InputError, match="neither enough steps"):
        measure(result, first)
    with pytest.raises(pl.InputError, match="tokens per step is 4096, not 8000"):
        measure(result, f"{first}, 4096 tokens per train step,")


@pytest.mark.exhaustive
def test_later_rounds_keep_the_hosts_until_others_are_given():
    result = pl.train(MODEL, "H100:2", batch=8, sequence=1024).result
    pl.trials(result, slurm=True, options={"hosts": "gpu7"})
    result = pl.measured("trials", "1=0.3", "2=0.3", "3=0.3")

    for options, host in ({}, "gpu7"), ({"hosts": "gpu8"}, "gpu8"), ({}, "gpu8"):
        pl.trials(result, slurm=True, options=options)
        assert f"--nodelist={host}" in Path("trials/trial-4.sh").read_text()


def test_step_times_are_read_from_trainers_runtime_log_or_progress_bar():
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
def test_an_early_crash_other_than_oom_is_refused_as_a_measurement(own, crash):
    with pytest.raises(pl.InputError, match="neither enough steps"):
        measure(own, table() + steps(9) + crash)


def test_a_step_time_needs_5_logged_steps_or_12_if_the_run_crashed(own, caplog):
    crash = "[rank2]: RuntimeError: CUDA error: an illegal memory access\nChildFailedError: \n"
    for count, end, time in ((4, "", None), (5, "", 2), (11, crash, None), (12, crash, 2)):
        text = "ImportError: harmless\n" + steps(*[2] * count, interval=1) + end
        assert logs.megatron_time(text, 16) == time
    assert measure(own, table() + text) == [2]
    assert "crash: RuntimeError: CUDA error: an illegal" in caplog.text
    assert "an illegal" in str(read(Path("run.log"), Supplied()).remarks)


@pytest.mark.parametrize(
    "error",
    [
        "RuntimeError: Triton Error [CUDA]: out of memory",
        "RuntimeError: CUDA driver error: out of memory",
        "RuntimeError: CUDA error: out of memory",
        "RuntimeError: CUDA error: CUBLAS_STATUS_ALLOC_FAILED",
        "cuda runtime error (2) : out of memory",
        "CUDA out of memory. Tried to allocate 1.00 GiB",
        "NCCL WARN Cuda failure 2 'out of memory'",
        "Failed to CUDA calloc async 24 bytes",
    ],
)
def test_the_out_of_memory_message_of_each_library_is_recognised(error):
    assert logs.after_out_of_memory(error) is not None


@pytest.mark.exhaustive
@pytest.mark.parametrize("model", [{}, {"num_experts": 4, "tensor_model_parallel_size": 1}])
def test_a_log_that_ran_out_of_memory_excludes_its_layout(model):
    Path("run.log").write_text(table(**model) + OUT_OF_MEMORY)
    found = pl.diagnose("run.log", "H100")
    assert "ran out of GPU memory" in found.verdict
    assert outcomes(found.result) == ["oom"]
    assert found.current.plan not in (found.result.plan, found.repair.result.plan)


@pytest.mark.exhaustive
def test_diagnose_shows_the_measured_time_of_a_log_and_still_searches_other_layouts():
    Path("run.log").write_text(table(use_distributed_optimizer=False) + steps(9, 2, 2))
    found = pl.diagnose("run.log", "H100")
    assert "yours 8,190" in " ".join(str(found).split())
    kept = found.model_copy(update={"recommended": None}).result
    assert set(training_instance(kept).search.sharding) == {"none", "optimizer"}
    again = pl.diagnose("run.log", "H100", measurements=kept)
    assert (outcomes(again.result), again.current.value) == ([2], found.current.value)
    assert pl.measured(kept, 2).metrics["tensor"] != kept.metrics["tensor"]


def test_a_layout_that_ran_despite_a_predicted_oom_gets_no_fix():
    Path("run.log").write_text(table(seq_length=65536) + steps(90, 60, 60))
    found = pl.diagnose("run.log", "H100")
    assert "lists all arguments" in found.verdict
    assert (found.recommended, found.repair, found.result.value) == (None, None, 60)


@pytest.mark.exhaustive
@pytest.mark.parametrize("experts", [None, pytest.param(4, marks=pytest.mark.slow)])
def test_a_trial_folder_keeps_added_and_repeated_measurements_but_not_what_if_changes(experts):
    modern = {"transformer_impl": "transformer_engine", "use_distributed_optimizer": True}
    Path("run.log").write_text(table(**modern, num_experts=experts, qk_layernorm=bool(experts)))
    planner("planner train --from run.log --gpus H100 -o plan.json")
    planner("planner trials plan.json")
    assert ("--qk-layernorm" in Path("trials/trial-1.sh").read_text()) == bool(experts)
    log, state = Path("trials/trial-1.log"), Path("trials/measured.result.json")
    log.write_text(OUT_OF_MEMORY)
    planner("planner measured trials 3=0.8 3=0.8 3=0.9 1=0.7")
    offered = planner(f"planner trials {state}")
    output = planner("planner measured trials 4=0.6 3=0.5 3=0.5")
    assert outcomes(pl.Result.load(state)) == [0.7, 0.5, 0.5, 0.6]
    rows = dict(re.findall(r"(?m)^ +(\d) +(\S+) s ", output))
    assert rows["4"] == re.search(r"trial-4 +(\S+)", offered)[1]

    before = state.read_bytes()
    planner("planner measured trials --set 'cluster.pools[0].gpus_per_node=8'")
    assert pl.Result.load("trials/what-if.result.json").metrics["gpus"] == 8
    assert state.read_bytes() == before
    log.write_text(steps(9, 3, 3))
    assert outcomes(pl.measured("trials")) == [3, 0.5, 0.5, 0.6]


@pytest.mark.exhaustive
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
def test_truncated_interleaved_and_long_logs_give_the_layout_and_step_time(end, monkeypatch):
    text = f"{table(end)}\n{steps(9, 2)}elapsed time per iteration (ms): 1"
    Path("run.log").write_bytes(b"saving: 50%|\xe2\x96\nnoise\n" + text.encode())
    for largest in (source.LARGEST, 100):
        monkeypatch.setattr(source, "LARGEST", largest)
        monkeypatch.setattr(logs, "_HEAD_LINES", largest // 100)
        found = read(Path("run.log"), Supplied())
        assert (found.layout.tensor, found.job["sequence_parallel"]) == (2, False)
        assert (found.step_time, found.written["--bf16"].line) == (2, 4)


@pytest.mark.exhaustive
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
