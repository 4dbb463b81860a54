"""A goal that is a weighted sum of metrics and numeric axes."""

import csv
from dataclasses import replace
from pathlib import Path

import pytest
from study_answers import UNDECIDED, answer_of, cells, row_of

import planner as pl
from planner.models.base.errors import InputError
from planner.studies.presentation.headline import headline
from planner.studies.presentation.series import Series
from planner.studies.presentation.weighted_sum import Term, weighted_sum

EXAMPLES = Path(__file__).parents[3] / "instances/studies"
FABRIC = UNDECIDED["instance"]
SPINES = {"topology.spines": [2, 5]}
RATES = {"topology.link_rate": ["8 Gbit/s", "16 Gbit/s"]}


def test_table_headline_export_and_report_show_the_price(tmp_path):
    # Two leaves: 4 switches and 4 cables, or 7 and 10. The flows take 6 s or 3 s.
    choose = {"minimise": {"switches": 32000, "cables": 1950}}
    choose["at_most"] = {"completion_time": "4 s"}
    run = pl.study(FABRIC, axes=SPINES, choose=choose).run(1)
    assert run.headline.startswith("Use 5 spines (price 243,500): the lowest price of")

    table = run.decision.table()
    assert cells(table, "price") == ["135,800", "243,500"]
    assert (cells(table, "switches"), cells(table, "cables")) == (["4", "7"], ["4", "10"])
    assert "price = 32,000 x switches + 1,950 x cables" in table.full_title

    run.export(tmp_path / "all.csv")
    rows = csv.DictReader((tmp_path / "all.csv").read_text().splitlines())
    assert [float(row["price"]) for row in rows] == [135_800, 243_500]
    assert "135,800" in pl.report(run)


def test_a_limit_takes_the_price_by_the_name_of_its_column():
    choose = {"minimise": {"racks": 100}, "at_least": {"price": 350}}
    answer = answer_of({"racks": [3, 4, 5]}, [row_of(1)] * 3, choose=choose)
    assert headline(answer).startswith("Use 4 racks (price 400)")


def test_an_axis_called_price_keeps_its_name():
    answer = answer_of({"price": [3, 4]}, [row_of(1)] * 2, choose={"minimise": {"price": 100}})
    assert answer.table.series("price").values == [3, 4]
    assert cells(answer.sheet(), "weighted sum") == ["300", "400"]


def test_a_price_keeps_its_cents():
    choose = {"minimise": {"racks": 32000.25}}
    answer = answer_of({"racks": [3, 4]}, [row_of(1)] * 2, choose=choose)
    assert cells(answer.sheet(), "price") == ["96,000.75", "128,001.00"]


def test_a_weight_counts_per_its_unit_and_solves_no_case_again(tmp_path):
    def run(**keys):
        study = pl.study(FABRIC, axes=RATES, **keys)
        return study.run(1, store=tmp_path / "s.db")

    run()
    # The flows take 6 s or 3 s.
    weights = {"topology.link_rate": "10 per 4 Gbit/s", "completion_time": "600/min"}
    priced = run(choose={"minimise": weights})
    assert priced.tally.reused == 2
    assert priced.series("weighted_sum").values == pytest.approx([20 + 60, 40 + 30])
    assert priced.headline.startswith("Use link_rate = 16 Gbit/s (weighted sum 70)")

    assert run(choose={"maximise": weights}).decision.chosen == 0
    budget = {"maximise": weights, "at_most": {"weighted_sum": 75}}
    assert run(choose=budget).decision.chosen == 1


@pytest.mark.parametrize(
    ("weights", "message"),
    [
        ({"cabels": 1}, "Did you mean `cables`?"),
        ({"weighted_sum": 1}, "is not a metric"),
        ({"cables": "dear"}, "is not a weight"),
        ({"cables": True}, "is not a weight"),
        ({"cables": "5 s"}, "is not a weight"),
        ({"cables": "5 per s"}, "is not a plain number"),
        ({"completion_time": 5}, "`5 per s`"),
        ({"completion_time": "5 per GB"}, "completion_time"),
        ({"completion_time": "5 per 0 s"}, "completion_time"),
        ({}, "minimise"),
    ],
)
def test_a_wrong_term_is_refused_before_solving(weights, message):
    with pytest.raises(InputError) as error:
        pl.study(FABRIC, axes=SPINES, choose={"minimise": weights})
    assert message in str(error.value)


def test_a_choice_has_the_worst_sum_of_its_cases_and_none_without_a_term():
    axes = {"racks": [2, 3, 4], "loss": ["none", "east"]}
    rows = [row_of(score) for score in (9, 5, 12, 10, 30, None)]
    choose = {"maximise": {"figure": 2, "racks": -3}, "worst_over": ["loss"]}
    answer = answer_of(axes, rows, choose=choose)
    assert cells(answer.sheet(), "weighted sum") == ["4", "11", "-"]
    assert cells(answer.sheet(), "score") == ["5", "10", "-"]
    assert headline(answer).startswith("Use 3 racks (weighted sum 11): the highest")
    assert "2 x score - 3 x racks" in answer.sheet().full_title


def test_a_term_that_the_model_ignores_decides_nothing():
    answer = answer_of(
        {"racks": [2, 3], "fans": [1, 2]}, [row_of(1)] * 4, choose={"minimise": {"fans": 5}}
    )
    answer.table.ignored_axes = {"fans": "it is unused"}
    assert headline(answer) == "Nothing can be chosen by fans."


def test_a_sum_has_the_error_of_its_predicted_terms():
    exact = Series("nodes", "nodes", "1", "min", [3.0], is_fixed=True)
    predicted = replace(exact, values=[50.0], errors=[0.1], is_fixed=False)
    total = weighted_sum([Term(exact, 100), Term(predicted, -2)], "min", is_finished=[True])
    assert (total.values, total.is_fixed) == ([200], False)
    assert total.deviations(0) == pytest.approx((10, 10))


@pytest.mark.slow
def test_the_example_of_the_cheapest_fabric(tmp_path):
    run = pl.study(EXAMPLES / "cheapest_fabric.yaml").run(1, store=tmp_path / "s.db")
    assert run.headline.startswith(f"Use double links (price {6 * 32000 + 16 * 1950:,})")
