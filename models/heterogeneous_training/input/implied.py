"""The defaults of a job with a `model` that depend on its framework, GPUs and NICs.

They cannot be the defaults of the classes, which jobs with `profiles` use.
"""

from collections.abc import Iterator
from itertools import product

from planner.models.heterogeneous_training.input.fields import Fields, Training
from planner.models.heterogeneous_training.input.machines import (
    Nic,
    deepep_requirement,
    needs_fp16,
    runs_deepep,
)


def with_software_defaults[Given: Fields](given: Given) -> Given:
    """Return the instance with the settings of its launch files on, unless these are given."""
    training = given.training
    if given.model is None or training is None:
        return given

    unset = [name for name in _usual_settings(given, training) if getattr(training, name) is None]
    if training.is_quantised and needs_fp16(given.clusters):
        unset.append("wide_adapters")  # Loss scaling cannot train 16-bit adapters.
    if not unset:
        return given
    training = training.model_copy(update=dict.fromkeys(unset, True))
    return given.model_copy(update={"training": training})


def _usual_settings(given: Fields, training: Training) -> Iterator[str]:
    """Yield the fields of `training` that are on by default for this job."""
    yield from ("as_exported", "outer_sharding", "native_loss")
    if training.uses_trainer and needs_fp16(given.clusters):
        yield "efficient_attention"
    if training.effective_framework == "deepspeed" and needs_fp16(given.clusters):
        yield "loss_scaling"


def with_deepep_groups[Given: Fields](given: Given) -> Given:
    """Return the instance with `deepep_groups` on, where that is the default."""
    training = given.training
    if given.model is None or training is None or training.deepep_groups is not None:
        return given
    if not (given.model.experts and _limits_deepep_groups(given, training)):
        return given
    training = training.model_copy(update={"deepep_groups": True})
    return given.model_copy(update={"training": training})


def _limits_deepep_groups(given: Fields, training: Training) -> bool:
    """Return whether the search keeps to the expert groups that stock DeepEP runs."""
    if not training.uses_stock("deepep"):
        return False

    # A measured plan has run, if only with a port.
    framework = training.effective_framework
    for run, cluster in product(given.measurements, given.clusters):
        ranks = run.plan.expert * run.plan.expert_tensor
        if cluster.name in run.plan.clusters and deepep_requirement(cluster, ranks, framework):
            return False

    # Where DeepEP runs in no group, avoiding it would silently give up expert parallelism.
    return any(runs_deepep([each], framework) for each in given.clusters if each.nodes)


def with_nccl_performance[Given: Fields](given: Given) -> Given:
    """Give each NIC the efficiency and latency that NCCL's rings reach, unless these are given."""

    def under_nccl(nic: Nic) -> Nic:
        # In schema version 1, a NIC without a `profile` has the general defaults of its class.
        if given.schema_version == 1 and nic.profile is None and nic.protocol != "slingshot":
            return nic
        return nic.under_nccl()

    clusters = tuple(
        cluster.model_copy(update={"nics": tuple(map(under_nccl, cluster.nics))})
        for cluster in given.clusters
    )
    return given.model_copy(update={"clusters": clusters})
