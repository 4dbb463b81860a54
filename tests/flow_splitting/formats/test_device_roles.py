"""The import of a cable sheet tells switches from servers, whatever the vendor calls them."""

import itertools
import random
import re
import shlex
from collections import Counter

import pytest
from repeats import repeated

import planner as pl
from planner.models.topologies.fabrics.cabling import compile_cabling

NAMES = {
    "server": ["gpu{n:02}", "dgx-{n}", "r{pod}-node{n}", "h100-{n}", "cn{n:03}", "h{n}", "ai{n}"],
    "storage": ["store{n}", "weka-{n}", "oss{n:02}", "ddn{n}", "fs{n}"],
    "leaf": ["leaf{n}", "p{pod}-leaf{n}", "tor-{n}", "t0-{n}", "rsw{n:03}", "lf{n}", "asw-{n}"],
    "spine": ["spine{n}", "p{pod}-spine{n}", "agg{n}", "t1-{n}", "fsw{n:03}", "sp{n}", "psw-{n}"],
    "core": ["core{n}", "superspine{n}", "t2-{n}", "ssw{n:03}", "ssp{n}", "dsw-{n}"],
}
SWITCH_PORTS = ["swp{k}", "Ethernet1/{k}", "Ethernet{k}", "et-0/0/{k}", "400GE1/0/{k}", "{k}"]
SERVER_PORTS = ["ens{k}np0", "eth{k}", "mlx5_{k}", "Ethernet1/{k}", "p{k}", "{k}"]


def clos(names, *, pods=2, rails=2, groups=1, spines=2, cores=2, servers=2, storage=0, homes=1):
    """Return the cables of a Clos fabric, as lower and upper device; one pod has no cores."""
    numbers = {kind: itertools.count(1) for kind in names}

    def device(kind, pod=0):
        return names[kind].format(n=next(numbers[kind]), pod=pod)

    cables = []
    above = [[device("core") for _ in range(cores if pods > 1 else 0)] for _ in range(spines)]
    for pod in range(pods):
        leaves = [device("leaf", pod) for _ in range(groups * rails)]
        for group in itertools.batched(leaves, rails, strict=True):
            cables += itertools.product([device("server", pod) for _ in range(servers)], group)
        cables += itertools.product([device("storage") for _ in range(storage)], leaves[:homes])
        for its_cores in above:
            spine = device("spine", pod)
            cables += [(leaf, spine) for leaf in leaves] + [(spine, core) for core in its_cores]
    return cables


def switches_of(cables):
    return {upper for _, upper in cables}


def write_sheet(cables, folder, switch_port="swp{k}", server_port="eth{k}", seed=0):
    rng = random.Random(seed)
    switches = switches_of(cables)
    used = Counter()
    rows = []
    for cable in cables:
        used.update(cable)
        ends = []
        for device in cable:
            port = switch_port if device in switches else server_port
            ends.append(f"{device},{port.format(k=used[device])}")
        rng.shuffle(ends)
        rows.append(",".join([*ends, "400G"]))
    rng.shuffle(rows)

    path = folder / "site.csv"
    path.write_text("\n".join(["from,from_port,to,to_port,rate", *rows]))
    return path


def imported(path, **options):
    return pl.import_("cable-csv", path, options={"workload": "ring"} | options)


def cables_of(data):
    """Return the imported cables as unordered pairs of devices, and the switches."""
    cabling = compile_cabling(pl.load(data).topology)
    names = cabling.switches
    pairs = [(names[a], names[b]) for a, b in zip(cabling.tail, cabling.head, strict=True) if a < b]
    for host, leaf in zip(cabling.hosts, cabling.host_switch, strict=True):
        pairs.append((host.partition("/")[0], names[leaf]))
    return Counter(map(frozenset, pairs)), set(names)


def is_import_of(data, cables):
    return cables_of(data) == (Counter(map(frozenset, cables)), switches_of(cables))


def drawn(seed, folder):
    """Return the cables of a random fabric, and its sheet."""
    rng = random.Random(seed)
    rails = rng.choice([1, 1, 2, 4])
    cables = clos(
        {kind: rng.choice(names) for kind, names in NAMES.items()},
        pods=rng.choice([1, 1, 2, 3]),
        rails=rails,
        groups=rng.randint(2 if rails == 1 else 1, 3),
        spines=rng.randint(2, 4),
        cores=rng.randint(1, 2),
        servers=rng.randint(2, 6),
        storage=rng.choice([0, 0, 1, 3]),
        homes=rng.choice([1, 2]),
    )
    ports = rng.choice(SWITCH_PORTS), rng.choice(SERVER_PORTS)
    return cables, write_sheet(cables, folder, *ports, seed)


def suggested(error):
    """Return the values of `switches` that a refusal offers."""
    return [shlex.split(value)[0] for value in re.findall(r"`switches=([^`]+)`", str(error))]


@repeated("batch", range(20), quick=1, in_ci=4)
def test_a_drawn_fabric_is_imported_or_refused_with_its_switches(batch, tmp_path):
    seeds = range(50 * batch, 50 * (batch + 1))
    refused = 0
    for seed in seeds:
        cables, sheet = drawn(seed, tmp_path)
        try:
            imports = [imported(sheet)]
        except pl.InputError as error:
            refused += 1
            imports = [imported(sheet, switches=value) for value in suggested(error)]
        assert any(is_import_of(data, cables) for data in imports), seed
    assert refused < 0.1 * len(seeds)


PLAIN = {kind: names[0] for kind, names in NAMES.items()}


@pytest.mark.parametrize(
    ("names", "storage", "switch_port", "server_port"),
    [
        ({}, 3, "Ethernet1/{k}", "Ethernet1/{k}"),
        ({}, 0, "Ethernet{k}", "Ethernet1/{k}"),
        ({"core": "ssp{n}"}, 0, "Ethernet{k}", "ens{k}np0"),
        ({"core": "ssp{n}", "server": "cn{n}"}, 0, "Ethernet{k}", "Ethernet1/{k}"),
    ],
)
def test_ports_like_a_switchs_and_unknown_cores(names, storage, switch_port, server_port, tmp_path):
    cables = clos(PLAIN | names, storage=storage)
    data = imported(write_sheet(cables, tmp_path, switch_port, server_port))
    assert data["topology"]["kind"] == "fat_tree"
    assert is_import_of(data, cables)


def test_servers_and_spines_that_look_alike_are_refused(tmp_path):
    cables = clos(PLAIN | {"server": "cn{n}", "spine": "sp{n}"}, pods=1, rails=4, servers=4)
    with pytest.raises(pl.InputError) as refusal:
        imported(write_sheet(cables, tmp_path, "{k}", "{k}"))
    assert sorted(suggested(refusal.value)) == ["cn*,leaf*", "leaf*,sp*"]


def test_a_suggested_pattern_selects_no_server(tmp_path):
    cables = clos(PLAIN | {"server": "spx{n}", "spine": "sp{n}"}, pods=1, rails=4, servers=4)
    with pytest.raises(pl.InputError) as refusal:
        imported(write_sheet(cables, tmp_path, "{k}", "{k}"))
    assert "leaf*,sp1,sp2" in suggested(refusal.value)


def two_planes(names):
    return in_two_planes(clos(names, pods=1, storage=2, homes=2))


def in_two_planes(plane):
    switches = switches_of(plane)
    return [
        tuple(f"{device}-{side}" if device in switches else device for device in cable)
        for side in "ab"
        for cable in plane
    ]


def swapped(names):
    cables = clos(names, pods=1, groups=2)
    cables.remove(("leaf1", "spine1"))
    cables.remove(("leaf2", "spine2"))
    return [*cables, ("leaf1", "leaf2"), ("spine1", "spine2")]


def rail_only(names):
    return clos(names, pods=1, spines=0, storage=2, homes=2)


def with_storage_network(names):
    cables = clos(names, pods=1, servers=3)
    return cables + [(names["server"].format(n=n), "leaf-storage1") for n in (1, 2, 3)]


@pytest.mark.parametrize("server", ["gpu{n}", "cn{n}"])
@pytest.mark.parametrize("fabric", [two_planes, swapped, rail_only, with_storage_network])
def test_a_disconnected_or_irregular_fabric_keeps_its_roles(fabric, server, tmp_path):
    cables = fabric(PLAIN | {"server": server})
    assert is_import_of(imported(write_sheet(cables, tmp_path, "Ethernet{k}")), cables)


UNKNOWN = PLAIN | {"server": "cn{n}", "leaf": "lf{n}", "spine": "sp{n}"}


def on_every_server(*switches):
    return [(f"cn{n}", switch) for n in range(1, 7) for switch in switches]


@pytest.mark.parametrize(
    ("spines", "further_cables"),
    [
        (2, on_every_server("oob-sw1")),
        (2, on_every_server("fe-sw1", "fe-sw2")),
        (2, [*on_every_server("fe-sw1", "fe-sw2"), ("fe-sw1", "fe-sw2")]),
        (0, on_every_server("oob-sw1")),
        (0, list(itertools.product(["cpu1", "cpu2"], ["lf1", "lf2"]))),
    ],
)
def test_servers_on_several_networks_do_not_become_switches(spines, further_cables, tmp_path):
    cables = clos(UNKNOWN, pods=1, rails=8, spines=spines, servers=6) + further_cables
    assert is_import_of(imported(write_sheet(cables, tmp_path, "Ethernet1/{k}")), cables)


@pytest.mark.parametrize("name", ["fw{}", "dc1-firewall-{}"])
def test_firewalls_on_spines_are_neither_switches_nor_the_only_servers(name, tmp_path):
    fabric = clos(UNKNOWN, pods=1, rails=8, spines=4, servers=6)
    firewalls = [(name.format(n), spine) for n in (1, 2) for spine in ("sp1", "sp2")]
    cables = fabric + firewalls
    assert is_import_of(imported(write_sheet(cables, tmp_path, "Ethernet1/{k}")), cables)


def test_servers_on_two_planes_do_not_join_them(tmp_path):
    plane = [*clos(UNKNOWN, pods=1, rails=4, servers=6), ("cpu1", "lf1"), ("cpu1", "lf2")]
    cables = in_two_planes(plane)
    assert is_import_of(imported(write_sheet(cables, tmp_path, "Ethernet1/{k}")), cables)


def test_routes_are_refused_for_cores_that_reach_every_spine(tmp_path):
    cables = clos(PLAIN, cores=0) + [(f"spine{n}", "core1") for n in range(1, 5)]
    data = imported(write_sheet(cables, tmp_path))
    with pytest.raises(pl.InputError, match="`core1`, which reaches several spines") as refusal:
        pl.load(data, overrides={"workload.routes": "per_target_or_ecmp"})
    assert refusal.value.findings[0].fix == "Remove `routes`, to plan a path for each flow."


@pytest.fixture(scope="module", params=["eth{k}", "{k}"])
def routed(request, tmp_path_factory):
    """A plan whose servers have two ports on each of two leaves, and the style of their names."""
    cables = clos(PLAIN, pods=1, groups=2, servers=1)
    cables += [cable for cable in cables if cable[0].startswith("gpu")]
    sheet = write_sheet(cables, tmp_path_factory.mktemp("site"), server_port=request.param)
    instance = pl.load(imported(sheet), overrides={"workload.routes": "per_target"})
    return pl.solve(instance), request.param


def exported(result, lines, folder):
    folder.mkdir()
    (folder / "addresses").write_text("\n".join(lines))
    options = {"addresses": folder / "addresses"}
    pl.export(result, "frr-policy", folder / "routes.txt", options=options)
    return {path.name: path.read_text() for path in folder.glob("*.load.conf")}


@pytest.mark.parametrize("separator", ["/", ","])
def test_addresses_take_the_sheets_own_port_names(routed, separator, tmp_path):
    result, style = routed
    by_number, by_name = [], []
    for server, port in itertools.product((1, 2), range(4)):
        address = f"10.{server}.{port}.1/31"
        by_number.append(f"gpu0{server}/{port},{address}")
        by_name.append(f"gpu0{server}{separator}{style.format(k=port + 1)},{address}")

    expected = exported(result, by_number, tmp_path / "numbers")
    assert "10.2.3.0/31" in "".join(expected.values())
    assert exported(result, by_name, tmp_path / "names") == expected


def test_a_name_like_a_formula_stays_text_in_the_example_addresses(tmp_path):
    cables = clos(PLAIN | {"server": "=1+{n}"}, pods=1, rails=1, groups=2, servers=1)
    instance = pl.load(imported(write_sheet(cables, tmp_path)))
    options = {"example": "true"}
    pl.export(pl.solve(instance), "frr-policy", tmp_path / "routes.txt", options=options)

    table = (tmp_path / "routes.example-addresses.csv").read_text()
    assert table == "'=1+1,198.18.0.1/31\n'=1+2,198.18.0.3/31\n"
    assert "198.18.0.2/31" in (tmp_path / "routes.leaf1.load.conf").read_text()
