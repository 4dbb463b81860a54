"""Short jobs pass long ones, and studies take turns. Jobs are aged by hand, not by waiting."""

import math
import os
import random
import subprocess
import sys
import threading
from unittest.mock import Mock

import pytest
import yaml
from serving import CHAIN, FIRST, eventually, hard_project, served

import planner as pl
from planner.service import runner, solve_turn, studies
from planner.service.scheduler import (
    MEDIUM,
    QUANTA,
    REGULAR,
    SHORT,
    Ticket,
    assignments,
    is_preempted,
)
from planner.solvers import resources
from planner.solvers.child import Child
from planner.solvers.contract import Run
from planner.solvers.warm import worker
from planner.studies.running import local

ENDLESS = {"instance": hard_project(), "options": {"samples": 10**6}}


def ticket_of(client, job):
    with client.service.jobs.lock:
        return client.service.runner._tickets[job.rpartition("/")[2]]


def outlast(client, job, slot):
    ticket = ticket_of(client, job)
    ticket.began -= QUANTA[ticket.kind][slot]


def await_state(client, job, state):
    eventually(lambda: client.get(job).json()["state"] == state)


def preempt(client, job):
    """Make it a long job in the short slot."""
    with client.service.jobs.lock:
        ticket = ticket_of(client, job)
        ticket.level, ticket.slot = REGULAR, SHORT
    await_state(client, job, "queued")


def states(client, job):
    return [data["state"] for *_, data in client.events(job) if "state" in data]


def assign(tickets, regular_slots):
    for ticket, slot in assignments(tickets, regular_slots):
        ticket.slot = slot
    return [each.slot for each in tickets]


def test_the_oldest_jobs_get_the_regular_slots_and_the_newest_the_spare_ones():
    tickets = [Ticket(str(number), "solve", queued=number) for number in range(6)]
    assert assign(tickets, 2) == [REGULAR, REGULAR, None, None, SHORT, MEDIUM]
    assert assign(tickets[3:], 2) == [REGULAR, REGULAR, MEDIUM]


def test_slots_are_never_overfilled_nor_free_while_a_job_could_use_them():
    draw, tickets = random.Random(0), []
    for step in range(2000):
        running = [each for each in tickets if each.slot is not None]
        if not running or draw.random() < 0.4:
            tickets.append(Ticket(str(step), "solve", queued=step))
        elif (one := draw.choice(running)).slot == REGULAR or draw.random() < 0.5:
            tickets.remove(one)
        else:
            one.level, one.slot = one.slot + 1, None
        slots = assign(tickets, 2)
        assert all(each.slot is None or each.slot >= each.level for each in tickets)
        for slot, count in ((SHORT, 1), (MEDIUM, 1), (REGULAR, 2)):
            is_wanted = any(each.slot is None and each.level <= slot for each in tickets)
            assert count * is_wanted <= slots.count(slot) <= count


@pytest.mark.parametrize(
    ("slot", "level", "waiting", "leaves"),
    [
        (SHORT, SHORT, [SHORT], False),
        (SHORT, MEDIUM, [], True),
        (MEDIUM, MEDIUM, [MEDIUM], False),
        (MEDIUM, REGULAR, [SHORT, REGULAR], False),
        (MEDIUM, REGULAR, [MEDIUM], True),
        (REGULAR, REGULAR, [MEDIUM, REGULAR], False),
    ],
)
def test_the_medium_slot_is_left_only_for_a_job_that_needs_it(slot, level, waiting, leaves):
    others = [Ticket("other", "solve", level=each) for each in waiting]
    assert is_preempted(Ticket("own", "solve", slot=slot, level=level), others) == leaves


@pytest.mark.exhaustive
def test_a_long_solve_yields_the_medium_slot_to_a_newer_one(tmp_path):
    long = ENDLESS | {"method": "sgs", "time_limit": 3600}
    with served(tmp_path) as client:
        _, second = client.start(**long), client.start(**long)
        client.first(second, "objective")
        outlast(client, second, MEDIUM)
        eventually(lambda: ticket_of(client, second).level == REGULAR)
        third = client.start(**long)
        eventually(lambda: client.get(third).json()["started"])
        ticket_of(client, third).level = MEDIUM
        await_state(client, second, "queued")
        eventually(lambda: ticket_of(client, third).slot == MEDIUM)


@pytest.mark.exhaustive
def test_a_preempted_solve_keeps_its_plan_and_lets_a_short_one_pass(client, monkeypatch):
    reniced = []
    monkeypatch.setattr(Child, "renice", lambda child, niceness: reniced.append(child))
    long = ENDLESS | {"method": "sgs", "time_limit": 3600}
    first, second = client.start(**long), client.start(**long)
    seen = client.first(second, "objective")
    client.first(first, "objective")
    assert not reniced
    outlast(client, first, MEDIUM)
    eventually(lambda: reniced)
    preempt(client, second)
    assert client.ended(client.start(instance=CHAIN, time_limit=3600))["status"] == "optimal"
    client.post(f"{second}/stop")
    assert client.ended(second)["progress"]["objective"] <= seen
    client.post(f"{first}/stop")
    assert states(client, first) == ["queued", "running", "stopping", "finished"]


@pytest.mark.exhaustive
def test_a_preempted_solve_starts_afresh(client, monkeypatch):
    batches, attend = [], solve_turn.attend
    monkeypatch.setattr(
        solve_turn, "attend", lambda batch, *a, **k: batches.append(batch) or attend(batch, *a, **k)
    )
    first, second = (client.start(**ENDLESS, method="sgs", time_limit=3600) for _ in range(2))
    seen = client.first(second, "objective")
    preempt(client, second)
    client.post(f"{first}/stop")
    eventually(lambda: len(batches) == 3)
    client.post(f"{second}/stop")
    assert (batches[2].tasks[0].previous, batches[2].budget.time_limit) == (None, 3600)
    job = client.ended(second)
    assert job["attempt"] == 1
    assert job["progress"]["objective"] <= seen


@pytest.mark.exhaustive
def test_long_studies_take_turns_between_cases_and_a_short_one_passes(tmp_path):
    long = ENDLESS | {"study": 1, "methods": "sgs", "axes": {FIRST: list(range(1, 500))}}
    with served(tmp_path) as client:
        first = client.start("studies", **long, limits={"time": 0.5})
        second = client.start("studies", **long, limits={"time": 3600})
        client.first(first, "done")
        preempt(client, second)
        short = client.start("studies", study=1, instance=CHAIN, axes={FIRST: [1, 2]})
        assert client.ended(short)["cases"]["done"] == 2
        outlast(client, first, MEDIUM)
        await_state(client, second, "running")
        job = client.get(first).json()
        begun = [x for x in client.get(f"{first}/table").json() if x["status"] != "not run"]
        assert (job["state"], job["cases"]["done"]) == ("queued", len(begun))
        assert ticket_of(client, first).spent > 0
        client.post(f"{second}/stop")
        eventually(lambda: client.get(first).json()["cases"]["done"] > len(begun))


@pytest.mark.exhaustive
def test_a_study_that_is_stopped_between_turns_reports_its_cases(tmp_path, caplog):
    long = ENDLESS | {"study": 1, "methods": "sgs", "axes": {FIRST: list(range(1, 500))}}
    with served(tmp_path) as client:
        _, job = (client.start("studies", **long, limits={"time": 0.5}) for _ in range(2))
        client.first(job, "done")
        preempt(client, job)
        client.post(f"{job}/stop")
        ended, jobs = client.ended(job), client.service.jobs
        stored = jobs.request(ended["id"]), jobs.study_file(ended["id"]), client.service.settings
        assert ended["headline"] == studies.Studied(*stored).results().headline
        assert ended["stopped_by"] == "interrupt"
    assert [x.fields["outcome"] for x in caplog.records if x.msg == "resume"] == ["stopping"]


def test_a_deleted_job_no_longer_counts_as_waiting(tmp_path):
    with served(tmp_path, workers=0) as client:
        job = client.start(instance=CHAIN)
        eventually(lambda: client.service.runner._tickets)
        client.delete(job)
        eventually(lambda: not client.service.runner._tickets)


def test_loading_does_not_count_against_the_quantum(client, monkeypatch):
    own, levels = client.service.runner, []
    starts, supervise = client.service.jobs.starts, own._supervise
    monkeypatch.setattr(
        client.service.jobs, "starts", lambda job: outlast(client, job, SHORT) or starts(job)
    )
    monkeypatch.setattr(
        own,
        "_supervise",
        lambda ticket, child: supervise(ticket, child) or levels.append(ticket.level),
    )
    client.ended(client.start(instance=CHAIN))
    assert set(levels) == {SHORT}


def chain_study(**more):
    axes = {FIRST: list(range(1, 9))}
    return pl.study({"study": 1, "instance": yaml.safe_load(CHAIN), "axes": axes, **more})


def test_a_paused_study_interrupts_no_case_and_continues():
    study, pause = chain_study(), threading.Event()
    run = study.run(1, progress=lambda tally: pause.set(), pause=pause)
    assert (set(run.statuses), run.tally.stopped_by) == ({"optimal", "not run"}, "interrupt")
    assert [row.objective for row in study.run(1).rows] == list(range(4, 12))


@pytest.mark.exhaustive
def test_a_sizing_whose_bisection_was_paused_has_not_ended(client, tmp_path, monkeypatch):
    """Even if every size that it shows so far is solved."""
    monkeypatch.setattr("signal.signal", lambda number, handler: None)
    monkeypatch.setattr(
        "planner.studies.sizing.search_sizes", lambda asked, _: (asked.sizes[:1], None, "interrupt")
    )
    asked = {"model": "llama-3.2-1b", "gpus": "H100:1..2", "batch": 16, "sequence": 1024}
    request = client.post("/v1/sizing", json=asked).text
    studied = studies.Studied(request, tmp_path / "sizing.db", client.service.settings)
    *_, cases, ending = studies.work(studied, Run())
    assert (cases.done, cases.total, ending["stopped_by"]) == (1, 1, "interrupt")


def test_the_total_time_of_a_study_includes_its_earlier_turns():
    study = chain_study(limits={"total_time": 3600})
    assert study.run(1, spent=3600).tally.stopped_by == "time"


@pytest.mark.skipif(sys.platform != "linux", reason="needs /proc")
def test_renicing_reaches_the_workers_of_a_study():
    script = "setsid sh -c 'echo $$; exec cat'; true"
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(["sh", "-c", script], start_new_session=True, **pipes) as process:
        inner = int(process.stdout.readline())
        resources.renice(process.pid, 3)
        assert os.getpriority(os.PRIO_PROCESS, inner) == min(19, os.nice(0) + 3)


def test_a_worker_that_holds_much_of_the_memory_limit_is_not_reused(monkeypatch):
    monkeypatch.setattr(resources, "memory_share", lambda pid: 0.6)
    with worker(fresh=True) as child:
        pass
    assert child.has_ended


def test_a_pause_does_not_wait_for_the_rest_of_a_batch(monkeypatch):
    begun, pause = [], threading.Event()

    def attend(batch, stop):
        for case in batch:
            begun.append(case)
            pause.set()
            yield case

    monkeypatch.setattr(local, "attend", attend)
    rows = local.Local(1, 1, pause).rows(iter(["ab", "cd"]), threading.Event())
    assert list(filter(None, rows)) == begun == ["a"]


def test_a_reniced_worker_is_not_reused():
    with worker(fresh=True) as child:
        child.renice(1)
    assert child.has_ended


def test_a_stopped_long_job_is_answered_in_a_spare_slot():
    tickets = [Ticket(str(number), "solve", queued=number, level=REGULAR) for number in range(3)]
    tickets[1].stop.set()
    assert assign(tickets, 1) == [REGULAR, MEDIUM, None]


@pytest.mark.parametrize(("kind", "yields"), [("study", True), ("solve", False)])
def test_a_study_yields_only_to_another_study(client, kind, yields):
    own = runner.Runner(client.service.jobs, client.service.settings)
    study = Ticket("long", "study", slot=REGULAR, began=-math.inf)
    own._tickets = {"long": study, "waiting": Ticket("waiting", kind)}
    assert own._supervise(study, Mock(Child)) == yields
