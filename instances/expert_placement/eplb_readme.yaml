problem: expert_placement
schema_version: 1  # this problem's one example of version 1; write 2 in new files
name: eplb readme
description: The example from EPLB's README, with its hierarchical policy.
source: README of github.com/deepseek-ai/EPLB (MIT), commit d52c72d.

model: {groups: 4}
topology: {gpus: 8, nodes: 2}
workload:
  loads:
    - [90, 132, 40, 61, 104, 165, 39, 4, 73, 56, 183, 86]
    - [20, 107, 104, 64, 19, 197, 187, 157, 172, 86, 16, 27]
limits: {redundant_experts: 4, groups_on_nodes: true}
