"""Short jobs beside long ones, on one `planner serve --workers 1` on two cores.

The value is the median time from request to end on the busy server, divided by that on the idle
one; the target is at most 3. The load is a study of 24 cases and four solves, each with a limit of
an hour. Timing begins when each solve has been tried, while the study and two of them run.
"""

import functools
import random
import statistics
import time
from collections.abc import Iterator
from typing import Any

import httpx

from benchmarks.subjects.general.service import TEXTS, server
from benchmarks.support.timing import Case, Figure

TRAINING = {"model": "llama-3.2-1b", "gpus": "H100:1..2", "batch": 16, "sequence": 1024}
REPEATS = {"small solve": 9, "sizing question": 3}


def cases(quick: bool) -> Iterator[Case]:
    for name in REPEATS:
        yield Case("busy / idle", name, {"planner serve": functools.partial(slowdown, name, quick)})


def slowdown(name: str, quick: bool) -> Figure:
    idle, busy = (each[name] for each in measured(quick))
    before, after = statistics.median(idle), statistics.median(busy)
    note = f"idle {before:.3f} s, busy {after:.3f} s, slowest of {len(busy)} {max(busy):.3f} s"
    return Figure(round(after / before, 2), note=note, is_timed=False)


@functools.cache
def measured(quick: bool) -> tuple[dict[str, list[float]], ...]:
    """Return the seconds of each short job on the idle server, and on the busy one."""
    with server() as (_, client):
        sizing = client.post("/v1/sizing", json=TRAINING).raise_for_status().json()
        short = {
            "small solve": ("solves", {"instance": TEXTS[0]}),
            "sizing question": ("studies", sizing),
        }

        def timed() -> dict[str, list[float]]:
            return {
                name: [seconds(client, *short[name]) for _ in range(1 if quick else count)]
                for name, count in REPEATS.items()
            }

        for request in short.values():
            seconds(client, *request)
        idle = timed()
        hard = {"instance": hard_project()}
        axes = {"resources[0].capacity": list(range(20, 44))}
        long = [
            start(client, "studies", hard | {"study": 1, "axes": axes, "limits": {"time": 3600}})
        ]
        long += [start(client, "solves", hard | {"time_limit": 3600}) for _ in range(4)]
        while True:
            jobs = [client.get(job).json() for job in long]
            if all(x["started"] for x in jobs) and sum(x["state"] == "running" for x in jobs) <= 3:
                break
            time.sleep(0.5)
        busy = timed()
        assert not any(client.get(job).json()["ended"] for job in long)
    return idle, busy


def start(client: httpx.Client, route: str, body: dict[str, Any]) -> str:
    return client.post(f"/v1/{route}", json=body).raise_for_status().headers["Location"]


def seconds(client: httpx.Client, route: str, body: dict[str, Any]) -> float:
    begun = time.perf_counter()
    job = start(client, route, body)
    client.get(f"{job}/events")
    elapsed = time.perf_counter() - begun
    ended = client.get(job).json()
    assert (ended["state"], ended["stopped_by"]) == ("finished", None)
    return elapsed


def hard_project() -> dict[str, Any]:
    draw = random.Random(1).randint
    resources = [f"r{number}" for number in range(4)]
    return {
        "problem": "rcpsp",
        "name": "hard",
        "resources": [{"name": name, "capacity": 20} for name in resources],
        "activities": [
            {
                "name": f"a{n}",
                "duration": draw(1, 10),
                "demand": {r: draw(1, 10) for r in resources},
            }
            for n in range(90)
        ],
    }
