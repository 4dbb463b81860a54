# A bank and a laboratory share a ring of four repeaters, under three contracts.
problem: entanglement_scheduling
schema_version: 2
name: contracts
source: A made-up network.

mode: reservations
objective: weight
hardware: {swap_error: 0.01, capabilities: [{fidelity: 0.96, rate: 100 Hz}]}
topology:
  nodes:
    - {name: north, end_node: false, communication_qubits: 6}
    - {name: east, end_node: false, communication_qubits: 6}
    - {name: south, end_node: false, communication_qubits: 6}
    - {name: west, end_node: false, communication_qubits: 6}
    - {name: a, communication_qubits: 4}
    - {name: b, communication_qubits: 4}
    - {name: c, communication_qubits: 4}
    - {name: d, communication_qubits: 4}
  links: [
    [north, east], [east, south], [south, west], [west, north],
    [a, north], [b, east], [c, south], [d, west]]
workload:
  demands:
    - {name: bank0, from: a, to: c, min_fidelity: 0.7, rate: 2 Hz, weight: 5}
    - {name: bank1, from: a, to: b, min_fidelity: 0.7, rate: 2 Hz, weight: 4}
    - {name: bank2, from: c, to: d, min_fidelity: 0.7, rate: 2 Hz, weight: 4}
    - {name: bank3, from: a, to: d, min_fidelity: 0.7, rate: 2 Hz, weight: 3}
    - {name: lab0, from: b, to: d, min_fidelity: 0.7, rate: 2 Hz, weight: 1}
    - {name: lab1, from: b, to: c, min_fidelity: 0.7, rate: 2 Hz, weight: 1}
    - {name: lab2, from: a, to: c, min_fidelity: 0.7, rate: 2 Hz, weight: 1}

constraints:
  - {name: research, sum: admitted, where: {demand: "lab*"}, at_least: 2}
  - {name: trusted sites, sum: visits, where: {demand: bank0, node: east}, at_most: 0}
  - name: both or neither
    sum: admitted
    terms: [{where: {demand: bank1}}, {where: {demand: bank2}, times: -1}]
    equals: 0
