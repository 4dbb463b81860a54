"""A file that is not Unicode gets one error with its line; XML may declare another encoding."""

import pytest

import planner as pl
from planner.loading.data_files import csv_table

GRAPHML = """<?xml version="1.0" encoding="{}"?>
<graphml><graph edgedefault="undirected">
<node id="Köln"/><node id="Bonn"/><edge source="Köln" target="Bonn"/>
</graph></graphml>"""
SNDLIB = """<?xml version="1.0" encoding="{}"?>
<network xmlns="http://sndlib.zib.de/network"><networkStructure>
<nodes><node id="Köln"/><node id="Bonn"/></nodes>
<links><link id="L"><source>Köln</source><target>Bonn</target></link></links></networkStructure>
<demands><demand id="D"><source>Köln</source><target>Bonn</target>
<demandValue>1</demandValue></demand></demands></network>"""
FLOWS = """problem: flow_splitting
schema_version: 2
topology: {kind: leaf_spine, leaves: 2, spines: 2, hosts_per_leaf: 1, link_rate: 1 GB/s}
workload:
  flow_table: {file: flows.csv, unit: MB}
"""


def only_finding(call, *arguments):
    with pytest.raises(pl.InputError, match="save it as UTF-8") as caught:
        call(*arguments)
    (finding,) = caught.value.findings
    return finding


@pytest.mark.parametrize("text", [GRAPHML, SNDLIB], ids=["graphml", "sndlib"])
def test_xml_is_read_in_the_encoding_that_it_declares(text, tmp_path):
    path = tmp_path / "network.xml"
    path.write_bytes(text.format("UTF-8").encode())
    clean = pl.import_(path)
    for encoding in ("ISO-8859-1", "UTF-16"):
        path.write_bytes(text.format(encoding).encode(encoding))
        assert pl.import_(path) == clean

    path.write_bytes(text.format("UTF-8").encode("cp1252"))
    assert only_finding(pl.import_, path).line == 3


@pytest.mark.parametrize("text", [GRAPHML, SNDLIB], ids=["graphml", "sndlib"])
def test_xml_is_read_from_a_markdown_fence(text, tmp_path):
    path = tmp_path / "network.xml"
    elements = text.partition("\n")[2]
    path.write_text(elements, "utf-8")
    clean = pl.import_(path)

    for fenced in (elements, text.format("UTF-8")):
        path.write_text(f"\n```xml\n{fenced}\n```\n", "utf-8")
        assert pl.import_(path) == clean


def test_utf_8_with_a_wrong_declaration_is_told_to_correct_that(tmp_path):
    (tmp_path / "a.graphml").write_text(GRAPHML.format("utf-16"), "utf-8")
    assert "declare `UTF-8`" in only_finding(pl.import_, tmp_path / "a.graphml").fix


@pytest.mark.parametrize("text", [GRAPHML, SNDLIB], ids=["graphml", "sndlib"])
@pytest.mark.parametrize("encoding", ["GB2312", "utf8", "Shift_JIS", "cp037", "none"])
def test_an_unsupported_encoding_is_refused_with_the_fix(text, encoding, tmp_path):
    (tmp_path / "network.xml").write_text(text.format(encoding), "utf-8")
    assert "declare `UTF-8`" in only_finding(pl.import_, tmp_path / "network.xml").fix


@pytest.mark.parametrize("text", [GRAPHML, SNDLIB], ids=["graphml", "sndlib"])
def test_names_that_look_alike_are_one_node(text, tmp_path):
    path = tmp_path / "network.xml"
    composed = text.format("UTF-8")
    path.write_text(composed, "utf-8")
    clean = pl.import_(path)

    for count in (1, 2):
        path.write_text(composed.replace("ö", "o\N{COMBINING DIAERESIS}", count), "utf-8")
        assert pl.import_(path) == clean


def test_entities_are_refused_in_the_text_that_is_parsed(tmp_path):
    """Only the removal of the declaration completes this entity."""
    entity = '<!DOCTYPE graphml [<!ENT<?xml ?>ITY a "b">]>'
    elements = GRAPHML.partition("\n")[2]
    (tmp_path / "a.graphml").write_text(f"```xml\n{entity}\n{elements}\n```\n", "utf-8")
    with pytest.raises(pl.InputError, match="entity declarations"):
        pl.import_("graphml", tmp_path / "a.graphml")


def test_entities_are_refused_in_utf_16_too(tmp_path):
    text = GRAPHML.format("UTF-16").replace("\n", '\n<!DOCTYPE graphml [<!ENTITY a "b">]>', 1)
    (tmp_path / "a.graphml").write_bytes(text.encode("utf-16"))
    with pytest.raises(pl.InputError, match="entity declarations"):
        pl.import_("graphml", tmp_path / "a.graphml")


@pytest.mark.parametrize(
    "text",
    [
        "source,target,bandwidth\nBonn,Köln,10 Gbit/s\n",
        '{"Event": "SparkListenerLogStart"}\n{"Event": "Köln"}\n',
    ],
    ids=["edge-csv", "spark-events"],
)
def test_a_source_in_a_code_page_is_recognised_and_then_refused(text, tmp_path):
    (tmp_path / "source").write_bytes(text.encode("cp1252"))
    finding = only_finding(pl.import_, tmp_path / "source")
    assert (finding.code, finding.line) == ("import-encoding", 2)


def test_a_result_with_an_undecodable_data_file_is_not_refuted(tmp_path, monkeypatch):
    table = tmp_path / "flows.csv"
    table.write_bytes("# 5 µs apart\nsource,target,size\n0,1,5\n".encode("cp1252"))
    (tmp_path / "flows.yaml").write_text(FLOWS)
    assert "line 1 of" in only_finding(pl.load, tmp_path / "flows.yaml").message

    # Releases up to 0.10.3 read such a file.
    with monkeypatch.context() as patch:
        patch.setattr(csv_table, "decode", lambda raw: raw.decode("cp1252"))
        result = pl.solve(tmp_path / "flows.yaml")
        result.save(tmp_path / "result.json")

    assert pl.Result.load(tmp_path / "result.json").value == result.value
    finding = only_finding(pl.verify, tmp_path / "result.json")
    assert (finding.code, "solve again" in finding.fix) == ("file-encoding", True)

    table.write_bytes(table.read_bytes().decode("cp1252").encode())
    assert pl.solve(tmp_path / "result.json").value == result.value
