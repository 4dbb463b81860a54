"""Builds what the importers of real clusters write: a cluster description, or a training job.

Both take values from the user's `Options`. Its methods `text`, `whole` (an integer) and `quantity`
parse one option or return the given default, and `refuse` builds the error for an option.
A job's *nodes* are the servers that it runs on.
"""

import logging
from collections.abc import Iterable, Mapping, Sequence
from fractions import Fraction

from pydantic_core import PydanticCustomError

from planner.formats.accounting import note
from planner.formats.fabrics.hosts import HOST_OPTIONS
from planner.formats.fabrics.units import size_text
from planner.formats.options import Options
from planner.formats.yaml_writer import InstanceData
from planner.models.base.field_errors import fix_of
from planner.models.base.quantities import SIZE
from planner.models.descriptions.hardware import look_up
from planner.models.descriptions.hostlist import MAX_HOSTS, hostlist

DEFAULT_GPU = "H100-80G"
DEFAULT_GPUS_PER_NODE = 8

CLUSTER_OPTIONS = {
    "gpu": f"for a cluster description: the GPU model (default: {DEFAULT_GPU})",
    "gpus_per_node": f"for a cluster description: GPUs per node (default: {DEFAULT_GPUS_PER_NODE})",
}
JOB_OPTIONS = {
    "nodes": "training: nodes of the job (default: all servers that fill equal stages)",
    "pipeline": "training: pipeline stages (default: 1)",
    "expert_group": "training: consecutive nodes that exchange tokens all-to-all (default: 1)",
    "data_size": "training: bytes per port and step in the data-parallel ring (default: 8 GB)",
    "pipeline_size": "training: bytes per port and step to the next stage (default: 500 MB)",
    "expert_size": "training: bytes per port and step to the expert group; needs `expert_group`",
}
# `HOST_OPTIONS` are `hosts` and `hostfile`, with which the user lists the job's servers.
TRAINING_OPTIONS = HOST_OPTIONS | JOB_OPTIONS

log = logging.getLogger(__name__)


def refuse_unused(options: Options, names: Iterable[str], needed: str) -> None:
    """Refuse the first of these options that is given; `needed` says when it applies."""
    for name in names:
        if name in options:
            raise options.refuse(name, f"it applies only {needed}", "Leave it out, or change that.")


def training_workload(options: Options, hosts: Sequence[str]) -> dict[str, object]:
    """Return the field `workload`, `{"training": ...}`, of a job on some of these servers.

    A size that is needed and not given gets a default and a warning. Raises `InputError`
    (`option-value`).
    """
    pipeline = options.whole("pipeline", 1, least=1, most=MAX_HOSTS)
    nodes = _job_nodes(options, len(hosts), pipeline)
    expert_group = options.whole("expert_group", 1, least=1, most=MAX_HOSTS)

    fix = "Change it, or choose the job's servers with `hosts` or `nodes`."
    if nodes % pipeline:
        message = f"{nodes} nodes cannot be divided into {pipeline} equal stages"
        raise options.refuse("pipeline", message, fix)
    stage_nodes = nodes // pipeline
    if stage_nodes % expert_group:
        message = f"a stage of {stage_nodes} nodes has no equal groups of {expert_group}"
        raise options.refuse("expert_group", message, fix)

    def size(name: str, default: str) -> str:
        if name not in options:
            log.warning("warning: assumed `%s=%s`; give your job's value", name, default)
        return size_text(Fraction(options.quantity(name, SIZE, default)))

    training: dict[str, object] = {"hosts": hostlist(hosts)}
    if "nodes" in options or nodes < len(hosts):
        training["nodes"] = nodes

    # With one node per stage, there is no data-parallel ring between nodes.
    if stage_nodes > 1 or "data_size" in options:
        training["data_size"] = size("data_size", "8 GB")

    if pipeline > 1:
        training |= {"pipeline": pipeline, "pipeline_size": size("pipeline_size", "500 MB")}
    else:
        refuse_unused(options, ["pipeline_size"], "with `pipeline` above 1")

    if expert_group == 1:
        refuse_unused(options, ["expert_size"], "with `expert_group` above 1")
    elif "expert_size" in options:
        # The option is given, so the empty default is never read.
        training |= {"expert_group": expert_group, "expert_size": size("expert_size", "")}
    else:
        raise options.refuse("expert_group", "its traffic is missing", "Add `expert_size`.")
    return {"training": training}


def _job_nodes(options: Options, servers: int, pipeline: int) -> int:
    """Return the job's number of nodes, which is the option `nodes` if that is given.

    Otherwise the job takes all `servers`. If the user has not listed them, the number is rounded
    down to a multiple of `pipeline`, so that the stages are equal.
    """
    is_chosen = any(name in options for name in ("nodes", *HOST_OPTIONS))
    spare = 0
    if not is_chosen and pipeline <= servers:
        spare = servers % pipeline
    if spare:
        note(f"The job takes {servers - spare} of {servers} servers, for {pipeline} equal stages.")
    return options.whole("nodes", servers - spare, least=1, most=servers)


def cluster_data(
    options: Options,
    pools: Sequence[Mapping[str, object]],
    fields: Mapping[str, object],
    *,
    header: Iterable[str] = (),
    comments: Mapping[str, str] | None = None,
) -> InstanceData:
    """Return a `kind: cluster` description.

    Parameters
    ----------
    options
        With `CLUSTER_OPTIONS`; one that is not given gets a default, a comment and a warning.
    pools
        The fields of each pool, without `gpu` and `gpus_per_node`.
    fields
        The cluster's other fields, such as `name`, `source`, `fabrics` and `hosts`.
    header, comments
        Comments for the YAML file: those at its top, and those of single fields, by field name.
    """
    refuse_unused(options, JOB_OPTIONS, "with `workload=training`")

    gpu = options.text("gpu", DEFAULT_GPU)
    try:
        look_up("gpus", gpu)  # This only checks that the catalog has the model.
    except PydanticCustomError as error:
        raise options.refuse("gpu", error.message(), fix_of(error)) from None
    gpus_per_node = options.whole("gpus_per_node", DEFAULT_GPUS_PER_NODE, least=1, most=64)
    gpu_fields = {"gpu": gpu, "gpus_per_node": gpus_per_node}

    comments = dict(comments or {})
    assumed = [f"`{name}={value}`" for name, value in gpu_fields.items() if name not in options]
    if assumed:
        text = f"assumed {' and '.join(assumed)}, because the file does not describe the GPUs"
        log.warning("warning: %s", text)
        comments["pools"] = f"The import {text}. {comments.get('pools', '')}"

    pools_with_gpus = [{**pool, **gpu_fields} for pool in pools]
    values = {"kind": "cluster", "schema_version": 1, "pools": pools_with_gpus}
    return InstanceData(values | dict(fields), header=header, comments=comments)
