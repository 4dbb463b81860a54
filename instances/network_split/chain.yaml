problem: network_split
schema_version: 2
name: a chain of three layers
source: Worked example of docs/problems/network_split.md.

layers:
  - {layer: first, device: 10 ms, cloud: 1 ms, output: 100 kB}
  - {layer: second, device: 20 ms, cloud: 2 ms, output: 20 kB}
  - {layer: third, device: 30 ms, cloud: 3 ms, output: 1 kB}
input: 600 kB
uplink: {bandwidth: 10 Mbit/s}
