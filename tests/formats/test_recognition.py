"""The format of a file is recognised from its content."""

import gzip
import json
import pickle
import zipfile

import numpy as np
import pytest
from click.testing import CliRunner
from repeats import ALL, repeated

import planner as pl
from planner.cli.main import main
from planner.formats import Format, Match, formats, get_format, recognise, recognition
from planner.formats.sample import HEAD_BYTES

NCCL = "#  size  count  type  redop  root  time  algbw  busbw\n1024 256 float sum -1 9.0 0.1 0.2\n"
SPARK = '{"Event":"SparkListenerLogStart","Spark Version":"4.0.0"}\n'
TEXTS = {
    "amd-smi-topo": '[{"gpu": 0, "links": [{"gpu": 1, "link_type": "XGMI"}]}]',
    "astra-sim": "3 1 2\n2\n0 2 400Gbps 0.0005ms 0\n1 2 400Gbps 0.0005ms 0\n",
    "astra-sim-analytical": "topology: [ Ring ]\nnpus_count: [ 8 ]\nbandwidth: [ 50.0 ]\n",
    "cable-csv": "StartDevice,EndDevice,BandWidth\ngpu1,leaf1,400000\ngpu2,leaf1,400000\n",
    "containerlab": "topology:\n  links:\n    - endpoints: [leaf1:e1-1, gpu1:eth1]\n",
    "lldp": '{"lldp": {"interface": []}}',
    "topology-dot": 'graph site {\n "gpu1":"eth1" -- "leaf1":"swp1"\n}\n',
    "dt-fm": '{"delay_ms": [[0, 5], [5, 0]], "bandwidth_gbps": [[0, 1], [1, 0]]}',
    "edge-csv": "Source;Target;Bandwidth\nx;y;10 Gbit/s\ny;z;10 Gbit/s\n",
    "expert-routing": "layer,expert,count\n0,0,5\n0,1,7\n",
    "gml": "graph [\n node [ id 0 ]\n node [ id 1 ]\n edge [ source 0 target 1 ]\n]\n",
    "graphml": '<?xml version="1.0"?>\n<graphml><graph><node id="a"/></graph></graphml>',
    "hf-config": '{"model_type": "deepseek_v3", "hidden_size": 7168, "n_routed_experts": 256}',
    "training-config": "torchrun pretrain_gpt.py --num-layers 8 --micro-batch-size 1\n",
    "htsim": "Nodes 8\nTiers 2\nPodsize 8\n\nTier 0\nRadix_Down 4\n",
    "iblinkinfo": 'Switch: 0x1 a:\n 1 1[  ] ==( 4X 2.5 Gbps Active/ LinkUp)==> 2 1[  ] "b" ( )\n',
    "ibnetdiscover": 'Switch 8 "S-0000000000000001" # "leaf" base port 0 lid 1 lmc 0\n',
    "link-matrix": "Measured in May,,,\n,x,y,z\nx,-,10,5\ny,10,-,2\nz,5,2,-\n",
    "mapf-paths": "Agent 0: (1,2)->(1,3)->\nAgent 1: (0,0)->(0,1)->\n",
    "nccl-tests": NCCL,
    "nvidia-smi-topo": "\tGPU0\tGPU1\tNUMA Affinity\nGPU0\t X \tNV12\t0\nGPU1\tNV12\t X \t0\n",
    "operation-times": "operation,resource,tokens,time_us\nattention,compute,64,50\n",
    "patterson": "3 1\n4\n0 0 1 2\n5 2 1 3\n0 0 0\n",
    "piper": '{"nodes": [{"id": 0, "TMPCs": {}}], "edges": []}',
    "progen-max": "1 1 0 0\n0 1 1 1 [0]\n1 1 1 2 [3]\n2 1 0\n0 1 0 0\n1 1 3 2\n2 1 0 0\n4\n",
    "psplib": "****\nPRECEDENCE RELATIONS:\njobnr. #modes #successors\n1 1 0\n",
    "rccl-tests": "# rccl-tests: Version develop\n" + NCCL,
    "repetita": "NODES 2\nlabel x y\na 0 0\nb 1 1\n",
    "rigid-tasks": '{"nodes": {}, "tasks": [{"period_slots": 16, "busy": {"0-C0": [[0, 7]]}}]}',
    "rocm-smi-topo": "Link Type between two GPUs\n GPU0 GPU1\nGPU0 0 XGMI\nGPU1 XGMI 0\n",
    "routed-experts": '{"choices": [{"routed_experts": "AAAAAA=="}]}\n',
    "sailor": '{"A100-40": {"2": {"1": {"0": [0.004, 0.008, 0.003]}}}}',
    "sequence": '{"nodes": [{"name": "a", "type": "QuantumRouter"}]}',
    "sglang-recorder": '{"logical_count": [[1, 2], [3, 4]]}',
    "aws-topology": '{"Instances": [{"InstanceId": "i-1", "NetworkNodes": ["nn-1"]}]}',
    "kubernetes-nodes": "items:\n- kind: Node\n  metadata: {name: a}\n",
    "slurm-topology": "# Rack 1\nSwitchName=s0 Nodes=gpu[01-16]\n",
    "sndlib": "?SNDlib native format\nNODES (\n  N1 ( 1 2 )\n)\n",
    "spark-events": SPARK,
    "topohub": '{"nodes": [{"id": 0}, {"id": 1}], "links": [{"source": 0, "target": 1}]}',
    "training-runs": "layers,hidden,heads,sequence,gbs,mbs,tp,pp,dp\n2,64,4,128,8,1,1,2,4\n",
}
ENCODINGS = {
    "plain": str.encode,
    "windows": lambda text: text.replace("\n", "\r\n").encode("utf-8-sig"),
    "utf-16": lambda text: text.encode("utf-16"),
}


def names(path):
    return [kind.name for kind in recognise(path)]


def test_every_import_format_has_a_signature_and_an_example():
    readers = [kind for kind in formats() if kind.reads]
    assert {kind.name for kind in readers} == {*TEXTS, "gradients", "trtllm-statistics"}
    assert all(kind.signature and set(kind.required) <= set(kind.options) for kind in readers)


@pytest.mark.parametrize("name", TEXTS)
def test_text_is_recognised_without_an_extension(name, tmp_path, caplog):
    for encoding, encode in ENCODINGS.items():
        if (name, encoding) != ("spark-events", "utf-16"):  # Its importer refuses UTF-16 too.
            (tmp_path / encoding).write_bytes(encode(TEXTS[name]))
            assert names(tmp_path / encoding) == [name], encoding
    assert not caplog.records


def test_archives_and_folders_are_recognised(tmp_path):
    np.savez(tmp_path / "a.npz", **{"fc.weight": np.ones((2, 2))})
    np.savez(tmp_path / "b.npz", loads=np.ones((2, 2)))
    assert names(tmp_path / "a.npz") == ["gradients"]
    assert names(tmp_path / "b.npz") == ["expert-routing"]
    header = json.dumps({"0_1": {"dtype": "I64", "shape": [4]}}).encode()
    for name, file, content in (
        ("spark-events", "events_1_app", gzip.compress(SPARK.encode())),
        ("trtllm-statistics", "rank0.safetensors", len(header).to_bytes(8, "little") + header),
        ("hf-config", "config.json", TEXTS["hf-config"].encode()),
    ):
        (tmp_path / name).mkdir()
        (tmp_path / name / file).write_bytes(content)
        assert names(tmp_path / name) == names(tmp_path / name / file) == [name]


def test_an_array_is_imported_under_any_name(tmp_path):
    with (tmp_path / "download").open("wb") as file:
        np.savez(file, loads=np.arange(16).reshape(2, 8))
    assert pl.import_(tmp_path / "download")["problem"] == "expert_placement"


def test_a_pickle_is_not_run(tmp_path):
    class Touch:
        def __reduce__(self):
            return (tmp_path / "touched").touch, ()

    with zipfile.ZipFile(tmp_path / "dump.pt", "w") as archive:
        archive.writestr("dump/data.pkl", pickle.dumps({"logical_count": Touch()}))
    assert names(tmp_path / "dump.pt") == ["sglang-recorder"]
    assert not (tmp_path / "touched").exists()


@pytest.mark.exhaustive
def test_only_the_start_is_read_and_may_end_inside_a_character(tmp_path):
    path = tmp_path / "log"
    padding = ("€" * 30 + "\n") * (HEAD_BYTES // 90)
    path.write_text(NCCL + padding + "rccl", encoding="utf-8")
    assert names(path) == ["nccl-tests"]


@repeated(
    ("content", "code", "advice"),
    [
        (b"", "import-unrecognised", "Formats for `.csv` files"),
        (b"name,price\ntea,3.50\n", "import-unrecognised", "planner import FORMAT"),
        (bytes(range(256)), "import-unrecognised", "planner import FORMAT"),
        (b"problem: rcpsp\nschema_version: 1\n", "import-not-needed", "planner solve"),
        (b'{"format": "planner-result/1"}', "import-not-needed", "planner explain"),
        (b"study: 1\n", "import-not-needed", "planner study run"),
        (b",0,1\n0,0,5\n1,5,0\n", "import-ambiguous", "`planner import link-matrix "),
        (None, "import-missing", "Check the path"),
    ],
    quick=1,
    in_ci=ALL,
)
def test_files_without_one_format_are_explained(content, code, advice, tmp_path):
    if content is not None:
        (tmp_path / "a.csv").write_bytes(content)
    with pytest.raises(pl.InputError) as caught:
        pl.import_(tmp_path / "a.csv")
    (finding,) = caught.value.findings
    assert finding.code == code
    assert advice in finding.fix


def test_commands_show_required_options():
    command = recognition.import_command(get_format("sailor"), "my profiles.json")
    assert command == "planner import sailor 'my profiles.json' --option gpus=VALUE"


def test_plug_ins_are_recognised_and_a_broken_one_is_skipped(tmp_path, monkeypatch, caplog):
    signatures = {"mine": lambda sample: Match.of(sample.has("^MINE")), "broken": lambda _: 1 / 0}
    added = [Format(name=name, summary="", read="a:b", signature=name) for name in signatures]
    added.append(Format(name="by-name", summary="", read="a:b", suffixes=(".mine",)))
    monkeypatch.setattr(recognition, "formats", lambda: added)
    monkeypatch.setattr(recognition, "resolve", signatures.get)
    (tmp_path / "a.mine").write_text("MINE\n")
    (tmp_path / "b.mine").write_text("other\n")
    assert names(tmp_path / "a.mine") == ["mine"]
    assert names(tmp_path / "b.mine") == ["by-name"]
    assert "`broken`" in caplog.text


def test_the_command_and_the_api_take_a_file_alone(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name in ("project.txt", "gml"):
        (tmp_path / name).write_text(TEXTS["patterson"])
    run = CliRunner().invoke(main, ["import", "project.txt", "-o", "a.yaml"])
    assert "recognised the format patterson" in run.stderr
    assert pl.solve("a.yaml").value == 5
    assert pl.convert("project.txt", "b.yaml").read_text() == (tmp_path / "a.yaml").read_text()
    # The name of a format remains the format, also next to a file of that name.
    assert "Missing argument 'SOURCE'" in CliRunner().invoke(main, ["import", "gml"]).stderr


def test_an_edge_list_is_not_taken_for_expert_loads(tmp_path):
    path = tmp_path / "numbers.txt"
    path.write_text("1 2\n2 3\n3 4\n4 1\n")
    assert recognise(path) == []
    path.write_text("120 80\n95 105\n130 70\n")
    assert [each.name for each in recognise(path)] == ["expert-routing"]
