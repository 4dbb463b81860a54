problem: entanglement_scheduling
schema_version: 2
name: chain_3_hops_065
description: One pair over 3 hops of 5 km at a fidelity of 0.65, as soon as possible.
source: Settings of the hardware profile `nv` at 5 km; lengths in answers.toml.

topology:
  kind: line
  size: 4
  length: 5 km

# As in arXiv 2111.13124, for comparison with it: decoherence is reported but not enforced.
hardware: {links: nv, slot: 10 ms}
protocols: {fidelity: ideal}

workload:
  kind: demands
  demands:
    - {name: chain, from: '0', to: '3', min_fidelity: 0.65, rate: 0.1953125 Hz}

# Every demand is admitted; the objective is the sum of the protocol lengths, in slots.
objective: latency
