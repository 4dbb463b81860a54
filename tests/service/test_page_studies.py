"""The web page in Chromium: the goal and limits of a form, and the tables and plots of studies."""

import pytest
import yaml
from browsing import click, fill, revisit, see
from serving import CHAIN, FIRST, INSTANCES
from study_answers import UNDECIDED

# A cut of `y` loses 6 of 8 ebit/s, and one of `x` loses the other 2.
STAR = """problem: entanglement_scheduling
name: star
mode: reservations
topology:
  communication_qubits: 4
  links:
    - {a: hub, b: x, fidelity: 0.9, rate: 100 Hz}
    - {a: hub, b: y, fidelity: 0.9, rate: 100 Hz}
hardware: {communication_time: 1000 s, storage_time: 1000 s}
workload:
  demands:
    - {name: slow, from: hub, to: x, min_fidelity: 0.8, rate: 2 Hz}
    - {name: fast, from: hub, to: y, min_fidelity: 0.8, rate: 6 Hz}
"""


def visit(page, client, job):
    client.ended(job)
    page.goto(client.url + job.replace("/v1", "/#"))


def column(page, label, heading):
    """Return the cells below a heading, in the table with a label."""
    table = page.get_by_role("group", name=label)
    table.locator(f"th:text-is('{heading}')").wait_for(state="attached")
    position = table.locator("th").all_text_contents().index(heading)
    return table.locator(f"td:nth-child({position + 1})").all_text_contents()


def test_the_form_asks_for_the_fewest_cables_within_a_time(page, tab, client):
    page.goto(f"{client.url}/#/ask/flow_splitting")
    fill(page, {"Spines": "4"})
    assert page.get_by_label("Goal").count() == 0
    fill(page, {"Spines": "2, 4, 8", "Goal": "Fewest cables", "Total time at most": "12"})
    click(page, "Compare all cases")
    assert "unit" in see(page, "#Total-time-at-most[aria-invalid=true] + div .trouble")
    assert "422" in tab.messages.pop()

    fill(page, {"Total time at most": "12 ms"})
    click(page, "Compare all cases")
    # Each leaf sends 8 rings of 2 GB, at 45 GB/s per spine: 11 ms with 4 spines, and 22 ms with 2.
    assert see(page, ".answer h2:has-text('Use')").startswith("Use 4 spines (32 cables)")
    see(page, "text=Download the table")
    revisit(page)
    assert "chosen" in see(page, "tr[aria-current]:has-text('11.9')")
    see(page, "figure svg")
    assert page.get_by_label("Total time at most").input_value() == "12 ms"
    study = page.url

    # A single case has nothing to choose.
    click(page, "Open 1")
    see(page, ".change .ask")
    assert page.locator(".title + p .chip").all_inner_texts() == ["Spines = 4"]
    page.goto(study)
    see(page, "figure svg")
    request = client.get(f"/v1{study.partition('#')[2]}/request").json()
    choose = {"minimise": "cables", "at_most": {"alpha_beta_time": "12 ms"}}
    assert yaml.safe_load(request["study"])["choose"] == choose

    # The list of jobs tells the studies of one form apart.
    page.click("text=Start page")
    assert "Spines = 2, 4, 8" in see(page, f"a[href='#{study.partition('#')[2]}'] small")


@pytest.mark.exhaustive
def test_a_hidden_goal_does_not_hinder_a_single_solve(page, client):
    page.goto(f"{client.url}/#/ask/flow_splitting")
    fill(page, {"Spines": "2, 4", "Goal": "Fewest cables"})
    fill(page, {"Spines": "2", "Servers": "2", "Leaves": "2"})
    click(page, "Solve")
    assert see(page, ".answer .badge") == "optimal"


@pytest.mark.exhaustive
def test_a_study_of_cuts_names_the_rejected_demands_and_words_each_loss_once(page, client):
    visit(page, client, client.start(instance=STAR))
    page.get_by_label("Find a field").fill("single_link")
    page.click(".fields button:has(.badge)")
    assert see(page, ".change form h3").strip() == "Single link failures"
    click(page, "Solve all")
    see(page, "text=Download the table")
    revisit(page)

    assert see(page, "h1") == "star by single link failures"
    assert column(page, "against", "rejected") == ["fast", "slow", ""]
    assert column(page, "against", "change") == ["75 % worse", "25 % worse", "same"]
    assert "75 % worse" in see(page, "figure:has-text('Difference') svg")
    assert "Demand fast is rejected with" in see(page, ".answer")


@pytest.mark.exhaustive
def test_every_design_has_a_label_and_every_case_its_limited_value(page, client):
    text = (INSTANCES / "studies/fewest_cables.yaml").read_text()
    visit(page, client, client.start("studies", study=text))
    plot = "".join(see(page, "figure svg").split())
    for design in yaml.safe_load(text)["axes"]["design"]:
        assert design.replace(" ", "") in plot

    # A leaf sends 160 GB, at 50 GB/s per working cable. A NIC needs 1.1 s.
    see(page, "h3:text-is('Cases')")
    cases = page.locator("h3:text-is('Cases') + .scrolls")
    position = cases.locator("th").all_text_contents().index("transfer time of job experts (s)")
    times = cases.locator(f"td:nth-child({position + 1})").all_text_contents()
    assert times[5:12] == ["1.1", "1.6", "1.6", "1.6", "1.6", "3.2", "3.2"]


@pytest.mark.exhaustive
def test_more_rows_are_offered_directly_below_their_table(page, client):
    axes = {FIRST: {"from": 1, "to": 101, "step": 1}}
    visit(page, client, client.start("studies", study=1, instance=CHAIN, axes=axes))
    more = ".answer .scrolls + .faint + p button"
    assert see(page, more) == "Show more rows"
    page.click(more)
    see(page, ".answer tbody tr:nth-child(101)")
    assert page.get_by_text("Show more rows").count() == 0


def test_a_table_sets_the_backticks_of_a_cell_as_code(page):
    draw = """async table => {
      const { html, render } = await import("./static/vendor/htm-preact.js");
      const { Table } = await import("./static/parts.js");
      const frame = document.createElement("div");
      render(html`<${Table} table=${table} />`, frame);
      return frame.querySelector("td").innerHTML;
    }"""
    table = {"head": ["message"], "rows": [["`spines` is zero"]]}
    assert page.evaluate(draw, table) == "<code>spines</code> is zero"


@pytest.mark.exhaustive
def test_a_miss_that_its_bound_allows_is_undecided(page, client):
    page.set_viewport_size({"width": 360, "height": 800})
    visit(page, client, client.start("studies", **UNDECIDED))
    headline = see(page, ".answer h2:has-text('Use 5 spines')")
    assert headline.endswith("a better plan could change the choice to 3 spines.")
    assert column(page, "all cases", "verdict") == ["misses", "undecided", "chosen"]
    see(page, "text=With 3 spines, the transfer time is 5 s, but the bound allows 4 s.")
    see(page, "figure svg")
