# A pod as it stands after two repairs: named racks and hosts, two fast spines, a third one reached
# by pairs of slower links of which one is down, and a link that came up at half its rate. Rack B
# can take 400 + 400 + 200 Gbit/s: the four gradient flows need 1200 MB / (125 GB/s) = 9.6 ms when
# split. Unsplit flows need 12 ms: below that the slow link takes none and the others one each.

problem: flow_splitting
schema_version: 2
name: training_pod
source: Worked example

topology:
  kind: leaf_spine
  leaves: [rack-a, rack-b, rack-c]
  spine_groups:
    - {count: 2, link_rate: 400 Gbit/s}
    - {count: 1, link_rate: 200 Gbit/s, parallel_links: 2}
  hosts:
    rack-a: [a0, a1, a2, a3]
    rack-b: [b0, b1, b2, b3]
    rack-c: [c0, c1]
  nic_rate: 400 Gbit/s
  latency: 500 ns
  link_overrides:
    - {leaf: rack-c, spine: spine0, up_rate: 200 Gbit/s, down_rate: 200 Gbit/s}
  failed_links:
    - {leaf: rack-b, spine: spine2, links: 1}

workload:
  splitting: free
  software_overhead: 5 us
  flows:
    - {name: gradients-0, from: a0, to: b0, size: 300 MB}
    - {name: gradients-1, from: a1, to: b1, size: 300 MB}
    - {name: gradients-2, from: a2, to: b2, size: 300 MB}
    - {name: gradients-3, from: a3, to: b3, size: 300 MB}
    - {name: checkpoint-0, from: c0, to: a0, size: 250 MB}
    - {name: checkpoint-1, from: c1, to: a1, size: 250 MB}
    - {name: broadcast, from: b0, to: b1, size: 100 MB}
