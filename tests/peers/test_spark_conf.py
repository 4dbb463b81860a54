"""Spark, in local mode on the loopback device, asks for the planned executors and cores."""

import json
import os
import shutil
import subprocess
import sys
from importlib.util import find_spec
from pathlib import Path

import pytest

import planner as pl

PYSPARK = find_spec("pyspark")


@pytest.mark.skipif(not (PYSPARK and shutil.which("java")), reason="needs pyspark and Java")
@pytest.mark.parametrize(("rule", "task_cpus"), [("fifo", 1), ("fair", 2)])
def test_eight_executors_of_four_slots(rule, task_cpus, tmp_path):
    jobs = [{"name": "etl", "stages": [{"name": "scan", "tasks": 32, "task_time": "10 s"}]}]
    head = {"problem": "job_scheduling", "schema_version": 1, "name": "eight"}
    result = pl.solve(head | {"executors": 8, "cores": 4, "jobs": jobs}, rule)
    (conf,) = pl.export(result, "spark-conf", tmp_path / "a.conf", options={"task_cpus": task_cpus})
    home = Path(PYSPARK.origin).parent
    command = [home / "bin/spark-submit", "--master", "local[2]", "--properties-file", conf]
    command += ["--conf", "spark.ui.enabled=false", "--conf", "spark.driver.host=127.0.0.1"]
    command += [Path(__file__).parent / "workers/spark_properties.py", tmp_path / "found.json"]
    env = {"SPARK_HOME": str(home), "SPARK_LOCAL_IP": "127.0.0.1", "PYSPARK_PYTHON": sys.executable}
    subprocess.run(command, env=os.environ | env, cwd=tmp_path, timeout=600, check=True)
    found = json.loads((tmp_path / "found.json").read_text())
    stages = found.pop("stages")
    assert found == {"executors": 8, "slots": 4, "mode": rule.upper()}
    assert len(set(stages)) == 2
    assert stages == sorted(stages)
