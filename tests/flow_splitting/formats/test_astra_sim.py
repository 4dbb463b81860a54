"""Topology files of ASTRA-sim's ns-3 back end."""

from fractions import Fraction
from itertools import product

import pytest

import planner as pl
from planner.formats import import_file, write_instance
from planner.formats.fabrics.units import (
    rate_text,
    read_rate,
    read_time,
    size_text,
    time_text,
)
from planner.loading import load_instance
from planner.models.base.errors import InputError


def fabric_lines(leaves=2, spines=2, hosts=2, rate="400Gbps"):
    """Return the link lines of a full fabric by their ends: hosts, then leaves, then spines."""
    first_leaf, first_spine = leaves * hosts, leaves * hosts + leaves
    lines = {
        (host, first_leaf + host // hosts): f"{rate} 0.0005ms 0" for host in range(leaves * hosts)
    }
    for leaf, spine in product(range(leaves), range(spines)):
        lines[first_leaf + leaf, first_spine + spine] = f"{rate} 0.0005ms 0"
    return lines


def text_of(lines, switches, devices=None):
    """Return a topology file with these link lines; a list gives parallel links."""
    rows = [
        f"{a} {b} {rest}"
        for (a, b), given in lines.items()
        for rest in (given if isinstance(given, list) else [given])
    ]
    devices = devices if devices is not None else max(switches) + 1
    head = f"{devices} {len(switches)} {len(rows)} 1 0 1 1"
    return "\n".join([head, " ".join(map(str, switches)), *rows]) + "\n"


@pytest.fixture
def read(tmp_path):
    """Return a function that imports the text of a topology file."""

    def run(text, **options):
        path = tmp_path / "net.txt"
        path.write_text(text)
        return import_file("astra-sim", path, options)

    return run


def topology(read, lines, switches=(4, 5, 6, 7)):
    return read(text_of(lines, switches))["topology"]


def test_public_fabric_is_recognised(data, tmp_path):
    """The 256-host fabric becomes 16 leaves, 16 spines and 16 hosts per leaf, and validates."""
    values = import_file("astra-sim", data("astra_sim/leaf-spine-16-16-256.txt"))
    assert values["topology"] == {
        "kind": "leaf_spine",
        "leaves": 16,
        "spines": 16,
        "link_rate": "400 Gbit/s",
        "hosts_per_leaf": 16,
        "nic_rate": "400 Gbit/s",
        "latency": "500 ns",
    }
    path = tmp_path / "fabric.yaml"
    write_instance(values, path)
    fabric = load_instance(path).view.fabric
    assert fabric.up.shape == (16, 16, 1)
    assert (fabric.up == 50e9).all()
    assert fabric.nic == 50e9
    assert fabric.latency == 500e-9


def test_a_complete_leaf_spine_fabric_imports_without_link_lists(read):
    assert topology(read, fabric_lines()) == {
        "kind": "leaf_spine",
        "leaves": 2,
        "spines": 2,
        "link_rate": "400 Gbit/s",
        "hosts_per_leaf": 2,
        "nic_rate": "400 Gbit/s",
        "latency": "500 ns",
    }


def test_missing_link_is_a_failed_link(read):
    lines = fabric_lines()
    del lines[5, 6]
    assert topology(read, lines)["failed_links"] == [{"leaf": "leaf1", "spine": "spine0"}]


def test_repeated_links_are_parallel(read):
    """Repeated lines are parallel links; a bundle of another width is an override."""
    lines = {
        ends: [rest, rest] if min(ends) >= 4 else rest for ends, rest in fabric_lines().items()
    }
    lines[4, 7] = ["400Gbps 0.0005ms 0"] * 3
    found = topology(read, lines)
    assert found["parallel_links"] == 2
    assert found["link_overrides"] == [{"leaf": "leaf0", "spine": "spine1", "parallel_links": 3}]


def test_slow_spine_makes_groups(read):
    """Spines with different rates become groups, in their order."""
    lines = fabric_lines()
    lines[4, 7] = lines[5, 7] = "200Gbps 0.0005ms 0"
    found = topology(read, lines)
    assert "spines" not in found
    assert found["spine_groups"] == [
        {"count": 1, "link_rate": "400 Gbit/s"},
        {"count": 1, "link_rate": "200 Gbit/s"},
    ]


def test_slow_link_is_an_override(read):
    """One link of another rate is an override in both directions."""
    lines = fabric_lines(leaves=3)
    lines[7, 9] = "100Gbps 0.0005ms 0"
    found = topology(read, lines, switches=(6, 7, 8, 9, 10))
    assert found["link_rate"] == "400 Gbit/s"
    assert found["link_overrides"] == [
        {
            "leaf": "leaf1",
            "spine": "spine0",
            "up_rate": "100 Gbit/s",
            "down_rate": "100 Gbit/s",
        }
    ]


def test_uneven_racks_name_their_hosts(read):
    """Leaves with different numbers of hosts list them by device number."""
    lines = fabric_lines()
    del lines[1, 4]
    lines[1, 5] = "400Gbps 0.0005ms 0"
    found = topology(read, lines)
    assert "hosts_per_leaf" not in found
    assert found["hosts"] == {"leaf0": ["host0"], "leaf1": ["host1", "host2", "host3"]}


def test_ends_of_a_line_may_be_swapped(read):
    """A link means both directions, so the order of its ends does not matter."""
    lines = {(b, a): rest for (a, b), rest in fabric_lines().items()}
    assert topology(read, lines) == topology(read, fabric_lines())


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        ({(4, 5): "400Gbps 1ns 0"}, "both leaves"),
        ({(6, 7): "400Gbps 1ns 0"}, "both switches without hosts"),
        ({(0, 5): "400Gbps 1ns 0"}, "is not attached to exactly one switch"),
        ({(4, 6): ["400Gbps 1ns 0", "100Gbps 1ns 0"]}, "parallel links 4-6"),
    ],
)
def test_other_topologies_become_graphs_with_a_reason(read, change, reason):
    values = read(text_of(fabric_lines() | change, (4, 5, 6, 7)))
    assert values["topology"]["kind"] == "graph"
    assert values["topology"]["nodes"][:5] == ["host0", "host1", "host2", "host3", "switch4"]
    assert reason in " ".join(values.header)
    found = load_instance(dict(values)).topology
    assert len(found.hosts) == 4
    links = sum(len(v) if isinstance(v, list) else 1 for v in (fabric_lines() | change).values())
    assert len(found.links) == links


def test_the_largest_latency_is_taken_with_a_comment(read):
    lines = fabric_lines()
    lines[0, 4] = "400Gbps 2us 0"
    values = read(text_of(lines, (4, 5, 6, 7)))
    assert values["topology"]["latency"] == "2 us"
    assert "different latencies" in " ".join(values.header)


def test_error_rates_are_ignored_with_a_comment(read):
    lines = fabric_lines()
    lines[0, 4] = "400Gbps 0.0005ms 0.01"
    assert "1 links have an error rate" in " ".join(read(text_of(lines, (4, 5, 6, 7))).header)


def test_default_workload_is_marked(read):
    """Halving-doubling if the number of hosts is a power of two, otherwise a ring."""
    values = read(text_of(fabric_lines(), (4, 5, 6, 7)))
    assert values["workload"]["collective"] == {
        "operation": "all_reduce",
        "algorithm": "halving_doubling",
        "size": "16 MB",
    }
    assert "default" in values.comments["workload"]
    three = read(text_of(fabric_lines(leaves=3, hosts=1), (3, 4, 5, 6, 7)))
    assert three["workload"]["collective"]["algorithm"] == "ring"


def test_workload_can_be_chosen(read):
    text = text_of(fabric_lines(), (4, 5, 6, 7))
    values = read(text, workload="all_to_all", size="1 GB")
    assert values["workload"]["collective"] == {
        "operation": "all_to_all",
        "algorithm": "direct",
        "size": "1 GB",
    }
    assert "default" not in values.comments["workload"]


def test_comments_and_blank_lines_are_skipped(read):
    """Blank lines and comments do not count, line numbers do."""
    text = text_of(fabric_lines(), (4, 5, 6, 7)).replace("\n", "\n\n# comment\n")
    assert read(text)["topology"]["leaves"] == 2
    with pytest.raises(InputError) as caught:
        read(text.replace("0 4 400Gbps", "0 4 fast"))
    assert caught.value.findings[0].line == 7


def test_every_invalid_line_is_reported_with_its_number_and_code(read):
    text = "5 2 7\n3 9\n0 3 400 1ns 0\n0 99 1Gbps 1ns 0\n1 1 1Gbps 1 0\n1 3 0Gbps 1ns 2\n1 3\n"
    with pytest.raises(InputError) as caught:
        read(text)
    found = [(finding.line, finding.code) for finding in caught.value.findings]
    assert found == [
        (2, "import-reference"),
        (3, "import-syntax"),
        (4, "import-reference"),
        (5, "import-reference"),
        (5, "import-syntax"),
        (6, "import-syntax"),
        (6, "import-syntax"),
        (7, "import-syntax"),
        (None, "import-count"),
    ]
    assert all(
        finding.file.endswith("net.txt") and finding.fix for finding in caught.value.findings
    )


@pytest.mark.parametrize(
    "text",
    [
        "",
        "hello\nworld\n",
        "5 9 1\n0\n0 1 1Gbps 1ns 0\n",
        "99999999999999999999 1 1\n0\n",
        "² 1 1\n0\n0 1 1Gbps 1ns 0\n",
        "2 0 0\n\n",
        "2 1 1\n1\n0 1 1e999Gbps 1ns 0\n",
        "2 1 1\n1\n0 1 1Gbps 1ns 1e99999999\n",
        "2 1 1\n1\n0 1 " + "9" * 5000 + "Gbps 1ns 0\n",
    ],
)
def test_broken_files_are_refused(read, text):
    with pytest.raises(InputError):
        read(text)


def test_a_long_list_of_errors_is_truncated(read):
    with pytest.raises(InputError) as caught:
        read("500 1 400\n1\n" + "x\n" * 400)
    assert len(caught.value.findings) == 51
    assert "350 more errors" in caught.value.findings[-1].message


def test_unreadable_sources_are_refused(tmp_path):
    """A missing file, a folder and binary data are each refused by code."""
    binary = tmp_path / "binary.txt"
    binary.write_bytes(b"\xff\xfe\x00")
    for path, code in (
        (tmp_path / "missing.txt", "import-missing"),
        (tmp_path, "import-missing"),
        (binary, "import-encoding"),
    ):
        with pytest.raises(InputError) as caught:
            import_file("astra-sim", path)
        assert caught.value.findings[0].code == code


def test_huge_sources_are_refused(tmp_path):
    """A file above the limit is refused before it is read."""
    path = tmp_path / "huge.txt"
    with path.open("wb") as file:
        file.truncate(2**30)
    with pytest.raises(InputError) as caught:
        import_file("astra-sim", path)
    assert caught.value.findings[0].code == "import-size"


@pytest.mark.parametrize(
    ("text", "bits"),
    [
        ("400Gbps", 400 * 10**9),
        ("50GB/s", 400 * 10**9),
        ("1.5Mbps", 1_500_000),
        ("1KiB/s", 8192),
        ("100bps", 100),
        ("2Kbps", 2000),
    ],
)
def test_rates_in_bits_or_bytes_with_decimal_or_binary_prefixes_are_parsed(text, bits):
    assert read_rate(text) == bits


@pytest.mark.parametrize("text", ["400G", "400", "Gbps", "-1Gbps", "1e9bps", "400 Gbps"])
def test_rates_outside_the_ns3_syntax_are_refused(text):
    assert read_rate(text) is None


def test_quantities_are_written_in_readable_units():
    """The largest unit with a number of at least one is used, exactly where possible."""
    assert rate_text(Fraction(400 * 10**9)) == "400 Gbit/s"
    assert rate_text(Fraction(1_600 * 10**9)) == "1600 Gbit/s"
    assert size_text(Fraction(16 * 10**6)) == "16 MB"
    assert size_text(Fraction(1, 3)) == "0.3333333333333333 B"
    assert time_text(read_time("0.0005ms")) == "500 ns"
    assert time_text(Fraction(0)) == "0 ps"


@pytest.mark.parametrize("tail", ["Line 1: the counts\n", "0 99 25Gbps 1us 0\n\nsrc dst ...\n"])
def test_lines_after_the_announced_links_are_ignored_with_a_note(read, tail):
    text = text_of(fabric_lines(), range(4, 8))
    clean, data = read(text), read(text + tail)
    assert data["topology"] == clean["topology"]
    assert "8 links, so the text from line 11 on is ignored" in " ".join(data.header)
    assert "is ignored" not in " ".join(clean.header)


LINK = "100Gbps 1us 0"


def wired(*pairs):
    return dict.fromkeys(pairs, LINK)


@pytest.mark.exhaustive
def test_a_host_with_two_cables_forwards_only_if_the_hosts_are_not_listed(read):
    """Two leaves are joined by a spine at 1 GB/s, and by host 2 at 4 GB/s."""
    lines = dict.fromkeys([(0, 3), (1, 4), (2, 3), (2, 4)], "32Gbps 1us 0")
    lines |= dict.fromkeys([(3, 5), (4, 5)], "8Gbps 1us 0")
    data = read(text_of(lines, [3, 4, 5]))
    assert "forward" not in " ".join(data.header)

    data = {**data, "workload": {"flows": [{"from": "host0", "to": "host1", "size": "4 GB"}]}}
    assert pl.solve(data).value == pytest.approx(4)
    del data["topology"]["hosts"]
    assert pl.solve(data).value == pytest.approx(1)


@pytest.mark.parametrize(
    ("lines", "must_forward"),
    [
        (wired(*product(range(3), (3, 4))), False),  # Two separate planes.
        (wired((0, 3), (1, 4), (2, 3), (2, 4)), True),  # Only host 2 joins the switches.
        (wired((0, 3), (1, 3), (2, 4), (3, 4), (1, 2)), True),  # Two hosts share a cable.
        (wired((0, 3), (1, 3), (1, 4), (3, 4)), True),  # Host 2 has no cable.
    ],
)
def test_hosts_are_declared_unless_they_must_forward(read, lines, must_forward):
    data = read(text_of(lines, [3, 4]))
    assert ("hosts" not in data["topology"]) == must_forward
    assert ("through hosts with several cables" in " ".join(data.header)) == must_forward


def test_ecmp_puts_a_whole_connection_on_one_cable_of_a_dual_homed_host(read):
    data = read(text_of(wired(*product(range(2), (2, 3))), [2, 3]))
    data = {**data, "workload": {"flows": [{"from": "host0", "to": "host1", "size": "25 GB"}]}}
    assert pl.solve(data, "ecmp", options={"draws": 3}).value == pytest.approx(2)


def simai_text(lines, nvswitches, switches):
    """Return a file with SimAI's header, for two GPUs per server."""
    _, *rest = text_of(lines, [*nvswitches, *switches]).splitlines()
    devices = max([*nvswitches, *switches]) + 1
    head = f"{devices} 2 {len(nvswitches)} {len(switches)} {len(lines)} H800"
    return "\n".join([head, *rest]) + "\n"


# Two servers with two GPUs and two NVSwitches (7 to 10) each, on two rails below one spine.
RAILS = wired((0, 4), (1, 5), (2, 4), (3, 5), (4, 6), (5, 6))
NVLINKS = dict.fromkeys([*product((0, 1), (7, 8)), *product((9, 10), (2, 3))], "800Gbps 25ns 0")


def test_the_nvswitches_of_simai_become_servers(read):
    data = read(simai_text(RAILS | NVLINKS, (7, 8, 9, 10), (4, 5, 6)), workload="ring")
    assert data["topology"] == {
        "kind": "leaf_spine",
        "leaves": 2,
        "spines": 1,
        "link_rate": "100 Gbit/s",
        "hosts": {"leaf0": ["host0", "host2"], "leaf1": ["host1", "host3"]},
        "nic_rate": "100 Gbit/s",
        "latency": "1 us",
        "servers": {"server0": ["host0", "host1"], "server1": ["host2", "host3"]},
        "scale_up_rate": "1600 Gbit/s",
    }
    # Each of a server's two NICs carries half of the ring's 2 * 3 / 4 * 16 MB.
    assert pl.solve(dict(data)).value == pytest.approx(12e6 / 12.5e9)


@pytest.mark.parametrize(
    "lines",
    [
        NVLINKS,
        RAILS | NVLINKS | {(0, 7): "400Gbps 25ns 0"},
        RAILS | NVLINKS | {(8, 9): "1600Gbps 25ns 0"},
        RAILS | {ends: NVLINKS[0, 7] for ends in [(0, 7), (0, 8), (1, 7), (1, 9)]},
        RAILS | dict.fromkeys([*product(range(4), [7]), (0, 8), (1, 8), (2, 9), (3, 9)], LINK),
    ],
)
def test_nvswitches_that_form_no_equal_servers_on_a_network_stay_switches(read, lines):
    found = read(simai_text(lines, (7, 8, 9, 10), (4, 5, 6)))["topology"]
    assert "servers" not in found
    assert len(found["links"]) == len(lines)


@pytest.mark.parametrize("head", ["8 4 2 8", "8 4 0 4 8", "8 4 0 4 8 100", "8 4 8 H100", "8 4"])
def test_an_unknown_header_is_refused(read, head):
    _, rest = text_of(fabric_lines(), range(4, 8)).split("\n", 1)
    assert read(f"8 4 8\n{rest}")["topology"] == read(f"8 4 0 4 8 A100\n{rest}")["topology"]
    with pytest.raises(InputError) as caught:
        read(f"{head}\n{rest}")
    (finding,) = caught.value.findings
    assert (finding.line, finding.code) == (1, "import-syntax")


def test_a_comment_may_follow_the_header(read):
    rest = "\n2\n0 2 400Gbps 0.0005ms 0\n1 2 400Gbps 0.0005ms 0\n"
    assert read(f"3 1 2 // devices, switches, links{rest}") == read(f"3 1 2{rest}")
