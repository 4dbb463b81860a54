"""Every problem draws its plans, and its reports open in a browser."""

import json
import re
from itertools import pairwise
from xml.etree import ElementTree

import numpy as np
import pytest
from matplotlib.text import Text
from repeats import ALL, all_but, repeated
from suite import (
    CORE,
    KINDS,
    PROBLEMS,
    ROOT,
    SOLVES,
    random_instance,
    result_of,
    run_with,
    samples_of,
    solved,
)

import planner as pl
from planner.catalog import get
from planner.catalog.problem import resolve
from planner.pictures import pictures_of
from planner.pictures.picture import Undrawn
from planner.results import shown
from planner.results.instance import instance_of

DRAWN = [each for each in PROBLEMS if each.pictures or each.models.startswith("planner.")]
"""Our own problems must have pictures, those of other packages may."""
PLANS = [(problem, kind) for problem, kind in KINDS if get(problem) in DRAWN]
FIRST = list(dict(reversed(PLANS)).items())
QUICK = [PLANS.index((problem, kind)) for problem, kind in FIRST if problem in CORE]
SHIPPED = list({run.instance: run for run in reversed(SOLVES) if run.get("exit") != 2}.values())
MARKS = ("}path", "}use", "}image")
PRACTICES = re.compile(
    r"tuned ECMP|ECMP \(|EPLB|contiguous|current|uniform (rates|links)|degree-based|Metropolis"
    r"|greedy|shortest paths|static routes|plain |best pool|earliest deadline"
)
COMPARED = {
    "flow_splitting": ("fabric", {"fabric", "loads"}),
    "heterogeneous_training": ("ring_mixed", set()),
    "hierarchical_sharding": ("w1_a1", set()),
    "expert_placement": (None, {"load"}),
    "gossip_rates": (None, {"rates", "error"}),
    "entanglement_scheduling": (None, set()),
}
"""An example (or else the template), and its pictures that show the baseline."""


def words_of(picture):
    texts = [each.get_text() for each in picture.figure.findobj(Text)]
    return "\n".join([picture.caption, *picture.cells()[0], *texts])


def assert_only_the_baseline_is_named(result, pictures):
    words = "\n".join(map(words_of, pictures)).replace("plain gossip", "")
    if baseline := result.performance and result.performance.baseline:
        words = words.replace(baseline.description, "").replace(baseline.name, "")
    assert not PRACTICES.search(words)


def compared_result(problem):
    example, _ = COMPARED[problem]
    path = f"instances/{problem}/{example}.yaml" if example else f"models/{problem}/template.yaml"
    return solved(ROOT / path, "auto", (), 0)


@pytest.mark.exhaustive
@pytest.mark.parametrize("problem", CORE)
def test_pictures_take_their_baseline_from_the_performance(problem, monkeypatch):
    result = compared_result(problem)
    performance = result.performance

    def drawn_with(baseline):
        changed = performance.model_copy(update={"baseline": baseline})
        monkeypatch.setattr(result._memo, "performance", changed)
        pictures = pictures_of(result)
        assert not any(isinstance(each, Undrawn) for each in pictures)
        assert_only_the_baseline_is_named(result, pictures)
        return pictures

    renamed = performance.baseline.model_copy(update={"name": "habit", "description": "habit"})
    pictures = drawn_with(renamed)
    assert {each.name for each in pictures if "habit" in words_of(each)} == COMPARED[problem][1]
    # The table above the pictures has these figures.
    for value in (renamed.planned, renamed.value):
        text = shown.figure_text(problem, performance.figure, value)
        assert not any(text in each.caption for each in pictures)
    assert [each.name for each in drawn_with(None)] == [each.name for each in pictures]


@pytest.mark.exhaustive
@pytest.mark.parametrize("problem", CORE)
def test_no_label_in_a_result_stands_for_two_different_values(problem):
    result = compared_result(problem)
    performance = result.performance
    metrics = {
        shown.label_in(problem, name).replace(" ", ""): x for name, x in result.metrics.items()
    }
    assert len(metrics) == len(result.metrics)
    for figure in (performance.figure, *performance.others):
        assert metrics.get(figure.label.replace(" ", ""), figure.value) == pytest.approx(
            figure.value
        )
    for other in performance.other_baselines:
        assert other.description not in performance.baseline.description


def checked(result):
    """Return the SVG of each picture, having looked at what holds for all of them."""
    found = {}
    pictures = pictures_of(result)
    if pictures and result.problem in CORE:
        assert_only_the_baseline_is_named(result, pictures)
    for picture in pictures:
        assert not isinstance(picture, Undrawn), picture.caption
        assert re.fullmatch("[a-z]+(-[a-z]+)*", picture.name)
        assert picture.name not in found
        assert picture.title
        assert picture.caption.endswith(".")
        assert not re.search(r"\b(nan|inf|None)\b", f"{picture.caption} {picture.table}")
        found[picture.name] = svg = picture.svg()
        elements = list(ElementTree.fromstring(svg).iter())
        assert 0 < sum(each.tag.endswith(MARKS) for each in elements) <= 2_000
        assert not any("style" in each.attrib or each.tag.endswith("style") for each in elements)
        assert 'stroke="#000000"' not in svg, "black is lost on a dark page; take INK"
    return found


@repeated(("problem", "kind"), PLANS, quick=QUICK, in_ci=ALL)
def test_every_kind_of_plan_is_drawn(problem, kind):
    assert checked(result_of(run_with(problem, kind)))


@pytest.mark.slow
@pytest.mark.parametrize("run", SHIPPED, ids=lambda run: f"{run.problem}-{run}")
def test_plots_of_shipped_instances_are_deterministic_and_embedded_in_the_report(run):
    result = result_of(run)
    report = pl.report(result)
    assert all(svg in report for svg in checked(result).values())
    assert len(report.encode()) < 2e6


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
@pytest.mark.parametrize("problem", [each.name for each in DRAWN if samples_of(each)])
def test_random_instances_are_drawn(problem, seed):
    checked(pl.solve(random_instance(get(problem), seed), time_limit=10))


@pytest.mark.exhaustive
@repeated(("problem", "kind"), FIRST, quick=2)
def test_a_report_opens_without_console_messages_or_network_requests(problem, kind, tab, tmp_path):
    result, path = result_of(run_with(problem, kind)), tmp_path / "report.html"
    pl.report(result, path)
    tab.page.set_viewport_size({"width": 360, "height": 800})
    tab.page.emulate_media(color_scheme="dark")
    tab.page.goto(path.as_uri())
    seen = tab.page.evaluate(
        """() => {
            for (const each of document.querySelectorAll('details')) each.open = true
            const text = document.querySelector('svg text[fill=currentColor]')
            const isLight = getComputedStyle(text).fill == getComputedStyle(document.body).color
            return [document.title, document.documentElement.scrollWidth, isLight]
        }"""
    )
    assert seen == [result.instance.name, 360, True]
    assert (tab.messages, tab.requests) == ([], [path.as_uri()])


@repeated(
    ("problem", "kind"),
    [each for each in FIRST if get(each[0]).timeline],
    quick=all_but("batch_overlap"),
    in_ci=ALL,
)
def test_trace_has_every_bar_and_no_overlap_in_a_thread(problem, kind, tmp_path):
    result, path = result_of(run_with(problem, kind)), tmp_path / "trace.json"
    bars = resolve(get(problem).timeline)(instance_of(result), result.plan)
    pl.export(result, "chrome-trace", path)
    events = json.loads(path.read_text())["traceEvents"]
    lanes = {each["tid"]: each["args"]["name"] for each in events if each["name"] == "thread_name"}
    spans = sorted((e["tid"], e["ts"], e["ts"] + e["dur"]) for e in events if e["ph"] == "X")
    assert sorted(lanes[tid] for tid, _, _ in spans) == sorted(bars.lanes[at] for at in bars.lane)
    ends = np.sort(bars.end) * bars.seconds * 1e6
    assert sorted(end for _, _, end in spans) == pytest.approx(ends, abs=1e-3)
    assert all(a[2] <= b[1] + 1e-4 for a, b in pairwise(spans) if a[0] == b[0])
