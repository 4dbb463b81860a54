# Qwen3-30B-A3B on four nodes, of which the last is unreliable.
problem: expert_placement
schema_version: 2
name: flaky_node
source: A made-up cluster and synthetic loads.

model: qwen3-30b-a3b
cluster: {base: dgx_h100, nodes: 4}
limits: {redundant_experts: 64}
workload:
  synthetic: {skew: 0.7, drift: 0.2}

constraints:
  # Every expert has a replica on another node.
  - name: survives node 3
    sum: copies
    where: {node: {not: 3}}
    for_each: [layer, expert]
    at_least: 1
