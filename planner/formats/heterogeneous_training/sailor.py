"""Layers profiled by Sailor (Strati et al., SOSP 2025), with its fits of the network.

`profiles_MODEL.json` is `[gpu][micro_batch][tensor][layer] = [forward, backward, update]`. Next to
it are `layers_MODEL.json` (`[tensor][layer]`, counts of 4-byte floats) and `network_inter.json`
(`[gpu][count][gpu][count]`). A file of zones has such a table for each `[zone][zone]`.
"""

from itertools import groupby, product
from pathlib import Path
from typing import Any

from planner.formats.accounting import note_unused_keys, unknown_keys
from planner.formats.format import Format
from planner.formats.options import Options
from planner.formats.sample import Match, Sample
from planner.formats.source import Source, whole
from planner.formats.yaml_writer import InstanceData
from planner.models.base.quantities import LINK_RATE

FORMAT = Format(
    name="sailor",
    summary=(
        "Sailor's `profiles_MODEL.json`, with `layers_MODEL.json` and `network_inter.json` "
        "in its folder."
    ),
    problems=("heterogeneous_training",),
    suffixes=(".json",),
    read="planner.formats.heterogeneous_training.sailor:read",
    signature="planner.formats.heterogeneous_training.sailor:signature",
    required=("gpus",),
    options={
        "gpus": "number of GPUs of each type, as in A100-40:32,V100-16:96 (required)",
        "zones": (
            "file with the network fits between zones, in the same folder; `gpus` then has the "
            "form A100-40@ZONE:32"
        ),
        "global_batch": "global batch size in sequences (default: 1024)",
        "bandwidth": (
            "network bandwidth per node; plans are then timed with a 1F1B schedule (default: "
            "timed as in Sailor's simulator)"
        ),
    },
)

_GIBIBYTES = {"RTX-2080": 11, "RTX-3090": 24, "Titan-RTX": 24}
"""Nodes of these have eight GPUs. Others have four, and their memory ends their name."""


def _parsed(path: Path) -> Any:
    return Source(path).json(f"Give {FORMAT.summary}", keys=None)


def _clusters(options: Options, known: list[str], zones: list[str]) -> list[dict[str, Any]]:
    found = []
    for word in options.text("gpus", "").split(","):
        cluster, _, number = (part.strip() for part in word.partition(":"))
        name, _, zone = cluster.partition("@")
        if zone not in (zones or [""]):
            fix = f"Write NAME@ZONE:COUNT, with a zone of {', '.join(zones) or 'the file `zones`'}."
            raise options.refuse("gpus", f"`{word}` is not in a known zone", fix)
        width, count = 8 if name in _GIBIBYTES else 4, whole(number)
        memory = _GIBIBYTES.get(name) or whole(name.rpartition("-")[2])
        if name not in known or not memory or not count or (count > width and count % width):
            fix = (
                "Write a comma-separated list of NAME:COUNT for whole nodes, with names from "
                f"{', '.join(known)}."
            )
            raise options.refuse("gpus", f"`{word}` is not a count of profiled GPUs", fix)
        found.append(
            {
                "name": cluster,
                "nodes": max(1, count // width),
                "gpus_per_node": min(count, width),
                "gpu": {"name": name, "memory": f"{memory} GiB"},
            }
        )
    return found


def _layers(times: Any, sizes: Any, micro_batch: int) -> list[dict[str, Any]]:
    rows = [
        {
            **{
                name: f"{x} s"
                for name, x in zip(("forward", "backward", "update"), times[at], strict=True)
            },
            "parameters": sizes[at]["params_floats"],
            "activations": f"{4 * micro_batch * sizes[at]['act_mem_floats']} B",
            "output": f"{4 * micro_batch * sizes[at]['act_output_floats']} B",
        }
        for at in sorted(times, key=int)
    ]
    return [{"count": len(list(alike)), **row} for row, alike in groupby(rows)]


def _fits(network: Any, names: list[str]) -> list[dict[str, Any]]:
    ends = [(name, *name.partition("@")[::2]) for name in names]
    return [
        {
            "sender": a,
            "senders": int(senders),
            "receiver": b,
            "receivers": int(receivers),
            "coefficients": fit,
        }
        for (a, gpu, zone), (b, other, there) in product(ends, ends)
        for senders, row in (network[zone][there] if zone else network)[gpu].items()
        for receivers, fit in row.get(other, {}).items()
    ]


def signature(sample: Sample) -> Match:
    """Match three times per layer, nested by GPU, micro-batch size and TP degree."""
    level = r'\s*\{\s*"\d+"\s*:'
    times = r"\s*\[[^\[\],]+,[^\[\],]+,[^\[\],]+\]"
    return Match.of(sample.has(rf'\A\s*\{{\s*"[^"]+"\s*:(?:{level}){{3}}{times}'))


def read(source: Path, options: Options) -> InstanceData:
    """Return the profiles of the GPUs asked for; raises `InputError` for files of another form."""
    profiles = _parsed(source)
    sizes = _parsed(source.with_name("layers_" + source.name.removeprefix("profiles_")))
    if "zones" in options and "bandwidth" in options:
        raise options.refuse("zones", "it cannot be combined with `bandwidth`", "Give one of them.")
    fits = source.parent / options.text("zones", "network_inter.json")
    network = None if "bandwidth" in options else _parsed(fits)
    zones = list(network) if "zones" in options and isinstance(network, dict) else []
    clusters = _clusters(options, list(profiles) if isinstance(profiles, dict) else [], zones)
    values: dict[str, Any] = {
        "problem": "heterogeneous_training",
        "schema_version": 1,
        "name": source.stem.removeprefix("profiles_"),
        "source": f"{source.name} (Sailor)",
        "clusters": clusters,
        "training": {
            "global_batch": options.whole("global_batch", 1024, least=1, most=65_536),
            "pad": True,
            "parameter_bytes": 4,
            "optimizer_bytes": 16,
        },
        "search": {"per_stage": ["tensor"], "mixed_stages": True},
    }
    widest = {x["gpu"]["name"]: 0 for x in clusters}
    for cluster in clusters:
        gpu = cluster["gpu"]["name"]
        widest[gpu] = max(widest[gpu], cluster["gpus_per_node"])
    try:
        values["profiles"] = [
            {
                "gpu": gpu,
                "tensor": int(tensor),
                "micro_batch": int(batch),
                "layers": _layers(times, sizes[tensor], int(batch)),
            }
            for gpu, width in widest.items()
            for batch, by_tensor in profiles[gpu].items()
            for tensor, times in by_tensor.items()
            if int(tensor) <= width
        ]
        if network is not None:
            values |= {
                "limits": {"memory_share": 1},
                "sailor_network": _fits(network, [each["name"] for each in clusters]),
            }
    except (AttributeError, KeyError, TypeError, ValueError) as error:
        message = (
            f"{error} is missing in" if isinstance(error, KeyError) else "unexpected structure in"
        )
        Source(source).stop(
            "import-syntax",
            f"{message} this file or one next to it",
            "Give the files of one model; if there is no network fit, give the option `bandwidth`.",
        )
    read = ("params_floats", "act_mem_floats", "act_output_floats", *widest)
    unused = [*unknown_keys(sizes, read, levels=2), *(gpu for gpu in profiles if gpu not in read)]
    note_unused_keys(unused, is_warning=False)
    for cluster in clusters if network is None else ():
        rate = options.quantity("bandwidth", LINK_RATE, "")
        cluster["nics"] = [{"fabric": "eth", "protocol": "tcp", "bandwidth": f"{rate} B/s"}]
    return InstanceData(values)
