problem: entanglement_scheduling
schema_version: 2
name: two_tasks_zero_jitter
description: One qubit, two tasks of 3 slots every 8 and every 12; no strictly periodic schedule has both.
source: Worked example.

topology:
  kind: graph
  nodes:
    - {name: memory, communication_qubits: 1, storage_qubits: 0}

workload:
  kind: tasks
  tasks:
    - {name: a, period: 8, length: 3, busy: {memory-C0: [[0, 3]]}, mandatory: true}
    - {name: b, period: 12, length: 3, busy: {memory-C0: [[0, 3]]}, mandatory: true}

limits:
  jitter: zero
