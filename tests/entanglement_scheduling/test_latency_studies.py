"""Studies compare latencies by their time where the slots of the cases differ."""

import pytest

import planner as pl
from planner.studies.presentation.pictures import pictures

RATE = "topology.links[0].rate"
RATES = {RATE: ["1 kHz", "2 kHz", "10 kHz"]}
SECONDS = [1.9e-3, 0.95e-3, 0.19e-3]
"""A generation takes ln(1 / 0.15) / rate, which is 19 slots of 100, 50 and 10 us."""
NEIGHBOURS = {
    "problem": "entanglement_scheduling",
    "schema_version": 2,
    "objective": "latency",
    "topology": {
        "links": [{"a": "a", "b": "b", "length": "2 km", "fidelity": 0.95, "rate": "1 Hz"}]
    },
    "workload": {"demands": [{"from": "a", "to": "b", "min_fidelity": 0.9, "rate": "50 Hz"}]},
}


@pytest.fixture(scope="module")
def study(tmp_path_factory):
    """Return a function that runs a study; all share one store, so each case is solved once."""
    store = tmp_path_factory.mktemp("latency") / "results.db"
    instance = pl.load(NEIGHBOURS, overrides={RATE: "1 kHz"})

    def run(axes=RATES, **keys):
        return pl.study(instance, axes=axes, **keys).run(workers=1, store=store)

    return run


@pytest.mark.parametrize("goal", [None, "latency", "figure", "latency_time"])
def test_the_fastest_link_is_chosen(study, goal):
    run = study(choose={"minimise": goal})
    assert run.decision.chosen == 2
    assert run.headline.startswith("Use links[a,b].rate = 10 kHz: the lowest latency")
    assert run.notes == ["Operations take whole slots, of 10 us to 100 us in these cases."]


def test_the_direction_of_the_goal_is_kept(study):
    assert study(choose={"maximise": "latency"}).decision.chosen == 0


@pytest.mark.parametrize(
    ("limit", "words"),
    [({"latency": 10}, "10 slots of 100 us"), ({"latency_time": "1 ms"}, "1 ms")],
)
def test_a_limit_is_a_time_or_counts_the_longest_slots(study, limit, words):
    run = study(choose={"minimise": RATE, "at_most": limit})
    assert run.decision.eligible == [1, 2]
    assert run.decision.requirement == f"keep the latency within {words}"
    assert not run.decision.limits_unknown_to_solver


def test_sentences_and_tables_give_the_time(study):
    run = study()
    assert run.headline.startswith("Latency falls from 1.9 ms (links[a,b].rate = 1 kHz) to 0.19")
    assert run.pivot(RATE)["latency_time [s]"].tolist() == pytest.approx(SECONDS)
    assert run.best()["case"].tolist() == [2]

    head, _, _ = run.answer.sheet().for_people().text()
    assert [title for title in head if "latency" in title or "time" in title] == ["latency (ms)"]
    _, lines, _ = run.answer.pivot(RATE, None).for_people().text()
    assert [line[1] for line in lines] == ["1.9 (1.9)", "0.95 (0.95)", "0.19 (0.19)"]


@pytest.mark.exhaustive
def test_the_plot_gives_the_time(study):
    (picture,) = pictures(study().answer)
    assert picture.figure.axes[0].lines[0].get_ydata() == pytest.approx(SECONDS)


@pytest.mark.parametrize("name", ["baseline", "bound"])
def test_the_baseline_and_the_bound_are_times_too(study, name):
    run = study(show={"value": name})
    assert "falls from 1.9 ms (links[a,b].rate = 1 kHz) to 0.19" in run.headline


def test_programs_keep_the_columns_in_slots(study):
    run = study(choose={"minimise": "latency"})
    assert run.to_frame()["figure [slots]"].tolist() == [19] * 3
    assert run.answer.sheet().frame()["latency [slots]"].tolist() == [19] * 3

    cases = run.answer.cases().frame()
    assert cases["latency [slots]"].tolist() == cases["baseline [slots]"].tolist() == [19] * 3


def test_equal_slots_are_still_counted(study):
    run = study(RATES | {"hardware.slot": ["100 us"]}, choose={"at_most": {"latency": 10}})
    assert run.decision.requirement == "keep the latency within 10 slots"
    assert not run.notes


@pytest.mark.exhaustive
def test_cases_of_another_objective_do_not_prevent_the_comparison(study):
    run = study(RATES | {"objective": ["latency", "throughput"]}, choose={"minimise": "latency"})
    assert run[run.decision.chosen].labels[RATE] == "10 kHz"


@pytest.mark.exhaustive
def test_unequal_chances_of_success_stay_incomparable(study):
    run = study(RATES | {"hardware.link_success": [0.5, 0.85]})
    assert list(run.performances.incomparable) == ["hardware.link_success"]


def test_two_slots_suffice_and_the_time_also_stands_beside_another_metric(study):
    run = study({RATE: ["1 kHz", "2 kHz"]}, show={"value": "goodput"})
    head, _, _ = run.answer.sheet().for_people().text()
    assert [title for title in head if "latency" in title] == ["latency (ms)"]


@pytest.mark.exhaustive
def test_slots_stay_incomparable_among_cases_of_several_objectives(study):
    """Their objectives and bounds have no common unit, and so remain in slots."""
    run = study(RATES | {"objective": ["latency", "throughput"]})
    assert RATE in run.performances.incomparable
