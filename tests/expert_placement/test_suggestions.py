"""Every suggestion in the answer to a seeded question on experts has its stated effect."""

import random
import re

from answer_text import said
from repeats import repeated
from suggestions import Question, apply_suggestions, no_advice, settings_in


def seeded(seed):
    """Return decoding, too little memory, too few slots, expert groups or summed loads."""
    draw = random.Random(seed)
    experts = draw.choice([16, 32])
    sizes = {"hidden": 4096, "intermediate": 2048, "experts_per_token": 4}
    model = {"layers": 2, "experts": experts, **sizes}
    topology = {
        "gpus": 4,
        "nodes": 2,
        "gpu_compute": "600 TFLOP/s",
        "gpu_memory_bandwidth": "3 TB/s",
        "gpu_bandwidth": "400 GB/s",
        "node_bandwidth": "100 GB/s",
    }
    workload = {
        "tokens_per_pass": draw.choice([256, 8192]),
        "synthetic": {"skew": draw.uniform(0.3, 1.2), "drift": draw.uniform(0.1, 0.6)},
    }
    data = {"problem": "expert_placement", "model": model, "topology": topology}
    data |= {"workload": workload, "limits": {"extra_slots": draw.randint(1, 3)}}

    kind = seed % 5
    if kind == 0:
        workload["tokens_per_pass"] = 64
    elif kind == 1:
        topology["gpu_memory"] = f"{experts * draw.randint(12, 33)} MB"
    elif kind == 2:
        topology["failed_gpus"] = [draw.randrange(4)]
        data["limits"] = {"slots_per_gpu": experts // 4}
    elif kind == 3:
        model |= {"groups": 4, "groups_per_token": 2}
    else:
        data["objective"] = "load"
    return data


def codes(result):
    return [warning.code for warning in result.warnings]


def fewer_replicas(question, match):
    setting = f"{match[1]}={match[2]}"
    question.improved(setting)
    assert f"this plan {match[3]} " in said(question.changed(setting, method="eplb"))


def fitting_size(question, match):
    settings = ["=".join(pair) for pair in re.findall(r"`(\S+): (\d+)`", match[0])]
    if size := re.search(r"(\d+) GPUs in (\d+) nodes", match[0]):
        settings += [f"topology.gpus={size[1]}", f"topology.nodes={size[2]}"]
    memory = 1e6 * int(question.data["topology"]["gpu_memory"].removesuffix(" MB"))
    assert question.changed(*settings).metrics["memory_per_gpu"] <= 0.8 * memory


def groups_on_nodes(question, match):
    assert "expert-groups-ignored" not in codes(question.changed(*settings_in(match[0])))


def balanced_steps(question, match):
    assert "placement-unbalanced" not in codes(question.changed("objective=step_load"))


def whole_recording(question, match):
    assert "planned without" not in said(question.changed("workload.held_back=0"))


RULES = {
    r"with `(\S+): (\d+)`, even EPLB takes (\S+ \w+)": fewer_replicas,
    r"To fit them with 20 % of the memory free, use .*": fitting_size,
    r"this needs `(\S+): (\d+)`": lambda q, match: q.changed(f"{match[1]}={match[2]}"),
    r"`--set limits.groups_on_nodes=true` gives up balance": groups_on_nodes,
    r"`objective: step_load` counts that": balanced_steps,
    r"`workload.held_back: 0` plans on the whole recording": whole_recording,
    r"Use \w* ?EPLB instead|use the `method` `eplb`": lambda q, _: q.improved(method="eplb"),
    r"but may be out of reach": no_advice,
}


@repeated("seed", range(40), quick=1, in_ci=5)
def test_every_suggestion_has_its_effect(seed):
    followed = apply_suggestions(Question(seeded(seed), method="quick"), RULES)
    assert followed or seed > 0
