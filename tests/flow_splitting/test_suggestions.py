"""Every suggestion of a routing's answer is accepted, and has the effect that it states."""

import itertools
import json
import random
import re

import pytest
from click.testing import CliRunner
from repeats import repeated
from suggestions import Question, apply_suggestions, no_advice

import planner as pl
from planner.cli.main import main
from planner.models.flow_splitting.plans.next_hops import next_hops
from planner.results.instance import instance_of

UNRESTRICTED = {"workload.routes": "per_flow", "workload.splitting": "free"}


def wan(rng):
    """A ring with chords, which its demands may overload and its failures may cut."""
    nodes = "abcdef"
    ends = [*itertools.pairwise(nodes), ("a", "f"), *rng.sample(["ac", "bd", "ce"], 1)]
    links = [{"a": a, "b": b, "rate": f"{rng.choice([40, 100])} Gbit/s"} for a, b in ends]
    failed = [{"a": a, "b": b} for a, b in rng.sample(ends, rng.choice([0, 0, 1, 3]))]
    demands = [
        {"from": a, "to": b, "rate": f"{rng.randint(10, 120)} Gbit/s"}
        for a, b in rng.sample(list(itertools.permutations(nodes, 2)), 5)
    ]
    workload = {"demands": {"pairs": demands}, "splitting": rng.choice(["free", "equal", "whole"])}
    return {"topology": {"links": links, "failed_links": failed}, "workload": workload}


def fabric(rng):
    """A collective on a leaf-spine fabric with failed and slow links."""
    spines = rng.choice([2, 3])
    links = [{"leaf": f"leaf{i}", "spine": f"spine{j}"} for i in range(3) for j in range(spines)]
    slow, *failed = rng.sample(links, rng.choice([1, 1, 2, 3]))
    topology = {
        "leaves": 3,
        "spines": spines,
        "hosts_per_leaf": rng.choice([2, 4]),
        "link_rate": "400 Gbit/s",
        "nic_rate": f"{rng.choice([100, 400, 400])} Gbit/s",
        "failed_links": failed,
        "link_overrides": rng.choice([[], [], [slow | {"up_rate": "100 Gbit/s"}]]),
    }
    operation = rng.choice(["all_to_all", "all_to_all", "all_reduce"])
    routing = rng.choice(
        [{}, {"splitting": "whole"}, {"routes": "per_target"}, {"routes": "per_target_or_ecmp"}]
    )
    collective = {"operation": operation, "size": "1 GB"}
    return {"topology": topology, "workload": {"collective": collective, **routing}}


def upgrade_links(question, match):
    """With all the rates that `explain` lists, the demands fit."""
    text = " ".join(reason.message for reason in pl.explain(question.result).reasons)
    settings = re.findall(r"--set '(.+?)'", text)
    assert question.improved(*settings, previous=question.result).value <= 1 + 1e-6


def upgrade_link(question, match):
    assert question.improved(f"{match[1]}={match[2]}", previous=question.result).value <= 1 + 1e-6


def scale_demands(question, match):
    settings = []
    for index, demand in enumerate(question.data["workload"]["demands"]["pairs"]):
        rate = float(demand["rate"].split()[0]) * float(match[1]) / 100
        settings.append(f"workload.demands.pairs[{index}].rate={rate} Gbit/s")
    assert question.improved(*settings).value == pytest.approx(1, rel=0.005)  # Three digits.


def restore_link(question, match):
    link = {"leaf": match[2], "spine": match[3]}
    failed = [other for other in question.data["topology"]["failed_links"] if other != link]
    result = pl.solve(question.data, overrides=[f"topology.failed_links={json.dumps(failed)}"])
    assert not any(match[1] in reason.message for reason in pl.explain(result).reasons)


def make_loadable(question, match):
    result = question.changed(match[1])
    assert not len(next_hops(instance_of(result).view, result.plan).conflicts)


def allow_ecmp(question, match):
    result = question.improved("workload.routes=per_target_or_ecmp")
    assert 100 * (1 - result.value / question.result.value) >= float(match[1]) - 1


def use_ecmp(question, match):
    """ECMP is advised if the plan gains under 5 %. Its time is sampled, to about 1 %."""
    options = {"queue_pairs": int(match["count"] or 1), "weighted": match[0].startswith("Weight")}
    hashed = pl.solve(question.data, "ecmp", options=options, overrides=UNRESTRICTED)
    assert hashed.performance.figure.value * 1.06 >= question.result.performance.figure.value


def solve_with_baseline(question, match):
    hashed = question.changed(method=match[1])
    assert hashed.performance.figure.value * 1.06 >= question.result.performance.figure.value


RULES = {
    r"To get it, use the `method` `(\w+)`": solve_with_baseline,
    r"Set `(topology\.links\S+): ([^`]+)`, or": upgrade_link,
    r"`planner explain` lists|more, by `--set|more on \d+ link": upgrade_links,
    r"Solve again with these rates|Keep it by solving": upgrade_links,
    r"scale all demands to about ([\d.]+) %": scale_demands,
    r"(\w+ and \w+ have no spine in common); restoring `(\w+)`-`(\w+)`": restore_link,
    r"For one that can, add `--set (\S+)`; it may gain less": make_loadable,
    r"saves about (\d+) % of the time": allow_ecmp,
    r"^(Keep ECMP|Weight ECMP[a-z ]+|Set )(`NCCL\w+=(?P<count>\d+)`)?": use_ecmp,
    r"flows may be split": no_advice,
}


@repeated("seed", range(40), quick=1, in_ci=15)
def test_applying_each_printed_suggestion_has_the_promised_effect(seed):
    draw = fabric if seed % 3 else wan
    question = Question({"problem": "flow_splitting", **draw(random.Random(seed))})
    followed = apply_suggestions(question, RULES)
    assert followed or seed > 0


def one_link(**amount):
    return {
        "problem": "flow_splitting",
        "topology": {"links": [{"a": "a", "b": "b", "rate": "20 Gbit/s"}]},
        "workload": {"demands": [{"from": "a", "to": "b", **amount}]},
    }


@pytest.mark.parametrize("rate", [12, 25, 40])
def test_an_upgrade_is_suggested_only_for_the_present_demands(rate):
    old = pl.solve(one_link(rate="25 Gbit/s"))
    assert bool(pl.recertify(one_link(rate=f"{rate} Gbit/s"), old).warnings) == (rate == 25)


@pytest.mark.parametrize(("rate", "utilisation"), [(12, None), (25, 1.25), (40, None)])
def test_recertify_gives_no_utilisation_for_changed_demands(rate, utilisation):
    old = pl.solve(one_link(rate="25 Gbit/s"))
    outcome = pl.recertify(one_link(rate=f"{rate} Gbit/s"), old)
    assert outcome.objective.value == pytest.approx(utilisation)
    assert outcome.bound == pytest.approx(rate / 20)


@pytest.mark.parametrize(
    ("amount", "label"), [({"size": "1 GB"}, "transfer time"), ({"rate": "1G"}, "max utilisation")]
)
def test_recertify_names_the_objective_by_its_unit(amount, label, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "wan.json").write_text(json.dumps(one_link(**amount)))
    pl.solve("wan.json").save("old.json")
    assert label in CliRunner().invoke(main, ["recertify", "wan.json", "old.json"]).output
