slow_link:
  append: &slow_link
    topology.edges: [{a: nyc, b: sea, latency: 20 ms, bandwidth: 1 Gbit/s}]
slow_link_without_momentum:
  given: {algorithm: null, objective: fastest_mixing}
  append: *slow_link
slow_link_under_bandwidth_limits:
  given: {budget: {bandwidth: true}}
  append: *slow_link
rationed_link:
  append:
    topology.edges: [{a: nyc, b: sea, max_rate: 0.1}]
forbidden_link_in_rounds:
  given: {budget.matching: true}
  append:
    topology.edges: [{a: nyc, b: sea, bandwidth: 1 Gbit/s, max_rate: 0}]
