"""`files/` holds one made-up model: 3 decoder layers, the first dense, 4 experts, 2 GPUs, 6 slots.

Its placements were accepted by the parsers of SGLang 0.5.23 and vllm-ascend 182b75e.
"""

import json
from pathlib import Path

import numpy as np
import pytest
import yaml
from click.testing import CliRunner

import planner as pl
from planner.cli.main import main

FILES = Path(__file__).parent / "files"
ROWS = [[0, 1, 2, 3, 0, 1], [3, 2, 1, 0, 3, 2]]
LOADS = [[9, 1, 3, 5], [2, 8, 1, 4]]
TRACE = [[[0, 3], [3, 2]], [[1, 2], [1, 0]], [[0, 1], [2, 3]], [[0, 2], [0, 2]]]
ACCEPTED = {
    "sglang": "sglang_placement.json",
    "trtllm": "trtllm_moe_load_balancer.yaml",
    "vllm": "vllm_initial_map.json",
    "vllm-ascend": "ascend_expert_map.json",
    "omniplacement": "omniplacement_pattern.npy",
}


@pytest.fixture
def given(make):
    def result(rows=ROWS, **model):
        toy = make(
            2,
            {"loads": LOADS},
            model=model or {"dense_layers": [0]},
            limits={"redundant_experts": 2},
        )
        return pl.evaluate(toy, {"kind": "placement", "experts": rows})

    return result


def imported(format, source, **options):
    return pl.load(pl.import_(format, source, {"gpus": 2, **options})).view


@pytest.mark.parametrize(("format", "name"), ACCEPTED.items())
def test_exports_equal_the_accepted_files_and_round_trip(given, tmp_path, format, name):
    def content(path):
        return np.load(path).tolist() if path.suffix == ".npy" else yaml.safe_load(path.read_text())

    path, *_ = pl.export(given(), format, tmp_path / name)
    assert content(path) == content(FILES / name)
    view = imported("sglang-recorder", FILES / "sglang_counts.json", placement=path)
    assert pl.solve(view.fields, "in_force").value == given().value


def test_vllms_archive_numbers_the_decoder_layers_and_round_trips(given, tmp_path):
    def current():
        view = imported("sglang-recorder", FILES / "sglang_counts.json", placement=path)
        return view.current.reshape(2, -1).tolist()

    (path,) = pl.export(given(), "vllm", tmp_path / "map.npz")
    with np.load(path) as arrays:
        content = {name: array.tolist() for name, array in arrays.items()}
    assert content == {"phys2log": ROWS, "layer_ids": [1, 2], "world_size": 2}
    assert current() == ROWS
    np.savez(path, phys2log=ROWS[::-1], layer_ids=[2, 1])
    assert current() == ROWS
    for layers in ({}, {"layer_ids": [1]}, {"layer_ids": [1, 1]}):
        np.savez(path, phys2log=ROWS, **layers)
        with pytest.raises(pl.InputError, match="layer_ids"):
            current()
    with pytest.raises(pl.CapabilityError, match="dense_layers"):
        pl.export(given(experts=4), "vllm", path)


@pytest.mark.parametrize("format", [*ACCEPTED, "eplb", "exflow"])
def test_a_malformed_placement_is_refused_and_writes_no_file(given, tmp_path, format):
    for rows, code in (
        (ROWS[:1], "plan-shape"),
        ([[0, 1, 2, 3]] * 2, "plan-shape"),
        ([[0, 1, 2, 0, 1, 2]] * 2, "expert-uncovered"),
        ([[0, 1, 2, 3, 4, 0]] * 2, "expert-unknown"),
    ):
        with pytest.raises(pl.CapabilityError, match=code):
            pl.export(given(rows), format, tmp_path / "out")
    assert not (tmp_path / "out").exists()


def test_a_placement_that_the_export_format_cannot_express_is_refused(given, tmp_path):
    for format, result, words in (
        ("sglang", given([[0, 1, 2, 3, 0, -1]] * 2), "empty slots"),
        ("sglang", given(experts=4), "dense_layers"),
        ("trtllm", given(name="qwen3-30b", layers=2, experts=4), "48 of 128"),
        ("vllm-ascend", given([[0, 0, 1, 2, 3, 1]] * 2), "twice"),
        ("exflow", given(), "not support replicas"),
    ):
        with pytest.raises(pl.CapabilityError, match=words):
            pl.export(result, format, tmp_path / "out")


@pytest.mark.parametrize("case", json.loads((FILES / "eplb_cases.json").read_text()))
def test_eplb_is_emulated_slot_for_slot(make, tmp_path, case):
    """The cases hold the output of github.com/deepseek-ai/EPLB at commit d52c72d."""
    instance = make(
        {"gpus": case["num_gpus"], "nodes": case["num_nodes"]},
        {"loads": case["weight"]},
        model={"groups": case["num_groups"]},
        limits={"slots_per_gpu": case["num_replicas"] // case["num_gpus"], "groups_on_nodes": True},
    )
    ours = json.loads(
        pl.export(pl.solve(instance, "eplb"), "eplb", tmp_path / "a.json")[0].read_text()
    )
    assert (ours["phy2log"], ours["logcnt"]) == (case["phy2log"], case["logcnt"])
    assert (np.sort(ours["log2phy"]) == np.sort(case["log2phy"])).all()


def test_the_exflow_and_traffic_exports_have_the_expected_rows(shipped, tmp_path):
    result = pl.solve(shipped("tiny_chain"), "contiguous")
    lines = pl.export(result, "exflow", tmp_path / "a.csv")[0].read_text().split()
    assert lines == ["Expert,Node", *(f"{at},{at // 2 % 2}" for at in range(8))]
    lines = pl.export(result, "expert-traffic", tmp_path / "a.csv")[0].read_text().split()
    assert lines[1:] == ["0,1,3.0,", "1,0,4.0,"]


@pytest.mark.parametrize("key", ["vllm_field_routed_experts", "sglang_meta_info_routed_experts"])
def test_routed_experts_are_imported_from_api_responses(tmp_path, key):
    text = json.loads((FILES / "routed_experts.json").read_text())[key]
    path = tmp_path / "a.jsonl"
    path.write_text(2 * (json.dumps({"choices": [{"routed_experts": text}]}) + "\r\n\r\n"))
    view = imported("routed-experts", path, decoder_layers=3, experts_per_token=2)
    assert view.profile.trace.tolist() == 2 * TRACE


@pytest.mark.parametrize(("further_tokens", "copies"), [(0, 1), (1, 2)])
def test_statistics_of_ranks_add_up_unless_they_are_equal(tmp_path, caplog, further_tokens, copies):
    raw = (FILES / "trtllm_expert_statistic" / "rank0.safetensors").read_bytes()
    last_count = np.frombuffer(raw[-8:], "<i8") + further_tokens
    (tmp_path / "rank0.safetensors").write_bytes(raw)
    (tmp_path / "rank1.safetensors").write_bytes(raw[:-8] + last_count.tobytes())
    view = imported("trtllm-statistics", tmp_path)
    assert (view.profile.steps[0] / copies).tolist() == LOADS
    assert ("count once" in caplog.text) == (copies == 1)
    assert view.decoder_layers.tolist() == [1, 2]


def test_sglang_import_keeps_one_phase_and_maps_slots_to_experts(tmp_path):
    records = [
        {"forward_pass_id": mode, "forward_mode": mode, "topk_ids_of_layer": [[[slot, -1]]] * 2}
        for mode, slot in ((1, 0), (2, 5))
    ]
    path = tmp_path / "a.json"
    path.write_text(json.dumps({"records": records, "last_physical_to_logical_map": ROWS}))
    assert imported("sglang-recorder", path, phase="decode").profile.trace.tolist() == [[[1], [2]]]


def test_only_dumps_of_single_passes_state_their_size(tmp_path):
    def pass_size(dump, **options):
        dump["last_physical_to_logical_map"] = [list(range(8))] * 32
        (tmp_path / "a.json").write_text(json.dumps(dump))
        data = pl.import_("sglang-recorder", tmp_path / "a.json", options=options)
        return data["workload"].get("tokens_per_pass")

    counts = [[3] * 8] * 32
    of_rank = {"forward_pass_id": 1, "global_physical_count": counts}
    assert pass_size({"records": [of_rank]}, model="mixtral-8x7b") == 12
    assert pass_size({"records": [of_rank]}) is None
    assert pass_size({"logical_count": [counts]}, model="mixtral-8x7b") is None
    of_rank = {"forward_pass_id": 1, "topk_ids_of_layer": [[[1, 2], [3, 4], [-1, -1]]] * 32}
    assert pass_size({"records": [of_rank]}) == 2


def counted(*slot_loads):
    return {"global_physical_count": [[*slot_loads, *[0] * (9 - len(slot_loads))]] * 32}


def traced(*slots, **fields):
    return {"topk_ids_of_layer": [[slots]] * 32, **fields}


@pytest.mark.parametrize(
    ("ranks", "tokens", "is_noted"),
    [
        ([counted(3, 3)] * 3, 3, True),
        ([counted(3, 3), counted(3, 2, 1)], 6, False),
        ([counted(2), counted(0, 2)], 2, False),  # Each rank counts its own replica of expert 0.
        ([counted(3, 3), counted(), counted()], 3, False),
        ([traced(1, 2, input_ids=[5])] * 3, 1, True),
        ([traced(1, 2), traced(1, 3)] * 2, 2, True),
        ([traced(1, 2, input_ids=[5]), traced(1, 2, input_ids=[6])], 2, False),
        ([traced(1, 2), traced(-1, -1), traced(-1, -1)], 1, False),
    ],
)
def test_sglang_ranks_with_the_same_tokens_count_once(tmp_path, caplog, ranks, tokens, is_noted):
    for rank, record in enumerate(ranks):
        records = [record | {"forward_pass_id": number, "rank": rank} for number in (1, 2)]
        dump = {"records": records, "last_physical_to_logical_map": [[0, *range(8)]] * 32}
        (tmp_path / f"rank{rank}.json").write_text(json.dumps(dump))

    view = imported("sglang-recorder", tmp_path, model="mixtral-8x7b", gpus=3)
    assert view.fields.workload.tokens_per_pass == tokens
    assert view.profile.loads[0].sum() == 2 * 2 * tokens  # Two passes, and two experts per token.
    assert caplog.text.count("count once") == is_noted


@pytest.mark.parametrize(
    ("name", "layers", "experts", "trtllm_says", "needs_draft"),
    [
        ("deepseek-v3", 58, 256, "from layer 61 on", True),
        ("deepseek-v3", 59, 256, None, None),  # The plan includes the prediction layer.
        ("kimi-k2", 60, 384, None, False),
        ("mixtral-8x7b", 32, 8, None, False),
        ("glm-4.5-air", 45, 128, "not known to balance glm-4.5-air", True),
        ("olmoe-1b-7b", 16, 64, "not known to balance olmoe-1b-7b", False),
    ],
)
def test_exports_warn_only_for_the_models_concerned(
    make, tmp_path, caplog, name, layers, experts, trtllm_says, needs_draft
):
    model = {"name": name, "layers": layers}
    instance = make(2, {"loads": np.ones((layers, experts))}, model=model)
    rows = np.tile(np.arange(experts), (layers, 1))
    result = pl.evaluate(instance, {"kind": "placement", "experts": rows})

    (path,) = pl.export(result, "trtllm", tmp_path / "map.yaml")
    _, *warnings = (line[2:] for line in path.read_text().splitlines() if line.startswith("#"))
    if trtllm_says:
        [warning] = warnings
        assert trtllm_says in warning
        assert warning in caplog.text
    else:
        assert not warnings

    if needs_draft is not None:
        pl.export(result, "vllm-ascend", tmp_path / "map.json", options={"snapshot": True})
        assert ("draft_enable_eplb: false" in caplog.text) == needs_draft


def test_responses_without_experts_name_the_field_of_the_request(tmp_path):
    (tmp_path / "a.json").write_text('{"meta_info": {"id": "a"}}')
    with pytest.raises(pl.InputError, match=r"return_routed_experts:\s+true"):
        pl.import_("routed-experts", tmp_path / "a.json")


def test_torch_dumps_of_sglang_are_read_without_running_code(tmp_path):
    torch = pytest.importorskip("torch")
    stat, passes, tokens = (
        imported("sglang-recorder", FILES / f"sglang_recorder_{mode}.pt").profile
        for mode in ("stat", "per_pass", "per_token")
    )
    assert stat.steps[0].tolist() == LOADS
    assert tokens.trace.tolist() == TRACE
    assert (passes.loads == tokens.loads).all()
    torch.save({"logical_count": tmp_path}, tmp_path / "object.pt")
    with pytest.raises(pl.InputError, match="without running code"):
        imported("sglang-recorder", tmp_path / "object.pt")


@pytest.mark.parametrize(
    "text",
    [
        "9,1,3,5\n2,8,1,4\n",
        "9.0e+00 1 3 5\n2 8 1 4",
        ",0,1,2,3\n0,9,1,3,5\n1,2,8,1,4\n",
        "\ufeffLayer;a;b;c;d\r\n4;2;8;1;4\r\n3;9;1;3;5\r\n",
        "layer_id,expert_id,count\n"
        + "".join(f"{a},{b},{n}\n" for (a, b), n in np.ndenumerate(LOADS)),
    ],
)
def test_loads_are_imported_from_csv(tmp_path, text):
    (tmp_path / "a.csv").write_bytes(text.encode())
    assert (
        imported("expert-routing", tmp_path / "a.csv", kind="loads").profile.loads.tolist() == LOADS
    )


def test_a_trace_is_read_from_npy_or_csv(make, tmp_path):
    np.save(tmp_path / "a.npy", TRACE)
    rows = "".join(f"{token},{layer},{e}\n" for (token, layer, _), e in np.ndenumerate(TRACE))
    (tmp_path / "a.csv").write_text("token,layer,expert\n" + rows)
    for name in ("a.npy", "a.csv"):
        assert make(2, {"trace": name}, model={"experts": 4}).view.profile.trace.tolist() == TRACE


@pytest.mark.parametrize(
    "format", ["sglang-recorder", "routed-experts", "trtllm-statistics", "expert-routing"]
)
def test_a_malformed_input_file_gives_exactly_one_error(tmp_path, format):
    for raw in (b"", b"[1, [2", b"\x00\xff" * 9, b'{"records": 3, "routed_experts": "?"}', b"null"):
        for name in ("a.json", "a.npy", "a.csv"):
            (tmp_path / name).write_bytes(raw)
            with pytest.raises(pl.InputError) as caught:
                pl.import_(format, tmp_path / name)
            assert len(caught.value.findings) == 1


def test_import_solve_and_export_turn_a_recorder_dump_into_a_full_sglang_map(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    counts = np.random.default_rng(0).integers(1, 99, (2, 61, 256))
    counts[:, :3] = 0
    Path("dump.json").write_text(json.dumps({"rank": 0, "logical_count": counts.tolist()}))
    options = "--option model=DeepSeek-R1 --option gpus=32 --option redundant_experts=32"
    for line in (
        f"import sglang-recorder dump.json -o a.yaml {options}",
        "solve a.yaml --method quick -o a.result.json",
        "export sglang a.result.json -o map.json",
    ):
        done = CliRunner().invoke(main, line.split())
        assert done.exit_code == 0, done.output
    (rows,) = json.loads(Path("map.json").read_text()).values()
    assert np.shape(rows) == (61, 288)
    assert all(set(row) == set(range(256)) for row in rows)
    pl.convert("sglang-recorder", "dump.json", "b.yaml")
    assert (pl.load("b.yaml").view.profile.steps == counts[:, 3:]).all()
