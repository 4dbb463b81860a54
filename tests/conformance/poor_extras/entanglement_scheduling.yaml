poor_memory:
  tier: default
  given:
    topology: {length: 20 km, links: [[a, hub], [b, hub]], storage_qubits: 1}
    hardware.single_click.detection: 0.05
    hardware.storage_time: 500 ms
    workload.demands: [{from: a, to: b, min_fidelity: 0.7, rate: 6 Hz}]
  set: {topology.storage_qubits: 3}
# At 14 km the repeaters are nearly full, so any waste costs a demand.
slow_setting:
  given: &full {topology.length: 14 km}
  append: {hardware.single_click.bright: [0.002]}
noisy_setting:
  given: *full
  append: {hardware.single_click.bright: [0.6]}
slow_link:
  given: *full
  append: {topology.links: [[a, e, {length: 200 km}]]}
noisy_shortcut:
  given: *full
  append: {topology.links: [[a, d, {length: 1 km, fidelity: 0.55, rate: 1 Hz}]]}
slow_demand:
  given: *full
  append: {workload.demands: [{from: a, to: e, min_fidelity: 0.7, rate: 0.01 Hz}]}
hopeless_demand:
  given: *full
  append: {workload.demands: [{from: a, to: b, min_fidelity: 0.7, rate: 10 kHz}]}
unused_33rd_link:
  given:
    topology: {kind: line, size: 33}
    hardware: {capabilities: [{fidelity: 0.99, rate: 500 Hz}]}
    workload.demands: [{from: 0, to: 6, min_fidelity: 0.8, rate: 50 Hz}]
  set: {topology.size: 34}
