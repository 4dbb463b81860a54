"""Every suggestion of a training answer is accepted, and has the effect that it states."""

import random
import re

import pytest
from narrow_search import NARROW
from repeats import repeated
from suggestions import Question, apply_suggestions, no_advice, settings_in

import planner as pl
from planner.models.base.quantities import DURATION, parse

TIME = r"([\d.]+ (?:ms|s|min))"
ROUNDING = 0.006
"""Times are printed with three digits."""


def seeded_data(seed):
    """Return a job on one or two rooms; some do not fit, or leave GPUs idle."""
    rng = random.Random(seed)
    ethernet = {"fabric": "eth", "profile": rng.choice(["TCP-10", "TCP-25", "TCP-100"])}
    pools = []
    for name in "ab"[: rng.choice([1, 2, 2, 2])]:
        own = {"fabric": name, "profile": rng.choice(["HDR", "RoCE-100"]), "count": 2}
        gpu = rng.choice(["H100-80G", "A100-80G", "A100-40G"])
        pools.append(
            {"name": name, "gpu": gpu, "nodes": rng.randint(1, 3), "nics": [own, ethernet]}
        )

    links = []
    if len(pools) > 1 and rng.random() < 0.4:
        links.append({"a": "a", "b": "b", "trunk": "5 Gbit/s"})
    return {
        "problem": "heterogeneous_training",
        "cluster": {"pools": pools, "links": links},
        "model": rng.choice(["llama-3.2-3b", "llama-3-8b", "llama-2-13b", "mixtral-8x7b"]),
        "job": {"sequence": 2048, "global_batch": rng.choice([64, 100, 128])},
        "search": NARROW | {"pipeline": [1, 2, 4], "tensor": [1, 2, 4]},
    }


def nics_of(question):
    """Yield the path, the pool and the record of each NIC."""
    for index, pool in enumerate(pl.load(question.data).clusters):
        for position, nic in enumerate(pool.nics):
            yield f"cluster.pools[{index}].nics[{position}]", pool, nic


def faster_trunk(question, match):
    assert question.improved(*settings_in(match.string)).value < question.result.value


def unlimited_trunk(question, match):
    result = question.improved("cluster.links[0].trunk=null")
    assert result.value <= (1 + ROUNDING) * parse(match[1], DURATION)


def faster_network(question, match):
    settings = []
    if question.data["cluster"]["links"]:
        settings.append("cluster.links[0].trunk=null")
    for path, _, nic in nics_of(question):
        settings.append(f"{path}.bandwidth={10 * nic.bandwidth} B/s")
        settings.append(f"{path}.efficiency={nic.efficiency}")
    assert question.improved(*settings).value <= (1 + ROUNDING) * parse(match[1], DURATION)


def faster_nics(question, match):
    reasons = pl.explain(question.result).reasons
    where = next(reason.where for reason in reasons if reason.message == match.string)
    settings = []
    for path, pool, nic in nics_of(question):
        names = f"all NICs on {nic.fabric}", f"the NICs of {pool.name} on the fabric {nic.fabric}"
        if where.removesuffix(" and the trunks") in names:
            settings.append(f"{path}.bandwidth={2 * nic.bandwidth} B/s")
            settings.append(f"{path}.efficiency={nic.efficiency}")
    if where.endswith(" and the trunks"):
        settings.append(f"cluster.links[0].trunk={2 * pl.load(question.data).links[0].trunk} B/s")

    saved = question.result.value - question.improved(*settings).value
    assert saved >= (1 - ROUNDING) * parse(match[1], DURATION)


def more_memory(question, match):
    pools = enumerate(pl.load(question.data).clusters)
    settings = [f"cluster.pools[{i}].gpu.memory={2 * pool.gpu.memory:.0f} B" for i, pool in pools]
    assert question.improved(*settings).value <= (1 + ROUNDING) * parse(match[1], DURATION)


def slower_tcp(question, match):
    halved = {
        f"{path}.efficiency": nic.efficiency / 2
        for path, _, nic in nics_of(question)
        if nic.protocol == "tcp"
    }
    result = pl.evaluate(pl.load(question.data, overrides=halved), question.result.plan)
    assert result.value == pytest.approx(parse(match[1], DURATION), rel=ROUNDING)
    assert result.performance.gain < 1


def other_batch(question, match):
    result = question.improved(match[1])
    gain = result.metrics["tokens_per_second"] / question.result.metrics["tokens_per_second"] - 1
    assert round(100 * gain) >= int(match[2])


def example_settings(question, match):
    for setting in settings_in(match[0]):
        assert pl.load(question.data, overrides=[setting]) != pl.load(question.data)


def fix_that_fits(question, match):
    result = question.changed(*settings_in(match.string))
    stated = float(match[1].replace(",", ""))
    assert result.metrics["tokens_per_second"] == pytest.approx(stated, rel=ROUNDING)


RULES = {
    r"For example, plan with .*": example_settings,
    r"^with.*, at ([\d,.]+) tokens/s.*": fix_that_fits,
    r"To plan for twice the rate, solve with `--set": faster_trunk,
    rf"If no `trunk` limits .* at most {TIME}": unlimited_trunk,
    rf"On a faster network, with 10 times .* at most {TIME}": faster_network,
    rf"saves {TIME} per step": faster_nics,
    rf"At half the assumed TCP rate, this plan takes {TIME}.* Give the measured": slower_tcp,
    r"`(\w+\.global_batch=\d+)`.* gives (\d+) % more samples": other_batch,
    rf"With twice the memory per GPU, another plan takes {TIME}": more_memory,
    r"may allocate": no_advice,
    r"a mixed one may be slower": no_advice,
    r"Dividing the layers again would then gain": no_advice,
}


@repeated("seed", [0, 1, 3, 38, 2, *range(4, 10)], quick=0, in_ci=4)
def test_applying_each_printed_suggestion_has_the_promised_effect(seed):
    followed = apply_suggestions(Question(seeded_data(seed)), RULES)
    assert followed or seed != 0


@pytest.mark.exhaustive
@pytest.mark.parametrize("trunk", [None, "1 Gbit/s"])
def test_gpus_that_slow_nics_keep_idle_are_explained_by_the_network(trunk):
    nics = [{"fabric": "eth", "profile": "TCP-10"}]
    pools = [{"name": name, "gpu": "H100", "nodes": 1, "nics": nics} for name in "ab"]
    links = [{"a": "a", "b": "b", "trunk": trunk}] if trunk else []
    data = {
        "problem": "heterogeneous_training",
        "cluster": {"pools": pools, "links": links},
        "model": "qwen3-1.7b",
        "job": {"sequence": 4096, "global_batch": 256},
        "search": NARROW | {"pipeline": [1, 2], "tensor": [1]},
    }
    question = Question(data)
    reasons = pl.explain(question.result).reasons
    message = next(reason.message for reason in reasons if reason.code == "gpus-idle")

    match = re.search(rf"On a faster network, .* uses all and a step takes at most {TIME}", message)
    assert match, message
    assert ("no `trunk` limit" in message) == bool(trunk)
    faster_network(question, match)


@pytest.mark.exhaustive
def test_nics_and_a_trunk_in_series_are_upgraded_together_with_layers_moved():
    def pool(name, nodes, gpus, gpu, own, ethernet):
        nics = [{"fabric": name, "profile": own, "count": gpus // 2}]
        nics.append({"fabric": "eth", "profile": ethernet})
        return {"name": name, "nodes": nodes, "gpus_per_node": gpus, "gpu": gpu, "nics": nics}

    pools = [
        pool("ib", 12, 4, "H100-80G", "NDR", "TCP-25"),
        pool("roce", 4, 8, "H200", "RoCE-400", "TCP-100"),
    ]
    links = [{"a": "ib", "b": "roce", "trunk": "100 Gbit/s", "latency": "200 us"}]
    data = {
        "problem": "heterogeneous_training",
        "cluster": {"pools": pools, "links": links},
        "model": "qwen3-32b",
        "job": {"sequence": 4096, "global_batch": 1024},
    }

    def plan(*layers):
        places = [("roce", 0), ("roce", 16), ("ib", 0), ("ib", 16), ("ib", 32)]
        stages = [
            {"hosts": [{"cluster": name, "replicas": 8, "first_gpu": first}], "layers": count}
            for (name, first), count in zip(places, layers, strict=True)
        ]
        degrees = {"data": 8, "context": 2, "micro_batch": 1, "sharding": "optimizer"}
        return {"kind": "pipeline", "stages": stages, "spread": ["ib", "roce"], **degrees}

    result = pl.evaluate(data, plan(15, 12, 11, 14, 12))
    best, *others = (x for x in pl.explain(result).reasons if x.code == "link-worth")
    assert best.where == "all NICs on eth and the trunks"
    assert "all NICs on eth" not in [reason.where for reason in others]

    doubled = {"cluster.links[0].trunk": "200 Gbit/s"}
    for index, cluster in enumerate(pl.load(data).clusters):
        nic = cluster.nics[1]
        doubled[f"cluster.pools[{index}].nics[1].bandwidth"] = f"{2 * nic.bandwidth} B/s"
        doubled[f"cluster.pools[{index}].nics[1].efficiency"] = nic.efficiency
    upgraded = pl.evaluate(pl.load(data, overrides=doubled), plan(14, 13, 12, 13, 12))
    stated = parse(re.search(TIME, best.message)[1], DURATION)
    assert stated == pytest.approx(result.value - upgraded.value, rel=ROUNDING)
