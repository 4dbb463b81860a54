problem: entanglement_scheduling
schema_version: 2
name: h_network
description: Two repeaters with two end nodes each, and demands of all kinds between the four.
source: Networks of arXiv 2111.13124, with example hardware and demands.

topology:
  kind: h
  communication_qubits: 1
  storage_qubits: 3

hardware:
  slot: 10 ms
  storage_time: 60 s
  communication_time: 60 s
  link_success: 0.99
  capabilities:
    - {fidelity: 0.88, rate: 60 Hz}    # 8 slots
    - {fidelity: 0.83, rate: 95 Hz}    # 5 slots
    - {fidelity: 0.79, rate: 120 Hz}   # 4 slots
    - {fidelity: 0.75, rate: 160 Hz}   # 3 slots
    - {fidelity: 0.62, rate: 240 Hz}   # 2 slots

workload:
  kind: demands
  demands:
    - {name: left, from: '0', to: '2', min_fidelity: 0.60, rate: 3.125 Hz}
    - {name: right, from: '3', to: '5', min_fidelity: 0.60, rate: 3.125 Hz}
    - {name: across, from: '0', to: '3', min_fidelity: 0.55, rate: 1.5625 Hz}
    - {name: other_side, from: '2', to: '5', min_fidelity: 0.55, rate: 0.78125 Hz}
    - {name: good, from: '0', to: '2', min_fidelity: 0.75, rate: 0.78125 Hz}
    - {name: key, from: '3', to: '5', min_fidelity: 0.77, rate: 0.390625 Hz}
    - {name: steady, from: '2', to: '0', min_fidelity: 0.55, rate: 6.25 Hz, max_jitter: 20 ms}
    - {name: rare, from: '5', to: '0', min_fidelity: 0.55, rate: 0.1953125 Hz, mandatory: true}
    - {name: too_good, from: '0', to: '5', min_fidelity: 0.95, rate: 0.1953125 Hz}
