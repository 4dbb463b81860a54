"""The web page in Chromium: uploads, imports and exports."""

import io
import re

import numpy as np
import pytest
from browsing import DROP, click, drop, saved, see
from serving import (
    CHAIN,
    GRAPHML,
    INSTANCES,
    OVERLOADED,
    PATTERSON,
    SITES,
    hard_project,
)

import planner as pl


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
    assert page.query_selector(".badge.warned:text-is('overloads a link')")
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


@pytest.mark.exhaustive
def test_an_instance_in_a_code_page_is_refused_with_its_line(page):
    drop(page, "chain.yaml", "problem: rcpsp\nname: Köln\n".encode("cp1252"))
    assert "line 2 of" in see(page, "text=the text is not UTF-8").lower()


@pytest.mark.exhaustive
def test_two_results_are_not_opened_together(page, client):
    job = client.start(instance=CHAIN)
    client.ended(job)
    result = client.get(f"{job}/result").content
    edited = result.replace(b'"chain"', b'"other"')
    page.evaluate(DROP, [["a.json", list(result)], ["b.json", list(edited)]])
    assert "one result at a time. Open each of a.json, b.json" in see(page, ".trouble")

    page.evaluate(DROP, [["a.json", list(result)], ["notes.txt", list(b"to do")]])
    see(page, ".badge.optimal")


@pytest.mark.exhaustive
def test_the_editor_marks_the_line_of_a_slip(page):
    template = pl.new("flow_splitting")
    drop(page, "fabric.yaml", template)
    see(page, "text=No errors")

    def line_of(text):
        return template[: template.index(text)].count("\n") + 1

    slips = [
        ("spines: 8", "spines 8", "has no :", line_of("spines: 8")),
        ("name: fabric", 'name: "fabric', "is not closed", line_of("name: fabric")),
        ("      leaves:", "    leaves:", "indented differently", line_of("leaves:")),
        (
            "    operation:",
            "      operation:",
            f"this line or line {line_of('size:')}",
            line_of("operation:"),
        ),
        ("fabric: eth", "fabric: eht", f"in line {line_of('fabric: eth')}.", line_of("eth:")),
    ]
    for right, slip, message, line in slips:
        page.fill("textarea", template.replace(right, slip))
        see(page, f".faults button:has-text('{message}')")
        assert see(page, ".faulty") == str(line)
