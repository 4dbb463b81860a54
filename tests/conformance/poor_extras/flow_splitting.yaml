slow_spine:
  tier: default
  set: &slow_spine
    cluster.fabrics.eth:
      kind: leaf_spine
      leaves: 8
      spine_groups: [{count: 8, link_rate: 400 Gbit/s}, {count: 1, link_rate: 25 Gbit/s}]
slow_spine_for_split_flows:
  given: {workload.routes: per_flow}
  set: *slow_spine
