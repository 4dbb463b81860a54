"""The search and bounds of cost model 2 against brute force, on every kind of placement."""

from itertools import combinations, islice, pairwise, product

import numpy as np
import pytest
from random_switches import random_switches
from reference_optima.heterogeneous_training import optimum, plans_of
from repeats import repeated

import planner as pl
from planner.models.heterogeneous_training import check_certificate, evaluate
from planner.models.heterogeneous_training.costs.places import Part, Place
from planner.models.heterogeneous_training.proofs.certificate import (
    ExhaustionCertificate,
    PeriodCertificate,
)
from planner.models.heterogeneous_training.proofs.effort import Effort
from planner.models.heterogeneous_training.proofs.layouts.exhaustion import fastest_plan
from planner.models.heterogeneous_training.proofs.layouts.period.sweep import is_open
from planner.models.heterogeneous_training.proofs.layouts.table import table_of
from planner.models.heterogeneous_training.search_space.critical_paths import path_bounds
from planner.models.heterogeneous_training.search_space.factory import PipelineFactory
from planner.models.heterogeneous_training.search_space.placements import SCOPE
from planner.models.heterogeneous_training.view import Configuration


def job(seed, layers=None, **search):
    """Return a small instance in which memory, sends and gradients all matter."""
    rng = np.random.default_rng(seed)

    def pick(*values):
        return values[rng.integers(len(values))]

    def some(low, high, unit):
        return f"{low * (high / low) ** rng.random():.3e} {unit}"

    names = "abc"[: pick(1, 2, 2, 3)]
    model = {
        "layers": layers or pick(6, 8, 11, 14),
        "hidden": 2048,
        "heads": 16,
        "sequence": 4096,
        "vocabulary": pick(1024, 32768),
        "tied": pick(False, True),
    }
    experts = {"experts": 4, "experts_per_token": 2, "expert_feed_forward": 4096}
    model |= pick({}, {}, experts, experts | {"dense_layers": pick([0], [0, 1, 2], [1, 3])})
    model |= pick({}, {}, {"window": 128, "full_attention_every": 2})
    if "experts" in model and rng.random() < 0.3:
        model["prediction_layers"] = 1
    clusters = [
        {
            "name": name,
            "nodes": pick(1, 2, 3, 4),
            "gpus_per_node": pick(1, 2, 2, 4),
            "nodes_per_domain": pick(1, 1, 2),
            "speed": pick(1, 1, 0.8),
            "gpu": {
                "memory": some(3, 30, "GB"),
                "peak": some(60, 200, "TFLOP/s"),
                "memory_bandwidth": "1 TB/s",
            },
            "nics": [
                {"fabric": name, "protocol": "ib", "bandwidth": some(1, 30, "GB/s")},
                {"fabric": "eth", "protocol": "tcp", "bandwidth": some(0.5, 30, "GB/s")},
            ],
        }
        for name in names
    ]
    if seed % 2:  # Dies on a mesh, whose rings are not slower the larger they are.
        package = {"dies": 2, "bandwidth": f"{3 ** (seed % 5)} GB/s"}
        clusters[0]["gpu"] |= {"link": "mesh", "link_bandwidth": "9 GB/s", "package": package}
    for cluster in clusters if seed % 3 == 2 else ():
        cluster["switches"] = {
            x: random_switches(seed, cluster["gpus_per_node"]) for x in (cluster["name"], "eth")
        }
    link = {"a": "a", "b": "b", "trunk": some(1, 80, "GB/s"), "latency": some(0.01, 5, "ms")}
    offered = {
        "tensor": pick([1], [1, 2]),
        "micro_batch": [1],
        "pipeline": [1, 2, 3, 4, 5],
        "interleave": [1, 2, 3],
        "mixed_stages": pick(False, True, True),
        **pick({}, {}, {}, {"extra_warmup": 1}, {"per_stage": [pick("tensor", "recompute")]}),
    }
    return pl.load(
        {
            "problem": "heterogeneous_training",
            "schema_version": 1,
            "name": "sample",
            "clusters": clusters,
            "links": [link] * (len(names) > 1),
            "model": model,
            "training": {
                "global_batch": pick(4, 12, 24, 60),
                "collectives": pick("flat", "flat", "best"),
                "overlap_gradients": pick(False, True),
                "overlap_experts": pick(False, True),
                "framework": pick(None, None, "torchtitan", "other"),
            },
            "search": offered | search,
        }
    )


def some_settings(instance, count, seed):
    """Yield random settings, each alone as the table has it and as degrees."""
    table = table_of(instance.view)
    configs = table.configurations(np.arange(len(table.bounds)))
    for at in np.random.default_rng(seed).permutation(len(configs.bound))[:count]:
        one = configs.take(np.array([at]))
        yield one, next(table.degrees(one))


def free_places(view, degrees, rng):
    """Return stages on random clusters in random order, some mixed; `None` if the GPUs run out."""
    replicas, free, places = degrees.data * degrees.context, [0] * len(view.clusters), []
    shares = []
    for _ in range(degrees.stages):
        tensor = int(rng.choice(degrees.tensors))
        if not shares or rng.random() < 0.6:
            shares, needed = [], replicas
            whole = not view.may_mix or rng.random() < 0.5
            for at in rng.permutation(len(free)).tolist():
                left = (view.clusters[at].gpus - free[at]) // tensor
                most = min(left, needed)
                taken = most * (most == needed) if whole else int(rng.choice([most, most // 2]))
                shares += [(at, taken)] * (taken > 0)
                needed -= max(taken, 0)
            if needed:
                return None
        parts = []
        for at, taken in shares:
            first = free[at] + -free[at] % tensor
            free[at] = first + taken * tensor
            parts.append(Part(at, first, taken))
        places.append(Place(tensor, tuple(parts)))
    fits = all(used <= cluster.gpus for used, cluster in zip(free, view.clusters, strict=True))
    return places if fits else None


def partitions(pipeline):
    total = pipeline.view.layers
    cuts = combinations(range(1, total), pipeline.stages - 1)
    layers = np.array([[b - a for a, b in pairwise((0, *cut, total))] for cut in cuts])
    return layers[(layers >= pipeline.min_layers).all(axis=1)]


@pytest.mark.exhaustive
@repeated("seed", range(30), quick=(0, 1, 2))
def test_no_free_placement_beats_the_period_bound(seed):
    instance, rng = job(seed), np.random.default_rng(seed)
    view, table, factory = instance.view, table_of(instance.view), PipelineFactory(instance.view)
    for one, degrees in some_settings(instance, 14, seed):
        best = None
        drawn = (free_places(view, degrees, rng) for _ in range(25))
        for places in {tuple(places) for places in drawn if places}:
            extras = [view.search.extra_warmup * (degrees.interleave == 1)] * (len(places) - 1)
            if pipeline := factory.build(degrees, places, [*extras, 0]):
                layers = partitions(pipeline)
                costs = pipeline.stage_costs(layers)
                times = pipeline.simulate(costs)
                assert (path_bounds(pipeline, costs) <= times * (1 + 1e-12)).all()
                times[(costs.excess_memory > 0).any(axis=0)] = np.inf
                if times.min() < (best[0] if best else np.inf):
                    best = times.min(), pipeline.plan(layers[times.argmin()])
        if best:
            seconds, plan = best
            found = evaluate(instance, plan)
            assert not found.violations
            assert found.objective.value == pytest.approx(seconds, rel=1e-12)
            assert table.shortfall[one.family[0]] <= 0
            assert one.bound[0] <= seconds, plan
            assert is_open(table.relaxation(one), np.array([seconds]), lambda: None)[0], plan


@pytest.mark.exhaustive
@repeated("seed", range(15), quick=(0, 1, 2))
def test_exhaustive_search_finds_the_best_plan_of_a_configuration(seed):
    instance = job(seed, layers=6)
    factory = PipelineFactory(instance.view)
    for _, x in some_settings(instance, 8, seed):
        setting = Configuration(
            x.tensors, x.data, x.micro_batch, x.interleave, x.recomputes, True, x.stages
        )
        further = ("context", "expert", "expert_tensor", "sharding", "shard_group", "loss_chunks")
        plans = plans_of(instance.view, setting, **{name: getattr(x, name) for name in further})
        if len(plans := list(islice(plans, 151))) <= 150:
            found = (evaluate(instance, plan) for plan in plans)
            in_scope = (y for y in found if not y.violations and y.scope == SCOPE)
            best = min((y.objective.value for y in in_scope), default=np.inf)
            exhausted = fastest_plan(factory, x, best * (1 + 1e-11), Effort())
            assert (exhausted.time if exhausted else np.inf) == pytest.approx(best, rel=1e-12)


@repeated("seed", [*range(6), 39], quick=(3,))
def test_the_search_finds_the_optimum(seed):
    few = {"pipeline": [1, 2], "interleave": [1, 2], "data": [2], "context": [1], "expert": [1, 2]}
    instance = job(seed, layers=4, **few, expert_tensor=1, shard_group=2, recompute="none")
    result = pl.solve(instance)

    # The proof holds for the first expert load at which some plan fits.
    best = next(filter(None, map(optimum, instance._attempts())), None)
    assert result.verified
    if best is None:
        assert result.status == "infeasible" or result.bound_scope is None
    elif result.bound_scope is None:
        assert result.bound <= result.value <= best * (1 + 1e-9)
    else:
        assert (result.status, result.value) == ("optimal", pytest.approx(best, rel=1e-9))


@pytest.fixture(scope="module")
def two_stages(shipped):
    """An instance and its optimum."""
    instance = shipped("ib_roce_7b5", "search.pipeline=2", "search.micro_batch=1")
    return instance, pl.solve(instance).value


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("kind", "value"), list(product([PeriodCertificate, ExhaustionCertificate], [1 + 1e-7, None]))
)
def test_false_claims_are_refused(two_stages, kind, value):
    instance, best = two_stages
    claim = kind(value=value and value * best)
    assert [x.code for x in check_certificate(instance, claim).violations] == ["certificate-value"]


@pytest.mark.parametrize(
    ("changes", "field", "words"),
    [
        ("search.data=7", "training.global_batch", "divides the global batch"),
        ("search.context=128", "search", "need 128 GPUs"),
        ("search.expert=128", "search.expert", "need 128 GPUs"),
        ("search.interleave=64", "search.interleave", "too few for 128 chunks"),
        ("search.tensor=7", "search.tensor", "must divide the attention heads"),
        ("clusters[0].nodes=0 clusters[1].nodes=0", "clusters", "No cluster has a node"),
        (
            "search.every_cluster=true search.mixed_stages=false search.pipeline=1",
            "search.every_cluster",
            "fewer stages than clusters",
        ),
    ],
)
def test_the_reason_names_the_field_that_excludes_every_configuration(
    shipped, changes, field, words
):
    reason = pl.solve(shipped("ib_roce_7b5", *changes.split())).why[0]
    assert reason.constraint == field
    assert words in reason.message


@pytest.mark.parametrize(
    ("sequence", "search", "largest"),
    [
        (512, {}, 64),
        (512, {"micro_batch_tokens": 32_768}, 64),
        (8192, {"micro_batch_tokens": 32_768}, 8),
        (512, {"micro_batch_tokens": 32_768, "micro_batch": 2}, 2),
    ],
)
def test_short_sequences_may_have_larger_micro_batches(sequence, search, largest):
    parts = {"cluster": {"base": "dgx_h100", "nodes": 1}, "model": "llama-3-8b", "search": search}
    job = {"sequence": sequence, "global_batch": 512}
    instance = pl.instance("heterogeneous_training", **parts, job=job)
    assert instance.view.micro_batches[-1] == largest
