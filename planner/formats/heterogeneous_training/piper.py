"""The input of Piper (Tarnawski et al., NeurIPS 2021): a graph of layers, in bytes and seconds."""

from graphlib import CycleError, TopologicalSorter
from pathlib import Path
from typing import Any

from planner.formats.format import Format
from planner.formats.options import Options
from planner.formats.sample import Match, Sample
from planner.formats.source import Source
from planner.formats.yaml_writer import InstanceData

FORMAT = Format(
    name="piper",
    summary="A Piper input file: the layer graph with its `TMPCs`, and the devices, as JSON.",
    problems=("heterogeneous_training",),
    suffixes=(".json",),
    read="planner.formats.heterogeneous_training.piper:read",
    signature="planner.formats.heterogeneous_training.piper:signature",
)
_KEYS = (
    *("maxDevices", "maxMemoryPerDevice", "bandwidth", "mbsInBatch"),
    *("edges", "sourceId", "destId", "communicationCost"),
    *("nodes", "id", "name", "timePerSample", "parameterSize", "memoryUsageA", "memoryUsageB"),
)


def _word(text: object) -> str:
    return "_".join(str(text).replace(",", " ").replace(";", " ").split())


def _layers(given: Any) -> list[dict[str, Any]]:
    names = {str(x["id"]): _word(f"{x.get('name', 'layer')} {x['id']}") for x in given["nodes"]}
    inputs: dict[str, dict[str, float]] = {name: {} for name in names.values()}
    for edge in given["edges"]:
        into, source = inputs[names[str(edge["destId"])]], names[str(edge["sourceId"])]
        if source in into:
            raise ValueError(source)
        into[source] = edge["communicationCost"]
    layers = [
        {
            "name": (name := names[str(node["id"])]),
            "inputs": {other: f"{size} B" for other, size in inputs[name].items()},
            "variants": [
                {
                    "name": _word(x["id"]),
                    "tensor": int(tensor),
                    "time": f"{x['timePerSample']} s",
                    "weights": f"{x['parameterSize']} B",
                    "activations": f"{x['memoryUsageA']} B",
                    "memory": f"{x['memoryUsageB']} B",
                    # Bytes, in spite of their names.
                    "sync": {
                        names[other]: f"{size} B"
                        for other, size in (x["syncTimeFw"] | x["syncTimeBw"]).items()
                        if size
                    },
                }
                for tensor, variants in node["TMPCs"].items()
                for x in variants
            ],
        }
        for node in given["nodes"]
    ]
    order: dict[object, int] = {
        x: at for at, x in enumerate(TopologicalSorter(inputs).static_order())
    }
    return sorted(layers, key=lambda layer: order[layer["name"]])


def signature(sample: Sample) -> Match:
    """Match the key `TMPCs`, or the keys that describe the devices."""
    return Match.of(sample.has_keys("TMPCs|maxMemoryPerDevice"))


def read(source: Path, options: Options) -> InstanceData:
    """Return the graph, each layer after its inputs; raises `InputError` for another form."""
    file, fix = Source(source), "Give Piper's JSON: `nodes` with `TMPCs`, `edges`, and the devices."
    given = file.json(fix, _KEYS, {"TMPCs": 1, "syncTimeFw": 1, "syncTimeBw": 1})
    try:
        graph = {
            "devices": given["maxDevices"],
            "memory": f"{given['maxMemoryPerDevice']} B",
            "bandwidth": f"{given['bandwidth']} B/s",
            "micro_batches": given["mbsInBatch"],
            "layers": _layers(given),
        }
    except KeyError as error:
        file.stop("import-syntax", f"the key or node {error} is missing", fix)
    except CycleError as error:
        file.stop("import-syntax", f"{error.args[1][0]} is on a cycle", "Give forward edges only.")
    except (AttributeError, TypeError, ValueError):
        message = "this is not JSON with a list of nodes and one of distinct edges"
        file.stop("import-syntax", message, fix)
    head = {"problem": "heterogeneous_training", "schema_version": 1, "name": source.stem}
    return InstanceData({**head, "source": f"{source.name} (Piper)", "graph": graph})
