problem: expert_placement
schema_version: 2
name: loads 6 slots
description: Greedy packing, largest first, gives 8 + 5 + 4 = 17, although 8 + 7 + 0 = 6 + 5 + 4.
source: Worked example, small enough to check by hand.

topology: {gpus: 2}
workload:
  loads: [[8, 7, 6, 5, 4, 0]]
