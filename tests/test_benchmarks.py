"""Benchmark tables call equal values ties, show losses and keep baselines apart from tools."""

import re
from collections import Counter
from types import SimpleNamespace

import numpy as np
import pytest

import planner as pl
from benchmarks.__main__ import QUOTED, main
from benchmarks.subjects.fabrics.packet_simulation import Outcome, Times, findings
from benchmarks.subjects.general import anytime, carried_out, compare_and_export, real_size
from benchmarks.subjects.general.anytime import Measured, summary
from benchmarks.subjects.general.external_tools import tabulate
from benchmarks.subjects.inference import expert_replay
from benchmarks.subjects.sharding import frontier
from benchmarks.subjects.training import mixed_clusters, training_accuracy
from benchmarks.support import pages, release_examples, same_answers
from benchmarks.support.balancers import Layout
from benchmarks.support.command import Finished, Line
from benchmarks.support.comparisons import Comparison, Pair
from benchmarks.support.driver import ROOT, compare, report, tally
from benchmarks.support.formatting import number, percent
from benchmarks.support.pages import record, recorded
from benchmarks.support.replay_cases import Replay
from benchmarks.support.timing import Case, Figure, Timing
from tests.peers.ns3_replay import BusiestLink

NUMBER = re.compile(r"\d+(?:[.,]\d+)*")


def rows_of(text):
    lines = [line for line in text.splitlines() if line.startswith("|")]
    return [[cell.strip() for cell in line[1:-1].split("|")] for line in lines[2:]]


@pytest.mark.parametrize(
    ("ours", "theirs", "expected"),
    [
        (Figure(9), Figure(10, 9), "better"),
        (Figure(9, sense="max"), Figure(10), "worse"),
        (Figure(10), Figure(9, sense="max"), "better"),
        (Figure(9, 9), Figure(9), "tie"),
        (Figure(9, 8), Figure(9, word=9), "tie"),
        (Figure(0.77910175), Figure(0.77910263), "tie"),
        (Figure(1.001e-9), Figure(1e-9), "worse"),
        (Figure(0), Figure(0), "tie"),
        (Figure(None), Figure(10), ""),
    ],
)
def test_only_values_are_compared(ours, theirs, expected):
    assert compare(ours, theirs) == expected


@pytest.mark.parametrize(
    ("value", "text"),
    [
        (0.1118767, "0.112"),
        (2.0, "2.00"),
        (99.97, "100"),
        (1576.857, "1,577"),
        (4.22784e6, "4,230,000"),
        (34816, "34,816"),
        (-7.283688e-5, "-7.28e-05"),
        (0.0, "0"),
    ],
)
def test_measurements_have_three_digits_and_counts_are_exact(value, text):
    assert number(value) == text


def test_a_percentage_has_no_negative_zero_and_no_decimal_from_100():
    shares = -1e-6, -0.0804, 2.264
    assert [percent(x, signed=True) for x in shares] == ["+0.0 %", "-8.0 %", "+226 %"]


def test_a_tally_counts_cases_without_a_value_separately():
    assert tally(["worse", "", "worse"]).startswith("0 wins, 0 ties and 2 losses (1 not compared")


def test_a_report_keeps_baselines_apart_and_names_absent_tools():
    contenders = {
        "topoplan": lambda: Figure(10, 5, word=8),
        "FIFO": lambda: Figure(11),
        "PyJobShop, 8 workers": lambda: Figure(9),
        "plain CP-SAT": lambda: Figure(10),
        "NetGraph": lambda: __import__("no_such_peer"),
    }
    text = report([Case("ring", "4 nodes", contenders)], 0)
    tools, baselines = text.split("### Baselines")
    findings, _ = tools.split("### External tools")
    assert re.findall("Against (.*), we have (.*) in the objective. We take", findings) == [
        ("FIFO", "1 win, 0 ties and 0 losses"),
        ("PyJobShop, 8 workers", "0 wins, 0 ties and 1 loss"),
        ("plain CP-SAT", "0 wins, 1 tie and 0 losses"),
    ]
    assert [row[1:5] for row in rows_of(tools)] == [
        ["topoplan", "10", "", "solver-reported: gap 25.0 %; verified: gap 100 %"],
        ["PyJobShop, 8 workers", "9", "10.0 % better", "none"],
    ]
    assert [row[1:4] for row in rows_of(baselines)] == [
        ["topoplan", "10", ""],
        ["FIFO", "11", "10.0 % worse"],
        ["plain CP-SAT", "10", "tie"],
    ]
    assert text.endswith("NetGraph was not installed.")


def test_an_external_tool_is_compared_by_the_median_value_and_time(monkeypatch):
    def runs(values, seconds):
        timings = (Timing(Figure(v), (s,), s) for v, s in zip(values, seconds, strict=True))
        return lambda: next(timings)

    monkeypatch.setattr(
        "benchmarks.subjects.general.external_tools.measure", lambda run, repeats: run()
    )
    small = Pair("small", runs([1, 1, 1], [1, 1, 1]), runs([2, 2, 2], [4, 4, 4]))
    large = Pair("large", runs([12, None, 8], [9, 1, 4]), runs([10, 10, 10], [7, 2, 2]))
    finding, details = tabulate(Comparison("Tool", "makespan", "Settings.", [small, large]))
    assert "1 win, 0 ties and 1 loss in the makespan. We take 0.250 to 2.00 times" in finding
    assert rows_of(details)[2:] == [
        ["large", "topoplan", "12", "none", "4", "4", ""],
        ["", "Tool", "10", "none", "2", "2", "16.7 % better"],
    ]


def test_a_replay_scores_unseen_steps_and_carries_the_placement_forward():
    seen = [np.array([[[1, 2, 3]]]), np.array([[[4, 5, 6]]])]
    scored = [np.array([[[60, 30, 10]], [[20, 0, 80]]]), np.array([[[60, 30, 10]]])]
    placements = iter([[[0, 1, 0, 2]], [[2, 2, 1, 0]]])
    calls = []

    def policy(loads, current, layout):
        calls.append((loads[:, 0].tolist(), current.tolist()))
        return np.array(next(placements))

    case = Replay("by hand", Layout(gpus=2), seen, scored, np.array([[1, 0, 2, 0]]), settled=[1])
    score = expert_replay.replay(case, expert_replay.with_history(policy))
    assert calls == [([[1, 2, 3]], [[1, 0, 2, 0]]), ([[1, 2, 3], [4, 5, 6]], [[0, 1, 0, 2]])]
    # The busiest GPU takes 30 + 30, 10 + 80 and 30 + 60 tokens; the mean is always 50.
    assert score.balance == 240 / 150
    # The first round only reorders slots. In the second, each GPU receives one expert.
    assert (score.moves, score.calls, score.settled_peaks) == (2, 2, [90])
    assert score.peak_moves == 1


def test_a_replay_stops_at_an_invalid_placement_and_at_an_error_of_the_plug_in():
    windows = [np.array([[[1, 2, 3, 4]]])]
    case = Replay("lost", Layout(gpus=2), windows, windows, np.array([[0, 1, 2, 2]]))
    with pytest.raises(ValueError, match="expert 3 has no replica"):
        expert_replay.replay(case, lambda loads, current, layout: current)
    grouped = Replay("spread", Layout(gpus=2, nodes=2, groups=2), windows, windows)
    assert expert_replay.replay(grouped, lambda loads, current, layout: current).balance == 7 / 5
    with pytest.raises(ValueError, match="several nodes"):
        expert_replay.replay(grouped, lambda loads, current, layout: np.array([[0, 1, 2, 2, 3, 3]]))
    with pytest.raises(ValueError, match="current"):
        expert_replay.plug_in(None)(windows[0], case.start, case.layout)


def test_the_replay_gives_ratios_to_each_peer_with_losses():
    def score(peak, moves, seconds, *settled):
        return expert_replay.Score(peak, 100, moves, min(moves, 400), seconds, 2, list(settled))

    peers = {
        "vLLM's EPLB": score(150, 2000, 1, 50, 100),
        "SGLang's EPLB": score(100, 1000, 0.5, 60, 40),
    }
    scores = {
        "shifting": {"topoplan": score(150, 100, 4, 50, 40), **peers},
        "steady": {"topoplan": score(120, 500, 2, 60, 60), **peers},
    }
    finding, details = expert_replay.traffic_part(scores)
    assert rows_of(details)[3:] == [
        ["steady", "topoplan", "1.20", "250", "200", "1,000", "", "", "", ""],
        ["", "vLLM's EPLB", "1.50", "1,000", "200", "500", "-20.0 %", "0.250", "1.00", "2.00"],
        ["", "SGLang's EPLB", "1.00", "500", "200", "250", "+20.0 %", "0.500", "1.00", "4.00"],
    ]
    assert "by -20.0 % to +0.0 %, with 0.0500 to 0.250 times the moves." in finding
    assert finding.endswith("receivers have 0.250 to 1.00 times as many.")
    # In the second settled window, our peak of 60 stands against SGLang's 40.
    assert details.endswith("by +50.0 %.")
    times = "3.00 times the CPU time of vLLM's EPLB, and 6.00 times that of SGLang's"
    assert times in expert_replay.size_part(scores).finding
    assert "4.00 to 8.00 times the CPU time" in expert_replay.window_part(scores).finding


def test_repeated_replays_keep_the_fastest_run(monkeypatch):
    seconds = iter([3, 1, 2])
    monkeypatch.setattr(expert_replay, "_policies", lambda case: [("topoplan", None)])
    monkeypatch.setattr(expert_replay, "replay", lambda *_: SimpleNamespace(seconds=next(seconds)))
    scores = expert_replay.compare([SimpleNamespace(name="deep")], runs=3)
    assert scores["deep"]["topoplan"].seconds == 1


@pytest.fixture
def results(tmp_path, monkeypatch):
    """An empty folder that takes the place of the recorded pages."""
    monkeypatch.setattr(pages, "RESULTS", tmp_path)
    return tmp_path


def test_recording_writes_one_page_and_the_index(results, monkeypatch):
    record("rcpsp", "kept")
    monkeypatch.setattr(anytime, "report", lambda quick, repeats: "### part\n\n| new   |")
    monkeypatch.setattr("sys.argv", ["benchmarks", "anytime", "--record"])
    main()
    method, setup = pages.describe("anytime")
    assert setup.startswith("## Running it\n\nEach case")
    assert recorded("anytime").startswith(
        f"# {pages.title('anytime')}\n\n## part\n\n| new |\n\n{method}\n\n{setup}\n\nRun as `"
    )
    assert recorded("anytime").endswith(f", with topoplan {pl.__version__}.\n")
    assert re.fullmatch("# Project scheduling: .* limits\n\nkept\n", recorded("rcpsp"))
    index = (results / "README.md").read_text("utf-8")
    assert re.findall(r"\| \[(\w+)\]", index) == ["anytime", "rcpsp"]


def test_every_subject_has_a_page_that_says_how_to_run_it():
    assert len(list(ROOT.glob("benchmarks/subjects/*/[!_]*.py"))) == len(pages.SUBJECTS)
    names = {page.stem for page in pages.RESULTS.glob("*.md")}
    assert names == {*pages.SUBJECTS, "model_checks", "README"}
    assert recorded("README") == pages.index()
    for name in pages.SUBJECTS:
        setup = re.sub(" +", " ", pages.describe(name)[1])
        assert f"{setup}\n\nRun as `" in recorded(name), name
        assert re.search(r"\nRun as .*, with topoplan \d+\.\d+\.\d+\.", recorded(name)), name


@pytest.mark.parametrize("subject", [*QUOTED, "entanglement_scheduling"])
def test_a_linked_page_has_a_title_then_a_finding_and_one_rounded_number_per_cell(subject):
    page = recorded(subject)
    title, finding, *_ = page.split("\n\n")
    assert title == f"# {pages.title(subject)}"
    assert NUMBER.search(finding)
    assert not finding.startswith(("#", "|"))
    assert re.sub(" +", " ", pages.describe(subject)[0]) in page

    for row in rows_of(page):
        for cell in row[1:]:
            assert not re.match(r"[\d.]+(, |; | / | \()\d|[-+\d]+\.0*[1-9]\d{3}", cell), cell


@pytest.mark.parametrize("subject", QUOTED)
def test_a_quick_run_cannot_be_recorded_in_the_readme(subject, monkeypatch, capsys):
    monkeypatch.setattr("sys.argv", ["benchmarks", subject, "--quick", "--record"])
    with pytest.raises(SystemExit):
        main()
    assert "without --quick" in capsys.readouterr().err


def test_problems_of_the_anytime_benchmark_are_recorded_one_at_a_time(results):
    hit, miss = Measured("a", 0.1, 0.0, 1.0, []), Measured("b", 0.1, 0.02, 1.0, ["- rcpsp, x: 2 %"])
    for measured in ({"rcpsp": [hit, miss]}, {"wan_training": [hit, hit]}, {"wan_training": [hit]}):
        record("anytime", summary(measured, 10, recorded("anytime")))
    text = recorded("anytime")
    assert [row[:4] for row in rows_of(text)] == [
        ["rcpsp", "10", "2", "1"],
        ["wan_training", "10", "1", "1"],
    ]
    assert "in 2 of 3 cases" in text
    assert "- rcpsp, x: 2 %" in text


def test_the_readme_quotes_recorded_figures():
    evidence = (ROOT / "README.md").read_text("utf-8").split("## Evidence")[1].split("\n## ")[0]
    assert len(rows_of(evidence)) == 6
    # Only the summary of the benchmarks quotes the external tools.
    assert {*re.findall(r"results/(\w+)\.md", evidence), "external_tools"} == set(QUOTED)
    for line in evidence.splitlines():
        linked = " ".join(map(recorded, re.findall(r"results/(\w+)\.md", line)))
        assert set(NUMBER.findall(line)) <= set(NUMBER.findall(linked)), line


def section_at(subject, anchor):
    """Return the section of a page that a link opens; without an anchor, it is the first one."""
    first, *others = recorded(subject).split("\n## ")
    titles = (re.sub(r"[^\w -]", "", text.partition("\n")[0]) for text in others)
    anchors = (title.lower().replace(" ", "-") for title in titles)
    return dict(zip(anchors, others, strict=True))[anchor] if anchor else first


def test_each_comparison_of_the_summary_is_one_recorded_case():
    """A case is a line of the linked section, with the rows below it whose first cell is empty."""
    summary = (ROOT / "benchmarks/README.md").read_text("utf-8")
    _, *problems, _running = summary.split("\n## ")
    assert len(problems) == 6
    for problem in problems:
        assert rows_of(problem)
        for link, text, _outcome in rows_of(problem):
            subject, anchor = re.search(r"\(results/(\w+)\.md#?(.*)\)", link).groups()
            assert subject in QUOTED
            cases = re.split(r"\n(?!\| \|)", section_at(subject, anchor))
            quoted = Counter(NUMBER.findall(text))
            assert any(quoted <= Counter(NUMBER.findall(case)) for case in cases), text
        prose = re.sub(r"(?m)^\|.*", "", problem)
        assert not NUMBER.search(prose), "a figure outside the table would not be checked"


def test_carried_out_counts_model_types_without_variants_and_shows_the_worst_logits():
    differences = [("llama", 2e-6), ("llama-3.1", 7e-5), ("qwen3", 1e-6)]
    figures = [{"model_type": x, "difference": y} for x, y in differences]
    assert carried_out.worst_logits(figures) == [{"types": 2, "difference": 7e-5}]


def test_carried_out_runs_one_problem_and_keeps_the_recorded_others(monkeypatch):
    run = {"workload": "ring", "subflows": 16, "on_plan": 15, "predicted": 2.0, "measured": 2.5}
    ecmp = {"ecmp": 5.0, "tuned_queue_pairs": 8, "tuned_ecmp": 3.0}
    monkeypatch.setattr(carried_out, "measure", {"frr": [run | ecmp], "source_ports": [run]}.get)
    monkeypatch.setenv("PROBLEMS", "flow_splitting")
    findings, flows, *others = carried_out.report(quick=False, repeats=0).split("\n\n### ")

    finding, kept_findings = findings.split("\n", 1)
    assert "took 2.50 s at best (predicted: 2.00 s), against a mean of 3.00 s" in finding
    assert [row[1:] for row in rows_of(flows) if row[0] == "ring"] == [
        ["16", "15", "2.00", "2.50", "5.00", "3.00", "8"],
        ["16", "15", "2.00", "2.50"],
    ]
    assert f"{kept_findings}\n\n## Flows" in recorded("carried_out")
    assert "\n\n## ".join([*others, "Method"]) in recorded("carried_out")
    assert len(others) == 5


def test_carried_out_reads_saved_figures(monkeypatch, tmp_path):
    (tmp_path / "frr.json").write_text('[{"measured": 2.5}]')
    monkeypatch.setenv("FIGURES", str(tmp_path))
    assert carried_out.measure("frr") == [{"measured": 2.5}]
    with pytest.raises(FileNotFoundError, match="source_ports"):
        carried_out.measure("source_ports")


def test_carried_out_sets_the_exact_bytes_of_hsdp_beside_plain_fsdp(monkeypatch):
    figures = [
        {"plan": plan, "priced_node_bytes": 2001.0 * size, "issued_node_bytes": 3001.0 * size}
        for plan, size in {"HSDP": 10, "hpZ": 20, "ZeRO-3": 30}.items()
    ]
    monkeypatch.setattr(carried_out, "measure", lambda suite: figures)
    finding, tables = carried_out.measured_part(carried_out.PROBLEMS["hierarchical_sharding"])
    assert "30,010 bytes between nodes (predicted: 20,010), against 90,030 with plain" in finding
    assert "FSDP2 of PyTorch 2.16.0" in tables


def test_carried_out_sets_the_plug_in_beside_the_engines_eplb(monkeypatch):
    run = {"predicted": 1.1, "measured": 1.2, "eplb": 1.3, "moves": 1000.4, "eplb_moves": 7000}
    monkeypatch.setattr(carried_out, "measure", lambda suite: [run | {"groups": 1}])
    finding, tables = carried_out.measured_part(carried_out.PROBLEMS["expert_placement"])
    assert "1.20 times the mean load (predicted: 1.10), against 1.30" in finding
    assert rows_of(tables)[0] == ["1", "1.10", "1.20", "1.30", "1,000", "7,000"]


def test_the_finding_on_training_quotes_the_held_out_errors():
    fitted = {"dense": np.array([0.01, 0.01, 0.01]), "moe": np.array([0.02])}
    held_out = {"dense": np.array([0.1, 0.1, 0.4]), "moe": np.array([0.3])}
    columns = {training_accuracy.SHIPPED: fitted, training_accuracy.HELD_OUT: held_out}
    finding, _ = training_accuracy._errors(columns, training_accuracy.HELD_OUT)
    assert "20.0 % on 3 runs of dense models, and 30.0 % on 1 of MoE" in finding


def test_each_speed_up_on_frontier_divides_the_times_that_it_names(monkeypatch):
    seconds = {"zero3": 6, "hpz": 3, "frontier_3level": 1}
    monkeypatch.setattr(frontier, "_step_time", lambda method, *_: seconds[method])
    finding, tables = frontier._speed_ups()
    assert finding.endswith("we predict 6.00.")
    assert [row[2] for row in rows_of(tables)] == ["3.00", "6.00", "2.00", "1.00"]


def test_packets_deny_a_gain_if_less_than_half_of_it_remains_in_the_mean():
    predicted = Times(plan=10, ecmp=14)
    outcomes = {
        "ring": Outcome(predicted, [Times(11, 13), Times(11, 14)]),
        "all-to-all": Outcome(predicted, [Times(12, 15), Times(13, 14)]),
    }
    total, denied = findings(outcomes, "FIFO").splitlines()
    assert "in 1 of the first 2 questions" in total
    assert "Plans take 1.10 to 1.25 times" in total
    assert denied.endswith("all-to-all is 16.0 % instead of 40.0 %.")


def test_the_prediction_for_drawn_paths_loads_each_direction_by_itself():
    rates = {("a", "b"): 2, ("c", "b"): 1}
    connections = [(3, "abc"), (5, "ab"), (2, "cba")]
    assert BusiestLink().end_times(rates, connections) == [4, 4, 2]


def test_a_tools_regret_is_the_measured_time_of_its_choice_over_the_fastest():
    accuracy = mixed_clusters.Accuracy.of(np.array([1.0, 3, 4]), np.array([4.0, 2, 8]))
    # The ratios are 0.25, 1.5 and 0.5, and two of three ranks are swapped.
    assert accuracy == pytest.approx((1.75 / 3, 0.5, 0.5, 1))


@pytest.mark.exhaustive
@pytest.mark.parametrize(("method", "published"), [("auto", 6.05), ("uniform", 10.45)])
def test_best_plans_on_h800_with_h20_are_within_5_percent_of_hetus_runs(method, published):
    """Li et al., arXiv 2504.20490; `benchmarks/data_sets.md` says where each time was read."""
    result = pl.solve(mixed_clusters.hetu_instance(nic_count=8), method)
    assert result.value == pytest.approx(published, rel=0.05)


@pytest.mark.parametrize(
    ("changes", "cpu_seconds", "expected"),
    [
        ({"value": 11, "bound": 11}, 1.9, []),
        ({"bound": 10.2}, 1, ["wider gap"]),
        ({}, 2, ["doubled time"]),
        ({"value": 9, "bound": 9}, 1, ["value 10.0 % worse"]),
        ({"status": "feasible"}, 1, ["lost proof"]),
        ({"bound_verified": False}, 1, ["lost proof"]),
        ({"violations": ["memory"]}, 1, ["lost plan"]),
    ],
)
@pytest.mark.parametrize("status", ["optimal", "infeasible"])
def test_a_release_check_finds_each_kind_of_regression(status, changes, cpu_seconds, expected):
    fields = {"status": status, "objective": SimpleNamespace(sense="max"), "violations": []}
    fields |= {"value": 10, "bound": 10, "bound_verified": True}
    fields |= {"solver_bound": None, "checked_bound": None}
    old = SimpleNamespace(result=SimpleNamespace(**fields), cpu_seconds=1)
    new = SimpleNamespace(result=SimpleNamespace(**fields | changes), cpu_seconds=cpu_seconds)
    found = release_examples.regressions(old, new)
    assert [text.partition(" (")[0] for text in found] == expected


def test_a_release_check_fails_without_a_checkout_or_an_example(tmp_path):
    with pytest.raises(SystemExit, match="no checkout"):
        release_examples.main(str(tmp_path), "no such example")
    with pytest.raises(SystemExit, match="no example"):
        release_examples.main(str(ROOT), "no such example")


@pytest.mark.exhaustive
def test_a_release_check_solves_the_chosen_example_in_both_checkouts(capsys):
    release_examples.main(str(ROOT), "two_flows_three_spines$")
    line, total = capsys.readouterr().out.splitlines()
    assert re.match(r"flow_splitting/two_flows_three_spines: [\d.]+ to [\d.]+ CPU s", line)
    assert "of 1 examples" in total


def test_the_record_of_an_answer_holds_its_export_and_is_repeatable():
    file = ROOT / "instances/gossip_rates/abilene.yaml"
    first, second = same_answers.answer(file), same_answers.answer(file)
    assert first["export"]
    assert not list(same_answers.differences(first, second, ""))


def test_empty_records_of_answers_do_not_pass_as_equal(tmp_path):
    file = tmp_path / "empty.jsonl"
    file.touch()
    with pytest.raises(SystemExit, match="no case in common"):
        same_answers.compare(file, file)


def test_real_size_times_the_first_report_of_the_final_value_and_the_baselines():
    stderr = [
        Line(1, '{"phase": "build", "objective": null}'),
        Line(2, '{"phase": "search", "objective": 9}'),
        Line(3, '{"phase": "search", "objective": 7}'),
        Line(6, '{"phase": "baselines", "objective": 7}'),
        Line(8, "saved result.json"),
        Line(8, '{"phase": "advice", "objective": 7}'),
    ]
    stdout = [Line(8, "plan"), Line(10, "advice")]
    finished = Finished(SimpleNamespace(value=7, gap=0.031), stdout, stderr, 11, 12, 5_000_000)
    assert real_size.cells(finished) == ("3", "8", "11", "12", "5.00", "25.0 %", "3.1 %")


def test_compare_is_timed_on_one_pair_of_each_selected_problem(monkeypatch):
    monkeypatch.delenv("PROBLEMS", raising=False)
    questions = list(compare_and_export.selected_questions(quick=False))
    assert list(Counter(question.problem for question in questions).values()) == [2] * 6

    monkeypatch.setenv("PROBLEMS", "experts,export")
    (question,) = compare_and_export.selected_questions(quick=True)
    assert question.name == "experts: 6 layers of 256 on 64 GPUs"


def test_the_finding_on_compare_counts_the_ratios_within_the_target():
    comparisons = [compare_and_export.Times("a", 5, 2), compare_and_export.Times("b", 9, 3)]
    finding, table = compare_and_export.summary(comparisons, []).split("\n\n")
    assert finding == "1 of 2 ratios are at most 2.5; the highest is 3.00."
    assert rows_of(table) == [["a", "5", "2", "2.50"], ["b", "9", "3", "3.00"]]
