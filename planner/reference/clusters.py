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
    yield from _gpu_table()
    yield from _cluster_table()
    yield from sections(Cluster, "reference/clusters_and_jobs.md", index, "cluster")
    yield from sections(Job, "reference/clusters_and_jobs.md", index, "job")


def _gpu_table() -> Iterator[str]:
    yield "## GPUs\n"
    yield "[hardware.toml](../../models/descriptions/hardware.toml) cites the sources.\n"
    yield (
        "| name | dense 16, 8, 4 bit TFLOP/s | memory | memory bandwidth | GPU link, per "
        "direction | node that `train --gpus` assumes |"
    )
    yield "|---|---|---|---|---|---|"

    for name, gpu in catalog("gpus").items():
        # A peak is written as a number and a unit, and the heading already has the unit.
        peaks = (gpu[key].split()[0] for key in ("peak", "peak_8bit", "peak_4bit") if key in gpu)
        link = gpu["link_bandwidth"]
        if "link" in gpu:
            link += f" ({gpu['link']})"
        node = gpu["node"]
        node_text = f"{counted(node['gpus'], 'GPU')}, {node['nics']} {node['profile']}"
        cells = (", ".join(peaks), gpu["memory"], gpu["memory_bandwidth"], link, node_text)
        yield f"| `{name}` | {' | '.join(cells)} |"


def _cluster_table() -> Iterator[str]:
    yield "\n## Named clusters\n"
    yield "[clusters.toml](../../models/descriptions/clusters.toml) cites the sources.\n"
    yield "| name | size | NICs of a node |"
    yield "|---|---|---|"

    for name, entry in table("clusters").items():
        if "pool" not in entry:  # Such a machine exists only for `hierarchical_sharding`.
            continue
        (pool,) = Cluster.model_validate(cluster_fields_of(name)).pools
        size = f"{counted(pool.nodes, 'node')} of {pool.gpus_per_node} {pool.gpu.name}"
        nics = ", ".join(f"{nic.count} {nic.profile}" for nic in pool.nics)
        first_alias = entry.get("aliases", ())[:1]
        spellings = "`, `".join([name, *first_alias])
        yield f"| `{spellings}` | {size} | {nics} |"
    yield ""
