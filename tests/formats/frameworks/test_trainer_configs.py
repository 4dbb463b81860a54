"""The configurations of TRL, Axolotl and LLaMA-Factory: defaults, linked files and edits."""

from dataclasses import replace

import pytest
import yaml
from repeats import ALL, repeated

import planner as pl
from planner.formats.frameworks.configuration import Setup, Supplied
from planner.formats.frameworks.huggingface import read as trainer
from planner.formats.frameworks.huggingface.signature import signature
from planner.formats.frameworks.reading import read_configuration
from planner.formats.sample import Match, Sample
from planner.models.base.errors import InputError
from planner.models.descriptions.job import Adapter
from planner.models.descriptions.transformer import Transformer
from planner.solvers.heterogeneous_training.search.layouts.narrowing import pinned_fields

TRL = "model_name_or_path: Qwen/Qwen3-8B\noutput_dir: out\n"
AXOLOTL = "base_model: Qwen/Qwen3-8B\noutput_dir: out\n"
FACTORY = "model_name_or_path: Qwen/Qwen3-8B\nstage: sft\nbf16: true\n"
HALF_TRL = TRL + "dtype: bfloat16\n"
FULL_FACTORY = FACTORY + "finetuning_type: full\n"
LORA = AXOLOTL + "adapter: lora\nlora_r: 4\n"
ZERO_FILE = """distributed_type: DEEPSPEED
num_processes: 4
deepspeed_config: {zero_stage: 3, offload_optimizer_device: none}
"""
FSDP_FILE = """distributed_type: FSDP
mixed_precision: bf16
fsdp_config: {fsdp_sharding_strategy: FULL_SHARD, fsdp_activation_checkpointing: true}
"""


@pytest.fixture
def read(tmp_path):
    (tmp_path / "zero.yaml").write_text(ZERO_FILE)
    (tmp_path / "sharded.yaml").write_text(FSDP_FILE)
    (tmp_path / "stage2.yaml").write_text("zero_optimization: {stage: 2}")

    def read_text(text, **values):
        (tmp_path / "job.yaml").write_text(text)
        return trainer.read(tmp_path / "job.yaml", Supplied(values=values, root=tmp_path))

    return read_text


def remarks(configuration, kind):
    return [each for each in configuration.remarks if each.kind == kind]


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (TRL, {"sequence": 1024, "micro_batch": 8, "recompute": "full", "loss": "fused"}),
        (TRL + "torch_dtype: bfloat16", {"recompute": "none", "loss": "full"}),
        (TRL + "warmup_ratio: 0.1", {"recompute": "full", "loss": "full"}),
        (TRL + "max_length: null", {"sequence": None}),
        (AXOLOTL, {"sequence": 512, "micro_batch": 1, "recompute": "none", "loss": "full"}),
        (FACTORY, {"sequence": 2048, "recompute": "full", "adapter": Adapter(rank=8)}),
        (FACTORY + "gradient_checkpointing: false", {"recompute": "full"}),
        (
            HALF_TRL + "use_peft: yes",
            {"adapter": Adapter(rank=16, targets=("q", "v"), dropout=0.05)},
        ),
        (TRL + "max_length: 1\nmax_length: 2", {"sequence": 2}),
        (TRL + "use_lora: true\nuse_4bit: true", {"frozen_precision": "nf4"}),
        (TRL + "lora_r: 8", {"adapter": None, "master_weights": True}),
        (HALF_TRL, {"master_weights": False}),
        (HALF_TRL + "fsdp: shard_grad_op", {"master_weights": True, "sharding": "gradients"}),
        (HALF_TRL + "accelerate_config: fsdp2", {"sharding": "parameters"}),
        (AXOLOTL + "fsdp: [full_shard]", {"master_weights": True}),
        (AXOLOTL + "fsdp_config: {fsdp_version: 2}", {"master_weights": False}),
        (AXOLOTL + "fsdp:\nfsdp_config:\ndeepspeed:", {"sharding": "none"}),
        (AXOLOTL + "micro_batch_size: 2\nbatch_size: 6", {"micro_batches": 3}),
        (AXOLOTL + "plugins: [a.CutCrossEntropyPlugin]", {"loss": "fused"}),
        (AXOLOTL + "deepspeed: configs/zero2.json", {"offload": "optimizer"}),
        (AXOLOTL + "optimizer: adamw_torch", {"fused_optimizer": False}),
        (FULL_FACTORY, {"master_weights": True}),
        (FULL_FACTORY + "pure_bf16: true", {"master_weights": False}),
        (FACTORY.replace("8B", "8B-unsloth-bnb-4bit"), {"frozen_precision": "nf4"}),
        (FACTORY + "lora_target: o_proj,k_proj", {"adapter": Adapter(rank=8, targets=("k", "o"))}),
        (
            LORA + "lora_target_modules: .*(q|up)_proj",
            {"adapter": Adapter(rank=4, targets=("q", "up"))},
        ),
    ],
)
def test_settings_and_defaults_give_the_layout(read, tmp_path, text, expected):
    found = read(text)
    values = vars(found.layout) | dict(found.layout.recipe)
    assert {name: values[name] for name in expected} == expected
    assert found.model == "Qwen/Qwen3-8B"
    assert not remarks(found, "unsupported")
    assert signature(Sample(tmp_path / "job.yaml")) == Match.SURE


@pytest.mark.parametrize(
    ("text", "kind"),
    [
        (AXOLOTL + "rl: kto", "unsupported"),
        (AXOLOTL + "optimizer: adafactor", "unsupported"),
        (AXOLOTL + "context_parallel_size: 2", "unsupported"),
        (AXOLOTL + "layer_offloading: true", "unsupported"),
        (FACTORY + "quantization_bit: 3", "unsupported"),
        (FACTORY + "use_dora: true", "unsupported"),
        (FACTORY + "new_kernel: true", "unpriced"),
        (FACTORY + "mix_strategy: concat\ntorch_empty_cache_steps: 1", "unpriced"),
        (FACTORY + "freeze_language_model: true", "unsupported"),
        (LORA + "optimizer: adafactor", "unpriced"),
        (LORA + "lora_modules_to_save: [lm_head, norm]", "unpriced"),
        (TRL + "seed: 1\nseed: 2\nuse_dora: false\ntorch_compile: true", "unpriced"),
    ],
)
def test_a_setting_appended_to_a_clean_config_gets_one_remark_at_its_line(read, text, kind):
    (remark,) = remarks(read(text), kind)
    assert remark.line == len(text.splitlines())
    assert text.splitlines()[-1].strip() in remark.text


@pytest.mark.parametrize(
    ("text", "code"),
    [
        (TRL + "max_length: ${LENGTH}", "import-syntax"),
        (TRL + "gradient_accumulation_steps: 0", "import-syntax"),
        (TRL + "gradient_checkpointing: ture", "import-syntax"),
        (LORA + "lora_dropout: 5%", "import-syntax"),
        (AXOLOTL + "grad_accum: 4", "import-unresolved"),
        (TRL + "block_size: 2048", "import-unresolved"),
        (TRL + "use_peft: true\nlora:\n  r: 64", "import-unresolved"),
        (TRL + "deepspeed: own.json", "import-missing"),
        (TRL + "max_length: 1\nmax_length: x", "import-syntax"),
    ],
)
def test_errors_name_their_line(read, text, code):
    with pytest.raises(InputError) as raised:
        read(text)
    assert [(each.code, each.line) for each in raised.value.findings] == [
        (code, len(text.splitlines()))
    ]


@pytest.mark.parametrize("model", ["me/Qwen3-8B-pruned-bnb-4bit", "deepseek-ai/DeepSeek-V4-Flash"])
def test_a_model_without_a_known_shape_keeps_its_name(read, model):
    assert read(LORA, base_model=model).model == model


def test_an_accelerate_file_can_be_supplied(read):
    assert any("DDP" in each.text for each in remarks(read(TRL), "assumed"))
    found = read(TRL, accelerate_config="zero.yaml")
    assert (found.layout.framework, found.layout.zero_stage, found.gpus) == ("deepspeed", 3, 4)


def test_a_linked_file_is_found_in_a_parent_folder_but_not_outside_the_root(tmp_path):
    (tmp_path / "ds.json").write_text('{"zero_optimization": {"stage": 1}}')
    path = tmp_path / "recipes" / "job.yaml"
    path.parent.mkdir()
    for name in ("ds.json", "../ds.json", tmp_path / "ds.json"):
        path.write_text(f"{AXOLOTL}deepspeed: {name}")
        assert trainer.read(path, Supplied()).layout.sharding == "optimizer"
        with pytest.raises(InputError, match="is missing"):
            trainer.read(path, Supplied(root=path.parent))


def apply(changes, path):
    """Edit the files as a user would."""
    for change in changes:
        file = path.parent / change.file if change.file else path
        data = holder = yaml.safe_load(file.read_text())
        *parents, key = change.name.split(".")
        for parent in parents:
            holder = holder.setdefault(parent, {})
        if change.new is None:
            del holder[key]
        else:
            holder[key] = yaml.safe_load(change.new)
        file.write_text(yaml.safe_dump(data))


def variants(layout):
    yield replace(layout, micro_batch=2, micro_batches=5)
    yield replace(layout, recompute="none" if layout.recompute == "full" else "full")
    for sharding in ("none", "gradients", "parameters"):
        yield replace(layout, sharding=sharding)
    yield layout.with_recipe(loss="fused", kernels="fused", optimizer="adamw_8bit")
    mixed = layout.with_recipe(master_weights=True)
    yield mixed.with_recipe(
        adapter=Adapter(rank=16, also_trained=("output",)), frozen_precision="nf4"
    )
    yield replace(mixed, sharding="gradients").with_recipe(
        framework="deepspeed", offload="optimizer"
    )
    yield replace(layout, sharding="parameters").with_recipe(
        framework="transformers", master_weights=False, overlap_gradients=False
    )


@repeated(
    "text",
    [
        TRL,
        HALF_TRL + "accelerate_config: zero3",
        TRL + "torch_dtype: bfloat16\naccelerate_config: zero.yaml",
        HALF_TRL + "gradient_checkpointing: false\naccelerate_config: sharded.yaml",
        AXOLOTL + "plugins: [a.Other]",
        AXOLOTL
        + "fsdp_config: {version: 2, reshard_after_forward: true, activation_checkpointing: true}",
        FULL_FACTORY,
        FULL_FACTORY + "deepspeed: stage2.yaml",
    ],
    quick=1,
    in_ci=ALL,
)
def test_edited_files_give_the_wanted_layout(read, tmp_path, text):
    found = read(text)
    originals = {path: path.read_text() for path in tmp_path.glob("*.yaml")}
    layout = replace(found.layout, data=4)
    current = Setup(Transformer.named(found.model), found.job["sequence"], layout, [36])
    assert found.changes(current, current) == ()
    for variant in variants(layout):
        is_wide = variant.recipe.is_quantised and not found.program.startswith("TRL")
        wanted = variant.with_recipe(wide_adapters=is_wide, fsdp_wrap=True)
        for path, original in originals.items():
            path.write_text(original)
        apply(found.changes(current, current._replace(layout=wanted)), tmp_path / "job.yaml")
        edited = trainer.read(tmp_path / "job.yaml", Supplied())
        assert not remarks(edited, "unsupported")

        # Any other sharding than the file's FSDP1 is written without it.
        if (wanted.sharding, wanted.framework) != (layout.sharding, layout.framework):
            wanted = wanted.with_recipe(fsdp_version=2, sync_each_batch=True)
        if wanted.uses_trainer_fsdp and wanted.micro_batches == 1:  # Nothing is accumulated.
            wanted = wanted.with_recipe(sync_each_batch=False)
        assert dict(edited.layout.recipe) == dict(wanted.recipe)
        assert replace(edited.layout, data=4, recipe=wanted.recipe) == wanted


@repeated(
    ("gpus", "job", "search"),
    [
        (1, {"fused_optimizer": False}, {}),
        (1, {"adapter": {"rank": 8, "dropout": 0.1, "also_trained": ["embedding"]}}, {}),
        (2, {"master_weights": False, "kernels": "fused"}, {"sharding": "gradients"}),
        (4, {"optimizer": "adamw_8bit"}, {"sharding": "parameters", "shard_group": 2}),
        (2, {"adapter": {"rank": 8}, "frozen_precision": "nf4"}, {"recompute": "full"}),
        (2, {"framework": "deepspeed", "offload": "optimizer"}, {}),
        (2, {"framework": "deepspeed", "master_weights": False}, {"sharding": "parameters"}),
    ],
    quick=1,
    in_ci=ALL,
)
def test_an_export_imports_to_the_same_plan(tmp_path, gpus, job, search):
    overrides = {f"job.{name}": value for name, value in job.items()}
    overrides |= {f"search.{name}": value for name, value in {**search, "data": gpus}.items()}
    sizes = {"batch": 32, "sequence": 2048, "framework": "transformers"}
    planned = pl.train("Qwen/Qwen3-1.7B", {"H100": gpus}, **sizes, overrides=overrides).result
    pl.export(planned, "trl", tmp_path / "sft.yaml")
    diagnosis = pl.diagnose(tmp_path / "sft.yaml", {"H100": gpus})
    assert pinned_fields(diagnosis.current.plan) == pinned_fields(planned.plan)
    assert diagnosis.current.metrics["memory_weights"] == planned.metrics["memory_weights"]
    assert diagnosis.current.value == pytest.approx(planned.value)
    assert not remarks(diagnosis, "unpriced")


@pytest.mark.exhaustive
@pytest.mark.parametrize("text", [AXOLOTL + "gradient_accumulation_steps: 8", FULL_FACTORY])
def test_the_recommended_changes_give_the_recommended_step_time(tmp_path, text):
    path = tmp_path / "job.yaml"
    path.write_text(text)
    recommended = pl.diagnose(path, "H100:8").recommended
    apply(recommended.changes, path)
    edited = pl.diagnose(path, "H100:8")
    assert edited.current.value == pytest.approx(recommended.result.value)
    assert edited.recommended is None


@pytest.mark.parametrize(
    ("checkpoint", "parent"),
    [
        ("Qwen/Qwen2.5-Coder-1.5B-Instruct", "qwen2.5-1.5b"),
        ("deepseek-ai/DeepSeek-R1-Distill-Qwen-7B", "qwen2.5-7b"),
        ("/hub/models--Qwen--Qwen3-8B/snapshots/0a1b", "qwen3-8b"),
        ("saves/llama3-8b-sft/checkpoint-500", "llama-3-8b"),
    ],
)
def test_a_derived_checkpoint_takes_the_shape_of_its_parent(tmp_path, checkpoint, parent):
    (tmp_path / "job.yaml").write_text(f"base_model: {checkpoint}")
    found, model = read_configuration(tmp_path / "job.yaml", Supplied(root=tmp_path))
    assert (model.name, model.source) == (parent, f"{checkpoint}, config.json")
    assert parent in remarks(found, "assumed")[-1].text


@pytest.fixture
def diagnose(tmp_path):
    def diagnose_text(text, gpus):
        (tmp_path / "job.yaml").write_text(text)
        return pl.diagnose(
            tmp_path / "job.yaml", gpus, root=tmp_path, define={"accelerate_config": "ddp"}
        )

    return diagnose_text


def edits(proposal):
    return {change.name: change.new for change in proposal.changes}


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("text", "gpu", "part", "setting"),
    [
        (TRL + "use_peft: true", "RTX-4090", "weights", "dtype: bfloat16"),
        (TRL + "use_peft: true\nfp16: true", "RTX-4090", "weights", "dtype: float16"),
        (
            AXOLOTL + "optimizer: paged_adamw_32bit",
            "H100",
            "optimizer",
            "optimizer: adamw_torch_fused",
        ),
    ],
)
def test_32_bit_tensors_are_priced_as_written_and_an_edit_narrows_them(
    diagnose, text, gpu, part, setting
):
    found = diagnose(text, f"{gpu}:1")
    assert "job.yaml does not fit" in found.verdict
    assert not found.assumed_settings

    size = 8.19e9 * {"weights": 4, "optimizer": 8}[part]
    assert found.current.metrics[f"memory_{part}"] == pytest.approx(size, rel=0.005)
    assert [each.setting for each in found.recommended.changes if each.changes_training] == [
        setting
    ]


def test_axolotl_quantises_only_with_the_adapter_qlora(read):
    text = LORA + "load_in_4bit: true"
    assert read(text).job["frozen_precision"] == "bf16"
    assert "ignores `load_in_4bit`" in str(read(text).remarks)
    assert read(text, adapter="qlora").job["frozen_precision"] == "nf4"


def test_deepspeed_casts_frozen_weights_to_16_bits(read):
    text = TRL + "use_peft: true\n"
    assert read(text).layout.recipe.wide_frozen_weights
    assert not read(text + "deepspeed: stage2.yaml").layout.recipe.wide_frozen_weights


@pytest.mark.exhaustive
@pytest.mark.parametrize("line", ["activation_offloading: true", "gradient_checkpointing: offload"])
def test_activation_offloading_gives_a_caveat_and_no_recommended_edit(diagnose, line):
    found = diagnose(f"{LORA}sample_packing: true\n{line}", "H100:1")
    assert found.verdict.startswith("As priced, job.yaml fits.")
    assert f"Memory and time may differ: `{line}`" in found.verdict
    assert (found.recommended, found.assumed_settings) == (None, ())


@pytest.mark.exhaustive
def test_changing_the_lora_rank_edits_only_rank_and_alpha(tmp_path):
    (tmp_path / "job.yaml").write_text(LORA + "lora_dropout: 0.1\nlora_modules_to_save: [lm_head]")
    found = pl.diagnose(tmp_path / "job.yaml", "H100:1", lora=8)
    adapters = 36 * 8 * (4096 + 4096 + 4096 + 1024)
    assert found.recommended.result.metrics["trainable_parameters"] == adapters + 151_936 * 4096
    assert [name for name in edits(found.recommended) if "lora" in name] == ["lora_r", "lora_alpha"]


@pytest.mark.exhaustive
def test_import_and_diagnosis_agree_on_fsdp_with_one_gpu(diagnose, tmp_path):
    found = diagnose(HALF_TRL.replace("8B", "0.6B") + "fsdp: true", "H100:1")
    imported = pl.import_(tmp_path / "job.yaml")
    assert pl.evaluate(imported, imported.plan).metrics == found.current.metrics


@pytest.mark.exhaustive
def test_fsdp2_replaces_an_optimizer_of_bitsandbytes(diagnose):
    changes = edits(diagnose(TRL + "optim: paged_adamw_32bit", "H100:8").recommended)
    assert (changes["fsdp"], changes["optim"]) == ("true", "adamw_torch_fused")


@pytest.mark.exhaustive
def test_an_out_of_memory_fix_prefers_checkpointing_and_a_smaller_batch_to_sharding(diagnose):
    text = LORA + "lora_target_linear: true\nsequence_len: 8192\nmicro_batch_size: 4"
    assert "if samples reach the full length" in diagnose(text, "A100-80G:2").verdict
    found = diagnose(text + "\nsample_packing: true", "A100-80G:2")
    assert list(edits(found.repair))[:2] == ["gradient_checkpointing", "micro_batch_size"]
    assert found.recommended.result.plan.sharding == "none"


@pytest.mark.exhaustive
def test_axolotl_keeps_fsdp1_and_ignores_it_on_one_gpu(diagnose):
    text = AXOLOTL + "fsdp: [full_shard]\ngradient_accumulation_steps: 2"
    assert "fsdp_version" not in edits(diagnose(text, "A100-80G:32").recommended)
    assert "LoRA" in [each.label for each in diagnose(text, "RTX-4090:1").remedies]


@pytest.mark.exhaustive
def test_attention_sinks_get_a_kernel_that_has_them(diagnose):
    text = HALF_TRL.replace("Qwen/Qwen3-8B", "openai/gpt-oss-20b") + "attn_implementation: eager"
    assert edits(diagnose(text, "H100:8").recommended)["attn_implementation"] == "flex_attention"


def test_a_large_batch_of_the_file_stays_in_the_search(diagnose):
    text = LORA + "sequence_len: 64\nmicro_batch_size: 48\ngradient_checkpointing: true"
    assert diagnose(text, "H100:1").recommended.result.plan.micro_batch == 48


@pytest.mark.exhaustive
def test_a_supplied_length_and_batch_are_among_the_changes(tmp_path):
    (tmp_path / "job.yaml").write_text(LORA)
    found = pl.diagnose(tmp_path / "job.yaml", "H100:1", sequence=4096, batch=3)
    assert "`gradient_accumulation_steps: 3` and `sequence_len: 4096`" in found.verdict
    assert "sequence_len: 512" not in str(found.remarks)


def test_an_adapter_on_the_output_layer_keeps_the_plain_loss(read):
    assert "loss" not in read(LORA + "lora_target_modules: [q_proj, lm_head]").improvements


def test_fp16_wins_over_automatic_bf16(read):
    assert read(LORA + "bf16: auto\nfp16: true").is_fp16


@pytest.mark.parametrize(
    ("text", "group", "line"),
    [
        (FACTORY, None, "add use_reentrant_gc: false"),
        (FACTORY, 2, "add export PARALLELISM_CONFIG_DP_SHARD_SIZE=2"),
        (FACTORY + "deepspeed: stage2.yaml", None, "set zero_optimization.stage: 3 instead of 2"),
    ],
)
def test_edits_of_the_sharding_can_be_copied(read, text, group, line):
    found = read(text)
    current = Setup(Transformer.named(found.model), 2048, replace(found.layout, data=4), [36])
    wanted = replace(current.layout, sharding="parameters", shard_group=group)
    assert line in " ".join(map(str, found.changes(current, current._replace(layout=wanted))))


@pytest.mark.parametrize("name", ["me/Qwen3-30B-A3B-REAP-20B", "me/Qwen3-8B-pruned"])
def test_a_pruned_checkpoint_gets_its_parents_shape_only_with_its_experts(tmp_path, name):
    path = tmp_path / "job.yaml"
    path.write_text(TRL.replace("Qwen/Qwen3-8B", name))
    with pytest.raises(InputError, match=r"(?s)names a pruned model.*config\.json"):
        read_configuration(path, Supplied(root=tmp_path))

    _, model = read_configuration(path, Supplied(root=tmp_path, model_changes={"experts"}))
    assert model.name.startswith("qwen3")


@pytest.mark.exhaustive
def test_a_pruned_checkpoint_is_diagnosed_with_the_given_experts(tmp_path):
    path = tmp_path / "job.yaml"
    text = HALF_TRL.replace("Qwen/Qwen3-8B", "me/gpt-oss-20b-REAP-10B")
    path.write_text(text + "use_peft: true\nlora_target_modules: [q_proj]\n")
    diagnosis = pl.diagnose(path, "H200:1", root=tmp_path, overrides=["model.experts=16"])
    assert diagnosis.result.instance.data["model"]["experts"] == 16


@pytest.mark.parametrize(
    "name",
    [
        "/runs/qwen3-8b-drafting",
        "me/Qwen3-8B-email-draft",
        "me/project-eagle-qwen3-8b",
        "me/eagle-support-qwen3-8b",
        "out/draft-email-qwen3-8b",
        "out/4-layers-frozen-qwen3-8b",
        "out/qwen3-8b-last-4-layers",
        "out/qwen3-8b-pruned-data",
        "me/Qwen3-30B-A3B-contract-drafter",
    ],
)
def test_an_everyday_word_leaves_a_fine_tune_its_parents_shape(tmp_path, name):
    path = tmp_path / "job.yaml"
    path.write_text(TRL.replace("Qwen/Qwen3-8B", name))
    _, model = read_configuration(path, Supplied(root=tmp_path))
    assert model.name.startswith("qwen3")


@pytest.mark.parametrize(
    "name",
    [
        "me/EAGLE-Qwen3-8B",
        "me/EAGLE-LLaMA3.1-Instruct-8B",
        "me/EAGLE-Vicuna-7B-v1.3",
        "me/medusa-1.0-zephyr-7b-beta",
        "me/eagle-head-qwen3-8b",
    ],
)
def test_a_draft_model_may_be_named_before_its_parent(tmp_path, name):
    path = tmp_path / "job.yaml"
    path.write_text(TRL.replace("Qwen/Qwen3-8B", name))
    with pytest.raises(InputError, match="names a draft model"):
        read_configuration(path, Supplied(root=tmp_path))
