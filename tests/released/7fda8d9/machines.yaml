study: 1
instance: hierarchical_sharding/named.yaml
axes:
  topology.cluster: [dgx_a100, dgx_b200]
