problem: entanglement_scheduling
schema_version: 1
name: named
topology: {kind: line, size: 2, length: 12 km}
workload:
  kind: demands
  demands: [{from: "0", to: "1", min_fidelity: 0.7, rate: 2 Hz}]
