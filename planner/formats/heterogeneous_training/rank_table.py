"""Every rank of a plan with its host, its role and its fabrics."""

from pathlib import Path
from typing import TYPE_CHECKING

from planner.formats.format import Format
from planner.formats.frameworks.launch.ranks import HOSTS_OPTION, PROBLEMS, Launch, save
from planner.formats.json_text import json_text
from planner.formats.options import Options

if TYPE_CHECKING:
    from planner.models.heterogeneous_training import Instance
    from planner.results.result import Result

FORMAT = Format(
    name="rank-table",
    summary="The host, GPU, stage, replica and process group fabrics of each rank, as JSON.",
    problems=PROBLEMS,
    suffixes=(".json",),
    write="planner.formats.heterogeneous_training.rank_table:write",
    options=HOSTS_OPTION,
)


def write(result: "Result", instance: "Instance", path: Path, options: Options) -> list[Path]:
    """Write the ranks; a fabric is `null` where there is no such transfer or it is not known.

    Context and expert ranks are listed only if the plan has several.
    """
    from planner.models.heterogeneous_training.costs.interconnect.topology import INSIDE

    launch = Launch(result, instance, "A rank table", options)
    view, costs, rows = launch.view, launch.costs, []
    nodes = {node[0].host: number for number, node in enumerate(launch.nodes(may_renumber=True))}
    degrees = {
        "context_rank": launch.plan.context,
        "expert_rank": launch.plan.expert,
        "expert_tensor_rank": launch.plan.expert_tensor,
    }
    for number, rank in enumerate(launch.ranks()):
        at, place, ring = (
            view.index[rank.cluster],
            costs.places[rank.stage],
            costs.stages[rank.stage].ring,
        )
        nic = launch.nic(at, (at,)) if place.tensor > view.network.width[at] else None
        rows.append(
            {
                "rank": number,
                "node_rank": nodes[rank.host],
                **{name: x for name, x in rank._asdict().items() if degrees.get(name) != 1},
                "host": rank.host if launch.pools[rank.cluster].hosts else None,
                "tensor_fabric": nic.fabric if nic else INSIDE,
                "data_fabric": ring.fabric if ring else None,
                "data_spans_clusters": len(place.parts) > 1,
                "pipeline_fabric": costs.boundaries[rank.stage].fabric
                if rank.stage < len(costs.boundaries)
                else None,
            }
        )
    return save(
        path, json_text({"nnodes": len(nodes), "world_size": len(rows), "ranks": rows}) + "\n"
    )
