"""Error messages guide the user from a mutated or guessed file to the form of the template."""

import random
import re

import pytest
import yaml
from repeats import repeated

import planner as pl
from planner.loading.documents.paths import format_path
from planner.loading.documents.tree import at, put, remove
from planner.loading.validation.synonyms import SYNONYMS

CORE = (
    "hierarchical_sharding",
    "flow_splitting",
    "heterogeneous_training",
    "expert_placement",
    "gossip_rates",
    "entanglement_scheduling",
)
every_template = repeated("problem", CORE, quick=0, in_ci=len(CORE))


def template(problem):
    return yaml.safe_load(pl.new(problem))


def keys_of(data, parent=()):
    """Yield the path of every field, in the first entry of each list."""
    if isinstance(data, list) and data:
        yield from keys_of(data[0], (*parent, 0))
    elif isinstance(data, dict):
        for key, value in data.items():
            if key != "problem" and parent[-1:] != ("fabrics",):
                yield (*parent, key)
            yield from keys_of(value, (*parent, key))


def renamed(data, path, name):
    return put(remove(data, path), (*path[:-1], name), at(data, path))


def written(data):
    return yaml.safe_dump(data, sort_keys=False)


def suggestions(text):
    """Return the suggested field for each line that has one."""
    matches = {each.line: re.match("Did you mean `(.+)`", each.fix) for each in pl.check(text)}
    return {line: match[1] for line, match in matches.items() if match}


@every_template
def test_a_misspelt_key_gives_one_error_with_its_line_and_spelling(problem):
    data = template(problem)
    for path in keys_of(data):
        key = path[-1]
        if len(key) < 3:
            continue
        for typo in (key[0] + key, f"num_{key}".replace("num_gpu", "gpu_type")):
            text = written(renamed(data, path, typo))
            findings = pl.check(text)
            assert [each.fix for each in findings] == [f"Did you mean `{key}`?"], (typo, findings)
            assert f"{typo}:" in text.splitlines()[findings[0].line - 1]


@every_template
def test_a_deleted_key_is_asked_for_as_the_template_spells_it(problem):
    data = template(problem)
    for path in keys_of(data):
        findings = pl.check(written(remove(data, path)))
        assert all(each.line for each in findings), findings
        assert not findings or path[-1] in " ".join(map(str, findings)), (path, findings)


@every_template
def test_an_unknown_key_is_answered_with_the_fields_of_the_template_first(problem):
    data = template(problem)
    for parent in {path[:-1] for path in keys_of(data)}:
        (finding,) = pl.check(written(put(data, (*parent, "colour"), 1)))
        head = () if parent else ("problem", "schema_version", "name")
        expected = [key for key in at(data, parent) if key not in head]
        assert re.findall(r"`(\w+)`", finding.fix)[: len(expected)] == expected


@every_template
def test_errors_of_all_sections_come_at_once(problem):
    data = template(problem)
    sections = [key for key in data if isinstance(data[key], dict)]
    for key in sections:
        data = put(data, (key, "colour"), 1)
    assert [each.path for each in pl.check(written(data))] == [f"{key}.colour" for key in sections]


@every_template
def test_a_foreign_file_gets_one_outline_that_loads(problem):
    *others, outline = pl.check(f"problem: {problem}\ncolour: 1\nflavour: 2\nscent: 3\n")
    command, _, text = outline.fix.partition("\n")
    assert f"`planner new {problem}`" in command
    assert pl.load(text).data() | {"name": ""} == pl.load(pl.new(problem)).data() | {"name": ""}
    missing = {each.path for each in others if each.code == "missing-key"}
    assert template(problem).keys() & {"cluster", "model", "job"} <= missing
    assert missing <= template(problem).keys()


@repeated("seed", range(20), quick=0, in_ci=3)
def test_scrambled_templates_give_errors_with_lines(seed):
    generator = random.Random(seed)
    names = " ".join([*SYNONYMS, *SYNONYMS.values()]).replace(".", " ").split()
    for _ in range(10):
        data = template(CORE[seed % len(CORE)])
        for _ in range(3):
            path, other = generator.choices(list(keys_of(data)), k=2)
            value = generator.choice([at(data, path), at(data, other), None, [], "x"])
            name = generator.choice([path[-1], other[-1], generator.choice(names)])
            data = renamed(put(data, path, value), path, name)
        findings = pl.check(written(data | {"colour": 1}))
        assert findings
        assert all(each.fix and (each.line or each.code == "unknown-layout") for each in findings)


@pytest.mark.parametrize(
    ("problem", "path", "meant"),
    [
        ("hierarchical_sharding", ("training", "micro_batch_size"), None),
        ("hierarchical_sharding", ("job", "tensor_parallel"), None),
        ("hierarchical_sharding", ("training", "seq_len"), "job.sequence"),
        ("heterogeneous_training", ("job", "tensor_parallel"), "search.tensor"),
        ("heterogeneous_training", ("cluster", "pools", 0, "num_gpus"), None),
        ("expert_placement", ("num_nodes",), "cluster.nodes"),
        ("gossip_rates", ("nodes",), "topology.nodes"),
        ("flow_splitting", ("nodes",), "cluster.pools[0].nodes"),
        ("hierarchical_sharding", ("parameter_bytes",), "job.parameter_bytes"),
        ("entanglement_scheduling", ("distillation",), None),
        ("expert_placement", ("limits", "name"), None),
        ("entanglement_scheduling", ("model",), None),
        ("entanglement_scheduling", ("workload", "demands", 0, "length"), None),
        ("entanglement_scheduling", ("hardware", "solt"), "slot"),
    ],
    ids=lambda value: format_path(value) if isinstance(value, tuple) else None,
)
def test_a_suggestion_names_the_same_quantity(problem, path, meant):
    first = pl.check(written(put(template(problem), path, 2)))[0]
    assert re.findall("Did you mean `(.+)`", first.fix) == ([meant] if meant else [])
    assert "microbatches" not in first.fix


def test_errors_inside_misnamed_sections_come_at_once_with_their_lines():
    text = """problem: flow_splitting
fabric:
  type: leaf_spine
  num_leaves: 2
  spines: 2
  link_speed: 400 Gbit/s
collective:
  op: all_reduce
  size: 1e9
"""
    assert suggestions(text) == {
        2: "cluster.fabrics.eth",
        3: "kind",
        4: "leaves",
        6: "link_rate",
        7: "workload.collective",
        8: "operation",
    }
    fixes = {each.path: each.fix for each in pl.check(text)}
    assert "pools: [{name: gpus, nodes: 16" in fixes["cluster.pools"]
    assert fixes["workload.collective.size"].endswith(" B`.")


def test_a_rank_is_not_taken_for_a_leaf():
    workload = {"flows": [{"from": 0, "to": "leaf1", "size": "1 MB"}]}
    (finding,) = pl.check(template("flow_splitting") | {"workload": workload})
    assert finding.fix.startswith("The names are gpus-")


def test_an_error_under_a_misplaced_and_aliased_key_has_its_original_line():
    text = "problem: flow_splitting\ncollective:\n  op: all_reduce\n  bytes: many\n"
    lines = {each.path: each.line for each in pl.check(text)}
    assert lines["workload.collective.size"] == 4


def test_a_misplaced_key_does_not_hide_the_error_of_its_field():
    data = put(template("hierarchical_sharding"), ("job", "sequence"), 0) | {"seq_len": 4096}
    assert [each.path for each in pl.check(written(data))] == ["job.sequence", "seq_len"]


def test_a_missing_section_is_reported_beside_an_invalid_cluster():
    findings = pl.check("problem: flow_splitting\ncluster: {base: nowhere}\n")
    assert {each.path for each in findings} == {"cluster", "workload"}


FRONTIER = "problem: hierarchical_sharding\ncluster: {base: frontier, nodes: 2}\n"


def test_workload_is_read_as_the_job_and_keeps_its_lines():
    text = FRONTIER + "workload:\n  model: llama-2-7b\n  sequence: 2048\n  global_batch: 64\n"
    assert pl.load(text).training.batch.sequences == 4
    assert suggestions(text.replace("sequence", "seq_len")) == {5: "sequence"}
    assert [each.line for each in pl.check(text.replace("llama", "camel"))] == [4]


def test_a_guessed_training_section_leads_to_the_job():
    text = FRONTIER + "model: {params: 7e9}\ntraining:\n  seq_len: 2048\n  batch_size: 64\n"
    assert suggestions(text) == {4: "job", 5: "sequence", 6: "global_batch"}
    assert pl.check(text)[0].fix.startswith("Name the model")


@pytest.mark.parametrize(
    ("change", "fix"),
    [
        ({"training": {"microbatches": 2}}, "remove `training`"),
        ({"model": {"parameters": 7e9, "unit_parameters": 0}}, "name the model"),
    ],
)
def test_a_batch_without_effect_is_noted_with_its_fix(change, fix):
    instance = pl.load(template("hierarchical_sharding") | change)
    assert any(fix in note for note in instance.origin.notes)


@pytest.mark.parametrize("function", ["formulate", "evaluator", "load"])
def test_a_result_is_not_validated_as_an_instance(function, request):
    result = request.config.rootpath / "tests/released/0.3.0/gossip_rates/template.json"
    with pytest.raises(pl.InputError) as caught:
        getattr(pl, function)(result)
    assert [each.code for each in caught.value.findings] == ["file-kind"]
    assert pl.load(pl.Result.load(result).instance).problem == "gossip_rates"


@pytest.mark.parametrize("step", ["nan", "inf", "-inf"])
@pytest.mark.parametrize(
    "table", ["step,expert,tokens\n0,0,5\n{},1,3\n", "step,e0,e1\n0,1,2\n{},3,4\n"]
)
def test_a_step_of_expert_loads_must_be_finite(step, table, tmp_path):
    (tmp_path / "loads.csv").write_text(table.format(step))
    with pytest.raises(pl.InputError, match="line 3: the column `step`"):
        pl.import_("expert-routing", tmp_path / "loads.csv", {"kind": "loads", "gpus": 2})


def fixes_of(data):
    return {each.path: each.fix for each in pl.check(written(data))}


def test_rates_on_a_plain_graph_lead_to_demands_on_a_topology():
    text = """problem: flow_splitting
nodes: [A, B]
links: [{src: A, dst: B, capacity_gbps: 100}]
flows:
  - {src: A, dst: B, demand_gbps: 90}
"""
    meant = ["topology.nodes", "topology.links", "workload.demands", "rate: 90 Gbit/s"]
    assert list(suggestions(text).values()) == meant
    assert pl.load(pl.check(text)[-1].fix.partition("\n")[2]).topology.kind == "graph"
    assert suggestions(text.replace("demand_gbps: 90", "size: 1 GB"))[4] == "workload.flows"


def test_a_named_graph_gets_the_outline_of_a_family():
    outline = pl.check("problem: gossip_rates\ntopology: {type: torus, rows: 4, cols: 4}\n")[-1]
    assert pl.load(outline.fix.partition("\n")[2]).topology.kind == "family"


def test_a_link_between_pools_keeps_its_unit_and_asks_for_its_ends():
    data = template("heterogeneous_training")
    fixes = fixes_of(data | {"cross_pool_link": {"bandwidth_gbps": 25}})
    assert "`cluster.links[0].trunk: 25 Gbit/s`" in fixes.pop("cross_pool_link")
    assert fixes.keys() == {"", "cluster.links[0].a", "cluster.links[0].b"}
    assert "`nics`" in fixes_of(data | {"bandwidth_gbps": 25})["bandwidth_gbps"]


def test_the_entries_of_a_mapping_of_names_are_checked_with_their_lines():
    text = "problem: heterogeneous_training\npools:\n  a: {gpu: H100}\n  b: {gpu_type: H100}\n"
    fixes = {(each.line, each.fix) for each in pl.check(text)}
    assert {(2, "Did you mean `cluster.pools`?"), (4, "Did you mean `gpu`?")} <= fixes


def test_the_only_pool_takes_its_size_from_the_cluster():
    cluster = {"nodes": 1, "pools": [{"name": "a", "gpu": "H100", "gpus_per_node": 4}]}
    assert pl.load(template("expert_placement") | {"cluster": cluster}).topology.gpus == 4


@pytest.mark.parametrize(
    ("problem", "path"),
    [
        ("expert_placement", ("num_gpus",)),
        ("flow_splitting", ("cluster", "pools", 0, "gpu_memory")),
        ("flow_splitting", ("cluster", "pools", 0, "inter_node_bandwidth")),
        ("entanglement_scheduling", ("workload", "demands", 0, "deadline")),
    ],
)
def test_the_fields_suggested_for_an_unsupported_quantity_make_a_valid_instance(problem, path):
    data = template(problem)
    (fix,) = fixes_of(put(data, path, 4)).values()
    fields = yaml.safe_load("{" + re.findall("`(.+?)`", fix)[-1] + "}")
    assert not pl.check(put(data, path[:-1], at(data, path[:-1]) | fields))


def test_a_wrong_unit_is_answered_with_the_meaning_of_the_field():
    (finding,) = pl.check(template("gossip_rates") | {"budget": {"node": "5/s"}})
    assert "Concurrent exchanges" in finding.message
    assert "`clock`" in finding.message


@pytest.mark.parametrize("confidence", [None, 0.9])
def test_a_window_without_confidence_is_noted(confidence):
    data = template("entanglement_scheduling")
    data["workload"]["demands"][0] |= {"window": "2 s", "confidence": confidence}
    is_noted = any("not enforced" in note for note in pl.load(data).origin.notes)
    assert is_noted == (confidence is None)


@pytest.mark.parametrize(
    ("problem", "path", "fields"),
    [
        ("entanglement_scheduling", "hardware.t2", ["communication_time", "storage_time"]),
        (
            "entanglement_scheduling",
            "topology.memories",
            ["communication_qubits", "storage_qubits"],
        ),
        ("gossip_rates", "budget.per_node", ["budget.clock", "budget.node"]),
        ("expert_placement", "workload.zipf", ["synthetic.skew", "loads"]),
    ],
)
def test_a_name_that_fits_two_fields_is_answered_with_both(problem, path, fields):
    data = yaml.safe_load(pl.new(problem))
    section, key = path.split(".")
    data[section][key] = 2
    with pytest.raises(pl.InputError) as caught:
        pl.load(data)
    (finding,) = caught.value.findings
    assert all(f"{name}`" in finding.fix for name in fields)
    assert not finding.fix.startswith(("Did you mean", "The fields are"))
