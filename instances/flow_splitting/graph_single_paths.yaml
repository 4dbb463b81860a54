# Every flow takes one path. Placed longest first, each on its least busy path, they take longer.

problem: flow_splitting
schema_version: 2
name: graph_single_paths
source: Worked example
units: normalised

topology:
  kind: graph
  nodes: [a, b, c, d]
  links:
    - {a: a, b: b, rate: 1}
    - {a: a, b: c, rate: 1}
    - {a: b, b: d, rate: 1}
    - {a: c, b: d, rate: 1}

workload:
  splitting: whole
  flows:
    - {from: a, to: d, size: 3}
    - {from: a, to: d, size: 3}
    - {from: a, to: d, size: 2}
    - {from: a, to: d, size: 2}
    - {from: a, to: d, size: 2}
