"""Warnings on values that a plan depends on, but that the instance does not really give.

These are the bandwidth between the GPUs of a node, and the sizes of layers in measured `profiles`.
"""

from collections.abc import Iterator

from planner.models.base.evaluation import PlanWarning
from planner.models.base.quantities import RATE
from planner.models.base.readable import readable
from planner.models.descriptions.hardware import LINK_LIMITS, measured_link_setting
from planner.models.heterogeneous_training.costs.interconnect.topology import INSIDE
from planner.models.heterogeneous_training.input.machines import Gpu
from planner.models.heterogeneous_training.simulation.iteration import Iteration


def assumed_link_warnings(iteration: Iteration) -> Iterator[PlanWarning]:
    """Warn if the time depends on a bandwidth between a node's GPUs that was not measured."""
    default_bandwidth = Gpu.model_fields["link_bandwidth"].default
    for index in sorted(_clusters_using_gpu_links(iteration)):
        cluster = iteration.view.clusters[index]
        field = f"clusters[{index}].gpu.link_bandwidth"
        # There is no warning for a measured bandwidth, or for a GPU that is described as one die of
        # a package with its own bandwidth.
        if cluster.gpu.has_measured_rate or cluster.gpu.package:
            continue

        if cluster.gpu.link in LINK_LIMITS:
            # On PCIe or a mesh, the given bandwidth is only an upper limit, and `LINK_LIMITS` says
            # why. The cost model for whole layouts already deducts a loss on PCIe.
            reason = LINK_LIMITS[cluster.gpu.link]
            if cluster.gpu.link == "pcie" and iteration.view.costs.prices_layouts:
                reason += " A typical loss is priced, so the true time may be shorter or longer."
            yield PlanWarning(
                code="gpu-link-assumed",
                field=field,
                message=f"GPUs in a node of `{cluster.name}` are assumed to communicate at up to "
                f"{readable(cluster.gpu.link_bandwidth, RATE)}. "
                f"{reason} Give the bus bandwidth that nccl-tests "
                f"measures: `{measured_link_setting(cluster.gpu.name)}`.",
            )
            continue

        # A bandwidth that equals the default was probably not given. The default is the rate of an
        # A100, however, so it is right for a GPU of that name.
        is_a100 = "a100" in cluster.gpu.name.lower()
        if cluster.gpu.link_bandwidth == default_bandwidth and not is_a100:
            yield PlanWarning(
                code="gpu-link-assumed",
                field=field,
                message=f"GPUs in a node of `{cluster.name}` are assumed to communicate at "
                f"{readable(default_bandwidth, RATE)}, as over an A100's NVLink; PCIe is far "
                f"slower. Set `{field}`, or `gpu.name: A100` if that is the GPU.",
            )


def _clusters_using_gpu_links(iteration: Iteration) -> set[int]:
    """Return the clusters whose `gpu.link_bandwidth` enters the iteration time."""
    view = iteration.view
    used: set[int] = set()
    if view.sailor_fits:  # Bandwidth curves from the Sailor simulator replace all links.
        return used

    for place, stage in zip(iteration.places, iteration.stages, strict=True):
        for part in place.parts:
            per_node = view.clusters[part.cluster].gpus_per_node
            # Gradient synchronisation uses the link only if replicas share a node.
            has_tensor_traffic = stage.collectives > 0 and per_node > 1
            has_gradient_traffic = stage.sync > 0 and part.replicas > 1 and per_node > place.tensor
            if has_tensor_traffic or has_gradient_traffic:
                used.add(part.cluster)

    # Pipeline sends use the link too if they stay within an NVLink domain. The lists differ in
    # length: the last stage has no send, unless interleaving adds further ones.
    for place, boundary in zip(iteration.places, iteration.boundaries, strict=False):
        if boundary.fabric == INSIDE and boundary.link_time > 0:
            used.update(part.cluster for part in place.parts)
    return used


def missing_size_warnings(iteration: Iteration) -> Iterator[PlanWarning]:
    """Warn of each profile in use that leaves one of the sizes of its layers at zero throughout."""
    view = iteration.view
    if view.model:  # The sizes then follow from the model, not from profiles.
        return

    # What each field of a profiled layer is needed for.
    effects = {
        "parameters": "model state and gradient synchronisation",
        "activations": "activation memory",
    }
    if len(iteration.places) > 1:
        effects["output"] = "transfers between stages"

    used_keys = _used_profiles(iteration)
    for index, (key, profile) in enumerate(view.profiles.items()):
        if key not in used_keys:
            continue
        missing = [
            name for name in effects if not any(getattr(layer, name) for layer in profile.layers)
        ]
        if missing:
            uncounted = ", ".join(effects[name] for name in missing)
            names = ", ".join(f"`{name}`" for name in missing)
            yield PlanWarning(
                code="profile-size-missing",
                field=f"profiles[{index}].layers",
                message=f"Counted as zero: {uncounted}. Add {names} to `profiles[{index}].layers`.",
            )


def _used_profiles(iteration: Iteration) -> set[tuple[str, int, int]]:
    """Return the keys of the profiles that a plan uses: name, TP degree and micro-batch size."""
    view = iteration.view
    keys = set()
    for place in iteration.places:
        for part in place.parts:
            # A profile for the cluster takes precedence over one for its GPU type.
            cluster = view.clusters[part.cluster]
            key = (cluster.name, place.tensor, iteration.plan.micro_batch)
            if key not in view.profiles:
                key = (cluster.gpu.name, place.tensor, iteration.plan.micro_batch)
            keys.add(key)
    return keys
