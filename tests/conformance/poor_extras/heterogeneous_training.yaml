slow_nic:
  set:
    cluster.pools[0].nics:
      - {fabric: office, profile: TCP-25}
      - {fabric: ib, profile: NDR, count: 8}
      - {fabric: eth, profile: TCP-100}
    cluster.pools[1].nics:
      - {fabric: office, profile: TCP-25}
      - {fabric: roce, profile: RoCE-200, count: 2}
      - {fabric: eth, profile: TCP-100}
weak_pool:
  tier: slow
  append:
    cluster.pools:
      - {name: spare, nodes: 1, gpus_per_node: 2, gpu: L4-24G, nics: [{fabric: eth, profile: TCP-100}]}
