"""What the answer says of a slow link, with and without a limit on time."""

import re

import pytest

import planner as pl

LINKS = [("a", "b", 10), ("b", "c", 10), ("a", "c", 1), ("c", "d", 1)]
SITES = {
    "problem": "gossip_rates",
    "message_size": "200 MB",
    "topology": {"edges": [{"a": a, "b": b, "bandwidth": f"{n} Gbit/s"} for a, b, n in LINKS]},
}


@pytest.mark.exhaustive
def test_the_settings_that_make_bandwidths_count_can_be_loaded():
    (message,) = {each.message for each in pl.solve(SITES).warnings if "budget.node" in str(each)}
    settings = [f"{path}={value}" for path, value in re.findall(r"`([\w.]+): (\w+)`", message)]
    assert pl.load(SITES, overrides=settings).budget.node == 1


@pytest.mark.exhaustive
def test_the_short_plan_counts_the_links_that_are_kept_without_exchanges():
    result = pl.solve(SITES, overrides={"budget.node": 1, "algorithm": "a2cid2"})
    assert result.performance.plan == "3 of 4 edges, 1 kept idle"
