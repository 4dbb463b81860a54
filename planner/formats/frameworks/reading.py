"""From a training configuration of any supported program to its model, its job and its plan.

1. `read_configuration` picks the reader for Megatron-LM or for Hugging Face's Trainer and the
   programs built on it. It adds the values that the user has `Supplied`, and looks up the model.
2. `completed_gpus` combines the option `--gpus` with what the file says about its GPUs.
3. `place` assigns the file's ranks to *pools*, which are named groups of identical GPUs. The result
   is a `PipelinePlan` that can be evaluated like any other.
"""

import re
from collections.abc import Mapping, Sequence
from dataclasses import replace
from itertools import groupby
from pathlib import Path
from typing import Any, NamedTuple

from planner.formats.frameworks.configuration import Configuration, Node, Remark, Supplied
from planner.formats.frameworks.huggingface import config as hf_config
from planner.formats.frameworks.huggingface import read as trainer
from planner.formats.frameworks.huggingface import signature as trainer_signature
from planner.formats.frameworks.huggingface.command import COMMANDS
from planner.formats.frameworks.huggingface.model import with_checkpoint
from planner.formats.frameworks.huggingface.settings import KEYS
from planner.formats.frameworks.megatron import read as megatron
from planner.formats.frameworks.shell.script import NO_COMMAND
from planner.formats.sample import Sample
from planner.formats.source import Source
from planner.loading.shared.sources import catalog_entry
from planner.loading.words import quote
from planner.models.base.errors import Finding, InputError, refuse
from planner.models.costs.layout import Layout
from planner.models.descriptions import names
from planner.models.descriptions.catalog import model_catalog, model_fields_of
from planner.models.descriptions.transformer import Transformer
from planner.models.heterogeneous_training.input.pipeline_plan import Host, PipelinePlan, Stage
from planner.models.heterogeneous_training.plan import chunk_layers

MOST_STAGES = 512
_LONGEST_NAME = 300
"""Characters at the end of a checkpoint's name that are searched for a known model."""
_NAME_MODEL = "Run `planner train MODEL --from FILE` with a name of the catalog or a config.json."


class Placed(NamedTuple):
    """A configuration on given GPUs."""

    job: dict[str, Any]
    plan: PipelinePlan
    remarks: tuple[Remark, ...]


def read_configuration(path: Path, supplied: Supplied) -> tuple[Configuration, Transformer]:
    """Return what a file says, completed by the user's values; raises `InputError`."""
    configuration = _read(path, supplied)
    _refuse_unsupported(configuration, path)

    job = _completed_job(configuration, supplied)
    if not job.get("sequence"):
        raise refuse("import-unresolved", f"{path} has no sequence length", "Give `--sequence`.")

    remarks = list(configuration.remarks)
    try:
        model = find_model(supplied.model or configuration.model or "", path.parent, supplied)
    except InputError as error:
        cause = error.findings[0]
        if cause.code not in ("hub-unavailable", "import-unresolved"):
            raise

        # The checkpoint is out of reach, but its name may tell from which model it was fine-tuned.
        checkpoint = str(configuration.model)
        parent = _parent_model(checkpoint)
        if not parent:
            raise refuse(cause.code, cause.message, _NAME_MODEL) from None
        model = with_checkpoint(find_model(parent, path.parent, supplied), checkpoint)
        text = f"{quote(checkpoint)} has the shape of {parent}; if not, give its config.json"
        remarks.append(Remark(kind="assumed", text=text))

    model = model.model_copy(update={"name": model.name or hf_config.name_of(Path(path.stem))})
    return replace(configuration, job=job, remarks=remarks), model


def _refuse_unsupported(configuration: Configuration, path: Path) -> None:
    """Raise one `InputError` for all the settings that the reader has marked as unsupported."""
    errors = [
        Finding(
            code="import-unsupported",
            message=remark.text,
            fix="Remove it, or change it with `--define NAME=VALUE`.",
            file=remark.file or str(path),
            line=remark.line,
        )
        for remark in configuration.remarks
        if remark.kind == "unsupported"
    ]
    if errors:
        raise InputError(errors)


def _completed_job(configuration: Configuration, supplied: Supplied) -> dict[str, Any]:
    """Return the fields of the file's job, overridden by the user's values."""
    job = dict(configuration.job)
    if supplied.batch:
        job["global_batch"] = supplied.batch
    if supplied.sequence:
        job["sequence"] = supplied.sequence

    for name, value in supplied.data.items():
        # A reader sets a field to `None` if the file's settings leave it without effect.
        has_no_effect = name in job and job[name] is None
        if not has_no_effect:
            job[name] = value
    return job


def for_gpus(found: Configuration, path: Path, supplied: Supplied, gpus: int) -> Configuration:
    """Return the configuration `found`, read again from its file if it depends on the GPU count."""
    # Trainer ignores FSDP on one GPU. And a program with a `least_batch`, such as ms-swift, chooses
    # its default gradient accumulation so that all GPUs together reach that batch.
    has_least_batch = "least_batch" in KEYS["programs"].get(found.program, {})
    if gpus == 1 or has_least_batch:
        configuration, _ = read_configuration(path, replace(supplied, gpus=gpus))
        return configuration
    return found


def _read(path: Path, supplied: Supplied) -> Configuration:
    """Read a file with the reader that its content and its suffix suggest."""
    sample = Sample(path)

    # Look for Megatron-LM's option, or a row of its log. Axolotl has an option of the same name.
    if sample.has(r"--micro-batch-size|_batch_size\s+\.{3}") and not sample.has("axolotl"):
        return megatron.read(path, supplied)

    if trainer_signature.is_script(sample) and sample.suffix != ".py":
        return trainer.read(path, supplied, is_script=True)
    looks_like_yaml = sample.suffix in (".yaml", ".yml") or trainer_signature.signature(sample)
    if looks_like_yaml and sample.suffix not in (".py", ".sh"):
        return trainer.read(path, supplied, is_script=False)

    # Some other kinds of job are recognised only so that the error can name them.
    for refusal in COMMANDS["refusals"]:
        if sample.has(refusal["text"]):
            Source(path).stop("import-unsupported", f"this is {refusal['job']}", refusal["fix"])
    if sample.suffix == ".py":
        fix = "Give the command that starts it, or its settings as YAML."
        Source(path).stop("import-unsupported", "Python code is not read", fix)

    # Variables and included files may hide the arguments of a script, so try both readers.
    try:
        return megatron.read(path, supplied)
    except InputError as error:
        if not error.findings[0].message.startswith(NO_COMMAND):
            raise
    return trainer.read(path, supplied, is_script=True)


def _parent_model(checkpoint: str) -> str | None:
    """Return the model of the catalog from which a checkpoint derives, to judge by its name.

    For example, `vicuna-7b-v1.5` derives from `llama-2-7b`. The last match in a path counts.
    """
    name = checkpoint.lower()[-_LONGEST_NAME:]
    for pattern, parent_template in KEYS["parents"].items():
        for match in reversed(list(re.finditer(pattern, name))):
            if parents := names.matches(match.expand(parent_template), model_catalog()):
                return parents[0]
    return None


def find_model(model: Transformer | str | Path, folder: Path, supplied: Supplied) -> Transformer:
    """Return a model from a local file, the catalog or the Hub, in this order."""
    if isinstance(model, Transformer):
        return model

    local_file = _local_config(model, folder, supplied)
    catalog_names = names.matches(Path(model).name, model_catalog())
    if local_file is None and len(catalog_names) == 1:
        shape = Transformer.model_validate(catalog_entry(model_fields_of, catalog_names[0]))
        # A name such as `Qwen/Qwen3-8B` also says which checkpoint an export should load.
        return with_checkpoint(shape, model) if "/" in str(model) else shape

    may_download = supplied.root is None
    if local_file or (may_download and hf_config.REPOSITORY.fullmatch(str(model))):
        shape = hf_config.read_checkpoint(local_file or model)
        return shape.model_copy(update={"name": shape.name or hf_config.name_of(Path(model))})

    message = f"the model {quote(str(model))} is neither in the catalog nor a local folder"
    raise refuse("import-unresolved", message if model else "the file names no model", _NAME_MODEL)


def _local_config(model: str | Path, folder: Path, supplied: Supplied) -> Path | None:
    """Return the config.json that `model` is or holds, from `folder` or the working directory."""
    for base in (folder, Path()):
        for candidate in (base / model / hf_config.FILE, base / model):
            if supplied.may_read(candidate):
                return candidate
    return None


def completed_gpus(configuration: Configuration, gpus: str | None) -> str | None:
    """Return a value of `--gpus`, with the types and counts that the file has and `gpus` lacks.

    For a script with two nodes of eight GPUs, `h100` becomes `h100:2x8`.
    """
    if gpus is None:
        return ",".join(f"{node.gpu}:{node.gpus}" for node in configuration.nodes) or None
    if re.search("[:=,]", gpus):  # This is already more than the name of a GPU.
        return gpus

    count = configuration.gpus
    per_node = configuration.gpus_per_node
    if not count:
        message = "the file does not say how many GPUs it runs on"
        raise refuse("gpus-invalid", message, f"Add the count: {quote(gpus + ':8')}.", "gpus")
    if per_node and count > per_node:
        return f"{gpus}:{count // per_node}x{per_node}"
    return f"{gpus}:{count}"


def place(configuration: Configuration, model: Transformer, pools: Mapping[str, int]) -> Placed:
    """Return the job and the plan of a file on pools of so many GPUs; raises `InputError`."""
    layout = configuration.layout
    rank_pools = _rank_pools(configuration, pools)
    gpus = len(rank_pools)

    # The data-parallel degree is what remains after the degrees that the file fixes.
    replica_gpus = layout.tensor * layout.context * layout.pipeline
    data, spare_gpus = divmod(gpus, replica_gpus)
    if spare_gpus or not data:
        message = f"TP x CP x PP is {replica_gpus}, and there are {gpus} GPUs"
        raise refuse("gpus-invalid", message, "Give a multiple of that product.", "gpus")

    chunks = list(configuration.chunks or [model.layers])
    stages = _stages(layout, chunks, rank_pools, data)

    # Under hybrid sharding, a file may give the number of shard groups instead of their size.
    shard_group = layout.shard_group
    if configuration.state_copies > 1:
        shard_group = max(data * layout.context // configuration.state_copies, 1)

    plan = PipelinePlan(
        stages=stages,
        data=data,
        shard_group=shard_group,
        spread=_spread_pools(configuration.nodes, stages),
        micro_batch=layout.micro_batch,
        interleave=layout.interleave,
        context=layout.context,
        expert=layout.expert,
        expert_tensor=layout.expert_tensor,
        sharding=layout.sharding,
    )

    assumptions = []
    if configuration.gpus not in (None, gpus):
        assumptions.append(f"{gpus} GPUs, although the file has {configuration.gpus}")
    if chunk_layers(plan) != chunks:
        assumptions.append("the layers of a stage are spread evenly over its chunks")
    used_pools = list(dict.fromkeys(rank_pools))
    if len(used_pools) > 1:
        assumptions.append(f"ranks fill the pools in the order {', '.join(used_pools)}")
    remarks = (*configuration.remarks, *(Remark(kind="assumed", text=text) for text in assumptions))

    # The file's own global batch, if it has one, replaces that of the layout.
    job = {"global_batch": replace(layout, data=data).global_batch, **configuration.job}
    return Placed(job, plan, remarks)


def _stages(
    layout: Layout, chunks: Sequence[int], rank_pools: Sequence[str], data: int
) -> tuple[Stage, ...]:
    """Return the stages of a pipeline with `data` replicas; `chunks` are numbers of layers."""
    # With interleaving, chunk c runs on stage c mod PP.
    stage_layers = [sum(chunks[stage :: layout.pipeline]) for stage in range(layout.pipeline)]
    if 0 in stage_layers or len(stage_layers) > MOST_STAGES:
        message = f"a plan has at most {MOST_STAGES} stages, and a layer in each"
        raise refuse("import-unsupported", message, "Divide the layers differently.")

    # Ranks are ordered by stage and then by replica. One replica of a stage has TP x CP ranks, and
    # counts as being in the pool of the first of them.
    replica_pools = rank_pools[:: layout.tensor * layout.context]
    return tuple(
        Stage(
            hosts=_hosts(replica_pools[stage * data : (stage + 1) * data]),
            layers=layers,
            tensor=layout.tensor,
            recompute=layout.recompute,
        )
        for stage, layers in enumerate(stage_layers)
    )


def _rank_pools(configuration: Configuration, pools: Mapping[str, int]) -> list[str]:
    """Return the pool of each rank that the job uses."""
    # A script that this project exported names the pool of each node, and may renumber the ranks.
    exported = [node.pool for node in configuration.nodes for _ in range(node.gpus)]
    for node in configuration.nodes:
        for rank in node.ranks:
            exported[rank] = node.pool
    fits_pools = all(exported.count(pool) <= pools.get(pool, 0) for pool in set(exported))
    if exported and fits_pools:
        return exported

    # Otherwise, the ranks fill the pools in order.
    rank_pools = [pool for pool, gpus in pools.items() for _ in range(gpus)]

    # A script's GPU count is often a default that the launcher replaces, so all GPUs are used. The
    # file's count holds if its run was measured, or if its layout or batch cannot use all GPUs.
    layout = configuration.layout
    data, spare_gpus = divmod(len(rank_pools), layout.stage_gpus * layout.pipeline)
    batch = configuration.job.get("global_batch", 0)
    if configuration.step_time or spare_gpus or batch % (data * layout.micro_batch):
        return rank_pools[: configuration.gpus]
    return rank_pools


def _spread_pools(nodes: Sequence[Node], stages: Sequence[Stage]) -> tuple[str, ...]:
    """Return the pools of the stages whose ranks an exported script spreads over the nodes."""
    # Only a pool that holds a whole stage is considered.
    stage_pools = {stage.hosts[0].cluster for stage in stages if len(stage.hosts) == 1}
    spread = []
    for pool, pool_nodes in groupby(nodes, lambda node: node.pool):
        # If stages take consecutive GPUs instead, the ranks of a pool ascend from node to node.
        ranks = [rank for node in pool_nodes for rank in node.ranks]
        if pool in stage_pools and ranks != sorted(ranks):
            spread.append(pool)
    return tuple(spread)


def _hosts(replica_pools: Sequence[str]) -> tuple[Host, ...]:
    """Return one `Host` for each run of a stage's replicas that are in the same pool."""
    return tuple(
        Host(cluster=pool, replicas=len(list(run))) for pool, run in groupby(replica_pools)
    )
