"""Which exports apply to a result, their units, and the claims about their target programs."""

import ast
import csv
import json
from pathlib import Path

import pytest
from click.testing import CliRunner

import planner as pl
from planner.cli.main import main
from planner.formats import formats
from planner.formats.options import MissingOptionError

TESTS = Path(__file__).parents[1]
LARGE_TEMPLATES = [("expert_placement", "template.json"), ("operator_sharding", "template.json")]
STORED = [
    path
    for path in sorted(TESTS.glob("released/*/*/*.json"))
    if b"planner-result/" in path.read_bytes()[:200]
    # Really exporting these takes 20 s each.
    and not path.stem.startswith(("five_levels", "direct_all_reduce_256"))
    # Every release stores these templates, whose programs take up to 45 s to write.
    and (path.parts[-2:] not in LARGE_TEMPLATES or path.parts[-3] == pl.__version__)
]
CHAIN = {
    "problem": "flow_splitting",
    "schema_version": 1,
    "name": "chain",
    "topology": {"kind": "graph", "edges": [{"from": "a", "to": "b", "rate": "400 Gbit/s"}]},
    "workload": {"flows": [{"from": "a", "to": "b", "size": "2 GB"}]},
}


def is_exported(result, name, path):
    """Return whether a format writes a file, or asks for an option."""
    try:
        pl.export(result, name, path)
    except MissingOptionError:
        return True
    except (pl.CapabilityError, pl.OutdatedError):
        return False
    except pl.InputError as error:
        if error.findings[0].code != "option-value":
            raise
    return True


def really_exported(result, problem, folder):
    """Return the formats that export to a file with one of their suffixes."""
    found = []
    for kind in formats():
        if not (kind.writes and kind.serves(problem)):
            continue
        # vLLM reads only the archive; the JSON list can be written for any model.
        suffixes = [".npz"] if kind.name == "vllm" else kind.suffixes or [""]
        if any(is_exported(result, kind.name, folder / f"out{suffix}") for suffix in suffixes):
            found.append(kind.name)
    return found


def test_a_graph_is_not_offered_the_exports_of_a_fabric(tmp_path):
    result = pl.solve(CHAIN)
    offered = [kind.name for kind in pl.applicable_exports(result)]
    assert {"link-loads", "plan-csv"} <= set(offered)
    assert not {"htsim-cm", "source-ports", "source-routes", "wcmp-weights"} & set(offered)
    assert offered == really_exported(result, "flow_splitting", tmp_path)


@pytest.mark.slow
@pytest.mark.parametrize("path", STORED, ids=lambda path: "/".join(path.parts[-3:]))
def test_applicable_exports_are_those_that_work(path, tmp_path):
    offered = [kind.name for kind in pl.applicable_exports(path)]
    assert offered == really_exported(path, path.parent.name, tmp_path)


@pytest.mark.exhaustive
def test_an_export_that_lacks_an_option_applies_and_nothing_is_logged(tmp_path, caplog):
    head = {"problem": "expert_placement", "schema_version": 1, "name": "small"}
    result = pl.solve(head | {"topology": {"gpus": 2}, "workload": {"loads": [[9, 1, 3, 5]]}})
    caplog.clear()
    assert "sglang" in [kind.name for kind in pl.applicable_exports(result)]
    assert not caplog.records
    with pytest.raises(pl.CapabilityError, match="dense_layers"):
        pl.export(result, "sglang", tmp_path / "map.json")
    assert pl.export(result, "sglang", tmp_path / "map.json", options={"dense_layers": 0})


def test_the_command_lists_the_exports_of_a_result():
    path = next(path for path in STORED if path.parent.name == "rcpsp")
    listed = json.loads(CliRunner().invoke(main, ["export", str(path), "--json"]).stdout)
    assert {"psplib", "gantt-csv"} <= {kind["name"] for kind in listed}
    assert all("rcpsp" in kind["problems"] or not kind["problems"] for kind in listed)


def test_columns_with_units_follow_the_released_ones(tmp_path):
    def first_row(format):
        (path,) = pl.export(result, format, tmp_path / "table.csv")
        return next(csv.DictReader(path.read_text().splitlines()))

    result = pl.solve(CHAIN)
    link = first_row("link-loads")
    assert list(link)[:7] == ["step", "from", "to", "lane", "load", "rate", "load_over_rate"]
    assert float(link["rate"]) == 50e9
    assert float(link["rate [Gbit/s]"]) == 400
    assert float(link["load [GB]"]) == 2
    flow = first_row("flow-times")
    assert float(flow["time [s]"]) == float(flow["time"]) == pytest.approx(2 / 50)


@pytest.mark.parametrize(
    "kind", [kind for kind in formats() if kind.target], ids=lambda kind: kind.name
)
def test_a_claim_about_a_target_program_names_its_evidence(kind):
    """A load needs a peer test that exports this format, with the versions that it installs."""
    target = kind.target
    assert kind.writes
    if target.test is None:
        assert not target.loaded_in
        return
    file, function = target.test.split("::")
    source = (TESTS / "peers" / file).read_text(encoding="utf-8")
    assert function in {getattr(node, "name", None) for node in ast.parse(source).body}
    assert f'"{kind.name}"' in source
    pinned = (TESTS / "peers" / "environments.toml").read_text(encoding="utf-8")
    for program in target.loaded_in:
        package, version = program.lower().replace("pytorch", "torch").split()
        # A fork is a checkout, not a package.
        assert f"{package}=={version}" in pinned or f"/{package} at {version}" in pinned.lower()
