"""Profiles as people save them."""

import pytest

import planner as pl

HEAD = "layer,after,device_ms,cloud_ms,output_kB\n"


def load(folder, text, **fields):
    (folder / "p.csv").write_text(text, encoding="utf-8")
    data = {"problem": "network_split", "schema_version": 1, "name": "test", "input": "600 kB"}
    data |= {"layers": "p.csv", "uplink": {"bandwidth": "10 Mbit/s"}}
    return pl.load(data | fields, folder=folder)


@pytest.mark.parametrize(
    "text",
    [
        HEAD + "b,a,90,2,1\na,input,1.5,1,10",
        HEAD + '0,,1.5,1,10\n1,"0, 0",90,2,1',
        HEAD + "input,,0,0,600\na,input,1.5,1,10\nb,a,90,2,1",
        "\ufeffLayer;Device time (ms);Cloud [us];Output kB\r\na;1,5;1000;10\r\nb;90;2000;1\r\n",
        ",layer,device,cloud,output_bytes,output_shape\n0,a,1.5 ms,0,1e4,x\n1,b,0.09 s,2ms,1e3,y",
        "layer,device,device_ms,cloud_ms,output_kB\na,cpu,1.5,1,10\nb,cpu,90,2,1",
        "layer,device_latency_ms,cloud/ms,output_kB\na,1.5,1,10\nb,90,2,1",
        HEAD + "1.1,,1.5,1,10\n1.10,1.1,90,2,1",
        HEAD.replace("layer", "Layer") + "02,01,90,2,1\n01,,1.5,1,10",
        HEAD + "a,,1.5,1,10\nmask,,0,0,0\nb,a mask,90,2,1",
    ],
)
def test_ordinary_tables_read_alike(tmp_path, text):
    assert pl.solve(load(tmp_path, text)).value == pytest.approx(0.0123)


@pytest.mark.parametrize(
    ("text", "said"),
    [
        (HEAD, "no rows"),
        (HEAD + "a,,1,1,1\nTotal,,1,1,1", "line 3.*looks like a sum"),
        (HEAD + "a,,1,1,1\na,,1,1,1", "name-repeated.*line 3"),
        (HEAD + "a,x,1,1,1", "layer-not-listed.*line 2.*`x`"),
        (HEAD + "c,b,1,1,1\na,b,1,1,1\nb,a,1,1,1", "layer-cycle.*line 4"),
        (HEAD + "a,,1,1,1\nb,a,,1,1", "line 3.*`device_ms` is empty"),
        (HEAD + "a,,1,-1,1", "line 2.*`cloud_ms` is `-1`"),
        (HEAD + "conv 1,,1,1,1", "must not contain spaces"),
        (HEAD.replace("_ms", "") + "a,,1,1,1", "End the column name with its unit"),
        (HEAD.replace("cloud", "gpu") + "a,,1,1,1", "no columns match `cloud`"),
        (HEAD.replace("after", "inputs") + "a,,1,1,1", "`inputs`.*`after`"),
        (HEAD.replace("after", "Connected to") + "a,,1,1,1", "`Connected to`.*`after`"),
        (HEAD.replace("kB", "mb") + "a,,1,1,1", "`output_mb`.*End the column name"),
        (HEAD + "a,,1,1,1\nb,,1,1,1\nc,,1,1,1\nd,a c,1,1,1", "line 4.*Write `b` or `input`"),
    ],
)
def test_faults_are_named(tmp_path, text, said):
    with pytest.raises(pl.InputError, match=said):
        load(tmp_path, text)


def test_faults_of_listed_rows_have_their_path(tmp_path):
    with pytest.raises(pl.InputError) as caught:
        load(tmp_path, "", layers=[{"layer": "a", "device": 3, "cloud": 0, "output": 0}])
    assert [each.path for each in caught.value.findings] == ["layers[0].device"]
