"""The exported properties under a second-by-second simulation of Spark's task scheduler."""

import re
from pathlib import Path

import numpy as np
import pytest
from random_instances.job_scheduling import draw
from repeats import ALL, repeated

import planner as pl

FOLDER = Path(__file__).parents[2] / "instances/job_scheduling"
SEEDS = [*range(10), *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(10, 200))]


def mean_in_spark(jobs, properties):
    """Offer each free core to the pools in order, and within a pool to the lowest stage ID."""
    cores = int(properties["spark.executor.instances"]) * int(properties["spark.executor.cores"])
    cores //= int(properties["spark.task.cpus"])
    jobs = sorted(jobs, key=lambda job: job.arrival)
    stages = {(job.name, stage.name): (job, stage) for job in jobs for stage in job.stages}
    pending = {key: list(s.task_times or [s.task_time] * s.tasks) for key, (_, s) in stages.items()}
    ends = {key: [] for key in stages}

    def ready_at(key):
        job, stage = stages[key]
        parents = [(job.name, name) for name in stage.after]
        done = [np.inf if pending[each] else max(ends[each]) for each in parents]
        return max([job.arrival, *done]) + stage.wait

    now = 0
    while any(pending.values()):
        running = [job for (job, _), times in ends.items() for end in times if end > now]
        ready = [key for key in stages if pending[key] and ready_at(key) <= now]
        if not ready or len(running) == cores:
            now += 1
            continue
        if properties["spark.scheduler.mode"] == "FAIR":
            ready = [ready[np.argmin([running.count(job) for job, _ in ready])]]
        ends[ready[0]].append(now + pending[ready[0]].pop(0))
    return np.mean([max(max(ends[j.name, s.name]) for s in j.stages) - j.arrival for j in jobs])


@repeated("seed", SEEDS, quick=1, in_ci=ALL)
def test_spark_takes_the_stated_time_or_the_result_warns(seed, tmp_path):
    data = draw(np.random.default_rng(seed)) | {"move_delay": "0 s"}
    for scheduler, method in [("spark", "auto"), (None, "fifo"), (None, "fair")]:
        instance = pl.load(data | {"scheduler": scheduler})
        result = pl.solve(instance, method)
        options = {"task_cpus": 1 + seed % 2}
        (path,) = pl.export(result, "spark-conf", tmp_path / "a.conf", options=options)
        properties = dict(re.findall(r"^(spark\S+) (.*)", path.read_text(), re.MULTILINE))
        mean = mean_in_spark(instance.jobs, properties)
        assert f"Mean completion {mean:.6g} s" in path.read_text()
        assert bool(result.warnings) == (mean > result.value + 1e-9)
        assert not scheduler or result.value == pytest.approx(mean)
        assert result.bound <= mean + 1e-9


def test_spark_does_not_start_the_critical_path_first(tmp_path):
    """On two cores the long task ends at 10 s if it starts at once, but at 15 s behind the scan."""
    stages = [
        {"name": "scan", "tasks": 2, "task_time": "5 s"},
        {"name": "long", "task_time": "10 s"},
    ]
    data = pl.load(FOLDER / "two_jobs.yaml").data() | {"jobs": [{"name": "a", "stages": stages}]}
    data |= {"executors": 9, "objective": "executors", "limits": {"mean_completion": "10 s"}}
    result = pl.solve(data, "fifo")
    assert result.value == 2
    assert "15 s instead of 10 s" in result.warnings[0].message
    with pytest.raises(pl.CapabilityError, match="scheduler=spark"):
        pl.export(result, "spark-conf", tmp_path / "a.conf")
    assert pl.solve(data | {"scheduler": "spark"}).value == 3


@pytest.mark.parametrize("name", ["nightly_batch", "dashboards"])
def test_a_rule_that_spark_lacks(name):
    data = pl.load(FOLDER / f"{name}.yaml").data()
    result = pl.solve(data)
    assert [each.field for each in result.warnings] == ["scheduler"]
    assert not pl.evaluate(data | {"scheduler": "custom"}, result.plan).warnings
    (violation,) = pl.evaluate(data | {"scheduler": "spark"}, result.plan).violations
    assert violation.code == "rule-unsupported"
    assert pl.solve(data | {"scheduler": "spark"}).plan.rule == "fair"
