"""The web page in Chromium: the banner of an outdated result."""

import json

import pytest
from browsing import click, drop, see
from earlier_release import CHAIN, of_release, with_value

import planner as pl


@pytest.mark.exhaustive
@pytest.mark.parametrize("width", [pytest.param(1280, marks=pytest.mark.slow), 360])
def test_an_outdated_result_has_one_banner_whose_button_solves_it_again(page, width):
    page.set_viewport_size({"width": width, "height": 800})
    solved = pl.solve(CHAIN)
    drop(page, "old.json", json.dumps(of_release(solved, **with_value(solved, 4)).data()))
    assert see(page, ".banner p") == (
        "This result is outdated. Release 0.10.3 recorded makespan 4 periods; "
        "by today's formulas, it is 5 periods, 25 % more."
    )
    assert page.inner_text("body").count("Release 0.10.3 recorded") == 1

    click(page, "Solve it again")
    see(page, ".comparison")
    assert "5 periods" in see(page, ".answer h2")
    assert page.locator(".banner").count() == 0
