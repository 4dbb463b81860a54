"""A quoted baseline has the value that the evaluator gives its plan, and keeps the requirements.

If it breaks one, the answer names the field. Means over ECMP hashes and shortest paths have no
plan, and are compared with oracles in `tests/flow_splitting`.
"""

import random
from functools import partial

import networkx as nx
import pytest
import seeded_questions as questions

import planner as pl
from planner.results.performance import headline_parts
from planner.solvers.entanglement_scheduling.reporting import rows


@pytest.fixture(autouse=True)
def without_causes(monkeypatch):
    """Leave out why demands are rejected, which takes far longer than the baselines."""
    monkeypatch.setattr(rows, "EXPLAINED", 0)


def sharding(rng):
    data = questions.sharding(rng)
    policies = [
        {},
        {"frameworks": ["deepspeed"]},
        {"frameworks": ["megatron_fsdp"]},
        {"keep": [True]},
    ]
    limits = {"memory": f"{rng.randint(30, 75)} GiB", "communicators": rng.choice([None, 1, 2])}
    return data | {"policy": rng.choice(policies), "limits": limits}


def training(rng):
    data = questions.training(rng)
    data["search"]["every_cluster"] = rng.random() < 0.3
    return data | {"limits": {"memory_share": rng.choice([0.6, 0.8, 0.92])}}


def wan(rng):
    data = questions.wan(rng)
    demand = data["workload"]["demands"][0]
    paths = list(nx.all_simple_paths(data["topology"], demand["from"], demand["to"]))
    return data | rng.choice([{}, {"pin": {"flow0": rng.choice(paths)}}])


def experts(rng):
    data = questions.experts(rng)
    data["limits"]["distinct_gpus"] = rng.random() < 0.5
    if rng.random() < 0.6:
        data["pin"] = {f"expert_{expert}": "gpu_3" for expert in rng.sample(range(8), 2)}
    if rng.random() < 0.5:
        slots = 4 * (2 + data["limits"]["extra_slots"])
        data["migration"] = {"placement": [[slot % 8 for slot in range(slots)]]}
        data["limits"] |= rng.choice([{"moves": 4}, {"moves_per_gpu": 2}])
    return data


def gossip(rng):
    data = questions.gossip(rng, ("a2cid2", "dadao", "dsgd", "gradient_tracking"))
    limits = [{}, {"max_rate": 0}]
    if data["algorithm"] in ("a2cid2", "dadao"):
        limits += [{"max_rate": 0.2}, {"min_rate": 1}]
    rng.choice(data["topology"]["edges"]).update(rng.choice(limits))
    return data


def quantum(rng, mode):
    data = questions.quantum(rng, mode)
    data["hardware"]["swap_error"] = rng.choice([0.01, 0.05, 0.1])
    data["workload"]["demands"][-1]["mandatory"] = rng.random() < 0.3
    if mode == "timetable":
        data["protocols"] = {"distillation": []}  # Its search would take seconds.
        data["limits"] = {"jitter": rng.choice(["windows", "windows", "zero"])}
    return data


QUESTIONS = {
    "sharding": sharding,
    "training": training,
    "wan": wan,
    "experts": experts,
    "gossip": gossip,
    "timetable": partial(quantum, mode="timetable"),
    "reservations": partial(quantum, mode="reservations"),
}


def evaluated(data, result, quoted):
    """Return the evaluation of the plan behind a quoted baseline."""
    (baseline,) = (x for x in headline_parts(result).baselines if x.name == quoted.description)
    if baseline.method == "eplb":  # The method refuses the requirements that EPLB does not know.
        free = {"pin": {}, "limits.moves": None, "limits.moves_per_gpu": None}
        plan = pl.solve(data, "eplb", overrides=free).plan
        return pl.evaluate(data, plan)
    if baseline.method == "plain_reservations":  # A timetable is compared with the other mode too.
        return pl.solve(data, baseline.method, overrides={"mode": "reservations"})
    if baseline.plan is None:
        return pl.solve(data, baseline.method, options=baseline.options)
    if "in FSDP2" in quoted.description:
        changes = {"policy.frameworks": ["fsdp2"], "job.framework": "megatron"}  # Its kernels stay.
        return pl.evaluate(data, baseline.plan(), overrides=changes)
    return pl.evaluate(baseline.instance or result.instance, baseline.plan())


@questions.seeded(
    QUESTIONS, quick=["wan", "experts", "gossip"], further=[("timetable", 12), ("timetable", 32)]
)
def test_a_quoted_baseline_is_evaluated_and_keeps_the_requirements(name, seed):
    rng = random.Random(seed)
    for _ in range(20):  # Some questions have no plan, or no feasible baseline.
        data = QUESTIONS[name](rng)
        result = pl.solve(data)
        if result.performance and result.performance.baseline:
            break
    for quoted in (result.performance.baseline, *result.performance.other_baselines):
        if quoted.name == "shortest paths":
            continue
        own = evaluated(data, result, quoted)
        for violation in own.violations:
            assert f"`{violation.constraint}`" in quoted.note
        assert quoted.objective == pytest.approx(own.value)
        if not own.violations:
            assert quoted.value == pytest.approx(own.performance.figure.value)
