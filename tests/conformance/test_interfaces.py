"""The command, Python, a study and HTTP give the same value and advise the same changes."""

import html
import json
import re
from pathlib import Path
from typing import NamedTuple

import pytest
from advised_questions import CHAIN, NO_MEMORY, SLOTS, job
from click.testing import CliRunner
from serving import served

import planner as pl
from planner.api.answer import answer_of
from planner.cli.main import main
from planner.service.scheduler import QUANTA

pytestmark = pytest.mark.exhaustive


class Question(NamedTuple):
    data: dict
    change: dict
    """The what-if, which each interface applies in its own way."""
    advice: str
    """Words of the advice on the changed instance."""


RING = {
    "problem": "flow_splitting",
    "topology": {
        "kind": "leaf_spine",
        **{"leaves": 3, "spines": 4, "hosts_per_leaf": 2},
        **{"link_rate": "100 Gbit/s", "nic_rate": "100 Gbit/s"},
    },
    "workload": {
        "routes": "per_target",
        "flows": [
            {"from": f"host{i}", "to": f"host{(i + 2) % 6}", "size": "1 GB"} for i in range(6)
        ],
    },
}
TRIANGLE = {
    "problem": "flow_splitting",
    "topology": {"links": [{"a": a, "b": b, "rate": "10 Gbit/s"} for a, b in ("ab", "bc", "ca")]},
    "workload": {"demands": [{"from": "a", "to": "b", "rate": "5 Gbit/s"}]},
}
PATH = {
    "problem": "gossip_rates",
    "topology": {
        "edges": [{"a": a, "b": b, "bandwidth": "1 Gbit/s"} for a, b in ("ab", "bc", "cd")]
    },
    "message_size": "1 GB",
}
QUESTIONS = {
    "routes": Question(RING, {"topology.failed_links": [["leaf0", "spine0"]]}, "ECMP"),
    "overload": Question(TRIANGLE, {"workload.demands[0].rate": "30 Gbit/s"}, "].rate="),
    "no_memory": Question(NO_MEMORY, {"job.global_batch": 4}, "job.offload=optimizer"),
    "no_launch": Question(job("gemma-3-1b"), {"job.sequence": 1024}, "job.framework=transformers"),
    "sharding": Question(
        job("qwen3-14b", gpus=2) | {"problem": "hierarchical_sharding"},
        {"job.sequence": 8192},
        "It fits",
    ),
    "experts": Question(SLOTS, {"workload.synthetic.skew": 1.8}, "one more slot"),
    "gossip": Question(PATH, {"topology.edges[1].bandwidth": "500 Mbit/s"}, "bandwidth"),
    "quantum": Question(CHAIN, {"workload.demands[1].rate": "900 Hz"}, "rejected greedy"),
}


@pytest.fixture(scope="module")
def client(tmp_path_factory, preloaded_workers):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("planner.service.runner.NICENESS", 0)
        patch.setitem(QUANTA, "solve", (1e4, 1e5))
        with served(tmp_path_factory.mktemp("jobs")) as client:
            yield client


@pytest.fixture(autouse=True)
def _in_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def words(text):
    return " ".join(text.replace("`", "").split())


def assignments(question):
    return [f"{path}={json.dumps(value)}" for path, value in question.change.items()]


def by_command(question, *options):
    Path("q.json").write_text(json.dumps(question.data))
    arguments = ["solve", "q.json", "--set", *assignments(question), "-o", "new.json", *options]
    return CliRunner().invoke(main, arguments).stdout, pl.Result.load("new.json")


def by_http(client, question, **fields):
    address = client.start(instance=question.data, changes=assignments(question), **fields)
    client.ended(address)
    Path("served.json").write_text(client.get(f"{address}/result").text)
    return address, pl.Result.load("served.json")


def by_study(question):
    axes = {path: [value] for path, value in question.change.items()}
    (case,) = pl.study(question.data, axes=axes).run(store="store.db")
    return case.result()


def advised(explanation):
    """Return what an explanation in JSON advises."""
    return {key: explanation[key] for key in ("headline", "reasons", "warnings", "fixes", "advice")}


@pytest.mark.parametrize("name", QUESTIONS)
def test_every_interface_gives_the_same_value_and_advice(client, name):
    question = QUESTIONS[name]
    result = pl.solve(question.data, overrides=question.change)
    printed, saved = by_command(question)
    address, downloaded = by_http(client, question)
    studied = by_study(question)
    for other in (saved, downloaded, studied):
        assert (other.status, other.value) == (result.status, result.value)

    explanation = pl.explain(result)
    expected = advised(explanation.model_dump(mode="json"))
    view = client.get(f"{address}/view").json()
    assert client.get(f"{address}/view?advice=false").json()["answer"]["advice"] == []
    assert question.advice in words(f"{result} {explanation}")
    assert advised(view["explanation"]) == expected
    assert advised(pl.explain(studied).model_dump(mode="json")) == expected

    answer = answer_of(result, is_short=True)
    for label, text in (*answer.advice, *answer.metrics):
        assert words(text) in words(printed)
        assert [label, text] in view["answer"]["advice"] + view["answer"]["metrics"]

    # A report shows a training job's changes in a table, so only their speeds are compared.
    report = words(html.unescape(re.sub("<[^>]+>", " ", pl.report(result))))
    for sentence, usage in answer.advice:
        for text in (printed, str(result), str(explanation)):
            assert words(text).count(words(f"{sentence}: {usage}")) == 1
        speed = re.search(r"([\d,]+) tokens/s", sentence)
        assert (speed[1] if speed else words(usage)) in report


@pytest.mark.parametrize("name", [name for name in QUESTIONS if name != "no_memory"])
def test_every_interface_makes_the_same_plan_from_a_previous_one(client, name):
    question = QUESTIONS[name]
    if name == "sharding":  # Both jobs must have a plan.
        question = question._replace(data=question.data | {"model": "llama-3.2-1b"})
    deployed = client.start(instance=question.data)
    client.ended(deployed)
    Path("old.json").write_text(client.get(f"{deployed}/result").text)

    result = pl.solve(question.data, overrides=question.change, previous="old.json")
    _, saved = by_command(question, "--previous", "old.json")
    _, downloaded = by_http(client, question, previous=deployed.rpartition("/")[2])
    assert result.has_plan
    for other in (saved, downloaded):
        assert (other.method, other.plan, other.value) == (result.method, result.plan, result.value)
