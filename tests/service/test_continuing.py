"""Stopped studies and solves continue, over HTTP and on the page in Chromium.

The method `moody` logs each call by the first of the numbers. With `WAITS` or `FORGETS` there, it
waits while a file exists, so that the tests decide in which case a job is stopped.
"""

import csv
import json
import shutil
from pathlib import Path

import pytest
from browsing import click, saved, see
from serving import eventually, refused, served

from planner.service.solves import pack_incumbent
from planner.solvers.contract import Answer
from planner.studies.storage.store import Store

CRASHES, WAITS, FORGETS = 1001, 1011, 1012
NUMBERS = {"problem": "dummy", "name": "n", "numbers": [5, 50, 80, 60], "choose": 2}
RELEASED = Path(__file__).parents[1] / "released" / "stores" / "service_0.11.0"

pytestmark = pytest.mark.usefixtures("moody")


@pytest.fixture(scope="module")
def client(moody, tmp_path_factory):
    with served(tmp_path_factory.mktemp("jobs")) as client:
        yield client


@pytest.fixture
def hold(tmp_path):
    """The file that makes the method wait."""
    (file := tmp_path / "hold").touch()
    yield file
    file.unlink(missing_ok=True)


@pytest.fixture
def study_of(tmp_path):
    def study(*firsts, **keys):
        method = {"methods": "moody", "options": {"log": str(tmp_path / "log")}}
        axes = {"numbers[0]": list(firsts)}
        return {"study": 1, "instance": NUMBERS, "axes": axes, **method, **keys}

    return study


def id_of(job):
    return job.rpartition("/")[2]


def visit(page, client, job):
    page.goto(client.url + job.replace("/v1", "/#"))


def next_job(page, job):
    """Wait until the page has left a job for a new one, and return the address of that."""
    page.wait_for_url(lambda url: id_of(job) not in url.partition("?")[0])
    return "/v1" + page.url.partition("#")[2].partition("?")[0]


def start_no_jobs(client):
    client.service.runner._dispatch = lambda: None


def table_of(client, job):
    """Return all that a study says of its cases, except how long they took."""
    client.ended(job)
    rows = client.get(f"{job}/table").json()
    return [{key: value for key, value in row.items() if key != "seconds"} for row in rows]


def test_a_stopped_study_continues_on_the_page_after_a_restart(
    tab, tmp_path, study_of, hold, calls
):
    page = tab.page
    page.set_default_timeout(60_000)
    study = study_of(1, 2, WAITS, 4, choose={"maximise": "numbers[0]"})
    with served(tmp_path / "jobs") as client:
        stopped = client.start("studies", **study)
        visit(page, client, stopped)
        eventually(lambda: WAITS in calls())
        click(page, "Stop and keep the cases so far")
        assert client.ended(stopped)["cases"]["done"] == 2
        assert see(page, ".answer .badge") == "stopped"
        see(page, "figure svg")
        page.goto("about:blank")

    hold.unlink()
    with served(tmp_path / "jobs") as client:
        page.goto(client.url)
        assert see(page, "li .badge.stopped") == "stopped"
        visit(page, client, stopped)
        click(page, "Continue")
        continued = next_job(page, stopped)
        headline = see(page, ".answer h2:has-text('Use numbers[0] = 1011')")
        see(page, "figure svg")
        assert page.get_by_role("button", name="Continue").count() == 0
        page.goto("about:blank")
        assert calls() == [1, 2, WAITS, WAITS, 4]

        undisturbed = client.start("studies", **study)
        assert table_of(client, continued) == table_of(client, undisturbed)
        assert headline == client.ended(undisturbed)["headline"]
        assert client.ended(stopped)["cases"]["done"] == 2


@pytest.mark.exhaustive
def test_a_stopped_study_claims_nothing_of_its_last_case_and_runs_afresh_if_deleted(
    page, tab, client, tmp_path, study_of, hold, calls
):
    stopped = client.start("studies", **study_of(1, WAITS, 4, choose={"minimise": "numbers[0]"}))
    visit(page, client, stopped)
    eventually(lambda: WAITS in calls())
    click(page, "Stop and keep the cases so far")
    assert "of the finished cases" in see(page, ".answer h2:has-text('Use')")

    file = saved(page, "text=Download the table", tmp_path)
    finished, *others = csv.DictReader(file.read_text().splitlines())
    assert [row["verdict"] for row in others] == ["unfinished", "not run"]
    assert float(finished["figure"]) == 1 + 50
    assert {row[name] for row in others for name in ("figure", "bound", "gap")} == {""}

    see(page, "figure svg")
    hold.unlink()
    assert client.delete(stopped).is_success
    click(page, "Continue")
    assert client.ended(next_job(page, stopped))["cases"]["done"] == 3
    assert see(page, ".warning") == "The earlier study has been deleted, so this one runs afresh."
    assert "422" in tab.messages.pop()


@pytest.mark.exhaustive
def test_a_study_that_is_edited_on_the_page_keeps_its_unchanged_cases(
    page, client, study_of, calls
):
    first = client.start("studies", study=json.dumps(study_of(1, 2, 3)))
    client.ended(first)
    visit(page, client, first)
    page.click("summary:has-text('Edit the')")
    page.fill("textarea", json.dumps(study_of(3, 4, 1)))
    click(page, "Run the study")
    edited = next_job(page, first)
    see(page, "text=Download the table")
    assert [row["numbers[0]"] for row in table_of(client, edited)] == [3, 4, 1]
    assert calls() == [1, 2, 3, 4]


@pytest.mark.exhaustive
def test_a_study_that_its_total_time_has_ended_continues(page, client, study_of, hold, calls):
    # Only the total time can end this run, in its first case or before it.
    ended = client.start("studies", **study_of(WAITS, limits={"total_time": 0.1}))
    assert client.ended(ended)["stopped_by"] == "time"
    visit(page, client, ended)
    click(page, "Continue")
    continued = next_job(page, ended)
    assert client.get(f"{continued}/request").json()["previous"] == id_of(ended)
    client.ended(continued)


@pytest.mark.exhaustive
def test_kept_cases_outlive_their_study_and_crashed_ones_are_tried_again(client, study_of, calls):
    study = study_of(1, CRASHES)
    first = client.start("studies", **study)
    assert client.ended(first)["cases"] == {"done": 2, "total": 2, "failed": 1}
    assert calls() == [1, CRASHES, CRASHES]

    second = client.start("studies", **study, previous=id_of(first))
    assert client.delete(first).status_code == 204
    assert [row["status"] for row in table_of(client, second)] == ["optimal", "crashed"]
    assert calls() == [1, *[CRASHES] * 4]


@pytest.mark.exhaustive
def test_only_an_existing_study_can_be_continued(tmp_path, study_of):
    with served(tmp_path, workers=0) as client:
        for previous in ("0123", id_of(client.start(instance=NUMBERS))):
            answer = client.post("/v1/studies", json=study_of(1, previous=previous))
            assert refused(answer) == (422, "not-found")
        assert client.get("/v1/studies").json() == []


@pytest.mark.exhaustive
def test_a_request_that_is_not_queued_leaves_no_copy(client, study_of, monkeypatch):
    first = client.start("studies", **study_of(1))
    earlier = client.ended(first)
    jobs = client.service.jobs
    folder = jobs.study_file(earlier["id"]).parent
    stores = set(folder.glob("*.results.db"))

    # This is what `add` returns if a request with the same key has come first.
    monkeypatch.setattr(jobs, "add", lambda *arguments: jobs.get(earlier["id"]))
    assert client.start("studies", **study_of(1), previous=earlier["id"]) == first
    assert set(folder.glob("*.results.db")) == stores


def test_a_study_without_a_store_has_an_empty_copy(tmp_path):
    Store(tmp_path / "missing.db").copy_to(tmp_path / "copy.db")
    with (copy := Store(tmp_path / "copy.db")).reading():
        assert copy.versions() == []
    assert not (tmp_path / "missing.db").exists()


@pytest.mark.parametrize(
    ("firsts", "attempt"), [((1, WAITS), 1), pytest.param((WAITS, 1), 2, id="no progress")]
)
def test_only_a_newly_finished_case_resets_the_count_of_crashes(
    tmp_path, study_of, hold, calls, firsts, attempt
):
    with served(tmp_path / "jobs") as client:
        earlier = client.start("studies", **study_of(0))
        client.ended(earlier)

        # This is the record of a study that had one finished case when its server was killed.
        start_no_jobs(client)
        job = client.start("studies", **study_of(0, *firsts), previous=id_of(earlier))
        jobs = client.service.jobs
        cases = jobs.get(id_of(job)).cases.model_copy(update={"done": 1})
        jobs.change(id_of(job), state="running", started=1.0, attempt=1, cases=cases)

    with served(tmp_path / "jobs") as client:
        eventually(lambda: WAITS in calls())
        client.post(f"{job}/stop")
        assert client.ended(job)["attempt"] == attempt


@pytest.mark.exhaustive
def test_a_stopped_study_of_an_earlier_release_continues(tab, tmp_path):
    """Release 0.11.0 has finished two of four cases, and was stopped in the third."""
    identity = "6648c93912149edc0844e"
    shutil.copy(RELEASED / "jobs.db", tmp_path)
    shutil.copy(RELEASED / "study.db", tmp_path / f"{identity}.results.db")
    stopped = f"/v1/studies/{identity}"
    page = tab.page
    page.set_default_timeout(60_000)
    with served(tmp_path) as client:
        before = client.get(f"{stopped}/table").json()
        assert [row["status"] for row in before] == [*["feasible"] * 2, "unfinished", "not run"]

        visit(page, client, stopped)
        click(page, "Continue")
        continued = next_job(page, stopped)
        assert client.ended(continued)["stopped_by"] is None
        page.goto("about:blank")
        after = client.get(f"{continued}/table").json()
        assert client.get(f"{stopped}/table").json() == before

    assert [row["origin"] for row in after] == ["rechecked", "rechecked", "solved", "solved"]
    assert [row["seconds"] for row in after[:2]] == [row["seconds"] for row in before[:2]]


@pytest.fixture
def stopped_solve(tmp_path, hold):
    """Return a solve that was stopped with the plan 50 + 60, and will go on with 1012 + 50."""

    def solve(client):
        instance = NUMBERS | {"numbers": [FORGETS, 50, 80, 60]}
        job = client.start(instance=instance, method="moody", options={"log": f"{tmp_path}/log"})
        client.first(job, "objective")
        client.post(f"{job}/stop")
        ended = client.ended(job)
        assert (ended["status"], ended["progress"]["objective"]) == ("feasible", 110)
        return job

    return solve


def test_a_continued_solve_starts_from_the_earlier_plan(page, client, stopped_solve, calls):
    stopped = stopped_solve(client)
    visit(page, client, stopped)
    page.click("button:has-text('Continue for')")
    continued = next_job(page, stopped)
    eventually(lambda: len(calls()) == 2)
    assert (
        see(page, ".tiles div:has-text('Best plan so far') strong:text-matches('[0-9]')").strip()
        == "110"
    )

    click(page, "Stop and keep the best plan")
    assert client.ended(continued)["progress"]["objective"] == 110
    shown = {
        data.get("objective") for _, kind, data in client.events(continued) if kind == "progress"
    }
    assert shown == {110}
    see(page, ".comparison")


@pytest.mark.exhaustive
def test_a_worse_incumbent_does_not_replace_the_continued_plan_after_a_crash(
    tmp_path, stopped_solve
):
    from planner_dummy.models.plan import ExplicitPlan

    with served(tmp_path / "jobs") as client:
        stopped = stopped_solve(client)
        request = client.get(f"{stopped}/request").json()
        start_no_jobs(client)
        continued = client.start(**request | {"previous": id_of(stopped)})
        client.service.jobs.change(id_of(continued), state="stopping", started=1.0, attempt=1)
        worse = pack_incumbent(Answer(plan=ExplicitPlan(chosen=[0, 1])))
        client.service.jobs.keep_incumbent(id_of(continued), worse)

    with served(tmp_path / "jobs") as client:
        assert client.ended(continued)["progress"]["objective"] == 110
