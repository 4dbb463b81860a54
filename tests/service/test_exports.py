"""Exports whose options name uploaded files, over HTTP and in Chromium."""

import io
import re
import zipfile

import pytest
from browsing import click, saved, see
from serving import refused

import planner as pl
from planner.formats import formats

FABRIC = """problem: flow_splitting
schema_version: 2
name: fabric
cluster:
  pools: [{name: gpus, nodes: 4, gpu: H100, nics: [{fabric: eth, profile: RoCE-400, count: 2}]}]
  fabrics: {eth: {kind: leaf_spine, leaves: 2, spines: 2, link_rate: 400 Gbit/s}}
workload: {routes: per_target, collective: {operation: all_reduce, size: 1 GB}}
"""
SITE = """kind: cluster
pools:
  - {name: site, hosts: "gpu[1-4]", gpu: H100, nics: [{fabric: eth, profile: RoCE-400, count: 8}]}
fabrics: {eth: {kind: leaf_spine, leaves: 2, spines: 2, link_rate: 400 Gbit/s}}
"""


def unzipped(content):
    with zipfile.ZipFile(io.BytesIO(content)) as archive:
        return {name: archive.read(name).decode() for name in archive.namelist()}


@pytest.fixture(scope="module")
def routed(client):
    """The address of a finished solve of the fabric."""
    job = client.start(instance=FABRIC)
    assert client.ended(job)["has_result"]
    return job


@pytest.fixture(scope="module")
def tables(client, routed):
    """The texts of a site's tables, by their option."""
    example = unzipped(client.get(f"{routed}/exports/frr-policy?option=example=true").content)
    return {
        "addresses": example["frr-policy.example-addresses.csv"],
        "neighbours": example["frr-policy.example-neighbours.csv"].replace("example", "swp"),
    }


def test_every_export_option_that_is_described_as_a_file_takes_an_upload():
    for kind in formats():
        described = {
            name
            for name, meaning in kind.options.items()
            if re.match(r"(a |CSV )?(\w+ )?file |that table", meaning)
        }
        if kind.writes:
            assert set(kind.file_options) == described, kind.name


def test_an_export_with_uploads_equals_that_of_the_command_line(client, routed, tables, tmp_path):
    body = {"options": {name: name for name in tables}, "files": tables}
    answer = client.post(f"{routed}/exports/frr-policy", json=body)

    for name, text in tables.items():
        (tmp_path / name).write_text(text)
    (result := tmp_path / "result.json").write_bytes(client.get(f"{routed}/result").content)
    options = {name: tmp_path / name for name in tables}
    written = pl.export(result, "frr-policy", tmp_path / "frr-policy.txt", options=options)
    assert unzipped(answer.content) == {file.name: file.read_text() for file in written}

    body["files"] = tables | {"neighbours": "switch,peer,neighbour\nleaf0,,swp1\n"}
    (found,) = client.post(f"{routed}/exports/frr-policy", json=body).json()["findings"]
    assert (found["file"], found["line"]) == ("neighbours", 2)


def test_no_option_names_a_file_of_the_server(client, routed, tables, tmp_path):
    (own := tmp_path / "addresses.csv").write_text(tables["addresses"])
    route = f"{routed}/exports/frr-policy"
    for name in (str(own), f"../../../..{own}", own.name):
        answer = client.get(route, params={"option": f"addresses={name}"})
        assert refused(answer) == (422, "file-not-sent")
        body = {"options": {"addresses": name, "example": "true"}, "files": {"other.csv": ""}}
        assert refused(client.post(route, json=body)) == (422, "file-not-sent")

    body = {"options": {"addresses": str(own), "example": "true"}, "files": {str(own): ""}}
    assert refused(client.post(route, json=body)) == (422, "upload-refused")
    assert own.read_text() == tables["addresses"]


@pytest.mark.exhaustive
def test_an_uploaded_cluster_is_written_into_the_export_and_reads_only_uploads(client, tmp_path):
    question = {"model": "qwen3-1.7b", "gpus": "H100:16", "batch": 16, "sequence": 512}
    job = client.start(instance=client.post("/v1/training", json=question).json()["instance"])
    client.ended(job)

    def export(files):
        options = {"cluster": "site.yaml", "hostfile": "hosts"}
        body = {"options": options, "files": files | {"hosts": "gpu2\ngpu4\n"}}
        return client.post(f"{job}/exports/rank-placement", json=body)

    (file := tmp_path / "job.yaml").write_bytes(export({"site.yaml": SITE}).content)
    assert pl.load(file).problem == "rank_placement"
    assert "gpu[2,4]" in file.read_text()

    (own := tmp_path / "failed.csv").write_text("leaf,spine\nleaf0,spine0\n")
    site = SITE.replace("leaves: 2", "failed_links: {file: FILE}, leaves: 2")
    answer = export({"site.yaml": site.replace("FILE", str(own))})
    assert refused(answer) == (422, "sidecar-outside")
    answer = export({"site.yaml": site.replace("FILE", own.name), own.name: own.read_text()})
    assert "spine0" in answer.text


def upload(page, option, name, text):
    group = page.get_by_role("group", name=option)
    with page.expect_file_chooser() as chooser:
        group.get_by_text("Choose a file").click()
    chooser.value.set_files({"name": name, "mimeType": "text/csv", "buffer": text.encode()})
    group.locator(".chip").wait_for()


@pytest.mark.exhaustive
def test_each_upload_belongs_to_its_option(page, tab, client, routed, tables, tmp_path):
    page.goto(client.url + routed.replace("/v1", "/#"))
    page.select_option(".export select", "frr-policy")
    click(page, "Export")
    assert "need the option addresses, a file" in see(page, ".look .trouble")
    assert "422" in tab.messages.pop()

    for option, text in tables.items():
        upload(page, option, "export.csv", text)
    files = unzipped(saved(page, ".export button", tmp_path).read_bytes())
    assert "match peer swp" in "".join(files.values())
    assert not any(name.endswith(".csv") for name in files)
    # The addresses are still those of the example, but the neighbours are not.
    notes = see(page, ".look form .warning")
    assert "EXAMPLE, not for a real switch: the addresses" in notes
    assert "the neighbours are made up" not in notes

    click(page, "Remove the file of neighbours")
    upload(page, "neighbours", "export.csv", "switch,peer,neighbour\nleaf0,,swp1\n")
    click(page, "Export")
    assert "neighbours-export.csv, line 2" in see(page, ".look .trouble")
    assert "422" in tab.messages.pop()
    assert page.locator(".look form .warning").count() == 0


def test_a_table_with_addresses_of_the_site_is_no_example(client, routed, tables):
    # Only the first address agrees with the example's.
    first, *others = tables["addresses"].splitlines(keepends=True)
    own = tables | {"addresses": first + "".join(others).replace("198.18.0.", "198.18.1.")}
    body = {"options": {name: name for name in own}, "files": own}
    files = unzipped(client.post(f"{routed}/exports/frr-policy", json=body).content)
    assert "EXAMPLE" not in "".join(files.values())


@pytest.mark.exhaustive
def test_control_enter_in_an_option_exports_and_unused_hosts_get_a_note(page, tab, client):
    question = {"model": "qwen3-1.7b", "gpus": "H100:16", "batch": 16, "sequence": 512}
    job = client.start(instance=client.post("/v1/training", json=question).json()["instance"])
    client.ended(job)
    page.goto(client.url + job.replace("/v1", "/#"))
    page.select_option(".export select", "megatron")
    page.click(".look form summary")
    page.fill("[name=hosts]", "gpu[1-2]")
    with page.expect_download():
        page.press("[name=hosts]", "Control+Enter")

    unused = "The option hosts is not used, as only a .sh script can hold it."
    assert unused in see(page, ".look form .warning")
    assert not any(url.endswith("/variant") for url in tab.requests)

    page.select_option("[name='.suffix']", ".sh")
    with page.expect_download() as download:
        click(page, "Export")
    assert "gpu1 gpu2" in download.value.path().read_text()
    assert "not used" not in see(page, ".look form .warning:has-text('A script')")
