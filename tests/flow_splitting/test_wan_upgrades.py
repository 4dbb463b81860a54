"""WANs: the bottlenecks that an answer names, and the least upgrades that remove them."""

import re

import numpy as np
import pytest
from repeats import repeated
from small_wans import AROUND_A_SPUR, DETOUR, least_excess, overloaded, wan

import planner as pl
from planner.solvers.flow_splitting.common.trees import Paths


def upgrades_of(result):
    text = " ".join(reason.message for reason in pl.explain(result).reasons)
    return re.findall(r"--set '(.+?)'", text)


@repeated("splitting", ["free", "whole", "equal"], quick=2, in_ci=3)
def test_only_the_link_that_no_routing_relieves_is_to_be_upgraded(splitting):
    result = pl.solve(wan(DETOUR, AROUND_A_SPUR, splitting))
    assert result.value == pytest.approx(2)
    assert result.metrics["excess_traffic"] == pytest.approx(10e9 / 8)
    verdict = "The demands do not fit" + (
        ", even on several paths each" if splitting == "whole" else ""
    )
    assert result.headline == f"{verdict}: the plan needs more capacity on `c`-`spur`."
    assert "20 Gbit/s" in result.warnings[0].message


@repeated("seed", range(20), quick=1, in_ci=4)
def test_the_upgrades_suffice_and_add_the_least_capacity(seed):
    """The matrix is made asymmetric, so that the two directions of a link differ."""
    symmetric = overloaded(seed, has_latency=seed % 2)
    pairs = symmetric.data()["workload"]["demands"]["pairs"]
    kept = [pair for number, pair in enumerate(pairs) if number % 3]
    instance = pl.load(symmetric, overrides={"workload.demands.pairs": kept})

    upgraded = pl.load(instance, overrides=upgrades_of(pl.solve(instance)))
    added = (upgraded.view.network.rate - instance.view.network.rate).sum() / 2
    assert added == pytest.approx(least_excess(instance, np.inf, arcs_per_excess=2), rel=2e-3)
    assert pl.solve(upgraded).value == pytest.approx(1, abs=1e-5)


def test_of_equally_small_upgrades_those_on_fewer_links_are_listed():
    links = [("a", "b", 100, 0), ("a", "c", 40, 0), ("b", "c", 400, 0)]
    result = pl.solve(wan(links, [("a", "b", 130), ("a", "c", 50)]))
    assert upgrades_of(result) == ["topology.links[0].rate=140 Gbit/s"]


def test_one_direct_link_is_upgraded_although_the_plan_overloads_three():
    result = pl.solve(wan(DETOUR, [("a", "c", 270)]))
    assert upgrades_of(result) == ["topology.links[0].rate=190 Gbit/s"]
    assert "Upgrades:\n  a - c: 90 Gbit/s more" in str(pl.explain(result))


def test_single_paths_are_blamed_only_if_splitting_may_help():
    """Two paths carry 180 Gbit/s together, whereas the bridge carries 10 however it is reached."""
    result = pl.solve(wan(DETOUR, [("a", "c", 150)], "whole"))
    assert result.headline.startswith("The demands do not fit if each must take a single path:")

    bridge = [("a", "b", 100, 0), ("b", "c", 10, 0), ("c", "d", 100, 0)]
    result = pl.solve(wan(bridge, [("a", "d", 7), ("b", "d", 8)], "whole"))
    assert result.headline.startswith("The demands do not fit, even on several paths each:")


def test_an_overloaded_routing_does_not_blame_demands_that_fit():
    result = pl.solve(wan(DETOUR, [("a", "c", 150)]), "ecmp")
    assert result.value > 1
    assert result.headline.startswith("This routing overloads the network:")


def test_the_bottleneck_of_unsplit_demands_says_why_it_exceeds_an_even_split():
    links = [("a", "b", 100, 0), ("a", "c", 100, 0), ("b", "c", 400, 0), ("b", "d", 400, 0)]
    result = pl.solve(wan(links, [("a", "b", 82), ("a", "c", 70), ("a", "d", 68)], "whole"))
    assert result.value == pytest.approx(1.38)
    reason = pl.explain(result).reasons[0]
    assert reason.message.endswith("200 Gbit/s in all, without splitting flows.")


def test_an_unsplit_routing_is_kept_after_its_upgrades():
    instance = wan(DETOUR, AROUND_A_SPUR, "whole")
    result = pl.solve(instance)
    explanation = " ".join(str(pl.explain(result)).split())
    assert "solving with `--previous`" in explanation

    upgrades = upgrades_of(result)
    assert pl.solve(instance, previous=result, overrides=upgrades).value == pytest.approx(1)


def test_explain_lists_every_upgrade_and_together_they_suffice():
    leaves = [f"n{number}" for number in range(5)]
    demands = [(leaf, "hub", 11 + number) for number, leaf in enumerate(leaves)]
    instance = wan([("hub", leaf, 10, 0) for leaf in leaves], [*demands, ("hub", "n4", 12)])
    result = pl.solve(instance, "ecmp")
    assert result.headline.endswith("the plan overloads 5 links.")
    assert "`planner explain` lists the links to upgrade." in " ".join(str(result).split())
    assert result.warnings[0].message.startswith("This routing overloads 5 links, up to 150 %.")
    assert result.metrics["excess_traffic"] == pytest.approx(17e9 / 8)

    upgraded = pl.solve(instance, "ecmp", overrides=upgrades_of(result))
    assert upgraded.value == pytest.approx(1)
    assert "excess_traffic" not in upgraded.metrics


def test_explain_names_parallel_links_once():
    ends = ["ab"] * 4 + ["bd", "bd", "bc", "cd", "cd"] + ["de"] * 4
    links = [{"a": a, "b": b, "rate": "10 Gbit/s"} for a, b in ends]
    question = {
        "problem": "flow_splitting",
        "topology": {"kind": "graph", "links": links},
        "workload": {"flows": [{"from": "a", "to": "e", "size": "1 GB"}]},
    }
    result = pl.solve(question)
    assert pl.explain(result).reasons[0].where == "b -> d (2 links), b -> c"


@pytest.mark.parametrize(("demand", "can_fit"), [(15, True), (25, False)])
def test_a_given_routing_gets_no_needless_upgrade(demand, can_fit):
    links = [("a", "b", 10, 1), ("b", "c", 10, 1), ("a", "c", 10, 1)]
    instance = wan(links, [("a", "c", demand)])
    direct = Paths.from_lists([[4]]).plan(np.array([0]), np.array([demand * 1e9 / 8]))
    result = pl.evaluate(instance, direct)
    explanation = pl.explain(result)

    assert "`planner solve`" in result.headline
    assert explanation.proof.startswith("This plan was only evaluated.")
    assert ("none needed" in [reason.where for reason in explanation.reasons]) == can_fit
    added = "5 Gbit/s"  # Either the direct link's excess, or that over both paths.
    assert explanation.reasons[-1].message.startswith(added)
