"""The choice among the cases of a study, and how cases are shown."""

from dataclasses import replace
from pathlib import Path

import pytest
from click.testing import CliRunner
from repeats import ALL, repeated

import planner as pl
from planner.cli.main import main
from planner.studies.definition.labels import axis_titles
from planner.studies.presentation.pictures import pictures
from planner.studies.storage.store import Store

BUYER = Path(__file__).parents[3] / "instances" / "studies" / "cheapest_cluster.yaml"


@pytest.fixture(scope="module")
def buyer(preloaded_workers, tmp_path_factory):
    return pl.study(BUYER).run(1, store=tmp_path_factory.mktemp("buyer") / "s.db")


def by_deadline(buyer, seconds):
    choose = {"minimise": "cost", "at_most": {"duration": f"{seconds:.0f} s"}}
    return pl.study(BUYER, choose=choose).results(buyer.store)


@pytest.mark.exhaustive
def test_the_cheapest_cluster_agrees_with_a_hand_calculation(buyer):
    costs = {}
    for case in buyer:
        gpu, _, nodes, *_ = case.labels.values()
        hours = 2e12 / (512 * 8192) * case.row.objective / 3600
        if 1.45 * hours <= 30 * 24:
            costs[case.number] = hours * 8 * int(nodes) * {"H100": 2.5, "H200": 3.2}[gpu]
    cheapest = min(costs, key=costs.get)
    assert (buyer.decision.chosen, set(buyer.decision.safe)) == (cheapest, set(costs))
    cost = f"{round(costs[cheapest], -3):,.0f}"
    days = costs[cheapest] / (128 * 2.5 * 24)
    answer = f"Use H100, XDR, 16 nodes (about {days:.1f} days, at a cost of {cost}): "
    assert buyer.headline.startswith(answer)
    assert f" days), at a cost of {cost} (likely " in buyer.notes[0]
    assert "is smaller than the expected error" in buyer.notes[1]
    assert [each.name for each in pictures(buyer.answer)] == ["trade-off"]


@pytest.mark.exhaustive
def test_the_caveats_of_the_choice_follow_the_table(preloaded_workers):
    job = {"sequence": 1024, "global_batch": 8, "tokens": "1B"}
    data = {"problem": "heterogeneous_training", "cluster": "A100-80G:1", "model": "gpt2"}
    job["optimizer"] = "muon"
    choose = {"minimise": "gpu_hours", "at_most": {"duration": "1 d"}}
    buyer = pl.study(data | {"job": job}, axes={"job.global_batch": [8, 16]}, choose=choose).run(1)
    (own,) = buyer[buyer.decision.chosen].warnings
    assert buyer.warnings[0].message.endswith(own.message)
    report = pl.report(buyer)
    caveat = report.index("<h2>Caveats")
    assert report.index("</table>") < caveat < report.index("<figure")
    assert "(!)" not in report[:caveat]
    assert own.field not in report + str(buyer)
    assert [each.code for each in buyer.warnings] == [own.code]


def test_a_plan_exceeds_its_memory_in_the_unit_of_the_summary(buyer):
    result = buyer[0].result()
    capacity = buyer.study.instance.clusters[0].gpu.memory
    share = (result.metrics["peak_memory"] - 3 * 2**30) / capacity
    smaller = pl.load(result.instance.data, overrides={"limits.memory_share": share})
    assert "by 3.00 GiB" in pl.evaluate(smaller, result.plan).headline


def test_a_deadline_holds_at_the_slow_end_and_a_cheaper_case_is_named(buyer):
    cheapest = buyer.decision.chosen
    run = by_deadline(buyer, 1.4 * buyer[cheapest].row.metrics["duration"])
    assert run.headline.startswith("Use H100, XDR, 32 nodes")
    assert "If a trial run confirms the prediction, use H100, XDR, 16 nodes" in str(run.notes)


def test_a_safe_choice_is_not_tied_with_a_marginal_one(buyer):
    # Among the smallest clusters, this deadline is safe with H200 and marginal with H100.
    nodes = "cluster.pools[0].nodes"
    smallest = [case for case in buyer if case.labels[nodes] == buyer[0].labels[nodes]]
    seconds = 1.451 * min(case.row.metrics["duration"] for case in smallest)
    choose = {"minimise": nodes, "at_most": {"duration": f"{seconds:.0f} s"}}
    run = pl.study(BUYER, choose=choose).results(buyer.store)

    assert smallest[0].number in set(run.decision.eligible) - set(run.decision.safe)
    _, tie = run.headline.split("it is tied with")
    assert "H200" in tie
    assert "H100" not in tie


def test_without_limits_no_case_is_said_to_meet_them(buyer):
    run = pl.study(BUYER, choose={"minimise": "cost"}).results(buyer.store)
    assert "meets" not in str(run)
    assert "chosen" in str(run)


def test_without_a_safe_case_the_prediction_decides_with_a_warning(buyer):
    run = by_deadline(buyer, 1.4 * min(case.row.metrics["duration"] for case in buyer))
    assert (run.decision.safe, run.headline.count("it may miss a limit")) == ([], 1)
    assert run.headline.startswith("Use H100, XDR, 32 nodes")


@pytest.mark.exhaustive
def test_limits_are_judged_at_the_slow_end_of_the_range(buyer):
    case = buyer.decision.chosen
    metrics = buyer[case].row.metrics
    for slack, is_safe in ((1.44, False), (1.46, True)):
        assert (case in by_deadline(buyer, slack * metrics["duration"]).decision.safe) == is_safe
        least = {"tokens_per_second": metrics["tokens_per_second"] / slack}
        run = pl.study(BUYER, choose={"minimise": "cost", "at_least": least}).results(buyer.store)
        assert (case in run.decision.safe) == is_safe


def test_without_an_eligible_case_the_closest_is_named(buyer):
    run = by_deadline(buyer, 60)
    assert run.decision.chosen is None
    assert "can finish within 60 s; the closest is " in run.headline
    assert run.headline.endswith(" days, with H200, XDR, 32 nodes.")


@pytest.mark.exhaustive
def test_a_study_without_a_choice_keeps_the_error_and_idle_gpus(buyer):
    run = pl.study(BUYER, choose=None).results(buyer.store)
    assert "likely range" in str(run)
    assert str(run.answer.sheet().for_people().text()).count("32 GPUs idle") == 4
    assert "cluster.pools[0].gpu" not in str(run)
    assert "cluster.pools[0].gpu" in run.to_frame()


@repeated(
    ("choose", "code"),
    [
        ({"minimise": "costs"}, "case-unknown"),
        ({"minimise": "cluster.pools[0].gpu"}, "case-unknown"),
        ({"minimise": "cost", "maximise": "mfu"}, "one-of"),
        ({"at_most": {"duration": 30}}, "quantity-unit-missing"),
        ({"at_most": {"duration": "30 GB"}}, "quantity-dimension"),
        ({"at_most": {"cost": "30 d"}}, "quantity-syntax"),
        ({"at_least": {"mfu": None}}, "quantity-syntax"),
    ],
    quick=1,
    in_ci=ALL,
)
def test_an_invalid_choice_is_refused(choose, code):
    with pytest.raises(pl.InputError) as caught:
        pl.study(BUYER, choose=choose)
    assert [each.code for each in caught.value.findings] == [code]


def test_changing_the_selection_criteria_picks_another_case_without_solving_again(write, calls):
    path = write([10, 20, 30])  # The totals are 60, 70 and 80.
    for choose, chosen in [
        ({"maximise": "numbers[0]", "at_most": {"total": 70}}, 1),
        ({"at_least": {"numbers[0]": 25}}, 2),
        ({"maximise": "numbers[0]", "near_best": {"total": "20 %"}}, 1),
    ]:
        assert pl.study(path, choose=choose).run(1).decision.chosen == chosen
    assert calls() == [10, 20, 30]


def test_the_export_ends_with_the_verdict_on_the_choice_of_each_case(write, tmp_path):
    choose = {"at_least": {"total": 20}, "worst_over": "choose"}
    path = write([10, 20, 30], axes={"choose": [1, 2]}, choose=choose)  # 10, 60; 20, 70; 30, 80.
    assert set(pl.study(path).results().to_frame()["status"]) == {"not run"}

    run = pl.study(path).run(1)
    frame = run.to_frame()
    assert list(frame["verdict"]) == ["misses"] * 2 + ["chosen"] * 2 + ["meets"] * 2
    without_choice = pl.study(path, choose=None).results().to_frame()
    assert list(frame) == [*without_choice, "verdict"]

    run.export(file := tmp_path / "cases.csv")
    assert file.read_text().splitlines()[3].endswith(",chosen")


def test_a_choice_among_some_of_the_cases_says_so_first(write):
    run = pl.study(write([10, 20], choose={"at_least": {"total": 70}})).run(1)
    stopped = type(run)(run.study, [run.rows[0], None], Store(None), [None], None)
    assert stopped.headline.startswith("The study is incomplete")


def test_a_choice_takes_the_mean_over_seeds(write):
    run = pl.study(write([10], methods="draw", seeds=3, choose={})).run(1)
    mean = sum(row.objective for row in run.rows) / 3
    assert run.decision.goal.values[run.decision.chosen] == pytest.approx(mean)
    assert "mean over seeds" in str(run)


def test_effects_compare_cases_that_differ_in_one_axis(write):
    path = write([10, 25], axes={"choose": [1, 2]})  # Totals: 10, 60; 25, 75.
    run = pl.study(path).run(1)
    assert run.headline.endswith("10 (choose = 1) to 60 (choose = 2), with numbers[0] = 10.")
    assert run.notes == [
        "Total rises from 10 (numbers[0] = 10) to 25 (numbers[0] = 25), with choose = 1."
    ]
    assert pl.study(path, choose={}).results().notes == []  # They would concern other settings.


def test_axes_with_the_same_title_keep_their_paths():
    paths = ["cluster.pools[*].nics[0].profile", "limits.memory", "job.tokens", "training.tokens"]
    assert list(axis_titles(paths).values()) == ["nics[0].profile", *paths[1:]]


def test_a_wide_pivot_hides_no_value(write):
    path = write(range(20, 45), show={"columns": "numbers[0]"})
    done = CliRunner().invoke(main, ["study", "run", str(path), "-j1"], env={"COLUMNS": "80"})
    assert set(map(str, range(70, 95))) <= set(done.stdout.split())
    assert max(map(len, done.stdout.splitlines())) <= 80


def test_each_objective_has_its_own_plots(write):
    run = pl.study(write([10, 20])).run(1)
    other = replace(run.rows[1], objective_name="other", metrics={"other": 7, "total": 1})
    mixed = type(run)(run.study, [run.rows[0], other], Store(None), [None], None)
    best = {
        each.name: list(each.figure.axes[0].lines[0].get_ydata()) for each in pictures(mixed.answer)
    }
    assert best == {"lines": [60], "lines-2": [7]}


def test_a_design_is_selected_by_its_worst_failure_by_default(preloaded_workers, tmp_path):
    fabric = {"kind": "leaf_spine", "leaves": 2, "spines": 1, "hosts_per_leaf": 4}
    instance = {
        "problem": "flow_splitting",
        "schema_version": 1,
        "name": "all-to-all",
        "topology": fabric | {"nic_rate": "100 GB/s", "link_rate": "1 GB/s"},
        "workload": {
            "collective": {"operation": "all_to_all", "algorithm": "direct", "size": "1 GB"}
        },
    }
    axes = {"topology.spines": [1, 2, 3], "failure": {"scenario": "single_spine_failures"}}
    file = {"study": 1, "instance": instance, "axes": axes}
    # Each leaf sends 4 x 4 x 1/8 GB to the other, which takes 1 s over two spines.
    choose = {"minimise": "topology.spines", "at_most": {"completion_time": "1.1 s"}}
    run = pl.study(file, choose=choose).run(1, store=tmp_path / "s.db")
    assert run.headline.startswith("Use 3 spines: the fewest spines")
    assert "no plan" in str(run)
    optimistic = pl.study(file, choose=choose | {"worst_over": []}).results(run.store)
    assert optimistic.headline.startswith("Use 2 spines, failure = none")
    with pytest.raises(pl.InputError, match="is not an axis"):
        pl.study(file, choose=choose | {"worst_over": "failures"})


def test_the_worst_of_a_maximised_goal_is_its_least(buyer):
    gpu, *others = buyer.study.axes
    choose = {"maximise": "tokens_per_second", "worst_over": others}
    decision = pl.study(BUYER, choose=choose).results(buyer.store).decision
    slowest_step = max(case.row.objective for case in buyer if case.labels[gpu] == "H100")
    assert decision.goal.values[0] == pytest.approx(512 * 8192 / slowest_step)


def test_a_cheaper_case_that_narrowly_misses_is_named(buyer):
    on_h100 = min(x.row.metrics["duration"] for x in buyer if "H100" in x.labels.values())
    run = by_deadline(buyer, 0.99 * on_h100)
    assert run.headline.startswith("Use H200")
    assert "worth measuring is H100" in str(run.notes)
    assert "worth measuring" not in str(buyer.notes)


def test_a_dot_in_the_name_of_a_node_stays_in_the_title_of_its_axis():
    path = "topology.links[1.00,1.10].rate"
    assert axis_titles([path]) == {path: "links[1.00,1.10].rate"}
