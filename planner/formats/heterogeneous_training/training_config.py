"""The launch script, log or configuration of a training job becomes an instance and a plan."""

# For example, this line of a script gives the model's shape and the layout:
#
#     torchrun --nnodes 2 --nproc_per_node 8 pretrain_gpt.py --num-layers 32 --hidden-size 4096 \
#         --seq-length 4096 --micro-batch-size 1 --tensor-model-parallel-size 2 ...
#
# The parsers are in `planner.formats.frameworks`, and `planner train --from FILE` uses them too.

import re
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from planner.formats.accounting import note
from planner.formats.format import Format
from planner.formats.frameworks.huggingface import signature as trainer_signature
from planner.formats.options import Options
from planner.formats.sample import Match, Sample
from planner.formats.yaml_writer import InstanceData
from planner.loading.words import printable
from planner.models.base.errors import InputError

if TYPE_CHECKING:
    from planner.formats.frameworks.configuration import Configuration, Supplied

FORMAT = Format(
    name="training-config",
    summary="A script or log of Megatron-LM, or a script or YAML file for Hugging Face's Trainer.",
    problems=("heterogeneous_training",),
    suffixes=(".sh", ".slurm", ".sbatch", ".log", ".yaml"),
    read=f"{__name__}:read",
    signature=f"{__name__}:signature",
    options={
        "gpus": "as in `H100:16`, or only the type (default: H100, as many as the file says)",
        "model": "a name of the catalog or a config.json (default: the file's model)",
        "sequence": "sequence length in tokens (default: the file's)",
        "define": "values of variables or settings, as in `TP=4 vocab-size=32000`",
    },
)

# For the reference of errors: the meaning of each code, an example and the fix.
INPUT_ERRORS = {
    "import-unresolved": (
        "A training configuration lacks a value, or has one that is only known when it runs.",
        "`--tensor-model-parallel-size $1`",
        "Give it with `train --define NAME=VALUE`, or with `import --option define=NAME=VALUE`.",
    ),
    "log-mismatch": (
        "A log or a folder of trials belongs to another job or another layout.",
        "`planner measured trials 2=trial-1.log`",
        "Give each log with the trial or result that it ran.",
    ),
}


def signature(sample: Sample) -> Match:
    """Match the arguments of Megatron-LM, as flags or as rows of its log, or a trainer's keys."""
    names = ("micro.batch.size", "num.layers", "seq.length", "tensor.model.parallel.size")
    text = sample.text or sample.head.decode(errors="replace")  # A log may have zero bytes.

    # A script has `--num-layers 32`, and a log has `num_layers ........ 32`. The dots in `names`
    # are wildcards, which match both spellings.
    present = [name for name in names if re.search(rf"--{name}\b|\b{name}\s+\.{{3}}", text)]
    return max(Match.of(len(present) > 1), trainer_signature.signature(sample))


def read(source: Path, options: Options) -> InstanceData:
    """Return an instance whose search holds only the file's layout; raises `InputError`."""
    from planner.formats.frameworks import reading
    from planner.loading.shared.gpus import cluster_of, read_gpus
    from planner.models.descriptions.shipped import lacks_bf16
    from planner.solvers.heterogeneous_training.search.layouts.narrowing import pinned_fields

    supplied = _supplied(source, options)
    try:
        configuration, model = reading.read_configuration(source, supplied)
    except InputError as error:
        findings = (replace(finding, fix=_as_options(finding.fix)) for finding in error.findings)
        raise InputError(findings) from None

    # The GPUs form a cluster with pools of equal nodes.
    cluster = cluster_of(read_gpus(_gpus(configuration, options)))
    gpus_by_pool = {
        pool["name"]: pool["nodes"] * pool["gpus_per_node"] for pool in cluster["pools"]
    }

    # An import advises no edits. So the file keeps its batch only on its own GPUs, if they can
    # divide it. Otherwise its settings stay, and its batch follows the GPUs.
    gpus = sum(gpus_by_pool.values())
    keeps_batch = gpus == configuration.gpus and configuration.own_batch(gpus) % gpus == 0
    supplied = replace(supplied, ignores_launcher=not keeps_batch)

    # Some defaults of a trainer depend on the GPU count, so the file may have to be read again.
    per_node = cluster["pools"][0]["gpus_per_node"]
    configuration = reading.for_gpus(configuration, source, supplied, gpus, per_node)
    if any(lacks_bf16(pool["gpu"]) for pool in cluster["pools"]):  # They lack FlashAttention too.
        configuration = reading.without_flash_attention(configuration)

    placed = reading.place(configuration, model, gpus_by_pool)
    job, plan = placed.job, placed.plan
    for remark in placed.remarks:
        note(_as_options(f"{remark.kind.capitalize()}: {printable(str(remark))}."))

    values = {
        "problem": "heterogeneous_training",
        "schema_version": 2,
        "name": model.name,
        "cluster": cluster,
        "model": {"kind": model.kind, **model.model_dump(mode="json", exclude_unset=True)},
        "job": job,
        "search": pinned_fields(plan),
    }
    return InstanceData(
        values,
        header=[f"From {printable(source.as_posix())} ({configuration.program})"],
        comments={"search": "The file's layout. Remove a line to let `planner solve` choose."},
        plan=plan.model_dump(mode="json", exclude_none=True),
    )


def _supplied(source: Path, options: Options) -> "Supplied":
    """Return what the options add to the file, and the folder in which other files may be read."""
    from planner.formats.frameworks import reading
    from planner.formats.frameworks.configuration import Supplied

    # Files that the source refers to are read only below `root`. This is the working directory if
    # the source lies in it, as an upload to the web service does, and else the source's folder.
    root = Path.cwd() if source.resolve().is_relative_to(Path.cwd()) else source.parent

    # `define` is split only where a `NAME=` follows, so that a value may hold spaces and commas:
    # `TP=4 layers=[1, 2]` has two definitions.
    values = {}
    for definition in re.split(r"[\s,]+(?=[\w.-]+=)", options.text("define", "")):
        name, _, value = definition.partition("=")
        if name:
            values[name] = value

    # Setting a `root` also forbids downloads. The option `model` may name any local file, so it is
    # looked up with the root of the file system.
    offline = Supplied(root=Path(Path.cwd().anchor))
    model_name = options.text("model", "")
    return Supplied(
        values=values,
        model=reading.find_model(model_name, Path(), offline) if model_name else None,
        sequence=options.whole("sequence", 0, least=1, most=10**7) or None,
        root=root,
    )


def _gpus(configuration: "Configuration", options: Options) -> str:
    """Return the GPUs as `TYPE:COUNT`, from the option and the file, or else assume H100."""
    from planner.formats.frameworks import reading

    # The file supplies the type or count that the option lacks; `None` means that neither has a
    # type. Without a count in the file, take the GPUs that its layout needs.
    gpus = reading.completed_gpus(configuration, options.text("gpus", "") or None)
    if gpus is None:
        layout_gpus = configuration.layout.stage_gpus * configuration.layout.pipeline
        with_count = replace(configuration, gpus=configuration.gpus or layout_gpus)
        gpus = reading.completed_gpus(with_count, "H100")
        note(f"Assumed, as the file does not name its GPUs: gpus={gpus}.")
    return gpus or ""


def _as_options(text: str) -> str:
    """Reword advice that names flags of `planner train` for the options of `planner import`."""
    text = text.replace("VALUE --define ", "VALUE,").replace("--define ", "--option define=")
    text = text.replace("give `--mean-sequence`", "set `job.mean_sequence`")
    text = text.replace("give `--samples`", "set `job.samples`")
    text = text.replace("Run `planner train MODEL --from FILE`", "Give `--option model=MODEL`")
    return text.replace("`--sequence`", "`--option sequence=N`")
