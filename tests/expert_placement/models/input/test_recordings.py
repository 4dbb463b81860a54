"""Tables and engine dumps give every expert its own tokens, or one clear error."""

import json

import numpy as np
import pytest

import planner as pl
from planner.formats import import_file
from planner.formats.recognition import recognise

LOADS = [[61, 8, 35], [5, 70, 9]]


@pytest.fixture(params=["imported", "data file"])
def loads(request, make, tmp_path):
    def read(text):
        (tmp_path / "a.csv").write_text(text)
        source = "a.csv"
        if request.param == "imported":
            data = import_file("expert-routing", tmp_path / source, {"kind": "loads"})
            source = data["workload"]["loads"]
        return make(1, {"loads": source}).view.profile.loads.tolist()

    return read


def test_every_table_layout_gives_the_same_loads(loads, caplog):
    for text in (
        "e2,e0,e1\n35,61,8\n9,5,70\n",
        "e0,e1,e2,total\n61,8,35,104\n5,70,9,84\n",
        "Sum,a,b,c\n104,61,8,35\n84,5,70,9\n",
        "Expert 1,Expert 2,Expert 3,p99,remark\n61,8,35,60,hot\n5,70,9,69,\n",
        "Tokens per expert\n\ne0,e1,e2,\n61,8,35,\n5,70,9,\n",
        "layer,e0,e1,e2\nlayer_10,5,70,9\nlayer_2,61,8,35\n",
        "name,e0,e1,e2\nL10,5,70,9\nL2,61,8,35\n",
        "# e2,e0,e1\n35,61,8\n9,5,70\n",
        ",0,2,1\n0,61,35,8\n1,5,9,70\n",
        "layer,gpu,e0,e1,e2\n0,0,60,8,0\n0,1,1,0,35\n1,0,5,70,9\n",
        "e0;e1;e2;mean\n61;8;35;34.667\n5;70;9;28\n",
    ):
        assert loads(text) == LOADS, text
    assert "`total` (`104`, `84`)" in caplog.text


def test_rows_labelled_as_steps_are_summed_and_not_read_as_layers(loads):
    assert loads("step,e0,e1\n0,1,2\n1,3,4\n") == [[4, 6]]


def test_expert_columns_in_any_order_are_sorted_by_their_number(loads):
    for order in (sorted(range(256), key=str), np.random.default_rng(0).permutation(256)):
        text = ",".join(f"e{at}" for at in order) + "\n" + ",".join(map(str, order))
        assert loads(text) == [list(range(256))]


def test_other_cells_decide_between_decimal_point_and_thousands_separator(loads):
    assert loads("e0;e1\n6.100;1.200.000\n") == [[6100, 1200000]]
    assert loads("e0;e1;e2\n6.100;0.5;8\n") == [[6.1, 0.5, 8]]
    assert loads("e0;e1;e2\n6.1000;3.500;8\n") == [[6.1, 3.5, 8]]


def test_ambiguous_tables_are_refused(loads):
    for text, words in (
        ("e0;e1\n6.100;800\n", "`6.100` can mean 6100 or 6.1"),
        ("layer\texpert\tcount\n0\t0\t6.000\n0\t1\t800\n", "6000 or 6"),
        ("e0,e1,e3\n1,2,3\n", "missing between `e1` and `e3`"),
        ("e0,e1,e01\n1,2,3\n", "`e1` and `e01`"),
        ("layer0,layer1\n1,2\n", "Transpose"),
        ("l0_e0,l0_e1,l1_e0,l1_e1\n1,2,3,4\n", "two axes"),
        ("layer,e0,e1\n0,1,2\nTotal,1,2\n", "row `Total`"),
        ("e0,e1\n1,2\n3,many\n", "`e1` .* `many` in line 3"),
    ):
        with pytest.raises(pl.InputError, match=words):
            loads(text)


def test_columns_of_traces_and_transitions_are_ordered_by_their_labels(make, tmp_path):
    path = tmp_path / "a.csv"
    path.write_text("layer10,layer2,position\n1,0,0\n")
    view = make(1, {"trace": "a.csv"}, model={"experts": 2}).view
    assert view.profile.trace.tolist() == [[[0], [1]]]
    path.write_text("slot1,slot0\n0,1\n")
    view = make(2, {"loads": [[1, 2]]}, migration={"placement": "a.csv"}).view
    assert view.current.ravel().tolist() == [1, 0]
    path.write_text("Transitions\n,e1,e0\ne1,4,3\ne0,2,1\n")
    data = import_file("expert-routing", path, {"kind": "transitions"})
    assert data["workload"]["transitions"] == [[1, 2], [3, 4]]
    assert make(1, {"transitions": "a.csv"}).view.profile.loads.tolist() == [[3, 7], [4, 6]]


@pytest.fixture
def statistics(tmp_path):
    def read(tokens, assignments=None, updates=0, **options):
        """Import the `tokens` of decoder layer 1."""
        entry = {"dtype": "I64", "shape": [len(tokens)], "data_offsets": [0, 8 * len(tokens)]}
        head = json.dumps({"100_1": entry}).encode()
        raw = len(head).to_bytes(8, "little") + head + np.array(tokens, "<i8").tobytes()
        (tmp_path / "rank0.safetensors").write_bytes(raw)
        if assignments:
            options["placement"] = tmp_path / "balancer.yaml"
            options["placement"].write_text(
                f"layer_updates_per_iter: {updates}\ninitial_global_assignments: {assignments}"
            )
        return pl.load(
            import_file("trtllm-statistics", tmp_path, options)
        ).view.profile.loads.tolist()

    return read


def test_tensorrt_llm_counts_per_slot_are_mapped_to_experts(statistics, caplog):
    assert statistics([60, 10, 50, 20], {1: [0, 2, 3, 1]}) == [[60, 20, 10, 50]]
    assert statistics([1, 2, 4, 8], {1: [2, 0, 2, 1]}) == [[2, 8, 5]]
    assert statistics([1, 2, 4], {1: [2, 0, 2, 1]}) == [[1, 2, 4]]
    assert statistics([1, 2], {1: [1, 0]}, counts="experts") == [[1, 2]]
    assert statistics([1, 2]) == [[1, 2]]
    assert "Assumed: no load balancer" in caplog.text


def test_slot_counts_without_a_matching_expert_assignment_are_refused(statistics):
    for options, words in (
        ({"experts": 3}, "needed to map"),
        ({"assignments": {1: [0, 1]}}, "2 slots"),
        ({"assignments": {2: [0, 1, 2, 3]}}, "lacks layer 1"),
        ({"assignments": {1: [0, 1, 2, 3]}, "updates": 1}, "changed slots"),
    ):
        with pytest.raises(pl.InputError, match=words):
            statistics([1, 2, 4, 8], **options)


def test_an_sglang_recording_is_filtered_by_phase(tmp_path, caplog):
    records = [
        {"forward_pass_id": number, "forward_mode": mode, "topk_ids_of_layer": [[[mode]]]}
        for number, mode in enumerate((2, 3, 3, 5))
    ]
    path = tmp_path / "a.json"
    path.write_text(json.dumps({"records": records, "last_physical_to_logical_map": [[*range(6)]]}))
    data = import_file("sglang-recorder", path, {"phase": "decode"})
    assert data["workload"]["trace"] == [[[2]], [[5]]]
    assert "left out: 2 mixed" in caplog.text
    with pytest.raises(pl.InputError, match="left out: 2 mixed"):
        import_file("sglang-recorder", path, {"phase": "prefill"})


@pytest.mark.parametrize(
    ("kind", "array", "objective"),
    [
        ("loads", LOADS, "load"),
        ("loads", [LOADS], "load"),
        ("loads", [LOADS, np.zeros((2, 3))], "load"),
        ("loads", [LOADS, LOADS], "step_load"),
        ("trace", [[0, 1], [2, 1]], "step_load"),
        ("trace", [[0, 1], [2, 1]] * 256, "step_load"),
        ("transitions", [[1, 2], [3, 4]], "affinity"),
    ],
)
def test_import_picks_the_objective_from_the_recorded_data(tmp_path, kind, array, objective):
    np.savez(tmp_path / "a.npz", **{kind: array})
    assert pl.load(import_file("expert-routing", tmp_path / "a.npz")).objective == objective


def write_dumps(folder, **dumps):
    for name, (rank, counts) in dumps.items():
        (folder / f"{name}.json").write_text(json.dumps({"rank": rank, "logical_count": counts}))


def test_a_folder_of_dumps_is_windows_in_time_order(tmp_path, caplog):
    write_dumps(tmp_path, dump10=(0, [[[5, 6]], [[0, 0]], [[7, 8]]]), dump9=(0, [[1, 2]]))
    assert [kind.name for kind in recognise(tmp_path)] == ["sglang-recorder"]
    (tmp_path / "config.json").write_text('{"hidden_size": 8}')
    (tmp_path / "server.log").touch()
    data = import_file("sglang-recorder", tmp_path)
    assert data["workload"]["loads"] == [[[1, 2]], [[5, 6]], [[7, 8]]]
    assert pl.load(data).objective == "step_load"
    assert "not used: `config.json`" in caplog.text
    assert "not used: `server.log`" in caplog.text


def test_dumps_of_several_ranks_count_once_and_must_agree(tmp_path, caplog):
    write_dumps(tmp_path, t1_0=(0, LOADS), t1_1=(1, LOADS))
    data = import_file("sglang-recorder", tmp_path)
    assert (data["workload"]["loads"], pl.load(data).objective) == ([LOADS], "load")
    assert "count once" in caplog.text
    write_dumps(tmp_path, t1_1=(1, LOADS[::-1]))
    with pytest.raises(pl.InputError, match="ranks' `logical_count` differ"):
        import_file("sglang-recorder", tmp_path)


def test_a_folder_of_arrays_is_windows_in_time_order(tmp_path):
    np.save(tmp_path / "hour10.npy", [[[5, 6]], [[7, 8]]])
    (tmp_path / "hour2.CSV").write_text("e0,e1\n1,2\n")
    data = import_file("expert-routing", tmp_path, {"kind": "loads"})
    assert data["workload"]["loads"] == [[[1, 2]], [[5, 6]], [[7, 8]]]
    assert "`hour2.CSV`, `hour10.npy`" in " ".join(data.header)


@pytest.mark.parametrize(
    ("files", "words"),
    [
        ({"a": {"loads": LOADS}, "b": {"loads": LOADS[:1]}}, r"shape: \[1, 3\] and \[2, 3\]"),
        ({"a": {"loads": LOADS}, "b": {"trace": LOADS}}, "all loads or all traces"),
        ({"rank0": {"loads": LOADS}, "rank1": {"loads": LOADS}}, "named after ranks"),
    ],
)
def test_a_folder_that_cannot_be_read_as_time_windows_is_refused(tmp_path, files, words):
    for name, arrays in files.items():
        np.savez(tmp_path / name, **arrays)
    with pytest.raises(pl.InputError, match=words):
        import_file("expert-routing", tmp_path)


def test_selected_arrays_of_an_npz_are_read_as_time_windows_in_the_given_order(tmp_path):
    path = tmp_path / "a.npz"
    np.savez(path, night=LOADS, day=LOADS[::-1])
    with pytest.raises(pl.InputError, match="read as time windows"):
        import_file("expert-routing", path, {"kind": "loads"})
    data = import_file("expert-routing", path, {"kind": "loads", "array": "day,night"})
    assert data["workload"]["loads"] == [LOADS[::-1], LOADS]


def test_a_count_that_is_no_number_is_located(tmp_path):
    (tmp_path / "a.csv").write_text("e0,e1\n1,2\nNaN,4\n")
    with pytest.raises(pl.InputError, match=r"\[1, 0\] is nan"):
        import_file("expert-routing", tmp_path / "a.csv", {"kind": "loads"})
