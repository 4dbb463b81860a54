"""Bounds, methods, evaluator and replay of model placement."""

import functools
from pathlib import Path

import numpy as np
import pytest
from random_instances.model_placement import draw

import planner as pl
from benchmarks.subjects.inference.model_placement import fleet
from planner.models.model_placement import METRICS, check_certificate, evaluate
from planner.models.model_placement.certificate import PricesCertificate
from planner.models.model_placement.enumeration import optimum
from planner.models.model_placement.plan import Placement
from planner.models.model_placement.relaxation import pooled_knapsack
from planner.solvers.contract import Run
from planner.solvers.model_placement import fill, ilp

FOLDER = Path(__file__).parents[2] / "instances/model_placement"


def three(node=(), chat=(), folder=None, **more):
    data = pl.load(FOLDER / "three_models.yaml").data()
    data["nodes"][0].update(node)
    data["models"][0].update(chat)
    return pl.load(data | more, folder=folder)


def plan(**changed):
    columns = {"model": [0, 1, 2], "node": [0, 0, 0], "resident": [0, 1, 1], "share": [1, 1, 1]}
    return Placement(**columns | changed)


@pytest.mark.exhaustive
def test_price_bound_of_the_worked_example():
    result = pl.solve(three(), "fill")
    assert result.bound * 1.25 == pytest.approx(0.51)
    assert "681 ms instead of 560 ms" in result.warnings[0].message


def test_a_model_larger_than_every_node_is_never_resident_in_the_bound():
    result = pl.solve(three({"memory": "12 GB", "count": 4}), "fill")
    assert (result.status, result.bound) == ("optimal", pytest.approx(0.56))


@pytest.mark.parametrize("seeds", [range(30), pytest.param(range(30, 600), marks=pytest.mark.slow)])
def test_programme_and_any_prices_agree_with_enumeration(seeds, monkeypatch):
    monkeypatch.setattr(ilp, "optimum", lambda instance: None)
    for seed in seeds:
        rng = np.random.default_rng(seed)
        instance = pl.load(draw(rng))
        least, answer = optimum(instance), ilp.solve(instance, Run())
        assert answer.infeasible == np.isinf(least), seed
        if not answer.infeasible:
            assert answer.objective == pytest.approx(least, rel=1e-6), seed
            pooled, best = pooled_knapsack(instance.view), answer.certificate.prices
            for prices in (best, best * rng.lognormal(size=len(best))):
                assert pooled.bound(prices) <= least, seed


@pytest.mark.exhaustive
@pytest.mark.parametrize("method", ["fill", "ilp"])
def test_without_waiting_the_fewest_nodes_are_used(method):
    waiting, nodes = pl.solve(three({"count": 5}), method).objectives
    assert (waiting.value, nodes.value, nodes.bound) == (0, 2, 2)


@pytest.mark.slow
@pytest.mark.parametrize(("load", "gap"), [(0.5, 0.01), (0.7, 0.05)])
def test_a_thousand_models(load, gap):
    result = pl.solve(fleet(1000, 64, load))
    assert result.bound_verified
    assert result.gap <= gap


@pytest.mark.slow
@pytest.mark.parametrize(
    "halves",
    [[{"host_memory": "160 GB"}] * 2, [{"load_bandwidth": "64 GB/s"}, {"memory": "60 GB"}]],
)
def test_time_is_left_where_models_on_demand_have_to_run(halves):
    data = fleet(1000, 64, 0.6)
    node = data["nodes"][0] | {"count": 32}
    data["nodes"] = [node | half | {"name": n} for n, half in zip("ab", halves, strict=True)]
    assert pl.solve(data).gap <= 0.05


@pytest.mark.parametrize(
    ("node", "chat", "changed", "codes"),
    [
        ({"reserved": "1 GB"}, {}, {}, "node-memory"),
        ({"spare": "1 GB"}, {}, {}, "node-memory"),
        ({"slots": 2, "spare_slots": 1}, {}, {}, "node-slots"),
        ({"host_memory": "13 GB"}, {}, {}, "node-host-memory"),
        ({}, {"run_time": "2 s"}, {}, "node-busy"),
        ({}, {"pinned": True}, {}, "replicas-missing not-loadable"),
        ({}, {}, {"share": [0.5, 1, 1]}, "share-without-copy"),
        ({}, {}, {"node": [0, 0, 1]}, "plan-shape"),
        ({}, {}, {"model": [0, 1, 1], "share": [1, 0.5, 0.5]}, "plan-shape share-without-copy"),
    ],
)
def test_violations_are_named(node, chat, changed, codes):
    assert [
        v.code for v in evaluate(three(node, chat), plan(**changed)).violations
    ] == codes.split()


@pytest.mark.parametrize("prices", [[0, 0, 0], [0, -1, 0, 0]])
def test_unusable_prices_prove_nothing(prices):
    (violation,) = check_certificate(three(), PricesCertificate(prices=prices)).violations
    assert violation.code == "certificate-price"


@pytest.mark.parametrize(
    ("node", "chat", "words"),
    [({}, {"replicas": 2}, "`chat` needs room on 2"), ({"host_memory": "11 GB"}, {}, "need 14 GB")],
)
def test_infeasible_is_proved_and_explained(node, chat, words):
    result = pl.solve(three(node, chat), "fill")
    assert (result.status, result.verified) == ("infeasible", True)
    assert words in result.why[0].message


@pytest.mark.parametrize("method", ["ilp", "fill", "popular_first"])
def test_a_pin_displaces_better_residents(method):
    instance = three()
    node = instance.view.nodes[0]
    result = pl.solve(three(pin={"ch*": node}), method)
    assert result.value == pytest.approx(0.6)  # (0.4 + 0.35) Hz x 1 s / 1.25 Hz
    assert result.plan.resident.tolist() == [1, 0, 0]
    found = evaluate(three(pin={"chat": node}), plan()).violations
    assert ("pin-not-resident", "pin", f"chat on {node}") in [
        (v.code, v.constraint, v.where) for v in found
    ]


def two_nodes(pin, **chat):
    nodes = [{"name": "n", "count": 2, "memory": "40 GB", "load_bandwidth": "10 GB/s"}]
    return three(chat=chat, nodes=nodes, pin=pin)


def test_a_full_name_overrides_patterns_and_pinned_nodes_count_as_used():
    instance = two_nodes({"c*": "n0", "*e*": ["n1"], "chat": "n1"})
    assert instance.view.pins.tolist() == [[False, True], [True, True], [False, True]]
    _, nodes = pl.solve(two_nodes({"*": "n0", "embed": "n1"}), "fill").objectives
    assert (nodes.value, nodes.bound) == (2, 2)


def test_a_pinned_model_that_needs_more_time_gets_another_copy():
    result = pl.solve(two_nodes({"chat": "n1"}, run_time="2 s"), "fill")
    assert (result.status, result.plan.model.tolist().count(0)) == ("optimal", 2)


def test_pins_that_overfill_a_node_are_named():
    result = pl.solve(two_nodes({"*": "n1"}, size="30 GB"), "fill")
    assert (result.status, result.verified) == ("infeasible", True)
    assert (result.why[0].constraint, result.why[0].where) == ("pin", "n1")
    assert "need 50 GB" in result.why[0].message


@pytest.mark.parametrize(
    ("pin", "words"),
    [
        ({"chta": "n0"}, "no model `chta`"),
        ({"chat": ["n2"]}, "no node `n2`"),
        ({"chat": "n"}, "one of that group, such as `n0`"),
    ],
)
def test_unknown_names_in_pin(pin, words):
    with pytest.raises(pl.InputError, match=words):
        two_nodes(pin)


def traced(folder, text, models=None, **more):
    (folder / "t.csv").write_text(text)
    models = models or [{"name": name, "size": "10 GB"} for name in "abc"]
    return three(folder=folder, models=models, **{"trace": "t.csv"} | more)


@pytest.mark.parametrize("seed", range(5))
def test_replay_against_a_list_and_against_every_eviction(seed, tmp_path):
    asked = np.random.default_rng(seed).choice(list("abc"), 40).tolist()
    text = "time,model\n" + "".join(f"{at},{name}\n" for at, name in enumerate(asked))
    metrics = evaluate(traced(tmp_path, text), plan()).metrics
    recent, misses = ["b", "c"], 0
    for name in asked:
        misses += name not in recent
        recent = [*(each for each in recent if each != name), name][-2:]

    @functools.cache
    def fewest(at, held):
        if at == len(asked):
            return 0
        if asked[at] in held:
            return fewest(at + 1, held)
        return 1 + min(fewest(at + 1, kept + asked[at]) for kept in held)

    assert (metrics["lru_misses"], metrics["belady_misses"]) == (misses, fewest(0, "bc"))


def test_replay_meets_the_objective_where_nothing_is_evicted():
    models = [{"name": f"m{at}", "rate": "1 Hz", "load_time": "1 s"} for at in range(100)]
    nodes = [{"name": "n", "slots": 51, "spare_slots": 1}]
    result = pl.solve(three(models=models, nodes=nodes), "fill")
    assert result.value == pytest.approx(0.5)
    # One request in 50 on demand finds its model still in the spare slot.
    assert result.metrics["plan_waiting"] == pytest.approx(0.49, abs=0.02)
    assert result.metrics["models_per_batch"] == pytest.approx([100 * (1 - 0.99**8)])


def test_a_log_with_dates_out_of_order_gives_rates(tmp_path):
    text = "Time;Model\r\n2025-03-01T13:00:10+01:00;a\r\n2025-03-01 12:00:00;b\r\n"
    view = traced(tmp_path, text).view
    assert (view.rate.tolist(), view.trace.tolist()) == ([0.1, 0.1, 0], [1, 0])


@pytest.mark.parametrize(
    ("text", "more", "words"),
    [
        ("time,model\n0,a\n1,x\n", {}, "line 3.*no model `x`"),
        ("time,model\n0,a\nnoon,b\n", {}, "line 3.*`noon`"),
        ("time,model\n0,a\n12:00,b\n", {}, "line 3.*`12:00`"),
        ("time,model\n0,a\nnan,b\n", {}, "line 3"),
        ("time,model\n1740830400000,a\n1740830401000,b\n", {}, "year 5000.*`unit`"),
        (None, {"trace": {"file": "t.csv", "unit": "GB"}}, "trace.unit"),
        ("time,model\n", {}, "no rows"),
        ("time,model\n0,a\n", {}, "spans no time"),
        (None, {"models": [{"name": "a"}]}, "missing-key.*`size`"),
        (None, {"models": [{"name": "a", "size": "1 GB"}] * 2}, "name-repeated"),
        (None, {"node": {"reserved": "21 GB"}}, "out-of-range"),
        (None, {"node": {"count": 5000}}, "out-of-range"),
    ],
)
def test_faults(text, more, words, tmp_path):
    with pytest.raises(pl.InputError, match=words):
        traced(tmp_path, text or "time,model\n0,a\n1,a\n", **more)


def test_times_in_milliseconds(tmp_path):
    text = "time,model\n1740830400000,a\n1740830402000,b\n"
    view = traced(tmp_path, text, trace={"file": "t.csv", "unit": "ms"}).view
    assert view.rate == pytest.approx([0.5, 0.5, 0])


def test_a_model_that_pinned_ones_shut_out_is_named():
    (warning,) = evaluate(three(chat={"pinned": True}), plan(resident=[1, 0, 0])).warnings
    assert "pinned models leave no room for `code` and 1 other" in warning.message


def test_fill_reports_its_proof_first_and_keeps_time_to_route():
    answers = []
    run = Run(listener=lambda progress, answer: answers.append(answer))
    fill.solve(three(), run, rounds=1)
    first = next(filter(None, answers))
    assert (first.plan, first.certificate.kind) == (None, "prices")
    assert run.reserve > 0


def test_the_two_figures_of_lru_have_two_names():
    result = pl.solve(three())
    assert "LRU without a plan" in result.headline
    assert METRICS["lru_waiting"].label == "LRU on this placement"


def test_compare_ranks_a_plan_and_lru_by_their_replays():
    # The objective charges a load for each request of `rare`, although it is never evicted.
    models = [
        {"name": "busy", "size": "20 GB", "rate": "0.5 Hz", "run_time": "0.1 s"},
        {"name": "rare", "size": "10 GB", "rate": "0.1 Hz", "run_time": "0.1 s"},
    ]
    node = {"name": "gpu", "memory": "35 GB", "spare": "12 GB", "load_bandwidth": "10 GB/s"}
    data = {"problem": "model_placement", "models": models, "nodes": [node]}

    compared = pl.compare(data, ["popular_first", "lru"])
    planned = compared.rows[0]
    assert planned.objective.value == pytest.approx(1 / 6)
    assert planned.replayed.value == pytest.approx(1 / planned.metrics["requests"])  # One load.
    assert "`lru` reaches" not in str(compared)
    assert "replayed latency" in str(compared).splitlines()[0]


def test_compare_replays_lru_with_its_own_evictions():
    (lru,) = pl.compare(draw(np.random.default_rng(1)), ["lru"]).rows
    assert lru.replayed.value == lru.metrics["lru_waiting"] != lru.metrics["plan_waiting"]
