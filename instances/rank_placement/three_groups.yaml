# Eight nodes in groups of 3, 4 and 1, as Slurm's topology.conf describes them: without cables.
# By name, 40 GB per port leave the groups. A whole stage fits into the group of four, which
# lowers that to 24 GB. This is less traffic between groups; a time needs cables and rates.

problem: rank_placement
schema_version: 2
name: three_groups
description: Two pipeline stages of four nodes on three scheduler groups.
source: Made up, small enough to check by hand.

topology:
  kind: groups
  groups:
    rack1: "gpu[1-3]"
    rack2: "gpu[4-7]"
    rack3: gpu8

workload:
  training: {pipeline: 2, data_size: 8 GB, pipeline_size: 1 GB}
