problem: entanglement_scheduling
schema_version: 2
name: chicago
description: >
  Memory allocation: seven routers around Chicago share 105 communication qubits. An even allocation
  gives each 15, although the routers that swap need far more than those at the edge.
source: >
  The question is that of the SeQUeNCe paper, arXiv 2009.12000. Links and demands are our own.
  Lengths are 1.3 times the distance between the districts; a link's rate is 400 Hz less 0.2 dB per
  km over half of its length.

topology:
  kind: graph
  qubit_budget: 105
  storage_qubits: 0
  nodes:
    - {name: Loop}
    - {name: Evanston}
    - {name: HydePark}
    - {name: SouthChicago}
    - {name: Lemont}
    - {name: Batavia}
    - {name: Naperville}
  links:
    - a: Loop
      b: Evanston
      length: 25 km
      capabilities: [{fidelity: 0.95, rate: 225 Hz}]
    - a: Loop
      b: HydePark
      length: 13 km
      capabilities: [{fidelity: 0.95, rate: 297 Hz}]
    - a: HydePark
      b: SouthChicago
      length: 9 km
      capabilities: [{fidelity: 0.95, rate: 325 Hz}]
    - a: Loop
      b: Lemont
      length: 50 km
      capabilities: [{fidelity: 0.95, rate: 126 Hz}]
    - a: Loop
      b: Naperville
      length: 58 km
      capabilities: [{fidelity: 0.95, rate: 105 Hz}]
    - a: Lemont
      b: Naperville
      length: 22 km
      capabilities: [{fidelity: 0.95, rate: 241 Hz}]
    - a: Naperville
      b: Batavia
      length: 21 km
      capabilities: [{fidelity: 0.95, rate: 247 Hz}]

hardware:
  slot: 10 ms
  swap_success: 0.7
  communication_time: 1.3 s
  link_success: 0.9

protocols:
  fidelity: decohered

objective: demands

workload:
  kind: demands
  demands:
    - {from: Evanston, to: HydePark, min_fidelity: 0.7, rate: 30 Hz}
    - {from: Evanston, to: Lemont, min_fidelity: 0.7, rate: 30 Hz}
    - {from: Evanston, to: Batavia, min_fidelity: 0.7, rate: 30 Hz}
    - {from: HydePark, to: Lemont, min_fidelity: 0.7, rate: 30 Hz}
    - {from: HydePark, to: Batavia, min_fidelity: 0.7, rate: 30 Hz}
    - {from: SouthChicago, to: Loop, min_fidelity: 0.7, rate: 30 Hz}
    - {from: SouthChicago, to: Lemont, min_fidelity: 0.7, rate: 30 Hz}
    - {from: Lemont, to: Batavia, min_fidelity: 0.7, rate: 30 Hz}
    - {from: Loop, to: Batavia, min_fidelity: 0.7, rate: 30 Hz}
    - {from: Loop, to: Lemont, min_fidelity: 0.7, rate: 30 Hz}
