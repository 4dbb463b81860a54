"""Correcting a shipped table changes new solves, and nothing that is stored."""

import hashlib
import re
import shutil
from importlib import resources
from pathlib import Path

import pytest
from repeats import ALL, repeated

import planner as pl
from planner.models.descriptions import tables
from planner.models.entanglement_scheduling.input.hardware import published_profile
from planner.results.instance import instance_of
from planner.studies.storage import registry

OLD = Path(__file__).parent / "7fda8d9"
NAMED = sorted(OLD.glob("*/named.yaml"))
TRAINING = OLD / "heterogeneous_training" / "named.yaml"
each_problem = pytest.mark.parametrize("path", NAMED, ids=lambda path: path.parent.name)


def altered(value):
    """Double every count, and take a tenth off every other figure."""
    if isinstance(value, dict):
        return {key: altered(each) for key, each in value.items()}
    if isinstance(value, list):
        return [altered(each) for each in value]
    if isinstance(value, str):
        return re.sub(r"^[\d.]+(?= )", lambda number: str(0.9 * float(number[0])), value)
    if isinstance(value, bool):
        return value
    return 2 * value if isinstance(value, int) else 0.9 * value


@pytest.fixture
def upgrade(monkeypatch):
    """Return a function that alters every figure of the current tables, again at each call."""

    def change():
        before = tables._read
        current = {name: altered(before(name, "current")) for name in tables.PACKAGES}
        monkeypatch.setattr(
            tables,
            "_read",
            lambda name, edition: current[name] if edition == "current" else before(name, edition),
        )
        monkeypatch.setattr(registry, "build", lambda: "later")
        published_profile.cache_clear()

    yield change
    published_profile.cache_clear()


def test_the_frozen_catalog_files_match_their_checksum():
    names = ("architectures", "calibrations", "clusters", "hardware", "known_models", "profiles")
    files = (resources.files(tables.FROZEN) / f"{name}.toml" for name in names)
    text = "".join(file.read_text(encoding="utf-8") for file in files)
    expected = "5e43853c9b0b38ee235c0c33aacf50c0395d57011d58217580f069e901b7a832"
    assert hashlib.sha256(text.encode()).hexdigest() == expected


@each_problem
def test_old_and_new_results_verify_after_the_catalog_changes(path, upgrade, tmp_path):
    old = pl.Result.load(path.with_suffix(".json"))
    new = pl.evaluate(path, old.plan)
    new.save(tmp_path / "new.json")
    before = pl.verify(old)
    upgrade()
    assert pl.load(path).sha256() != new.instance.sha256
    assert not pl.recertify(path, old).is_same_instance
    after = pl.verify(old)
    assert after.ok or after.outdated
    assert after.ok == before.ok
    assert pl.verify(tmp_path / "new.json")
    assert instance_of(pl.Result.load(tmp_path / "new.json")).sha256() == new.instance.sha256


def test_a_result_made_with_an_updated_catalog_verifies_after_another_update(upgrade):
    path = OLD / "hierarchical_sharding" / "named.yaml"
    old = pl.Result.load(path.with_suffix(".json"))
    upgrade()
    result = pl.evaluate(path, old.plan)
    upgrade()
    assert result.value != old.value
    assert pl.verify(result)


def test_an_old_result_saves_back_byte_for_byte(tmp_path):
    pl.Result.load(TRAINING.with_suffix(".json")).save(tmp_path / "again.json")
    assert (tmp_path / "again.json").read_bytes() == TRAINING.with_suffix(".json").read_bytes()


def test_a_result_stores_both_the_catalog_names_and_their_resolved_values():
    record = pl.evaluate(TRAINING, TRAINING.with_suffix(".json")).instance
    assert record.written["model"] == {"architecture": "llama-3-8b", "sequence": 2048}
    assert record.written["clusters"][0]["gpu"] == "H100-80G"
    assert record.data["model"]["feed_forward"] == 14336
    assert 0 < record.data["clusters"][0]["calibration"]["matrix_efficiency"] < 1


def test_overriding_a_catalog_name_in_a_stored_instance_resolves_its_values_again(tmp_path):
    pl.evaluate(TRAINING, TRAINING.with_suffix(".json")).save(tmp_path / "r.json")
    stored = instance_of(pl.Result.load(tmp_path / "r.json"))
    assert pl.replace(stored, "model.architecture", "llama-3-70b").model.layers == 80
    older = pl.replace(stored, "clusters[0].gpu", "A100-80G").expanded_data()
    fresh = pl.load(TRAINING, overrides=["clusters[0].gpu=A100-80G"]).expanded_data()
    constants = [x["clusters"][0]["calibration"] for x in (older, fresh, stored.expanded_data())]
    assert constants[0] == constants[1] != constants[2]
    assert pl.replace(stored, "clusters[0].gpu.memory", "94 GB").clusters[0].gpu.memory == 94e9


@each_problem
def test_a_result_stripped_of_its_resolved_catalog_values_fails_verification(path):
    old = pl.Result.load(path.with_suffix(".json"))
    record = old.instance.model_copy(update={"written": old.instance.data})
    assert not pl.verify(old.model_copy(update={"instance": record}).sealed())


@repeated("is_old", [True, False], quick=1, in_ci=ALL)
def test_a_finished_study_keeps_its_values_after_the_catalog_changes(is_old, upgrade, tmp_path):
    store = tmp_path / "machines.db"
    if is_old:
        shutil.copy(OLD / "machines.db", store)
    else:
        pl.study(OLD / "machines.yaml").run(1, store=store)
    before = pl.study(OLD / "machines.yaml").results(store)
    assert "figures-changed" not in {warning.code for warning in before.warnings}
    upgrade()
    after = pl.study(OLD / "machines.yaml").results(store)
    assert after.statuses == {"optimal": 2}
    assert after.series().values == before.series().values
    assert after.warnings[0].code == ("result-outdated" if is_old else "figures-changed")
    assert after.to_frame()["warnings"].str.startswith(after.warnings[0].code).all()
    assert all(case.is_outdated == is_old != pl.verify(case.result()).ok for case in after)
