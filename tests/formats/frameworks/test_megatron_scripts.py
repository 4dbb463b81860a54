"""Megatron-LM's arguments from scripts, commands and logs."""

import shlex
import subprocess

import pytest
from repeats import ALL, repeated

import planner as pl
from planner.formats.frameworks.configuration import Change, Supplied
from planner.formats.frameworks.megatron.job import MegatronJob
from planner.formats.frameworks.reading import read_configuration
from planner.loading.shared.gpus import cluster_of, read_gpus
from planner.models.costs.layout import Layout
from planner.models.descriptions.catalog import has_only_experts, model_catalog
from planner.models.descriptions.transformer import Transformer

MODEL = (
    "--num-layers 8 --hidden-size 1024 --num-attention-heads 16 --vocab-size 32000 --bf16 "
    "--seq-length 2048 --micro-batch-size 1 --hidden-dropout 0 --attention-dropout 0.0"
)
RUN = f"torchrun pretrain_gpt.py {MODEL}"
TP = "--tensor-model-parallel-size"
PP = "--pipeline-model-parallel-size"


@pytest.fixture
def read(tmp_path):
    def configuration(text, **values):
        (tmp_path / "run.sh").write_text(text)
        return read_configuration(tmp_path / "run.sh", Supplied(values=values, root=tmp_path))[0]

    return configuration


@pytest.mark.parametrize(
    "lines",
    [
        "T=4 # T=8",
        "T=4; (T=8; cd x)",
        "T=4; T=8 python prepare.py",
        "T=4; bash -c 'T=8; echo $T'",
        "T=8; [ -f x ] || (echo missing; exit 1); T=4",
        'export T="${T:-${1:-4}}"',
        ": ${T:=4}",
        "T=; T=${T:-4}",
        "E=; T=4${E-8}${E:+8}",
        "N=9; T=$(( (N - 1) / 2 ))",
        "T=`expr 2 \\* 2`",
        "T=2; ((T *= 2))",
        "S=7B; if [ $S = 1B ]; then T=1; elif [[ $S == 7* && 2 -gt 1 ]]; then T=4; else T=8; fi",
        'S=b\ncase "$S" in\n a) T=1;;\n b|c) T=4 ;;\n *) T=8\nesac',
        'T=$1; [ -z "$T" ] && T=4',
        "if [ -f x ]; then T=4; else T=8; exit 1; fi",
        "if [ -f x ]; then T=4; else T=4; fi",
        "f() { T=$1; return; T=8; }; g() { T=2; }; f 4",
        "T=4; function f { local T=8; }; f",
        "for T in 2 4 8; do [ $T = 4 ] && break; done",
        "T=4; while [[ $# -gt 0 ]]; do T=$1; shift; done",
        "T=4\ncat > x <<EOF\nT=8 isn't run\nEOF",
        "DATA=<Specify path>_text\nT=4",
    ],
)
def test_a_shell_variable_set_in_the_script_is_resolved(read, lines):
    assert read(f"{lines}\n{RUN} {TP} $T 2>&1 | tee log").layout.tensor == 4


@pytest.mark.parametrize(
    ("lines", "name"),
    [
        ("T=$1", "T"),
        ("A=(2 4 8); T=${A[1]}", "T"),
        ("T=$([ a = b ] && echo 8 || echo 4)", "T"),
        ("T=$(nproc)", "T"),
        ("T=$((N * 1))", "N"),
        ("if [ $S = 4 ]; then T=4; else T=8; fi", "S"),
        ("case $S in 4) T=4;; *) T=8;; esac", "S"),
        ("f() { if [ $S = 4 ]; then T=4; return; fi; T=8; }; f", "S"),
        ("T=8; [ -f x ] && T=2", TP[2:]),
        ("T=1; while [ $T -lt 4 ]; do T=$((T * 2)); done", TP[2:]),
    ],
)
def test_an_unresolved_shell_variable_is_an_error_that_define_fixes(read, lines, name):
    script = f"{lines}\n{RUN} {TP} $T"
    with pytest.raises(pl.InputError) as raised:
        read(script)
    (error,) = raised.value.findings
    assert error.line == 2
    assert error.fix.startswith(f"Give `--define {name}=VALUE")
    assert read(script, **{name: "4"}).layout.tensor == 4


@pytest.mark.parametrize(
    "script",
    [
        f'A=(\n {TP} 2 # it\'s small\n # {TP} 8\n)\nA+=("{TP} 4")\n{RUN} "${{A[@]}}"',
        f'A="{TP}=4"\nA="$A --lr 1"\nC="{RUN} $A > log"\necho $C\neval $C',
        f"srun bash -c 'T=4; {RUN} {TP} $T'",
        f"sbatch <<EOF\n{RUN} {TP} 4\nEOF",
        f"bash -c '{RUN} {TP} 4' <<< yes",
        f"bash prepare.sh <<< yes\n{RUN} {TP} 4",
        f"$ {RUN}\n   {TP} 4",
        f"{RUN} \\ \r\n {TP} 4\r\n",
        f"{MODEL} {TP} 4",
    ],
)
def test_every_form_of_the_launch_command_gives_the_same_layout(read, script):
    found = read(script)
    assert (found.layout.tensor, found.remarks) == (4, [])


@pytest.mark.parametrize(
    ("script", "message"),
    [
        (f"{RUN} --deepspeed", "Megatron-DeepSpeed"),
        (RUN.replace("gpt", "bert"), "pretrain_bert.py"),
        (RUN.replace("--bf16", ""), "32 bits"),
        (RUN.replace("--vocab-size 32000", ""), "vocab-size"),
        (f"{RUN} {PP} 3", "does not divide 8 layers"),
        (f"for T in 1 2; do {RUN} {TP} $T; done", "only known"),
        (f"[ -f x ] && A=--swiglu\n{RUN} $A", "only known"),
        (f'A="\n{RUN}', "never closed"),
        (f"f() {{ f; }}; f; {RUN}", "too deep"),
    ],
)
def test_an_unusable_script_is_refused_with_the_reason(read, script, message):
    with pytest.raises(pl.InputError, match=message):
        read(script)


@pytest.mark.parametrize(
    "flags", ["--vocab-file nordic/vocab.json", "--tokenizer-type Llama2Tokenizer --vocab-size 320"]
)
def test_an_undetermined_vocabulary_size_is_an_error_that_define_fixes(read, flags):
    script = RUN.replace("--vocab-size 32000", flags)
    with pytest.raises(pl.InputError, match="define vocab-size"):
        read(script)
    assert read(script, vocab_size="8000").model.vocabulary == 8000


def test_mpirun_variables_and_fork_flags_are_read_and_a_substitution_is_noted(read):
    found = read(
        f"mpirun -x CUDA_DEVICE_MAX_CONNECTIONS=1 python pretrain_gpt.py {MODEL} "
        "--overlapped-distributed-optimizer $(cat more)"
    )
    assert found.written["CUDA_DEVICE_MAX_CONNECTIONS"].value == "1"
    assert found.layout.sharding == "optimizer"
    assert [each.kind for each in found.remarks] == ["unresolved"]


def test_fp16_takes_twenty_bytes_per_parameter(read, tmp_path):
    model = read(RUN.replace("bf16", "fp16")).model
    imported = pl.import_(tmp_path / "run.sh")
    metrics = pl.evaluate(imported, imported.plan).metrics
    state = sum(metrics[f"memory_{part}"] for part in ("weights", "gradients", "optimizer"))
    assert state == pytest.approx(20 * model.parameters, rel=0.01)


def test_defaults_slurm_gpu_counts_and_remarks_are_read_from_a_script(read):
    found = read(
        f"#SBATCH -N 3\n#SBATCH --gres=gpu:h100:4\n{RUN} --lr 1 --new-kernel $MORE \\\n# x\n{TP} 2"
    )
    assert (found.gpus, found.layout.tensor, found.layout.sharding) == (12, 1, "none")
    assert not found.job["overlap_gradients"]
    assert list(map(str, found.remarks)) == [
        f"the command ends before {TP}: a \\ is missing (line 5)",
        "$MORE may hold further arguments (line 3)",
        "`--new-kernel`: unknown setting (line 3)",
    ]


def test_nothing_is_run_or_read_outside_the_root(tmp_path):
    (inside := tmp_path / "upload").mkdir()
    (tmp_path / "outer.sh").write_text("T=8")
    (inside / "inner.sh").write_text("T=4")
    lines = f"X=$(touch {inside}/ran)\n. $(dirname $0)/inner.sh\n. ../outer.sh\n{RUN} {TP} $T"
    (inside / "run.sh").write_text(lines)
    for root, tensor in ((inside, 4), (None, 8)):
        assert read_configuration(inside / "run.sh", Supplied(root=root))[0].layout.tensor == tensor
    assert not (inside / "ran").exists()


@pytest.mark.parametrize(
    ("flags", "chunks"),
    [
        ("2 --num-layers-per-virtual-pipeline-stage 2", [2, 2, 2, 2]),
        ("3 --decoder-last-pipeline-num-layers 2", [3, 3, 2]),
        ("3 --account-for-embedding-in-pipeline-split", [2, 3, 3]),
        ("2 --pipeline-model-parallel-layout 'Et*3|(tt|)*2t,L'", [3, 2, 2, 1]),
    ],
)
def test_pipeline_flags_give_the_layer_chunks(read, flags, chunks):
    assert read(f"{RUN} {PP} {flags}").chunks == chunks


@repeated(
    ("model", "gpus", "job", "search"),
    [
        ("llama-3-8b", "H100:8", {}, {"tensor": 2, "context": 2, "recompute": "selective"}),
        ("llama-3-8b", "H100:6", {"precision": "fp8"}, {"pipeline": 3, "recompute": "full"}),
        ("qwen3-8b", "H100:8", {"gradient_bytes": 2}, {"pipeline": 4, "interleave": 2}),
        ("llama-3-8b", "H100:16", {}, {"sharding": "parameters", "shard_group": 8}),
        ("llama-3-8b", "A100-80G:8,H100:8", {}, {"pipeline": 2, "every_cluster": True}),
        ("qwen3-30b-a3b", "H100:16", {"dispatcher": "deepep"}, {"expert": 8, "tensor": 2}),
        ("deepseek-v3", "B200:256", {"recompute_modules": ["mlp"]}, {"expert": 32, "pipeline": 8}),
        ("qwen3-next-80b-a3b", "B200:32", {"cuda_graphs": "partial"}, {"expert": 32}),
        ("nemotron-3-nano", "B200:8", {}, {"pipeline": 2, "expert": 4}),
        ("gpt2-xl", "H100:2", {"sequence": 1024}, {"pipeline": 2}),
        ("gpt-oss-20b", "B200:8", {"optimizer_bytes": 8}, {"expert": 8}),
    ],
    quick=1,
    in_ci=ALL,
)
def test_an_export_imports_to_the_same_plan(tmp_path, model, gpus, job, search):
    single = dict.fromkeys(("tensor", "pipeline", "context", "interleave", "micro_batch"), 1)
    result = pl.solve(
        {
            "problem": "heterogeneous_training",
            "schema_version": 2,
            "name": "job",
            "cluster": cluster_of(read_gpus(gpus)),
            "model": model,
            "job": {"sequence": 4096, "global_batch": 64, **job},
            "search": {**single, "sharding": "optimizer", **search},
        },
        gap=0.5,
    )
    pl.export(result, "megatron", tmp_path / "run.sh")
    imported = pl.import_(tmp_path / "run.sh")
    again = pl.evaluate(imported, imported.plan)
    assert not again.violations
    assert again.value == pytest.approx(result.value, rel=1e-12)
    assert again.metrics == result.metrics


@pytest.mark.exhaustive
def test_every_model_that_can_be_exported_keeps_its_parameters(read):
    for name in (name for name, fields in model_catalog().items() if "layers" in fields):
        model = Transformer.named(name)
        job = MegatronJob(Layout(), [model.layers], model, 1024)
        if not any(job.obstacles()):
            words = [
                f"--{key}" if x is True else f"--{key}={x}" for key, x in job.settings().items()
            ]
            assert read(shlex.join(words)).model.parameters == model.parameters, name


def test_a_variable_exported_in_a_subshell_applies_only_to_commands_inside_it(read):
    name = "CUDA_DEVICE_MAX_CONNECTIONS"
    assert read(f"(export {name}=1; {RUN})").written[name].value == "1"
    assert name not in read(f"(export {name}=1); {RUN}").written


def test_unknown_model_flags_of_a_fork_are_all_reported_with_the_values_to_define(read):
    script = f"{RUN} --n-routed-experts 16 --expert-top-k 1 --multi-query-attention"
    with pytest.raises(pl.InputError) as raised:
        read(script)
    values = {"num-experts": "16", "moe-router-topk": "1", "num-query-groups": "1"}
    assert all(name in x.fix for name, x in zip(values, raised.value.findings, strict=True))
    model = read(script, **values).model
    assert (model.experts, model.experts_per_token, model.key_value_heads) == (16, 1, 1)


def test_a_block_of_no_layers_recomputes_nothing(read):
    script = f"{RUN} --recompute-granularity full --recompute-method block --recompute-num-layers"
    assert [read(f"{script} {count}").layout.recompute for count in (0, 8)] == ["none", "full"]


@pytest.mark.parametrize(
    ("name", "size"), [("gpt2", 50257), ("/m/Llama-3-8B/tokenizer.model", 128256)]
)
def test_a_named_tokenizer_gives_the_vocabulary(read, name, size):
    assert read(RUN.replace("vocab-size 32000", f"tokenizer-model {name}")).model.vocabulary == size


def test_a_sourced_file_is_found_from_the_top_of_the_repository(tmp_path):
    for name, text in {
        "jobs": ". models/small.sh; python x.py $A",
        "models": f"A='{MODEL}'",
    }.items():
        (tmp_path / name).mkdir()
        (tmp_path / name / "small.sh").write_text(text)
    path = tmp_path / "jobs" / "small.sh"
    assert read_configuration(path, Supplied())[1].layers == 8
    with pytest.raises(pl.InputError, match=r"models/small\.sh is missing"):
        read_configuration(path, Supplied(root=path.parent))


def test_a_log_of_several_runs_is_read_from_the_last_with_its_negated_switches(read):
    flags = (
        f"{MODEL} --world-size 2 --use-torch-fsdp2 --torch-fsdp2-reshard-after-forward False "
        "--gradient-accumulation-fusion False --nccl-ub --enable-mhc-connections --finetune"
    )
    rows = [[*each.replace("-", "_").split(), "True"][:2] for each in flags.split("--")[1:]]
    run = ["--- arguments ---", *map(" ... ".join, rows), "elapsed\xa0time per iteration (s): 5"]
    found = read("\n".join(run * 2))
    assert found.layout.sharding == "gradients"
    for part in ("--no-gradient-acc", "--use-nccl-ub", "--enable-mhc", "last one", "torch_dist"):
        assert part in str(found.remarks)


def test_tensor_overlap_has_no_effect_with_latent_attention(read):
    overlapped = f"{RUN} {TP} 2 --sequence-parallel --tp-comm-overlap"
    assert read(overlapped).job["overlap_tensor"]
    latent = read(f"{overlapped} --multi-latent-attention")
    assert not latent.job["overlap_tensor"]
    assert any("no effect with latent attention" in each.text for each in latent.remarks)


def test_options_that_stand_only_in_a_comment_give_an_input_error(tmp_path):
    script = tmp_path / "train.sh"
    script.write_text('python x.py "a # --micro-batch-size 1"\n', encoding="utf-8")
    with pytest.raises(pl.InputError, match="`--num-layers` is missing"):
        read_configuration(script, Supplied())


def test_the_allgather_dispatcher_gets_a_remark_only_with_experts(read):
    dense = f"{RUN} --moe-token-dispatcher-type allgather"
    assert read(dense).remarks == []
    assert list(map(str, read(f"{dense} --num-experts 8").remarks)) == [
        "`--moe-token-dispatcher-type allgather`: priced as alltoall (line 1)"
    ]


@pytest.mark.exhaustive
def test_experts_with_squared_relu_are_told_to_fuse_it(read, tmp_path):
    read(f"{RUN} --squared-relu --num-experts 8")
    found = pl.diagnose(tmp_path / "run.sh", "H100:8")
    assert "add --use-fused-weighted-squared-relu" in map(str, found.assumed_settings)
    assert not any(remark.affects for remark in found.remarks)


@pytest.mark.exhaustive
def test_a_script_in_nvfp4_is_told_that_its_memory_assumes_4_bit_gathers(read, tmp_path):
    read(f"{RUN} --fp4-format e2m1 --use-distributed-optimizer")
    found = pl.diagnose(tmp_path / "run.sh", "B200:2")
    assert "add --fp4-param-gather" in map(str, found.assumed_settings)


@pytest.mark.parametrize("depth", ["", "--mtp-num-layers 1"])
def test_a_hybrid_pattern_gives_its_prediction_layers(read, depth):
    pattern = "--hybrid-layer-pattern 'M*E|ME/*E/*E' --pipeline-model-parallel-size 2"
    found = read(f"{RUN} {pattern} --num-experts 8 {depth}")
    assert (found.model.blocks, found.model.prediction_layers) == ("M*EME", 2)
    assert found.chunks == [3, 2]
    assert "a prediction layer is priced as the last layer, `E`" in map(str, found.remarks)


@pytest.mark.parametrize("value", ["$UNSET", "0"])
def test_a_clamp_that_is_no_positive_number_is_named(read, value):
    script = f"{RUN} --quick-geglu --activation-func-clamp-value"
    assert read(f"{script} 7").model.settings.activation_clamp == 7
    with pytest.raises(pl.InputError, match=r"--activation-func-clamp-value.*--define"):
        read(f"{script} {value}")


def test_the_tokenizer_of_any_model_of_the_catalog_gives_its_vocabulary(read):
    script = RUN.replace("--vocab-size 32000", "--tokenizer-type Llama2Tokenizer")
    # The entry of Llama 3.1 inherits its sizes, and another entry describes only experts.
    only_experts = next(filter(has_only_experts, model_catalog()))
    for name, size in ("Meta-Llama-3.1-8B", 128256), (only_experts, 32000):
        found = read(f"{script} --tokenizer-model /hf/{name}/tokenizer.json")
        assert found.model.vocabulary == size


@pytest.mark.parametrize(("layers", "differs"), [("32", False), ("$UNSET", False), ("80", True)])
def test_a_given_model_is_compared_with_the_shape_in_the_script(tmp_path, layers, differs):
    shape = f"--num-layers {layers} --hidden-size 4096 --ffn-hidden-size 14336 --swiglu"
    (tmp_path / "run.sh").write_text(f"{RUN} {shape} --kv-channels 128")
    supplied = Supplied(model=Transformer.named("llama-3.1-8b"))
    remarks = read_configuration(tmp_path / "run.sh", supplied)[0].remarks
    assert not [remark for remark in remarks if "unknown" in remark.text]
    premises = [remark.text.split(": ")[-1] for remark in remarks if remark.is_premise]
    assert premises == (["`--num-layers 80`"] if differs else [])


def test_a_script_that_loads_a_checkpoint_is_told_what_new_degrees_assume(read):
    assert any("checkpoint loads" in each.text for each in read(f"{RUN} --load /ckpt").remarks)


@pytest.mark.parametrize(
    "script",
    [
        "RUN FLAGS",
        'A=(FLAGS); RUN "${A[@]}"',
        'A=(FLAGS); env -u X bash -c "RUN ${A[*]}"',
        'A=(FLAGS); C="RUN ${A[@]}"; bash -c "R=\\$HOME $C"',
        "A=(FLAGS); eval RUN ${A[@]}",
        'A="FLAGS"; RUN $A',
        'A="FLAGS"; eval "RUN $A"',
        "A='FLAGS'; RUN $A",
        "A='FLAGS'; bash -c \"RUN $A\"",
        'bash -c "R=\\$HOME RUN FLAGS"',
        "export A=\"FLAGS\"; bash -c 'RUN $A'",
    ],
)
def test_a_pasted_pipeline_layout_reaches_the_program(read, tmp_path, script):
    flag, layout = "--pipeline-model-parallel-layout", "Et*5|t*3,L"
    program = tmp_path / "pretrain_gpt.py"
    program.write_text('printf "%s\\n" "$@"')
    script = script.replace("RUN", f"sh {program} {MODEL}")
    change = Change(name=flag, old=None, new=layout)
    change = read(script.replace("FLAGS", f"{PP} 2")).restyle(flag, change, {})

    edited = script.replace("FLAGS", f"{PP} 2 {change.setting}")
    run = subprocess.run(["bash", "-c", edited], capture_output=True, text=True, check=True)
    assert run.stdout.split()[-2:] == [flag, layout]
    assert read(edited).chunks == [5, 3]


def test_a_layout_that_a_second_shell_cuts_off_is_blamed_on_its_quotes(read):
    flags = f"{PP} 2 --pipeline-model-parallel-layout 'Et*5|t*3,L'"
    with pytest.raises(pl.InputError, match="second shell"):
        read(f'A=({flags}); bash -c "R=\\$HOME {RUN} ${{A[@]}}"')


def test_a_router_that_weights_the_inputs_is_read(read):
    model = read(f"{RUN} --num-experts 8 --moe-apply-probs-on-input").model
    assert model.settings.router.weights_input


@pytest.mark.parametrize(
    ("arguments", "given", "expected"),
    [
        ("--train-iters 500", {}, {"steps": 500}),
        ("--train-samples 146484375", {}, {"samples": 146_484_375}),
        ("--train-samples 9000 --train-tokens 70000", {}, {"tokens": 70_000}),
        ("--train-iters $ITERATIONS", {}, {}),
        ("--train-iters 500", {"samples": 100}, {"samples": 100}),
    ],
)
def test_the_length_of_the_run_is_read_unless_it_is_given(arguments, given, expected, tmp_path):
    (tmp_path / "run.sh").write_text(f"{RUN} {arguments}")
    job = read_configuration(tmp_path / "run.sh", Supplied(data=given, root=tmp_path))[0].job
    assert {name: job[name] for name in ("tokens", "steps", "samples") if name in job} == expected
