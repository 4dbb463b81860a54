"""What a prediction takes for granted about the network and the software, in sentences."""

import math
from collections import defaultdict
from collections.abc import Iterator
from itertools import combinations

from planner.models.base.quantities import DURATION, LINK_RATE, RATE
from planner.models.base.readable import Aside, counted, readable
from planner.models.descriptions.variants import FeatureName
from planner.models.heterogeneous_training.input.machines import Cluster
from planner.models.heterogeneous_training.instance import HeterogeneousTraining

_LINKS = {"switch": "NVLink", "mesh": "a mesh", "pcie": "PCIe", "measured": "a measured link"}
_WITHOUT_RUNS: tuple[FeatureName, ...] = (
    "sparse_attention",
    "linear_attention",
    "mamba",
    "latent_experts",
    "full_attention_heads",
)


def assumptions(instance: HeterogeneousTraining) -> tuple[str, ...]:
    """Return the assumptions of an instance with a `model`, as it is after all overrides."""
    pools = [pool for pool in instance.clusters if pool.nodes]
    is_one_node = sum(pool.nodes for pool in pools) == 1
    return (
        *(_pool(pool, has_network=not is_one_node) for pool in pools),
        *(() if is_one_node else _network(instance)),
        *_software(instance),
        *without_published_runs(instance),
        *_measurements(instance),
    )


def without_published_runs(instance: HeterogeneousTraining) -> Iterator[str]:
    """Yield what the likely range takes from other kinds of job."""
    view = instance.view
    if view.corrections.timed:
        return
    if len({view.clusters[at].gpu.name for at in view.alive}) > 1:
        yield Aside(
            "The likely range comes from clusters with one GPU type; a mixed one may be slower."
        )
    features = view.transformer.features
    if layers := [features[name].phrase for name in _WITHOUT_RUNS if name in features]:
        yield f"No run behind the likely range has {' or '.join(layers)}."


def expert_headroom(instance: HeterogeneousTraining) -> Iterator[str]:
    """Yield the expert load to which a search is restricted; at 1 it excludes no plan."""
    load = instance.view.training.effective_expert_load
    if load > 1 and instance._has_expert_parallelism:
        yield (
            f"The search and its bound cover plans with memory for {load:g} times the mean expert "
            "load (job.expert_load)."
        )


def _measurements(instance: HeterogeneousTraining) -> Iterator[str]:
    known = instance.view.corrections
    if not (known.timed or known.speeds):
        yield "GPU efficiency is fitted to published runs, unless a pool gives its `calibration`."
    if known.speeds:
        speeds = zip(instance.clusters, known.pool_speeds(), strict=True)
        listed = (f"{pool.name} {f'{x:.2f}' if x else 'unknown'}" for pool, x in speeds)
        yield f"The layers are divided by measured over predicted speed: {', '.join(listed)}."
    if known.timed:
        pools = " Runs across pools do not scale a plan within one." * (len(instance.clusters) > 1)
        yield (
            f"Untried layouts are scaled by measured over predicted time, from "
            f"{counted(len(known.timed), 'run')}: that of their TP, PP, EP and FSDP, or else the "
            f"median.{pools}"
        )
    if math.isfinite(known.common_share):
        yield "Layouts that need about as much memory as a failed run are excluded."


def how_to_change(instance: HeterogeneousTraining) -> str:
    """Return examples of options that change the assumptions of this job."""
    training = instance.view.training
    hardware, software = "job.memory_share=0.95", "job.overlap_tensor=true"
    if sum(pool.nodes for pool in instance.clusters) > 1:
        has_many_nics = any(nic.count > 4 for nic in instance.clusters[0].nics)
        hardware = f"'cluster.pools[0].nics[0].count={4 if has_many_nics else 8}'"
    if training.adapter:
        software = "'job.adapter.targets=[q,v]'"
    elif training.uses_trainer:
        software = "job.kernels=fused"
    pools = instance.clusters
    is_small = sum(pool.gpus for pool in pools) == 1 or all(x.gpu.link == "pcie" for x in pools)
    suits_trl = is_small and training.effective_framework == "megatron"
    trl = "To fine-tune with TRL, add --framework transformers. Also: " if suits_trl else ""
    return f"{trl}for example --set {hardware} or --set {software}; see also --save-instance FILE"


def _pool(pool: Cluster, *, has_network: bool) -> str:
    parts = [f"{counted(pool.nodes, 'node')} of {pool.gpus_per_node} {pool.gpu.name}"]
    if package := pool.gpu.package:
        rate = readable(package.bandwidth, RATE)
        parts.append(f"each GPU one of the {package.dies} dies of a package ({rate} inside)")
    if pool.gpus_per_domain > 1:
        link = f"{_LINKS[pool.gpu.link]} at {readable(pool.gpu.link_bandwidth, RATE)}"
        is_rack = pool.gpus_per_domain > pool.gpus_per_node
        parts.append(f"{link} in domains of {pool.gpus_per_domain} GPUs" if is_rack else link)
    if has_network:
        nics = " and ".join(nic.description for nic in pool.nics if nic.count)
        parts.append(f"per node {nics}" if nics else "no NICs")
    return f"{pool.name}: {', '.join(parts)}."


def _network(instance: HeterogeneousTraining) -> Iterator[str]:
    view = instance.view
    shares = sorted(
        {round(100 * nic.efficiency) for at in view.alive for nic in view.network.nics[at].values()}
    )
    tiers = sorted(
        {x.tier for pool in view.clusters for each in pool.switches.values() for x in each}
    )
    if shares:
        share = f"{shares[0]} to {shares[-1]}" if len(shares) > 1 else shares[0]
        limit = "every link's rate" if tiers else "every NIC's rate at once"
        yield Aside(f"The fabric carries {share} % of {limit}; no other job uses it.")
    if tiers:
        yield f"Oversubscribed {' and '.join(tiers)} uplinks slow only what crosses them."
        yield from (_oversubscription(instance, tier) for tier in tiers)
    if tiers and instance._is_written("cluster.fabrics"):
        yield "`cluster.nodes` selects nodes without recabling; a pool's `nodes` changes the site."
    if tiers or instance._is_written("cluster.fabrics"):
        yield (
            "Ranks follow the cluster's order of hosts, stage by stage, and routing balances the "
            "uplinks. ECMP hashing is slower: `planner compare` prices it on the export "
            "`flow-splitting`."
        )
    if tiers or instance._is_written("cluster.groups"):
        yield "The order of hosts is fixed; to improve it, use `planner export rank-placement`."
    if any(nic.protocol == "slingshot" for at in view.alive for nic in view.clusters[at].nics):
        yield "Collectives use Slingshot through the libfabric plugin; without it they use TCP."
    ways: dict[str, list[str]] = {}
    pairs = list(combinations(view.alive, 2))
    for pair in pairs:
        names = " and ".join(view.clusters[at].name for at in pair)
        ways.setdefault(_way(instance, pair), []).append(names)
    for way, between in ways.items():
        who = "All pools" if len(between) == len(pairs) > 1 else "Pools " + "; ".join(between)
        is_default = not (instance.links or tiers) and all(map(view.network.hop, pairs))
        yield Aside(f"{who} {way}.") if is_default else f"{who} {way}."


def _oversubscription(instance: HeterogeneousTraining, tier: str) -> str:
    nodes, load = defaultdict[object, float](float), defaultdict[object, float](float)
    for pool in instance.clusters:
        for nic in pool.nics:
            for switch in (x for x in pool.switches.get(nic.fabric, ()) if x.tier == tier):
                below = min(switch.gpus / pool.gpus_per_node, pool.nodes)
                nodes[nic.fabric, switch.name] += below
                load[nic.fabric, switch.name] += below * nic.count * nic.bandwidth / switch.uplinks
    most = counted(math.ceil(max(nodes.values(), default=0)), "node")
    ratio = max([1, *load.values()])
    return f"The job has up to {most} per {tier}, oversubscribed up to {ratio:.3g}:1."


def _way(instance: HeterogeneousTraining, pair: tuple[int, int]) -> str:
    """Return how two pools reach each other, as the end of a sentence."""
    hop = instance.view.network.hop(pair)
    if hop is None:
        return "cannot reach each other"
    names = {instance.clusters[at].name for at in pair}
    if not any({link.a, link.b} == names for link in instance.links):
        is_blocking = any(hop.fabric in instance.clusters[at].switches for at in pair)
        limit = "through its uplinks" if is_blocking else "with no bottleneck between them"
        return f"share the fabric `{hop.fabric}`, {limit}"
    trunk = f"a trunk of {readable(hop.trunk, LINK_RATE)}, " if hop.trunk < float("inf") else ""
    return f"are linked on `{hop.fabric}`: {trunk}{readable(hop.latency, DURATION)} one way"


def _switches(instance: HeterogeneousTraining) -> Iterator[str]:
    training = instance.view.training
    switches = ["flash_attention", "sequence_parallel", "overlap_gradients", "overlap_tensor"]
    has_experts = bool(instance.view.transformer.moe_layers)
    switches += ["overlap_experts"] * has_experts
    on = [name for name in switches if getattr(training, name)]
    off = [name for name in switches if name not in on]
    if training.cuda_graphs == "none":
        off.append("cuda_graphs")
    else:
        on.append(f"{training.cuda_graphs} cuda_graphs")
    if training.recompute_modules:
        on.append(f"recomputation of {' and '.join(training.recompute_modules)}")
    yield f"On: {', '.join(on) or 'nothing'}. Off: {', '.join(off) or 'nothing'}."
    if has_experts:
        is_stock = training.dispatcher == "alltoall"
        others = "; deepep and hybridep need a library of their own" * is_stock
        yield f"Experts use the dispatcher {training.dispatcher}{others}."


def _samples(instance: HeterogeneousTraining) -> str:
    training = instance.view.training
    if training.packing or not training.mean_sequence:
        return "Full sequences"
    spread = f"{100 * training.sequence_variation:g} % (job.sequence_variation)"
    return f"Batches padded to their longest sample, lengths that vary by {spread}"


def _software(instance: HeterogeneousTraining) -> Iterator[str]:
    training = instance.view.training
    if training.uses_trainer:
        place = " on the host" if training.offload == "optimizer" else ""
        yield (
            f"{_samples(instance)}, {training.effective_loss} loss, {training.effective_kernels} "
            f"kernels, {training.optimizer}{place}."
        )
        if size := training.frozen_encoder:
            yield f"A frozen encoder adds {size / 1e6:,.0f}M weights, but no time or activations."
    else:
        yield from map(Aside, _switches(instance))
    yield from expert_headroom(instance)
    if training.effective_framework == "megatron" and (margin := training.megatron_fsdp_margin):
        yield Aside(
            f"ZeRO-2 and ZeRO-3 are charged {100 * margin:g} % more time (megatron_fsdp_margin)."
        )
    parameter = "trained parameter" if training.adapter else "parameter"
    yield Aside(
        f"Bytes per {parameter}: {training.parameter_bytes:g} weight, {training.gradient_bytes:g} "
        f"gradient, {training.optimizer_bytes:g} optimizer. A plan may allocate "
        f"{100 * instance.limits.memory_share:.3g} % of a GPU's memory"
        + (", and reserve all but 1.5 GiB." if instance.limits.reserved else ".")
    )
