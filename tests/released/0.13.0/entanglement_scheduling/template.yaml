# Five laboratories share two repeaters: which demands for entangled pairs fit, and when?
problem: entanglement_scheduling
schema_version: 2
name: metro
topology:
  length: 12 km                 # of each link; rates fall with fibre loss and signalling time
  links: [[a, west], [b, west], [c, west], [west, east], [d, east], [e, east]]
hardware:
  single_click: {detection: 0.1, bright: [0.02, 0.05]}   # brighter is faster, but noisier
  storage_time: 2 s             # coherence time of the memories
  swap_error: 0.01
workload:
  demands:
    - {from: a, to: b, min_fidelity: 0.8, rate: 4 Hz}
    - {from: a, to: c, min_fidelity: 0.8, rate: 4 Hz}
    - {from: a, to: d, min_fidelity: 0.7, rate: 3 Hz}
    - {from: b, to: c, min_fidelity: 0.8, rate: 4 Hz}
    - {from: b, to: e, min_fidelity: 0.7, rate: 3 Hz}
    - {from: c, to: d, min_fidelity: 0.7, rate: 3 Hz}
    - {from: d, to: e, min_fidelity: 0.8, rate: 12 Hz}
