"""The Pareto front of memory and time, as a table and as a plot."""

import csv
import io
from xml.etree import ElementTree

import pytest

from planner.models.base.errors import CapabilityError
from planner.pictures.style import BLUE, RED

N, NODE, ONE = (2, 2), (2, 1), (1, 1)
SVG = "{http://www.w3.org/2000/svg}"


@pytest.fixture
def w1(machine):
    """W1 with four micro-batches and 5 GB."""
    return machine(limits={"memory": "5 GB"}, training={"microbatches": 4})


def test_the_table_lists_the_front_and_marks_feasible_and_chosen_plans(export, w1, uniform):
    rows = list(csv.DictReader(io.StringIO(export("pareto-csv", w1, uniform(NODE, NODE, NODE, N)))))
    found = [
        (float(r["memory_bytes"]) / 1e9, round(float(r["time_s"]), 9), r["fits"], r["chosen"])
        for r in rows
    ]
    assert found == [
        (4, 0.72, "true", "false"),
        (4.5, 0.37, "true", "false"),
        (5, 0.22, "true", "true"),
        (6, 0.15, "false", "false"),
        (7, 0.12, "false", "false"),
    ]
    assert [r["parameters"] for r in rows] == ["2x2", "2x1", "2x1", "1x1", "1x1"]
    assert {(r["keep"], r["microbatches"], r["update_bits"]) for r in rows} == {
        ("false", "4", "16")
    }


def test_the_table_needs_no_plan(export, w1):
    rows = list(csv.DictReader(io.StringIO(export("pareto-csv", w1, None))))
    assert {row["chosen"] for row in rows} == {"false"}


def test_the_export_is_refused_if_the_front_cannot_be_computed(export, w1, uniform, monkeypatch):
    from planner.solvers.hierarchical_sharding.common import uniform_optimum as optimum
    from planner.solvers.hierarchical_sharding.reporting import runners_up

    for module in (optimum, runners_up):
        monkeypatch.setattr(
            module, "why_no_uniform_optimum", lambda view: "there are too many plans"
        )
    for format in ("pareto-csv", "pareto-svg"):
        with pytest.raises(CapabilityError, match="too many plans"):
            export(format, w1, uniform(N, N, N, N))


def test_a_refusal_does_not_suggest_mixed_plans_if_they_are_allowed(export, machine):
    classes = [
        {"name": "dense", "count": 2, "parameters": 1e8},
        {"name": "experts", "count": 2, "parameters": 4e8, "expert_parallel": 2},
    ]
    instance = machine(model={"classes": classes}, policy={"mixed": True})
    with pytest.raises(CapabilityError, match=r"no uniform plan exists$"):
        export("pareto-csv", instance, None)


def _places(root, colour):
    """Return the markers of a colour, without the last, which is in the legend."""
    marks = [mark for mark in root.iter(f"{SVG}use") if mark.get("stroke") == colour]
    return [(float(mark.get("x")), float(mark.get("y"))) for mark in marks[:-1]]


@pytest.mark.exhaustive
def test_the_plot_shows_the_front_the_chosen_plan_and_the_memory_limit(export, w1, uniform):
    plan = uniform(NODE, NODE, NODE, N)
    text = export("pareto-svg", w1, plan)
    assert text == export("pareto-svg", w1, plan)
    root = ElementTree.fromstring(text)
    front = _places(root, BLUE)
    assert len(front) == 5
    # Places count from the top: faster is lower.
    assert front == sorted(front) == sorted(front, key=lambda point: point[1])
    assert _places(root, RED) == [front[2]]
    limit = root.find(f".//{SVG}path[@stroke-dasharray]")
    assert float(limit.get("d").split()[1]) == pytest.approx(front[2][0], abs=0.01)
    texts = {element.text for element in root.iter(f"{SVG}text")}
    assert {"small: given", "memory per device (GiB)", "memory limit 4.66 GiB"} <= texts


@pytest.mark.exhaustive
def test_a_plan_off_the_front_is_marked_at_its_own_position(export, w1, uniform):
    root = ElementTree.fromstring(export("pareto-svg", w1, uniform(N, NODE, N, N), title="a < b"))
    (chosen,) = _places(root, RED)
    assert chosen not in _places(root, BLUE)
    assert root.find(f"{SVG}title").text == "a < b"


@pytest.mark.exhaustive
def test_a_memory_limit_far_beyond_the_front_is_stated_as_text(export, machine):
    text = export("pareto-svg", machine(limits={"memory": "80 GB"}), None)
    assert "74.5 GiB, beyond the axis" in text
    assert "stroke-dasharray" not in text
    assert "memory limit" not in export("pareto-svg", machine(), None)
