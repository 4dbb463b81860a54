"""A study as a table of answers: its conclusion, its columns, and baselines on demand."""

import json
import shlex
from dataclasses import replace
from pathlib import Path

import pytest
from click.testing import CliRunner
from earlier_release import age_rows
from narrow_search import NARROW

import planner as pl
from planner.cli.main import main
from planner.results.shown import measures_of
from planner.studies.definition.labels import axis_titles, readable_label
from planner.studies.presentation import performances
from planner.studies.presentation.answer import Answer
from planner.studies.presentation.headline import headline
from planner.studies.presentation.pictures import pictures
from planner.studies.presentation.series import Series
from planner.studies.presentation.sheet import Column, Sheet
from planner.studies.running.baselines import Comparison
from planner.studies.storage import store

FABRIC = {
    "problem": "flow_splitting",
    "schema_version": 2,
    "topology": {"kind": "leaf_spine", "leaves": 2, "spines": 2, "hosts_per_leaf": 2}
    | {"nic_rate": "100 GB/s", "link_rate": "1 GB/s"},
    "workload": {"routes": "per_target", "collective": {"operation": "all_to_all", "size": "4 GB"}},
}
RING = """problem: flow_splitting
schema_version: 2
cluster:
  pools: [{name: a, nodes: 4, gpu: H100, nics: [{fabric: eth, profile: RoCE-400, count: 8}]}]
  fabrics: {eth: {kind: leaf_spine, leaves: 2, spines: 8, link_rate: 400 Gbit/s}}
workload:
  routes: per_target
  collective: {operation: all_reduce, size: 1 GB}
  startup: {ring_step: 0 s}
"""
SPINES, FAILED = "cluster.fabrics.eth.spines", "cluster.fabrics.eth.failed_links"
DOWN = [[], [["leaf0", "spine0"]]]


@pytest.fixture(scope="module")
def shared(preloaded_workers, tmp_path_factory):
    return tmp_path_factory.mktemp("answers") / "s.db"


@pytest.fixture
def ring(shared):
    """Run a study of eight rings of 45 GB/s, which share ceil(8 / spines) to a link."""

    def run(spines, failed=None, file=shared, **keys):
        axes = {SPINES: spines} | ({FAILED: failed} if failed else {})
        return pl.study(RING, axes=axes, **keys).run(1, store=file)

    return run


@pytest.fixture
def compared(monkeypatch):
    """The replies of the workers that ran baselines."""
    seen = []
    keep = Comparison.keep

    def spy(comparison, reply):
        seen.append(reply)
        keep(comparison, reply)

    monkeypatch.setattr(Comparison, "keep", spy)
    return seen


def totals(write, firsts, **keys):
    """Run a study whose totals are 50 more than the values, up to 110."""
    return pl.study(write(firsts, **keys)).run(1)


def test_an_entry_of_a_list_is_titled_by_its_name():
    path, pools = "cluster.pools[1].speed", [{"name": "ib"}, {"name": "roce"}]
    assert axis_titles([path], {"cluster": {"pools": pools}}) == {path: "roce.speed"}
    first = path.replace("1", "0")
    assert axis_titles([first], {"cluster": {"pools": pools[:1]}}) == {first: "speed"}


def test_an_ignored_axis_is_the_first_note(write):
    run = totals(write, [10], axes={"numbers[0]": [10, 25], "description": ["a", "b"]})
    assert run.notes[0].startswith("The model ignores `description`")
    assert str(run).count("The model ignores") == 1


@pytest.mark.exhaustive
def test_idle_gpus_do_not_make_a_case_the_best_per_gpu(preloaded_workers):
    data = {"problem": "heterogeneous_training", "cluster": "H100:1,A100-80G:1", "model": "gpt2"}
    data |= {"job": {"sequence": 1024, "global_batch": 64}, "search": NARROW}
    run = pl.study(data, axes={"cluster.pools[1].speed": [0.001, 1]}).run(1)
    assert [case.row.metrics["idle_gpus"] for case in run] == [1, 0]
    assert "per GPU" not in run.headline
    assert "0.001: 1 GPU idle) to" in run.headline
    axes = {"cluster.pools[1].speed": [0.001, 1]}
    chosen = pl.study(data, axes=axes, choose={"minimise": "cluster.pools[1].speed"}).run(1)
    assert "leaves 1 GPU idle" in str(chosen.notes)


@pytest.mark.exhaustive
def test_a_study_row_has_the_main_metric_its_baseline_and_the_gain(ring):
    run = ring([4, 8, 16])
    assert run.headline == (
        "Bus bandwidth rises from 180 GB/s (4 spines) to 360 GB/s (8 or 16 spines)."
    )
    frame, own = run.to_frame(), run[1].result().performance
    assert list(frame["figure [B/s]"]) == pytest.approx([180e9, 360e9, 360e9])
    row = frame.iloc[1]
    assert (row["baseline [B/s]"], row["gain"]) == (own.baseline.value, own.gain)
    assert (row["plan"], row["figure_name"]) == ("one path per flow", "bus_bandwidth")
    sheet = run.answer.sheet().for_people()
    assert sheet.text()[0][2:6] == ["bus bandwidth (GB/s)", "change", "tuned ECMP (GB/s)", "gain"]
    assert ("plan", "one path per flow") in sheet.facts
    parts = ["Bus bandwidth rises", "change", "all 3 plans are optimal", "With 8 spines:"]
    assert sorted(parts, key=str(run).index) == parts
    assert str(run).count("all-reduce of 1 GB") == pl.report(run).count("all-reduce of 1 GB") == 1
    (plot,) = pictures(run.answer)
    assert list(plot.figure.axes[0].lines[1].get_ydata()) == list(frame["baseline [B/s]"])


@pytest.mark.exhaustive
def test_the_headline_gives_the_loss_from_a_failure_and_two_axes_form_a_pivot_table(ring):
    one = ring([8], DOWN)
    assert "leaf0 - spine0, takes the bus bandwidth from 360 GB/s to 180 GB/s" in one.headline
    assert one.headline.endswith("loses to tuned ECMP with failed_links = leaf0 - spine0.")
    run = ring([4, 8, 9, 16], DOWN)
    assert "120 GB/s (4 spines) to 360 GB/s (9 or 16 spines)" in run.headline
    (running,) = (note for note in run.notes if note.startswith("Without replanning"))
    assert "360" not in running
    head, lines, _ = run.answer.sheet().for_people().text()
    assert head[:3] == ["spines", "intact", "leaf0 - spine0"]
    assert head[3:] == ["leaf0 - spine0 without replanning"]
    assert [cell.partition(" (")[0] for cell in lines[1][:3]] == ["8", "360", "180"]
    assert len(run.answer.sheet().records()) == 8
    assert run.to_frame()[FAILED][0] == "[]"


def test_only_axes_of_several_fabrics_are_titled_by_their_fabric():
    ib, leaves = "cluster.fabrics.ib.spines", "cluster.fabrics.ib.leaves"
    titles = axis_titles([SPINES, ib, leaves])
    assert list(titles.values()) == ["eth.spines", "ib.spines", "leaves"]


@pytest.mark.exhaustive
def test_the_worst_of_several_failures_is_named(preloaded_workers):
    edges = [{"a": a, "b": b} for a, b in ("ab", "bc", "ca", "cd", "da")]
    gossip = {"problem": "gossip_rates", "topology": {"kind": "graph", "edges": edges}}
    run = pl.study(gossip, axes={"loss": {"scenario": "link_losses"}}).run(1)
    figure = run.series("figure")
    worst = max(figure.sign * value for value in figure.values)
    assert figure.sign * figure.values[run.answer.case] == pytest.approx(worst)
    assert run.headline.startswith("The worst failure, a - b or 3 others, ")


@pytest.mark.exhaustive
def test_the_next_commands_of_a_grid_work(tmp_path, monkeypatch, preloaded_workers):
    monkeypatch.chdir(tmp_path)
    Path("f.json").write_text(json.dumps(FABRIC))
    line = "study run f.json -j1 --vary topology.spines=1,2 --vary topology.leaves=2,4"
    commands = CliRunner().invoke(main, line.split()).stderr.split("next: planner ")[1:]
    assert "--cases" in commands[1]
    for command in commands:
        assert CliRunner().invoke(main, shlex.split(command)).exit_code == 0


def test_a_case_without_a_plan_leads_to_its_explanation(tmp_path, monkeypatch, preloaded_workers):
    monkeypatch.chdir(tmp_path)
    Path("f.json").write_text(json.dumps(FABRIC))
    line = "study run f.json -j1 --set topology.spines=1 --set topology.leaves=2 --vary"
    done = CliRunner().invoke(main, [*line.split(), "failure={scenario: single_link_failures}"])
    commands = done.stderr.split("next: planner ")[1:]
    outputs = [CliRunner().invoke(main, shlex.split(x)).stdout for x in commands[:-1]]
    assert commands[2].startswith("explain")
    assert "Infeasible" in outputs[2]
    assert "leaf1 - spine0" in outputs[3]


@pytest.mark.exhaustive
def test_choose_names_a_cheaper_case_under_current_practice(ring):
    def decide(spines, limit, failed=None):
        choose = {"minimise": SPINES, "at_least": {"figure": limit}}
        return ring(spines, failed, choose=choose | {"worst_over": [FAILED] * bool(failed)})

    # Seven spines carry two pinned rings on one link, while hashing spreads many queue pairs.
    run = decide([4, 7, 8], "200 GB/s")
    assert run.decision.chosen == 2
    assert "meets the limits with less: 7 spines, using tuned ECMP" in str(run.notes)
    assert decide([4, 7], "200 GB/s").headline.startswith("Use 7 spines, using tuned ECMP")
    strict = str(decide([4, 7, 8], "350 GB/s").notes)
    assert "using tuned ECMP" not in strict
    assert "using tuned ECMP" not in str(decide([4, 7, 8], "100 GB/s").notes)
    largest = ring([7, 8], choose={"maximise": SPINES, "at_least": {"figure": "200 GB/s"}})
    assert "using tuned ECMP" not in str(largest.notes)
    intact, down = ring([7], DOWN).series("baseline").values
    between = f"{(intact + down) / 2:.0f} B/s"
    assert "7 spines, using" in str(decide([7, 16], between).notes)
    assert "7 spines, using" not in str(decide([7, 16], between, DOWN).notes)


def test_the_main_metric_can_be_limited_and_shown_by_its_own_name(ring):
    choose = {"minimise": SPINES, "at_least": {"bus_bandwidth": "200 GB/s"}}
    run = ring([4, 8], choose=choose, show={"value": "bus_bandwidth"})
    assert run.decision.chosen == 1
    assert run.series("bus_bandwidth").values == pytest.approx([180e9, 360e9])
    assert pl.study(RING, choose=choose, axes={SPINES: [4]}).results().decision.chosen is None


@pytest.mark.exhaustive
@pytest.mark.parametrize(("least", "is_needed"), [("350 GB/s", True), ("50 GB/s", False)])
def test_a_choice_says_if_it_holds_only_with_replanning(ring, least, is_needed):
    choose = {"minimise": SPINES, "at_least": {"figure": least}, "worst_over": FAILED}
    assert ("if you replan" in ring([9, 16], DOWN, choose=choose).headline) == is_needed


def test_a_study_can_select_a_case_by_its_gain_or_baseline_value(ring):
    run = ring([4, 7, 8], choose={"minimise": SPINES, "at_least": {"baseline": "200 GB/s"}})
    assert run.decision.chosen == 1
    assert ring([4, 7, 8], choose={"maximise": "gain"}).decision.chosen == 2
    assert list(run.best(value="min:gain")["case"]) == [1]
    with pytest.raises(pl.InputError, match=r"choose\.at_least\.figure"):
        ring([4], choose={"at_least": {"figure": "3 ms"}}).headline  # noqa: B018


@pytest.mark.exhaustive
def test_baselines_run_for_the_rows_shown_and_only_once(ring, compared, tmp_path, monkeypatch):
    file = tmp_path / "s.db"
    run = ring([4, 7, 8], file=file)
    assert compared == []
    with monkeypatch.context() as patch:
        patch.setattr(performances, "ROWS", 2)
        assert run.headline
        assert len(compared) == 1
    first = str(run.study.results(file))
    assert len(compared) == 3
    assert str(run.study.results(file)) == first
    choose = {"minimise": SPINES, "at_most": {"completion_time": "6 ms"}}
    assert pl.report(ring([4, 7, 8], file=file, choose=choose))
    assert len(compared) == 3


def test_a_stopped_run_is_shown_without_solving_baselines(ring, compared, tmp_path):
    run = ring([4, 8], file=tmp_path / "s.db")
    run.tally.stopped_by = "interrupt"
    assert "no baselines, because the run was stopped" in str(run)
    assert compared == []


def test_only_a_column_that_is_constant_in_every_row_becomes_a_line():
    columns = [Column("a", [1, 1, 1]), Column("b", [2, 2, 3]), Column("c", [4, 4, 4])]
    folded = Sheet("cases", columns, range(3)).with_constants_as_facts(["a"], range(3))
    assert (folded.facts, folded.text(2)[0]) == ([("c", "4")], ["a", "b"])


def test_an_old_store_that_is_read_only_still_shows(ring, tmp_path, monkeypatch):
    run = ring([4, 8], file=tmp_path / "s.db")
    kept = store.Store(run.store)
    with kept.writing("test"):
        for row in run.rows:
            kept.put(replace(kept.row(row.id, with_document=True), performance=None))
    age_rows(run.store)

    def read_only(path, parameters, connect=store.connect):
        return connect(path, "mode=ro" if parameters == "mode=rw" else parameters)

    with monkeypatch.context() as patch:
        patch.setattr(store, "connect", read_only)
        text = str(run.study.results(run.store))
    with kept.reading():
        assert kept.row(run.rows[0].id).performance is None
    assert text == str(run)


def test_an_earlier_baseline_is_named_until_a_run_replaces_it(ring, tmp_path):
    run = ring([4, 8], file=tmp_path / "s.db")
    gains = run.series("gain").values
    age_rows(run.store)

    old = run.study.results(run.store)
    assert old.series("gain").values == gains
    assert old.notes[-1].startswith("An earlier release recorded the baselines of 2 cases.")
    assert run.study.run(1, store=run.store).notes == run.notes


def test_a_comparison_is_not_added_to_a_case_that_was_solved_again(ring, tmp_path):
    stale = ring([4], file=tmp_path / "s.db")
    stale.study.run(1, store=stale.store, fresh=True)
    assert stale.series("gain").values[0] > 1
    assert stale.study.results(stale.store).rows[0].performance.baseline is None


def test_a_study_without_plans_says_why_it_has_no_baselines(ring):
    run = ring([4, 8], file=None, keep="figures", limits={"gap": 1e-5}, methods="routing")
    assert run.series("figure").values == pytest.approx([180e9, 360e9])
    assert "the plans are not stored" in str(run)


@pytest.mark.exhaustive
def test_the_name_of_an_axis_does_not_decide_the_ranking(preloaded_workers, tmp_path):
    job = {"problem": "hierarchical_sharding", "cluster": "frontier:1", "model": "gpt2"}
    job["job"] = {"sequence": 1024, "global_batch": 8}
    sizes = {f"{x} nodes": {"cluster.nodes": x, "job.global_batch": 64 * x} for x in (2, 4)}
    runs = [pl.study(job, axes={x: sizes}).run(1, store=tmp_path / "s.db") for x in ("size", "n")]
    assert runs[0].series("tokens_per_second").values == runs[0].series("figure").values
    assert runs[0].headline == runs[1].headline
    assert runs[0].answer.case == runs[0].best()["case"][0] == 1
    assert runs[0].rows[0].objective < runs[0].rows[1].objective

    def chosen(**goal):
        return pl.study(job, axes={"size": sizes}, choose=goal).results(tmp_path / "s.db")

    assert "add `maximise: tokens_per_second`" in chosen().notes[0]
    assert (chosen().decision.chosen, chosen(maximise="tokens_per_second").decision.chosen) == (
        0,
        1,
    )


@pytest.mark.exhaustive
def test_a_decode_study_prefers_no_spare_slots_and_does_not_rank_gpu_counts(preloaded_workers):
    model = {"experts": 32, "experts_per_token": 4, "hidden": 7168, "intermediate": 2048}
    experts = {
        "problem": "expert_placement",
        "model": model | {"layers": 1},
        "cluster": {"base": "dgx_h100", "nodes": 1},
        "workload": {"tokens_per_pass": 512, "synthetic": {"skew": 0.3, "drift": 0.2}},
    }
    slots = pl.study(experts, axes={"limits.extra_slots": [0, 1]}, methods="eplb").run(1)
    assert slots.answer.case == 0
    assert slots.rows[1].objective < slots.rows[0].objective
    width = pl.study(experts, axes={"cluster.nodes": [1, 2]}, methods="eplb").run(1)
    assert width.answer.case is None
    assert "time of attention" in width.notes[0]


def test_a_column_has_one_unit():
    series = Series("time", "time", "s", "min", [222.0, 108.0, 1800.0])
    assert [series.number(value) for value in series.values] == ["3.7", "1.8", "30"]
    assert series.column().heading == "time (min)"
    series = replace(series, values=[0.004, 2.5])
    assert [series.number(value) for value in series.values] == ["4", "2,500"]


@pytest.mark.parametrize(
    ("label", "text"),
    [("[]", "none"), ("[[a, b], [c, d]]", "a - b, c - d"), ("[1, 2]", "[1, 2]"), ("x", "x")],
)
def test_lists_have_readable_labels(label, text):
    assert readable_label(label, is_failure=False) == text


EXPERTS = {
    "problem": "expert_placement",
    "cluster": "H100:4",
    "model": {"base": "mixtral-8x7b", "layers": 1},
    "workload": {"synthetic": {"drift": 0.2, "skew": 1}, "tokens_per_pass": 512},
    "limits": {"extra_slots": 1},
}


@pytest.mark.exhaustive
def test_gpu_failures_are_compared_with_the_intact_case_despite_fewer_gpus(preloaded_workers):
    lost = pl.study(EXPERTS, axes={"failure": {"scenario": "gpu_losses"}}).run(1)
    assert "Each failure takes " in lost.headline
    assert "not comparable" not in str(lost)


@pytest.mark.exhaustive
def test_a_limit_applies_to_the_figure_on_held_out_steps(preloaded_workers):
    axis, choose = "workload.tokens_per_pass", {"at_most": {"layer_time": "1 s"}}
    run = pl.study(EXPERTS, axes={axis: [256, 512]}, choose=choose | {"maximise": axis}).run(1)
    shown = [case.result().performance.figure.value for case in run]
    assert shown != [case.row.metrics["layer_time"] for case in run]
    assert list(run.decision.limits[0].series.values) == shown
    assert "less work" not in str(run.notes)


@pytest.mark.exhaustive
def test_the_headline_compares_along_the_axis_whose_cases_are_comparable(preloaded_workers):
    axes = {"workload.tokens_per_pass": [256, 512, 1024, 2048], "limits.extra_slots": [0, 1]}
    text = pl.study(EXPERTS, axes=axes).run(1).headline
    assert ", with tokens_per_pass = " in text
    assert "(limits.extra_slots = 0)" in text


@pytest.mark.parametrize(
    ("name", "objective", "metrics", "is_stated"),
    [
        ("hierarchical_sharding", "step_time", {"compute_time": 6, "step_time": 10}, True),
        ("hierarchical_sharding", "step_time", {"compute_time": 9, "step_time": 10}, False),
        ("hierarchical_sharding", "communication_time", {"communication_time": 1}, False),
    ],
)
def test_a_search_limitation_is_stated_only_if_it_may_matter(name, objective, metrics, is_stated):
    (problem,) = (each for each in pl.problems() if each.name == name)
    assert bool(problem.model.limitation(objective, metrics)) == is_stated


@pytest.mark.exhaustive
def test_an_infeasible_case_is_named_and_close_options_are_called_so(preloaded_workers):
    job = {"problem": "hierarchical_sharding", "cluster": "H100:8", "model": "llama-3-8b"}
    job |= {"job": {"sequence": 4096, "global_batch": 8}}
    memory = {"limits.memory": ["1 GB", "70 GiB"]}
    frameworks = {"policy.frameworks": [["fsdp2"], ["deepspeed"], ["megatron_fsdp"]]}
    run = pl.study(job, axes=memory).run(1)
    assert "no plan is feasible with limits.memory = 1 GB." in run.headline
    assert "Tensor or pipeline parallelism" in str(run.notes)
    assert "are uncertain" in str(pl.study(job, axes=frameworks).run(1).notes)


def test_a_time_without_start_up_is_never_shown_beside_the_bus_bandwidth(ring):
    run = ring([4, 8])
    asked = Answer(run.table, "completion_time")
    for answer, expected in ((run.answer, "bus bandwidth"), (asked, "transfer time")):
        assert headline(answer).lower().startswith(expected)
        for sheet in (answer.sheet(), answer.against(0), answer.pivot(SPINES, None)):
            titles = {column.title for column in sheet.for_people().columns}
            assert titles & {"bus bandwidth", "transfer time"} == {expected}
            assert "completion_time [s]" in sheet.names()


@pytest.mark.exhaustive
def test_plain_ecmp_names_the_method_that_uses_more_queue_pairs(preloaded_workers):
    for routes in ("per_flow", "per_target_or_ecmp"):
        axes = {"workload.routes": [routes], "limits.parts_per_flow": [1, 4]}
        run = pl.study(RING, axes=axes, methods=["ecmp", "ecmp_tuned"]).run(1)
        warned = [x.labels for x in run if any("ecmp_tuned" in y.message for y in x.warnings)]
        assert [(x["method"], x["limits.parts_per_flow"]) for x in warned] == [("ecmp", "4")]


@pytest.mark.exhaustive
def test_models_of_different_depth_are_not_ranked_by_one_layer(preloaded_workers):
    run = pl.study(EXPERTS, axes={"model.layers": [1, 2], "limits.extra_slots": [0]}).run(1)
    assert "number of MoE layers" in run.notes[0]
    assert run.answer.case is None


@pytest.mark.parametrize(("second", "is_ignored"), [({"latency": "2 ms"}, True), ({}, False)])
def test_a_default_that_every_edge_overrides_is_ignored(second, is_ignored):
    edges = [{"a": "a", "b": "b", "latency": "1 ms"}, {"a": "b", "b": "c", **second}]
    gossip = {"problem": "gossip_rates", "message_size": "1 MB", "budget": {"node": 1}}
    gossip["algorithm"] = "dadao"
    gossip["topology"] = {"kind": "graph", "bandwidth": "1 Gbit/s", "edges": edges}
    run = pl.study(gossip, axes={"topology.latency": ["1 ms", "9 ms"]}).results()
    assert ("topology.latency" in run.ignored) == is_ignored


def test_rejected_demands_are_a_caveat():
    caveat = measures_of("entanglement_scheduling")["offered"].caveat
    assert caveat({"offered": 7, "admitted": 4}) == "3 of 7 demands rejected"
    assert caveat({"offered": 7, "admitted": 7}) == ""
