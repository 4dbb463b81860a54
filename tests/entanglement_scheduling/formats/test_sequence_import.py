"""Topology files of SeQUeNCe; `tests/peers` compares them with the simulator."""

import csv
import json
import math
import re
from itertools import pairwise

import pytest

import planner as pl

pytestmark = pytest.mark.usefixtures("in_process")

NODES = [
    {"name": "lab a", "type": "QuantumRouter", "memo_size": 3, "template": "ion"},
    {"name": "b", "type": "QuantumRouter", "memo_size": 5},
]
LINK = {"node1": "lab a", "node2": "b", "distance": 20_000, "attenuation": 0.001}
STATION = {"name": "mid", "type": "BSMNode"}
ARMS = [
    {"source": "lab a", "destination": "mid", "distance": 1500, "attenuation": 0},
    {"source": "b", "destination": "mid", "distance": 500, "attenuation": 0},
]


@pytest.fixture
def imported(tmp_path):
    def read(options=None, **changes):
        path = tmp_path / "network.json"
        path.write_text(json.dumps({"nodes": NODES, "qconnections": [LINK], **changes}))
        return pl.import_("sequence", path, options)

    return read


def test_routers_links_and_templates_import_as_qubit_counts_lengths_and_link_rates(imported):
    """A photon is detected with 0.09; an attempt takes 200 us and 1.08696 rounds of 300 us."""
    data = imported(templates={"ion": {"MemoryArray": {"fidelity": 0.8, "coherence_time": 2}}})
    network = pl.load(data).view.network
    assert network.names == ("lab_a", "b")
    assert (network.communication_qubits + network.storage_qubits).tolist() == [3, 5]
    assert network.length.tolist() == [20_000]
    assert network.physics.cutoff == 2
    ((setting,),) = network.settings
    assert setting.fidelity == 0.8
    assert setting.stated_rate == pytest.approx(0.00405 / 526.08875e-6, rel=1e-5)


def chain(routers, **template):
    """Return the parts of a file with a chain of routers, whose repeaters have a template."""
    names = [f"r{place}" for place in range(routers)]
    nodes = [{"name": name, "type": "QuantumRouter", "template": "t"} for name in names]
    nodes[0]["template"] = nodes[-1]["template"] = None
    links = [{**LINK, "node1": a, "node2": b, "attenuation": 0} for a, b in pairwise(names)]
    return {"nodes": nodes, "qconnections": links, "templates": {"t": template}}


@pytest.mark.parametrize(
    ("swapping", "fidelity"), [({}, 0.95**3), ({"swapping_degradation": 0.99}, 0.95**2 * 0.99)]
)
def test_an_imported_swap_gives_the_same_fidelity_as_in_the_simulator(imported, swapping, fidelity):
    data = imported({"link_fidelity": 0.95}, **chain(3, EntanglementSwapping=swapping))
    demand = {"from": "r0", "to": "r2", "min_fidelity": 0.8, "rate": "1 Hz"}
    data["protocols"]["distillation"] = []
    result = pl.solve({**data, "workload": {"kind": "demands", "demands": [demand]}})
    assert result.metrics["fidelity_decohered"] == pytest.approx([fidelity], abs=1e-6)


@pytest.mark.exhaustive
def test_random_demands_span_every_hop_count_that_meets_the_minimum_fidelity(imported):
    """From 0.85, two hops give 0.686 and three less than the default minimum of 0.6."""
    view = pl.load(imported({"load": "200 Hz"}, **chain(5))).view
    assert {abs(want.source - want.target) for want in view.demands} == {1, 2}
    assert all(view.candidates)


def test_generations_for_random_demands_end_before_pairs_decohere(imported):
    """A link of 2 Hz tries for a quarter of the depolarising time, which is 0.75 s."""
    parts = chain(3, MemoryArray={"coherence_time": 1})
    instance = pl.load(imported({"link_rate": "2 Hz"}, formalism="bell_diagonal", **parts))
    assert instance.hardware.link_success == pytest.approx(1 - math.exp(-0.375), abs=1e-6)
    assert all(instance.view.candidates)

    expiring = pl.load(imported({"link_rate": "2 Hz"}, **parts))
    assert expiring.hardware.link_success is None
    assert all(expiring.view.candidates)


def solve_demand(data, ends, fidelity, rate):
    demand = {"from": ends[0], "to": ends[1], "min_fidelity": fidelity, "rate": f"{rate} Hz"}
    return pl.solve({**data, "workload": {"demands": [demand]}})


@pytest.fixture
def expiring_chain(imported):
    """Two links of 20 km between routers whose 8 memories lose their pairs after 5 ms."""
    parts = chain(3, MemoryArray={"fidelity": 0.99, "coherence_time": 0.005})
    parts["nodes"] = [node | {"template": "t", "memo_size": 8} for node in parts["nodes"]]
    parts["qconnections"] = [link | {"attenuation": 0.0002} for link in parts["qconnections"]]
    return imported({"mode": "timetable"}, **parts)


def test_pairs_that_expire_keep_their_fidelity_in_a_timetable(expiring_chain, tmp_path):
    """The rate needs generations of most of the 5 ms."""
    result = solve_demand(expiring_chain, ("r0", "r2"), 0.9, 250)
    assert result.metrics["fidelity_decohered"] == pytest.approx([0.99**2 * 0.95], abs=1e-6)

    (path,) = pl.export(result, "node-timetable", tmp_path / "nodes.json")
    assert json.loads(path.read_text())["hardware"]["communication_time_s"] == 1e9


def test_the_stated_rate_of_uniform_generations_allows_for_few_lanes(expiring_chain):
    expiring_chain["hardware"]["link_success"] = 0.06
    (reason,) = pl.explain(solve_demand(expiring_chain, ("r0", "r2"), 0.7, 40)).reasons
    limit = float(re.search(r"it can get (\S+) Hz at fidelity 0.7 in a", reason.message)[1])
    assert solve_demand(expiring_chain, ("r0", "r2"), 0.7, limit).value == limit
    assert solve_demand(expiring_chain, ("r0", "r2"), 0.7, 1.1 * limit).value == 0


def test_twenty_memories_serve_4000_hz_in_a_timetable(imported):
    """SeQUeNCe 1.3.1 delivers 5,000 Hz in windows of 2.2 ms."""
    data = imported(
        {"mode": "timetable"},
        nodes=[node | {"memo_size": 20} for node in NODES],
        qconnections=[LINK | {"distance": 10, "attenuation": 0.0002}],
        cconnections=[{"node1": "lab a", "node2": "b", "delay": 1e8}],
    )
    assert solve_demand(data, ("lab_a", "b"), 0.8, 4000).value == 4000


def test_an_exported_link_keeps_its_rate_on_import_and_in_the_nodes_timetable(tmp_path):
    line = {
        "problem": "entanglement_scheduling",
        "schema_version": 2,
        "topology": {"kind": "line", "size": 3, "length": "2 km", "communication_qubits": 2},
        "hardware": {"capabilities": [{"fidelity": 0.95, "rate": "150 Hz"}]},
    }
    (path,) = pl.export(solve_demand(line, "02", 0.8, 10), "sequence", tmp_path / "line.json")
    data = pl.import_("sequence", path, {"mode": "timetable"})
    assert {link["capabilities"][0]["rate"] for link in data["topology"]["links"]} == {"150 Hz"}

    (path,) = pl.export(solve_demand(data, "02", 0.8, 10), "node-timetable", tmp_path / "t.csv")
    rows = csv.DictReader(path.read_text().splitlines())
    rates = [float(row["rate_hz"]) for row in rows if row["operation"] == "link"]
    assert rates == pytest.approx([150] * 4)
    assert "at most 1.5e+02 pairs" in str(pl.explain(solve_demand(data, "02", 0.8, 1e6)).reasons)


def test_the_two_channels_of_a_bsm_station_import_as_one_link(imported):
    data = imported({"link_rate": "7 Hz"}, nodes=[*NODES, STATION], qconnections=[], qchannels=ARMS)
    (link,) = data["topology"]["links"]
    assert link["length"] == "2 km"
    assert link["capabilities"] == [{"fidelity": 0.85, "rate": "7 Hz"}]
    assert any("does not define" in line and "ion" in line for line in data.header)


def test_a_router_without_memories_is_left_out(imported):
    nodes = [*NODES, {"name": "c", "type": "QuantumRouter", "memo_size": 0}]
    data = imported(nodes=nodes, qconnections=[LINK, {**LINK, "node2": "c"}])
    assert pl.load(data).view.network.names == ("lab_a", "b")
    assert "Routers without memories are left out: c." in data.header


@pytest.mark.parametrize(
    ("changes", "path"),
    [
        ({"qconnections": [{**LINK, "node2": "c"}]}, "qconnections[0]"),
        ({"qconnections": [{**LINK, "distance": "5 km"}]}, "qconnections[0].distance"),
        ({"qconnections": [{**LINK, "attenuation": 0.2}]}, "qconnections"),
        ({"nodes": [*NODES, STATION], "qchannels": ARMS[:1]}, "nodes[2]"),
        ({"qchannels": ARMS[:1]}, "qchannels[0].destination"),
        ({"nodes": NODES * 2}, "nodes[2].name"),
        ({"nodes": [{"name": "a", "type": "QKDNode"}]}, "nodes[0].type"),
        ({"cchannels_table": {"labels": ["b"]}}, "cchannels_table.table"),
    ],
)
def test_errors_name_their_place(imported, changes, path):
    with pytest.raises(pl.InputError) as caught:
        imported(**changes)
    assert [finding.path for finding in caught.value.findings] == [path]


@pytest.mark.parametrize(
    ("formalism", "memory", "lifetime"),
    [
        ("bell_diagonal", {}, 3),
        ("bell_diagonal", {"cutoff_ratio": 0.5}, 3),
        ("bell_diagonal", {"cutoff_ratio": 0.5, "cutoff_flag": False}, 3),
        ("ket_vector", {"cutoff_ratio": 2}, 8),
        ("density_matrix", {"cutoff_flag": False}, 1e9),
    ],
)
def test_the_coherence_time_is_converted_for_each_formalism(imported, formalism, memory, lifetime):
    data = imported(formalism=formalism, **chain(3, MemoryArray={"coherence_time": 4, **memory}))
    assert pl.load(data).hardware.communication_time == lifetime


def test_a_cutoff_discards_pairs_and_does_not_depolarise_them(imported):
    def solved(ratio):
        parts = chain(3, MemoryArray={"coherence_time": 4, "cutoff_ratio": ratio})
        options = {"mode": "reservations", "link_rate": "10 Hz"}
        data = imported(options, formalism="bell_diagonal", **parts)
        demand = {"from": "r0", "to": "r2", "min_fidelity": 0.6, "rate": "1 Hz"}
        return data["hardware"], pl.solve({**data, "workload": {"demands": [demand]}}).metrics

    (default, late), (hardware, early) = solved(1), solved(0.025)
    assert "cutoff" not in default
    assert (hardware["communication_time"], hardware["cutoff"]) == ("3 s", "0.1 s")
    assert early["fidelity_decohered"] > late["fidelity_decohered"]
    # The other link is in time with p = 1 - 1 / e, so a pair takes 0.05 / p + 0.1 s, not 0.15 s.
    assert early["goodput"] / late["goodput"] == pytest.approx(0.838, abs=0.02)


def test_exported_memories_expire_at_the_cutoff(imported, tmp_path):
    parts = chain(3, MemoryArray={"coherence_time": 4, "cutoff_ratio": 0.025})
    data = imported({"mode": "reservations"}, formalism="bell_diagonal", **parts)
    demand = {"from": "r0", "to": "r2", "min_fidelity": 0.6, "rate": "1 Hz"}
    result = pl.solve({**data, "workload": {"demands": [demand]}})
    pl.export(result, "sequence", tmp_path / "out.json")
    times = re.findall(r'"coherence_time": ([\d.]+)', (tmp_path / "out.json").read_text())
    assert set(times) == {"0.1"}


def test_bell_diagonal_swaps_have_only_gate_noise(imported):
    """Perfect pairs are swapped to 0.9 * 0.95^2 + 0.1 / 4 = 0.83725 = 1 - 0.75 * 0.217."""
    parts = chain(3)
    assert imported(formalism="bell_diagonal", **parts)["hardware"]["swap_error"] == 0
    parts["nodes"][1] |= {"gate_fidelity": 0.9, "measurement_fidelity": 0.95}
    assert imported(formalism="bell_diagonal", **parts)["hardware"]["swap_error"] == 0.217


@pytest.mark.parametrize("key", ["cchannels_table", "cconnections_table"])
def test_classical_round_trip_times_set_the_imported_link_delay_and_rate(imported, key):
    """With 40 ms one way, an attempt takes 80 ms and 1.59625 rounds of 100.05 ms."""
    table = {"labels": ["r0", "r1"], "table": [[0, 8e10], [8e10, 0]]}
    data = imported(**chain(2), **{key: table})
    ((setting,),) = pl.load(data).view.network.settings
    assert setting.stated_rate == pytest.approx(0.405 / 0.2397048, rel=1e-5)
    assert data["topology"]["links"][0]["delay"] == "40 ms"


@pytest.mark.parametrize(
    ("station", "formalism", "word"),
    [
        ({}, "fock_density", "formalism"),
        ({"encoding_type": "time_bin"}, None, "encoding_type"),
        ({"SingleAtomBSM": {"detectors": [{"dark_count": 1e7}] * 2}}, None, "dark_count"),
        ({"SingleAtomBSM": {"detectors": [{"count_rate": 100}] * 2}}, None, "count_rate"),
    ],
)
def test_physics_without_a_model_is_refused(imported, station, formalism, word):
    links = [LINK | {"template": "station"}]
    with pytest.raises(pl.InputError, match=word):
        imported(formalism=formalism, qconnections=links, templates={"station": station})


@pytest.mark.parametrize("coherence", [0.375, -1])
def test_an_imported_network_gets_a_slot_length_that_suits_its_link_rates(imported, coherence):
    """Two lanes on links of 91 Hz deliver over 60 Hz if a generation takes 14 to 19 ms."""
    parts = chain(3, MemoryArray={"coherence_time": coherence})
    options = {"link_rate": "91 Hz", "link_fidelity": 0.99, "memories": 4, "mode": "timetable"}
    data = imported(options, **parts)
    assert (data["schema_version"], data["hardware"]["slot"]) == (2, "1 ms")
    demand = {"from": "r0", "to": "r2", "min_fidelity": 0.8, "rate": "55 Hz"}
    result = pl.solve({**data, "workload": {"demands": [demand]}})
    assert result.plan.kind != "reservations"
    assert result.metrics["goodput"] >= 55


def test_an_import_may_be_served_by_reservations(imported, caplog):
    data = imported({"link_rate": "100 Hz"}, **chain(3))
    assert data["mode"] == "auto"
    assert "mode" not in caplog.text
    assert solve_demand(data, ("r0", "r2"), 0.6, 55).plan.kind == "reservations"


def test_equal_station_seeds_are_noted(imported):
    parts = chain(3)
    assert "its own `seed`" in str(imported(**parts).header)
    parts["qconnections"][0]["seed"] = 1
    assert "its own `seed`" not in str(imported(**parts).header)


@pytest.mark.parametrize("ends", [("lab a", "b"), ("b", "lab a")])
def test_the_router_with_the_earlier_name_requests_faster(imported, ends):
    """A single-heralded attempt takes four messages of 100 us from `b`, and five from `lab a`."""
    link = {**LINK, "node1": ends[0], "node2": ends[1], "template": "station"}
    station = {"station": {"encoding_type": "single_heralded"}}
    data = imported({"mode": "reservations"}, qconnections=[link], templates=station)
    demand = {"from": "lab_a", "to": "b", "min_fidelity": 0.8, "rate": "9 Hz"}
    result = pl.solve({**data, "workload": {"demands": [demand]}})
    (reservation,) = result.plan.reservations
    assert (reservation.reverse, reservation.memories) == (True, 1)
    assert result.metrics["goodput"] == pytest.approx(0.00405 / 400e-6)


def test_no_direction_is_faster_if_messages_do_not_set_the_rate(imported):
    slow_memory = {"ion": {"MemoryArray": {"frequency": 100}}}
    nodes = [node | {"template": "ion"} for node in NODES]
    for data in (imported(nodes=nodes, templates=slow_memory), imported({"link_rate": "7 Hz"})):
        assert data["topology"]["links"][0]["speedup"] == [1, 1]


@pytest.mark.parametrize("formalism", ["ket_vector", "bell_diagonal"])
def test_only_bell_diagonal_pairs_lose_fidelity_while_they_wait(imported, formalism):
    options = {"link_fidelity": 0.98, "mode": "reservations"}
    data = imported(options, formalism=formalism, **chain(3, MemoryArray={"coherence_time": 0.05}))
    demand = {"from": "r0", "to": "r2", "min_fidelity": 0.6, "rate": "1 Hz"}
    (fidelity,) = pl.solve({**data, "workload": {"demands": [demand]}}).metrics[
        "fidelity_decohered"
    ]
    assert (fidelity == pytest.approx(0.98**2 * 0.95, abs=1e-6)) == (formalism == "ket_vector")
    assert fidelity < 0.92


def test_imported_reservations_take_detours(imported):
    """The direct link of a triangle is the shortest route, but too lossy."""
    parts = chain(3)
    parts["qconnections"].append({**LINK, "node1": "r0", "node2": "r2"})
    data = imported({"mode": "reservations"}, **parts)
    demand = {"from": "r0", "to": "r2", "min_fidelity": 0.6, "rate": "100 Hz"}
    (reservation,) = pl.solve({**data, "workload": {"demands": [demand]}}).plan.reservations
    assert sorted(reservation.links) == [0, 1]


def test_a_network_whose_links_are_all_too_slow_is_refused(imported):
    """A million slots of 0.1 ms bring a pair at 0.01 Hz with probability 1 - 1 / e, below 0.99."""
    parts = chain(3, MemoryArray={"coherence_time": 0.001})
    with pytest.raises(pl.InputError, match=r"no link.*within 100 s.*link_rate") as caught:
        imported({"link_rate": "0.01 Hz"}, **parts)
    (error,) = caught.value.findings
    assert (error.code, error.path) == ("import-unsupported", "qconnections")

    # At 0.05 Hz the probability is 1 - exp(-5), which is enough.
    assert len(imported({"link_rate": "0.05 Hz"}, **parts)["topology"]["links"]) == 2


@pytest.mark.parametrize(
    ("names", "formalism", "is_noted"),
    [("abcd", "ket_vector", True), ("abcd", "bell_diagonal", False), ("abc", "ket_vector", False)],
)
def test_the_header_says_that_the_swap_error_fits_only_one_swap(
    imported, names, formalism, is_noted
):
    nodes = [{"name": name, "type": "QuantumRouter", "memo_size": 2} for name in names]
    links = [LINK | {"node1": a, "node2": b} for a, b in pairwise(names)]
    data = imported(nodes=nodes, qconnections=links, formalism=formalism)
    assert ("`swap_error` is fitted to one swap" in " ".join(data.header)) == is_noted


@pytest.mark.parametrize(
    ("template", "needed"),
    [
        ({"SingleHeraldedBSM": {}}, ["single_heralded"]),
        ({"SingleHeraldedBSM": {}, "encoding_type": "single_heralded"}, []),
        ({"SingleAtomBSM": {}, "encoding_type": "single_heralded"}, ["single_atom"]),
        ({"SingleAtomBSM": {}}, []),
    ],
)
def test_a_measurement_that_the_encoding_does_not_select_is_named(imported, template, needed):
    data = imported(templates={"mid": template}, qconnections=[LINK | {"template": "mid"}])
    pattern = r"`templates\.mid\.Single\w+BSM` is not used without `encoding_type: (\w+)`"
    assert re.findall(pattern, " ".join(data.header)) == needed
