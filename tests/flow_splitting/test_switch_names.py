"""Real names, positions and ranges select switches and hosts in every field, also in old files."""

import csv
import json
from pathlib import Path

import pytest

import planner as pl
from planner.loading.migration import identifying_data
from planner.models.base.instance import digest
from planner.models.flow_splitting.input.ranks import rank_hosts
from planner.models.flow_splitting.variants.scenarios import single_link_failures
from planner.models.topologies.fabrics.cabling import compile_cabling
from planner.studies.vary import varied

# The real names count from 1, and so look like the positions of other switches.
NAMES = {
    **{f"pod{n // 2}/spine{n % 2}": f"spine{n + 1}" for n in range(4)},
    **{f"spine{n // 2}/core{n % 2}": f"core{n + 1}" for n in range(4)},
}
LEAVES = ["leaf1", "leaf2", "leaf3", "leaf4"]
SHAPE = {"kind": "fat_tree", "leaves": LEAVES, "spines": 2, "pods": 2, "cores_per_spine": 2}
RATES = {"link_rate": "8 Gbit/s", "core_rate": "8 Gbit/s"}
HOSTS = {"hosts": {leaf: [f"h{leaf[-1]}"] for leaf in LEAVES}, "nic_rate": "8 Gbit/s"}
TREE = SHAPE | RATES | HOSTS | {"real_names": NAMES}
FORMER_TREE = SHAPE | RATES | HOSTS | {"switch_names": NAMES}
ALL_TO_ALL = {"collective": {"operation": "all_to_all", "size": "4 GB"}}
FLOW = {"flows": [{"name": "copy", "from": "h1", "to": "h2", "size": "1 GB"}]}


def data(topology, workload=ALL_TO_ALL, **fields):
    head = {"problem": "flow_splitting", "schema_version": 2, "name": "site"}
    return head | {"topology": topology, "workload": workload} | fields


def rates(instance):
    """Return the rate of each directed link between switches."""
    cabling = compile_cabling(instance.topology)
    links = zip(cabling.tail, cabling.head, cabling.rate, strict=True)
    return {(cabling.switches[a], cabling.switches[b]): rate for a, b, rate in links}


def changed(instance, intact=TREE):
    """Return the links that are down or slow, each as its ends in alphabetical order."""
    links = rates(instance)
    designed = rates(pl.load(data(intact)))
    return {" ".join(sorted(ends)) for ends, rate in designed.items() if links.get(ends) != rate}


def link_loads(instance, folder):
    pl.export(pl.solve(instance), "link-loads", folder / "loads.csv")
    with (folder / "loads.csv").open() as file:
        return {(row["from"], row["to"]): row for row in csv.DictReader(file)}


@pytest.mark.parametrize(
    ("field", "value", "links"),
    [
        ("failed_links", [["leaf1", "spine1"]], {"leaf1 spine1"}),
        ("failed_links", [["leaf3", "spine3"]], {"leaf3 spine3"}),
        ("failed_links", [["leaf1", "pod0/spine1"]], {"leaf1 spine2"}),
        ("failed_links", [["leaf3", "spine0"]], {"leaf3 spine3"}),
        ("failed_links", [["leaf[1,3]", "spine[2-3]"]], {"leaf1 spine2", "leaf3 spine3"}),
        ("failed_links", [["*", "spine4"], ["leaf3", "spine4"]], {"leaf3 spine4", "leaf4 spine4"}),
        ("failed_core_links", [{"spine": "spine1", "core": "core2"}], {"core2 spine1"}),
        ("failed_core_links", [{"pod": 0, "spine": "spine1", "core": 1}], {"core2 spine1"}),
        ("failed_core_links", [{"pod": 1, "spine": "spine0", "core": 0}], {"core1 spine3"}),
        ("failed_switches", "core3", {"core3 spine2", "core3 spine4"}),
        (
            "failed_switches",
            ["spine1"],
            {"leaf1 spine1", "leaf2 spine1", "core1 spine1", "core2 spine1"},
        ),
        (
            "link_overrides",
            [{"leaf": "leaf*", "spine": "spine1", "up_rate": "1 Gbit/s"}],
            {"leaf1 spine1", "leaf2 spine1"},
        ),
    ],
)
def test_a_field_changes_the_links_that_it_names(field, value, links):
    assert changed(pl.load(data(TREE | {field: value}))) == links


def test_link_loads_show_each_field_at_the_named_switch(tmp_path):
    exceptions = {
        "failed_links": [["leaf1", "spine1"]],
        "link_overrides": [{"leaf": "leaf2", "spine": "spine1", "up_rate": "1 Gbit/s"}],
        "failed_core_links": [{"spine": "spine1", "core": "core1"}],
        "failed_switches": ["core3"],
    }
    instance = pl.load(data(TREE | exceptions))
    rows = link_loads(instance, tmp_path)

    missing = {" ".join(sorted(ends)) for ends in rates(pl.load(data(TREE))).keys() - rows.keys()}
    assert missing == {"leaf1 spine1", "core1 spine1", "core3 spine2", "core3 spine4"}
    assert float(rows["leaf2", "spine1"]["rate [Gbit/s]"]) == 1
    assert "1 failed switch, 1 failed link, 1 failed core link" in instance.summary()


@pytest.mark.parametrize(("spine", "other"), [("spine1", "spine2"), ("spine2", "spine1")])
def test_a_pin_and_a_constraint_name_the_real_spine(spine, other, tmp_path):
    rule = {"name": "drain", "sum": "traffic", "where": {"spine": other}, "at_most": 0}
    for fields in ({"pin": {"copy": spine}}, {"constraints": [rule]}):
        rows = link_loads(pl.load(data(TREE, FLOW, **fields)), tmp_path)
        assert [float(rows["leaf1", each]["load"]) for each in (spine, other)] == [1e9, 0]


@pytest.mark.parametrize(
    ("fields", "error"),
    [
        ({"failed_links": [["leaf3", "spine1"]]}, "no link joins `leaf3` and `spine1`"),
        ({"failed_links": [["leaf[1-5]", "spine1"]]}, "there is no leaf `leaf5`"),
        ({"failed_links": [["leaf1", "spine[0-1]"]]}, "there is no spine `spine0`"),
        ({"failed_links": [["leaf[2-1]", "spine1"]]}, "not an increasing range"),
        ({"failed_links": [["spine1", "core1"]]}, "goes into `failed_core_links`"),
        ({"failed_links": [{"leaf": "*", "spine": "spine1", "links": 2}]}, "where there are 1"),
        ({"failed_core_links": [{"spine": "spine1", "core": "core3"}]}, "no link joins"),
        ({"failed_switches": ["leaf1"]}, "leave its hosts out"),
        ({"failed_switches": ["spine9"]}, "there is no spine or core switch `spine9`"),
        (
            {"link_overrides": [{"leaf": leaf, "spine": "spine1"} for leaf in ("*", "leaf2")]},
            "already listed in entry 0",
        ),
        ({"switch_names": NAMES}, "switch_names"),
    ],
)
def test_a_name_that_selects_nothing_is_refused(fields, error):
    with pytest.raises(pl.InputError, match=error):
        pl.load(data(TREE | fields))


def test_a_pin_to_a_spine_of_another_pod_is_refused():
    with pytest.raises(pl.InputError, match="cannot pass `spine3`"):
        pl.load(data(TREE, FLOW, pin={"copy": "spine3"}))


def test_a_graph_takes_ranges_and_failed_switches():
    links = [{"a": leaf, "b": spine} for leaf in LEAVES for spine in ("spine1", "spine2")]
    links += [{"a": f"h{leaf[-1]}", "b": leaf} for leaf in LEAVES]
    hosts = [f"h{leaf[-1]}" for leaf in LEAVES]
    graph = {"kind": "graph", "nodes": [*hosts, *LEAVES, "spine1", "spine2"], "hosts": hosts}
    graph |= {"links": links, "link_rate": "8 Gbit/s"}

    ranged = pl.load(data(graph | {"failed_links": [["spine1", "leaf[2-3]"]]}))
    assert changed(ranged, graph) == {"leaf2 spine1", "leaf3 spine1"}
    drained = pl.load(data(graph | {"failed_switches": ["spine2"]}))
    assert changed(drained, graph) == {f"{leaf} spine2" for leaf in LEAVES}


def test_of_overlapping_ranges_the_larger_failure_counts():
    failed = [{"leaf": leaf, "spine": "spine1", "links": n} for leaf, n in (("leaf1", 2), ("*", 1))]
    instance = pl.load(data(TREE | {"parallel_links": 2, "failed_links": failed}))
    assert changed(instance) == {"leaf1 spine1"}


def test_scenarios_fail_one_further_link_of_a_range():
    failures = {"failed_links": [{"leaf": "leaf[1-2]", "spine": "spine2", "links": 1}]}
    instance = pl.load(data(TREE | {"parallel_links": 2} | failures))
    scenario = dict(single_link_failures(instance))["leaf1 - spine2"]

    working = rates(pl.load(instance, overrides=scenario))
    assert rates(instance).keys() - working.keys() == {("leaf1", "spine2"), ("spine2", "leaf1")}


def cluster(fabric):
    pool = {"name": "a", "gpu": "H100-80G", "gpus_per_node": 1, "hosts": "h[1-4]"}
    nics = [{"fabric": "eth", "bandwidth": "8 Gbit/s", "count": 1, "protocol": "roce"}]
    return {"kind": "cluster", "pools": [pool | {"nics": nics}], "fabrics": {"eth": fabric}}


def test_a_clusters_uplinks_count_real_names_and_failed_switches():
    fabric = TREE | {"failed_links": [["leaf3", "spine4"]], "failed_switches": ["spine1"]}
    uplinks = pl.Cluster(**cluster(fabric)).fabrics["eth"].cabled.uplinks
    assert uplinks == {"leaf1": 1e9, "leaf2": 1e9, "leaf3": 1e9, "leaf4": 2e9}


SERVERS = [f"gpu{number:02}" for number in range(1, 13)]
RAILS = {
    "kind": "leaf_spine",
    "leaves": 2,
    "spines": 2,
    "link_rate": "8 Gbit/s",
    "hosts": {f"leaf{rail}": [f"{server}/{rail}" for server in SERVERS] for rail in (0, 1)},
}


def ranked(ranks):
    jobs = [{"name": "job", "collective": ALL_TO_ALL["collective"] | {"ranks": ranks}}]
    instance = pl.load(data(RAILS, {"jobs": jobs}))
    hosts = rank_hosts(instance.workload.jobs[0].collective, instance.topology)
    return " ".join(instance.topology.host_names()[host] for host in hosts.tolist())


@pytest.mark.parametrize(
    ("ranks", "hosts"),
    [
        ("gpu[03,01]", "gpu03/0 gpu03/1 gpu01/0 gpu01/1"),
        (["gpu[11-12]/1", "gpu02/0"], "gpu11/1 gpu12/1 gpu02/0"),
        ("gpu1[0-1]*", "gpu10/0 gpu10/1 gpu11/0 gpu11/1"),
        ("gpu05,gpu[02,04]/0", "gpu05/0 gpu05/1 gpu02/0 gpu04/0"),
    ],
)
def test_ranks_take_a_host_list(ranks, hosts):
    assert ranked(ranks) == hosts


@pytest.mark.parametrize(
    ("ranks", "error"),
    [
        ("gpu[1-12]", "there is no host `gpu1`"),
        ("gpu[04-01]", "not an increasing range"),
        (["gpu[01-02]", "gpu02/1"], "`gpu02/1` is also the host of rank 3"),
    ],
)
def test_a_wrong_host_list_is_one_error(ranks, error):
    with pytest.raises(pl.InputError, match=error) as refusal:
        ranked(ranks)
    assert len(refusal.value.findings) == 1


BY_POSITION = {
    "failed_links": [["leaf1", "spine1"]],
    "link_overrides": [{"leaf": "leaf4", "spine": "spine1", "up_rate": "1 Gbit/s"}],
    "failed_core_links": [{"pod": 1, "spine": "spine1", "core": 0}],
}
AT_POSITIONS = {"leaf1 spine2", "leaf4 spine4", "core3 spine4"}


def test_a_former_file_means_positions_and_says_which_switches():
    instance = pl.load(data(FORMER_TREE | BY_POSITION))
    assert changed(instance) == AT_POSITIONS
    assert "means the switch `spine2`, and not the switch `spine1`" in instance.origin.notes[0]
    assert changed(pl.load(instance.data())) == AT_POSITIONS
    assert changed(pl.replace(instance, "workload.collective.size", "1 GB")) == AT_POSITIONS


def test_a_former_pin_means_a_position():
    instance = pl.load(data(FORMER_TREE, FLOW, pin={"copy": "spine1"}))
    assert instance.view.pins.spine.tolist() == [1]


def test_an_override_of_a_former_file_means_the_real_name():
    overrides = ["topology.failed_links[1]=[leaf2,spine1]"]
    instance = pl.load(data(FORMER_TREE | BY_POSITION), overrides=overrides)
    assert changed(instance) == AT_POSITIONS | {"leaf2 spine1"}


def test_a_former_cluster_and_its_instance_mean_positions(tmp_path):
    own = {"failed_links": BY_POSITION["failed_links"]}
    fabric = FORMER_TREE | {"failed_core_links": BY_POSITION["failed_core_links"]}
    (tmp_path / "site.json").write_text(json.dumps(cluster(fabric)))
    instance = pl.load(data(own, cluster={"file": "site.json"}), folder=tmp_path)

    down = rates(pl.load(data(TREE))).keys() - rates(instance).keys()
    assert {" ".join(sorted(ends)) for ends in down} == {"leaf1 spine2", "core3 spine4"}


def test_a_former_study_means_positions(caplog):
    axes = {"topology.failed_links": [[["leaf1", "spine1"]]]}
    study = pl.study({"study": 1, "name": "old", "instance": data(FORMER_TREE), "axes": axes})
    (case,) = study.cases
    assert changed(study._instance_of(case.variant)) == {"leaf1 spine2"}
    assert caplog.text.count("means the switch `spine2`") == 1


@pytest.mark.exhaustive
@pytest.mark.parametrize("in_cluster", [False, True])
def test_a_new_axis_does_not_take_a_real_name_for_a_position(in_cluster, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    former = FORMER_TREE | {"failed_links": [["leaf2", "spine1"]]}
    instance = data(former)
    field = "topology.failed_links"
    if in_cluster:
        Path("site.json").write_text(json.dumps(cluster(former)))
        instance = data({}, cluster={"file": "site.json"})
        field = "cluster.fabrics.eth.failed_links"
    file = Path("old.json")
    file.write_text(json.dumps(instance))

    with pytest.raises(pl.InputError, match="would mean another switch"):
        varied(file, [f"{field}=[],[[leaf2,spine1]]"])
    assert not list(tmp_path.glob("*.yaml"))
    assert len(varied(file, [f"{field}=[],[[leaf2,pod0/spine0]]"]).cases) == 2
    assert len(varied(file, ["workload.collective.size=1 GB,2 GB"]).cases) == 2


def test_a_stored_case_keeps_its_identity_and_a_real_name_gets_another():
    def identity(tree):
        instance = pl.load(data(tree | {"failed_links": [["leaf1", "spine1"]]}))
        return identifying_data(instance, None)

    former = identity(FORMER_TREE)
    assert former["topology"]["switch_names"] == NAMES
    assert former["topology"]["failed_links"] == [{"leaf": "leaf1", "spine": "spine1"}]
    assert digest(identity(TREE)) != digest(former)


PADDED = {position: f"{name[:-1]}0{name[-1]}" for position, name in NAMES.items()}


@pytest.mark.parametrize(
    "field", [{"failed_switches": ["spine1"]}, {"failed_links": [["leaf1", "spine1"]]}]
)
def test_a_real_name_without_its_leading_zero_is_not_taken_for_a_position(field):
    with pytest.raises(pl.InputError, match="spine01"):
        pl.load(data(TREE | {"real_names": PADDED} | field))


def test_a_former_file_with_padded_names_keeps_its_positions():
    instance = pl.load(data(FORMER_TREE | {"switch_names": PADDED} | BY_POSITION))
    intact = TREE | {"real_names": PADDED}
    assert changed(instance, intact) == {"leaf1 spine02", "leaf4 spine04", "core03 spine04"}
