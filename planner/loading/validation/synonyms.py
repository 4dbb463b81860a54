"""Suggestions for an unknown key: the field that it misspells, or another tool's name for one.

A key matches a field if the table `SYNONYMS` lists it, or if it is one typing error away. General
string similarity is not used, since `microbatches` resembles `micro_batch_size` but means something
else. The matches are only suggested in error messages, and never accepted in a file.

Names are compared after `fold`, which removes case, spaces and punctuation.
"""

import re
from collections.abc import Container, Iterable

from planner.loading.words import fold

_RATE = "bandwidth bw capacity speed link_bandwidth link_capacity link_speed"
_GPUS = "gpus total_gpus devices world_size ep_size"

SYNONYMS = {
    "schema_version": "version",
    "kind": "type topology",
    "name": "id",
    "file": "path",
    "objective": "goal minimize minimise maximize maximise",
    "limits": "constraints",
    ".cluster": "machine system hardware",
    "cluster.base": "machine system preset",
    "pools": "clusters gpu_pools sites node_groups",
    "nodes": "servers workers vertices",
    "gpu": "gpu_type gpu_model accelerator device",
    "gpus": _GPUS,
    "gpus_per_node": "gpus_per_server gpus_per_host gcds_per_node devices_per_node",
    "nics": "nic network interconnect",
    "trunk": "inter_cluster_bandwidth cross_cluster_bandwidth wan_bandwidth",
    "model.base": "name",
    "parameters": "params",
    "layers": "hidden_layers moe_layers",
    "hidden": "hidden_size hidden_dim d_model",
    "heads": "attention_heads",
    "key_value_heads": "kv_heads query_groups",
    "feed_forward": "ffn_hidden_size intermediate_size",
    "vocabulary": "vocab vocab_size",
    "sequence": "seq_len seq_length sequence_length context_length max_seq_len max_seq_length",
    "global_batch": "global_batch_size batch batch_size train_batch_size gbs",
    "micro_batch": "micro_batch_size mbs per_device_train_batch_size per_device_batch_size",
    "recompute": "recomputation activation_checkpointing gradient_checkpointing checkpointing",
    "tensor": "tp tensor_parallel tensor_parallel_size tensor_model_parallel_size",
    "pipeline": "pp pipeline_parallel pipeline_parallel_size pipeline_model_parallel_size",
    "data": "dp data_parallel data_parallel_size",
    ".precision": "quantization quantisation",
    "job.precision": "dtype",
    "topology": "network graph",
    "fabrics.eth": "fabric network",
    "workload": "traffic",
    "leaves": "leafs leaf_switches tors",
    "spines": "spine_switches",
    "hosts_per_leaf": "gpus_per_leaf nics_per_leaf",
    "link_rate": f"{_RATE} uplink uplink_rate uplink_speed uplink_bandwidth",
    "bandwidth": f"{_RATE} link_rate",
    "nic_rate": "host_bandwidth host_rate nic_bandwidth nic_speed",
    "pairs.rate": "demand bandwidth traffic",
    "failed_links": "failures link_failures down_links",
    "collective.operation": "op type kind",
    "collective.size": "bytes message_size buffer_size",
    "flows.size": "bytes volume",
    "parts_per_flow": "max_splits max_subflows max_paths max_paths_per_flow",
    "experts": "routed_experts logical_experts local_experts",
    "experts_per_token": "top_k experts_per_tok",
    "loads": "load expert_load expert_loads token_counts",
    "tokens_per_pass": "tokens_per_batch tokens_per_step",
    "redundant_experts": "redundant extra_replicas",
    "topology.size": "n nodes",
    "edges": "links",
    "links": "edges",
    "message_size": "model_size payload",
    "budget.total": "total_rate total_budget",
    "demands": "requests",
    "length": "distance link_length",
    "min_fidelity": "target_fidelity fidelity_threshold",
    "demands.rate": "min_rate pairs_per_second throughput",
    "loss_db_per_km": "attenuation attenuation_db_per_km fibre_loss fiber_loss",
    "swap_success": "swap_probability swap_success_probability",
    "slot": "slot_duration slot_length time_slot",
}
"""Other names of a field, separated by spaces. The key `layers` applies to that field anywhere,
`model.base` only inside `model`, and `.cluster` only at the top of the file."""

_ADVICE = {
    ("pools", _GPUS): (
        "A pool has `nodes` times `gpus_per_node` GPUs. For just four, write `cluster: H100:4`."
    ),
    ("pools", "memory gpu_memory memory_per_gpu intra_node_bandwidth nvlink_bandwidth"): (
        "A pool's `gpu` sets it, by its name or as in "
        "`gpu: {base: A100-40G, memory: 40 GB, link_bandwidth: 300 GB/s}` (per direction)."
    ),
    ("pools", "bandwidth inter_node_bandwidth ib_bandwidth nic_bandwidth network_bandwidth"): (
        "A pool's `nics` set the rate between nodes, as in "
        "`nics: [{fabric: eth, protocol: roce, bandwidth: 100 Gbit/s, count: 1}]`."
    ),
    ("job", f"micro_batch {SYNONYMS['micro_batch']} gradient_accumulation_steps grad_accum"): (
        "Remove it, and set `job.global_batch` to micro-batch x accumulation steps x "
        "data-parallel GPUs. The planner chooses the micro-batch and the accumulation."
    ),
    ("job", f"recompute {SYNONYMS['recompute']}"): (
        "Remove it: the planner chooses whether to recompute activations."
    ),
    ("confidence", "pairs deadline"): (
        "Demands recur. For 10 pairs within any 2 s, write "
        "`rate: 5 Hz, window: 2 s, confidence: 0.95`."
    ),
    ("confidence", "priority"): "Write it as `weight`, and set `objective: weight`.",
    ("hardware", "t2 coherence_time memory_lifetime memory_coherence_time"): (
        "There are two coherence times, `hardware.communication_time` and `hardware.storage_time`. "
        "If your qubits are all alike, set both."
    ),
    ("hardware", "memories memory_qubits qubits qubits_per_node memories_per_node"): (
        "A node's `communication_qubits` generate pairs, as SeQUeNCe's memories do, and its "
        "`storage_qubits` only hold them. Set them on a node, or in `topology` for all nodes."
    ),
    ("synthetic", "distribution zipf alpha zipf_alpha zipf_exponent"): (
        "Generated loads are log-normal: `synthetic.skew` is the standard deviation of the log "
        "load, not a Zipf exponent. Give any other distribution as `loads`."
    ),
    ("budget", "per_node per_worker max_rate_per_node node_rate rate_per_node rate_per_worker"): (
        "`budget.clock` limits the exchanges that a worker starts per second, and `budget.node` "
        "its concurrent exchanges."
    ),
}
"""Advice for quantities that have no single field, by (field, names separated by spaces).

The advice applies to an unknown key among the names, if the field is known at the top of the file
or beside that key. The field thus tells which problem and section the user is writing: `pools`
stands for a description of GPU nodes, and `confidence` for a demand in a quantum network."""

_UNITS = {"gbps": "Gbit/s", "mbps": "Mbit/s"} | {
    unit.lower(): unit for unit in ("GB", "GiB", "MB", "MiB", "km", "Hz", "s", "ms", "us")
}
"""The units that may end a key, by their lower-case spelling there."""
_FALSE_FRIENDS = ({"gpu", "gpus"}, {"mode", "model"}, {"mode", "node"}, {"expert", "experts"})
"""Different quantities whose names differ by one letter."""
_COUNT_OR_UNIT = re.compile(f"^(num|n|number_of)_|_(count|{'|'.join(_UNITS)})$", re.I)
"""The affix in keys such as `num_layers`, `gpu_count` and `bandwidth_gbps`."""
_SHORTEST_TYPO = 4
"""The fewest letters that a word needs to be recognisable with one of them wrong."""


def is_synonym(key: str, path: tuple[str | int, ...]) -> bool:
    """Return whether `key` is a name of the field at `path`, such as `num_layers` of `layers`.

    A path lists the keys and list positions from the top, as in `("cluster", "pools", 0, "gpu")`.
    """
    # The top of the file counts as a section with an empty name. Positions in lists are ignored.
    steps = ["", *(step for step in path if isinstance(step, str))]
    field = steps[-1]
    field_in_section = ".".join(steps[-2:])

    names = [field, *SYNONYMS.get(field, "").split(), *SYNONYMS.get(field_in_section, "").split()]
    return _is_one_of(key, names)


def advice_on_key(key: str, context: Container[str]) -> str:
    """Return advice on an unknown key, given the names of the fields around it; "" if none."""
    for (field, names), advice in _ADVICE.items():
        if field in context and _is_one_of(key, names.split()):
            return advice
    return ""


def unit_in(key: str) -> str | None:
    """Return the unit that ends a key such as `bandwidth_gbps`."""
    return _UNITS.get(key.rpartition("_")[2].lower())


def _is_one_of(key: str, names: Iterable[str]) -> bool:
    """Return whether a key is one of some names, as it is or without a count or unit affix."""
    bare = _COUNT_OR_UNIT.sub("", key)
    if fold(bare) == "gpu" and bare != key:
        bare = "gpus"  # `gpu_count` is a number, and `gpu` a type.
    return any(fold(name) in (fold(key), fold(bare)) for name in names)


def is_typo(key: str, field: str) -> bool:
    """Return whether at most one insertion, deletion, substitution or swap gives `field`."""
    short, long = sorted((fold(key), fold(field)), key=len)
    if short == long:
        return True
    if len(long) < _SHORTEST_TYPO or {short, long} in _FALSE_FRIENDS:
        return False

    # Skip the common prefix. The one error must then be at the start of what remains.
    start = 0
    while start < len(short) and short[start] == long[start]:
        start += 1
    short_rest = short[start:]
    long_rest = long[start:]

    is_insertion = long_rest[1:] == short_rest
    is_substitution = long_rest[1:] == short_rest[1:]
    is_swap = long_rest[:2][::-1] == short_rest[:2] and long_rest[2:] == short_rest[2:]
    return is_insertion or is_substitution or is_swap


def meant_field(path: tuple[str | int, ...], fields: Iterable[str]) -> str | None:
    """Return which of `fields` the unknown key at `path` means, or `None`; synonyms come first."""
    key = str(path[-1])
    others = [name for name in fields if name != key]
    meant = [name for name in others if is_synonym(key, (*path[:-1], name))]
    meant += [name for name in others if is_typo(key, name)]
    return next(iter(meant), None)
