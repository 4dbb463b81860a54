"""Machines with AMD GPUs, as `amd-smi topology` and `rocm-smi --showtopo` print them."""

import contextlib
import json

import pytest
from repeats import ALL, all_but, repeated

from planner.formats import import_file
from planner.models.base.errors import InputError

ADDRESSES = ["0000:0c:00.0", "0000:22:00.0", "0000:38:00.0"]
# Two links between the first two GPUs, none between the first and the last.
TYPES = [["SELF", "XGMI", "PCIE"], ["XGMI", "SELF", "XGMI"], ["PCIE", "XGMI", "SELF"]]
RATES = [
    ["N/A", "50000-100000", "N/A"],
    ["50000-100000", "N/A", "0-0"],
    ["N/A", "0-0", "N/A"],
]


def table(title, entries, names=ADDRESSES):
    """Return one table as both tools print it."""
    head = " " * 13 + " ".join(f"{name:12}" for name in names)
    rows = [
        f"{name:12} " + " ".join(f"{entry:12}" for entry in row)
        for name, row in zip(names, entries, strict=True)
    ]
    return "\n".join([title, head, *rows, ""])


AMD = (
    table("WEIGHT TABLE:", [["0", "15", "40"], ["15", "0", "30"], ["40", "30", "0"]])
    + table("LINK TYPE TABLE:", TYPES)
    + table("NUMA BW TABLE:", RATES)
    + "\n\nLegend:\n  SELF = Current GPU\n  <BW from>-<BW to>\n"
)
ROCM = table("== Hops between two GPUs ==", [["0", "1"], ["1", "0"]], ["GPU0", "GPU1"]) + table(
    "== Link Type between two GPUs ==", [["0", "XGMI"], ["XGMI", "0"]], ["GPU0", "GPU1"]
)
LINKS = "(Topology) Link type between DRM devices 0 and 1"


def in_json():
    """Return the entries of `amd-smi topology --json`."""
    return [
        {
            "gpu": a,
            "bdf": address,
            "links": [
                {"gpu": b, "bdf": ADDRESSES[b], "link_type": TYPES[a][b], "bandwidth": RATES[a][b]}
                for b in range(3)
            ],
        }
        for a, address in enumerate(ADDRESSES)
    ]


def in_former_json():
    """Return those of ROCm 6.0 and 6.1."""
    return [
        {
            "gpu": a,
            "link_type": {f"gpu_{b}": TYPES[a][b] for b in range(3)},
            "numa_bandwidth": {f"gpu_{b}": RATES[a][b] for b in range(3)},
        }
        for a in range(3)
    ]


def in_csv():
    """Return the text of `amd-smi topology --csv`."""
    keys = [
        f"{key}_gpu_{b}" for key in ("link_type", "numa_bandwidth", "atomics") for b in range(3)
    ]
    rows = [
        [str(a), ADDRESSES[a], *TYPES[a], *RATES[a], *['"64,32"'] * 3]
        for a in range(3)
    ]  # fmt: skip
    return "\n".join(",".join(row) for row in [["gpu", "bdf", *keys], *rows])


@pytest.fixture
def read(tmp_path):
    """Return a function from a text to the rate of each edge in GB/s."""

    def run(text, format="amd-smi-topo", **options):
        path = tmp_path / "machine.txt"
        path.write_text(text, encoding="utf-8")
        data = import_file(format, path, {"message_size": "1 GB", **options})
        rows = data["topology"]["edges"]
        return {(row["a"], row["b"]): float(row["bandwidth"].removesuffix(" GB/s")) for row in rows}

    return run


@repeated(
    ("text", "names"),
    [
        (AMD, ADDRESSES),
        ("".join(f"> {line}\n" for line in AMD.splitlines()), ADDRESSES),
        ("$ amd-smi topology --json\n" + json.dumps(in_json(), indent=4), ADDRESSES),
        (json.dumps(in_former_json()), ["GPU0", "GPU1", "GPU2"]),
        (in_csv(), ADDRESSES),
    ],
    quick=all_but(3),
    in_ci=ALL,
)
def test_every_form_gives_the_same_rates(read, text, names):
    """The driver's bandwidth counts; two hops through an unlisted GPU give half a link."""
    a, b, c = names
    assert read(text) == {(a, b): 100, (a, c): 24, (b, c): 25}
    assert read(text, xgmi="64 GB/s", pcie="48 GB/s") == {(a, b): 128, (a, c): 48, (b, c): 32}


@pytest.mark.parametrize("width", [40, 45])
def test_lines_wrapped_by_a_terminal_are_joined(read, width):
    """They break anywhere, also within the name of a GPU."""
    lines = AMD.splitlines()
    text = "\n".join(line[at : at + width] for line in lines for at in range(0, len(line), width))
    assert read(text) == read(AMD)


@pytest.mark.parametrize("format", ["rocm-smi-topo", "amd-smi-topo"])
@pytest.mark.parametrize("text", [ROCM, json.dumps({"card0": {}, "system": {LINKS: "XGMI"}})])
def test_rocm_smi_gives_only_link_types(read, caplog, format, text):
    """Both formats read the output of both tools, and report the assumed rate."""
    assert read(text, format) == {("GPU0", "GPU1"): 50}
    assert "An XGMI link counts 50 GB/s in one direction" in caplog.text


def test_links_of_unknown_type_are_left_out(read, caplog):
    """The tools write XXXX, UNKNOWN or N/A where the driver tells nothing."""
    a, b, c = ADDRESSES
    types = [[kind.replace("PCIE", "UNKNOWN") for kind in row] for row in TYPES]
    assert read(table("LINK TYPE TABLE:", types)) == {(a, b): 50, (b, c): 50}
    assert f"left out: {a} - {c}." in caplog.text


@pytest.mark.parametrize(
    ("format", "text", "words"),
    [
        ("nvidia-smi-topo", AMD, "`amd-smi-topo`"),
        ("nvidia-smi-topo", ROCM, "`rocm-smi-topo`"),
        ("link-matrix", json.dumps(in_json()), "`amd-smi-topo`"),
        ("link-matrix", ROCM, "`rocm-smi-topo`"),
        ("link-matrix", "\tGPU0\tGPU1\nGPU0\tX\tNV4\nGPU1\tNV4\tX\n", "`nvidia-smi-topo`"),
        ("amd-smi-topo", "\tGPU0\tGPU1\nGPU0\tX\tNV4\nGPU1\tNV4\tX\n", "`nvidia-smi-topo`"),
        ("amd-smi-topo", AMD[: AMD.index("LINK")], "`amd-smi topology`"),
        ("amd-smi-topo", json.dumps(in_json())[:-40], "`amd-smi topology`"),
        ("amd-smi-topo", '[{"gpu": 0, "links": [{"link_type": "XGMI"}]}]', "`amd-smi topology`"),
    ],
)
def test_output_of_another_tool_gives_one_error_with_the_right_format_or_command(
    read, format, text, words
):
    with pytest.raises(InputError) as error:
        read(text, format)
    (finding,) = error.value.findings
    assert words in finding.fix


@pytest.mark.exhaustive
def test_truncated_files_are_read_or_refused_without_a_crash(read):
    for text in (AMD, ROCM, in_csv(), json.dumps(in_json()), json.dumps(in_former_json())):
        for cut in range(0, len(text), len(text) // 12):
            for part in (text[:cut], text[cut:], text[:cut] + text[cut + 9 :]):
                with contextlib.suppress(InputError):
                    read(part)


# Parallel links between the eight dies of an MI250 node, from AMD's example of `--shownodesbw`.
MI250 = {(0, 1): 4, (2, 3): 4, (4, 5): 4, (6, 7): 4, (0, 6): 2, (2, 4): 2}
MI250 |= dict.fromkeys([(0, 2), (1, 3), (1, 5), (3, 7), (4, 6), (5, 7)], 1)
GPUS = [f"GPU{number}" for number in range(8)]


def square(diagonal, entry):
    """Return the entries of eight GPUs from a function of the sorted pair."""
    return [
        [diagonal if a == b else entry((min(a, b), max(a, b))) for b in range(8)] for a in range(8)
    ]


FABRIC = table("Hops", square("0", lambda _: "1"), GPUS)
FABRIC += table("Link Type", square("0", lambda _: "XGMI"), GPUS)


def test_weights_identify_the_direct_links_of_mi250(read, caplog):
    weights = square("0", lambda pair: "15" if pair in MI250 else "30")
    rocm = {
        f"(Topology) {what} between DRM devices {a} and {b}": value
        for a in range(8)
        for b in range(a + 1, 8)
        for what, value in (("Weight", weights[a][b]), ("Link type", "XGMI"))
    }
    amd = [
        {
            "gpu": a,
            "links": [{"gpu": b, "link_type": "XGMI", "weight": int(row[b])} for b in range(8)],
        }
        for a, row in enumerate(weights)
    ]
    head = [f"{key}_gpu_{b}" for key in ("weight", "link_type") for b in range(8)]
    rows = [["gpu", *head], *([str(a), *row, *["XGMI"] * 8] for a, row in enumerate(weights))]
    csv = "\n".join(map(",".join, rows))
    for text in (table("Weight", weights, GPUS) + FABRIC, json.dumps(rocm), json.dumps(amd), csv):
        assert read(text) == {(GPUS[a], GPUS[b]): 50 for a, b in MI250}
    assert "only through other GPUs are left out: GPU0 - GPU3" in caplog.text


def test_bandwidths_identify_the_direct_links(read):
    rates = square("N/A", lambda pair: f"50000-{50000 * MI250[pair]}" if pair in MI250 else "0-0")
    expected = {(GPUS[a], GPUS[b]): 50 * links for (a, b), links in MI250.items()}
    assert read(FABRIC + table("Bandwidth", rates, GPUS)) == expected


def test_mi300x_is_fully_connected(read):
    """Also where the driver knows no bandwidth, and between partitions."""
    for entries in (
        square("0", lambda _: "15"),
        square("N/A", lambda _: "0-0"),
        square("0", lambda pair: "13" if pair[0] // 2 == pair[1] // 2 else "41"),
    ):
        assert list(read(table("", entries, GPUS) + FABRIC).values()) == [50] * 28
