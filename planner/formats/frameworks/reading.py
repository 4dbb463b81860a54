"""From a training configuration of any supported program to its model, its job and its plan.

1. `read_configuration` picks the reader for Megatron-LM or for Hugging Face's Trainer and the
   programs built on it. It adds the values that the user has `Supplied`, and looks up the model.
2. `completed_gpus` combines the option `--gpus` with what the file says about its GPUs.
3. `place` assigns the file's ranks to *pools*, which are named groups of identical GPUs. The result
   is a `PipelinePlan` that can be evaluated like any other.
"""

import math
import re
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any, NamedTuple

from planner.formats.frameworks.configuration import Configuration, Remark, Supplied
from planner.formats.frameworks.huggingface import config as hf_config
from planner.formats.frameworks.huggingface.model import with_checkpoint
from planner.formats.frameworks.huggingface.settings import KEYS, traits_of
from planner.formats.frameworks.rank_pools import pipeline_stages, pool_of_each_rank, spread_pools
from planner.formats.frameworks.reader_choice import read_file
from planner.loading.shared.sources import catalog_entry
from planner.loading.words import quote
from planner.models.base.errors import Finding, InputError, refuse
from planner.models.base.readable import counted
from planner.models.costs.activations.sdpa import supports_sdpa
from planner.models.descriptions import names
from planner.models.descriptions.catalog import lacks_shape, model_catalog, model_fields_of
from planner.models.descriptions.transformer import Transformer
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.plan import chunk_layers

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
    configuration = read_file(path, supplied)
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
        if lacking := lacks_shape(checkpoint, supplied.model_changes):
            kind, _ = lacking
            message = f"{quote(checkpoint)} names {kind}, whose shape the catalog does not have"
            raise refuse(cause.code, message, _NAME_MODEL) from None
        model = with_checkpoint(find_model(parent, path.parent, supplied), checkpoint)
        text = f"{quote(checkpoint)} has the shape of {parent}; if not, give its config.json"
        remarks.append(Remark(kind="assumed", text=text))

    # A model without SDPA changes the job, and the reader knows only the catalog's models.
    if not supports_sdpa(model) and "flash_attention" not in job and not supplied.model:
        configuration, _ = read_configuration(path, replace(supplied, model=model))
        job = dict(configuration.job)
        remarks = list(dict.fromkeys([*configuration.remarks, *remarks]))

    if supplied.ignores_launcher:
        configuration = replace(configuration, batch_gpus=None)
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


def for_gpus(
    found: Configuration, path: Path, supplied: Supplied, gpus: int, gpus_per_node: int
) -> Configuration:
    """Return the configuration `found`, read again from its file if it depends on the GPUs."""
    # Trainer ignores FSDP on one GPU, and a single process may use all GPUs of its node. So may
    # the processes of ms-swift, whose default accumulation must also reach its `least_batch`.
    traits = traits_of(found.program)
    has_least_batch = traits.least_batch is not None
    depends_on_gpus = gpus == 1 or found.batch_gpus == 1 or has_least_batch

    # FSDP1's hybrid strategies shard within a node. Edits use them where FSDP2 widens weights.
    depends_on_nodes = found.shards_within_nodes or traits.fsdp2_widens_frozen
    if not (depends_on_gpus or depends_on_nodes or supplied.ignores_launcher):
        return found
    on_gpus = replace(supplied, gpus=gpus, gpus_per_node=gpus_per_node)
    configuration, _ = read_configuration(path, on_gpus)
    return configuration


def without_flash_attention(found: Configuration) -> Configuration:
    """Return a configuration for GPUs on which its program falls back to other attention."""
    fallback = {"flash_attention": False}
    return replace(
        found, job={**found.job, **fallback}, improvements={**found.improvements, **fallback}
    )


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
    is_in_catalog = len(catalog_names) == 1 and not lacks_shape(model, supplied.model_changes)
    if local_file is None and is_in_catalog:
        shape = Transformer.model_validate(catalog_entry(model_fields_of, catalog_names[0]))
        # A name such as `Qwen/Qwen3-8B` also says which checkpoint an export should load.
        return with_checkpoint(shape, model) if "/" in str(model) else shape

    may_download = supplied.root is None  # A `root` confines the reading to that folder.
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
    rank_pools = pool_of_each_rank(configuration, pools)
    gpus = len(rank_pools)

    # The data-parallel degree is what remains after the tensor, context and pipeline degrees.
    replica_gpus = layout.tensor * layout.context * layout.pipeline
    data, spare_gpus = divmod(gpus, replica_gpus)
    if spare_gpus or not data:
        message = f"TP x CP x PP is {replica_gpus}, and the job has {counted(gpus, 'GPU')}"
        raise refuse("gpus-invalid", message, "Give a multiple of that product.", "gpus")

    # These are the layers of each pipeline chunk. A file without a pipeline may give none.
    chunks = list(configuration.chunks or [model.layers])
    stages = pipeline_stages(layout, chunks, rank_pools, data)

    # Under hybrid sharding, a file may give the number of shard groups instead of their size.
    shard_group = layout.shard_group
    if configuration.state_copies > 1:
        shard_group = max(data * layout.context // configuration.state_copies, 1)

    # The file keeps its batch on other GPUs, with a smaller micro-batch if that is needed.
    job = dict(configuration.job)
    remarks = list(configuration.remarks)
    micro_batch = layout.micro_batch
    if "global_batch" not in job:
        own_batch = configuration.own_batch(data)
        replica_batch = math.ceil(own_batch / data)
        micro_batch = math.gcd(micro_batch, replica_batch)
        job["global_batch"] = replica_batch * data
        if own_batch % data:
            text = (
                f"the file's batch of {own_batch} cannot be divided among {gpus} GPUs, "
                f"so it is raised to {job['global_batch']}"
            )
            remarks.append(Remark(kind="assumed", text=text, is_premise=True))

    plan = PipelinePlan(
        stages=stages,
        data=data,
        shard_group=shard_group,
        spread=spread_pools(configuration.nodes, stages),
        micro_batch=micro_batch,
        interleave=layout.interleave,
        context=layout.context,
        expert=layout.expert,
        expert_tensor=layout.expert_tensor,
        sharding=layout.sharding,
    )

    assumptions = []
    if configuration.gpus not in (None, gpus):
        text = f"{counted(gpus, 'GPU')}, although the file has {configuration.gpus}"
        if configuration.batch_gpus and "global_batch" not in configuration.job:
            text += ", from which its batch is computed"
        assumptions.append(text)
    if chunk_layers(plan) != chunks:
        assumptions.append("the layers of a stage are spread evenly over its chunks")
    used_pools = list(dict.fromkeys(rank_pools))
    if len(used_pools) > 1:
        assumptions.append(f"ranks fill the pools in the order {', '.join(used_pools)}")
    remarks += [Remark(kind="assumed", text=text) for text in assumptions]
    return Placed(job, plan, tuple(remarks))
