problem: entanglement_scheduling
schema_version: 2
name: three_regions_zero_jitter
description: Three separate regions of four nodes, all strictly periodic.
source: Drawn at random.

topology:
  kind: graph
  nodes:
    - {name: a0}
    - {name: a1}
    - {name: a2}
    - {name: a3}
    - {name: b0}
    - {name: b1}
    - {name: b2}
    - {name: b3}
    - {name: c0}
    - {name: c1}
    - {name: c2}
    - {name: c3}
  links:
    - {a: a0, b: a1}
    - {a: a1, b: a2}
    - {a: a2, b: a3}
    - {a: b0, b: b1}
    - {a: b1, b: b2}
    - {a: b2, b: b3}
    - {a: c0, b: c1}
    - {a: c1, b: c2}
    - {a: c2, b: c3}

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
    - {from: a0, to: a3, min_fidelity: 0.6, rate: 3.125 Hz}
    - {from: a2, to: a1, min_fidelity: 0.6, rate: 12.5 Hz}
    - {from: a1, to: a3, min_fidelity: 0.55, rate: 3.125 Hz}
    - {from: a0, to: a3, min_fidelity: 0.65, rate: 3.125 Hz}
    - {from: a1, to: a2, min_fidelity: 0.6, rate: 6.25 Hz}
    - {from: a3, to: a1, min_fidelity: 0.65, rate: 12.5 Hz}
    - {from: b3, to: b1, min_fidelity: 0.65, rate: 5 Hz}
    - {from: b1, to: b3, min_fidelity: 0.65, rate: 2.5 Hz}
    - {from: b3, to: b2, min_fidelity: 0.55, rate: 5 Hz}
    - {from: b3, to: b1, min_fidelity: 0.65, rate: 5 Hz}
    - {from: b2, to: b3, min_fidelity: 0.55, rate: 2.5 Hz}
    - {from: b2, to: b3, min_fidelity: 0.65, rate: 10 Hz}
    - {from: c2, to: c1, min_fidelity: 0.55, rate: 4.76 Hz}
    - {from: c0, to: c3, min_fidelity: 0.55, rate: 4.76 Hz}
    - {from: c0, to: c3, min_fidelity: 0.65, rate: 4.76 Hz}
    - {from: c0, to: c2, min_fidelity: 0.65, rate: 4.76 Hz}
    - {from: c0, to: c1, min_fidelity: 0.55, rate: 4.76 Hz}
    - {from: c2, to: c1, min_fidelity: 0.6, rate: 2.38 Hz}

limits: {jitter: zero}
