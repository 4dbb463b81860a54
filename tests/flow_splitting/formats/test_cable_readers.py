"""DOT, containerlab and LLDP give the fabric of a cable sheet; rails and management networks."""

import json
import re

import pytest
from repeats import ALL, all_but, repeated

import planner as pl

RAILS = [(f"GPU{n}", f"eth{k}", f"leaf{k}", f"swp{n}") for n in range(1, 9) for k in range(1, 5)]
UPLINKS = [
    (f"leaf{k}", f"swp3{n}", "spine", f"swp{k}s{1 - n}") for k in range(1, 5) for n in (0, 1)
]
CABLES = RAILS + UPLINKS


def sheet(cables):
    rows = (",".join([*cable, "400G"][:5]) for cable in cables)
    return "\n".join(["Device A,Port A,Device B,Port B,Speed", *rows])


def dot(edge='"{}":"{}" -- "{}":"{}"\n', before=""):
    return f"graph site {{\n{before}{''.join(edge.format(*cable) for cable in CABLES)}}}\n"


def lab(ends='"{}:{}", "{}:{}"', after=""):
    nodes = ", ".join({f"{name}: {{kind: linux}}" for cable in CABLES for name in cable[::2]})
    links = "".join(f"    - endpoints: [{ends.format(*cable)}]\n" for cable in CABLES)
    return f"topology:\n  nodes: {{{nodes}}}\n  links:\n{links}{after}"


def neighbours(device, form, cables=CABLES):
    """Return lldpd's output, where servers send MAC addresses and the spine sends aliases."""
    entries = []
    for near, port, peer, far in [*cables, *(cable[2:] + cable[:2] for cable in cables)]:
        name, sent = f"{peer}.example.org", {"type": "ifname", "value": far}
        if peer == "spine":
            sent = {"type": "local", "value": f"alias-{far}"}
        elif peer.startswith("GPU"):
            sent = {"type": "mac", "value": f"02:00:00:00:00:0{int(far[-1]) % 4}"}
        if near == device and form == "json":
            entries.append({port: {"chassis": {name: {}}, "port": {"id": sent, "descr": far}}})
        elif near == device:
            remote = {"id": [sent], "descr": [{"value": far}]}
            entries.append(
                {"name": port, "chassis": [{"name": [{"value": name}]}], "port": [remote]}
            )
    root = {"interface": entries}
    return json.dumps({"lldp": root if form == "json" else [root]})


@pytest.fixture
def read(tmp_path):
    def read(content, **options):
        path = tmp_path / ("file" if isinstance(content, str) else "folder")
        if isinstance(content, str):
            path.write_text(content)
        else:
            path.mkdir(exist_ok=True)
            for name, text in content.items():
                (path / f"{name}.json").write_text(text)
        return pl.import_(path, options={"rate": "400G", "workload": "all_to_all"} | options)

    return read


SOURCES = {
    "dot": dot(),
    "bare": dot('{}:{}--{}:{} [label="a]#"];', "/* a -- b\n*/ rankdir=LR // c -- d\n# e\n"),
    "fake": dot(before='stub [function="fake"]\n"leaf1:swp9" -- stub:eth1\n'),
    "brief": lab(after="    - endpoints: [leaf1:e1-9, host:tap]\n"),
    "extended": lab("{{node: {}, interface: {}}}, {{node: {}, interface: {}}}"),
    **{
        form: {
            f"lldp_{x.lower()}": neighbours(x, form)
            for x in ("GPU1", "spine", *(cable[0] for cable in UPLINKS))
        }
        for form in ("json", "json0")
    },
}


@repeated("name", SOURCES, quick=all_but("bare", "fake", "extended"), in_ci=ALL)
def test_every_format_gives_the_fabric_of_the_sheet(read, name):
    assert read(SOURCES[name])["topology"] == read(sheet(CABLES))["topology"]


def test_a_cable_that_one_end_misses_is_kept_and_named(read, caplog):
    files = SOURCES["json"] | {"lldp_leaf1": neighbours("leaf1", "json", RAILS + UPLINKS[1:])}
    assert read(files)["topology"] == read(sheet(CABLES))["topology"]
    assert "Only `spine` lists its cable from `swp1s1`" in caplog.text


def test_a_switch_is_recognised_by_its_port_names(read):
    assert read(dot().replace("spine", "top"))["topology"]["spines"] == ["top"]


def test_a_role_overrides_a_name(read):
    text = dot(before='GPU1 [function="host"]\n').replace("GPU1", "leaf1-node")
    assert "leaf1-node" in read(text)["topology"]["servers"]


REFUSED = {
    "does not end": dot()[:-30],
    "file:2.*is no cable": dot(before="a -- {b c}\n"),
    "but line 2 cables": dot(before="leaf1:swp1 -- other:eth1\n"),
    "file:44.*no node `gpu9`": lab(after="    - endpoints: [leaf1:e1-9, gpu9:eth1]\n"),
    "two ports": lab(after="    - endpoints: [leaf1:e1-9]\n"),
    "has 2 cables": dict.fromkeys(("leaf1", "copy"), neighbours("leaf1", "json")),
}


@pytest.mark.parametrize("message", REFUSED)
def test_invalid_files_are_refused(read, message):
    with pytest.raises(pl.InputError, match=message):
        read(REFUSED[message])


@pytest.mark.parametrize(
    "further",
    [[], UPLINKS, [*UPLINKS, ("ufm", "eth1", "spine", "swp9")]],
    ids=["no spines", "spine", "graph"],
)
def test_imported_rails_relay_within_the_server(read, further):
    data = read(sheet(RAILS + further), size="1 GB")
    assert pl.solve(data).value == pytest.approx(28 / 32 / 50)


def test_servers_on_rails_keep_the_order_of_their_leaves(read):
    cables = [(f"gpu{n}", f"eth{k}", f"leaf{n % 2}{k}", "") for n in range(4) for k in range(2)]
    assert list(read(sheet(cables))["topology"]["servers"]) == ["gpu0", "gpu2", "gpu1", "gpu3"]


def test_a_gpu_fabric_is_not_taken_for_a_storage_network(read):
    storm = sheet(CABLES).replace("leaf", "storm-leaf")
    only = sheet(RAILS).replace("leaf", "storage-leaf")
    for text in (storm, only):
        assert "exclude=" not in " ".join(read(text).header)


def test_an_instance_states_the_efficiency_of_its_links(read):
    assert "carry 100 % of their rate" in " ".join(read(sheet(CABLES), workload="ring").header)


def test_one_server_may_have_more_ports_than_there_are_rails(read):
    data = read(sheet([*CABLES, ("GPU1", "eth9", "leaf1", "swp9")]))
    assert pl.load(data).topology.rails.count == 4


@repeated(
    "further",
    [
        [(f"GPU{n}", "eno1", "oob1", f"swp{n}") for n in range(1, 9)],
        [(f"GPU{n}", "eno1", "sw9", f"swp{n}", "200G") for n in range(1, 9)],
        [(f"leaf{n}", "eth0", "sw9", f"swp{n}") for n in range(1, 5)],
        [(f"GPU{n}", "eth5", "storage-leaf1", f"swp{n}") for n in range(1, 9)],
        [(f"GPU{n}", "eth5", "STOR-SW1", f"swp{n}") for n in range(1, 9)],
    ],
    ids=["name", "rate", "port", "storage", "stor"],
    quick=1,
    in_ci=ALL,
)
def test_a_management_network_is_named_with_the_option_that_removes_it(read, further):
    text = sheet(CABLES + further)
    (switches,) = re.findall(r"the option `exclude=(\S+)`", " ".join(read(text).header))
    data = read(text, exclude=switches, workload="ring", size="8 GB")
    assert "management" not in " ".join(data.header)
    assert data["topology"] == read(sheet(CABLES))["topology"]
    assert (
        data["topology"]
        == read(text, exclude=switches, switches=f"leaf*,spine,{switches}")["topology"]
    )
    assert pl.solve(data).value == pytest.approx(0.0775)


def test_a_cluster_lists_its_hosts_by_pod_and_leaf(tmp_path):
    cables = [(f"gpu{n}", "eth1", f"leaf{n % 4}", f"swp{n}") for n in range(8)]
    cables += [(f"leaf{n}", "swp9", f"spine{n % 2}", f"swp{n}") for n in range(4)]
    cables += [(f"spine{n}", "swp9", "core", f"swp{n}") for n in range(2)]
    (file := tmp_path / "cables.csv").write_text(sheet(cables))
    assert pl.import_(file)["pools"][0]["hosts"] == "gpu[0,4,2,6,1,5,3,7]"
    assert pl.import_(file, options={"hosts": "gpu[0-7]"})["pools"][0]["hosts"] == "gpu[0-7]"


@pytest.mark.parametrize(
    ("ends", "words"), [(("card9", "core"), "without hosts"), (("leaf1", "leaf2"), "with hosts")]
)
def test_linked_switches_of_one_tier_are_described_by_their_hosts(read, ends, words):
    pairs = [("gpu1", "leaf1"), ("gpu2", "leaf2"), ("leaf1", "card1"), ("leaf2", "card2")]
    pairs += [("card1", "core"), ("card2", "core"), ends]
    cables = [(a, f"p{port}", b, f"p{port}") for port, (a, b) in enumerate(pairs)]
    data = read(sheet(cables), switches="leaf*,card*,core", workload="ring")
    assert f"both switches {words}, are linked" in " ".join(data.header)
