"""Each suggestion of `solve` and `explain` is accepted, and has the effect that it states."""

import re
import shlex

import pytest
from click.testing import CliRunner
from repeats import repeated
from sharding_jobs import seeded_job
from suggestions import Question, apply_suggestions, no_advice, settings_in

import planner as pl
from planner.cli.main import main
from planner.models.base.quantities import DURATION, parse
from planner.models.base.readable import readable
from planner.models.hierarchical_sharding.reporting.levels import link_words

TIME = r"(?P<time>[\d.]+ \w+)"
ROUNDING = 0.005
"""Of a figure with three digits."""
SETTINGS = [
    [],
    ["policy.frameworks=[deepspeed]"],
    ["job.framework=megatron"],
    ["policy.frameworks=[any]"],
    ["policy.frameworks=[fsdp2]", "policy.keep=[true]"],
    ["precision.gradients=4"],
    ["limits.memory=20 GB"],
]


def seconds(match):
    return parse(match["time"], DURATION)


def quoted_settings(question, match):
    pairs = re.findall(r"`([\w.]+): ([^`]+)`", match[0])
    return question.changed(*map("=".join, pairs))


def custom_code(question, match):
    assert quoted_settings(question, match).value == pytest.approx(seconds(match), rel=ROUNDING)


def standard_plan(question, match):
    assert question.changed(method=match[1]).value <= 1.01 * question.result.value


def more_memory(question, match):
    metrics = question.result.metrics
    result = question.improved(
        f"limits.memory={2 * (metrics['memory'] + metrics['memory_headroom'])} B"
    )
    assert question.result.value - result.value == pytest.approx(seconds(match), rel=ROUNDING)


def more_bandwidth(question, match):
    instance = pl.load(question.data, overrides=question.overrides)
    machine = instance.view.machine
    level = [link_words(machine, at) for at in range(len(machine.names))].index(match[1])
    change = f"topology.levels[{level}].unit_bandwidth={2 * machine.unit_bandwidth[level]} B/s"
    faster = pl.solve(question.result.instance.data, overrides=[change])
    assert question.result.value - faster.value >= seconds(match) * (1 - ROUNDING)


def other_limit(question, match):
    changed = question.changed(match[1])
    assert changed.value <= 1.01 * question.result.value
    assert changed.metrics["memory"] != question.result.metrics["memory"]


PROSE_RULES = {
    rf"With custom code \(.*\), a step takes {TIME}": custom_code,
    r"within 1 %: `--method (\w+)`": standard_plan,
    rf"Twice the usable memory saves the best plan {TIME}": more_memory,
    rf"Twice the achieved rate (.*) saves at least {TIME}": more_bandwidth,
    r"[Ss]et `[\w.]+: [^`]+`": quoted_settings,
    r"which Trainer's FSDP would reduce in 2 bytes": no_advice,
    r"A plan .*: --set '(limits.memory=.*)'": other_limit,
}
"""Remarks and bottlenecks, whose changes exist only as text."""


def follow_fix(question, fix):
    words = shlex.split(fix.usage)
    if fix.command:
        command = [*words[1:], "-o", "trained.json"]
        assert CliRunner().invoke(main, command, catch_exceptions=False).exit_code == 0
        changed = pl.Result.load("trained.json")
    else:
        changed = question.improved(*words[1::2])
    assert changed.value <= fix.step_time * (1 + ROUNDING)


def follow_upgrade(question, reason):
    changed = question.improved(*settings_in(reason.message))
    assert reason.message.startswith(f"{readable(changed.value, DURATION)} per step")


def follow_all(question):
    """Follow the advice that has a record, then that in the other texts; return its texts."""
    explanation = pl.explain(question.result)
    followed = []
    for fix in filter(None, [*explanation.fixes, explanation.faster]):
        follow_fix(question, fix)
        followed.append(f"{fix.label}: {fix.usage}")
    for reason in explanation.reasons:
        if reason.code == "upgrade":
            follow_upgrade(question, reason)
            followed.append(reason.message)

    # A headline starts with "Use", and a note of the loader with "Set explicitly".
    settled = {re.escape(text): no_advice for text in followed}
    settled["^(Use|Set explicitly,) "] = no_advice
    return followed + apply_suggestions(question, PROSE_RULES | settled)


@repeated("seed", range(12), quick=0, in_ci=3)
def test_applying_each_printed_suggestion_has_the_promised_effect(seed, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    is_overloaded = seed % 3 == 2
    data = seeded_job(seed + 100, state_share=1.0 if is_overloaded else None)
    question = Question(data, *SETTINGS[seed % len(SETTINGS)])
    assert follow_all(question) or question.result.is_infeasible


@pytest.mark.exhaustive
def test_the_memory_limit_is_a_bottleneck_although_some_is_free(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    job = {"sequence": 3584, "global_batch": 128}
    data = seeded_job(0) | {"cluster": "p4d.24xlarge:4", "model": "qwen3-32b", "job": job}
    followed = follow_all(Question(data, "policy.secondary=true"))
    assert any("usable memory" in suggestion for suggestion in followed)
