study: 1
name: How many qubits does the Chicago network need?
description: Admitted demands by the total of communication qubits.
instance: ../entanglement_scheduling/chicago.yaml
axes:
  topology.qubit_budget: [25, 35, 45]
limits: {time: 10 s}
