# 15 flows over 16 spines: perfect balance takes 30 subflows, and 29 gain nothing over 15.
# ../studies/parts_against_time.yaml solves it for every budget.

problem: flow_splitting
schema_version: 2
name: pareto_15x16
source: Worked example
units: normalised

topology: {kind: leaf_spine, leaves: 2, spines: 16, link_rate: 1}

workload:
  flows:
    - {from: leaf0, to: leaf1, size: 1}
    - {from: leaf0, to: leaf1, size: 1}
    - {from: leaf0, to: leaf1, size: 1}
    - {from: leaf0, to: leaf1, size: 1}
    - {from: leaf0, to: leaf1, size: 1}
    - {from: leaf0, to: leaf1, size: 1}
    - {from: leaf0, to: leaf1, size: 1}
    - {from: leaf0, to: leaf1, size: 1}
    - {from: leaf0, to: leaf1, size: 1}
    - {from: leaf0, to: leaf1, size: 1}
    - {from: leaf0, to: leaf1, size: 1}
    - {from: leaf0, to: leaf1, size: 1}
    - {from: leaf0, to: leaf1, size: 1}
    - {from: leaf0, to: leaf1, size: 1}
    - {from: leaf0, to: leaf1, size: 1}

limits: {parts_per_step: 30}
