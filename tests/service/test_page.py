"""End-to-end tests of the web page in Chromium."""

import io
import json
import re
import shlex
import subprocess
import sys
import zipfile

import numpy as np
import pytest
from serving import (
    CHAIN,
    CONFIG,
    GRAPHML,
    INSTANCES,
    OVERLOADED,
    PATTERSON,
    SFT,
    SITES,
    eventually,
    hard_project,
    served,
)

import planner as pl

DROP = """files => {
  const dataTransfer = new DataTransfer();
  for (const [name, raw] of files) dataTransfer.items.add(new File([new Uint8Array(raw)], name));
  document.body.dispatchEvent(new DragEvent("drop", {dataTransfer, bubbles: true}));
}"""
HIDE = """value => {
  Object.defineProperty(document, "hidden", {value, configurable: true});
  document.dispatchEvent(new Event("visibilitychange"));
}"""


@pytest.fixture
def page(tab, client):
    """The first page; at the end its console was silent, and it has asked nobody else."""
    tab.page.set_default_timeout(60_000)
    tab.page.emulate_media(reduced_motion="reduce")
    tab.page.goto(client.url)
    see(tab.page, ".cards button")
    yield tab.page
    assert tab.messages == []
    assert all(url.startswith((client.url, "data:", "blob:")) for url in tab.requests)


def see(page, selector):
    """Wait for something, and return its text; nothing is wider than the window then."""
    # A handle could outlive its element, such as a heading that the full answer replaces.
    text = page.locator(f"{selector} >> visible=true").first.text_content()
    assert page.evaluate("document.documentElement.scrollWidth <= innerWidth")
    return text


def click(page, name):
    page.get_by_role("button", name=name, exact=True).click()


def fill(page, values):
    for label, value in values.items():
        field = page.get_by_label(label, exact=True)
        is_choice = field.evaluate("field => field.tagName") == "SELECT"
        (field.select_option if is_choice else field.fill)(value)


def drop(page, name, content):
    page.evaluate(DROP, [[name, list(content.encode() if isinstance(content, str) else content)]])


def drop_and_hold_the_check(page, config):
    """Drop a config.json, and return the request that checks it, which waits for `continue_`."""
    held = []
    page.route("**/v1/forms/*", lambda route: held.append(route), times=1)
    drop(page, "config.json", json.dumps(config))
    # Playwright runs the handler of a route only during another of its calls.
    eventually(lambda: page.title() and held)
    return held[0]


def pick_model(page, name, config):
    with page.expect_file_chooser() as chooser:
        click(page, "Use a Hugging Face config.json")
    content = json.dumps(config).encode()
    chooser.value.set_files({"name": name, "mimeType": "application/json", "buffer": content})


def saved(page, selector, folder):
    with page.expect_download() as download:
        page.click(selector)
    download.value.save_as(file := folder / download.value.suggested_filename)
    return file


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("width", "scheme"), [pytest.param(1280, "light", marks=pytest.mark.slow), (360, "dark")]
)
def test_an_invalid_upload_can_be_fixed_solved_varied_and_reported(page, tmp_path, width, scheme):
    page.set_viewport_size({"width": width, "height": 800})
    page.emulate_media(color_scheme=scheme)
    drop(page, "crowded.yaml", hard_project().replace("capacity", "capasity", 1))
    assert re.search("Line 5.*Did you mean capacity", see(page, ".faults button"))
    page.click(".faults button")
    page.keyboard.insert_text("  - {name: r0, capacity: 17}")
    page.reload()
    see(page, "text=No errors")
    click(page, "Solve")
    see(page, ".curves canvas")
    click(page, "Stop and keep the best plan")
    see(page, ".badge:text-is('stopped')")
    assert pl.verify(saved(page, "text=Download the result", tmp_path)).verdict == "verified"
    see(page, "figure svg")

    drop(page, "chain.yaml", CHAIN.replace("name: chain", "name: <i>chain</i>").encode("utf-16"))
    see(page, "text=No errors")
    page.keyboard.press("Control+Enter")
    see(page, "h1:text('<i>chain</i>')")
    assert "5 periods" in see(page, ".answer h2")
    see(page, ".fields")
    page.keyboard.type("/duration\n7\n")
    assert see(page, ".comparison .worse") == "+100\xa0% worse"
    see(page, ".pair svg")

    click(page, "Try many values")
    page.keyboard.type("100 200")
    see(page, "text=2 cases")
    page.fill(".change form input", "1 to 3")
    see(page, "text=3 cases")
    page.keyboard.press("Enter")
    see(page, "text=Download the table")
    see(page, "figure svg")
    click(page, "Open 2")
    page.wait_for_url("**/#/solves/*")  # The study's headline may name the same value.
    see(page, ".answer h2:has-text('6 periods')")
    page.go_back()
    see(page, "text=Download the table")
    with page.expect_popup() as report:
        page.click("text=Open the report")
    assert see(report.value, "h1") == "<i>chain</i> by activities[0].duration"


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
        {"Model": "llama-3-8b", "Second GPU type": "None"},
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


@pytest.mark.exhaustive
def test_dropping_a_config_json_leads_to_a_downloadable_megatron_script(page, tmp_path):
    check = drop_and_hold_the_check(page, CONFIG)
    assert page.get_by_label("Model", exact=True).input_value() == "llama.json"
    fill(page, {"GPU type": "A100-80G", "GPU count": "4", "Second GPU type": "None"})
    page.get_by_label("Global batch").fill("32")
    page.get_by_label("Sequence length").fill("1024")
    click(page, "Solve")  # The check of the file is still pending.
    check.continue_()
    file = saved(page, "text=Download the Megatron launch file", tmp_path)
    script = file.read_text()
    assert (file.name, script.splitlines()[0]) == ("llama.megatron.sh", "#!/bin/sh")
    for words in ("torchrun", "--num-layers 4 ", "--global-batch-size 32 ", "--seq-length 1024 "):
        assert words in script
    headline = see(page, ".answer h2")
    assert "1 node of 4 A100-80G" in see(page, ".look")
    page.click("text=Start page")
    assert headline in see(page, ".recent a")


@pytest.mark.exhaustive
def test_the_form_shows_the_notes_and_errors_of_the_latest_model_file(page, tab):
    earlier_check = drop_and_hold_the_check(page, CONFIG | {"hidden_size": "x"})
    drop(page, "config.json", json.dumps(CONFIG | {"quantization_config": {"quant_method": "fp8"}}))
    assert "quantization_config" in see(page, "form .warning")
    earlier_check.continue_()
    fill(page, {"GPU count": "4"})
    assert page.locator(".trouble").count() == 0
    assert page.locator("form .warning").count() == 1

    drop(page, "config.json", json.dumps(CONFIG | {"model_type": "novel"}))
    assert "novel is not known" in see(page, "form .trouble")
    assert "422" in tab.messages.pop()
    assert page.locator("form .warning").count() == 0
    fill(page, {"GPU count": "8"})
    page.wait_for_selector(".trouble", state="detached")


@pytest.mark.exhaustive
def test_a_model_file_picked_beside_a_result_changes_only_the_model(page, tab, tmp_path):
    page.click("text=LLM training on")
    for _ in range(2):  # The same file keeps its name.
        with page.expect_response("**/v1/forms/*"):
            pick_model(page, "config.json", CONFIG)
        page.reload()
        assert page.get_by_label("Model", exact=True).input_value() == "llama.json"
    fill(page, {"GPU count": "2", "Second GPU type": "None", "Global batch size": "32"})
    click(page, "Solve")
    see(page, ".change .ask")
    pick_model(page, "generation_config.json", {"do_sample": True})
    assert "nor a model description" in see(page, "#Model-hint .trouble")
    assert "422" in tab.messages.pop()
    deeper = CONFIG | {"num_hidden_layers": 6, "quantization_config": {"quant_method": "fp8"}}
    pick_model(page, "config.json", deeper)
    assert "quantization_config" in see(page, ".change .warning")
    click(page, "Solve again")
    assert see(page, ".edits:has(tr)") == "Model" + "llama.json" + "llama-2.json"

    script = saved(page, "text=Download the Megatron launch file", tmp_path).read_text()
    assert "--num-layers 6 " in script
    assert "--global-batch-size 32 " in script
    assert not any(url.endswith("/recognise") for url in tab.requests)


@pytest.mark.exhaustive
def test_a_model_file_dropped_on_another_form_opens_the_training_form(page):
    page.click(".core button:has-text('Gossip')")
    see(page, "form.ask")
    held = []
    page.route("**/v1/recognise", lambda route: held.append(route))
    drop(page, "config.json", json.dumps(CONFIG))
    see(page, "text=Reading the file")
    eventually(lambda: page.title() and held)
    held[0].continue_()
    assert page.get_by_label("Model", exact=True).input_value() == "llama.json"


@pytest.mark.slow
def test_a_job_that_does_not_fit_can_switch_to_qlora_export_to_trl_and_change_gpus(page, tmp_path):
    page.set_viewport_size({"width": 360, "height": 800})
    page.click("text=LLM training on")
    fill(page, {"Model": "llama-3-8b", "GPU count": "1", "Second GPU type": "None"})
    click(page, "Solve")
    see(page, ".answer h2:has-text('does not fit')")
    page.click(".look button:has-text('QLoRA')")
    file = saved(page, "text=Download the TRL launch file", tmp_path)
    assert "load_in_4bit: true" in file.read_text()
    assert f"--config {file.name} " in file.read_text()
    page.get_by_label("GPU type").select_option("A100-80G")
    page.get_by_label("Count").fill("2")
    page.get_by_label("Price").fill("1.5")
    click(page, "Plan again and compare")
    see(page, ".comparison")
    assert re.search("Train on 2 GPUs.*Cost.*1.5 per A100-80G", see(page, ".answer"))
    assert re.search("on 2 A100-80G.*QLoRA", see(page, ".look:not(.answer)"))


@pytest.mark.slow
def test_the_sizing_form_recommends_a_gpu_count_and_opens_its_report(page):
    page.click("text=LLM training on")
    fill(page, {"Question": "Which GPUs, how many?", "Model": "llama-3-8b", "GPU count": "1"})
    fill(page, {"Up to": "4", "Second GPU type": "None", "Training method": "LoRA"})
    fill(page, {"Price per GPU-hour": "2", "Training tokens": "1B", "Deadline": "32 h"})
    click(page, "Solve")
    with page.expect_popup() as report:
        page.click("text=Open the report")
    assert "2 H100-80G" in see(page, ".answer h2")
    assert "1B tokens within 32 h" in see(report.value, "h1")
    for view in (page, report.value):
        view.set_viewport_size({"width": 360, "height": 800})
        see(view, "td[data-label=layout]")
        assert view.eval_on_selector("div:has(> table)", "x => x.scrollWidth <= x.clientWidth")
    page.click("tr[aria-current]:has-text('2 H100-80G')")
    see(page, "text=Download the TRL launch file")


@pytest.mark.slow
def test_a_diagnosis_asks_for_variables_and_accepts_linked_files(page, tab):
    script = """torchrun --nproc_per_node 2 pretrain_gpt.py --tensor-model-parallel-size $TP --bf16
        --num-layers 4 --hidden-size 512 --num-attention-heads 8 --vocab-size 32000
        --seq-length 1024 --micro-batch-size 1 --global-batch-size 32"""
    click(page, "Paste text")
    page.fill("textarea", " ".join(script.split()))
    page.click("text=Read it as a training script")
    click(page, "Diagnose")
    page.get_by_label("TP", exact=True).fill("2")
    assert "422" in str(tab.messages.pop())
    click(page, "Diagnose")
    assert "--tensor-model-parallel-size 1" in see(page, ".answer pre")

    drop(page, "sft.yaml", SFT)
    see(page, "h1:text('sft.yaml')")
    zero = "distributed_type: DEEPSPEED\nnum_processes: 2\ndeepspeed_config: {zero_stage: 3}\n"
    drop(page, "launch.yaml", zero)
    see(page, ".chip:text('launch.yaml')")
    click(page, "Diagnose")
    assert re.search("2 H100-80G.*ZeRO-3", see(page, ".answer"))
    page.click("text=Open the result")
    see(page, "text=Download the TRL launch file")


@pytest.mark.slow
def test_dropped_files_are_imported_and_fields_have_help(page):
    drop(page, "two.rcp", PATTERSON)
    see(page, "text=No errors")
    at = page.input_value("textarea").index("duration:")
    page.eval_on_selector("textarea", "(area, at) => area.setSelectionRange(at, at)", at)
    page.press("textarea", "ArrowRight")
    fields = pl.schema("rcpsp")["$defs"]["Activity"]["properties"]
    meaning = fields["duration"]["description"].replace("`", "")
    assert meaning in see(page, ".help:has-text('activities.duration')")

    drop(page, "ring.graphml", GRAPHML)
    see(page, "text=Recognised as graphml")
    page.get_by_label("Problem").select_option("flow_splitting")
    page.fill("[name=link_rate]", "40 Gbit/s")
    click(page, "Import")
    see(page, "text=No errors")
    assert "problem: flow_splitting" in page.input_value("textarea")
    click(page, "Solve")
    assert "nccl-env" not in see(page, ".export select")

    arrays = io.BytesIO()
    np.savez(arrays, np.ones((4, 4)))
    drop(page, "arrays.npz", arrays.getvalue())
    see(page, "text=It fits several formats")
    fitting = page.locator("optgroup[label='Fits this file'] option").all_text_contents()
    assert sorted(fitting) == ["expert-routing", "gradients"]
    page.select_option(".import select", "sailor")
    assert see(page, "label:has(input[required])").startswith("gpus required")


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
def test_studies_sidecars_and_results_open_too(page, tmp_path):
    drop(page, "trunk.yaml", (INSTANCES / "studies/faster_trunk.yaml").read_bytes())
    assert "three_sites.yaml was not sent" in see(page, ".faults")
    drop(page, "three_sites.yaml", SITES)
    see(page, ".verdict :text('15 cases')")

    file = INSTANCES / "checkpoint_resharding/uneven_ranges.yaml"
    text = pl.solve(file).save(tmp_path / "r.json")[0].read_text()
    drop(page, "r.json", text)
    assert "needs uneven_ranges.csv" in see(page, ".faults")
    drop(page, "uneven_ranges.csv", file.with_suffix(".csv").read_bytes())
    see(page, ".badge.optimal")
    saved(page, "[aria-label='Download uneven_ranges.csv']", tmp_path / "mail")
    assert pl.verify(saved(page, "text=Download the result", tmp_path / "mail"))
    page.select_option(".export select", "table")
    (written,) = pl.export(pl.solve(file), "table", tmp_path / "own.csv")
    assert saved(page, ".export button", tmp_path).read_bytes() == written.read_bytes()
    drop(page, "sheet.xlsx", b"PK\x03\x04\0\0")
    assert "is not recognised" in see(page, ".trouble")


@pytest.mark.exhaustive
def test_a_data_file_may_be_dropped_first_and_the_displayed_instance_is_solved(page):
    drop(page, "loads.npy", b"\x93NUMPY\1\0")
    see(page, ".chip:has-text('loads.npy')")
    texts = {"notes.txt": "to do", "sites.yaml": SITES, "chain.yaml": CHAIN}
    page.evaluate(DROP, [[name, list(text.encode())] for name, text in texts.items()])
    see(page, ".verdict :text('link.bandwidth')")
    assert "loads.npy" in see(page, ".files")
    click(page, "chain.yaml")
    page.click("text=More: method")
    page.get_by_label("Stop at a gap").fill("0.1")
    see(page, "text=is a gap of 10 %")
    click(page, "Solve")
    assert see(page, ".title:has(button:text('Pin')) h1") == "chain"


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
def test_page_shows_warnings_and_the_notes_of_an_export(tab, client):
    experts = {
        "problem": "expert_placement",
        "schema_version": 1,
        "name": "experts",
        "model": {"dense_layers": []},
        "topology": {"gpus": 2},
        "workload": {"loads": [[4, 3, 2, 1]]},
        "job": {"prompt": 8},
    }
    page = tab.page
    page.set_default_timeout(60_000)

    def solve(instance):
        job = page.request.post(f"{client.url}/v1/solves", data={"instance": instance}).json()
        page.goto(f"{client.url}/#/solves/{job['id']}")

    solve(OVERLOADED)
    assert "150 %" in page.wait_for_selector(".compared + .warning").text_content()
    assert page.query_selector(".badge.optimal.warned")
    solve(experts)
    page.wait_for_selector("h1:has-text('experts')")
    assert "job.prompt" in page.wait_for_selector(".answer .note").text_content()
    page.select_option(".export select", "sglang")
    page.get_by_role("button", name="Export", exact=True).click()
    assert page.wait_for_selector("form .warning:has-text('--ep-size')")


@pytest.mark.slow
def test_a_fabric_dump_is_downloaded_as_a_cluster_or_opened_as_an_instance(page, tmp_path):
    drop(page, "site.txt", (INSTANCES / "fabrics" / "site.ibnetdiscover").read_text())
    see(page, "text=Recognised as ibnetdiscover")
    assert pl.Cluster.load(saved(page, ".import .primary", tmp_path)).gpus == 256
    see(page, "text=Cables missing")
    page.get_by_label("Problem").select_option("rank_placement")
    click(page, "Import")
    see(page, "text=No errors")


@pytest.mark.exhaustive
def test_partial_routes_have_a_button_for_each_export(page, tmp_path):
    drop(page, "fabric.yaml", pl.new("flow_splitting").replace("spines: 8", "spines: 7"))
    see(page, "text=No errors")
    click(page, "Solve")
    see(page, "text=Download the frr-policy example")
    settings = saved(page, "text=Download the nccl-env export", tmp_path)
    assert "NCCL_IB_QPS_PER_CONNECTION=16" in settings.read_text()


def revisit(page):
    """Reload, go to the start page, and come back."""
    page.reload()
    page.click("text=Start page")
    see(page, ".core button")
    page.go_back()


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
def test_unsolved_edits_of_a_training_file_survive_reload_and_back(page, client):
    question = {"model": "qwen3-1.7b", "gpus": "H100:1", "batch": 8, "sequence": 512}
    job = client.start(instance=client.post("/v1/training", json=question).json()["instance"])
    page.goto(f"{client.url.rstrip('/')}/#{job.removeprefix('/v1')}")
    fill(page, {"Global batch size": "24"})
    revisit(page)
    assert page.get_by_label("Global batch size").input_value() == "24"
