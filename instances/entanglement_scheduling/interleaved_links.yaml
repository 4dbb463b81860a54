problem: entanglement_scheduling
schema_version: 2
name: interleaved_links
description: >
  One attempt in every 4 slots leaves gaps of 2 slots at the repeater. The links of the other demand
  fit into two of them, one after the other, but no protocol that makes them without a break does.
source: Worked example.

topology:
  kind: line
  size: 3

hardware:
  slot: 10 ms
  link_success: 0.99
  capabilities:
    - {fidelity: 0.95, rate: 300 Hz}   # 2 slots

workload:
  kind: demands
  demands:
    - {name: near, from: '0', to: '1', min_fidelity: 0.9, rate: 24.8 Hz}
    - {name: far, from: '0', to: '2', min_fidelity: 0.8, rate: 6.2 Hz}

limits: {jitter: zero}
