"""Every view names the user's fields, while results keep the derived ones."""

import json
import re

import pytest
from click.testing import CliRunner

import planner as pl
from planner.cli.main import main
from planner.models.base.evaluation import PlanWarning, Reason, Violation
from planner.results.field_names import names_in, names_of

LINKS = [{"a": "a", "b": "b", "rate": "400G"}, {"a": "b", "b": "c", "rate": "100G"}]
WORKLOAD = {"demands": [{"from": "a", "to": "c", "rate": "135G"}]}


def pool(name, *fabrics):
    nics = [{"fabric": fabric, "profile": "RoCE-400"} for fabric in fabrics]
    return {"name": name, "nodes": 1, "gpu": "H100", "nics": nics}


def flows(fabric, **fields):
    cluster = {"pools": [pool("gpus", "eth")], "fabrics": {"eth": fabric}}
    return {"problem": "flow_splitting", "cluster": cluster, "workload": WORKLOAD, **fields}


def training(cluster, **fields):
    job = {"sequence": 1024, "global_batch": 16}
    data = {"problem": "heterogeneous_training", "cluster": cluster, "model": "gpt2", "job": job}
    return names_in(pl.load(data | fields))


OVERLOADED = flows({"kind": "graph", "links": LINKS})
SETTING = "`cluster.fabrics.eth.links[1].rate: 150 Gbit/s`"
"""135 Gbit/s of payload are 90 % of this line rate."""


def run(*arguments):
    return " ".join(CliRunner().invoke(main, list(map(str, arguments))).stdout.split())


@pytest.fixture(scope="module")
def overloaded():
    return pl.solve(OVERLOADED)


def test_stored_warnings_keep_the_path_of_the_derived_topology_field(overloaded):
    checks = (pl.verify(overloaded), pl.recertify(OVERLOADED, overloaded))
    for record in (overloaded, *checks):
        assert [each.field for each in record.warnings] == ["topology.links[1].rate"]
    assert not checks[0].warnings_differ


def test_python_output_names_the_users_cluster_field_instead_of_the_derived_one(overloaded):
    texts = [str(overloaded), str(pl.explain(overloaded))]
    texts += [overloaded._repr_html_(), pl.verify(overloaded)._repr_html_()]
    for text in texts:
        assert SETTING.strip("`") in " ".join(text.split())
        assert "topology.links" not in text


@pytest.mark.exhaustive
def test_commands_name_the_users_cluster_field_instead_of_the_derived_one(overloaded, tmp_path):
    file, result = tmp_path / "line.json", tmp_path / "line.result.json"
    file.write_text(json.dumps(OVERLOADED))
    overloaded.save(result)

    for command in (("verify", result), ("recertify", file, result), ("compare", file)):
        assert SETTING in run(*command)
    run("report", result, "-o", tmp_path / "line.html")
    report = (tmp_path / "line.html").read_text()
    assert SETTING.strip("`") in report
    assert "topology.links[1]" not in report


@pytest.mark.exhaustive
@pytest.mark.parametrize("choose", [None, {"minimise": "figure"}])
def test_a_study_warning_names_the_users_cluster_field_instead_of_the_derived_one(choose):
    axes = {"cluster.fabrics.eth.links[0].rate": ["400G", "800G"]}
    study = pl.study(OVERLOADED, axes=axes, choose=choose).run(1)

    (warning,) = study.warnings
    assert SETTING in warning.message
    assert study[0].row.warnings[0].field == "topology.links[1].rate"


def test_links_that_the_user_overrides_keep_their_name_and_payload_rate():
    result = pl.solve(OVERLOADED | {"topology": {"links": LINKS}})
    assert "'topology.links[1].rate=135 Gbit/s'" in str(pl.explain(result))
    assert names_of(result).name("topology.links[1].latency") == "topology.links[1].latency"


def test_an_unvalidated_copy_of_an_instance_has_no_descriptions_to_name():
    result = pl.solve(pl.load(OVERLOADED).model_copy(update={"name": "copy"}))
    assert names_of(result).name("topology.failed_links") == "topology.failed_links"


def test_a_result_whose_descriptions_no_longer_load_keeps_the_derived_field(overloaded):
    written = {**overloaded.instance.written, "cluster": "withdrawn"}
    record = overloaded.instance.model_copy(update={"written": written})
    outdated = overloaded.model_copy(update={"instance": record})
    outdated._instance = None
    assert names_of(outdated).name("topology.links[1].rate") == "topology.links[1].rate"


def test_a_record_of_a_csv_file_is_named_by_line_and_column(tmp_path):
    table = tmp_path / "links.csv"
    table.write_text("a,b,capacity_gbps\n\na,b,400\nb,c,100\n")
    data = {"problem": "flow_splitting", "topology": {"links": {"file": "links.csv"}}}
    data["workload"] = WORKLOAD

    (warning,) = pl.explain(pl.load(data, folder=tmp_path)).warnings
    rate = re.search(r"`links.csv, line 4, column capacity_gbps: ([^`]+)`", str(warning))[1]
    assert "See" not in str(warning)

    # An overridden entry is no longer that of the file.
    changed = pl.load(data, folder=tmp_path, overrides=["topology.links[1].rate=50G"])
    assert names_in(changed).name("topology.links[1].rate") == "topology.links[1].rate"

    table.write_text(f"a,b,capacity_gbps\na,b,400\nb,c,{rate}\n")
    assert pl.solve(pl.load(data, folder=tmp_path)).value == pytest.approx(1)


def test_pools_and_links_outside_the_job_do_not_shift_the_names():
    links = [{"a": "a", "b": "b", "trunk": "10G"}, {"a": "b", "b": "c", "trunk": "10G"}]
    pools = [pool("a", "x"), pool("b", "y"), pool("c", "z")]
    names = training({"pools": pools, "links": links, "hosts": ["b-0", "c-0"]})

    assert names.name("clusters[1].nics[0].bandwidth") == "cluster.pools[2].nics[0].bandwidth"
    assert names.name("links[0].trunk") == "cluster.links[1].trunk"
    assert names.name("clusters[0].nodes") == "cluster.hosts"
    # The interface to the trunk is assumed, so the file has no entry for it.
    assert names.name("clusters[0].nics[1].bandwidth") == "cluster.pools[1].nics"


def test_a_named_cluster_is_changed_through_its_overrides():
    names = training({"base": "dgx_h100", "nodes": 2}, training={"framework": "megatron"})

    assert names.name("clusters") == "cluster"
    assert names.name("clusters[0].nodes") == "cluster.nodes"
    assert names.name("training.framework") == "training.framework"
    assert names.name("limits.reserved") == "limits.reserved"
    assert (
        names.text("`--set clusters[0].speed=0.8` or `training.loss: fused`")
        == "`--set 'cluster.pools[0].speed=0.8'` or `job.loss: fused`"
    )


def test_a_pool_called_training_is_not_rewritten_as_a_field_path_in_messages():
    names = training({"pools": [pool("training", "x")]})
    reason = Reason(
        code="c", constraint="clusters", where="training", message="`clusters` has `training`"
    )

    (shown,) = names.messages([reason])
    assert (shown.where, shown.message) == ("training", "`cluster.pools` has `training`")


def test_the_rate_of_nics_is_that_of_the_pools_unless_the_fabric_has_one():
    fabric = {"leaves": 1, "spines": 1, "link_rate": "400G"}
    workload = {"flows": [{"from": "gpus-0", "to": "gpus-1", "size": "1 GB"}]}
    hosts = {"leaf0": ["gpus-0", "gpus-1"]}
    expected = {
        "cluster.pools[0].nics[0].bandwidth": fabric,
        "cluster.fabrics.eth.nic_rate": fabric | {"hosts": hosts, "nic_rate": "200G"},
    }
    for name, each in expected.items():
        instance = pl.load(flows(each, workload=workload), overrides=["cluster.pools[0].nodes=2"])
        assert names_in(instance).name("topology.nic_rate") == name


@pytest.mark.parametrize("limits", [{"extra_slots": 1}, {"slots_per_gpu": 17}])
def test_an_empty_slot_violates_the_field_that_sets_the_slots(limits):
    data = {"problem": "expert_placement", "cluster": "dgx_h100:1", "model": "qwen3-30b"}
    instance = pl.load(
        data | {"limits": limits, "workload": {"synthetic": {"skew": 0.5, "drift": 0}}}
    )
    empty = Violation(code="expert-slot-empty", constraint="limits.redundant_experts", where="GPU")

    (shown,) = names_in(instance).messages([empty])
    assert shown.constraint == f"limits.{next(iter(limits))}"


@pytest.mark.exhaustive
def test_a_violating_plan_names_the_jobs_memory_share():
    data = {"problem": "heterogeneous_training", "cluster": "H100:8", "model": "gpt2"}
    data |= {"job": {"sequence": 1024, "global_batch": 8}, "search": {"pipeline": [1]}}
    result = pl.evaluate(pl.load(data, overrides={"job.memory_share": 0.01}), pl.solve(data).plan)

    assert result.violations[0].constraint == "limits.memory_share"
    for text in (result.headline, result._repr_html_(), str(pl.explain(result))):
        assert "job.memory_share" in text
        assert "limits.memory_share" not in text


def test_an_infeasible_answer_names_the_batch_of_the_job_but_its_certificate_does_not(tmp_path):
    data = {"problem": "heterogeneous_training", "cluster": "H100:8", "model": "gpt2"}
    data |= {"job": {"sequence": 1024, "global_batch": 8}, "search": {"data": [3]}}
    result = pl.solve(data)

    for text in (result.headline, str(result), result._repr_html_()):
        assert "job.global_batch" in text
        assert "training.global_batch" not in text
    pl.export(result, "certificate-json", tmp_path / "proof.json")
    (reason,) = json.loads((tmp_path / "proof.json").read_text())["why"]
    assert reason["constraint"] == "training.global_batch"


def test_a_warning_points_to_its_field_unless_it_names_it():
    def text(message):
        return str(PlanWarning(code="c", field="clusters[0].gpu", message=message))

    assert text("Slow.") == "Slow. See `clusters[0].gpu`."
    assert text("Use `--set clusters[0].gpu=H100`.") == "Use `--set clusters[0].gpu=H100`."


def test_check_shows_the_written_line_rates(tmp_path):
    file = tmp_path / "line.json"
    file.write_text(json.dumps(OVERLOADED))

    text = run("check", file)
    assert "cluster.pools.nics.bandwidth 400 Gbit/s" in text
    assert "135 Gbit/s" in text
    assert "topology" not in text


def test_a_field_of_a_list_has_the_name_that_the_user_gave_it():
    links = [{"a": each["a"], "b": each["b"], "capacity": each["rate"]} for each in LINKS]
    data = {"problem": "flow_splitting", "topology": {"kind": "graph", "links": links}}
    result = pl.solve(data | {"workload": WORKLOAD})
    assert "`topology.links[1].capacity: 135 Gbit/s`" in " ".join(str(result).split())
    assert names_of(result).name("workload.demands[0].rate") == "workload.demands[0].rate"
