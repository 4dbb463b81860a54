"""Load test: concurrent clients of one `planner serve` on two cores, over loopback.

Each checks a text three times, 1 to 3 s apart; solves it, follows the events, stops every fourth
solve, and fetches the result. A job is lost if its states come in a wrong order, if it ends without
a plan although nobody stopped it, or if its result is not that of its own instance.
"""

import contextlib
import json
import random
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, wait

import httpx
import numpy as np
import psutil

from benchmarks.support.driver import ROOT
from benchmarks.support.timing import Case, Figure

FILES = (
    "flow_splitting/one_failure_16x16.yaml",
    "rcpsp/two_crews.yaml",
    "wan_training/three_sites.yaml",
)
TEXTS = [(ROOT / "instances" / file).read_text("utf-8") for file in FILES]
WAYS = [["queued", *middle, "finished"] for middle in ([], ["running"], ["running", "stopping"])]


def cases(quick: bool) -> Iterator[Case]:
    clients, seconds = (10, 10) if quick else (50, 120)
    size = f"{clients} clients, {seconds} s"
    yield Case("median seconds of a check", size, {"planner serve": lambda: load(clients, seconds)})


def load(clients: int, seconds: float) -> Figure:
    checks: list[float] = []
    solves: list[tuple[float, bool]] = []
    with server() as (process, client), ThreadPoolExecutor(clients) as threads:
        alone = [solve(client, text, "alone", stops=False)[0] for text in TEXTS * 6][len(TEXTS) :]
        end = time.monotonic() + seconds

        def act(seed: int) -> None:
            draw = random.Random(seed)
            while time.monotonic() < end:
                text = draw.choice(TEXTS)
                for _ in range(3):
                    time.sleep(draw.uniform(1, 3))
                    answer = client.post("/v1/check", json={"instance": text})
                    assert answer.json()["ok"]
                    checks.append(answer.elapsed.total_seconds())
                solves.append(solve(client, text, f"n{draw.random()}", stops=draw.random() < 0.25))

        people, memory = [threads.submit(act, seed) for seed in range(clients)], []
        while wait(people, 1).not_done:
            memory.append((megabytes([process]), megabytes(process.children(recursive=True))))
        for person in people:
            person.result()
    own, workers = np.array([np.median(part, axis=0) for part in np.array_split(memory, 4)]).T
    firsts, kept = zip(*solves, strict=True)
    notes = (
        f"{len(solves)} solves, {kept.count(False)} lost",
        f"{len(checks)} checks, p95 {np.percentile(checks, 95):.3f} s",
        f"first event {np.median(firsts):.3f} s, alone {np.median(alone):.3f} s",
        f"MB by quarter: server {own.astype(int)}, workers {workers.astype(int)}",
    )
    return Figure(round(float(np.median(checks)), 4), note="\n".join(notes))


def solve(client: httpx.Client, text: str, name: str, *, stops: bool) -> tuple[float, bool]:
    """Return the seconds from the request to the first event, and whether all went right."""
    begun, first, states = time.perf_counter(), 0.0, []
    answer = client.post("/v1/solves", json={"instance": text, "changes": {"name": name}})
    job = answer.raise_for_status().headers["Location"]
    with client.stream("GET", f"{job}/events") as stream:
        for line in stream.raise_for_status().iter_lines():
            if line.startswith("data: ") and "state" in (data := json.loads(line[6:])):
                first = first or time.perf_counter() - begun
                states.append(data["state"])
                if stops:
                    client.post(f"{job}/stop").raise_for_status()
    if states not in WAYS or not data["has_result"]:
        return first, states in WAYS and stops
    result = client.get(f"{job}/result").json()
    return first, result["instance"]["name"] == name and (stops or result["status"] == "optimal")


@contextlib.contextmanager
def server() -> Iterator[tuple[psutil.Process, httpx.Client]]:
    command = [sys.executable, "-m", "planner", "serve", "--port=0", "--workers=1", "--data"]
    with (
        tempfile.TemporaryDirectory() as folder,
        psutil.Popen(
            [*command, folder], stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True
        ) as process,
    ):
        try:
            if sys.platform == "linux":
                process.cpu_affinity(process.cpu_affinity()[:2])
            url, limits = process.stdout.readline().split()[-1], httpx.Limits(keepalive_expiry=60)
            with httpx.Client(base_url=url, timeout=60, trust_env=False, limits=limits) as client:
                yield process, client
        finally:
            process.terminate()


def megabytes(processes: list[psutil.Process]) -> float:
    size = 0
    for process in processes:
        with contextlib.suppress(psutil.NoSuchProcess):
            size += process.memory_info().rss
    return size / 1e6
