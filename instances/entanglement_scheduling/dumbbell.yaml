problem: entanglement_scheduling
schema_version: 2
name: dumbbell
description: >
  Six laboratories and two repeaters share 40 memories. Standing reservations serve every demand if
  the repeaters get 12 each; an even allocation gives them 5.
source: Our own example.

topology:
  qubit_budget: 40
  storage_qubits: 0
  length: 10 km
  links:
    - {a: a, b: west, fidelity: 0.97, rate: 120 Hz}
    - {a: b, b: west, fidelity: 0.97, rate: 80 Hz}
    - {a: c, b: west, fidelity: 0.97, rate: 100 Hz}
    - {a: west, b: east, fidelity: 0.97, rate: 60 Hz}
    - {a: east, b: x, fidelity: 0.97, rate: 120 Hz}
    - {a: east, b: y, fidelity: 0.97, rate: 90 Hz}
    - {a: east, b: z, fidelity: 0.97, rate: 70 Hz}
hardware: {communication_time: 2 s, swap_success: 0.8}
objective: demands
workload:
  demands:
    - {from: a, to: x, min_fidelity: 0.75, rate: 10 Hz}
    - {from: b, to: y, min_fidelity: 0.75, rate: 10 Hz}
    - {from: c, to: z, min_fidelity: 0.75, rate: 10 Hz}
    - {from: a, to: b, min_fidelity: 0.75, rate: 20 Hz}
    - {from: x, to: y, min_fidelity: 0.75, rate: 20 Hz}
    - {from: b, to: c, min_fidelity: 0.75, rate: 20 Hz}
    - {from: y, to: z, min_fidelity: 0.75, rate: 20 Hz}
    - {from: a, to: z, min_fidelity: 0.75, rate: 10 Hz}
