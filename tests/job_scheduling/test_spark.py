"""Event logs in, properties out."""

import gzip
import json
import struct
from pathlib import Path

import pyarrow as pa
import pytest

import planner as pl

LOG = (Path(__file__).parent / "spark_event_log.jsonl").read_bytes()
BATCH = Path(__file__).parents[2] / "instances/job_scheduling/nightly_batch.yaml"
STAGES = [
    {"name": "stage0", "tasks": 2, "task_time": "3000 ms"},
    {"name": "stage1", "after": ["stage0"], "tasks": 1, "task_time": "2000 ms"},
]


@pytest.fixture
def read(tmp_path):
    def read(content, name="log", **options):
        (tmp_path / name).write_bytes(content)
        return pl.import_("spark-events", tmp_path / name, options)

    return read


def event(kind, values):
    return json.dumps({"Event": f"SparkListener{kind}", **values}).encode() + b"\n"


def task(index, finish, **more):
    info = {"Index": index, "Launch Time": 7100, "Finish Time": finish, **more}
    return event("TaskEnd", {"Stage ID": 2, "Task Info": info})


def lz4(text):
    blocks = [(0x25, pa.compress(text, "lz4_raw", True), len(text)), (0x15, b"", 0)]
    return b"".join(struct.pack("<8sBII4x", b"LZ4Block", t, len(b), n) + b for t, b, n in blocks)


FORMS = {
    "plain": LOG,
    "windows": b"\xef\xbb\xbf" + LOG.replace(b"\n", b"\r\n\r\n"),
    "cut": LOG[:-20],
    "log.gz": gzip.compress(LOG),
    "log.zstd": pa.compress(LOG[:99], "zstd", True) + pa.compress(LOG[99:], "zstd", True),
    "log.lz4": lz4(LOG),
    "log.lz4.inprogress": lz4(LOG)[:-3],
    "log.zstd.inprogress": pa.compress(LOG, "zstd", True) + pa.compress(LOG, "zstd", True)[:30],
}


@pytest.mark.parametrize("name", FORMS)
def test_every_form_gives_the_same_job(read, name):
    data = read(FORMS[name], name)
    assert data["jobs"] == [{"name": "job0", "arrival": "0 ms", "stages": STAGES}]
    assert (data["executors"], pl.solve(data).value) == (2, 5)


def test_rolled_files_are_read_by_number(tmp_path):
    for number, line in enumerate(LOG.splitlines(keepends=True), start=7):
        (tmp_path / f"events_{number}_app").write_bytes(line)
    assert pl.import_("spark-events", tmp_path)["jobs"][0]["stages"] == STAGES


def test_skipped_stages_repeated_attempts_and_jobs_in_a_row(read, monkeypatch):
    log = LOG + event("JobStart", {"Job ID": 1, "Submission Time": 7100, "Stage IDs": [0, 2]})
    log += (
        task(0, 7200, Failed=True)
        + task(0, 8100, Speculative=True)
        + task(0, 9900)
        + task(1, 10100)
    )
    log += event(
        "StageCompleted", {"Stage Info": {"Stage ID": 2, "Parent IDs": [0], "Number of Tasks": 2}}
    )
    data = read(log)
    assert data["jobs"][1]["stages"] == [{"name": "stage2", "task_times": ["1000 ms", "3000 ms"]}]
    assert "attempts, left out: 2" in data["description"]
    whole = read(log, application=True)
    assert [pl.solve(whole | {"executors": n}).value for n in (2, 1)] == [5 + 1 + 3, 8 + 1 + 4]
    monkeypatch.setattr("planner.formats.job_scheduling.spark_events.MAX_LISTED_TASKS", 4)
    assert read(log)["jobs"][1]["stages"][0]["task_time"] == "2000 ms"


def test_executors_are_the_most_at_once(read):
    a, b, c = (
        event("ExecutorAdded", {"Executor ID": n, "Executor Info": {"Total Cores": 8}})
        for n in "abc"
    )
    cpus = event("EnvironmentUpdate", {"Spark Properties": {"spark.task.cpus": "2"}})
    data = read(cpus + a + b + event("ExecutorRemoved", {"Executor ID": "a"}) + c + LOG)
    assert (data["executors"], data["cores"]) == (2, 4)


@pytest.mark.parametrize(
    ("content", "code", "line"),
    [
        (b"", "import-unsupported", None),
        (b"INFO SparkContext: Running\n", "import-syntax", 1),
        (LOG.replace(b"Launch", b"Start"), "import-syntax", 3),
        (LOG + LOG, "import-syntax", 10),
        (gzip.compress(LOG)[:-30], "import-encoding", None),
        (b"\x82SNAPPY\0", "import-encoding", None),
    ],
    ids=range(6),
)
def test_refusals(read, content, code, line):
    with pytest.raises(pl.InputError) as caught:
        read(content)
    assert [(each.code, each.line) for each in caught.value.findings] == [(code, line)]


def test_properties_promise_only_what_spark_can_do(tmp_path):
    (path,) = pl.export(pl.solve(BATCH, "fifo"), "spark-conf", tmp_path / "a.conf")
    assert "540 s" in path.read_text()
    assert path.read_text().endswith("maxExecutors 4\nspark.scheduler.mode FIFO\n")
    with pytest.raises(pl.CapabilityError, match="--method fifo"):
        pl.export(pl.solve(BATCH), "spark-conf", path)
