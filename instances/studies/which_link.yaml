study: 1
name: Which link between the sites is worth doubling?
description: Only the link between B and D, which raises the ring bandwidth from 4 to 5 Gbit/s and utilisation from 50 to 62.4 %.
instance: ../wan_training/four_sites.yaml
axes:
  doubled:
    A-B: {"link.between[0].bandwidth": 4 Gbit/s}
    A-C: {"link.between[1].bandwidth": 20 Gbit/s}
    A-D: {"link.between[2].bandwidth": 10 Gbit/s}
    B-C: {"link.between[3].bandwidth": 16 Gbit/s}
    B-D: {"link.between[4].bandwidth": 8 Gbit/s}
    C-D: {"link.between[5].bandwidth": 2 Gbit/s}
