"""The launch script, log or configuration of a training job becomes an instance and a plan."""

import re
from dataclasses import replace
from pathlib import Path

from planner.formats.accounting import note
from planner.formats.format import Format
from planner.formats.frameworks.huggingface import signature as trainer_signature
from planner.formats.options import Options
from planner.formats.sample import Match, Sample
from planner.formats.yaml_writer import InstanceData
from planner.loading.words import printable
from planner.models.base.errors import InputError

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
    text = sample.text or sample.head.decode(errors="replace")  # A log may have torn characters.
    found = sum(bool(re.search(rf"--{name}\b|\b{name}\s+\.{{3}}", text)) for name in names)
    return max(Match.of(found > 1), trainer_signature.signature(sample))


def read(source: Path, options: Options) -> InstanceData:
    """Return an instance whose search holds only the file's layout; raises `InputError`."""
    from planner.formats.frameworks import reading
    from planner.formats.frameworks.configuration import Supplied
    from planner.loading.shared.gpus import cluster_of, read_gpus
    from planner.models.descriptions.job import MEGATRON_FSDP_MARGIN
    from planner.solvers.heterogeneous_training.search.layouts.narrowing import pinned_fields

    # The service imports uploads in a working directory that holds nothing else.
    root = Path.cwd() if source.resolve().is_relative_to(Path.cwd()) else source.parent
    pairs = [
        each.partition("=") for each in re.split(r"[\s,]+(?=[\w.-]+=)", options.text("define", ""))
    ]
    name = options.text("model", "")
    offline = Supplied(root=Path(Path.cwd().anchor))
    supplied = Supplied(
        values={key: value for key, _, value in pairs if key},
        model=reading.find_model(name, Path(), offline) if name else None,
        sequence=options.whole("sequence", 0, least=1, most=10**7) or None,
        root=root,
    )
    try:
        configuration, model = reading.read_configuration(source, supplied)
    except InputError as error:
        raise InputError(replace(x, fix=_as_options(x.fix)) for x in error.findings) from None
    gpus = reading.completed_gpus(configuration, options.text("gpus", "") or None)
    if gpus is None:
        least = configuration.layout.stage_gpus * configuration.layout.pipeline
        gpus = reading.completed_gpus(
            replace(configuration, gpus=configuration.gpus or least), "H100"
        )
        note(f"Assumed, as the file does not name its GPUs: gpus={gpus}.")
    cluster = cluster_of(read_gpus(gpus or ""))
    pools = {pool["name"]: pool["nodes"] * pool["gpus_per_node"] for pool in cluster["pools"]}
    configuration = reading.for_gpus(configuration, source, supplied, sum(pools.values()))
    job, plan, remarks = reading.place(configuration, model, pools)
    for remark in remarks:
        note(_as_options(f"{remark.kind.capitalize()}: {printable(str(remark))}."))
    if job.get("framework", "megatron") == "megatron" and configuration.layout.uses_fsdp:
        job["megatron_fsdp_margin"] = MEGATRON_FSDP_MARGIN  # As `planner train --from` prices it.
    values = {
        "problem": "heterogeneous_training",
        "schema_version": 1,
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


def _as_options(text: str) -> str:
    """Return advice for `planner train` with the options of `planner import`."""
    text = text.replace("VALUE --define ", "VALUE,").replace("--define ", "--option define=")
    text = text.replace("give `--mean-sequence`", "set `job.mean_sequence`")
    text = text.replace("give `--samples`", "set `job.samples`")
    text = text.replace("Run `planner train MODEL --from FILE`", "Give `--option model=MODEL`")
    return text.replace("`--sequence`", "`--option sequence=N`")
