"""Logs of nccl-tests that a scheduler, terminal or email altered are read like clean ones."""

# Tables are as wide as the programmes print them.
# ruff: noqa: E501

import json
import textwrap

import pytest

from planner.formats import import_file
from planner.formats.hierarchical_sharding.collective_tests.rows import (
    lacks_cells,
    read_header,
    read_row,
)
from planner.models.base.errors import InputError

HEADER = "#       size         count      type   redop    root     time   algbw   busbw  #wrong     time   algbw   busbw  #wrong"
ROWS = {
    # On four ranks: 1.5 times the rate of an all-reduce, 0.75 times that of the others.
    "all_reduce": """\
     4000000       1000000     float     sum      -1   100.00   40.00   60.00       0   125.00   32.00   48.00       0
     8000000       2000000     float     sum      -1   160.00   50.00   75.00       0   200.00   40.00   60.00       0
""",
    "all_gather": """\
     4000000        250000     float    none      -1   100.00   40.00   30.00       0   125.00   32.00   24.00     N/A
     8000000        500000     float    none      -1   160.00   50.00   37.50       0   200.00   40.00   30.00     N/A
""",
    "broadcast": """\
     4000000       1000000     float    none       0   100.00   40.00   40.00       0   125.00   32.00   32.00       0
""",
}
REDUCED, GATHERED = {4000000: 60, 8000000: 75}, {4000000: 30, 8000000: 37.5}


def run(operation, *, rows=None, header=HEADER, named=True, groups="0000"):
    """Return what a test programme prints on four ranks."""
    name = f"# Collective test starting: {operation}_perf\n" if named else ""
    devices = "".join(
        f"#  Rank  {rank} Group  {group} Pid   4{rank} on     box{rank} device  0 [0x1{rank}] Some Card\n"
        for rank, group in enumerate(groups)
    )
    table = f"#\n{header}\n{rows or ROWS[operation]}# Out of bounds values : 0 OK\n#\n"
    return f"{name}# nThread 1 nGpus 1 minBytes 4000000 iters: 20\n#\n# Using devices\n{devices}{table}"


@pytest.fixture
def read(tmp_path):
    """Return a function from a text to busbw in GB/s, by collective, ranks and size."""

    def find(text, name="run.log", **options):
        path = tmp_path / name
        path.write_text(text, encoding="utf-8")
        data = import_file("nccl-tests", path, {"rate": "100 GB/s", **options})
        (level,) = data["topology"]["levels"]
        return {
            (curve["operation"], curve["group"]): {
                int(point["size"].split()[0]): pytest.approx(point["efficiency"] * 100)
                for point in curve["points"]
            }
            for curve in level["efficiency"]
        }

    return find


@pytest.mark.parametrize(
    "before",
    [
        "{n}: ",
        "[1,0]<stdout>:",
        "[prterun-box-417@1,0]<stdout>: ",
        "[rank0]: ",
        "worker-1  | 2031-02-03T04:05:{s:02}.1{n}Z ",
        "Feb  3 04:05:{s:02} box all_reduce_perf[77]: ",
        "1927598{s:03}.{n}21 ",
        "box.example.org 0: ",
        "> ",
        "\x1b[36mbox |\x1b[0m ",
        "run.log:{s}:",
    ],
)
def test_line_prefixes_are_stripped(read, before):
    """Ranks, hosts, timestamps, quotation marks, colours and line numbers."""
    clean = run("all_reduce") + run("all_gather")
    text = "".join(
        f"{before.format(n=0, s=s)}{line}\n" for s, line in enumerate(clean.splitlines())
    )
    assert read(text) == {("all_reduce", 4): REDUCED, ("all_gather", 4): GATHERED}


def test_interleaved_tables_of_several_nodes_are_separated_by_prefix(read):
    nodes = [run("all_reduce").splitlines(), run("all_gather").splitlines()]
    pairs = zip(*nodes, strict=True)
    text = "\n".join(f"{node}: {line}" for pair in pairs for node, line in enumerate(pair))
    assert read(text) == {("all_reduce", 4): REDUCED, ("all_gather", 4): GATHERED}


@pytest.mark.parametrize("quote", ["", "> "])
def test_wrapped_lines_are_joined(read, quote):
    """Mails break lines between words, terminals anywhere."""
    lines = run("all_reduce").splitlines()
    soft = [part for line in lines for part in textwrap.wrap(line, 76) or [""]]
    hard = [line[at : at + 80] for line in lines for at in range(0, len(line), 80)]
    for parts in (soft, hard):
        assert read("\n".join(quote + part for part in parts)) == {("all_reduce", 4): REDUCED}


def test_rows_split_by_nccl_debug_output_are_joined(read):
    noise = "box:497888:497890 [0] NCCL INFO 512 Bytes -> Algo 0 proto 0 time 25.2"
    rows = "".join(
        f"{line[:52]}{noise}\n{noise}\n{line[52:85]}{noise}\n{line[85:]}\n"
        for line in ROWS["all_reduce"].splitlines()
    )
    assert read(run("all_reduce", rows=rows)) == {("all_reduce", 4): REDUCED}


@pytest.mark.parametrize(
    ("header", "row", "busbw"),
    [
        (
            "#  size  count  type  redop  root  time  algbw  busbw  #wrong  i_min  i_max  i_p99  i_cv%  time  algbw  busbw  #wrong  i_min  i_max  i_p99  i_cv%  timestamp",
            "4000000  1000000  float  sum  -1  100.00  40.00  60.00  0  90.00  110.00  110.00  4.00  125.00  32.00  48.00  0  90.00  110.00  110.00  4.00  2031-02-03 04:05:06",
            60,
        ),
        (
            "#                 in-place\n#  size  count  type  redop  root  time  hipevt  algbw  busbw  #wrong  algo  proto  nchannels",
            "4000000  1000000  float  sum  -1  125.00  99.00  32.00  48.00  0  RING  LL  2",
            48,
        ),
        (
            "#  size  count  type  redop  root  cputime  algbw  busbw  #wrong  cputime  algbw  busbw  #wrong",
            "4000000  1000000  float  sum  -1  7.00  40.00  60.00  0  7.00  32.00  48.00  0",
            60,
        ),
        (
            "#  bytes  N  type  op  time  algbw  busbw  res  time  algbw  busbw  res",
            "4000000  1000000  float  sum  0.100  40.00  60.00  1e-07  0.125  32.00  48.00  1e-07",
            60,
        ),
        (
            "#  size  count  type  redop  time  algbw  busbw  error  time  algbw  busbw  error",
            "4000000  1000000  float  sum  100.0  40.00  60.00  5e-07  125.0  32.00  48.00  5e-07",
            60,
        ),
    ],
)  # fmt: skip
def test_columns_are_found_by_their_names(read, header, row, busbw):
    text = run("all_reduce", header=header, rows=f"{row}\n")
    assert read(text) == {("all_reduce", 4): {4000000: busbw}}


def test_averaged_and_skipped_rows_are_reported_with_their_lines(tmp_path, read, caplog):
    text = (
        run("all_reduce")
        + run("broadcast")
        + run("all_reduce", rows=ROWS["all_reduce"].replace("60.00", "60.60"))
    )
    text += "     9000000       2250000     float     sum      -1\n"
    assert read(text) == {("all_reduce", 4): {4000000: 60.3, 8000000: 75}}
    data = import_file("nccl-tests", tmp_path / "run.log", {"rate": "100 GB/s"})
    for told in (caplog.text, data.comments["topology"]):
        assert "2 runs of all_reduce on 4 ranks are averaged: run.log, lines 11, 38." in told
        assert (
            "broadcast_perf, which no optimizer step uses, is left out: run.log, line 15." in told
        )
        assert "A truncated row is left out: run.log, line 42." in told
        assert "is used for what was not measured: all_gather, reduce_scatter." in told


def test_an_unnamed_collective_is_inferred_from_the_command_or_the_rows(read):
    bare = {name: run(name, named=False) for name in ROWS}
    text = f"$ ./all_gather_perf -b 4M\n{bare['all_gather']}$ ./broadcast_perf\n{bare['broadcast']}"
    assert read(text + bare["all_reduce"]) == {
        ("all_reduce", 4): REDUCED,
        ("all_gather", 4): GATHERED,
    }
    assert read(bare["all_gather"], "h100-allgather.log") == {("all_gather", 4): GATHERED}
    with pytest.raises(InputError, match="does not say which collective"):
        read(bare["all_reduce"] + bare["all_gather"])


def test_an_unlisted_rank_count_is_inferred_from_the_rows(read):
    assert read(ROWS["all_reduce"]) == {("all_reduce", 4): REDUCED}
    assert read(run("all_reduce", groups="01010101")) == {("all_reduce", 4): REDUCED}


def test_a_json_report_is_read_like_the_table(read):
    figures = {"time": 100.0, "alg_bw": 40.0, "bus_bw": 60.0, "nwrong": 0.0}
    row = {"size": 4000000, "count": 1000000, "type": "float", "redop": "sum", "root": "    -1"}
    report = {
        "args": ["./build/all_reduce_perf", "-g", "4"],
        "config": {"devices": [{"rank": 0}]},
        "results": [{**row, "out_of_place": figures, "in_place": None}],
    }
    assert read(json.dumps(report), "run.json") == {("all_reduce", 4): {4000000: 60}}


@pytest.mark.parametrize("root", [0, 3])
def test_root_does_not_stand_in_for_a_wrapped_last_cell(root):
    row = f"4000000 1000000 float none {root} 100.00 40.00 40.00 0 125.00 32.00 32.00"
    assert lacks_cells(row, read_header(HEADER, ()))
    assert read_row(1, row, read_header(HEADER, ())) is None


def test_time_with_an_exponent_is_coarsely_rounded():
    """The call took 12.4 s, which is printed as 12 s."""
    row = "124000000000 31000000000 float sum -1" + " 1.2e+07 10.00 15.00 0" * 2
    assert read_row(1, row, read_header(HEADER, ())).timings["in_place"].rounding == pytest.approx(
        0.5
    )
