# Nine workers in three regions. Traffic that leaves Europe is metered, and two links share a cable.
problem: gossip_rates
schema_version: 2
name: metered_regions
source: A made-up network.

topology:
  kind: graph
  bandwidth: 25 Gbit/s
  latency: 1 ms
  edges:
    - [us0, us1]
    - [us1, us2]
    - [us2, us0]
    - [eu0, eu1]
    - [eu1, eu2]
    - [eu2, eu0]
    - [ap0, ap1]
    - [ap1, ap2]
    - [ap2, ap0]
    - {a: us0, b: eu0, bandwidth: 5 Gbit/s, latency: 40 ms}
    - {a: us1, b: eu1, bandwidth: 5 Gbit/s, latency: 45 ms}
    - {a: us2, b: ap0, bandwidth: 2 Gbit/s, latency: 60 ms}
    - {a: eu2, b: ap1, bandwidth: 2 Gbit/s, latency: 80 ms}
message_size: 100 MB
objective: fastest_mixing
budget: {node: 1}

constraints:
  - {name: egress, sum: rate, where: {worker: "eu*", peer: {not: "eu*"}}, at_most: 3 Hz}
  - {name: Atlantic cable, sum: rate, where: {worker: "us*", peer: "eu*"}, at_most: 2 Hz}
