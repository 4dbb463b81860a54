# All-to-all of 1,024 ranks on racks with 12 uplinks for 32 hosts, whose transport can only split
# messages equally: of the 31,744 messages that leave a rack, 4 are split in three.

problem: flow_splitting
schema_version: 1
name: all_to_all_equal_parts
source: Worked example

topology:
  kind: leaf_spine
  leaves: 32
  spines: 12
  hosts_per_leaf: 32
  link_rate: 400 Gbit/s

workload:
  splitting: equal
  collective:
    operation: all_to_all
    algorithm: direct
    size: 1024 MB
