"""The web page in Chromium: questions of purchase and serving, asked through the forms alone."""

import pytest
from browsing import click, drop, fill, saved, see
from serving import CHAIN, INSTANCES

import planner as pl

pytestmark = pytest.mark.exhaustive

SMALL_FABRIC = {"Servers": "4", "Leaves": "2", "Spines": "4"}


def ask(page, client, problem, values):
    page.goto(f"{client.url}/#/ask/{problem}")
    fill(page, values)


def solved_after(page, button):
    """Click a button, and wait for the answer of the new job."""
    address = page.url
    click(page, button)
    page.wait_for_url(lambda url: url != address)
    job = page.url.partition("#/")[2].partition("?")[0]
    see(page, f"a[href='v1/{job}/report']")
    see(page, ".change .ask" if job.startswith("solves") else "figure svg")
    return f"/v1/{job}"


def chips(page):
    return [
        text.strip(" \n\N{MULTIPLICATION SIGN}")
        for text in page.locator(".title + p .chip").all_inner_texts()
    ]


def change_field(page, path, value):
    page.get_by_label("Find a field").fill(path)
    page.keyboard.press("Enter")
    fill(page, {"New value": value})
    return solved_after(page, "Solve and compare")


def options(page, label):
    return page.get_by_label(label, exact=True).locator("option").all_text_contents()


def test_the_cheapest_fabric_keeps_two_jobs_on_time(page, client):
    jobs = {"Second job": "All-to-all", "Servers of second job": "2"}
    ask(page, client, "flow_splitting", {"Servers": "4", "Leaves": "4", "Spines": "2, 4, 8"} | jobs)
    assert "Highest bus bandwidth" not in options(page, "Goal")
    fill(page, {"Goal": "Lowest price", "Price per switch": "32000", "Price per cable": "1950"})
    fill(page, {"Time of first job at most": "12 ms", "Time of second job at most": "30 ms"})
    solved_after(page, "Compare all cases")

    # A server of the all-to-all sends 8 x 0.5 GB, at 45 GB/s per spine: 22.2 ms with 4 spines.
    assert see(page, ".answer h2").startswith(f"Use 4 spines (price {8 * 32000 + 16 * 1950:,})")
    assert "22.2" in see(page, "tr[aria-current]")


def test_a_decoding_server_is_timed_with_its_requests(page, client):
    ask(page, client, "expert_placement", {"Phase": "Decoding alone", "Requests": "200"})
    assert "dgx_h200 (8 x H200-141G)" in options(page, "Cluster")
    fill(page, {"Request length": "1000"})
    job = solved_after(page, "Solve")

    workload = {"phase": "decode", "requests": 200, "context": 1000, "tokens_per_pass": 200}
    changes = {f"workload.{key}": value for key, value in workload.items()}
    expected = pl.solve(pl.new("expert_placement"), overrides=changes)
    assert client.get(f"{job}/result").json()["metrics"] == expected.metrics


def test_errors_and_advice_name_the_fields_of_the_form(page, tab, client):
    ask(page, client, "expert_placement", {"Requests": "2000"})
    click(page, "Solve")
    assert "needed with Requests" in see(page, "#Request-length[aria-invalid=true] + div .trouble")
    assert "422" in tab.messages.pop()

    fill(page, {"Request length": "8000"})
    solved_after(page, "Solve")
    assert "Spare slots" in see(page, ".answer .field")
    assert "limits.extra_slots" not in see(page, ".answer")


def test_settings_are_worded_as_the_form_has_them(page, client):
    worded = """async ([problem, texts]) => {
      const { inFormWords } = await import("./static/labels.js");
      const fields = (await (await fetch("v1/forms")).json())[problem];
      return texts.map((text) => inFormWords(fields, text));
    }"""
    texts = {
        "workload.context": "Request length",
        "cluster.nodes = 4": "Nodes: 4",
        "model.weight_format: FP8": "Weights: FP8",
        "model.bytes_per_weight: 1.0002": "Weights: FP8",
        "model.bytes_per_weight: 0.53": None,
        "workload.phase: other": None,
        "limits.moves": None,
        "choose": None,
    }
    assert page.evaluate(worded, ["expert_placement", list(texts)]) == list(texts.values())
    assert page.evaluate(worded, ["flow_splitting", ["failed_links=[]"]]) == ["Failed links: None"]


def test_a_combination_that_cannot_exist_is_named(page, tab, client):
    ask(page, client, "flow_splitting", {"Spines": "1, 2"})
    click(page, "Add a value to Failed links")
    fill(page, {"Failed links 2": "Two on one leaf"})
    click(page, "Compare all cases")
    assert see(page, ".trouble").strip() == (
        "Failed links: Two on one leaf cannot be combined with Spines: 1. "
        "Change or remove one of these values."
    )
    assert page.get_by_label("Failed links", exact=True).get_attribute("aria-invalid") == "true"
    assert "422" in tab.messages.pop()


def test_a_job_keeps_its_form_its_chips_and_its_further_changes(page, client):
    ask(page, client, "flow_splitting", SMALL_FABRIC)
    solved_after(page, "Solve")
    own = ["Servers = 4", "Leaves = 2", "Spines = 4"]

    page.click("summary:has-text('Edit the text')")
    page.click("summary:has-text('More: method')")
    fill(page, {"Time limit": "7 s"})
    solved_after(page, "Solve")
    assert chips(page) == own

    # The unsolved edit counts, and a field that the form has goes into it.
    fill(page, {"Buffer size": "2 GB"})
    change_field(page, "cluster.fabrics.eth.spines", "2")
    own = ["Servers = 4", "Leaves = 2", "Spines = 2", "Buffer size = 2 GB"]
    assert chips(page) == own

    further = "workload.collective.algorithm"
    change_field(page, further, "direct")
    fill(page, {"Buffer size": "3 GB"})
    job = solved_after(page, "Solve again")
    assert chips(page)[-2:] == ["Buffer size = 3 GB", f"{further} = direct"]
    assert "algorithm: direct" in client.get(f"{job}/request").json()["instance"]
    assert client.get(job).json()["time_limit"] == 7

    job = solved_after(page, f"Solve without {further}=direct")
    assert chips(page)[-1] == "Buffer size = 3 GB"
    assert "direct" not in client.get(f"{job}/request").json()["instance"]


def test_sizes_that_do_not_start_are_marked_and_have_no_time(page, client):
    ask(page, client, "expert_placement", {"Model": "qwen3-235b", "Cluster": "aws_p4d"})
    fill(page, {"Nodes": "1, 2, 4", "Spare slots": "0", "Goal": "Fewest nodes"})
    solved_after(page, "Compare all cases")
    assert "does not start" in see(page, "figure svg")
    assert "With 1 or 2 nodes" in see(page, "figcaption:has-text('has no time')")


def test_each_fibre_is_cut_and_the_lost_demands_have_their_ends(page, client):
    values = {"Sharing": "Reservations", "Communication qubits": "16", "Fibre cuts": "Each in turn"}
    ask(page, client, "entanglement_scheduling", values)
    assert "Fewest memories" not in options(page, "Goal")
    solved_after(page, "Compare all cases")
    assert "demand0" not in see(page, ".answer")
    assert "a-b" in see(page, ".answer tr:has-text('a - west')")
    assert page.locator(".answer th").all_text_contents()[1] == "cut"


def test_a_goal_that_no_longer_applies_is_withdrawn(page, client):
    ask(page, client, "entanglement_scheduling", {"Workload": "Random requests"})
    fill(page, {"Memories": "30, 40", "Goal": "Fewest memories"})
    fill(page, {"Workload": "Seven steady demands", "Link length": "1, 2 km"})
    assert page.get_by_label("Goal").input_value() == "None"


def test_all_example_studies_are_listed(client):
    listed = set()
    for problem in pl.problems():
        examples = client.get(f"/v1/problems/{problem.name}/examples").json()
        listed |= {example["file_name"] for example in examples if example["is_study"]}
    assert listed == {path.name for path in (INSTANCES / "studies").glob("*.yaml")}


def test_a_pinned_job_stays_in_view_and_any_job_can_be_found(page, client):
    jobs = [client.start(instance=CHAIN.replace("chain", f"plan {x}{x}")) for x in "vwxyz"]
    for job in jobs:
        client.ended(job)
    client.post(f"{jobs[0]}/pin")
    page.reload()
    see(page, ".recent li")
    names = page.locator(".recent strong")
    assert names.all_text_contents() == ["plan zz", "plan yy", "plan xx", "plan vv"]

    fill(page, {"Find a job": "WW plan"})
    see(page, ".recent li:has-text('plan ww')")
    assert names.all_text_contents() == ["plan ww"]


def test_a_truncated_result_is_called_so_and_cannot_be_solved(page, client, tmp_path):
    job = client.start(instance=CHAIN)
    client.ended(job)
    page.goto(client.url + job.replace("/v1", "/#"))
    text = saved(page, "text=Download the result", tmp_path).read_text()
    drop(page, "cut.result.json", text[: text.index("provenance") + 3])
    assert "The file ends too early" in see(page, ".faults")
    assert page.get_by_role("button", name="Verify and open").is_disabled()


@pytest.mark.parametrize(
    ("file", "quantity"),
    [
        ("hierarchical_sharding/reward_model", "memory"),
        ("heterogeneous_training/borrowed_pool", "gpus"),
    ],
)
def test_the_editor_marks_a_wrong_rule_and_solves_within_the_rules(page, client, file, quantity):
    text = (INSTANCES / f"{file}.yaml").read_text()
    rule = f"sum: {quantity}"
    click(page, "Paste text")
    page.fill("textarea", text.replace(rule, f"{rule}x", 1))
    assert f"Did you mean {quantity}?" in see(page, ".faults")
    assert int(see(page, ".faulty")) == text[: text.index(rule)].count("\n") + 1

    page.fill("textarea", text)
    see(page, "text=No errors")
    click(page, "Solve")
    assert f"the sum of {quantity}" in see(page, ".answer h3:text('Constraints') + ul")
    assert see(page, ".answer tr:has-text('without constraints')")
    see(page, "figure svg")
