"""Faulty instances, tables of times, and the flags of the servers."""

from pathlib import Path

import pytest

import planner as pl
from planner.formats.batch_overlap.operation_times import FORMAT, read
from planner.formats.options import Options

INSTANCES = Path(__file__).parents[2] / "instances/batch_overlap"
CLEAN = "operation,resource,tokens,time_us\nup_proj,compute,64,50\nsend,network,64,40.5\n"


@pytest.mark.parametrize(
    ("name", "change", "code"),
    [
        ("threshold", "batch=100", "time-unmeasured"),
        ("threshold", "operations[0].times={64: 1 us}", "time-unmeasured"),
        ("threshold", "operations[0].times={64: 1}", "quantity-unit-missing"),
        ("threshold", "operations[0].times={64: 1 us, 128: 1 us, 256: 1 h}", "out-of-range"),
        ("threshold", "choices.parts=5", "time-unmeasured"),
        ("threshold", "operations[0].after=[experts]", "not-one-of"),
        ("threshold", "operations[0].name=experts", "name-repeated"),
        ("threshold", "operations[2].resource=Compute", "not-one-of"),
        ("threshold", "slowdown.netwrok=2", "not-one-of"),
        ("threshold", "operations=[]", "one-of"),
        ("llama2_70b_roofline", "estimate.gpu={preset: V100-16G, count: 8}", "out-of-range"),
        ("llama2_70b_roofline", "estimate.gpu.preset=Z1", "not-one-of"),
        ("llama2_70b_roofline", "estimate.gpu={count: 8}", "missing-key"),
        ("llama2_70b_roofline", "estimate.model.parameters=70", "out-of-range"),
    ],
)
def test_faults(name, change, code):
    with pytest.raises(pl.InputError) as caught:
        pl.load(INSTANCES / f"{name}.yaml", overrides=[change])
    assert [each.code for each in caught.value.findings] == [code]


@pytest.mark.exhaustive
def test_too_many_splits_are_refused():
    data = pl.load(INSTANCES / "threshold.yaml").data() | {"choices": {"parts": [4]}}
    for each in data["operations"]:
        each["times"] = dict.fromkeys(range(1, 257), "1 us")
    with pytest.raises(pl.InputError, match="5,000 ways"):
        pl.load(data)


def test_another_preset_brings_its_figures():
    instance = pl.load(INSTANCES / "llama2_70b_roofline.yaml")
    changed = pl.load(instance.data(), overrides=["estimate.gpu.preset=H100-80G"])
    assert changed.estimate.gpu.peak == 989e12


def imported(folder, text, **options):
    (folder / "t.csv").write_text(text, encoding="utf-8")
    return pl.load(read(folder / "t.csv", Options(FORMAT, options)))


@pytest.mark.parametrize(
    "text",
    [
        "\ufeffOp;Stream;Batch Size;Time (ms)\r\nup proj;Compute;64;0,05\r\nsend;network;64;0,0405",
        "tokens,name,resource,time\n64.0,up_proj,compute,50 us\n\n64,send,network,40500ns\n",
        CLEAN.replace("time_us", "Time [\u00b5s]"),
        CLEAN + "send,network,128,45\n",
        CLEAN.replace("up_proj", "send,network,32,35\nup_proj"),
        CLEAN + "send,network,64,900\nsend,network,64,40\n",
    ],
)
def test_untidy_tables_read_as_the_clean_one(text, tmp_path):
    found = imported(tmp_path, text, repeats="median")
    assert found == imported(tmp_path, CLEAN)
    assert found.operations[1].times == {64: 40.5e-6}


@pytest.mark.parametrize(
    ("old", "new", "line"),
    [
        ("time_us", "time", 2),
        ("time_us", "times", 1),
        ("time_us", "cost", 1),
        ("50", "nan", 2),
        ("50", "", 2),
        ("50", "-1", 2),
        ("64", "6.5", 2),
        ("send,network", "up_proj,compute", 3),
    ],
)
def test_faulty_tables_name_the_line(old, new, line, tmp_path):
    with pytest.raises(pl.InputError) as caught:
        imported(tmp_path, CLEAN.replace(old, new))
    assert caught.value.findings[0].line == line


@pytest.mark.parametrize(
    ("batch", "options", "flags"),
    [
        (
            [],
            {},
            "--enable-dbo --dbo-decode-token-threshold 256 --dbo-prefill-token-threshold 256 "
            "--all2all-backend deepep_high_throughput",
        ),
        (
            [],
            {"phase": "decode"},
            "--enable-dbo --dbo-decode-token-threshold 256 "
            "--dbo-prefill-token-threshold 1000000000 --all2all-backend deepep_low_latency",
        ),
        (
            [],
            {"phase": "prefill", "backend": "none"},
            "--enable-dbo --dbo-decode-token-threshold 1000000000 "
            "--dbo-prefill-token-threshold 256",
        ),
        (128, {}, ""),
        ([], {"server": "sglang"}, ""),
        (
            256,
            {"server": "sglang"},
            "--enable-two-batch-overlap --moe-a2a-backend deepep "
            "--moe-runner-backend deep_gemm --cuda-graph-max-bs-decode 256",
        ),
        (256, {"server": "sglang", "backend": "none"}, "--enable-two-batch-overlap"),
    ],
)
def test_flags(batch, options, flags, tmp_path):
    result = pl.solve(INSTANCES / "threshold.yaml", overrides=[f"batch={batch}"])
    pl.export(result, "overlap-flags", tmp_path / "f.txt", options=options)
    assert (tmp_path / "f.txt").read_text() == flags + "\n"


@pytest.mark.parametrize(
    ("tokens", "options", "limit", "variable"),
    [
        (510, {"phase": "decode"}, "--max-num-batched-tokens 510", None),
        (512, {"phase": "decode"}, "--max-num-batched-tokens 512", "QP_DEPTH=1026"),
        (2048, {"phase": "decode", "backend": "none"}, "--max-num-seqs 2048", None),
        (16384, {"phase": "prefill"}, "--max-num-batched-tokens 16384", None),
        (384, {"server": "sglang"}, "--cuda-graph-max-bs-decode 512", "PER_RANK=512"),
        (384, {"server": "sglang", "phase": "prefill"}, "--cuda-graph-max-bs-decode 128", None),
        (4096, {"server": "sglang"}, "--cuda-graph-max-bs-decode 128", None),
    ],
)
def test_the_server_admits_the_planned_batch(tokens, options, limit, variable, tmp_path, caplog):
    times = {tokens // 2: "50 us", tokens: "100 us"}
    operations = [
        {"name": each, "resource": each, "times": times} for each in ("compute", "network")
    ]
    result = pl.solve({"problem": "batch_overlap", "operations": operations, "batch": tokens})
    pl.export(result, "overlap-flags", tmp_path / "f.txt", options=options)

    assert limit in (tmp_path / "f.txt").read_text()
    if variable:
        assert variable in caplog.text
    else:
        assert "Set `" not in caplog.text
