# Which demands for entangled pairs to admit, by which repeater protocols, and when.
#   planner check FILE    validates this file
#   planner solve FILE    solves it
# `planner schema entanglement_scheduling` lists every field.
problem: entanglement_scheduling
schema_version: 1
name: my_network
description: Four laboratories on two repeaters.

topology:
  kind: graph                   # or star, h, line, symmetric (small networks by name)
  communication_qubits: 1       # default per node
  storage_qubits: 3
  length: 5 km                  # default per link
  nodes:
    - {name: lab_a}
    - {name: lab_b}
    - {name: lab_c}
    - {name: lab_d, storage_qubits: 4}
    - {name: west, end_node: false}
    - {name: east, end_node: false}
  links:
    - {a: lab_a, b: west}
    - {a: lab_b, b: west}
    - {a: lab_c, b: east}
    - {a: lab_d, b: east, length: 10 km}
    - a: west
      b: east
      capabilities:             # if they differ from hardware.capabilities
        - {fidelity: 0.96, rate: 150 Hz}
        - {fidelity: 0.90, rate: 400 Hz}

hardware:
  slot: 10 ms
  storage_time: 5 s             # coherence time of storage qubits (quantum memory)
  communication_time: 1.5 s     # coherence time of communication qubits
  swap_success: 1.0             # 0.5 for a Bell measurement with linear optics
  swap_error: 0.005             # gate and measurement noise of a swap
  link_success: 0.999           # a link keeps trying until it has a pair with this probability
  capabilities:                 # default for links; omit to use NV-centre data by length
    - {fidelity: 0.95, rate: 250 Hz}

protocols:
  routes: 1                     # shortest paths to consider per demand
  most: 4                       # candidate protocols per demand
  fidelity: decohered           # fidelities and rates are those of delivered pairs

workload:
  kind: demands                 # or random, or tasks (rigid protocols)
  demands:                      # `rate` is a mean; for a guarantee add `window: 60 s, confidence: 0.99`
    - {from: lab_a, to: lab_b, min_fidelity: 0.8, rate: 3 Hz, mandatory: true}
    - {from: lab_a, to: lab_c, min_fidelity: 0.7, rate: 1.5 Hz}
    - {from: lab_b, to: lab_d, min_fidelity: 0.7, rate: 1.5 Hz, max_jitter: 0.1 s}
    - {from: lab_c, to: lab_d, min_fidelity: 0.8, rate: 3 Hz}
    - {from: lab_c, to: lab_d, min_fidelity: 0.75, rate: 4.5 Hz}

objective: throughput           # or demands, weight, latency
limits:
  jitter: windows               # zero: strictly periodic; or a time, as in 20 ms
  wrap: false
