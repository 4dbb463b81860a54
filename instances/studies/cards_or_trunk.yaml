study: 1
name: Faster Ethernet NICs, or a faster trunk between the clusters?
description: The step takes 16.7 s. A trunk four times as fast gains nothing, NICs four times as fast give 15.8 s, and both together 15.1 s.
instance: ../heterogeneous_training/ib_roce_7b5.yaml
axes:
  nics:
    10 Gbit/s: {"cluster.pools[0].nics[1].bandwidth": 10 Gbit/s, "cluster.pools[1].nics[1].bandwidth": 10 Gbit/s}
    25 Gbit/s: {"cluster.pools[0].nics[1].bandwidth": 25 Gbit/s, "cluster.pools[1].nics[1].bandwidth": 25 Gbit/s}
    100 Gbit/s: {"cluster.pools[0].nics[1].bandwidth": 100 Gbit/s, "cluster.pools[1].nics[1].bandwidth": 100 Gbit/s}
  cluster.links[0].trunk: [10 Gbit/s, 25 Gbit/s, 100 Gbit/s, 400 Gbit/s]
show: {rows: "cluster.links[0].trunk", columns: nics, value: iteration_time}
