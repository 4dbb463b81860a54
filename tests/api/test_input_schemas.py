"""The JSON Schemas of inputs accept the forms that the loader reads, and reject slips."""

import functools
from pathlib import Path
from typing import Annotated, Any, Literal

import jsonschema
import pydantic
import pytest
import yaml
from pages import BLOCK, PAGES, ROOT

import planner as pl
from planner.loading import load_document
from planner.loading.validation.json_schema import InputSchema
from planner.models.base.record import ONE_OR_MORE, Name, Record
from planner.models.operator_sharding.input.fields import Letters

TRIANGLE = "topology: {link_rate: 10G, links: [[x, y], [y, z], [x, z]]}\n"
UNIFORM = "workload: {demands: {uniform: 1 Gbit/s}}\n"
FABRIC = "leaves: 2, spines: 2, hosts_per_leaf: 1, link_rate: 100G"
ONE_FLOW = "workload: {flows: [{name: copy, from: host0, to: host1, size: 1 MB}]}\n"
REQUEST = "workload: {demands: [{from: x, to: y, min_fidelity: 0.6, rate: 1 Hz}]}\n"
TRAINING = "cluster: dgx_h100\nmodel: llama-3-8b\njob: {global_batch: 8, sequence: 2048}\n"
JOB = "model: llama-3-8b\njob: {global_batch: 16, sequence: 2048}\n"


def wan(links: str, key: str = "links") -> str:
    return f"problem: flow_splitting\ntopology: {{{key}: [{links}]}}\n{UNIFORM}"


def traffic(demands: str) -> str:
    return f"problem: flow_splitting\n{TRIANGLE}workload: {{demands: {demands}}}"


def fabric(fields: str) -> str:
    return f"problem: flow_splitting\n{ONE_FLOW}topology: {{{FABRIC}, {fields}}}\n"


def quantum(fields: str) -> str:
    link = f"{{a: x, b: y, {fields}}}"
    return f"problem: entanglement_scheduling\n{REQUEST}topology: {{links: [{link}]}}"


def gossip(topology: str) -> str:
    return f"problem: gossip_rates\ntopology: {{{topology}}}"


def search(fields: str) -> str:
    return f"problem: heterogeneous_training\n{TRAINING}search: {{{fields}}}"


def switches(fields: str) -> str:
    pool = "{name: 3090, gpu: H100, nodes: 2, nics: [{fabric: ib, profile: NDR}]}"
    cluster = f"{{pools: [{pool}], fabrics: {{ib: {{{fields}}}}}}}"
    return f"problem: heterogeneous_training\n{JOB}cluster: {cluster}"


def template(problem: str, **fields: Any) -> str:
    return yaml.safe_dump(yaml.safe_load(pl.new(problem)) | fields)


VALID = {
    "one degree": search("tensor: 2"),
    "one choice": search("recompute: full, sharded_optimizer: true"),
    "one spine as a pin": fabric("kind: leaf_spine") + "pin: {copy: spine1}",
    "one GPU as a pin": template("expert_placement", pin={"expert_0": "gpu_1"}),
    "one size of a family": gossip("family: cycle, size: 5"),
    "one batch": template("batch_overlap", batch=256),
    "one range of hours": template(
        "rcpsp", calendar={"start": "2027-03-01", "hours": "08:00-16:00"}
    ),
    "one layer": template("network_split", on_device="stem"),
    "numbers as nodes": wan("{a: 7, b: 8, rate: 1G}"),
    "a count of nodes": gossip("nodes: 2, edges: [[node0, node1]]"),
    "a list of numbered nodes": gossip("nodes: [4, 5], edges: [[4, 5]]"),
    "edges for links": wan("{a: x, b: y, rate: 1G}", key="edges"),
    "links for edges": gossip("links: [[x, y]]"),
    "capacity for rate": wan("{a: x, b: y, capacity: 1G}, {a: y, b: z, bandwidth: 1G}"),
    "a pair with fields": wan("[x, y, {rate: 1G}]"),
    "a list of demands": traffic("[{from: x, to: z, rate: 2 Gbit/s}]"),
    "a matrix as demands": traffic("[[0, 1 MB, 0], [0, 0, 0], [2 MB, 0, 0]]"),
    "one capability": quantum("fidelity: 0.9, rate: 50 Hz"),
    "a pair as a failed link": fabric("failed_links: [[leaf1, spine0]]"),
    "a record as a failed link": fabric("failed_links: [{leaf: leaf1, spine: spine0}]"),
    "a fabric without its kind": switches("leaves: 2, spines: 2, link_rate: 400G"),
}
INVALID = {
    "a misspelt field": search("tensors: 2"),
    "an unknown single choice": search("recompute: everything"),
    "an unknown choice in a list": search("recompute: [everything]"),
    "one degree out of range": search("tensor: 0"),
    "one value for a list without that form": fabric("failed_links: leaf1"),
    "one name for the nodes": gossip("nodes: x, edges: [[x, y]]"),
    "an unknown kind": gossip("kind: mesh, edges: [[x, y]]"),
    "an unknown family": gossip("family: circle, size: 5"),
    "a fraction as a name": wan("{a: 1.5, b: 2, rate: 1G}"),
    "a comma in a name": wan("{a: 'x,y', b: z, rate: 1G}"),
    "a misspelt synonym": wan("{a: x, b: y, capacty: 1G}"),
    "a key that starts with a synonym": wan("{a: x, b: y, rate: 1G, bandwidth_up: 1G}"),
    "a key that ends with a synonym": wan("{a: x, b: y, rate: 1G, peak_capacity: 1G}"),
    "a synonym of the wrong type": wan("{a: x, b: y, capacity: [1G]}"),
    "a flow without its size": f"problem: flow_splitting\n{TRIANGLE}workload: {{flows: [[x, y]]}}",
    "a misspelt field of a demand": traffic("[{from: x, to: z, rte: 2 Gbit/s}]"),
    "a file name for demands": traffic("demands.csv"),
    "a file name for links": f"problem: flow_splitting\n{UNIFORM}topology: {{links: links.csv}}",
    "bandwidth for a rate of pairs": quantum("fidelity: 0.9, bandwidth: 50 Hz"),
    "half a capability": quantum("fidelity: 0.9"),
    "a list as a quantum workload": quantum("length: 1 km").replace(REQUEST, "workload: []\n"),
    "three ends of a failed link": fabric("failed_links: [[leaf1, spine0, spine1]]"),
    "a fabric that implies no kind": switches("spines: 2, link_rate: 400G"),
}


@functools.cache
def validator(kind: str) -> jsonschema.Draft202012Validator:
    return jsonschema.Draft202012Validator(pl.schema(kind))


def schema_errors(data: dict[str, Any]) -> list[str]:
    """Return what an editor marks in an instance."""
    errors = validator(data["problem"]).iter_errors(data)
    return [f"{error.json_path}: {error.message}" for error in errors]


@pytest.mark.parametrize("form", VALID)
def test_a_form_that_the_loader_reads_is_accepted(form: str) -> None:
    data = yaml.safe_load(VALID[form])
    assert schema_errors(data) == []
    pl.load(data)


@pytest.mark.parametrize("slip", INVALID)
def test_a_slip_that_the_loader_refuses_is_rejected(slip: str, tmp_path: Path) -> None:
    (tmp_path / "links.csv").write_text("a,b,rate\nx,y,1G\n")
    (tmp_path / "demands.csv").write_text("from,to,rate\nx,y,1 Gbit/s\n")
    data = yaml.safe_load(INVALID[slip])
    assert schema_errors(data)
    with pytest.raises(pl.InputError):
        pl.load(data, folder=tmp_path)


@pytest.mark.parametrize(
    ("problem", "field"),
    [
        ("network_split", "layers"),
        ("gradient_compression", "choices"),
        ("model_placement", "trace"),
    ],
)
def test_a_bare_file_name_is_accepted_for_rows(problem: str, field: str) -> None:
    assert schema_errors(yaml.safe_load(template(problem, **{field: "rows.csv"}))) == []
    assert schema_errors(yaml.safe_load(template(problem, **{field: 3})))


def test_a_file_is_still_accepted_for_the_demands_of_flows() -> None:
    assert schema_errors(yaml.safe_load(traffic("{file: demands.csv}"))) == []


def test_a_cluster_file_may_have_numbered_pools_and_short_links(tmp_path: Path) -> None:
    node = {"gpu": "H100", "nodes": 1, "nics": [{"fabric": "eth", "profile": "TCP-25"}]}
    cluster = {
        "kind": "cluster",
        "pools": [{"name": name, **node} for name in (3090, 4090)],
        "links": [{"a": 3090, "b": 4090, "fabric": "eth", "capacity": "10G"}],
    }
    validator("cluster").validate(cluster)

    (tmp_path / "site.yaml").write_text(yaml.safe_dump(cluster))
    data = yaml.safe_load(f"problem: heterogeneous_training\n{JOB}cluster: {{file: site.yaml}}")
    pl.load(data, folder=tmp_path)


def test_axes_may_be_a_text_or_a_list_of_letters() -> None:
    axes = jsonschema.Draft202012Validator(pydantic.TypeAdapter(Letters).json_schema())
    assert axes.is_valid("th")
    assert axes.is_valid(["t", "h"])
    assert not axes.is_valid(2)


def test_a_synonym_satisfies_a_required_field() -> None:
    definitions = pl.schema("wan_training")["$defs"]
    pair = jsonschema.Draft202012Validator(definitions["Pair"])
    ends = {"a": "x", "b": "y"}
    assert pair.is_valid(ends | {"bandwidth": "1G"})
    assert pair.is_valid(ends | {"capacity": "1G"})
    assert not pair.is_valid(ends)


def test_editors_offer_only_the_standard_name_of_a_field() -> None:
    link = pl.schema("flow_splitting")["$defs"]["Link"]
    assert list(link["properties"]) == ["a", "b", "rate", "latency"]
    assert list(link["patternProperties"]) == ["^(bandwidth|capacity|link_rate|trunk)$"]


def test_a_record_without_its_kind_may_match_several_branches() -> None:
    definitions = pl.schema("checkpoint_resharding")["$defs"]
    layout = definitions["Layouts"]["properties"]["old"]
    assert "oneOf" not in layout
    assert len(layout["anyOf"]) == 3


def test_a_fabric_with_its_kind_needs_no_field_that_implies_it() -> None:
    data = yaml.safe_load(switches("kind: graph, edges: [[x, y]]"))
    assert schema_errors(data) == []


def test_a_kind_with_several_values_stays_required() -> None:
    definitions = pl.schema("entanglement_scheduling")["$defs"]
    assert "kind" in definitions["Generated"]["required"]


def test_the_schemas_of_outputs_have_no_short_forms() -> None:
    fields = pydantic.TypeAdapter(Annotated[tuple[Name, ...], ONE_OR_MORE])
    written = fields.json_schema(mode="serialization")
    assert written["type"] == "array"
    assert written["items"]["type"] == "string"


def test_a_plugin_may_have_records_unlike_the_built_in_ones() -> None:
    class Graph(Record):
        kind: Literal["graph"]
        nodes: int = 2
        links: tuple[int, ...] = ()
        weights: pydantic.RootModel[list[int]]

    assert Graph.model_json_schema(schema_generator=InputSchema)["required"] == ["weights"]


def instances_on(page: Path, folder: Path) -> list[dict[str, Any]]:
    """Return the instances in the code blocks of a page, parsed but not loaded."""
    documents = []
    for block in BLOCK.finditer(page.read_text(encoding="utf-8")):
        if block["language"] in ("yaml", "toml", "json"):
            path = folder / f"block.{block['language']}"
            path.write_text(block["body"], encoding="utf-8")
            documents.append(load_document(path).data)
    return [data for data in documents if "problem" in data]


@pytest.mark.exhaustive
def test_every_instance_of_the_manual_matches_its_schema(tmp_path: Path) -> None:
    instances = [(page, data) for page in PAGES for data in instances_on(page, tmp_path)]
    assert len(instances) > 20
    assert [(page.name, error) for page, data in instances for error in schema_errors(data)] == []


@pytest.mark.exhaustive
def test_every_shipped_instance_matches_its_schema() -> None:
    paths = [
        path for path in ROOT.glob("instances/**/*") if path.suffix in (".yaml", ".toml", ".json")
    ]
    # `load_document` only parses. Unlike PyYAML, it reads YAML 1.2 as editors do.
    documents = {path: load_document(path).data for path in paths if path.name != "answers.toml"}
    instances = {path: data for path, data in documents.items() if "study" not in data}
    assert len(instances) > 200
    errors = [
        (path.name, error) for path, data in instances.items() for error in schema_errors(data)
    ]
    assert errors == []
