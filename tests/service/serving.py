"""Servers on loopback, a client for them, and instances that the tests share."""

import json
import random
import subprocess
import sys
import threading
import time
from contextlib import contextmanager
from pathlib import Path

import httpx

from planner.service.server import opened
from planner.service.settings import Settings

INSTANCES = Path(__file__).parents[2] / "instances"
SITES = (INSTANCES / "wan_training/three_sites.yaml").read_text(encoding="utf-8")
CHAIN = """problem: rcpsp
schema_version: 1
name: chain
resources: [{name: crew, capacity: 1}]
activities:
  - {name: a, duration: 2, demand: {crew: 1}, successors: [b]}
  - {name: b, duration: 3, demand: {crew: 1}}
"""
FIRST = "activities[0].duration"
CONFIG = {
    "model_type": "llama",
    "num_hidden_layers": 4,
    "hidden_size": 512,
    "num_attention_heads": 8,
    "intermediate_size": 1408,
    "vocab_size": 32000,
}
SFT = """model_name_or_path: meta-llama/Llama-3.1-8B
dtype: bfloat16
use_peft: true
per_device_train_batch_size: 1
gradient_accumulation_steps: 8
max_length: 1024
"""
GRAPHML = """<graphml xmlns="http://graphml.graphdrawing.org/xmlns"><graph edgedefault="undirected">
<node id="a"/><node id="b"/><node id="c"/>
<edge source="a" target="b"/><edge source="b" target="c"/><edge source="c" target="a"/>
</graph></graphml>
"""
PATTERSON = "4 1\n1\n0 0 2 2 3\n2 1 1 4\n3 1 1 4\n0 0 0\n"
# 150 Gbit/s must cross a link of 100 Gbit/s.
OVERLOADED = {
    "problem": "flow_splitting",
    "schema_version": 1,
    "name": "narrow",
    "topology": {
        "kind": "graph",
        "nodes": ["w", "x", "y", "z"],
        "links": [
            {"a": "w", "b": "x", "rate": "800G"},
            {"a": "x", "b": "y", "rate": "100G"},
            {"a": "y", "b": "z", "rate": "800G"},
        ],
    },
    "workload": {"demands": {"pairs": [{"from": "w", "to": "z", "rate": "150 Gbit/s"}]}},
}


def hard_project():
    """Return a project that has a plan at once and no proof within minutes."""
    draw = random.Random(0).randint
    lines = ["problem: rcpsp", "schema_version: 1", "name: crowded", "resources:"]
    lines += [f"  - {{name: r{k}, capacity: 17}}" for k in range(4)]
    lines += ["activities:"]
    for n in range(70):
        demand = ", ".join(f"r{k}: {draw(1, 9)}" for k in range(4))
        lines.append(f"  - {{name: a{n}, duration: {draw(1, 10)}, demand: {{{demand}}}}}")
    return "\n".join(lines) + "\n"


class Client(httpx.Client):
    def __init__(self, url):
        super().__init__(base_url=url, timeout=120, trust_env=False)
        self.url = url

    def start(self, route="solves", **body):
        """Return the address of a new job."""
        answer = self.post(f"/v1/{route}", json=body)
        assert answer.is_success, answer.text
        return answer.headers["Location"]

    def events(self, job, after=0):
        """Yield number, kind and data of the events of a job."""
        with self.stream("GET", f"{job}/events", headers={"Last-Event-ID": str(after)}) as answer:
            answer.raise_for_status()
            event = {}
            for line in answer.iter_lines():
                key, _, event[key] = line.partition(": ")
                if not line and "id" in event:
                    yield int(event.pop("id")), event["event"], json.loads(event["data"])

    def ended(self, job):
        *_, (_, kind, data) = self.events(job)
        assert kind == "end"
        return data

    def first(self, job, key):
        """Return the first value that an event has for a key, zero apart."""
        return next(data[key] for _, _, data in self.events(job) if data.get(key))


def refused(answer):
    """Return status and code of an error."""
    assert answer.headers["Content-Type"] == "application/problem+json", answer.text
    assert "Traceback" not in answer.text
    return answer.status_code, answer.json()["code"]


def eventually(condition):
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.05)


@contextmanager
def served(folder, **settings):
    """Yield a client of a server in this process, whose warm workers all tests share."""
    # On a slow machine, a worker's first imports can exceed the usual time limit of a request.
    defaults = {"port": 0, "workers": 1, "errand_time": 600.0}
    with opened(Settings(data=folder, **defaults | settings)) as server:
        thread = threading.Thread(target=server.answer)
        thread.start()
        try:
            with Client(server.url) as client:
                client.service = server.service
                eventually(lambda: server.started)
                yield client
        finally:
            server.should_exit = server.service.runner.is_closing = True
            thread.join()


@contextmanager
def command(folder, *options):
    """Yield a client of `planner serve`, which is killed at the end."""
    words = [
        sys.executable,
        "-m",
        "planner",
        "serve",
        "--port=0",
        "-j1",
        "--json",
        "--data",
        folder,
        *options,
    ]
    with subprocess.Popen(words, stdout=subprocess.PIPE, text=True) as process:
        try:
            told = json.loads("".join(process.stdout.readline() for _ in range(4)))
            with Client(told["url"]) as client:
                client.process = process
                yield client
        finally:
            process.kill()
