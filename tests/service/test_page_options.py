"""The web page in Chromium: advice names fields and values instead of command-line options."""

import pytest
from browsing import click, fill, see

# The 16 GB of model state need 4 GB on each of four devices.
SHARDING = """problem: hierarchical_sharding
topology:
  kind: hierarchy
  levels:
    - {name: node, fanout: 2, unit_bandwidth: 100 GB/s}
    - {name: rack, fanout: 2, unit_bandwidth: 10 GB/s}
model: {parameters: 1000000000, unit_parameters: 0}
limits: {memory: 1.7 GB}
"""
SHOW = """async (message) => {
  const { html, render } = await import("./static/vendor/htm-preact.js");
  const { words } = await import("./static/parts.js");
  const place = document.createElement("p");
  render(html`${words(message)}`, place);
  return place.innerHTML;
}"""


@pytest.mark.exhaustive
def test_advice_can_be_followed_with_the_controls_of_the_page(page, client):
    job = client.start(instance=SHARDING)
    client.ended(job)
    page.goto(client.url + job.replace("/v1", "/#"))
    field, value = see(page, ".answer p code:has-text('limits.memory')").split(" = ")
    assert (field, value) == ("limits.memory", "4 GB")
    assert "--set" not in page.inner_text("body")

    page.get_by_label("Find a field").fill(field)
    page.keyboard.press("Enter")
    fill(page, {"New value": value})
    click(page, "Solve and compare")
    assert see(page, ".answer .badge.optimal")


def test_only_options_of_the_planner_become_settings(page):
    changed = {
        "With `--set a.b=1 --set 'c[0].d=2 GB'`, it fits.": (
            "With <code>a.b = 1, c[0].d = 2 GB</code>, it fits."
        ),
        "`--method wcmp --option table=64`": "<code>method = wcmp, table = 64</code>",
        "Plan with --set limits.reserved=true.": "Plan with <code>limits.reserved = true</code>.",
        "`--set 'name=<b>'`": "<code>name = &lt;b&gt;</code>",
    }
    for message, expected in changed.items():
        assert page.evaluate(SHOW, message) == expected

    for kept in ("planner solve FILE --set mode=timetable", "--method lora"):
        assert page.evaluate(SHOW, f"`{kept}`") == f"<code>{kept}</code>"
