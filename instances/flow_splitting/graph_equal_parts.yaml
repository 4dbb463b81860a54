# Two flows on a small network that can only be split equally.

problem: flow_splitting
schema_version: 2
name: graph_equal_parts
source: Worked example
units: normalised

topology:
  kind: graph
  nodes: [a, b, c]
  links:
    - {a: a, b: b, rate: 1}
    - {a: a, b: b, rate: 1}
    - {a: a, b: c, rate: 1}
    - {a: c, b: b, rate: 1}

workload:
  splitting: equal
  flows:
    - {from: a, to: b, size: 3}
