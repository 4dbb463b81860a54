"""The web page in Chromium: the start page, forms, comparisons and unsolved edits."""

import shlex
import subprocess
import sys
import zipfile

import pytest
import yaml
from browsing import click, fill, revisit, saved, see
from serving import (
    CHAIN,
    FIRST,
    SITES,
    eventually,
    served,
)

import planner as pl

HIDE = """value => {
  Object.defineProperty(document, "hidden", {value, configurable: true});
  document.dispatchEvent(new Event("visibilitychange"));
}"""


# The changed question; a what-if; the command for both; the arguments of its main export.
JOURNEYS = {
    "flow_splitting": (
        {"Servers": "8", "Operation": "All-gather"},
        ("Spines", "8", "4"),
        "solve new.yaml --set cluster.pools[0].nodes=8 --set cluster.fabrics.eth.spines=4"
        " --set workload.collective.operation=all_gather",
        ("frr-policy", "frr-policy.txt", {"example": "true"}),
    ),
    "heterogeneous_training": (
        {"Model": "llama-3-8b"},
        ("GPU count", "16", "8"),
        "train llama-3-8b --gpus H100:8 --batch 512 --sequence 4096",
        ("megatron", "megatron.sh", {}),
    ),
    "hierarchical_sharding": (
        {"Cluster": "dgx_h100", "Framework": "FSDP2"},
        ("Nodes", "16", "4"),
        "solve new.yaml --set cluster.base=dgx_h100 --set cluster.nodes=4"
        " --set policy.frameworks=[fsdp2]",
        ("fsdp2", "shard.py", {}),
    ),
    "expert_placement": (
        {"Model": "mixtral-8x7b", "Load skew": "0.5"},
        ("Spare slots", "2", "1"),
        "solve new.yaml --set model.base=mixtral-8x7b --set workload.synthetic.skew=0.5"
        " --set limits.extra_slots=1",
        ("eplb", "eplb.json", {}),
    ),
    "gossip_rates": (
        {"Algorithm": "D-SGD", "Network": "Ring"},
        ("Workers", "16", "8"),
        "solve new.yaml --set algorithm=dsgd --set 'topology={kind: family, family: cycle,"
        " size: [8], bandwidth: 10 Gbit/s, latency: 1 ms}'",
        ("gossip-schedule", "gossip-schedule.json", {}),
    ),
    "entanglement_scheduling": (
        {"Sharing": "Reservations", "Communication qubits": "4"},
        ("Link length", "10 km", "5 km"),
        "solve new.yaml --set mode=reservations --set topology.communication_qubits=4"
        " --set topology.length=5km",
        ("sequence", "run.py", {}),
    ),
}


@pytest.mark.parametrize(
    ("problem", "has_study"),
    [
        ("flow_splitting", False),
        *(pytest.param(name, True, marks=pytest.mark.exhaustive) for name in JOURNEYS),
    ],
)
def test_a_form_gives_the_answer_of_the_command_line(page, tab, tmp_path, problem, has_study):
    question, (label, old, new), command, (format, name, options) = JOURNEYS[problem]
    entry = next(each for each in pl.problems() if each.name == problem)
    page.click(f".core button:has-text('{entry.title}')")
    fill(page, {**question, label: "1,024"})
    click(page, "Solve")
    assert "one or more values" in see(page, "[aria-invalid=true] + div .trouble")
    assert "422" in tab.messages.pop()

    fill(page, {label: f"{new}, {old}" if has_study else old})
    click(page, "Compare all cases" if has_study else "Solve")
    if has_study:
        see(page, "text=Download the table")
        see(page, "figure svg")
        assert 200 < page.evaluate("document.querySelector('figure svg').clientHeight") < 400
        click(page, "Open 1")
    see(page, ".change .ask")
    fill(page, {label: new})
    click(page, "Solve again")
    assert see(page, ".edits:has(tr)") == label + old + new
    see(page, ".answer figure svg")

    (tmp_path / "new.yaml").write_text(entry.template())
    words = [sys.executable, "-m", "planner", *shlex.split(command), "-o", "own.json"]
    subprocess.run(words, cwd=tmp_path, check=True, capture_output=True)
    own = pl.Result.load(tmp_path / "own.json")
    shown = pl.Result.load(saved(page, "text=Download the result", tmp_path))
    assert (shown.value, shown.plan) == (own.value, own.plan)
    assert see(page, ".answer h2") in own.headline.replace("`", "")
    file = saved(page, ".answer .primary", tmp_path)
    (folder := tmp_path / "export").mkdir()
    written = pl.export(shown, format, folder / name, options=options)
    if file.suffix == ".zip":
        with zipfile.ZipFile(file) as archive:
            contents = [archive.read(each) for each in archive.namelist()]
    else:
        contents = [file.read_bytes()]
    assert sorted(contents) == sorted(each.read_bytes() for each in written)


@pytest.mark.exhaustive
def test_the_form_of_expert_placement_asks_for_the_requests(page):
    page.click(".core button:has-text('MoE expert placement')")
    fill(page, {"Spare slots": "0", "Requests": "4096", "Request length": "8192"})
    click(page, "Solve")

    # The headline appears first, and the badges only with the full answer.
    see(page, ".answer .badge")
    assert "The KV cache is too small" in see(page, ".answer h2")
    assert page.locator(".answer .badge").all_inner_texts() == ["holds too few requests"]


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("problem", "common", "change", "verdicts"),
    [
        # A larger batch lengthens the step, which is the objective, but raises the throughput.
        ("hierarchical_sharding", ["job.global_batch=128"], "job.global_batch=2048", ["better"]),
        ("expert_placement", ["model.base=mixtral-8x7b"], "cluster.nodes=2", []),
    ],
)
def test_a_comparison_of_two_solves_says_better_worse_or_not_comparable(
    page, client, problem, common, change, verdicts
):
    text = client.get(f"/v1/problems/{problem}/examples").json()[0]["text"]
    before = client.ended(client.start(instance=text, changes=common))
    now = client.ended(client.start(instance=text, changes=[*common, change]))
    page.goto(f"{client.url}/#/solves/{now['id']}?against={before['id']}")

    assert see(page, ".compared tbody td:nth-child(2)") in see(page, ".key td:nth-child(3)")
    shown = page.locator(".better, .worse").all_text_contents()
    assert [text.split()[-1] for text in shown] == verdicts
    assert ("not comparable" in see(page, ".answer")) == (not verdicts)


@pytest.mark.exhaustive
def test_the_start_page_does_not_wait_for_the_methods(page):
    unanswered = []
    page.route("**/v1/problems", lambda route: unanswered.append(route))
    page.reload()
    see(page, ".core button")
    assert page.locator(".core button").count() == 6
    for route in unanswered:
        route.continue_()


def test_several_values_are_read_as_people_mean_them(page):
    texts = {
        "4,8,16": ["4", "8", "16"],
        "100 200;": ["100", "200"],
        "1, 2.5 GB": ["1 GB", "2.5 GB"],
        "500 MB,1 GB": ["500 MB", "1 GB"],
        "1,024; 4,194,304": ["1,024", "4,194,304"],
        "0,5 s": ["0,5 s"],
        "1 024": ["1024"],
        "4 8 16": ["4", "8", "16"],
        "800, 1 600 Gbit/s": ["800 Gbit/s", "1600 Gbit/s"],
        "16 384; 32 768": ["16384", "32768"],
        "1 to 4 GB factor 2": {"from": "1 GB", "to": "4 GB", "factor": "2"},
    }
    read = """async texts => {
      const { rangeOf, valuesOf } = await import("./static/values.js");
      return texts.map(text => rangeOf(text) ?? valuesOf(text));
    }"""
    assert page.evaluate(read, list(texts)) == list(texts.values())


@pytest.mark.exhaustive
def test_a_form_asks_whether_a_space_separates_values_or_thousands(page):
    page.goto(f"{page.url.partition('#')[0]}#/ask/gossip_rates")
    fill(page, {"Message size": "1 500 000 kB"})
    click(page, "Compare all cases")
    trouble = see(page, "[aria-invalid=true] + div .trouble")
    assert trouble.strip().endswith("or several. Write 1500000 kB or 1 kB, 500000 kB.")
    read = """async texts => texts.map((await import("./static/values.js")).ambiguityOf)"""
    assert page.evaluate(read, ["512", "1 024 MB", "4 8 16", "800, 1 600"]) == [None] * 4


@pytest.mark.exhaustive
def test_a_comparison_of_files_shows_no_derived_field_and_a_user_is_text(page, client):
    text = client.get("/v1/problems/hierarchical_sharding/examples").json()[0]["text"]
    before = client.ended(client.start(instance=text))
    body = {"instance": text, "changes": ["cluster.base=dgx_h100"]}
    now = client.post("/v1/solves", json=body, auth=("<b>ada", "")).json()
    page.goto(f"{client.url}/#/solves/{now['id']}?against={before['id']}")
    assert see(page, ".edits:has(tr)") == "Clusterfrontierdgx_h100"
    page.click("text=Start page")
    assert "<b>ada" in see(page, ".recent a")


@pytest.mark.slow
@pytest.mark.parametrize("problem", pl.problems(), ids=lambda problem: problem.name)
def test_every_problem_solves_and_plots_from_its_card_on_the_start_page(page, client, problem):
    page.set_viewport_size({"width": 360, "height": 800})
    page.get_by_text(problem.title, exact=True).click()
    click(page, "Solve")
    see(page, ".change")
    page.wait_for_selector(".blank", state="detached")
    assert "cannot be drawn" not in see(page, ".sheet")
    assert "table" in see(page, ".export select")
    job = f"/v1{page.url.partition('#')[2]}"
    assert client.get(f"{job}/pictures", params={"against": job.rpartition("/")[2]}).is_success
    # Every value is listed in a form that can be typed in again.
    fields = client.get(f"{job}/view").json()["fields"]
    changes = [f"{each['path']}={each['value']}" for each in fields if not each["is_default"]]
    body = {"instance": client.get(f"{job}/request").json()["instance"], "changes": changes}
    assert client.post("/v1/check", json=body).json()["findings"] == []


@pytest.mark.slow
def test_the_page_keeps_its_input_and_reconnects_after_a_server_restart(tab, tmp_path):
    page = tab.page
    with served(tmp_path, workers=0) as client:
        page.goto(client.url + client.start(instance=CHAIN).replace("/v1", "/#"))
        page.click("text=Edit the text")
        for is_hidden in (True, False):
            page.evaluate(HIDE, is_hidden)
            eventually(lambda wanted=not is_hidden: client.service.streams == wanted)
    page.fill("textarea", SITES)
    see(page, "text=The server does not answer")
    with served(tmp_path, port=client.base_url.port):
        see(page, ".badge.optimal")
        see(page, ".verdict :text('link.bandwidth')")
        assert (page.input_value("textarea"), page.locator(".gone").count()) == (SITES, 0)


@pytest.mark.exhaustive
def test_unsolved_edits_survive_reload_and_back(page):
    page.click(".core button:has-text('Gossip')")
    fill(page, {"Algorithm": "D-SGD", "Network": "Ring"})
    click(page, "Solve")
    see(page, ".change .ask")
    workers, value = (page.get_by_label(name, exact=True) for name in ("Workers", "New value"))
    solved = workers.input_value()
    workers.fill("6")
    page.get_by_label("Find a field").fill("topology.latency")
    page.keyboard.press("Enter")
    value.fill("7 ms")
    revisit(page)
    assert (workers.input_value(), value.input_value()) == ("6", "7 ms")

    click(page, "Discard unsolved edits")
    assert workers.input_value() == solved

    # Solved edits belong to the new job.
    workers.fill("8")
    click(page, "Solve again")
    see(page, ".edits:has(tr)")
    page.go_back()
    assert (value.input_value(), workers.input_value()) == ("7 ms", solved)


@pytest.mark.exhaustive
@pytest.mark.parametrize(("limits", "seconds"), [({}, None), ({"time": "7 s"}, 7)])
def test_an_opened_case_starts_a_study_with_its_values_and_time_limit(
    page, client, limits, seconds
):
    study = client.start("studies", study=1, instance=CHAIN, axes={FIRST: [4, 5]}, limits=limits)
    client.ended(study)
    case = client.post(f"{study}/cases/1").json()
    assert client.post(f"{study}/cases/1").json()["id"] == case["id"]
    assert case["time_limit"] == (seconds or 60)
    page.goto(f"{client.url}/#/solves/{case['id']}")

    page.get_by_label("Find a field").fill("activities[1].duration")
    page.keyboard.press("Enter")
    click(page, "Try many values")
    fill(page, {"Values": "1, 2"})
    click(page, "Solve all")
    see(page, "text=Download the table")

    job = f"/v1{page.url.partition('#')[2]}"
    rows = client.get(f"{job}/table").json()
    assert [row["makespan [periods]"] for row in rows] == [5 + 1, 5 + 2]
    text = client.get(f"{job}/request").json()["study"]
    assert yaml.safe_load(text)["limits"].get("time") == (seconds and f"{seconds} s")


@pytest.mark.exhaustive
def test_a_case_of_a_form_starts_a_study_of_a_scenario(page):
    page.goto(f"{page.url.partition('#')[0]}#/ask/flow_splitting")
    fill(page, {"Servers": "2", "Leaves": "2", "Spines": "2, 4"})
    click(page, "Compare all cases")
    see(page, "text=Download the table")
    click(page, "Open 1")
    page.get_by_label("Find a field").fill("spine")
    page.click(".fields button:has(.badge):has-text('spine')")
    click(page, "Solve all")
    see(page, "text=Download the table")
    assert see(page, ".answer td:has-text('spine3')")  # The table may follow the headline.


@pytest.mark.exhaustive
def test_the_page_explains_an_unknown_form_and_a_cancelled_job(page, tmp_path, tab):
    for name in ("nope", "rcpsp"):
        page.goto(f"{page.url.partition('#')[0]}#/ask/{name}")
        assert "There is no form" in see(page, f".trouble:has-text('{name}')")

    with served(tmp_path, workers=0) as idle:
        page.goto(idle.url + idle.start(instance=CHAIN).replace("/v1", "/#"))
        click(page, "Cancel")
        assert see(page, ".trouble strong") == "Stopped before a plan was found."
        page.goto("about:blank")
    tab.requests.clear()  # They went to the second server.
