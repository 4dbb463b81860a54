"""Every launch file, read back as its consumer reads it."""

import ast
import csv
import json
import re
import shlex
import subprocess

import pytest
import yaml
from repeats import ALL, repeated

import planner as pl

SMALL = (
    "training.global_batch=256",
    "search={tensor: 2, pipeline: 4, data: 8, micro_batch: 1, interleave: 1}",
    "search.spread_stages=false",
)
ONE_FABRIC = ("clusters[0].nics[0].fabric=roB", "clusters[0].nics[0].protocol=roce")


@pytest.fixture(scope="module")
def result(shipped):
    return pl.solve(
        shipped(
            "ib_roce_7b5",
            *SMALL,
            "clusters[1].speed=0.5",
            "clusters[1].nics[0].devices=[mlx5_0, 'mlx5_1:1']",
        )
    )


@pytest.fixture
def export(tmp_path):
    return lambda result, name, **options: [
        path.read_text() for path in pl.export(result, name, tmp_path / name, options=options)
    ]


def flags(text):
    found = {}
    for word in shlex.split(text):
        if word.startswith("--"):
            values = found[word[2:]] = []
        else:
            values.append(int(word) if word.isdigit() else word)
    return found


def layout(text, stages):
    """Return the layers of [stage][chunk] by the grammar of Megatron's layouts."""
    text = re.sub(r"\(([^()]*)\)\*(\d+)", lambda x: x[1] * int(x[2]), text)
    text = re.sub(r"(.)\*(\d+)", lambda x: x[1] * int(x[2]), text).replace(",", "")
    assert re.fullmatch(r"Et*m*L", text.replace("|", ""))
    parts = [part.count("t") for part in text.split("|")]
    assert len(parts) % stages == 0
    return [parts[at::stages] for at in range(stages)]


def test_the_reader_agrees_with_megatron(public):
    for case in json.loads((public / "formats/megatron_layouts.json").read_text()):
        if case["accepted"]:
            assert layout(case["layout"], case["pipeline_size"]) == case["decoder_layers"]


@repeated("chunks", [1, 2], quick=1, in_ci=ALL)
def test_megatron_and_torchtitan_get_the_planned_layer_partition(shipped, export, chunks):
    changes = f"search.interleave={chunks}", "search.recompute=full", *ONE_FABRIC
    gated = "model.gated=true", "model.feed_forward=8192"  # TorchTitan has no other blocks.
    result = pl.solve(shipped("ib_roce_7b5", *SMALL, *changes, *gated))
    found = flags(*export(result, "megatron"))
    stages = layout(
        *found["pipeline-model-parallel-layout"], *found["pipeline-model-parallel-size"]
    )
    assert [(sum(x), len(x)) for x in stages] == [
        (x, chunks) for x in result.metrics["stage_layers"]
    ]
    assert (found["recompute-num-layers"], found["sequence-parallel"]) == ([1], [])

    (recipe,) = export(result, "torchtitan")
    parallelism = ast.literal_eval(re.search(r"PARALLELISM = (\{.*?\})", recipe, re.DOTALL)[1])
    parts = [",".join(x) for x in parallelism["pipeline_parallel_module_fqns_per_model_part"]]
    assert ",".join(parts).split(",") == [
        "tok_embeddings",
        *(f"layers.{x}" for x in range(36)),
        "norm",
        "lm_head",
    ]
    assert [[x.count("layers") for x in parts[at::4]] for at in range(4)] == stages


@pytest.mark.exhaustive
def test_hosts_give_megatrons_ranks(result, export):
    hosts = "ib=i[1-4] roce=r[1-4]"
    lines = re.findall(r"(\S+) slots=(\d+)\n", *export(result, "hostfile", hosts=hosts))
    ranks = json.loads(*export(result, "rank-table", hosts=hosts))["ranks"]
    assert [(x["host"], x["gpu"]) for x in ranks] == [
        (host, gpu) for host, n in lines for gpu in range(int(n))
    ]
    for x in ranks:
        assert x["rank"] == x["tensor_rank"] + 2 * (x["replica"] + 8 * x["stage"])
        assert x["cluster"] == result.metrics["stage_clusters"][x["stage"]]
        assert x["data_fabric"] == {"ib": "ibA", "roce": "roB"}[x["cluster"]]


@pytest.mark.exhaustive
def test_the_nccl_groups_export_sets_networks_and_devices(shipped, result, export):
    with pytest.raises(pl.CapabilityError, match=r"world group.*export `megatron`"):
        export(result, "nccl-groups")
    devices = "clusters[1].nics[0].devices=[mlx5_0, 'mlx5_1:1']"
    result = pl.solve(shipped("ib_roce_7b5", *SMALL, *ONE_FABRIC, devices))
    groups, script = export(result, "nccl-groups")
    assert [yaml.safe_load(groups)[x] for x in ("dp", "pp")] == [{"net_name": "IB"}] * 2
    assert "GID" not in script
    _, script = export(result, "nccl-groups", gid_index=3)
    told = subprocess.check_output(
        ["sh", "-c", f'CLUSTER=roce\n{script}echo "$NCCL_IB_HCA $NCCL_IB_GID_INDEX"'], text=True
    )
    assert told == "=mlx5_0,mlx5_1:1 3\n"


@pytest.mark.exhaustive
def test_holmes_gets_the_networks_and_the_layer_partition(shipped, export):
    result = pl.solve(shipped("ib_roce_7b5", *SMALL, "search.pipeline=2", "search.data=16"))
    kinds, words = export(result, "holmes")
    assert {x["CLUSTER_NAME"]: x["NCCL_NET"] for x in json.loads(kinds)} == {
        "ib": "IB",
        "roce": "IB",
        "heter": "Socket",
    }
    first, second = result.metrics["stage_layers"]
    assert flags(words)["hetero-pipeline-stages"] == [1, first, 1, second]


def test_flagscale_and_galvatron_get_the_layer_partition(result, export):
    layers, names = result.metrics["stage_layers"], result.metrics["stage_clusters"][::2]
    config, hosts = export(result, "flagscale")
    hetero = yaml.safe_load(config)["system"]["hetero"]
    assert hetero["hetero_process_meshes"] == [2, 1, 1, 8, 2] * 2
    assert hetero["hetero_pipeline_layer_split"] == layers
    assert hetero["hetero_device_types"] == re.findall(r"type=(\w+)", hosts)[::4] == names
    strategy = json.loads(*export(result, "galvatron"))
    assert list(map(int, strategy["pp_division"].split(","))) == layers
    assert (strategy["tp_sizes_enc"].split(","), strategy["chunks"]) == (["2"] * 36, 32)


def test_deepspeed_takes_only_equal_stages(shipped, result, export):
    with pytest.raises(pl.CapabilityError, match="uneven layers"):
        export(result, "deepspeed-pipeline")
    changes = "clusters[1].nodes=0", "search.data=4", "training.gradient_bytes=2"
    even = pl.solve(shipped("holmes_30_layers", *changes), "uniform")
    config = json.loads(export(even, "deepspeed-pipeline")[0])
    assert (config["train_batch_size"], config["gradient_accumulation_steps"]) == (512, 128)


@pytest.mark.parametrize(
    ("name", "target", "why"),
    [
        ("one_f_one_b_warmup", "megatron", "warm-up"),
        ("ring_mixed", "holmes", "several clusters"),
        ("three_regions", "hostfile", "needs a feasible pipeline"),
        ("three_regions", "chrome-trace", "closed form"),
    ],
)
def test_an_unsupported_plan_is_refused_with_the_reason(shipped, export, name, target, why):
    with pytest.raises(pl.CapabilityError, match=why):
        export(pl.solve(shipped(name)), target)


def test_the_chrome_trace_has_the_times_of_the_1f1b_schedule(shipped, export):
    events = json.loads(*export(pl.solve(shipped("one_f_one_b_even")), "chrome-trace"))[
        "traceEvents"
    ]
    assert [x["ts"] / 1e6 for x in events if x["name"] == "F0"] == [0, 1, 2, 3]
    assert [(x["ts"] + x["dur"]) / 1e6 for x in events if x["name"] == "B7"] == [27, 29, 31, 33]


@pytest.mark.exhaustive
def test_settings_say_by_how_much_memory_is_short(shipped, export):
    changes = *SMALL, "search.recompute=none", "search.context=1", "search.sharding=optimizer"
    result = pl.solve(shipped("ib_roce_7b5", *changes, "search.micro_batch=[1, 3, 16]"))
    chosen, over, odd = csv.DictReader(export(result, "settings-csv")[0].splitlines())
    assert (chosen["verdict"], over["verdict"]) == ("chosen", "out of memory")
    assert "does not divide" in odd["verdict"]
    for more, status in ((1e3, "optimal"), (-1e3, "infeasible")):
        size = 80 * 2**30 + (float(over["bytes_lacking"]) + more) / 0.92
        gpu = f"{{peak: 1 PFLOP/s, memory_bandwidth: 1 TB/s, memory: {size} B}}"
        larger = [f"clusters[{at}].gpu={gpu}" for at in (0, 1)]
        assert (
            pl.solve(shipped("ib_roce_7b5", *changes, "search.micro_batch=16", *larger)).status
            == status
        )
