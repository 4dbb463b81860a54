unquantised_gradients:
  given: {precision.gradients: [4], policy.frameworks: [any]}
  set: {precision.gradients: [16, 4]}
slow_nic:
  given:
    cluster:
      pools: [{name: gpus, nodes: 4, gpu: H100-80G, nics: [{fabric: ib, profile: NDR, count: 8}]}]
  set:
    cluster.pools[0].nics: [{fabric: office, profile: TCP-25}, {fabric: ib, profile: NDR, count: 8}]
