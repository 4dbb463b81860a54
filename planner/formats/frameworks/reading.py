"""From a configuration file of any supported program to its model, its job and its plan."""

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
from planner.models.descriptions import names
from planner.models.descriptions.catalog import model_catalog, model_fields_of
from planner.models.descriptions.transformer import Transformer
from planner.models.heterogeneous_training.input.pipeline_plan import Host, PipelinePlan, Stage
from planner.models.heterogeneous_training.plan import chunk_layers

MOST_STAGES = 512
_LONGEST_NAME = 300
_NAME_MODEL = "Run `planner train MODEL --from FILE` with a name of the catalog or a config.json."


class Placed(NamedTuple):
    """A configuration on given GPUs."""

    job: dict[str, Any]
    plan: PipelinePlan
    remarks: tuple[Remark, ...]


def read_configuration(path: Path, supplied: Supplied) -> tuple[Configuration, Transformer]:
    """Return what a file says, completed by the user's values; raises `InputError`."""
    found = _read(path, supplied)
    code, fix = "import-unsupported", "Remove it, or change it with `--define NAME=VALUE`."
    if errors := [
        Finding(code=code, message=each.text, fix=fix, file=each.file or str(path), line=each.line)
        for each in found.remarks
        if each.kind == "unsupported"
    ]:
        raise InputError(errors)
    given = {"global_batch": supplied.batch, "sequence": supplied.sequence}
    job = {**found.job, **{name: value for name, value in given.items() if value}}
    # A reader sets a field to `None` if the file's settings leave it without effect.
    job |= {name: value for name, value in supplied.data.items() if job.get(name, 0) is not None}
    if not job.get("sequence"):
        raise refuse("import-unresolved", f"{path} has no sequence length", "Give `--sequence`.")
    remarks = list(found.remarks)
    try:
        model = find_model(supplied.model or found.model or "", path.parent, supplied)
    except InputError as error:
        parent = _parent_model(str(found.model))
        if (cause := error.findings[0]).code not in ("hub-unavailable", "import-unresolved"):
            raise
        if not parent:
            raise refuse(cause.code, cause.message, _NAME_MODEL) from None
        model = with_checkpoint(find_model(parent, path.parent, supplied), str(found.model))
        text = f"{quote(str(found.model))} has the shape of {parent}; if not, give its config.json"
        remarks.append(Remark(kind="assumed", text=text))
    model = model.model_copy(update={"name": model.name or hf_config.name_of(Path(path.stem))})
    return replace(found, job=job, remarks=remarks), model


def for_gpus(found: Configuration, path: Path, supplied: Supplied, gpus: int) -> Configuration:
    """Read a file again if the number of GPUs decides its sharding or its default accumulation."""
    depends = gpus == 1 or "least_batch" in KEYS["programs"].get(found.program, {})
    return read_configuration(path, replace(supplied, gpus=gpus))[0] if depends else found


def _read(path: Path, supplied: Supplied) -> Configuration:
    sample = Sample(path)
    if sample.has(r"--micro-batch-size|_batch_size\s+\.{3}") and not sample.has("axolotl"):
        return megatron.read(path, supplied)
    is_script = trainer_signature.is_script(sample) and sample.suffix != ".py"
    is_yaml = sample.suffix in (".yaml", ".yml") or trainer_signature.signature(sample)
    if is_script or (is_yaml and sample.suffix not in (".py", ".sh")):
        return trainer.read(path, supplied, is_script=is_script)
    for refusal in COMMANDS["refusals"]:
        if sample.has(refusal["text"]):
            Source(path).stop("import-unsupported", f"this is {refusal['job']}", refusal["fix"])
    if sample.suffix == ".py":
        fix = "Give the command that starts it, or its settings as YAML."
        Source(path).stop("import-unsupported", "Python code is not read", fix)
    try:
        return megatron.read(path, supplied)
    except InputError as error:
        if not error.findings[0].message.startswith(NO_COMMAND):
            raise
    # Variables and included files may hide the arguments of Trainer from the signature.
    return trainer.read(path, supplied, is_script=True)


def _parent_model(checkpoint: str) -> str | None:
    """Return the model of the catalog from which a checkpoint derives, to judge by its name."""
    for pattern, template in KEYS["parents"].items():
        for match in [*re.finditer(pattern, checkpoint.lower()[-_LONGEST_NAME:])][::-1]:
            if known := names.matches(match.expand(template), model_catalog()):
                return known[0]
    return None


def find_model(model: Transformer | str | Path, folder: Path, supplied: Supplied) -> Transformer:
    """Return a model from a local file, the catalog or the Hub, in this order."""
    if isinstance(model, Transformer):
        return model
    paths = [base / model / end for base in (folder, Path()) for end in (hf_config.FILE, "")]
    local = next(filter(supplied.may_read, paths), None)
    known = names.matches(Path(model).name, model_catalog())
    if local is None and len(known) == 1:
        shape = Transformer.model_validate(catalog_entry(model_fields_of, known[0]))
        return with_checkpoint(shape, model) if "/" in str(model) else shape
    if local or (supplied.root is None and hf_config.REPOSITORY.fullmatch(str(model))):
        shape = hf_config.read_checkpoint(local or model)
        return shape.model_copy(update={"name": shape.name or hf_config.name_of(Path(model))})
    message = f"the model {quote(str(model))} is neither in the catalog nor a local folder"
    raise refuse("import-unresolved", message if model else "the file names no model", _NAME_MODEL)


def completed_gpus(configuration: Configuration, gpus: str | None) -> str | None:
    """Return a value of `--gpus`, with the types and counts that the file has and `gpus` lacks."""
    if gpus is None:
        return ",".join(f"{node.gpu}:{node.gpus}" for node in configuration.nodes) or None
    count, per_node = configuration.gpus, configuration.gpus_per_node
    if re.search("[:=,]", gpus):
        return gpus
    if not count:
        message = "the file does not say how many GPUs it runs on"
        raise refuse("gpus-invalid", message, f"Add the count: {quote(gpus + ':8')}.", "gpus")
    if per_node and count > per_node:
        return f"{gpus}:{count // per_node}x{per_node}"
    return f"{gpus}:{count}"


def place(configuration: Configuration, model: Transformer, pools: Mapping[str, int]) -> Placed:
    """Return the job and the plan of a file on pools of so many GPUs; raises `InputError`."""
    layout, remarks = configuration.layout, list(configuration.remarks)
    ranks = _rank_pools(configuration, pools)
    width = layout.tensor * layout.context
    data, spare = divmod(len(ranks), width * layout.pipeline)
    if spare or not data:
        message = f"TP x CP x PP is {width * layout.pipeline}, and there are {len(ranks)} GPUs"
        raise refuse("gpus-invalid", message, "Give a multiple of that product.", "gpus")
    chunks = list(configuration.chunks or [model.layers])
    layers = [sum(chunks[stage :: layout.pipeline]) for stage in range(layout.pipeline)]
    if 0 in layers or len(layers) > MOST_STAGES:
        message = f"a plan has at most {MOST_STAGES} stages, and a layer in each"
        raise refuse("import-unsupported", message, "Divide the layers differently.")
    replicas = ranks[::width]
    stages = tuple(
        Stage(
            hosts=_hosts(replicas[at * data : (at + 1) * data]),
            layers=count,
            tensor=layout.tensor,
            recompute=layout.recompute,
        )
        for at, count in enumerate(layers)
    )
    copies = configuration.state_copies
    shared = ("micro_batch", "interleave", "context", "expert", "expert_tensor", "sharding")
    plan = PipelinePlan(
        stages=stages,
        data=data,
        shard_group=max(data * layout.context // copies, 1) if copies > 1 else layout.shard_group,
        spread=_spread_pools(configuration.nodes, stages),
        **{name: getattr(layout, name) for name in shared},
    )
    assumptions = {
        f"{len(ranks)} GPUs, although the file has {configuration.gpus}": (
            configuration.gpus not in (None, len(ranks))
        ),
        "the layers of a stage are spread evenly over its chunks": chunk_layers(plan) != chunks,
        f"ranks fill the pools in the order {', '.join(dict.fromkeys(ranks))}": len(set(ranks)) > 1,
    }
    remarks += [Remark(kind="assumed", text=text) for text, holds in assumptions.items() if holds]
    job = {"global_batch": replace(layout, data=data).global_batch, **configuration.job}
    return Placed(job, plan, tuple(remarks))


def _rank_pools(configuration: Configuration, pools: Mapping[str, int]) -> list[str]:
    """Return the pool of each rank."""
    stated = [node.pool for node in configuration.nodes for _ in range(node.gpus)]
    for node in configuration.nodes:
        for rank in node.ranks:
            stated[rank] = node.pool
    if stated and all(stated.count(pool) <= pools.get(pool, 0) for pool in set(stated)):
        return stated
    ranks = [pool for pool, gpus in pools.items() for _ in range(gpus)]
    # A script's count is often a default that the launcher replaces; a measured run's is a fact.
    layout = configuration.layout
    data, spare = divmod(len(ranks), layout.stage_gpus * layout.pipeline)
    batch = configuration.job.get("global_batch", 0)
    is_fixed = configuration.step_time or spare or batch % (data * layout.micro_batch)
    return ranks[: configuration.gpus] if is_fixed else ranks


def _spread_pools(nodes: Sequence[Node], stages: Sequence[Stage]) -> tuple[str, ...]:
    """Return the pools of the stages whose ranks an exported script spreads over the nodes."""
    used = {stage.hosts[0].cluster for stage in stages if len(stage.hosts) == 1}
    spread = []
    for pool, own in groupby(nodes, lambda node: node.pool):
        # On consecutive GPUs, the ranks of a pool ascend from node to node.
        ranks = [rank for node in own for rank in node.ranks]
        if pool in used and ranks != sorted(ranks):
            spread.append(pool)
    return tuple(spread)


def _hosts(replicas: Sequence[str]) -> tuple[Host, ...]:
    return tuple(Host(cluster=pool, replicas=len(list(own))) for pool, own in groupby(replicas))
