# Eight rings leave each leaf on eight uplinks, so the NICs and the links are both full.
- {set: {"cluster.pools[0].nodes": 64}, objective: rises}
- {set: {"cluster.pools[0].nodes": 5}, objective: falls}
- {set: {"cluster.pools[0].gpu": A100-80G}, objective: rises}  # Its NVLink is slower than eight NICs.
- {set: {"cluster.pools[0].gpus_per_node": 16}, objective: rises}
- {set: {"cluster.pools[0].nics[0].profile": RoCE-200}, objective: rises}
- {set: {"cluster.pools[0].nics[0].count": 4}, objective: rises}
- {set: {"cluster.pools[0].nics[0].count": 4, workload.collective.operation: all_to_all}, objective: rises}
- {set: {"cluster.pools[0].nics[0].efficiency": 0.7}, objective: rises}
- {set: {cluster.fabrics.eth.leaves: 4}, objective: same, limited_by: {workload.collective.operation: all_to_all}}
- {set: {cluster.fabrics.eth.spines: 4}, objective: rises}
- {set: {cluster.fabrics.eth.spines: 16}, objective: same, limited_by: {cluster.fabrics.eth.link_rate: 200 Gbit/s, workload.routes: per_flow}}
- {set: {cluster.fabrics.eth.link_rate: 200 Gbit/s}, objective: rises}
- {set: {cluster.fabrics.eth.parallel_links: 2}, objective: same, limited_by: {cluster.fabrics.eth.spines: 4}}
- {set: {cluster.fabrics.eth.failed_links: [[leaf2, spine0]]}, objective: rises}
- {set: {cluster.fabrics.eth.rails: {count: 8}}, objective: same, limited_by: {cluster.fabrics.eth.spines: 4}}
- {set: {cluster.fabrics.eth.latency: 1 us}, objective: rises, metric: alpha_beta_time}
- set:
    cluster.fabrics.eth.kind: fat_tree
    cluster.fabrics.eth.pods: 2
    cluster.fabrics.eth.cores_per_spine: 1
    cluster.fabrics.eth.core_rate: 200 Gbit/s
    workload.routes: per_flow
  objective: rises
- {set: {workload.routes: per_flow}, objective: same, limited_by: {cluster.fabrics.eth.spines: 6}}
- {set: {workload.routes: per_target}, objective: same, limited_by: {cluster.fabrics.eth.spines: 6}}
- {set: {workload.splitting: free}, objective: unused, says: "only `routes: per_flow` can split"}
- {set: {workload.splitting: equal}, objective: unused, says: "only `routes: per_flow` can split"}
- {set: {workload.splitting: whole}, objective: same, limited_by: {cluster.fabrics.eth.spines: 6, workload.routes: per_flow}}
- {set: {workload.congestion_threshold: 0.7}, objective: unused, says: "for rates on a graph"}
- {set: {workload.software_overhead: 5 us}, objective: rises, metric: alpha_beta_time}  # NCCL takes 3.4 us.
- {set: {workload.startup.ring_step: 5 us}, objective: rises, metric: alpha_beta_time}
- {set: {workload.collective.operation: all_gather}, objective: falls}
- {set: {workload.collective.operation: reduce_scatter}, objective: falls}
- {set: {workload.collective.operation: all_to_all}, objective: rises}
- {set: {workload.collective.algorithm: direct}, objective: rises}
- {set: {workload.collective.algorithm: halving_doubling}, objective: rises}
- {set: {workload.collective.algorithm: double_binary_tree}, objective: rises}
- {set: {workload.collective.size: 2 GB}, objective: rises}
- {set: {workload.collective.ranks: 32}, objective: falls}
- {set: {workload.collective.placement: striped}, objective: rises}
- {set: {workload.collective.stride: 8}, objective: rises}
- {set: {workload.collective.per_nic: false}, objective: rises}
- {set: {workload.collective.step: 3}, objective: falls}
- {set: {"cluster.pools[0].nics[0].fabric": ib}, objective: refused, says: no NIC is on a fabric}
- {set: {constraints: [{name: drain, sum: share, at_most: 0}]}, objective: refused, says: traffic}
