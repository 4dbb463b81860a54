"""Kubernetes node labels and AWS's instance topology, through to a host file."""

import json

import pytest
import yaml

import planner as pl

PATHS = {"a": ("p1", "r1"), "b": ("p2", "r1"), "c": ("p1", "r2"), "d": ("p1", "r1")}
GOOGLE = ("cloud.google.com/gce-topology-block", "cloud.google.com/gce-topology-subblock")
INSTANCES = [
    {"InstanceId": f"i-{name}", "InstanceType": "p5.48xlarge", "NetworkNodes": path}
    for name, path in PATHS.items()
]


def nodes(keys=GOOGLE):
    return [
        {"kind": "Node", "metadata": {"name": name, "labels": dict(zip(keys, path, strict=True))}}
        for name, path in PATHS.items()
    ]


@pytest.fixture
def imported(tmp_path):
    def run(data, dump=json.dumps, **options):
        (tmp_path / "site.txt").write_text(dump(data))
        return pl.import_(tmp_path / "site.txt", options=options)

    return run


def host_file(data, folder):
    result = pl.solve(data)
    assert list(result.metrics["crossings"]) == [2, 3]
    (file,) = pl.export(result, "hostfile", folder / "hosts")
    return [line.split()[0] for line in file.read_text().splitlines() if line[:1].isalpha()]


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("keys", "options"),
    [
        (GOOGLE, {"dump": yaml.safe_dump}),
        (("fabric.topograph.run/tier-1", "fabric.topograph.run/tier-0"), {}),
        (("topology.k8s.aws/network-node-layer-2", "topology.k8s.aws/network-node-layer-3"), {}),
        (("row", "rack"), {"labels": "row, rack"}),
    ],
)
def test_labels_give_a_host_file(imported, tmp_path, keys, options):
    data = imported({"items": nodes(keys)}, workload="training", **options)
    assert host_file(data, tmp_path) == ["a", "d", "c", "b"]


@pytest.mark.parametrize(
    "change",
    [
        {"spec": {"unschedulable": True}},
        {"status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}},
        {"metadata": {"name": "a"}},
    ],
)
def test_unusable_nodes_are_named(imported, change):
    first, *others = nodes()
    data = imported({"items": [first | change, *others]})
    assert data["pools"][0]["hosts"] == "d,c,b"
    assert any(line.startswith("Left out") and "`a`" in line for line in data.header)


@pytest.mark.parametrize(("labels", "key"), [("row,rack", "path"), ("row", "group")])
def test_an_order_that_the_import_sorted_is_not_called_given(imported, labels, key):
    data = imported({"items": nodes(("row", "rack"))}, workload="training", labels=labels)
    assert pl.solve(data).headline.startswith(f"Use the 4 nodes sorted by {key}:")


def test_cliques_are_nvlink_domains(imported):
    items = nodes()
    for item, clique in zip(items, "xyyx", strict=True):
        item["metadata"]["labels"] |= {"nvidia.com/gpu.clique": clique}
        item["metadata"]["labels"] |= {"nvidia.com/gpu.product": "NVIDIA-GB200"}
        item["status"] = {"capacity": {"nvidia.com/gpu": "4"}}
    data = imported({"items": items})
    assert data["groups"] == {"x": "a,d", "y": "c,b"}
    assert (data["pools"][0]["nodes_per_domain"], data["pools"][0]["gpus_per_node"]) == (2, 4)
    items[1]["status"]["capacity"]["nvidia.com/gpu"] = "3"
    assert imported({"items": items})["pools"][0]["hosts"] == "a,d,c"


def test_instances_give_a_host_file_and_a_cluster(imported, tmp_path):
    (names := tmp_path / "names.csv").write_text("id,host\ni-a,a\nb\ti-b\ni-c c\ni-d;d\ni-e e\n")
    other = {"InstanceId": "i-e", "InstanceType": "trn1.2xlarge", "NetworkNodes": ["p3"]}
    reply = {"Instances": [other, *INSTANCES], "NextToken": None}
    data = imported(reply, workload="training", names=names)
    assert host_file(data, tmp_path) == ["a", "d", "c", "b"]
    (pool,) = imported(reply, lambda x: f"me@head:~$ aws ec2 ...\n{json.dumps(x)}")["pools"]
    assert (pool["gpu"], pool["nics"][0]["count"]) == ("H100-80G", 32)


@pytest.mark.parametrize(
    ("data", "words"),
    [
        ({"Instances": INSTANCES, "NextToken": "x"}, "only one page"),
        ({"Instances": INSTANCES * 2}, "`i-a` is listed twice"),
        ({"items": nodes(), "metadata": {"continue": "x"}}, "only one page"),
        ({"items": nodes(("row", "rack"))}, "labels=.*`row`"),
    ],
)
def test_refused_files(imported, data, words):
    with pytest.raises(pl.InputError, match=words):
        imported(data)


def test_only_allocatable_gpus_on_nodes_that_keep_their_pods_count(imported):
    items = nodes()
    for item, gpus in zip(items, "0788", strict=True):
        item["status"] = {"capacity": {"amd.com/gpu": "8"}, "allocatable": {"amd.com/gpu": gpus}}
        item["spec"] = {"taints": [{"key": "amd.com/gpu", "effect": "NoSchedule"}]}
    items[2]["spec"]["taints"].append({"key": "unhealthy", "effect": "NoExecute"})
    data = imported({"items": items})
    assert data["pools"][0]["hosts"] == "d"
    assert all(f"`{name}`" in " ".join(data.header) for name in "abc")
    assert imported({"items": items}, hosts="c,d")["pools"][0]["hosts"] == "c,d"
    with pytest.raises(pl.InputError, match="no node that is ready"):
        imported({"items": items[:1]})
