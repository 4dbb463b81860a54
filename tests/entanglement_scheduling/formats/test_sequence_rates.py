"""The rate of an imported SeQUeNCe link, and the warning on its detectors' dead time."""

import itertools
import json
import math
from collections import Counter

import pytest

import planner as pl

pytestmark = pytest.mark.usefixtures("in_process")

WARNING = "a click blinds their shared detector"


@pytest.fixture
def imported(tmp_path):
    """Return a function that imports a lossless link of 2 km, whose messages take 10 us."""

    def read(sizes=(1, 1), memory=None, detector=None, *, is_heralded=False, other=None):
        measurement = {"detectors": [detector or {}, other or detector or {}]}
        station = {"SingleAtomBSM": measurement}
        if is_heralded:
            station = {"encoding_type": "single_heralded", "SingleHeraldedBSM": measurement}
        nodes = [
            {"name": name, "type": "QuantumRouter", "memo_size": size, "template": "router"}
            for name, size in zip("xy", sizes, strict=True)
        ]
        link = {"node1": "x", "node2": "y", "distance": 2000, "attenuation": 0, "template": "mid"}
        templates = {"router": {"MemoryArray": memory or {}}, "mid": station}
        path = tmp_path / "link.json"
        path.write_text(
            json.dumps({"templates": templates, "nodes": nodes, "qconnections": [link]})
        )
        return pl.import_("sequence", path)

    return read


def rate_of(data):
    ((setting,),) = pl.load(data).view.network.settings
    return setting.rate


@pytest.mark.parametrize("efficiency", [1, 0.9, 0.3])
def test_two_photons_at_one_detector_cost_a_second_round(imported, efficiency):
    """Pairing takes 20 us, and a round 30 us."""
    # Each memory's photon is detected on the left, on the right, or not at all.
    fates = {"left": efficiency / 4, "right": efficiency / 4, None: 1 - efficiency / 2}
    clicks = Counter()
    for both in itertools.product(fates, repeat=2):
        clicks[len(set(both) - {None})] += math.prod(fates[fate] for fate in both)

    attempt = 20e-6 + (1 + clicks[1]) * 30e-6
    rate = rate_of(imported(detector={"efficiency": efficiency}))
    assert rate == pytest.approx(efficiency**2 / 2 / attempt, rel=1e-5)


@pytest.mark.parametrize(
    ("recovery", "first_from_x", "first_from_y", "second"),
    [(10, 40, 50, 30), (25, 40, 50, 35), (35, 45, 50, 45), (90, 100, 100, 100)],
)
def test_a_memory_recovers_and_then_waits_for_a_message(
    imported, recovery, first_from_x, first_from_y, second
):
    """Times are in us. With perfect detectors, 5 of 8 attempts have a second round."""
    data = imported(memory={"frequency": 1e6 / recovery}, detector={"efficiency": 1})
    from_x, from_y = (0.5e6 / (first + 5 / 8 * second) for first in (first_from_x, first_from_y))
    assert rate_of(data) == pytest.approx(from_y, rel=1e-5)
    assert data["topology"]["links"][0]["speedup"] == [round(from_x / from_y, 4), 1]


def test_a_slow_single_heralded_memory_has_one_round(imported):
    data = imported(memory={"frequency": 1e4}, detector={"efficiency": 1}, is_heralded=True)
    assert rate_of(data) == pytest.approx(0.5 / 110e-6, rel=1e-5)


def test_dead_time_gets_a_warning_and_leaves_the_rate_alone(imported, caplog):
    data = imported((6, 6))
    (note,) = (line for line in data.header if WARNING in line)
    assert note in caplog.text
    assert all(part in note for part in ("`x-y`", "35 %", "`count_rate` of 1e8"))
    assert rate_of(data) == rate_of(imported((1, 1)))


@pytest.mark.parametrize(
    ("sizes", "detector", "is_heralded", "is_warned"),
    [
        ((1, 8), {}, False, False),
        ((8, 1), {}, False, False),
        ((2, 2), {}, False, True),
        ((None, None), {}, False, True),  # Two memories are assumed.
        # A detector that recovers just as the next photon arrives still misses it.
        ((8, 8), {"count_rate": 8e7}, False, True),
        ((8, 8), {"count_rate": 1e8}, False, False),
        # The default of 40 ns covers three emissions: 3 * 0.016 < 0.05 < 3 * 0.017.
        ((8, 8), {"efficiency": 0.016}, False, False),
        ((8, 8), {"efficiency": 0.017}, False, True),
        ((3, 8), {"efficiency": 0.017}, False, False),  # Only two other memories emit.
        ((8, 8), {"efficiency": 0.016, "count_rate": 1e7}, False, True),
        # Only a success clicks: 3 * 0.18^2 / 2 < 0.05 < 3 * 0.19^2 / 2.
        ((8, 8), {"efficiency": 0.18}, True, False),
        ((8, 8), {"efficiency": 0.19}, True, True),
    ],
)
def test_only_links_that_can_lose_over_5_percent_are_warned_of(
    imported, sizes, detector, is_heralded, is_warned
):
    data = imported(sizes, detector=detector, is_heralded=is_heralded)
    assert (WARNING in str(data.header)) == is_warned


def test_one_slow_detector_is_enough_for_the_warning(imported):
    data = imported((8, 8), detector={"count_rate": 1e9}, other={"count_rate": 5e7})
    assert WARNING in str(data.header)


def test_a_link_that_is_left_out_is_not_warned_of(tmp_path):
    nodes = [
        {"name": name, "type": "QuantumRouter", "memo_size": size}
        for name, size in (("x", 4), ("y", 4), ("z", 0))
    ]
    links = [{"node1": "x", "node2": end, "distance": 500, "attenuation": 0} for end in "yz"]
    path = tmp_path / "network.json"
    path.write_text(json.dumps({"nodes": nodes, "qconnections": links}))
    assert "the rate of `x-y`: memories" in str(pl.import_("sequence", path).header)
