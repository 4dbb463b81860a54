"""The conditions under which a plan runs, and whether measured runs cover them.

A prediction is more certain if similar runs have been measured. There are two kinds of such runs:

- The user's own *trials* are stored with a digest (hash) of their precision and hardware.
- Published runs gave the *shipped* constants, the calibration that comes with the planner. They
  lack some fine-tuning options, and were slowest on certain GPUs and links.
"""

from planner.models.base.instance import digest
from planner.models.costs.adapters import adapts_experts
from planner.models.costs.uncertainty import slow_hardware
from planner.models.descriptions.shipped import SHIPPED
from planner.models.heterogeneous_training.costs.measured.trials import system_of
from planner.models.heterogeneous_training.costs.places import clusters_of
from planner.models.heterogeneous_training.input.machines import needs_fp16
from planner.models.heterogeneous_training.simulation.iteration import Iteration
from planner.models.heterogeneous_training.simulation.transports import SOCKET
from planner.models.heterogeneous_training.view import View


def gpu_count(iteration: Iteration) -> int:
    """Return the number of GPUs that a plan uses."""
    return sum(layout.stage_gpus for layout in iteration.layouts)


def used_clusters(iteration: Iteration) -> list[int]:
    """Return the indices of the clusters that a plan uses."""
    return sorted(clusters_of(iteration.places))


def clusters_with_shipped_constants(iteration: Iteration) -> list[int]:
    """Return the clusters of a plan that the user has not calibrated."""
    constants = iteration.view.constants
    return [index for index in used_clusters(iteration) if constants[index].name == SHIPPED]


def trains_in_fp16(view: View, iteration: Iteration | None = None) -> bool:
    """Return whether the exported launch file trains in fp16 instead of bf16.

    This depends on the clusters of the plan or, without one, on all that have nodes.
    """
    used = used_clusters(iteration) if iteration else view.nonempty_clusters
    # The launch files of Hugging Face's Trainer and of Megatron-LM can switch to fp16. They do so
    # if one of the GPUs lacks bf16.
    has_fp16 = view.training.uses_trainer or view.training.effective_framework == "megatron"
    return has_fp16 and needs_fp16(view.clusters[index] for index in used)


def conditions_of(iteration: Iteration) -> str:
    """Return a digest of the precision, hardware and use of context parallelism of a plan.

    A trial is stored with this digest, and narrows the error range of all plans that share it.
    """
    view = iteration.view
    used = used_clusters(iteration)
    # A cluster's system is a string that identifies its framework, GPU and calibration.
    conditions = {system_of(view, index) for index in used}

    # The network matters only to a plan that leaves an NVLink domain.
    for index in used:
        gpus_per_domain = view.network.gpus_per_domain[index]
        if len(used) > 1 or gpu_count(iteration) > gpus_per_domain:
            cluster = view.clusters[index]
            for nic in cluster.nics:
                conditions.add(f"{nic.protocol} {nic.count * nic.bandwidth:.3g}")
            for switches in cluster.switches.values():
                conditions |= {f"{switch.tier} {switch.uplinks:.3g}" for switch in switches}

    if iteration.plan.context > 1:
        conditions.add("context parallelism")
    return f"{view.training.precision}-{digest(sorted(conditions))[:8]}"


def has_similar_trial(iteration: Iteration) -> bool:
    """Return whether the plan itself has run, or another plan under the same conditions."""
    if iteration.is_measured:
        return True
    # `scaling` corrects the prediction by the trials of other plans, and lists their digests.
    trial_conditions = iteration.scaling.conditions
    return bool(trial_conditions) and conditions_of(iteration) in trial_conditions


def unfitted_options(view: View) -> list[str]:
    """Return the fine-tuning options of a job that no run behind the shipped constants had."""
    job = view.training
    options = {
        "`offload: optimizer`, which depends on the host's CPUs and PCIe": job.offload != "none",
        "`offload_weights`, which depends on PCIe": job.offload_weights,
        "`int8` weights, which are priced as if dequantised": job.frozen_precision == "int8",
        "`quantised_experts`": job.quantised_experts,
        "adapters on routed experts": job.adapter and adapts_experts(view.transformer, job),
        "`optimizer: muon`": job.optimizer == "muon",
        f"adapters with `framework: {job.framework}`": job.adapter and not job.uses_trainer,
    }
    return [name for name, is_used in options.items() if is_used]


def slow_hardware_of(iteration: Iteration) -> list[str]:
    """Return phrases for the GPUs and links of a plan on which published runs were slowest."""
    gpus = [iteration.view.clusters[index].gpu for index in used_clusters(iteration)]
    names_and_links = [(gpu.name, gpu.link) for gpu in gpus]
    return slow_hardware(names_and_links, gpu_count(iteration), uses_tcp=_uses_tcp(iteration))


def is_launch_bound(iteration: Iteration) -> bool:
    """Return whether a stage spends most of the step in layers that wait for kernel launches."""
    prices = iteration.view.prices
    stage_count = len(iteration.places)
    for index, place in enumerate(iteration.places):
        chunks = iteration.chunk_ranges[index::stage_count]
        kinds = [kind for start, end in chunks for kind in prices.kind_of_layer[start:end]]
        for part in place.parts:
            by_kind = prices.launch_bound_seconds(part.cluster, iteration.layouts[index])
            seconds = iteration.ratio * iteration.batches * sum(by_kind[kind] for kind in kinds)
            if seconds > iteration.time / 2:
                return True
    return False


def _uses_tcp(iteration: Iteration) -> bool:
    """Return whether TCP carries traffic within a cluster, or gradients between clusters."""
    network = iteration.view.network
    transports = iteration.transports
    for cluster in used_clusters(iteration):
        # The path between two nodes of the cluster, on its fastest fabric; `None` without one.
        hop = network.fastest_hop((cluster,))
        is_tcp = hop is not None and network.nics[cluster][hop.fabric].protocol == "tcp"
        if is_tcp and transports.leaves_node(cluster):
            return True

    # `reductions` has the transports between the clusters that share a stage, and `SOCKET` is TCP.
    return SOCKET in transports.reductions
