"""Import of jobs, stages and task times from the event log of one Spark application."""

# The log has one JSON event per line, with times in milliseconds. Shortened, it looks like this:
#
#   {"Event": "SparkListenerJobStart", "Job ID": 0, "Submission Time": 1000, "Stage IDs": [0, 1]}
#   {"Event": "SparkListenerStageSubmitted", "Stage Info": {"Stage ID": 0, "Parent IDs": [], ...}}
#   {"Event": "SparkListenerTaskEnd", "Stage ID": 0, "Task Info": {"Launch Time": 1020, ...}}
#   {"Event": "SparkListenerJobEnd", "Job ID": 0}
#
# Logs can be very large, so they are decompressed and read as a stream. `_Log` collects the events,
# and `read` turns the result into an instance of job scheduling.

import gzip
import importlib
import json
import struct
import zlib
from collections import Counter, defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import accumulate
from pathlib import Path
from typing import Any, NamedTuple

from planner.formats.format import Format
from planner.formats.options import Options
from planner.formats.pasted import uncomment
from planner.formats.sample import HEAD_BYTES, Match, Sample
from planner.formats.yaml_writer import InstanceData
from planner.loading.documents.json_reader import unique_keys
from planner.models.base.errors import Finding, InputError

FORMAT = Format(
    name="spark-events",
    summary="A Spark event log: a file, or the folder of a rolling log; plain, gzip, zstd or lz4.",
    problems=("job_scheduling",),
    suffixes=(".jsonl", ".zstd", ".lz4", ".gz", ".inprogress"),
    read="planner.formats.job_scheduling.spark_events:read",
    signature="planner.formats.job_scheduling.spark_events:signature",
    options={
        "application": (
            "`true` imports the application as one job, in which each Spark job depends on "
            "those that had finished when it was submitted (default: separate jobs with their "
            "logged arrival times)"
        ),
    },
)

MAX_LISTED_TASKS = 500_000
"""With more tasks, the instance has each stage's mean task time instead of all times."""
_MAX_LINE_BYTES = 256 * 2**20
"""The limit on one event; SQL plans reach tens of megabytes."""

# The first bytes of each kind of file.
_GZIP = b"\x1f\x8b"
_ZSTD = b"\x28\xb5\x2f\xfd"
_LZ4 = b"LZ4Block"
_UNSUPPORTED = (b"PK", b"ZV", b"\x82SNAPPY", b"\xff\xfe")  # zip, lzf, snappy, UTF-16

_LZ4_HEADER = struct.Struct("<8xBII4x")
"""A block of lz4-java has its magic bytes, flags, stored size, original size and a checksum."""
_LZ4_COMPRESSED_FLAG = 0x20


class _Span(NamedTuple):
    launch: int
    finish: int


@dataclass
class _Stage:
    task_count: int = 0
    submitted: int | None = None
    parents: set[int] = field(default_factory=set)
    tasks: dict[object, _Span] = field(default_factory=dict)
    """The first successful attempt of each partition."""

    def span(self) -> _Span:
        """Return the time from the first launch to the last finish of the tasks."""
        spans = self.tasks.values()
        return _Span(min(span.launch for span in spans), max(span.finish for span in spans))


@dataclass
class _Job:
    submitted: int
    listed_stages: set[int]
    """All its stages, including those that Spark skips because their output exists."""
    earlier_stages: set[int]
    """The last stages of the latest jobs that had ended at its submission."""
    executed_stages: list[int] = field(default_factory=list)


class _Log:
    """The state of the application after the events read so far."""

    def __init__(self) -> None:
        self.stages: dict[int, _Stage] = defaultdict(_Stage)
        self.jobs: dict[int, _Job] = {}
        self.running_jobs: dict[int, _Job] = {}
        self.frontier: set[int] = set()
        """The last stages of the ended jobs, except those that a later ended job follows."""
        self.executor_cores: dict[str, int] = {}
        self.peak_cores: list[int] = []
        """The cores of each executor at the time when their sum was largest."""
        self.task_cpus = 1
        self.caveats: Counter[str] = Counter()
        """How often each irregularity occurred, by its wording in the instance's description."""

    def add(self, event: dict[str, Any]) -> None:
        match event["Event"].removeprefix("SparkListener"):
            case "TaskEnd":
                self._end_task(event, event["Task Info"])
            case "StageSubmitted" | "StageCompleted":
                self._update_stage(event["Stage Info"])
            case "JobStart":
                self._start_job(event)
            case "JobEnd":
                self._end_job(event)
            case "ExecutorAdded":
                cores = int(event["Executor Info"]["Total Cores"])
                self.executor_cores[event["Executor ID"]] = cores
                self.peak_cores = max(self.peak_cores, list(self.executor_cores.values()), key=sum)
            case "ExecutorRemoved":
                self.executor_cores.pop(event["Executor ID"], None)
            case "EnvironmentUpdate":
                self.task_cpus = max(1, int(event["Spark Properties"].get("spark.task.cpus", 1)))

    def _start_job(self, event: dict[str, Any]) -> None:
        job_id = int(event["Job ID"])
        if job_id in self.jobs:
            raise ValueError(f"job {job_id} starts a second time")

        job = _Job(int(event["Submission Time"]), set(event["Stage IDs"]), self.frontier)
        self.jobs[job_id] = self.running_jobs[job_id] = job
        for info in event.get("Stage Infos", ()):
            self._update_stage(info)

    def _end_job(self, event: dict[str, Any]) -> None:
        job = self.running_jobs.pop(event["Job ID"], None)
        if job is None:
            return

        # Adding 0 also fixes the caveat's place in the description.
        has_failed = event.get("Job Result", {}).get("Result") == "JobFailed"
        self.caveats["Failed jobs, kept as far as they ran"] += 1 if has_failed else 0

        # Jobs share the frontier of their submission, so it is replaced and never changed in place.
        if job.executed_stages:
            self.frontier = (self.frontier - job.earlier_stages) | {max(job.executed_stages)}

    def _update_stage(self, info: dict[str, Any]) -> None:
        stage = self.stages[int(info["Stage ID"])]
        stage.parents.update(map(int, info["Parent IDs"]))
        stage.task_count = max(stage.task_count, int(info["Number of Tasks"]))
        if stage.submitted is None and "Submission Time" in info:
            stage.submitted = int(info["Submission Time"])

    def _end_task(self, event: dict[str, Any], info: dict[str, Any]) -> None:
        stage_id = int(event["Stage ID"])
        stage = self.stages[stage_id]

        # If the log gives no partition, the task's index within the stage attempt identifies it.
        partition = info.get("Partition ID", -1)
        if partition < 0:
            partition = event.get("Stage Attempt ID"), info.get("Index", len(stage.tasks))

        reason = event.get("Task End Reason", {}).get("Reason", "Success")
        has_failed = reason != "Success" or info.get("Failed") or info.get("Killed")
        is_stage_complete = 0 < stage.task_count <= len(stage.tasks)
        if partition in stage.tasks or is_stage_complete or has_failed:
            self.caveats["Failed, killed or repeated task attempts, left out"] += 1
            return

        # Several running jobs may list a stage. Its first task assigns it to the oldest of them.
        if not stage.tasks:
            owners = [job for job in self.running_jobs.values() if stage_id in job.listed_stages]
            if not owners:
                self.caveats["Tasks of no running job, left out"] += 1
                return
            owners[0].executed_stages.append(stage_id)
        stage.tasks[partition] = _Span(int(info["Launch Time"]), int(info["Finish Time"]))


def signature(sample: Sample) -> Match:
    """Match Spark's listener events, also inside gzip; other compression is a possible match."""
    head = sample.inside("events_*", "eventlog-*", "eventlog").head
    if head.startswith(_GZIP):
        try:
            head = zlib.decompressobj(wbits=31).decompress(head, HEAD_BYTES)  # 31 selects gzip.
        except zlib.error:
            return Match.NO
    is_compressed = head.startswith((_ZSTD, _LZ4))
    return Match.of(b'"Event"' in head and b'"SparkListener' in head, possible=is_compressed)


def read(source: Path, options: Options) -> InstanceData:
    """Return the instance; its description tells the logged time and what was left out.

    Raises `InputError` for what is no event log of one application, or has no finished task.
    """
    as_one_job = options.flag("application")
    log = _read_log(source)
    spark_jobs = {job_id: job for job_id, job in log.jobs.items() if job.executed_stages}
    if not spark_jobs:
        fix = "Import the whole log of an application that has run a job."
        raise _error("import-unsupported", "the log has no job with a finished task", fix, source)

    task_spans = [span for stage in log.stages.values() for span in stage.tasks.values()]
    use_means = len(task_spans) > MAX_LISTED_TASKS
    if use_means:
        log.caveats["Tasks that are given the mean time of their stage"] = len(task_spans)
    log.caveats["Jobs without a finished task, left out"] = len(log.jobs) - len(spark_jobs)
    log.caveats["Jobs that have not ended, kept as far as they ran"] = len(log.running_jobs)

    # Each job of the instance is a group of Spark jobs, and arrives with the first of them.
    if as_one_job:
        groups = {"application": list(spark_jobs.values())}
    else:
        groups = {f"job{job_id}": [job] for job_id, job in spark_jobs.items()}
    first_arrival = min(group[0].submitted for group in groups.values())
    jobs = []
    total_completion = 0
    for name, group in groups.items():
        arrival = group[0].submitted
        stages, end = _stage_entries(log, group, use_means)
        jobs.append({"name": name, "arrival": f"{arrival - first_arrival} ms", "stages": stages})
        total_completion += end - arrival

    sentences = [f"Mean completion in the log: {total_completion / len(jobs) / 1000:.6g} s."]
    sentences += [f"{caveat}: {count}." for caveat, count in log.caveats.items() if count]
    executors, cores, comment = _cluster_size(log, task_spans)
    data = {
        "problem": "job_scheduling",
        "schema_version": 1,
        "name": source.stem or "spark",
        "description": " ".join(sentences),
        "executors": executors,
        "cores": cores,
        "jobs": jobs,
    }
    header = ["Only stages, task times, cores and `spark.task.cpus` are used of the log's keys."]
    return InstanceData(data, header=header, comments={"executors": comment})


def _read_log(source: Path) -> _Log:
    log = _Log()
    for file in _log_files(source):
        _read_events(file, log)

    # If a stage was submitted to an idle cluster, the delay until its first task is the driver's
    # and not a wait for a core. Counting it as submitted then keeps that delay in the instance.
    busy_until = 0
    executed = [stage for stage in log.stages.values() if stage.tasks]
    for stage in sorted(executed, key=_Stage.span):
        launch, finish = stage.span()
        if busy_until <= (stage.submitted or 0):
            stage.submitted = launch
        busy_until = max(busy_until, finish)
    return log


def _read_events(file: Path, log: _Log) -> None:
    """Add the events of one file to the log; raises `InputError` for a line that is unusable."""
    is_commented = False
    for number, line in enumerate(_lines(file), start=1):
        # A pasted log may have a comment mark on every line. In a stream, the first has to tell.
        text = line.decode("utf-8-sig", "replace").strip()
        if number == 1:
            is_commented = uncomment(text) != text

        try:
            if is_commented:
                text = uncomment(text)
            if text:
                log.add(json.loads(text, object_pairs_hook=unique_keys))
        except (ValueError, KeyError, TypeError, AttributeError, OverflowError) as error:
            if isinstance(error, json.JSONDecodeError):
                is_cut_off = number > 1 and not line.endswith(b"\n")
                if is_cut_off:
                    log.caveats["Truncated last lines, left out"] += 1
                    continue
                message = "the line is not JSON"
            elif isinstance(error, KeyError):
                message = f"the event is unusable: {error} is missing"
            else:
                message = f"the event is unusable: {error}"

            # The error for a repeated key brings its own code.
            code = getattr(error, "type", "import-syntax")
            fix = "Give the event log of one Spark application, or remove a damaged line."
            raise _error(code, message, fix, file, number) from None


def _stage_entries(
    log: _Log, group: list[_Job], use_means: bool
) -> tuple[list[dict[str, Any]], int]:
    """Return the stages of a group of Spark jobs in the instance's format, and their logged end."""
    job_of = {stage_id: job for job in group for stage_id in job.executed_stages}
    entries = []
    end_of: dict[int, int] = {}
    for stage_id in sorted(job_of, key=lambda number: (log.stages[number].span(), number)):
        stage = log.stages[stage_id]
        job = job_of[stage_id]
        entry: dict[str, Any] = {"name": f"stage{stage_id}"}

        # Stages that were skipped, or are outside the group, have no end here and are dropped.
        parents = sorted(other for other in stage.parents | job.earlier_stages if other in end_of)
        if parents:
            entry["after"] = [f"stage{parent}" for parent in parents]
        ready = max((end_of[parent] for parent in parents), default=group[0].submitted)
        wait = (stage.submitted or job.submitted) - ready
        if wait > 0:
            entry["wait"] = f"{wait} ms"

        # Task times must be positive, so a task logged with 0 ms gets 1 ms.
        spans = sorted(stage.tasks.values(), key=lambda span: span.launch)
        times = [max(span.finish - span.launch, 1) for span in spans]
        if use_means or len(set(times)) == 1:
            entry["tasks"] = len(times)
            entry["task_time"] = f"{sum(times) / len(times):.9g} ms"
        else:
            entry["task_times"] = [f"{time} ms" for time in times]

        entries.append(entry)
        end_of[stage_id] = stage.span().finish
    return entries, max(end_of.values())


def _cluster_size(log: _Log, task_spans: list[_Span]) -> tuple[int, int, str]:
    """Return the executors, the tasks that each runs at once, and a comment on their source."""
    slots = [cores // log.task_cpus for cores in log.peak_cores if cores >= log.task_cpus]
    if len(set(slots)) == 1:
        return len(slots), slots[0], "The peak number of executors of the application."
    if slots:
        return sum(slots), 1, "The executors differ in size, so each core counts as one."

    changes = []
    for span in task_spans:
        changes += [(span.launch, 1), (span.finish, -1)]
    peak = max(1, *accumulate(change for _, change in sorted(changes)))
    return peak, 1, "The log lists no executors, so this is the peak number of concurrent tasks."


def _error(code: str, message: str, fix: str, file: Path, line: int | None = None) -> InputError:
    return InputError([Finding(code=code, message=message, fix=fix, file=str(file), line=line)])


def _log_files(source: Path) -> list[Path]:
    """Return the file, or those of a rolling log in their order; raises `InputError` for none."""
    # Spark names them `events_<number>_<application>`, without leading zeros.
    rolled = sorted(source.glob("events_*"), key=lambda file: (len(file.name.split("_")[1]), file))
    # Databricks dates the earlier files and calls the last one `eventlog`.
    candidates = [source, *rolled, *sorted(source.glob("eventlog-*")), source / "eventlog"]
    files = [file for file in candidates if file.is_file()]
    if not files:
        fix = "Name the log of one application: a file, or its folder `eventlog_v2_...`."
        raise _error("import-missing", "there is no event log of this name", fix, source)
    return files


def _lines(file: Path) -> Iterator[bytes]:
    """Yield every line with its line feed, then the rest; raises `InputError` for bad bytes."""
    partial_line = bytearray()
    try:
        for chunk in _decompressed_chunks(file):
            *line_ends, unfinished = chunk.split(b"\n")
            for line_end in line_ends:
                yield bytes(partial_line) + line_end + b"\n"
                partial_line.clear()
            partial_line += unfinished
            if len(partial_line) > _MAX_LINE_BYTES:
                raise _error("import-size", "a line has over 256 MiB", "Check the file.", file)
    except (OSError, EOFError, ValueError, zlib.error, struct.error) as error:
        if isinstance(error, InputError):
            raise
        # A log that Spark is still writing may end anywhere.
        if file.suffix != ".inprogress":
            fix = "Copy it again; with the ending `.inprogress` it is read as far as it goes."
            raise _error("import-encoding", f"it cannot be read: {error}", fix, file) from None
    yield bytes(partial_line)


def _decompressed_chunks(file: Path) -> Iterator[bytes]:
    with file.open("rb") as raw:
        magic = raw.peek(len(_LZ4))
        stream: Any = raw
        if magic.startswith(_GZIP):
            stream = gzip.GzipFile(fileobj=raw)
        elif magic.startswith(_ZSTD):
            stream = _pyarrow(file).CompressedInputStream(raw, "zstd")
        elif magic.startswith(_LZ4):
            # Spark writes the blocks of lz4-java, which the `lz4` command does not read.
            while header := raw.read(_LZ4_HEADER.size):
                flags, stored_size, original_size = _LZ4_HEADER.unpack(header)
                block = raw.read(stored_size)
                if flags & _LZ4_COMPRESSED_FLAG:
                    block = _pyarrow(file).decompress(block, original_size, "lz4_raw", asbytes=True)
                yield block
        elif magic.startswith(_UNSUPPORTED):
            fix = "Unpack it to UTF-8 text, or log with `spark.eventLog.compression.codec zstd`."
            raise _error("import-encoding", "zip, lzf, snappy and UTF-16 are not read", fix, file)

        # A read that reaches a truncated end loses all its bytes, so keep the reads of an
        # unfinished log short.
        chunk_size = 64 if file.suffix == ".inprogress" else 2**16
        while chunk := stream.read(chunk_size):
            yield chunk


def _pyarrow(file: Path) -> Any:
    try:
        return importlib.import_module("pyarrow")
    except ImportError:
        message = "zstd and lz4 need the package pyarrow"
        raise _error("import-missing", message, "Run `pip install pyarrow`.", file) from None
