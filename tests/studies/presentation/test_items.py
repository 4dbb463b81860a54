"""Values of single jobs and demands in studies, checked by arithmetic."""

import csv
from pathlib import Path

import pytest
from study_answers import cells

import planner as pl
from planner.studies.presentation.answer import Answer
from planner.studies.presentation.pictures import pictures

EXAMPLES = Path(__file__).parents[3] / "instances" / "studies"
FABRIC = {
    "kind": "leaf_spine",
    **{"leaves": 3, "spines": 4, "hosts_per_leaf": 4},
    **{"link_rate": "10 GB/s", "nic_rate": "10 GB/s"},
}
SPINES = "topology.spines"
SPINE_FAILURES = {"failure": {"scenario": "single_spine_failures"}}
CUTS = {"cut": {"scenario": "single_link_failures"}}


def job(name, size, *pairs):
    flows = [{"from": f"host{a}", "to": f"host{b}", "size": size} for a, b in pairs]
    return {"name": name, "flows": flows}


def fabric(*jobs, **changes):
    return {"problem": "flow_splitting", "topology": FABRIC | changes, "workload": {"jobs": jobs}}


# `near` takes 20 s on one leaf. `far` sends 120 GB between two leaves, at 10 GB/s per spine.
NEAR = job("near", "200 GB", (8, 9))
FAR = job("far", "30 GB", (0, 4), (1, 5), (2, 6), (3, 7))


@pytest.fixture(scope="module")
def sweep():
    return pl.study(fabric(NEAR, FAR), axes={SPINES: [1, 2, 4]}).run(1)


def test_the_job_that_changes_leads_if_the_figure_does_not(sweep):
    assert sweep.series("job_times.far").values == pytest.approx([12, 6, 3])
    assert sweep.series("job_times").values == pytest.approx([20, 20, 20])
    assert sweep.headline == "Transfer time of job far falls from 12 s (1 spine) to 3 s (4 spines)."
    assert sweep.notes == []
    assert cells(sweep.answer.sheet(), "transfer time of job far (s)") == ["12", "6", "3"]
    assert [picture.title for picture in pictures(sweep.answer)] == [
        "Transfer time of job far over spines"
    ]


def test_a_named_value_keeps_the_headline(sweep):
    answer = Answer(sweep.table, "job_times.near")
    assert answer.conclusion.text.startswith("Transfer time of job near does not change")
    assert answer.item_notes == [sweep.headline]
    assert cells(answer.sheet(), "transfer time of job far (s)") == ["12", "6", "3"]


def test_the_export_has_a_column_for_each_job(sweep, tmp_path):
    sweep.export(tmp_path / "cases.csv")
    with (tmp_path / "cases.csv").open(encoding="utf-8-sig") as file:
        first = next(csv.DictReader(file))
    names = ("job_times.far [s]", "job_slowdowns.far", "cables")
    assert [float(first[name]) for name in names] == pytest.approx([12, 1, 3])


def test_an_unknown_job_is_refused_once_the_jobs_are_known(sweep):
    with pytest.raises(pl.InputError, match=r"job_times\.far"):
        sweep.series("job_times.fur")

    waiting = pl.study(fabric(NEAR, FAR), axes={SPINES: [1]}, show={"value": "job_times.fur"})
    assert waiting.results().series("job_times.fur").values == [None]
    with pytest.raises(pl.InputError, match="not one of the metrics"):
        pl.study(fabric(NEAR, FAR), axes={SPINES: [1]}, show={"value": "theta.far"})


def test_a_failure_that_slows_one_job_is_reported():
    run = pl.study(fabric(NEAR, FAR, spines=2), axes=SPINE_FAILURES).run(1)
    assert run.headline.startswith(
        "Each failure takes the transfer time of job far from 6 s to 12 s"
    )


def test_the_last_job_does_not_repeat_the_headline():
    run = pl.study(fabric(job("near", "1 GB", (8, 9)), FAR), axes={SPINES: [1, 4]}).run(1)
    assert (run.answer.item_notes, run.answer.shown_metric) == ([], None)


def test_a_job_that_only_others_slow_down_does_not_lead():
    # Alone, either job is limited by its NIC, and takes 3 s. On one spine they take 6 s.
    pair = job("left", "30 GB", (0, 4)), job("right", "30 GB", (1, 5))
    run = pl.study(fabric(NEAR, *pair), axes={SPINES: [1, 2]}).run(1)
    assert run.headline.startswith("Transfer time does not change")
    assert run.notes == [
        "The transfer time of job left differs between the cases, from 3 s to 6 s, but was not "
        "optimised."
    ]


@pytest.mark.exhaustive
def test_a_sample_of_ecmp_gives_way_to_the_mean():
    # Two flows share one of two spines in half of all hashes, and then take 6 s instead of 3 s.
    pair = job("pair", "30 GB", (0, 4), (1, 5))
    study = pl.study(fabric(NEAR, pair), axes={SPINES: [2]}, methods=["ecmp"], seeds=2)
    run = study.run(1)
    assert all(3.5 < time < 5.5 for time in run.series("job_times.pair").values)
    assert set(run.series("job_slowdowns.pair").values) == {1}


@pytest.mark.exhaustive
def test_the_fewest_cables_within_a_limit_on_one_job():
    choose = {"minimise": "cables", "at_most": {"job_times.far": "7 s", "switch_ports": 8}}
    axes = {SPINES: [2, 3, 4]} | SPINE_FAILURES
    run = pl.study(fabric(NEAR, FAR), axes=axes, choose=choose).run(1)
    assert run.headline.startswith("Use 3 spines (9 cables): the fewest cables")
    assert cells(run.decision.table(), "transfer time of job far (s)") == ["12", "6", "4"]
    assert cells(run.decision.table(), "verdict") == ["misses", "chosen", "meets"]
    assert cells(run.answer.cases(), "transfer time of job far (s)")[:3] == ["6", "12", "12"]
    assert cells(run.answer.cases(), "cables")[:3] == ["6", "6", "6"]


def test_a_job_misses_its_limit_only_if_its_bound_does():
    # Alone, `left` takes 3 s. On the one spine it takes 6 s, as `right` is not made to wait.
    pair = job("left", "30 GB", (0, 4)), job("right", "30 GB", (1, 5))

    def verdicts(name, limit):
        choose = {"minimise": "cables", "at_most": {name: limit}}
        return pl.study(fabric(*pair), axes={SPINES: [1]}, choose=choose).run(1).decision.verdicts()

    assert verdicts("job_times.left", "4 s") == ["undecided"]
    assert verdicts("job_times.left", "2 s") == ["misses"]
    assert verdicts("job_times", "4 s") == ["misses"]


@pytest.mark.exhaustive
def test_a_limit_is_checked_on_ecmp_if_the_answer_advises_that():
    # Routes put two of three flows on one spine, for 6 s. Hashing spreads them nearly evenly.
    three = job("three", "30 GB", (0, 4), (1, 5), (2, 6))
    data = fabric(job("short", "1 GB", (8, 9)), three)
    data["workload"]["routes"] = "per_target"
    choose = {"minimise": "cables", "at_most": {"job_times.three": "5.5 s"}}
    run = pl.study(data, axes={SPINES: [2]}, choose=choose).run(1)
    assert run.series("objective").values == pytest.approx([6])
    assert 4.5 < run.series("job_times.three").values[0] < 5.5
    assert run.decision.verdicts() == ["chosen"]
    assert cells(run.decision.table(), "plan")[0].endswith("timed under tuned ECMP, as advised")


def test_the_tightest_limit_on_ports_does_not_name_the_worst_failure():
    overrides = [
        {"leaf": leaf, "spine": "spine0", "parallel_links": 2} for leaf in ("leaf0", "leaf1")
    ]
    choose = {"minimise": "cables", "at_most": {"job_times.far": "99 s", "switch_ports": 7}}
    instance = fabric(NEAR, FAR, spines=2, link_overrides=overrides)
    run = pl.study(instance, axes=SPINE_FAILURES, choose=choose).run(1)
    assert any("no failure is worse than spine0" in note for note in run.notes)


def star(*demands, links=("x", "y", "z"), **fields):
    """Return a network of leaves around `hub`, with demands between the hub and its leaves."""
    listed = [
        {"name": name, "from": "hub", "to": leaf, "min_fidelity": fidelity, "rate": "1 Hz"}
        for name, leaf, fidelity in demands
    ]
    fibres = [{"a": "hub", "b": leaf, "fidelity": 0.9, "rate": "100 Hz"} for leaf in links]
    return {
        "problem": "entanglement_scheduling",
        "mode": "reservations",
        "topology": {"communication_qubits": 4, "links": fibres},
        "hardware": {"communication_time": "1000 s", "storage_time": "1000 s"},
        "workload": {"demands": listed},
        **fields,
    }


@pytest.fixture(scope="module")
def cuts():
    demands = ("picky", "z", 0.99), ("first", "x", 0.8), ("second", "y", 0.8)
    return pl.study(star(*demands, objective="demands"), axes=CUTS).run(1)


def test_each_demand_keeps_its_own_values(cuts):
    assert cuts.study.axes["cut"] == ["none", "hub - x", "hub - y", "hub - z"]
    assert cuts.series("served.picky").values == [0, 0, 0, 0]
    assert cuts.series("served.first").values == [1, 0, 1, 1]
    assert cuts.series("served.second").values == [1, 1, 0, 1]

    fidelity = cuts.series("fidelity_decohered.second").values
    assert fidelity == [pytest.approx(0.9, abs=0.001)] * 2 + [None, pytest.approx(0.9, abs=0.001)]
    assert [bool(rate) for rate in cuts.series("delivered_rate.first").values] == [1, 0, 1, 1]
    assert cuts.series("delivered_rate.picky").values == [0, 0, 0, 0]


def test_no_design_wins_by_rejecting_its_worst_demand(cuts):
    assert set(cuts.series("fidelity_decohered").values) == {None}
    assert set(cuts.series("served").values) == {0}


def test_cuts_that_lose_different_demands_keep_their_rows(cuts):
    rejected = cells(cuts.answer.sheet(), "rejected")
    assert rejected == ["picky", "first, picky", "second, picky", "picky"]
    assert "Demand `first` is rejected with cut = hub - x." in cuts.notes


def test_the_differences_from_the_intact_network_list_the_rejected_demands(cuts):
    sheet = cuts.answer.against({"cut": "none"})
    assert cells(sheet, "rejected")[:2] == ["first, picky", "second, picky"]


def test_the_note_is_about_the_worst_cut():
    instance = star(("slow", "x", 0.8), ("fast", "y", 0.8), ("also", "y", 0.8), links="xy")
    run = pl.study(instance, axes=CUTS).run(1)
    assert run.answer.item_notes == ["Demands `fast`, `also` are rejected with cut = hub - y."]


@pytest.mark.parametrize("fidelities", [[0.7, 0.83, 0.88, 0.95], [0.95, 0.7, 0.88, 0.83]])
def test_the_note_of_a_sweep_is_about_the_first_loss(fidelities):
    instance = star(("lax", "x", 0.8), ("strict", "x", 0.9), links="x")
    run = pl.study(instance, axes={"topology.links[*].fidelity": fidelities}).run(1)
    assert run.answer.item_notes == [
        "At the first loss, demand `strict` is rejected with links[*].fidelity = 0.88."
    ]


def test_parallel_fibres_are_cut_singly():
    study = pl.study(star(("only", "x", 0.8), links="xx"), axes=CUTS)
    assert study.axes["cut"] == ["none", "hub - x", "hub - x (2)"]
    assert study.run(1).series("served.only").values == [1, 1, 1]


def test_a_named_network_keeps_its_nodes_after_a_cut():
    demand = {"name": "ends", "from": "0", "to": "2", "min_fidelity": 0.6, "rate": "1 Hz"}
    instance = star() | {"topology": {"kind": "star", "length": "7 km"}}
    instance["workload"] = {"demands": [demand]}
    study = pl.study(instance, axes=CUTS)

    topology = study._instance_of(study.cases[1].variant).topology
    assert [(link.a, link.b) for link in topology.links] == [("1", "3"), ("2", "3")]
    assert [node.end_node for node in topology.nodes] == [True, True, True, False]
    assert topology.length == 7000


RANDOM = {"workload": {"kind": "random", "load": "20 Hz", "min_fidelity": 0.7}}


def test_random_demands_are_not_drawn_anew_after_a_cut():
    with pytest.raises(pl.InputError, match="drawn anew"):
        pl.study(star(**RANDOM), axes=CUTS)


@pytest.mark.exhaustive
def test_drawn_demands_get_no_note():
    run = pl.study(star(**RANDOM), axes={"topology.communication_qubits": [1, 9]}).run(1)
    assert any(len(set(run.series(name).values)) > 1 for name in run.metrics if "served." in name)
    assert run.answer.item_notes == []


def test_an_axis_keeps_the_name_of_a_list():
    levels = {str(count): {"topology.communication_qubits": count} for count in (3, 5)}
    run = pl.study(star(("only", "x", 0.8)), axes={"served": levels}).run(1)
    assert run.series("served").values == [3, 5]


@pytest.mark.exhaustive
def test_the_example_of_the_fewest_cables(tmp_path):
    # A leaf sends 4 x 8 parts of 5 GB, at 50 GB/s per working cable. A NIC needs 1.1 s.
    run = pl.study(EXAMPLES / "fewest_cables.yaml").run(1, store=tmp_path / "s.db")
    table = run.decision.table()
    assert cells(table, "cables") == ["16", "12", "8", "16", "8"]
    # Where routes gain under 5 %, ECMP is advised, and the time is that under ECMP.
    times = map(float, cells(table, "transfer time of job experts (s)"))
    for time, least in zip(times, [1.1, 1.6, 3.2, 1.6, 1.1], strict=True):
        assert least <= time < 1.05 * least
    assert cells(table, "verdict") == ["meets", "chosen", "misses", "meets", "misses"]
    (panel,) = pictures(run.answer)[0].figure.axes
    labels = {" ".join(text.get_text().split()) for text in panel.texts}
    assert labels == {"four spines", "two spines", "double links", "large leaves"}


@pytest.mark.exhaustive
def test_the_example_of_fibre_cuts(tmp_path):
    sheet = pl.study(EXAMPLES / "fibre_cuts.yaml").run(1, store=tmp_path / "s.db").answer.sheet()
    assert dict(zip(cells(sheet, "cut"), cells(sheet, "rejected"), strict=True)) == {
        "none": "",
        "campus - hospital": "records",
        "campus - observatory": "telescope, timing",
        "harbour - campus or 2 others": "",
    }


def test_a_demand_that_is_never_rejected_while_others_are():
    demands = ("first", "x", 0.8), ("safe", "y", 0.8)
    study = pl.study(star(*demands, links="xyy"), axes=CUTS, show={"value": "served.safe"})
    assert study.results().headline == "The study has not been run."
    assert study.results().conclusion.points == []
    assert study.run(1).headline == "There is no case in which demand `safe` is rejected."


def test_a_job_stands_behind_the_baseline_of_the_figure():
    run = pl.study(fabric(job("near", "50 GB", (8, 9)), FAR), axes={SPINES: [1, 4]}).run(1)
    names = [column.name for column in run.answer.sheet().for_people().columns]
    assert names.index("gain") < names.index("job_times.far")


def test_a_value_without_replanning_is_named_if_it_follows_another():
    instance = fabric(NEAR, FAR, spines=2)
    instance["workload"]["routes"] = "per_target"
    sheet = pl.study(instance, axes=SPINE_FAILURES).run(1).answer.sheet()
    assert cells(sheet, "transfer time of job far without replanning (s)") == ["6", "12"]


def test_a_long_name_stays_inside_the_plot():
    name = "an_unusually_long_job_name.v2.final"
    choose = {"minimise": "cables", "at_most": {f"job_times.{name}": "7 s"}}
    run = pl.study(fabric(FAR | {"name": name}), axes={SPINES: [1, 4]}, choose=choose).run(1)
    figure = pictures(run.answer)[0].figure
    figure.draw_without_rendering()
    title = figure.axes[0].xaxis.label.get_window_extent()
    assert 0 <= title.x0 < title.x1 <= figure.bbox.x1


def test_a_job_keeps_its_time_without_replanning():
    # One flow has a spare spine after any failure, and so runs at the rate of its NIC.
    instance = fabric(NEAR, job("far", "30 GB", (0, 4)), spines=2)
    instance["workload"]["routes"] = "per_target_or_ecmp"
    choose = {"minimise": "cables", "at_most": {"job_times.far": "4 s", "switch_ports": 8}}
    run = pl.study(instance, axes=SPINE_FAILURES, choose=choose).run(1)

    running = run.table.running(run.series("job_times.far"))
    assert running.values == pytest.approx([3, 3, 3])
    assert run.decision.chosen == 0
    assert "replan" not in run.headline


def test_a_demand_that_only_a_cut_admits_gets_no_note():
    # The hub has one qubit, which the faster demand takes while its fibre is intact.
    instance = star(("slow", "x", 0.8), ("fast", "y", 0.8), links="xy")
    instance["topology"]["communication_qubits"] = 1
    instance["workload"]["demands"][1]["rate"] = "2 Hz"
    run = pl.study(instance, axes=CUTS).run(1)

    assert run.series("served.slow").values == [0, 0, 1]
    assert run.answer.item_notes == ["Demand `fast` is rejected with cut = hub - y."]


def test_ecmp_is_chosen_by_the_slowdown_of_its_jobs():
    pair = job("left", "30 GB", (0, 4)), job("right", "30 GB", (1, 5))
    goal = {"minimise": "cables", "at_most": {"job_slowdowns": 1.5}}
    study = pl.study(fabric(*pair), axes={SPINES: [1, 2]}, methods=["ecmp_tuned"], choose=goal)
    run = study.run(1)

    # One spine carries both jobs. Over two, hashing leaves some imbalance.
    one_spine, two_spines = run.series("job_slowdowns").values
    assert one_spine == pytest.approx(2)
    assert 1 < two_spines < 1.5
    assert run.headline.startswith("Use 2 spines")

    # The proof is not about the slowdown that the table shows.
    assert "optimal and verified for the transfer time" in " ".join(str(run).split())
