"""Bounds and searches for profiles against every placement, also those that re-enter clusters."""

import math
from itertools import combinations, groupby, pairwise, product

import numpy as np
import pytest
from repeats import ALL, repeated

import planner as pl
from planner.models.heterogeneous_training import check_certificate
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.proofs.certificate import (
    PooledCertificate,
    WorkCertificate,
)
from planner.models.heterogeneous_training.proofs.check import work_bound
from planner.models.heterogeneous_training.proofs.effort import Effort
from planner.models.heterogeneous_training.proofs.grids.exhaustion import faster_grid
from planner.models.heterogeneous_training.proofs.profiles.families import family_groups
from planner.models.heterogeneous_training.proofs.profiles.pooled.labelling import (
    bounds_factory,
    search_labels,
)
from planner.models.heterogeneous_training.proofs.profiles.pooled.pools import Pools
from planner.models.heterogeneous_training.simulation.iteration import Iteration


def zoned(seed, clusters=3, layers=4):
    """Return clusters of two kinds of GPU in two regions, priced as Sailor does."""
    rng = np.random.default_rng(seed)
    tensors = [[1], [1, 2]][seed % 2]
    names = "abcd"[:clusters]
    region = dict(zip(names, rng.integers(2, size=clusters), strict=True))

    def profile(gpu, tensor):
        rows = [
            {
                "forward": f"{rng.uniform(2, 6) * (1 + (gpu == 'slow')) / tensor} ms",
                "backward": f"{rng.uniform(4, 12) / tensor} ms",
                "update": f"{rng.uniform(1, 5)} ms",
                "parameters": rng.choice([1e7, 4e7]) / tensor,
                "activations": f"{rng.uniform(50, 500)} MB",
                "output": f"{rng.uniform(1, 20)} MB",
            }
            for _ in range(layers)
        ]
        return {"gpu": gpu, "tensor": tensor, "layers": rows}

    def fit(a, b):
        rate = rng.uniform(7, 9) / (1 if region[a] == region[b] else 4)
        return [0.02 * rate * rng.random(), 0.1 * rate * rng.random(), rate]

    return {
        "problem": "heterogeneous_training",
        "schema_version": 1,
        "name": "zoned",
        "clusters": [
            {
                "name": name,
                "nodes": 1,
                "gpus_per_node": int(rng.integers(1, 3)),
                "gpu": {
                    "name": str(rng.choice(["fast", "slow"])),
                    "memory": f"{rng.choice([4.5, 8])} GB",
                },
            }
            for name in names
        ],
        "profiles": [profile(*pair) for pair in product(("fast", "slow"), tensors)],
        "training": {"global_batch": int(rng.choice([2, 5, 24])), "pad": True},
        "search": {
            "data": [1, 2, 3],
            "per_stage": ["tensor"] * (seed % 3 > 0),
            "mixed_stages": seed % 5 > 0,
        },
        "sailor_network": [
            {"sender": a, "senders": x, "receiver": b, "receivers": y, "coefficients": fit(a, b)}
            for a, x, b, y in product(names, tensors, repeat=2)
        ],
    }


def wired(seed):
    """Return the same clusters on NICs and links, with the options of 1F1B."""
    values, rng = zoned(seed, clusters=2 + seed % 2, layers=3), np.random.default_rng(seed + 1_000)
    del values["sailor_network"]
    for cluster in values["clusters"]:
        rates = {cluster["name"]: rng.uniform(5, 20), "eth": rng.uniform(1, 5)}
        cluster["nics"] = [
            {"fabric": name, "protocol": "tcp", "bandwidth": f"{x} GB/s"}
            for name, x in rates.items()
        ]
        cluster["gpu"] |= {"memory": f"{rng.choice([1.5, 3])} GB", "link_bandwidth": "30 GB/s"}
    values["clusters"][0]["nodes"] = 2 - seed % 2
    values["links"] = [
        {"a": "a", "b": "b", "trunk": f"{rng.uniform(0.5, 5)} GB/s", "latency": "1 ms"}
    ]
    values["training"] |= {
        "collectives": str(rng.choice(["flat", "best"])),
        "overlap_gradients": bool(rng.random() < 0.3),
        **({"framework": "megatron"} if seed % 3 == 0 else {}),
    }
    values["search"] |= {
        "data": [1, 2] if seed % 4 else [3, 4],
        "recompute": str(rng.choice(["none", "full"])),
        "sharded_optimizer": bool(rng.random() < 0.3),
    }
    return values


def free_replicas(view, tensor, free, count):
    """Yield cluster and first GPU of so many replicas, with the GPUs that stay free."""
    if not count:
        yield (), free
        return
    for at, first in sorted(free):
        group = {(at, first + x) for x in range(tensor)}
        # In Sailor's form the GPUs of a cluster are alike.
        is_repeated = view.sailor_fits and view.clusters[at].gpus == 2 and first and (at, 0) in free
        if first % tensor or not group <= free or view.cannot_run(at, tensor, 1) or is_repeated:
            continue
        for others, left in free_replicas(view, tensor, free - group, count - 1):
            yield ((at, first), *others), left


def hosts_of(view, tensor, replicas):
    """Return one host for each run of consecutive replicas."""
    runs = groupby(enumerate(replicas), lambda x: (x[1][0], x[1][1] - x[0] * tensor))
    return [
        {"cluster": view.clusters[at].name, "first_gpu": own[0][1][1], "replicas": len(own)}
        for (at, _), run in runs
        for own in [list(run)]
    ]


def free_layouts(view, family, free, most):
    """Yield tensor degree and hosts of up to `most` stages: each replica on any free GPUs."""
    for tensor in family.tensors if most else ():
        for replicas, left in free_replicas(view, tensor, free, family.data):
            if view.may_mix or len({at for at, _ in replicas}) == 1:
                stage = tensor, hosts_of(view, tensor, replicas)
                yield [stage]
                for later in free_layouts(view, family, left, most - 1):
                    yield [stage, *later]


def fastest(view, family):
    """Return the least seconds of a family over all placements and cuts."""
    gpus = {(at, x) for at, cluster in enumerate(view.clusters) for x in range(cluster.gpus)}
    best, (recompute,) = math.inf, family.recomputes
    for layout in free_layouts(view, family, gpus, view.layers):
        for cuts in combinations(range(1, view.layers), len(layout) - 1):
            spans = pairwise((0, *cuts, view.layers))
            stages = [
                {"tensor": tensor, "hosts": hosts, "layers": end - start, "recompute": recompute}
                for (tensor, hosts), (start, end) in zip(layout, spans, strict=True)
            ]
            plan = PipelinePlan(data=family.data, sharded_optimizer=family.sharded, stages=stages)
            played = Iteration(view, plan)
            if all(stage.memory <= stage.memory_limit for stage in played.stages):
                best = min(best, played.time)
    return best


@repeated("is_wired", [False, True], quick=1, in_ci=ALL)
@repeated("seed", range(16), quick=[2], in_ci=(1, 2, 15))
def test_the_pooled_bound_holds_for_every_placement(seed, is_wired):
    instance = pl.load(wired(seed) if is_wired else zoned(seed, 3 + (seed % 7 == 6)))
    view, pools = instance.view, Pools(instance.view)
    best = {family: fastest(view, family) for family in view.families()}
    for family, datas in family_groups(view):
        least = min(best[family._replace(data=data)] for data in datas)
        for ceiling, width in ((least * (1 + 1e-9), None), (math.inf, None), (2 * least, 1)):
            outcome = search_labels(bounds_factory(pools)(family, datas, Effort()), ceiling, width)
            assert outcome.bound <= least * (1 + 1e-12)
    optimum = min(best.values())
    assert work_bound(instance) <= optimum
    result = pl.solve(instance)
    assert result.verified
    assert (
        optimum * (1 - 1e-12) <= (result.value or math.inf) <= (1.3 if is_wired else 1.05) * optimum
    )


@pytest.mark.exhaustive
def test_pooled_bound_is_exact_on_one_cluster():
    """Five stages, so that the first is charged with its send twice."""
    values = zoned(0, clusters=1, layers=7)
    values["clusters"][0] |= {
        "nodes": 5,
        "gpus_per_node": 1,
        "gpu": {"name": "fast", "memory": "40 GB"},
    }
    values["search"] |= {"pipeline": [5], "data": [1]}
    instance = pl.load(values)
    times = [
        pl.evaluate(instance, PipelinePlan(stages=stages)).value
        for cuts in combinations(range(1, 7), 4)
        for stages in [
            [{"hosts": [{"cluster": "a"}], "layers": b - a} for a, b in pairwise((0, *cuts, 7))]
        ]
    ]
    result = pl.solve(instance)
    assert (result.status, result.certificate.kind, result.bound_scope) == (
        "optimal",
        "pooled",
        None,
    )
    assert result.value == pytest.approx(min(times), rel=1e-12)
    for value in (None, result.value * (1 + 1e-7)):
        refused = check_certificate(instance, PooledCertificate(value=value))
        assert [x.code for x in refused.violations] == ["certificate-value"]


def test_pooled_certificate_needs_profiles(shipped):
    refused = check_certificate(shipped("two_towers"), PooledCertificate(value=1))
    assert [x.code for x in refused.violations] == ["certificate-kind"]


def test_an_understated_work_certificate_proves_its_stated_bound(shipped):
    checked = check_certificate(shipped("one_f_one_b_order"), WorkCertificate(value=2.0))
    assert checked.bounds == {"iteration_time": pytest.approx(2.0)}


@pytest.mark.parametrize("kind", ["pooled", "work"])
def test_the_best_pipeline_may_enter_a_cluster_twice(shipped, request, kind):
    """Only the GPU of `y` is fast on the middle layer. Local search alone finds this too."""
    if kind == "work":
        request.getfixturevalue("without_pools")
    values = shipped("one_f_one_b_order").data()
    light = {"forward": "1 s", "backward": "2 s"}
    heavy = {"forward": "3 s", "backward": "6 s"}
    values["links"] = []
    values["profiles"] = [
        {"gpu": "x", "layers": [light, heavy, light]},
        {"gpu": "y", "layers": [light, light, light]},
    ]
    result = pl.solve(values)
    assert result.metrics["stage_clusters"] == ["x", "y", "x"]
    assert (result.verified, result.bound_scope) == (True, None)
    assert result.certificate.kind == kind
    assert result.gap < (0.05 if kind == "pooled" else 0.25)


def test_the_work_bound_weights_each_gpu_by_its_time_for_the_whole_model(shipped):
    """`y` is as quick as `x` on one layer, but takes 45 s for all twelve where `x` takes 12 s."""
    values = shipped("one_f_one_b_order", "training.global_batch=800").data()
    quick, slow = {"forward": "0.5 s", "backward": "0.5 s"}, {"forward": "2 s", "backward": "2 s"}
    values["profiles"] = [
        {"gpu": "x", "layers": [quick | {"count": 12}]},
        {"gpu": "y", "layers": [quick, slow | {"count": 11}]},
    ]
    cheapest = 1 / 45 + 11 / 12
    assert work_bound(pl.load(values)) == pytest.approx(800 * cheapest / (2 / 12 + 1 / 45))


def test_the_grid_bound_charges_gradients_or_activations_to_the_slow_link(shipped):
    """Two sites of two devices: either the rings or the boundary cross between them."""
    values = shipped("three_regions").data()
    regions = [
        {"name": name, "devices": 2, "latency": [0, 0], "bandwidth": rates}
        for name, rates in (("a", ["10 GB/s", "1 GB/s"]), ("b", ["1 GB/s", "10 GB/s"]))
    ]
    sizes = {"gradients": "4 GB", "activations": "1 GB"}
    values["scattered"] = {"regions": regions, "stages": 2, "replicas": 2, **sizes}
    assert work_bound(pl.load(values)) == pytest.approx(2 * 2 / 10 + 2 * 1 / 1)


@repeated("seed", range(200), quick=10)
def test_grid_bound_without_spare_devices(shipped, seed):
    rng, values = np.random.default_rng(seed), shipped("three_regions").data()
    stages, replicas = [(2, 3), (3, 2), (2, 2), (1, 4), (5, 1), (3, 3), (4, 2)][seed % 7]
    devices = rng.multinomial(stages * replicas, [0.2] * 5).tolist()
    regions = [
        {
            "name": f"r{at}",
            "devices": count,
            "latency": [f"{x} ms" for x in rng.uniform(1, 200, 5)],
            "bandwidth": [f"{x} Gbit/s" for x in 10 ** rng.uniform(-0.5, 1, 5)],
        }
        for at, count in enumerate(devices)
    ]
    values["scattered"] |= {"regions": regions, "stages": stages, "replicas": replicas}
    instance = pl.load(values)
    assert work_bound(instance) <= faster_grid(instance.scattered, math.inf, Effort()) * (1 + 1e-12)


@pytest.mark.exhaustive
def test_grids_are_reported_and_rounds_end_when_they_gain_nothing(shipped):
    points = np.random.default_rng(1).random((12, 2))
    regions = [
        {
            "name": f"d{at}",
            "devices": 1,
            "latency": [f"{5 + 150 * x} ms" for x in distances],
            "bandwidth": [f"{2 / (1 + 4 * x)} Gbit/s" for x in distances],
        }
        for at, distances in enumerate(np.linalg.norm(points[:, None] - points, axis=2))
    ]
    values = shipped("three_regions").model_dump()
    values["scattered"] |= {"regions": regions, "stages": 4, "replicas": 3}
    reports = []
    result = pl.solve(values, time_limit=600, progress=lambda x, _: reports.append(x))
    reported = [each.objective for each in reports if each.objective]
    assert reported == sorted(reported, reverse=True)
    assert reported[0] > reported[-1] == pytest.approx(result.value)
    assert result.stopped_by is None
    assert result.value <= pl.solve(values).value


@pytest.mark.parametrize(("instance", "is_warned"), [(zoned, True), (wired, False)])
def test_the_timing_of_sailor_has_a_warning(instance, is_warned):
    result = pl.solve(instance(2), overrides={"search.pipeline": 2})
    assert result.has_plan
    assert ("timed-as-sailor" in {warning.code for warning in result.warnings}) == is_warned
