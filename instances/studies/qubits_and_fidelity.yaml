study: 1
name: What does a second communication qubit gain on the H network?
description: 20 % more throughput at a fidelity of 0.60, three times as much at 0.75, and nothing at 0.80.
instance:
  problem: entanglement_scheduling
  schema_version: 2
  name: h_network_four_demands
  topology: {kind: h, length: 5 km, storage_qubits: 3}
  mode: timetable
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
      - {name: left, from: '0', to: '2', min_fidelity: 0.6, rate: 6.25 Hz}
      - {name: right, from: '3', to: '5', min_fidelity: 0.6, rate: 6.25 Hz}
      - {name: across, from: '0', to: '3', min_fidelity: 0.55, rate: 3.125 Hz}
      - {name: other_side, from: '2', to: '5', min_fidelity: 0.55, rate: 3.125 Hz}
axes:
  fidelity on each side:
    '0.60': {}
    '0.70': {'workload.demands[0].min_fidelity': 0.7, 'workload.demands[1].min_fidelity': 0.7}
    '0.75': {'workload.demands[0].min_fidelity': 0.75, 'workload.demands[1].min_fidelity': 0.75}
    '0.80': {'workload.demands[0].min_fidelity': 0.8, 'workload.demands[1].min_fidelity': 0.8}
  topology.communication_qubits: [1, 2]
show: {rows: fidelity on each side, columns: topology.communication_qubits}
limits: {time: 20 s}
