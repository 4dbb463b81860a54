"""Every column, cell and key of an input is used, refused or named, and so is every default."""

import json
import logging

import numpy as np
import pandas as pd
import pytest
from click.testing import CliRunner
from repeats import ALL, all_but, repeated

import planner as pl
from planner.cli.main import main
from planner.formats import formats
from planner.loading.data_files.tables import TableError, read_table
from planner.models.base.quantities import DURATION, LINK_RATE, SIZE

RUNS = (
    "gpu,nic_gbps,framework,layers,hidden,heads,key_value_heads,feed_forward,vocabulary,gated,"
    "sequence,gbs,mbs,tp,pp,dp,cp,sharding,recompute,gradient_bytes,experts,iteration_time_s\n"
    "H100,400,megatron,4,2048,16,8,4096,32000,1,4096,32,1,1,1,8,1,optimizer,none,4,0,0.1\n"
)
AMD = (
    "gpu,link_type_gpu_0,link_type_gpu_1,weight_gpu_0,weight_gpu_1\n"
    "0,SELF,XGMI,0,15\n1,XGMI,SELF,15,0\n"
)
TABLES = {
    "amd-smi-topo": AMD,
    "cable-csv": (
        "StartDevice,StartPort,EndDevice,EndPort,BandWidth\n"
        "gpu1,1,leaf1,1,400000\ngpu2,1,leaf1,2,400000\ngpu3,1,leaf1,3,400000\n"
    ),
    "edge-csv": "a,b,bandwidth,latency_ms,cost\nx,y,10 Gbit/s,2,3\ny,z,40 Gbit/s,4,5\n",
    "expert-routing": "layer,expert,count\n0,0,5\n0,1,7\n0,2,1\n0,3,2\n",
    "link-matrix": ",x,y,z\nx,-,10,5\ny,10,-,2\nz,5,2,-\n",
    "operation-times": (
        "operation,resource,tokens,time_us\nattention,compute,64,50\ndispatch,network,64,30\n"
    ),
    "rocm-smi-topo": AMD,
    "training-runs": RUNS,
}
"""A clean sample of each importer that reads tables."""
TABULAR = sorted(
    {kind.name for kind in formats() if kind.reads and {".csv", ".tsv"} & set(kind.suffixes)}
    | TABLES.keys()
)

CONFIG = {
    **{"model_type": "llama", "num_hidden_layers": 8, "hidden_size": 512, "vocab_size": 1000},
    **{"num_attention_heads": 8, "intermediate_size": 1024, "bos_token_id": 1},
}
TASK = {"src": "0", "dst": "1", "period_slots": 4, "length_slots": 1, "busy": {"0-C0": [[0, 1]]}}
VARIANT = {"id": "v", "timePerSample": 1, "parameterSize": 1, "memoryUsageA": 1, "memoryUsageB": 1}
DOCUMENTS = {
    "astra-sim-analytical": {"topology": "Ring", "npus_count": 4, "bandwidth": 5, "latency": 1},
    "dt-fm": {
        **{"delay_ms": [[0, 5], [5, 0]], "bandwidth_gbps": [[0, 1], [1, 0]]},
        **{"pp_groups": 2, "dp_size": 1, "grad_GB": 1, "act_GB": 1},
    },
    "piper": {
        **{"maxDevices": 1, "maxMemoryPerDevice": 9, "bandwidth": 1, "mbsInBatch": 1, "edges": []},
        "nodes": [{"id": 0, "TMPCs": {"1": [VARIANT | {"syncTimeFw": {}, "syncTimeBw": {}}]}}],
    },
    "rigid-tasks": {
        "slot_s": 0.01,
        "nodes": {"0": {"comm": ["0-C0"]}, "1": {"comm": ["1-C0"]}},
        "tasks": [TASK],
    },
    "sequence": {
        "nodes": [{"name": name, "type": "QuantumRouter", "memo_size": 2} for name in "ab"],
        "qconnections": [{"node1": "a", "node2": "b", "distance": 1000, "attenuation": 0.0002}],
    },
    "topohub": {
        "graph": {"demands": {"0": {"1": 3}}},
        "nodes": [{"id": 0}, {"id": 1}],
        "edges": [{"source": 0, "target": 1, "capacity": 4}],
    },
}
"""Clean samples of the importers that name unknown keys."""


@pytest.fixture
def imported(tmp_path, caplog):
    def read(format, text, **options):
        path = tmp_path / ("sample.json" if text.startswith(("{", "[")) else "sample.csv")
        path.write_text(text)
        caplog.clear()
        return pl.import_(format, path, options)

    return read


def named(data, caplog, *words):
    """Return whether one warning has all the words, and stands in the file's header too."""
    return any(all(x in note for x in words) and note in data.header for note in caplog.messages)


def plain(data):
    return json.dumps(data, default=np.ndarray.tolist)


def changed_cell(text, row, column, cell):
    rows = [line.split(",") for line in text.splitlines()]
    rows[row][column if isinstance(column, int) else rows[0].index(column)] = cell
    return "".join(",".join(cells) + "\n" for cells in rows)


@pytest.mark.parametrize("format", TABULAR)
def test_an_extra_column_is_reported_as_unused_or_refused(format, imported, caplog):
    clean = imported(format, TABLES[format])
    assert not named(clean, caplog, "not used")
    header, *rows = TABLES[format].splitlines()
    text = "\n".join([f"{header},Owner", *(f"{row},ops" for row in rows)])
    if format == "link-matrix":  # Its columns are its workers.
        with pytest.raises(pl.InputError, match="3 lines for"):
            imported(format, text)
        return
    data = imported(format, text)
    assert plain(data) == plain(clean)
    assert named(data, caplog, "not used", "`Owner` (`ops`)")


@repeated("format", TABULAR, quick=all_but("training-runs"), in_ci=ALL)
def test_an_empty_cell_is_refused_or_its_default_named(format, imported, caplog):
    header, first, *_ = TABLES[format].splitlines()
    for column, heading in enumerate(header.split(",")):
        if first.split(",")[column] == "-":
            continue  # The diagonal of a matrix holds no value.
        try:
            data = imported(format, changed_cell(TABLES[format], 1, column, ""))
        except pl.InputError as error:
            first_finding = error.findings[0]
            is_placed = first_finding.line == 2 or "line 2" in first_finding.message
            assert is_placed, (heading, first_finding)
        else:
            place = "sample.csv" if format == "link-matrix" else heading
            assert named(data, caplog, "Empty cells", f"`{place}`", "line 2 "), heading


@pytest.mark.parametrize("format", TABULAR)
def test_a_repeated_heading_and_a_cell_beyond_the_header_are_refused(format, imported):
    lines = TABLES[format].splitlines()
    repeated = [f"{line},{line.rpartition(',')[2]}" for line in lines]
    for changed in (repeated, [*lines[:-1], f"{lines[-1]},7"]):
        with pytest.raises(pl.InputError):
            imported(format, "\n".join(changed))


@pytest.mark.parametrize(
    ("format", "text", "words"),
    [
        ("edge-csv", "a,b,source\nx,y,p\ny,z,q\n", "`source` (`p`, `q`)"),
        ("edge-csv", "a,b,cost,weight\nx,y,1,2\ny,z,1,2\n", "`cost`, `weight`"),
        ("edge-csv", "p,q,2\nfrom,to,cost\nq,r,3\n", "header comes later: line 1"),
        (
            "training-runs",
            RUNS.replace("gradient_bytes", "iteration_time_ms"),
            "_ms",
        ),
    ],
)
def test_a_second_column_for_a_field_and_rows_above_the_header_are_named(
    format, text, words, imported, caplog
):
    assert named(imported(format, text), caplog, words)


@pytest.mark.parametrize(
    ("heading", "dimension", "unit"),
    [
        ("Bandwidth (GBps)", LINK_RATE, "GBps"),
        ("Speed (Gb/s)", LINK_RATE, "Gb/s"),
        ("BandWidthGBps", LINK_RATE, "GBps"),
        ("speed in Gbit/s", LINK_RATE, "Gbit/s"),
        ("size [MB]", SIZE, "MB"),
        ("time_ms", DURATION, "ms"),
        ("time_max", DURATION, None),
    ],
)
def test_units_in_headings_keep_their_case(heading, dimension, unit):
    columns = {"amount": ("bandwidth", "speed", "size", "time")}
    table = read_table(f"name,{heading}\nx,4\n", columns, quantities={"amount": dimension})
    assert table.units.get("amount") == unit
    assert table.columns[1] == ("amount" if unit else heading)


def test_one_quantity_in_two_units_is_refused():
    with pytest.raises(TableError, match="both match `time`"):
        read_table("time_ms,time_s\n1,2\n", {"time": ()}, quantities={"time": DURATION})


@pytest.mark.parametrize("format", DOCUMENTS)
def test_an_unknown_key_is_reported_as_unused_and_changes_nothing(format, imported, caplog):
    clean = imported(format, json.dumps(DOCUMENTS[format]))
    assert not named(clean, caplog, "not used")
    data = imported(format, json.dumps(DOCUMENTS[format] | {"owner": "ops"}))
    assert plain(data) == plain(clean)
    assert named(data, caplog, "Keys not used: `owner`.")


def with_repeated_key(values):
    return f'{json.dumps(values)[:-1]}, "{next(iter(values))}": 16}}\n'


NCCL_ROW = {"size": 8, "count": 2, "type": "float", "in_place": {"alg_bw": 1, "bus_bw": 1}}
OTHER_DOCUMENTS = {
    "amd-smi-topo": {"gpus": [{"gpu": 0, "links": [{"gpu": 1, "link_type": "XGMI"}]}]},
    "expert-routing": {"loads": [[1, 2]]},
    "hf-config": CONFIG,
    "nccl-tests": {"version": 1, "args": ["all_gather_perf"], "results": [NCCL_ROW]},
    "routed-experts": {"routed_experts": [[[0, 1]]]},
    "sailor": {"A100-40": {}},
    "sglang-recorder": {"logical_count": [[1, 2]]},
    "spark-events": {"Event": "SparkListenerLogStart"},
}


REPETITA = "NODES 2\nlabel x y\na 0 0\nb 1 1\nEDGES 1\nlabel src dest weight bw\ne 0 1 3 10\n"
GML = "graph [ node [ id 0 ] node [ id 1 ] edge [ source 0 target 1 capacity 5e9 ] ]"
STATE = '{"x": 0, "y": 0, "t": 0}'
LINKS = [{"gpu": gpu, "links": [{"gpu": 1 - gpu, "link_type": "XGMI"}]} for gpu in (0, 1)]
ROCM_KEY = '"(Topology) Link type between DRM devices 0 and 1"'
SAMPLES = {
    "amd-smi-topo": json.dumps(LINKS),
    "astra-sim": "3 1 2\n2\n0 2 400Gbps 0.0005ms 0\n1 2 400Gbps 0.0005ms 0\n",
    "dt-fm": json.dumps(
        DOCUMENTS["dt-fm"] | {"regions": [{"name": name, "devices": 1} for name in "ab"]}
    ),
    "edge-csv": "a,b,cost\nx,y,1\ny,z,4\n",
    "expert-routing": '{"loads": [[1, 2]]}',
    "gml": GML,
    "htsim": (
        "Nodes 4\nTiers 2\nTier 0\nDownlink_speed_Gbps 100\nRadix_Down 2\nRadix_Up 2\n"
        "Tier 1\nDownlink_speed_Gbps 100\nRadix_Down 2\n"
    ),
    "mapf-paths": f'{{"schedule": {{"a": [{STATE}]}}}}',
    "psplib": (
        "PROJECT INFORMATION:\n1 1 0 5 0 5\nPRECEDENCE RELATIONS:\n1 1 0\n"
        "REQUESTS/DURATIONS:\n1 1 5 2\nRESOURCEAVAILABILITIES:\nR 1\n4\n"
    ),
    "repetita": REPETITA,
    "rigid-tasks": json.dumps(
        DOCUMENTS["rigid-tasks"] | {"edges": [{"u": "0", "v": "1", "length_km": 5}]}
    ),
    "rocm-smi-topo": f'{{"system": {{{ROCM_KEY}: "XGMI"}}}}',
    "routed-experts": '{"routed_experts": [[[0, 1]]]}',
    "sglang-recorder": '{"logical_count": [[1, 2]]}',
    "slurm-topology": "SwitchName=s0 Nodes=gpu[1-4]\n",
    "sndlib": (
        "?SNDlib native format\nNODES (\nA ( 1 2 )\nB ( 1 2 )\n)\n"
        "LINKS (\nL ( A B ) 0 0 0 0 ( )\n)\nDEMANDS (\nD ( A B ) 1 5 UNLIMITED\n)\n"
    ),
}
OPTIONS = {"repetita": {"uniform": 1}}


@pytest.mark.parametrize(
    ("format", "old", "new", "words", "warns"),
    [
        ("amd-smi-topo", '"XGMI"', '"XGMI", "owner": 1', "`owner`", False),
        ("amd-smi-topo", '"XGMI"', '"XGMI", "link_status": "DISABLED"', "`DISABLED`", True),
        ("astra-sim", "3 1 2", "3 1 2 16 1 1 0", "line 1 not used: `16`", False),
        ("dt-fm", ', "devices": 1', "", "one is assumed: `a`", True),
        ("edge-csv", "y,1", "y,n/a", "`cost` (`n/a`)", True),
        ("edge-csv", "y,1", "y,0", "`cost` (`0`)", True),
        ("expert-routing", "]]", ']], "owner": 1', "`owner`", False),
        ("gml", "id 0", 'id 0 status "down"', "Node attributes not used: `status`", False),
        ("gml", "5e9", "5e9 capacity 1e9", "Second values of edge attributes", True),
        ("htsim", "Radix_Up 2", "Radix_Up 2\nQueue_Up 9", "`queue_up`", False),
        ("mapf-paths", '"t": 0', '"t": 0, "duration": 5', "`duration`", False),
        ("psplib", "REQUESTS", "SETUP TIMES:\n1 2\nREQUESTS", "`SETUP`", True),
        ("psplib", "1 1 0 5", "1 1 3 5", "release date", True),
        ("repetita", "bw\ne 0 1 3 10", "bw status\ne 0 1 3 10 down", "`status`", True),
        ("rigid-tasks", ', "length_km": 5', "", "`length_km` is absent, it is read as 5", False),
        ("routed-experts", "]]]", ']]], "owner": 1', "`owner`", False),
        ("sglang-recorder", "]]", ']], "owner": 1', "`owner`", False),
        ("slurm-topology", "4]", "4] LinkSpeed=100", "`LinkSpeed`", True),
        ("slurm-topology", "4]", "4] LinkSpeed=1", "`LinkSpeed`", False),
        ("sndlib", "UNLIMITED\n)", "UNLIMITED\n)\nE ( B A ) 1 5", "line 12", True),
    ],
)
def test_unused_entries_and_defaults_are_reported(format, old, new, words, warns, imported, caplog):
    options = OPTIONS.get(format, {})
    clean = imported(format, SAMPLES[format], **options)
    assert words not in caplog.text
    assert "not used" not in caplog.text
    data = imported(format, SAMPLES[format].replace(old, new, 1), **options)
    assert plain(data) == plain(clean)
    assert words in " ".join(data.header)
    assert (words in caplog.text) == warns


@pytest.mark.parametrize(
    ("format", "old", "new", "code"),
    [
        ("htsim", "Radix_Up 2", "Radix_Up 2\nDownlink_speed_Gbps 1", "duplicate-key"),
        ("psplib", "\n4\n", "\n4\n2\n", "import-count"),
        ("repetita", "3 10", "3 10 7", "import-syntax"),
        ("repetita", "weight bw", "weight bw delay", "import-syntax"),
        ("rocm-smi-topo", '"XGMI"', f'"XGMI", {ROCM_KEY}: "PCIE"', "duplicate-key"),
    ],
)
def test_a_repeated_surplus_or_missing_entry_is_refused(format, old, new, code, imported):
    options = OPTIONS.get(format, {})
    imported(format, SAMPLES[format], **options)
    with pytest.raises(pl.InputError) as caught:
        imported(format, SAMPLES[format].replace(old, new, 1), **options)
    assert caught.value.findings[0].code == code


def test_repetita_columns_are_found_by_their_headings(imported):
    swapped = REPETITA.replace("weight bw\ne 0 1 3 10", "bw weight\ne 0 1 10 3")
    assert imported("repetita", swapped, uniform=1) == imported("repetita", REPETITA, uniform=1)


def test_keys_of_htsim_connections_are_named_or_refused(tmp_path, imported, caplog):
    path = tmp_path / "flows.cm"
    path.write_text("0->3 id 1 start 0 size 1000 prio 2\n")
    assert named(imported("htsim", SAMPLES["htsim"], connections=str(path)), caplog, "`prio`")
    path.write_text("0->3 id 1 start 0 size 1000 size 5\n")
    with pytest.raises(pl.InputError, match="is not a connection"):
        imported("htsim", SAMPLES["htsim"], connections=str(path))


def test_other_keys_of_reports_and_profiles_are_listed_quietly(tmp_path, imported, caplog):
    timing = {"alg_bw": 2, "bus_bw": 1, "owner": 1}
    row = {"size": 8, "count": 1, "type": "float", "in_place": timing}
    report = json.dumps({"args": ["all_gather_perf"], "results": [row]})
    assert "Keys not used: `owner`." in imported("nccl-tests", report, rate="9 GB/s").header
    sizes = {"params_floats": 1, "act_mem_floats": 1, "act_output_floats": 1, "owner": 1}
    (tmp_path / "layers_sample.json").write_text(json.dumps({"1": {"0": sizes}}))
    profiles = json.dumps({gpu: {"1": {"1": {"0": [1, 2, 3]}}} for gpu in ("A100-40", "V100-16")})
    data = imported("sailor", profiles, gpus="A100-40:1", bandwidth="100 Gbit/s")
    assert "Keys not used: `owner`, `V100-16`." in data.header
    assert "not used" not in caplog.text


def test_the_header_of_an_import_names_its_default_compression_budget(tmp_path):
    np.savez(tmp_path / "a.npz", weight=np.eye(20))
    assert "`rank4` is the budget" in pl.import_("gradients", tmp_path / "a.npz").header[0]


def test_assumed_rates_of_pcie_are_named(imported):
    text = "\tGPU0\tGPU1\nGPU0\t X \tPIX\nGPU1\tPIX\t X \n"
    assert (
        "PIX counts 12 GB/s; `pix` sets another rate." in imported("nvidia-smi-topo", text).header
    )
    assert "PIX" not in " ".join(imported("nvidia-smi-topo", text, pix="20 GB/s").header)


def test_a_repeated_tensor_of_a_safetensors_file_is_refused(tmp_path):
    entry = '"0_0": {"dtype": "I64", "shape": [2], "data_offsets": [0, 16]}'
    header = f"{{{entry}, {entry}}}".encode()
    path = tmp_path / "rank0.safetensors"
    path.write_bytes(len(header).to_bytes(8, "little") + header + np.ones(2, "<i8").tobytes())
    with pytest.raises(pl.InputError, match="`0_0` occurs twice"):
        pl.import_("trtllm-statistics", path)


@pytest.mark.parametrize(("format", "values"), (DOCUMENTS | OTHER_DOCUMENTS).items())
def test_a_repeated_key_is_refused(format, values, imported):
    with pytest.raises(pl.InputError) as caught:
        imported(format, with_repeated_key(values))
    assert caught.value.findings[0].code == "duplicate-key"


def test_a_repeated_key_of_a_model_or_a_plan_is_refused(tmp_path):
    path = tmp_path / "config.json"
    path.write_text(json.dumps(CONFIG)[:-1] + ',\n"num_hidden_layers": 16}')
    data = {"problem": "heterogeneous_training", "model": {"file": path.name}}
    for action in (
        lambda: pl.train(str(path), gpus="H100:1", batch=1, sequence=256),
        lambda: pl.load(data | {"cluster": "dgx_h100"}, folder=tmp_path),
        lambda: pl.evaluate(PROJECT, path),
    ):
        with pytest.raises(pl.InputError) as caught:
            action()
        (finding,) = caught.value.findings
        assert (finding.code, finding.path, finding.line) == (
            "duplicate-key",
            "num_hidden_layers",
            2,
        )


def test_a_config_lists_its_unused_keys_quietly_and_warns_of_a_misspelt_one(imported, caplog):
    assert "Keys not used: `bos_token_id`." in imported("hf-config", json.dumps(CONFIG)).header
    assert not caplog.records
    data = imported("hf-config", json.dumps(CONFIG | {"num_key_value_head": 2}))
    assert named(data, caplog, "`num_key_value_head` is not used", "`num_key_value_heads`?")


@pytest.mark.parametrize(
    ("key", "hint"),
    [("num_kv_heads", "`num_key_value_heads`?"), ("num_local_expert", "read as dense")],
)
def test_a_config_warns_of_unused_keys_for_heads_and_experts(key, hint, imported, caplog):
    imported("hf-config", json.dumps(CONFIG | {"num_experts": None}))
    assert not caplog.records
    data = imported("hf-config", json.dumps(CONFIG | {key: 2}))
    assert named(data, caplog, f"`{key}` is not used", hint)


def test_a_row_that_is_commented_out_is_named(imported, caplog):
    data = imported("edge-csv", "a,b\nx,y\n#y,w\ny,z\n")
    assert data["topology"]["nodes"] == ["x", "y", "z"]
    assert named(data, caplog, "Left out as a comment: line 3.")


def test_an_unknown_attribute_of_an_edge_is_named(imported, caplog):
    text = 'graph [ node [ id 0 ] node [ id 1 ] edge [ source 0 target 1 status "down" ] ]'
    assert named(imported("gml", text), caplog, "Edge attributes not used: `status`.")


@pytest.mark.parametrize(
    ("problem", "further", "unused"),
    [
        ("flow_splitting", "", "`weight`, `delay`"),
        ("flow_splitting", 'LinkSpeed 1 LinkSpeedUnits "G"', "`weight`, `delay`"),
        ("entanglement_scheduling", "", "`capacity`, `delay`"),
        ("entanglement_scheduling", "length 2", "`capacity`, `weight`, `delay`"),
        ("gossip_rates", "colour 1", "`colour`"),
    ],
)
def test_a_quantity_that_the_problem_does_not_read_is_named(
    imported, caplog, problem, further, unused
):
    edge = f"edge [ source 0 target 1 capacity 1e10 weight 10 delay 3 {further} ]"
    data = imported("gml", f"graph [ node [ id 0 ] node [ id 1 ] {edge} ]", problem=problem)
    assert named(data, caplog, f"Edge attributes not used: {unused}.")
    assert ("`delay` of links has no unit" in " ".join(data.header)) == ("delay" not in unused)


def test_a_second_value_is_named_only_of_an_attribute_that_is_read(imported, caplog):
    edge = "edge [ source 0 target 1 capacity 1e9 capacity 2e9 weight 1 weight 2 ]"
    data = imported(
        "gml", f"graph [ node [ id 0 ] node [ id 1 ] {edge} ]", problem="flow_splitting"
    )
    assert named(data, caplog, "Second values of edge attributes not used: `capacity`.")


def test_the_command_names_a_column_in_a_warning_and_in_the_file(tmp_path, caplog):
    (tmp_path / "a.csv").write_text("a,b,Status\nx,y,up\ny,z,down\n")
    run = CliRunner().invoke(main, ["import", str(tmp_path / "a.csv")])
    note = "Columns not used: `Status` (`up`, `down`)."
    assert note in caplog.messages
    assert f"# {note}" in run.stdout


@pytest.mark.parametrize(
    "column", ["gpu", "nic_gbps", "framework", "recompute", "vocabulary", "gated", "feed_forward"]
)
def test_an_empty_cell_that_would_change_a_fit_is_refused(column, imported):
    with pytest.raises(pl.InputError, match=f"`{column}` is empty"):
        imported("training-runs", changed_cell(RUNS, 1, column, ""))


@repeated(
    ("column", "option", "value"),
    [("recompute", "recompute", "none"), ("nic_gbps", "bandwidth", "3200 Gbit/s")],
    quick=["recompute"],
    in_ci=ALL,
)
def test_an_option_fills_empty_cells_of_runs(column, option, value, imported, caplog):
    clean = imported("training-runs", RUNS)
    data = imported("training-runs", changed_cell(RUNS, 1, column, ""), **{option: value})
    assert named(data, caplog, f"`{column}` in line 2 are read as `{value}`")
    assert data["clusters"][0]["calibration"] == clean["clusters"][0]["calibration"]


def test_columns_of_runs_take_precedence_over_options(imported, caplog):
    data = imported("training-runs", RUNS, gpu="A100-80G", bandwidth="1 Gbit/s", gpus_per_node=8)
    assert named(data, caplog, "take precedence over these options: `gpu`, `bandwidth`.")


@pytest.mark.exhaustive
@pytest.mark.parametrize(("heading", "rate"), [("nic_GBps", "50"), ("NIC_GBPS", "400")])
def test_the_unit_of_a_nic_rate_is_read_from_its_column_heading(heading, rate, imported):
    text = changed_cell(RUNS, 1, "nic_gbps", rate).replace("nic_gbps", heading)
    assert (
        imported("training-runs", text)["clusters"] == imported("training-runs", RUNS)["clusters"]
    )


@pytest.mark.exhaustive
def test_a_fit_that_is_far_from_its_runs_warns_at_import_and_in_plans(imported, caplog):
    row = RUNS.splitlines()[1]
    data = imported("training-runs", f"{RUNS}{row.removesuffix('0.1')}0.3\n")
    assert named(data, caplog, "The fitted constants miss the runs by")
    warnings = [warning.message for warning in pl.solve(data).warnings]
    assert any("a calibration that is expected to miss such runs by" in x for x in warnings)


@pytest.mark.exhaustive
@pytest.mark.parametrize(("recompute", "warns"), [("none", False), ("full", True)])
def test_runs_that_only_implausible_constants_fit_warn(recompute, warns, imported, caplog):
    """Llama 3 8B, measured without recomputation."""
    header = RUNS.splitlines()[0]
    model = "H100,400,megatron,32,4096,32,8,14336,128256,1,8192"
    row = f"{model},128,1,2,1,4,1,optimizer,{recompute},4,0,13.1"
    data = imported("training-runs", f"{header}\n{row}")
    assert named(data, caplog, "constants miss the runs by") == warns


@pytest.mark.exhaustive
def test_runs_of_one_model_do_not_lower_the_expected_error(imported):
    def error(text):
        return imported("training-runs", text)["clusters"][0]["calibration"]["dense_error"]

    header, row = RUNS.splitlines()
    assert error("\n".join([header, row, row, row])) == error(RUNS) > 0.1
    assert error("\n".join([f"{header},group", *(f"{row},{x}" for x in "abc")])) == 0.03


PROJECT = {
    "problem": "rcpsp",
    "resources": [{"name": "crew", "capacity": 2}],
    "activities": [{"name": "dig", "duration": 2}, {"name": "wall", "duration": 3}],
}


def test_a_data_file_has_its_unused_columns_and_its_defaults_named(tmp_path):
    (tmp_path / "a.csv").write_text(
        "layer,choice,size,error,encode_ms,owner\nfc,dense,8,0,,ops\nfc,rank1,2,1,3,ml\n"
    )
    data = {"problem": "gradient_compression", "choices": "a.csv", "uniform": "dense"}
    assert pl.load(data, folder=tmp_path).origin.notes == (
        "Not used of `a.csv`: `owner` (`ops`, `ml`).",
        "Empty cells of `encode_ms` in line 2 of `a.csv` take the default.",
    )


def test_empty_cells_of_a_frame_are_named():
    frame = pd.DataFrame({"name": ["dig", "wall"], "duration": [2, 3], "demand.crew": [1, None]})
    (note,) = pl.load(PROJECT | {"activities": frame}).origin.notes
    assert note == "Empty cells of `demand.crew` in row 1 (counted from 0) take the default."


def test_empty_cells_of_a_traffic_matrix_are_named_off_its_diagonal(tmp_path, caplog):
    (tmp_path / "a.csv").write_text("GB,x,y\nx,,1\ny,,\n")
    links = [{"a": "x", "b": "y", "rate": "1 GB/s"}]
    topology = {"kind": "graph", "nodes": ["x", "y"], "links": links}
    data = {"problem": "flow_splitting", "topology": topology}
    pl.load(data | {"workload": {"demands": {"table": {"file": "a.csv"}}}}, folder=tmp_path)
    assert caplog.messages == ["Empty cells in line 3 of `a.csv` are read as 0."]
    matrix = {"values": pd.read_csv(tmp_path / "a.csv", index_col=0), "unit": "GB"}
    (note,) = pl.load(data | {"workload": {"demands": {"matrix": matrix}}}).origin.notes
    assert note == "Not used: the empty cells of row `y` (read as no demand)."


@pytest.mark.exhaustive
@pytest.mark.parametrize("corner", ["Traffic (MB)", "traffic_MB", "Sent in MB", "Rate [MB/s]"])
def test_a_unit_in_the_corner_cell_applies_and_a_conflicting_one_is_refused(corner, tmp_path):
    def load(**unit):
        links = [{"a": "x", "b": "y", "rate": "1 MB/s"}]
        topology = {"kind": "graph", "nodes": ["x", "y"], "links": links}
        workload = {"demands": {"table": {"file": "a.csv", **unit}}}
        data = {"problem": "flow_splitting", "topology": topology, "workload": workload}
        return pl.load(data, folder=tmp_path)

    (tmp_path / "a.csv").write_text(f"{corner},x,y\nx,-,3\ny,0,-\n")
    with pytest.raises(pl.InputError, match="has a different one"):
        load(unit="GB")
    assert pl.solve(load(unit="MB") if "/s" in corner else load()).value == pytest.approx(3)


def test_columns_of_a_plan_table_that_are_not_read_are_named(caplog):
    result = pl.solve(PROJECT)
    frame = result.to_frame().assign(owner="ops")
    with caplog.at_level(logging.WARNING):
        assert pl.evaluate(PROJECT, frame).objective.value == result.value
    (note,) = caplog.messages
    assert "`owner`" in note
    assert "`start" not in note
