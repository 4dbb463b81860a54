study: 1
name: Faster Ethernet NICs, or a faster trunk between the clusters?
description: The step takes 15.5 s; a trunk four times as fast gives 14.5 s, and NICs four times as fast give 15.0 s. With 10 Gbit/s NICs, no trunk gets below 19.1 s.
instance: ../heterogeneous_training/ib_roce_7b5.yaml
axes:
  nics:
    10 Gbit/s: {"clusters[0].nics[1].bandwidth": 10 Gbit/s, "clusters[1].nics[1].bandwidth": 10 Gbit/s}
    25 Gbit/s: {"clusters[0].nics[1].bandwidth": 25 Gbit/s, "clusters[1].nics[1].bandwidth": 25 Gbit/s}
    100 Gbit/s: {"clusters[0].nics[1].bandwidth": 100 Gbit/s, "clusters[1].nics[1].bandwidth": 100 Gbit/s}
  links[0].trunk: [10 Gbit/s, 25 Gbit/s, 100 Gbit/s, 400 Gbit/s]
show: {rows: "links[0].trunk", columns: nics, value: iteration_time}
