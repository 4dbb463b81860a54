# The template admits every demand, so better hardware shows only on longer links.
- {set: {topology.length: 30 km}, objective: falls}
- {set: {topology.length: 1000 km}, objective: falls}
- {set: {'topology.links[3]': [west, east, {length: 100 km}]}, objective: falls, slow: true}
- {set: {topology.storage_qubits: 0}, objective: falls}
- {set: {topology.communication_qubits: 2}, objective: same, limited_by: {topology.length: 30 km}, slow: true}
- {set: {hardware.single_click.detection: 0.02}, objective: falls}
- {set: {hardware.single_click.bright: [0.3]}, objective: falls}
- {set: {hardware.single_click.loss_db_per_km: 2}, objective: falls, slow: true}
- {set: {hardware.single_click.emission: 200 us}, objective: falls, slow: true}
- {set: {hardware.links: nv}, objective: falls, slow: true}
- {set: {hardware.storage_time: 20 ms}, objective: falls}
# Pairs wait in storage qubits where there are any.
- {set: {hardware.communication_time: 5 ms}, objective: same, limited_by: {topology.storage_qubits: 0, topology.communication_qubits: 2}, slow: true}
- {set: {hardware.swap_error: 0.15}, objective: falls}
- {set: {hardware.swap_success: 0.5}, objective: falls, slow: true}
- {set: {hardware.swap: 100 ms}, objective: falls, slow: true}
- {set: {hardware.slot: 50 ms}, objective: falls}
- {set: {hardware.link_success: uniform}, objective: falls, slow: true}
- {set: {hardware.link_success: fitted}, objective: same, limited_by: {topology.length: 14 km, hardware.link_success: 0.85}, slow: true}
- {set: {hardware.link_success: 0.1}, objective: falls, slow: true}
- {set: {'workload.demands[6].rate': 2 Hz}, objective: falls, slow: true}
- {set: {'workload.demands[0].min_fidelity': 0.99}, objective: falls, slow: true}
- {set: {'workload.demands[6].from': a}, objective: falls, slow: true}
- {set: {'workload.demands[6].to': a}, objective: falls, slow: true}
- {set: {'workload.demands[0].weight': 5}, objective: unused, says: has no effect, slow: true}
- {set: {protocols.fidelity: ideal}, objective: falls, metric: goodput, slow: true}
- {set: {limits.rates: scheduled}, objective: falls, metric: goodput, slow: true}
# The template needs no jitter. Coprime periods, here of 25 and 16 slots, collide without it.
- {set: {limits.jitter: zero}, objective: same, limited_by: {limits.rates: scheduled, hardware.slot: 10 ms, workload.demands: [{from: a, to: b, min_fidelity: 0.8, rate: 4 Hz}, {from: a, to: c, min_fidelity: 0.8, rate: 6.25 Hz}]}, slow: true}
- {set: {workload: {load: 10 Hz, min_fidelity: 0.7, served_by: published}}, objective: falls, slow: true}
- {set: {workload: {load: 10 Hz, min_fidelity: 0.7, served_by: swaps}}, objective: falls, slow: true}
- {set: {objective: demands}, objective: differs, slow: true}
- {set: {objective: weight}, objective: differs, slow: true}
- {set: {objective: latency}, objective: differs, slow: true}
- {set: {objective: goodput}, objective: unused, says: Rates count delivered pairs, slow: true}
# A repeater with one communication qubit can hold no reservation.
- {set: {mode: reservations}, objective: falls}
- {set: {mode: timetable}, objective: same, limited_by: {topology.length: 10 km, topology.communication_qubits: 2, 'workload.demands[6].rate': 75 Hz}, slow: true}
- {set: {constraints: [{name: few, sum: admitted, at_most: 2}]}, objective: falls}
