"""Every suggestion in the answer to a seeded question on a quantum network admits its demand."""

import itertools
import random
import re

import pytest
from repeats import repeated
from suggestions import Question, apply_suggestions, no_advice, settings_in

import planner as pl

NUMBER = r"\d+(?:\.\d+)?(?:e-\d+)?"


def seeded(seed):
    """Return a chain or a ring with two demands, which often ask for too much."""
    draw = random.Random(seed)
    names = [f"n{index}" for index in range(draw.randint(3, 4))]
    links = [list(pair) for pair in itertools.pairwise(names)]
    if draw.random() < 0.4:
        links.append([names[-1], names[0]])

    demands = []
    for source, target in draw.sample(list(itertools.combinations(names, 2)), 2):
        targets = {
            "rate": f"{draw.choice([20, 40, 80, 200])} Hz",
            "min_fidelity": draw.choice([0.8, 0.9, 0.94]),
        }
        demands.append({"from": source, "to": target, "mandatory": seed % 4 == 3, **targets})

    nodes = [{"name": name, "communication_qubits": draw.randint(2, 3)} for name in names]
    return {
        "problem": "entanglement_scheduling",
        "mode": ("reservations", "timetable", "auto")[seed % 3],
        "topology": {"nodes": nodes, "links": links},
        "hardware": {
            "capabilities": [{"fidelity": 0.98, "rate": "100 Hz"}],
            "communication_time": draw.choice(["50 ms", "2 s"]),
        },
        "workload": {"demands": demands},
    }


def subject(question, match):
    """Return the index of the demand that was last named before a suggestion."""
    reasons = pl.explain(question.result).reasons
    places = [reason.where for reason in reasons if reason.message == match.string]
    name = r"(n\d)-(n\d) \("
    before = re.findall(name, " ".join([*places, match.string[: match.start()]]))
    ends = (before or re.findall(name, match.string))[-1]
    demands = question.data["workload"]["demands"]
    return [(demand["from"], demand["to"]) for demand in demands].index(ends)


def served_alone(question, index, *settings, **targets):
    demand = question.data["workload"]["demands"][index] | targets
    result = pl.solve(question.data | {"workload": {"demands": [demand]}}, overrides=settings)
    assert result.metrics.get("admitted") == 1, result.headline


def served_beside_others(question, index, *settings):
    """Assert that a demand is served together with all that the plan serves."""
    plan = question.result.plan
    served = {index} if plan is None else {index, *plan.demand.tolist()}
    mandatory = [f"workload.demands[{each}].mandatory={each in served}" for each in (0, 1)]
    result = question.changed(*settings, *(setting.lower() for setting in mandatory))
    assert served <= set(result.plan.demand.tolist())


def attainable_targets(question, match):
    index = subject(question, match)
    for rate, fidelity in re.findall(rf"({NUMBER}) Hz at fidelity ({NUMBER})", match[0]):
        targets = {"rate": f"{rate} Hz", "min_fidelity": float(fidelity)}
        served_alone(question, index, *settings_in(match[0]), **targets)


def wider_search(question, match):
    for field, value in re.findall(r"`(\S+): (.+?)`", match[0]):
        served_alone(question, subject(question, match), f"{field}={value}")


def more_qubits(question, node, count, kind="communication"):
    present = question.data["topology"]["nodes"][int(node)].get(f"{kind}_qubits", 3)
    return f"topology.nodes[{node}].{kind}_qubits={present + int(count)}"


def missing_qubits(question, match):
    counts = re.findall(r"(\d+) more at n(\d)", match[0])
    settings = [more_qubits(question, node, count) for count, node in counts]
    served_beside_others(question, subject(question, match), *settings)


def single_changes(question, match):
    index = subject(question, match)
    demand = f"workload.demands[{index}]"
    for change in match[1].split(" or "):
        if found := re.match(rf"at ({NUMBER}) pairs", change):
            setting = f"{demand}.rate={found[1]} Hz"
        elif found := re.match(rf"with `min_fidelity` ({NUMBER})", change):
            setting = f"{demand}.min_fidelity={found[1]}"
        elif found := re.match(r"with one more (\w+) qubit at n(\d)", change):
            setting = more_qubits(question, found[2], 1, kind=found[1])
        elif change.startswith("with further"):
            settings = [
                more_qubits(question, node, count, kind)
                for kind, counts in re.findall(r"(\w+) qubits \((.+?)\)", change)
                for count, node in re.findall(r"(\d+) at n(\d)", counts)
            ]
            served_beside_others(question, index, *settings)
            continue
        else:
            setting = "=".join(re.match(r"with `(\S+): (.+?)`", change).groups())
        served_beside_others(question, index, setting)


def other_mode(question, match):
    result = question.changed(*settings_in(match[0]))
    assert result.value >= float(match[1] or question.result.value)


def by_reservations(question, match):
    served_alone(question, subject(question, match), "mode=reservations")


def with_cutoff(question, match):
    settings = settings_in(match[0])
    if match[1] == "it":
        served_beside_others(question, subject(question, match), *settings)
    else:
        assert question.changed(*settings).metrics["admitted"] == 2


RULES = {
    r"[Ww]ith `--set [^`]+`, reservations serve (it|all)": with_cutoff,
    r"(with `--set [^`]+`, )?it can get [^;]+?(?=;|\. |$)": attainable_targets,
    r"Alone, it is served with .*?`\.": wider_search,
    r"(fits with more communication qubits)?: \d+ more at n\d(, \d+ more at n\d)*": missing_qubits,
    r"[Ii]t fits ((?:at|with (?!more)).*?)(?=\. |\.?$)": single_changes,
    rf"`--set mode=\w+` does (?:as well|better, with at least ({NUMBER}))": other_mode,
    r"can serve it: `--set mode=reservations --method auto`": by_reservations,
    r"(more qubits would|a change may) gain nothing|with this demand it would use": no_advice,
    r"distillation where it helps|In SeQUeNCe, give RequestApp": no_advice,
}


@repeated("seed", range(12), quick=1, in_ci=4)
def test_applying_each_printed_suggestion_has_the_promised_effect(seed):
    followed = apply_suggestions(Question(seeded(seed)), RULES)
    assert followed or seed > 0


def test_a_coherence_time_that_serves_the_demand_is_suggested():
    data = seeded(0)
    data["hardware"]["communication_time"] = "10 ms"
    data["workload"]["demands"] = [{"from": "n0", "to": "n2", "rate": "20 Hz", "min_fidelity": 0.9}]
    followed = apply_suggestions(Question(data), RULES)
    assert any("hardware.communication_time=" in suggestion for suggestion in followed)


@pytest.mark.exhaustive
def test_a_fix_that_was_tried_without_the_other_demands_is_dropped_or_says_so():
    data = seeded(0) | {"mode": "auto", "topology": {"links": [["a", "b"], ["b", "c"]]}}
    data["workload"]["demands"] = [
        {"from": "a", "to": "c", "rate": "6 Hz", "min_fidelity": 0.5},
        {"from": "b", "to": "c", "rate": "150 Hz", "min_fidelity": 0.5},
    ]
    assert "reservations on" not in str(pl.explain(pl.solve(data)).reasons)

    for demand in data["workload"]["demands"]:
        demand["mandatory"] = True
    result = pl.solve(data | {"mode": "reservations"})
    assert "leaves out the other demands" in str(pl.explain(result).reasons)
