"""The generated part of the page on clusters and jobs: the catalogs, then the fields."""

from collections.abc import Iterator

from planner.models.base.readable import counted
from planner.models.descriptions.cluster import Cluster, cluster_fields_of
from planner.models.descriptions.hardware import catalog
from planner.models.descriptions.job import Job
from planner.models.descriptions.tables import table
from planner.reference.entries import Index
from planner.reference.fields import sections


def clusters_and_jobs(index: Index) -> Iterator[str]:
    """Yield the Markdown lines."""
    yield "## GPUs\n"
    yield "[hardware.toml](../../models/descriptions/hardware.toml) cites the sources.\n"
    yield (
        "| name | dense 16, 8, 4 bit TFLOP/s | memory | memory bandwidth | GPU link, per "
        "direction | node that `train --gpus` assumes |"
    )
    yield "|---|---|---|---|---|---|"
    for name, gpu in catalog("gpus").items():
        peaks = (gpu[key].split()[0] for key in ("peak", "peak_8bit", "peak_4bit") if key in gpu)
        link = gpu["link_bandwidth"] + (f" ({gpu['link']})" if "link" in gpu else "")
        usual = gpu["node"]
        node = f"{counted(usual['gpus'], 'GPU')}, {usual['nics']} {usual['profile']}"
        cells = (", ".join(peaks), gpu["memory"], gpu["memory_bandwidth"], link, node)
        yield f"| `{name}` | {' | '.join(cells)} |"
    yield "\n## Named clusters\n"
    yield "[clusters.toml](../../models/descriptions/clusters.toml) cites the sources.\n"
    yield "| name | size | NICs of a node |"
    yield "|---|---|---|"
    for name, entry in table("clusters").items():
        if "pool" in entry:
            (pool,) = Cluster.model_validate(cluster_fields_of(name)).pools
            size = f"{counted(pool.nodes, 'node')} of {pool.gpus_per_node} {pool.gpu.name}"
            nics = ", ".join(f"{nic.count} {nic.profile}" for nic in pool.nics)
            spellings = "`, `".join([name, *entry.get("aliases", ())[:1]])
            yield f"| `{spellings}` | {size} | {nics} |"
    yield ""
    yield from sections(Cluster, "reference/clusters_and_jobs.md", index, "cluster")
    yield from sections(Job, "reference/clusters_and_jobs.md", index, "job")
