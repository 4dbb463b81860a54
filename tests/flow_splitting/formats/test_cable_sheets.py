"""Counts, statuses, port ranges, units and port names in cable sheets."""

import pytest

import planner as pl
from planner.formats.flow_splitting.cable_csv import signature
from planner.formats.sample import Match, Sample
from planner.formats.yaml_writer import instance_text

SERVERS = """\
leaf1,1,gpu1,eth0,400G
leaf1,2,gpu2,eth0,400G
leaf2,1,gpu3,eth0,400G
leaf2,2,gpu4,eth0,400G
"""
HEADER = "Device A,Port A,Device B,Port B,Speed"
TWO_UPLINKS = "leaf1,31,spine1,1,400G\nleaf1,32,spine2,1,400G\nleaf2,31,spine1,2,400G\n"
ALL_TO_ALL = {"workload": "all_to_all", "size": "1GB"}


@pytest.fixture
def read(tmp_path):
    def run(text, **options):
        (tmp_path / "cables.csv").write_text(text, encoding="utf-8")
        return pl.import_("cable-csv", tmp_path / "cables.csv", options=options)

    return run


def sheet(rows, column="", value=""):
    """Return the servers and further rows, with an optional last column."""
    servers = SERVERS.replace("\n", f",{value}\n") if column else SERVERS
    return f"{HEADER}{column and ','}{column}\n{servers}{rows}\n"


def uplinks(near, far, count=""):
    rows = f'leaf1,"{near}",spine1,"{far}",100G,{count}\nleaf2,99,spine1,99,100G,'
    return sheet(rows, "Qty", "1")


def milliseconds(data):
    return pytest.approx(1000 * pl.solve(data).value)


def refusal(read, text, **options):
    with pytest.raises(pl.InputError) as error:
        read(text, **options)
    return error.value.findings[0]


@pytest.mark.parametrize("heading", ["Qty", "Quantity", "count", "# Cables", "Number of links"])
def test_a_count_gives_parallel_links(read, heading):
    """With 8 x 100G the NIC limits: 0.75 GB at 50 GB/s."""
    data = read(sheet("leaf1,,spine1,,100G,8\nleaf2,,spine1,,100G,8.0", heading, "1"), **ALL_TO_ALL)
    assert data["topology"]["parallel_links"] == 8
    assert data["topology"]["interfaces"].keys() == {"gpu1", "gpu2", "gpu3", "gpu4"}
    assert milliseconds(data) == 15


@pytest.mark.parametrize("status", ["down", "Planned", "Decommissioning", "not connected", "No"])
def test_a_cable_that_is_not_connected_is_left_out(read, status):
    """Then 1 GB leaves `leaf2` over one uplink of 50 GB/s."""
    rows = TWO_UPLINKS.replace("\n", ",\n") + f"leaf2,32,spine2,2,400G,{status}"
    data = read(sheet(rows, "Status", "Connected"), **ALL_TO_ALL)
    assert milliseconds(data) == 20
    header = " ".join(data.header)
    assert f"(`{status}`): line 9" in header
    assert "lines 6, 7, 8 are read as connected" in header


def test_an_unknown_status_is_refused_and_a_cable_down_at_one_end_is_a_failed_link(read):
    rows = TWO_UPLINKS.replace("\n", ",up\n") + "leaf2,32,spine2,2,400G,up\nspine2,2,leaf2,32,,odd"
    text = sheet(rows, "State", "up")
    assert (refusal(read, text).line, refusal(read, text).message) == (
        10,
        "the status `odd` is unknown",
    )
    topology = read(text, connected="Up", **ALL_TO_ALL)["topology"]
    assert topology["failed_links"] == [{"leaf": "leaf2", "spine": "spine2"}]


@pytest.mark.parametrize(
    ("cell", "names"),
    [
        ("25-27", "25 26 27"),
        ("25 \u2013 27", "25 26 27"),
        ("swp25-27", "swp25 swp26 swp27"),
        ("swp25 to swp27", "swp25 swp26 swp27"),
        ("swp[08-09,11]", "swp08 swp09 swp11"),
        ("swp1-2, 7", "swp1 swp2 swp7"),
        ("swp1 swp2 and swp4", "swp1 swp2 swp4"),
        ("Eth1/1/Eth1/2 & Eth1/4", "Eth1/1 Eth1/2 Eth1/4"),
        ("Port 1, Port 2, Port 4", "Port1 Port2 Port4"),
        ("Slot 1, Port 1-2, Slot 2, Port 1", "Slot1Port1 Slot1Port2 Slot2Port1"),
        ("swp1;swp2;swp10", "swp1 swp2 swp10"),
        ("Ethernet 1/1-3", "Ethernet1/1 Ethernet1/2 Ethernet1/3"),
        ("Ethernet1/1-1/3", "Ethernet1/1 Ethernet1/2 Ethernet1/3"),
        ("et-0/0/1..3", "et-0/0/1 et-0/0/2 et-0/0/3"),
    ],
)
def test_a_port_range_expands_to_one_cable_per_port(read, cell, names):
    data = read(uplinks(cell, "3,2,1", 3), **ALL_TO_ALL)
    interfaces = pl.load(data).topology.interfaces
    assert interfaces["leaf1"]["spine1"] == tuple(names.split())
    assert interfaces["spine1"]["leaf1"] == ("3", "2", "1")
    assert "Read as 3 cables of 100 Gbit/s each: line 6." in data.header


@pytest.mark.parametrize(
    ("ports", "options"),
    [
        (["et-0/0/1", "et-0/0/2"], {}),
        (["xe-0-1", "xe-0-5"], {}),
        (["Ethernet1-1", "Ethernet1-2"], {}),
        (["1-2", "1-4"], {"single_ports": True}),
    ],
)
def test_port_names_with_dashes_are_not_expanded_as_ranges(read, ports, options):
    rows = "".join(f"leaf1,{port},spine1,{port},100G\n" for port in ports)
    data = read(sheet(rows + "leaf2,9,spine1,9,100G"), **ALL_TO_ALL, **options)
    assert data["topology"]["interfaces"]["leaf1"] == {"spine1": ports}


@pytest.mark.parametrize(
    "row",
    [
        ("25-32", "1-4", ""),
        ("25-32", "1", ""),
        ("25-32", "1-8", "4"),
        ("25", "1", "8"),
        ("swp[8-1]", "swp[8-1]", ""),
        ("3-99999999999", "3-99999999999", ""),
        ("", "", "1e12"),
        ("", "", "2.5"),
        ("", "", "-1"),
    ],
)
def test_an_inconsistent_or_invalid_cable_count_is_refused_at_its_line(read, row):
    finding = refusal(read, uplinks(*row))
    assert (finding.code, finding.line) == ("import-count", 6)


def test_a_row_with_several_devices_or_too_many_cables_is_refused(read, monkeypatch):
    assert "several devices" in refusal(read, sheet("leaf1,,gpu[5-8],,1G,4", "Qty", "1")).message
    monkeypatch.setattr("planner.formats.flow_splitting.cable_csv.MOST_ADDED", 10)
    assert refusal(read, uplinks("", "", 20)).code == "import-size"


@pytest.mark.parametrize(
    ("heading", "gigabits"),
    [
        ("Bandwidth (GBps)", 400),
        ("Bandwidth (GB/s)", 400),
        ("GBps rate", 400),
        ("Speed (Gb/s)", 50),
        ("speed_gbps", 50),
        ("Link speed [Gbit/s]", 50),
    ],
)
def test_the_unit_of_the_speed_column_is_read_from_its_heading(read, heading, gigabits):
    text = sheet(TWO_UPLINKS).replace("400G", "50").replace("Speed", heading)
    assert read(text, **ALL_TO_ALL)["topology"]["link_rate"] == f"{gigabits} Gbit/s"


def test_both_netbox_csv_layouts_are_read_and_patch_panels_are_refused(read):
    cables = [row.split(",")[:4] for row in (SERVERS + TWO_UPLINKS).split()]
    imported = "side_a_device,side_a_name,side_b_device,side_b_name,side_b_type,status\n"
    imported += "".join(f"{','.join(cable)},dcim.interface,connected\n" for cable in cables)
    imported += "gpu1,A,pdu1,7,dcim.poweroutlet,connected\n"
    imported += "leaf1,c,ts1,1,dcim.consoleserverport,connected\n"
    imported += "leaf1,64,,Z,circuits.circuittermination,connected\n"
    exported = "ID,Device A,Termination A,Device B,Termination B,Status,Type\n"
    exported += "".join(f"{at},{','.join(cable)},Connected,\n" for at, cable in enumerate(cables))
    exported += "8,gpu1,A,pdu1,7,Connected,Power\n9,leaf1,mgmt0,oob-sw,1,Connected,CAT6\n"
    expected = read(sheet(TWO_UPLINKS))["fabrics"]
    assert read(imported, rate="400G")["fabrics"] == expected
    assert read(exported, rate="400G")["fabrics"] == expected
    finding = refusal(read, imported + "leaf2,32,p1,1,dcim.frontport,connected\n", rate="400G")
    assert (finding.line, finding.message) == (12, "`dcim.frontport` is a patch panel")


def test_port_names_reach_an_instance_through_a_cluster_file(read, tmp_path):
    cluster = read(sheet("spine1,1-2,leaf1,9-10,100G\nleaf2,swp9,spine1,3,100G"))
    text = instance_text(cluster)
    assert "leaf1: {spine1: ['9', '10']}" in text
    (tmp_path / "site.yaml").write_text(text)
    (tmp_path / "job.yaml").write_text(
        "problem: flow_splitting\nschema_version: 1\nname: job\ncluster: {file: site.yaml}\n"
        "workload: {collective: {operation: all_to_all, size: 1 GB}}\n"
    )
    assert pl.load(tmp_path / "job.yaml").topology.interfaces == {
        "leaf1": {"spine1": ("9", "10")},
        "leaf2": {"spine1": ("swp9",)},
        "spine1": {"leaf1": ("1", "2"), "leaf2": ("3",)},
        **{server: {"leaf1": ("eth0",)} for server in ("gpu1", "gpu2")},
        **{server: {"leaf2": ("eth0",)} for server in ("gpu3", "gpu4")},
    }


def test_a_comma_within_a_port_name_does_not_make_it_a_list_of_ports(read):
    data = read(uplinks("Slot 1, Port 32", "Slot1,Port2"), **ALL_TO_ALL)
    assert data["topology"]["interfaces"]["leaf1"] == {"spine1": ["Slot1Port32"]}


@pytest.mark.parametrize("port", ["n/a", "TBD", "?"])
def test_placeholders_are_unnamed_ports(read, port):
    rows = "leaf1,{0},spine1,{0},100G\nleaf2,{0},spine1,{0},100G\n" * 2
    assert read(sheet(rows.format(port)))["fabrics"] == read(sheet(rows.format("")))["fabrics"]


@pytest.mark.parametrize(
    ("back", "warns"), [("swp1,leaf1,swp9", False), ("SWP1,leaf1,SWP9", True), ("2,leaf1,", True)]
)
def test_rows_in_both_directions_that_do_not_match_warn(read, back, warns):
    data = read(sheet(f"leaf1,swp9,spine1,swp1,1G\nspine1,{back},1G\nleaf2,9,spine1,9,1G"))
    assert ("listed in both directions" in " ".join(data.header)) == warns


def test_a_commented_out_row_is_skipped_and_a_commented_out_far_end_is_refused(read):
    data = read(sheet(TWO_UPLINKS + "#gpu9,eth0,leaf1,9,400G"))
    assert data["fabrics"] == read(sheet(TWO_UPLINKS))["fabrics"]
    assert "Left out as a comment: line 9." in data.header
    assert refusal(read, sheet("leaf1,9,#gpu9,eth0,400G")).message == "`#gpu9` is a comment"


def test_the_option_connected_adds_statuses(read):
    rows = "leaf1,31,spine1,1,400G,done\nleaf1,32,spine2,1,400G,spare\nleaf2,31,spine1,2,400G,up"
    data = read(sheet(rows, "Status", "Connected"), connected="done,spare")
    assert data["fabrics"] == read(sheet(TWO_UPLINKS))["fabrics"]


@pytest.mark.parametrize(
    ("heading", "option"), [("State", "status_column"), ("Links", "count_column")]
)
def test_a_column_can_be_ignored(read, heading, option):
    text = sheet(TWO_UPLINKS.replace("\n", ",TX\n"), heading, "TX")
    assert f"`{option}=none`" in refusal(read, text).fix
    data = read(text, **{option: "none"})
    assert data["fabrics"] == read(sheet(TWO_UPLINKS))["fabrics"]
    assert f"Columns not used: `{heading}` (`TX`)." in data.header


def test_a_totals_row_is_refused_at_its_line(read):
    finding = refusal(read, sheet("Total,,,,,4", "Qty", "1"))
    assert (finding.line, finding.message) == (6, "the row does not name two devices")


def test_alternative_device_headings_are_read_and_unknown_ones_get_a_fix(read):
    text = sheet(TWO_UPLINKS)
    ends = text.replace(HEADER, "A-End Device,A-End Port,Z-End Device,Z-End Port,Speed")
    assert read(ends)["fabrics"] == read(text)["fabrics"]
    finding = refusal(read, text.replace("Device A", "Near"))
    assert finding.message.startswith("no column is called `Device A`;")
    assert "`from_column=HEADING`" in finding.fix


def test_servers_on_a_management_network_are_not_taken_for_switches(read):
    text = sheet(TWO_UPLINKS + "".join(f"gpu{at},BMC,oob1,{at},1G\n" for at in range(1, 5)))
    assert read(text, exclude="oob1")["fabrics"] == read(sheet(TWO_UPLINKS))["fabrics"]
    assert read(text, switches="leaf*,spine*")["fabrics"] == read(sheet(TWO_UPLINKS))["fabrics"]


@pytest.mark.parametrize("options", [{}, {"from_column": "Node", "to_column": "Peer Node"}])
def test_aristas_sheet_counts_each_enabled_cable_once(read, options, tmp_path):
    once = "leaf1,31,spine1,1,400G\nleaf2,31,spine1,2,400G\n"
    reverse = "spine1,1,leaf1,31,400G\nspine1,2,leaf2,31,400G\n"
    text = "Node,Node Interface,Peer Node,Peer Interface,Node Interface Enabled\n"
    text += (SERVERS + once + reverse).replace("400G", "True")
    text += "leaf1,32,spine1,3,True\nspine1,3,leaf1,32,False\n"
    expected = read(sheet(once), **ALL_TO_ALL)["topology"]
    assert read(text, rate="400G", **options, **ALL_TO_ALL)["topology"] == expected
    assert signature(Sample(tmp_path / "cables.csv")) == Match.SURE


def test_aristas_servers_may_be_named_after_their_leaves(read):
    text = "Node,Node Interface,Peer Type,Peer Node,Peer Interface\n"
    for leaf in (1, 2):
        text += f"leaf{leaf},Ethernet1,spine,spine1,Ethernet{leaf}\n"
        text += f"leaf{leaf},Ethernet2,,spine2,Ethernet{leaf}\n"
        text += f"leaf{leaf},Ethernet5,server,leaf{leaf}-server1,PCI1\n"
    expected = read(text, rate="100G", switches="leaf1,leaf2,spine*")
    assert dict(read(text, rate="100G")) == dict(expected)


def test_aristas_headings_do_not_replace_the_usual_ones(read):
    rows = TWO_UPLINKS.replace("\n", ",x,y,z\n")
    text = sheet(rows, "Node,Node Interface,Peer Node", "x,y,z")
    assert dict(read(text, **ALL_TO_ALL)) == dict(read(sheet(TWO_UPLINKS), **ALL_TO_ALL))
