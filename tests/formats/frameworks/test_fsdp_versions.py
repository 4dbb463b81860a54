"""Each spelling of FSDP is priced as its program runs it, and no edit makes it lose gradients."""

import json
from dataclasses import replace
from itertools import product

import pytest
import yaml
from config_edits import apply_changes

from planner.formats.frameworks.configuration import Setup, Supplied
from planner.formats.frameworks.huggingface import read as trainer
from planner.formats.frameworks.huggingface.fsdp_versions import PROGRAMS, RELEASES
from planner.models.descriptions.transformer import Transformer

MODEL = "Qwen/Qwen3-8B"
STEPS = {"bf16": True, "gradient_accumulation_steps": 4}
FILES = {
    "TRL": {"model_name_or_path": MODEL, "per_device_train_batch_size": 1},
    "Trainer": {"model_name_or_path": MODEL, "model_max_length": 512},
    "LLaMA-Factory": {"model_name_or_path": MODEL, "stage": "sft", "finetuning_type": "full"},
    "Axolotl": {"base_model": MODEL},
    "ms-swift": {"model": MODEL, "tuner_type": "full", "max_length": 512},
}
SYNC = {"accelerator_config": {"gradient_accumulation_kwargs": {"sync_each_batch": True}}}
WRAP = "TRANSFORMER_BASED_WRAP"
OFFLOADING_LAUNCHER = {"fsdp_offload_params": True, "fsdp_auto_wrap_policy": WRAP}


def written(folder, program, fsdp=None, config=None, launcher=None, more=None):
    data = FILES[program] | STEPS | (more or {})
    own = {name: value for name, value in (("fsdp", fsdp), ("fsdp_config", config)) if value}
    data |= {"fsdp": own} if program == "ms-swift" and own else own
    if launcher is not None:
        accelerate = {"distributed_type": "FSDP", "num_processes": 4, "fsdp_config": launcher}
        (folder / "launcher.yaml").write_text(yaml.safe_dump(accelerate))
        data["accelerate_config"] = "launcher.yaml"
    (folder / "job.yaml").write_text(yaml.safe_dump(data))
    return folder / "job.yaml"


def read(path, **values):
    return trainer.read(path, Supplied(values=values))


def priced(found):
    job = found.layout.recipe
    return job.fsdp_version, job.fsdp_wrap, job.offload_weights


def setup_of(found):
    return Setup(
        Transformer.named(MODEL), found.job["sequence"], replace(found.layout, data=4), [36]
    )


@pytest.mark.parametrize(
    ("program", "fsdp", "config", "launcher", "version", "wraps", "offloads"),
    [
        ("LLaMA-Factory", True, None, OFFLOADING_LAUNCHER, 1, True, True),
        ("LLaMA-Factory", True, {"cpu_offload": True}, None, 1, False, False),
        ("LLaMA-Factory", "full_shard", {"auto_wrap_policy": WRAP}, None, 1, False, False),
        ("LLaMA-Factory", "full_shard offload", {"version": 2}, None, 2, False, True),
        ("LLaMA-Factory", "full_shard auto_wrap", None, {"fsdp_version": 2}, 1, True, False),
        ("LLaMA-Factory", None, None, {"fsdp_version": 2}, 2, False, False),
        ("Axolotl", None, {"reshard_after_forward": True}, None, 2, True, False),
        ("Axolotl", None, {"fsdp_offload_params": True}, None, 2, True, True),
        ("Axolotl", None, {"cpu_offload": True}, None, 2, True, False),
        ("Axolotl", ["full_shard", "auto_wrap"], None, None, 1, True, False),
        ("Axolotl", None, {"fsdp_sharding_strategy": "FULL_SHARD"}, None, 1, False, False),
        ("Axolotl", None, {"version": 1, "auto_wrap_policy": WRAP}, None, 1, True, False),
        ("ms-swift", "full_shard offload", None, None, 2, True, True),
        ("ms-swift", None, {"fsdp_version": 1, "cpu_offload": True}, None, 1, True, True),
        ("TRL", True, None, None, 1, False, False),
        ("TRL", True, {"reshard_after_forward": True}, None, 2, True, False),
        ("TRL", True, {"version": 2, "cpu_offload": True}, None, 2, True, False),
        ("TRL", "auto_wrap", {"version": 1, "auto_wrap_policy": "NO_WRAP"}, None, 1, False, False),
        ("Trainer", "full_shard auto_wrap offload", None, None, 1, True, True),
        ("Trainer", None, None, {}, 1, False, False),
        ("Trainer", None, None, {"fsdp_auto_wrap_policy": "NO_WRAP"}, 1, False, False),
        ("Trainer", True, {"version": 2, "auto_wrap_policy": "NO_WRAP"}, None, 2, False, False),
    ],
)
def test_a_spelling_is_priced_as_it_runs_and_can_be_made_to_wrap(
    tmp_path, program, fsdp, config, launcher, version, wraps, offloads
):
    path = written(tmp_path, program, fsdp, config, launcher)
    found = read(path)
    assert found.program == program
    assert priced(found) == (version, wraps, offloads)

    current = setup_of(found)
    assert not found.changes(current, current)
    assert "unknown setting" not in str(found.remarks)
    wrapped = current._replace(layout=current.layout.with_recipe(fsdp_wrap=True))
    apply_changes(path, found.changes(current, wrapped))
    assert priced(read(path)) == (version, True, offloads)


def test_wrapping_by_size_is_an_unknown_setting_since_it_may_wrap_no_layer(tmp_path):
    launcher = {"fsdp_auto_wrap_policy": "SIZE_BASED_WRAP"}
    found = read(written(tmp_path, "Trainer", launcher=launcher))
    assert priced(found) == (1, True, False)
    assert "SIZE_BASED_WRAP`: unknown setting" in str(found.remarks)


def test_trls_own_launcher_for_fsdp2_wraps(tmp_path):
    assert priced(read(written(tmp_path, "TRL"), accelerate_config="fsdp2")) == (2, True, False)


def test_under_fsdp2_a_model_with_adapters_needs_a_wrapping_policy(tmp_path):
    path = written(tmp_path, "TRL", launcher={"fsdp_version": 2}, more={"use_peft": True})
    found = read(path)
    assert priced(found) == (2, False, False)

    current = setup_of(found)
    wrapped = current._replace(layout=current.layout.with_recipe(**found.improvements))
    apply_changes(path, found.changes(current, wrapped))
    assert priced(read(path)) == (2, True, False)


def test_trainer_wraps_a_model_with_adapters_itself(tmp_path):
    found = read(written(tmp_path, "TRL", "full_shard", more={"use_peft": True}))
    assert priced(found) == (1, True, False)
    assert "whole model" not in str(found.remarks)


def test_the_user_can_name_the_newer_release(tmp_path):
    path = written(tmp_path, "TRL", True, {"version": 2, "cpu_offload": True})
    remarks = str(read(path).remarks)
    assert "ignores `fsdp_config.cpu_offload: true`" in remarks
    assert "for transformers 5.27, give `--define fsdp_version=2`" in remarks
    newer = read(path, fsdp_version="2")
    assert priced(newer) == (2, True, True)
    assert "fsdp" not in str(newer.remarks)


@pytest.mark.parametrize(
    ("program", "fsdp", "release"),
    [("TRL", "hybrid_shard auto_wrap", "transformers 5.27"), ("Axolotl", "auto_wrap", "0.21")],
)
def test_the_verdict_names_a_release_that_refuses_the_file(tmp_path, program, fsdp, release):
    found = read(written(tmp_path, program, fsdp))
    assert priced(found) == (1, True, False)
    premises = [each.text for each in found.remarks if each.is_premise]
    assert f"{release} raises an error on `fsdp: {fsdp}`" in str(premises)


def test_sync_each_batch_is_not_added_beside_a_missing_fsdp_config(tmp_path):
    versions = {}
    for config in ("absent.json", {"version": 1}):
        found = read(written(tmp_path, "TRL", "full_shard auto_wrap", config))
        versions[str(config)] = [job.get("fsdp_version", 1) for job in found.fallback_jobs]
    assert list(versions.values()) == [[2], [1, 2]]


def test_each_release_of_a_program_cites_its_source():
    for releases in PROGRAMS.values():
        assert all(".py: " in RELEASES[name].source for name in releases)


def loses_gradients(folder, program):
    """Return whether any release runs these files with FSDP1, offloading and `sync_each_batch`.

    This reads the files as the programs do, and shares no code with the table.
    """
    data = yaml.safe_load((folder / "job.yaml").read_text())
    launcher = {}
    if "accelerate_config" in data:
        accelerate = yaml.safe_load((folder / "launcher.yaml").read_text())
        launcher = accelerate["fsdp_config"] if accelerate["distributed_type"] == "FSDP" else {}

    own = (data.get("fsdp") or {}) if program == "ms-swift" else data
    words = str(own.get("fsdp", ""))
    config = {key.removeprefix("fsdp_"): x for key, x in (own.get("fsdp_config") or {}).items()}
    has_own_switch = bool(words or config or own.get("fsdp_version"))
    version = own.get("fsdp_version") or config.get("version", 1)
    if not has_own_switch:
        version = launcher.get("fsdp_version", 1)

    offloads = "offload" in words or launcher.get("fsdp_offload_params")
    if program == "Axolotl":
        offloads = offloads or config.get("offload_params")
    elif program != "LLaMA-Factory":
        offloads = offloads or (config.get("cpu_offload") and config.get("version") == 1)
    syncs = '"sync_each_batch": true' in json.dumps(data)
    return version == 1 and bool(offloads) and syncs and data["gradient_accumulation_steps"] > 1


def spellings(program):
    """Yield each way to offload, with each way to turn FSDP on and to name its version."""
    key = {"offload_params" if program == "Axolotl" else "cpu_offload": True}
    for version in ({}, {"version": 1}, {"fsdp_version": 2}):
        yield "full_shard auto_wrap offload", version, None
        yield ["full_shard", "offload"], version, None
        for fsdp in (True, None) if program in ("Axolotl", "ms-swift") else (True,):
            yield fsdp, version | key, None
            yield fsdp, version, OFFLOADING_LAUNCHER
            yield fsdp, version, OFFLOADING_LAUNCHER | {"fsdp_version": 2}
    yield None, {}, OFFLOADING_LAUNCHER
    yield None, {}, OFFLOADING_LAUNCHER | {"fsdp_version": 2}


def wanted_layouts(found, layout):
    """Yield the file's own layout, and those of the jobs that the search or the user asks for."""
    yield layout
    improved = layout.with_recipe(**found.improvements)
    jobs = [{}, {"sync_each_batch": True}, *found.fallback_jobs]
    for job, lighter in product(jobs, [{}, *found.lighter_jobs]):
        yield improved.with_recipe(**(job | lighter))
    yield replace(improved, sharding="gradients")


def check_edits(folder, program, spelling, more):
    found = read(written(folder, program, *spelling, more))
    current = setup_of(found)
    layouts = wanted_layouts(found, current.layout)
    for changes in {found.changes(current, current._replace(layout=each)) for each in layouts}:
        apply_changes(written(folder, program, *spelling, more), changes)
        assert not loses_gradients(folder, program), (spelling, list(map(str, changes)))


@pytest.mark.parametrize("program", ["LLaMA-Factory", "Axolotl"])
def test_no_edit_loses_gradients_under_a_launcher_that_offloads(tmp_path, program):
    fsdp, config = (None, {"auto_wrap_policy": WRAP}) if program == "Axolotl" else (True, None)
    spelling = (fsdp, config, OFFLOADING_LAUNCHER)
    written(tmp_path, program, *spelling, SYNC)
    assert loses_gradients(tmp_path, program)
    for more in ({}, SYNC):
        check_edits(tmp_path, program, spelling, more)


@pytest.mark.exhaustive
@pytest.mark.parametrize("program", FILES)
@pytest.mark.parametrize("more", [{}, SYNC], ids=["unsynced", "synced"])
def test_no_edit_of_any_spelling_loses_gradients(tmp_path, program, more):
    for spelling in spellings(program):
        check_edits(tmp_path, program, spelling, more)


@pytest.mark.parametrize(("program", "widens"), [("LLaMA-Factory", True), ("TRL", False)])
def test_only_llama_factory_is_priced_with_the_fsdp2_of_an_old_accelerate(
    tmp_path, program, widens
):
    found = read(written(tmp_path, program, launcher={"fsdp_version": 2}))
    assert found.layout.recipe.fsdp2_widens_frozen is widens
