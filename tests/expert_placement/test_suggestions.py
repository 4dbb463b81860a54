"""Every suggestion in the answer to a seeded question on experts has its stated effect."""

import random
import re

import numpy as np
import pytest
from answer_text import said
from repeats import repeated
from suggestions import Question, apply_suggestions, no_advice

import planner as pl
from planner.models.base.gains import gain_text
from planner.models.expert_placement import MODEL
from planner.results.performance import headline_parts
from planner.solvers.expert_placement.reporting.slots import better_slots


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
        # The driver alone takes 469 MiB, so the GPUs and experts must have realistic sizes.
        model["intermediate"] *= 64
        topology["gpu_memory"] = f"{64 * experts * draw.randint(12, 33)} MB"
    elif kind == 2:
        topology["failed_gpus"] = [draw.randrange(4)]
        data["limits"] = {"slots_per_gpu": experts // 4}
    elif kind == 3:
        model["groups"] = 4
    else:
        data["objective"] = "load"
    return data


def codes(result):
    return [warning.code for warning in result.warnings]


def other_slots(question, match):
    setting = f"{match[2]}={match[3]}"
    if question.result.headline.startswith("Use") or "less per GPU" not in match.string:
        question.improved(setting)
    by_eplb = question.changed(setting, "limits.distinct_gpus=false", method="eplb")
    assert f"this plan {match[1]} " in said(by_eplb)


def advised_slots(question, match):
    [(field, value)] = headline_parts(question.result).alternative.overrides.items()
    by_eplb = question.changed(f"{field}={value}", "limits.distinct_gpus=false", method="eplb")
    speedup = question.result.performance.figure.value / by_eplb.performance.figure.value
    assert gain_text(speedup) == match[1]


def fitting_size(question, match):
    settings = ["=".join(pair) for pair in re.findall(r"`(\S+): (\d+)`", match[0])]
    if size := re.search(r"(\d+) GPUs in (\d+) nodes", match[0]):
        settings += [f"topology.gpus={size[1]}", f"topology.nodes={size[2]}"]
    memory = 1e6 * int(question.data["topology"]["gpu_memory"].removesuffix(" MB"))
    assert question.changed(*settings).metrics["memory_per_gpu"] <= 0.8 * memory


def balanced_steps(question, match):
    assert "placement-unbalanced" not in codes(question.changed("objective=step_load"))


def whole_recording(question, match):
    assert "planned without" not in said(question.changed("workload.held_back=0"))


def nearest_replica(question, match):
    assert "SGLang then uses" not in said(question.changed("split=nearest"))


RULES = {
    r"`--set split=nearest` plans for that": nearest_replica,
    r"slots? \| (\S+ \w+) \| \S+ \| by EPLB, with `(\S+): (\d+)`": other_slots,
    r"Use .+ slots? per GPU: (.+) faster than this plan": advised_slots,
    r"To fit the weights with 20 % of the memory free, use .*": fitting_size,
    r"this needs `(\S+): (\d+)`": lambda q, match: q.changed(f"{match[1]}={match[2]}"),
    r"`objective: step_load` counts that": balanced_steps,
    r"`workload.held_back: 0` plans on the whole recording": whole_recording,
    r"Use \w* ?EPLB instead|use the `method` `eplb`": lambda q, _: q.improved(method="eplb"),
    r"but may be out of reach|^lower bound |`balance` may trade load": no_advice,
}


@repeated("seed", range(40), quick=1, in_ci=5)
def test_applying_each_printed_suggestion_has_the_promised_effect(seed):
    followed = apply_suggestions(Question(seeded(seed), method="quick"), RULES)
    assert followed or seed > 0


@pytest.mark.parametrize("has_deepep", [False, True])
def test_the_export_starts_the_all_to_all_or_gives_the_gain_without(has_deepep, tmp_path, caplog):
    settings = ["workload.held_back=0", "workload.tokens_per_pass=8192"]
    settings.append(f"topology.runs_deepep={str(has_deepep).lower()}")
    question = Question(seeded(0), *settings, "model.dense_layers=[]", method="quick")
    assert "The times assume an all-to-all" in said(question.result)
    assert "on the planned loads" in said(question.result)

    pl.export(question.result, "sglang", tmp_path / "map.json")
    if has_deepep:
        assert "--moe-a2a-backend deepep" in caplog.text
        assert "no all-to-all" not in caplog.text
        return

    eplb = question.changed("limits.distinct_gpus=false", method="eplb").metrics
    stated = re.search(r"Against EPLB, that is (\S+) us less \((\S+) us less", caplog.text)
    for name, text in zip(("layer_compute_time", "layer_time"), stated.groups(), strict=True):
        saving = eplb[name] - question.result.metrics[name]
        assert float(text) == pytest.approx(1e6 * saving, rel=0.005)


def test_a_map_made_from_the_held_out_step_does_not_count_as_better():
    draw = np.random.default_rng(0)
    loads = (1000 * draw.lognormal(0, 0.6, (2, 32)) * draw.lognormal(0, 0.4, (5, 2, 32))).round()
    data = {"problem": "expert_placement", "topology": {"gpus": 8}}
    last = pl.solve(data | {"workload": {"loads": loads[-1:].tolist()}}, "eplb")

    data["migration"] = {"placement": last.plan.experts.tolist()}
    result = pl.solve(data | {"workload": {"loads": loads.tolist()}}, "quick")
    assert result.headline.endswith("its gain cannot be measured on this recording.")
    assert "wins only on the held-out steps" in said(result)


def test_slots_that_do_not_speed_up_eplb_are_shown_without_advice():
    row = better_slots(pl.load(seeded(0)).view, "layer_time", "max_to_mean", to_beat=0, rules=())
    assert (row.name, row.is_advised) == ("fewer slots", False)


def test_a_slot_that_costs_memory_is_advised_only_for_a_large_gain():
    template = {"model.base": "mixtral-8x7b", "limits.extra_slots": 0}
    view = pl.load(pl.new("expert_placement"), overrides=template).view
    time = better_slots(view, "layer_time", "max_to_mean", to_beat=1.0, rules=()).figure
    rows = [
        better_slots(view, "layer_time", "max_to_mean", gain * time, ()) for gain in (1.05, 1.15)
    ]
    assert [row.is_advised for row in rows] == [False, True]


def test_a_study_names_trial_plans_only_if_steps_are_held_out():
    assert "trial plans" in MODEL.limitation("step_load", {"evaluation_objective": 1.0})
    assert "time" not in MODEL.limitation("step_load", {"evaluation_objective": 1.0}).lower()
    assert "times" in MODEL.limitation("step_load", {"evaluation_objective": 1, "layer_time": 1})
    assert not MODEL.limitation("step_load", {})
    assert not MODEL.limitation("load", {"evaluation_objective": 1.0})
