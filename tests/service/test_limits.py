"""Safe defaults and limits, each against a server of our own."""

import os
import time

import pytest
from click.testing import CliRunner
from serving import CHAIN, eventually, refused, served

from planner.cli.main import main
from planner.models.base.errors import InputError
from planner.service.errands import errand
from planner.solvers.contract import Budget
from planner.solvers.worker import MOST_REQUESTS

JSON = {"Content-Type": "application/json"}


def test_invalid_settings_keep_a_server_from_starting(client, tmp_path):
    (tmp_path / "token").write_text("short\n")
    for words, code in (
        (["--host", "127.0.0.2"], "token-needed"),
        (["--token-file", tmp_path / "token"], "token-needed"),
        (["--data", client.service.settings.data], "store-busy"),
        (["--data", tmp_path / "token"], "store-unusable"),
        (["--port", client.base_url.port], "port-unusable"),
    ):
        done = CliRunner().invoke(
            main, ["serve", "--port=0", f"--data={tmp_path}", *map(str, words)]
        )
        assert (done.exit_code, code in done.output) == (2, True), done.output


def test_a_foreign_host_or_origin_is_refused(client):
    assert client.base_url.host == "127.0.0.1"
    assert refused(client.get("/", headers={"Host": "other.test"})) == (400, "host-foreign")
    for origin in ("http://other.test", "http://127.0.0.1:1", "null", "http://["):
        assert refused(client.get("/v1/health", headers={"Origin": origin})) == (
            403,
            "host-foreign",
        )
    headers = client.get("/", headers={"Origin": client.url}).raise_for_status().headers
    assert headers["Content-Security-Policy"].startswith("default-src 'none'; script-src 'self';")
    assert headers["X-Content-Type-Options"] == "nosniff"
    assert not [name for name in headers if name.startswith("access-control")]


def test_the_token_is_required_and_a_named_proxy_host_is_accepted(tmp_path):
    token = "made-up-for-this-test"
    with served(tmp_path, token=token, names=("Plans.test",)) as client:
        for wrong in ("", "Bearer other", "Basic ?", token):
            assert refused(client.get("/", headers={"Authorization": wrong})) == (
                401,
                "token-wrong",
            )
        assert client.get("/v1/health", headers={"Authorization": f"Bearer {token}"}).is_success
        proxy = {"Host": "plans.test", "Origin": "https://plans.test:8443"}
        assert client.get("/v1/health", auth=("anyone", token), headers=proxy).is_success


def test_bodies_are_json_of_a_limited_size(client):
    assert refused(client.post("/v1/check", data={"instance": CHAIN})) == (415, "body-not-json")
    assert refused(client.post("/v1/check", content="{}")) == (415, "body-not-json")
    for text in (CHAIN, '{"gap": NaN}', '{"instance": "\\ud800"}', "[" * 100_000, b"\xff"):
        assert refused(client.post("/v1/check", content=text, headers=JSON)) == (
            400,
            "body-not-json",
        )
    chunks = (b" " * 1_000_000 for _ in range(11))
    assert refused(client.post("/v1/check", content=chunks, headers=JSON)) == (
        413,
        "body-too-large",
    )


def test_queue_and_streams_are_limited(tmp_path):
    with served(tmp_path, workers=0, queue=1, streams=1) as client:
        job = client.start(instance=CHAIN)
        answer = client.post("/v1/solves", json={"instance": CHAIN})
        assert (refused(answer), answer.headers["Retry-After"]) == ((429, "queue-full"), "5")
        with client.stream("GET", f"{job}/events"):
            assert refused(client.get(f"{job}/events")) == (429, "streams-full")
        eventually(lambda: client.get("/v1/health").json()["streams"] == 0)
        client.service.runner.is_closing = True
        assert refused(client.post("/v1/solves", json={"instance": CHAIN})) == (
            503,
            "server-stopping",
        )


@pytest.mark.parametrize("limit", [{"kept_jobs": 1}, {"kept_bytes": 100}])
def test_old_jobs_are_deleted_unless_pinned(tmp_path, limit):
    with served(tmp_path, **limit) as client:
        jobs = []
        for _ in range(3):
            jobs.append(client.start(instance=CHAIN))
            client.post(f"{jobs[0]}/pin")
            client.ended(jobs[-1])
        assert [client.get(f"{job}/result").status_code for job in jobs] == [200, 404, 200]


@pytest.mark.exhaustive
def test_a_call_delegated_to_a_worker_has_a_deadline():
    with pytest.raises(InputError, match="too-slow"):
        errand(Budget(time_limit=0.1, workers=3), time.sleep, 600)


def test_a_traceback_goes_to_the_log(client, monkeypatch, caplog):
    monkeypatch.setattr(client.service.jobs, "count", lambda state: 1 / 0)
    answer = client.get("/v1/health")
    assert refused(answer) == (500, "server-error")
    assert answer.json()["fix"].split()[-1].rstrip(".") in caplog.text
    assert "ZeroDivisionError" in caplog.text


@pytest.mark.slow
def test_delegated_calls_reuse_a_worker_beyond_its_request_limit():
    assert len({errand(Budget(workers=5), os.getpid) for _ in range(MOST_REQUESTS + 1)}) == 1
