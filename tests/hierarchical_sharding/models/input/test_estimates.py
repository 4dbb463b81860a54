"""The estimates for a shared `model` and `job`: overlap, larger micro-batches and activations."""

import csv
import statistics

import pytest

import planner as pl
from benchmarks.support.driver import DATA

LLAMA = {
    "problem": "hierarchical_sharding",
    "schema_version": 1,
    "name": "test",
    "cluster": {"base": "dgx_h100", "nodes": 8},
    "model": "llama-3-8b",
    "job": {"sequence": 4096, "global_batch": 64},
}
RUNS = DATA / "training_runs" / "runs.csv"
SHAPE = ("layers", "hidden", "heads", "key_value_heads", "feed_forward", "vocabulary")


def uniform(parameters, gradients, optimizer, schedule=0):
    states = {"parameters": parameters, "gradients": gradients, "optimizer": optimizer}
    return {"kind": "uniform", "schedule": schedule, "sharding": states | {"secondary": parameters}}


@pytest.mark.parametrize(
    ("plan", "waits"),
    [
        # Passes gather for 10 ms, and gather and scatter for 20. The pairs exchange 50 ms each way.
        (uniform([2, 1], [2, 1], [2, 2]), (10 + 20) + (10 + 30) + 2 * (2.5 + 5)),
        # ZeRO-1 scatters for 60 ms behind the last pass, and gathers for 60 ms after the update.
        (uniform([1, 1], [1, 1], [2, 2]), (10 + 20) + 60),
    ],
)
def test_exposed_communication_matches_a_hand_calculation(build, plan, waits):
    """Of 3 micro-batches with passes of 40 ms each, a quarter of the overlapped time is exposed."""
    step = {"microbatches": 3, "forward": "40 ms", "backward": "40 ms"}
    instance = build(training=step | {"overlap": "all", "exposed": 0.25}, objective="step_time")
    assert pl.evaluate(instance, plan).value == pytest.approx((3 * 80 + waits) / 1000)


@pytest.mark.parametrize(
    ("changes", "overlap"),
    [
        ([], "all"),
        (["job.overlap_gradients=false"], "none"),
        (["training.overlap=prefetch"], "prefetch"),
        (["policy.mixed=true"], "none"),
        (["policy.mixed=true", "job.overlap_gradients=true"], "prefetch"),
    ],
)
def test_a_job_overlaps_by_default(changes, overlap):
    assert pl.load(LLAMA, overrides=changes).training.overlap == overlap


def test_mixed_plans_need_another_overlap():
    with pytest.raises(pl.InputError, match="`prefetch` or `none`"):
        pl.load(LLAMA, overrides=["policy.mixed=true", "training.overlap=all"])


def test_a_larger_micro_batch_takes_the_time_that_train_predicts():
    small = LLAMA | {"model": "qwen3-0.6b", "job": {"sequence": 256, "global_batch": 64 * 32}}
    small["job"]["framework"] = "megatron"
    at_once = pl.load(small).view.schedules[0]
    search = dict.fromkeys(("tensor", "pipeline", "context"), 1) | {"data": 64, "micro_batch": 32}
    search |= {"recompute": "none", "sharding": "optimizer"}
    other = pl.solve(small | {"problem": "heterogeneous_training", "search": search})
    assert at_once.microbatches == 1
    assert at_once.forward + at_once.backward == pytest.approx(other.metrics["compute_time"])


def predicted(run):
    """Return the step time of a published run with ZeRO-3."""
    gpus, width = int(run["gpus"]), min(int(run["gpus_per_node"]), int(run["gpus"]))
    nic = {"fabric": "ib", "protocol": "ib", "bandwidth": f"{run['nic_gbps']} Gbit/s"}
    pool = {"name": "a", "nodes": gpus // width, "gpus_per_node": width, "gpu": run["gpu"]}
    flags = {name: run[name] == "1" for name in ("gated", "tied")}
    batch = {name: int(run[name]) for name in ("sequence", "global_batch")}
    instance = pl.instance(
        "hierarchical_sharding",
        cluster={"pools": [pool | {"nics": [nic | {"count": width}]}]},
        model={"kind": "transformer"} | {name: int(run[name]) for name in SHAPE} | flags,
        job=batch | {"framework": run["framework"]},
    )
    count = batch["global_batch"] // gpus // int(run["micro_batch"])
    names = [each.name for each in instance.view.schedules]
    schedule = names.index(f"{count}x{run['micro_batch']}-{run['recompute']}")
    whole = list(instance.view.machine.fanout)
    return pl.evaluate(instance, uniform(whole, whole, whole, schedule)).metrics["step_time"]


@pytest.mark.slow
@pytest.mark.skipif(not RUNS.exists(), reason=f"{RUNS} is missing; set PLANNER_DATA")
def test_predictions_match_published_fsdp_runs():
    """The constants were fitted to these runs, in `heterogeneous_training`."""
    wanted = {"sharding": "parameters", "precision": "bf16", "experts": ""}
    wanted |= dict.fromkeys(("tensor", "context", "pipeline"), "1")
    with RUNS.open() as file:
        runs = [run for run in csv.DictReader(file) if run.items() >= wanted.items()]
    runs = [run for run in runs if run["recompute"] != "selective"]
    errors = [abs(predicted(run) / float(run["iteration_time_s"]) - 1) for run in runs]
    assert (len(errors), statistics.mean(errors)) == (127, pytest.approx(0.039, abs=0.002))


@pytest.mark.parametrize(
    ("model", "kept", "recomputed"),
    [("llama-3-8b", 32.76, 7.51), ("qwen3-0.6b", 15.74, 7.74), ("gpt-neox-20b", 42.49, 4.79)],
)
def test_a_job_without_a_framework_has_the_memory_of_transformers(model, kept, recomputed):
    """GB above the weights at 4,096 tokens, counted on fake tensors in transformers 5.27.1."""
    schedules = pl.load(LLAMA | {"model": model}).view.schedules
    for schedule, measured in zip(schedules, (kept, recomputed), strict=True):
        assert measured <= schedule.activations / 1e9 <= 1.2 * measured
