study: 1
name: Which demands does each fibre cut lose?
description: Cutting the spur loses `telescope` and `timing`. Cutting campus - hospital loses `records`, for which the detour is too noisy at its rate. No other cut loses a demand.
instance:
  problem: entanglement_scheduling
  schema_version: 2
  name: ring_with_spur
  topology:
    communication_qubits: 4
    links:
      - {a: harbour, b: campus, fidelity: 0.96, rate: 200 Hz}
      - {a: campus, b: hospital, fidelity: 0.96, rate: 200 Hz}
      - {a: hospital, b: exchange, fidelity: 0.96, rate: 200 Hz}
      - {a: exchange, b: harbour, fidelity: 0.96, rate: 200 Hz}
      - {a: campus, b: observatory, fidelity: 0.96, rate: 200 Hz}
  hardware: {communication_time: 100 s, storage_time: 100 s}
  workload:
    demands:
      - {name: keys, from: harbour, to: exchange, min_fidelity: 0.8, rate: 4 Hz}
      - {name: records, from: campus, to: hospital, min_fidelity: 0.94, rate: 50 Hz}
      - {name: telescope, from: campus, to: observatory, min_fidelity: 0.8, rate: 1 Hz}
      - {name: timing, from: harbour, to: observatory, min_fidelity: 0.8, rate: 2 Hz}
axes:
  cut: {scenario: single_link_failures}
