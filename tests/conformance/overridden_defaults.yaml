# Each entry has an instance in which single items override defaults everywhere.
#
# - `defaults` has two values for each such field.
# - `restored_by` has the changes after which one item takes these defaults again.

graph:
  instance:
    problem: flow_splitting
    topology:
      kind: graph
      links: [{a: x, b: y, rate: 40 Gbit/s}, {a: y, b: z, rate: 100 Gbit/s}]
      arcs: [{from: x, to: z, rate: 10 Gbit/s}]
    workload: {demands: [{from: x, to: z, rate: 30 Gbit/s}]}
  defaults: {topology.link_rate: [100G, 400G]}
  restored_by: [{"topology.links[0].rate": null}, {"topology.arcs[0].rate": null}]

fabric:
  instance:
    problem: flow_splitting
    topology:
      kind: leaf_spine
      leaves: 2
      spines: 2
      hosts_per_leaf: 2
      link_rate: 100G
      nic_rate: 100G
      link_overrides: &every_link
        - {leaf: leaf0, spine: spine0, up_rate: 100G, down_rate: 100G, parallel_links: 1}
        - {leaf: leaf1, spine: spine0, up_rate: 100G, down_rate: 100G, parallel_links: 1}
        - {leaf: leaf0, spine: spine1, up_rate: 10G, down_rate: 10G, parallel_links: 1}
        - {leaf: leaf1, spine: spine1, up_rate: 100G, down_rate: 100G, parallel_links: 1}
    workload: &all_to_all {collective: {operation: all_to_all, size: 1 GB}}
  defaults: {topology.link_rate: [5G, 100G], topology.parallel_links: [1, 2]}
  restored_by:
    - {topology.leaves: 3}
    - {"topology.link_overrides[3].down_rate": null, "topology.link_overrides[0].parallel_links": null}

spine_groups:
  instance:
    problem: flow_splitting
    topology:
      kind: leaf_spine
      leaves: 2
      hosts_per_leaf: 2
      nic_rate: 400G
      spine_groups: [{count: 1, link_rate: 100G}, {count: 1, link_rate: 100G}]
      link_overrides:
        - {leaf: leaf0, spine: spine1, up_rate: 40G, down_rate: 40G, parallel_links: 1}
        - {leaf: leaf1, spine: spine1, up_rate: 40G, down_rate: 40G, parallel_links: 1}
    workload: *all_to_all
  defaults:
    topology.spine_groups[1].link_rate: [10G, 400G]
    topology.spine_groups[1].parallel_links: [1, 2]
  restored_by: [{"topology.link_overrides[0].spine": spine0}]

hosts:
  instance:
    problem: flow_splitting
    topology:
      kind: leaf_spine
      leaves: 2
      spines: 1
      hosts_per_leaf: 1
      link_rate: 400G
      nic_rate: 100G
      host_rates: {host0: 100G, host1: 50G}
    workload: *all_to_all
  defaults: {topology.nic_rate: [10G, 400G]}
  restored_by: [{topology.host_rates: {host0: 100G}}]

rails:
  instance:
    problem: flow_splitting
    topology:
      kind: leaf_spine
      leaves: 2
      spines: 1
      hosts_per_leaf: 2
      link_rate: 400G
      nic_rate: 400G
      rails: {count: 2, scale_up_rate: 100G}
    workload: {collective: {operation: all_reduce, size: 1 GB}}
  defaults: {topology.scale_up_rate: [10G, 800G]}
  restored_by: [{topology.rails.scale_up_rate: null}]

fabric_of_a_cluster:
  instance:
    problem: flow_splitting
    cluster:
      pools: [{name: gpus, nodes: 4, gpus_per_node: 1, gpu: H100, nics: [{fabric: eth-1, profile: RoCE-400}]}]
      fabrics:
        eth-1: {kind: leaf_spine, leaves: 2, spines: 2, link_rate: 100G, link_overrides: *every_link}
    workload: *all_to_all
  defaults:
    cluster.fabrics.eth-1.link_rate: [5G, 100G]
    cluster.fabrics.eth-1.parallel_links: [1, 2]
  restored_by: [{cluster.fabrics.eth-1.spines: 3}]

cabled_fabric_of_a_cluster:
  instance:
    problem: flow_splitting
    cluster:
      pools: [{name: gpus, hosts: [a, b], gpus_per_node: 1, gpu: H100, nics: [{fabric: hall.a, profile: RoCE-400}]}]
      fabrics:
        hall.a:
          kind: leaf_spine
          leaves: 2
          spines: 1
          link_rate: 400G
          hosts: {leaf0: [a], leaf1: [b]}
          nic_rate: 100G
          host_rates: {a: 100G, b: 50G}
    workload: *all_to_all
  defaults: {'cluster.fabrics["hall.a"].nic_rate': [10G, 400G]}
  restored_by: [{'cluster.fabrics["hall.a"].host_rates': {a: 100G}}]

nic_profile:
  instance:
    problem: hierarchical_sharding
    cluster:
      pools: [{name: gpus, nodes: 2, gpu: H100, nics: [{fabric: net, protocol: ib, bandwidth: 200G}]}]
    model: llama-2-7b
    job: {sequence: 1024, global_batch: 16}
  defaults: {"cluster.pools[0].nics[0].profile": [NDR, TCP-10]}
  restored_by: [{"cluster.pools[0].nics[0]": {fabric: net, profile: NDR, protocol: ib}}]

rank_placement:
  instance:
    problem: rank_placement
    topology:
      {kind: leaf_spine, leaves: 2, spines: 2, hosts_per_leaf: 2, link_rate: 100G, nic_rate: 400G, link_overrides: *every_link}
    workload: {training: {nodes: 4, data_size: 2 GB}}
  defaults: {topology.link_rate: [5G, 100G]}
  restored_by: [{topology.spines: 3}]

gossip_concurrency:
  instance:
    problem: gossip_rates
    algorithm: dadao
    message_size: 1 MB
    topology: &three_workers
      kind: graph
      bandwidth: 1 Gbit/s
      latency: 20 ms
      edges: [{a: x, b: y}, {a: y, b: z}]
      workers: [{node: x, concurrency: 1}, {node: y, concurrency: 2}, {node: z, concurrency: 1}]
  defaults: {budget.node: [1, 4]}
  restored_by: [{"topology.workers[0].concurrency": null}]

gossip_rounds:
  instance: {problem: gossip_rates, algorithm: dsgd, message_size: 1 MB, topology: *three_workers}
  defaults: {budget.node: [1, 4]}
  restored_by: [{"topology.workers[1].concurrency": null}]

gossip_serial_rounds:
  instance:
    problem: gossip_rates
    algorithm: dsgd
    message_size: 1 MB
    topology:
      kind: graph
      bandwidth: 1 Gbit/s
      edges: [{a: x, b: y}, {a: y, b: z}]
      workers: [{node: x, concurrency: 1}, {node: y, concurrency: 1}, {node: z, concurrency: 1}]
  defaults: {budget.node: [2, 4]}
  restored_by: [{"topology.workers[1].concurrency": null}, {"topology.workers[1].concurrency": 0.5}]

gossip_clock:
  instance:
    problem: gossip_rates
    objective: fastest_mixing
    topology:
      kind: graph
      edges: [{a: x, b: y}, {a: y, b: z}]
      workers: [{node: x, clock: 1}, {node: y, clock: 2}, {node: z, clock: 1}]
  defaults: {budget.clock: [1, 4]}
  restored_by: [{"topology.workers[2].clock": null}]

gossip_edges:
  instance:
    problem: gossip_rates
    algorithm: dadao
    message_size: 1 MB
    budget: {node: 1}
    topology:
      kind: graph
      edges: [{a: x, b: y, bandwidth: 1G, latency: 1 ms}, {a: y, b: z, bandwidth: 2G, latency: 1 ms}]
  defaults: {topology.bandwidth: [1G, 10G], topology.latency: [1 ms, 9 ms]}
  restored_by: [{"topology.edges[0]": {a: x, b: y}, topology.bandwidth: 1G}]

quantum_qubits:
  instance:
    problem: entanglement_scheduling
    topology:
      nodes: &own_qubits
        - {name: x, communication_qubits: 1, storage_qubits: 1}
        - {name: y, communication_qubits: 2, storage_qubits: 1}
        - {name: z, communication_qubits: 1, storage_qubits: 0}
      links: [[x, y], [y, z]]
    hardware: {capabilities: [{fidelity: 0.95, rate: 200 Hz}]}
    workload: &one_demand {demands: [{from: x, to: z, min_fidelity: 0.7, rate: 10 Hz}]}
  defaults: {topology.communication_qubits: [1, 4], topology.storage_qubits: [0, 4]}
  restored_by: [{"topology.nodes[1]": {name: y}}]

quantum_requests:
  instance:
    problem: entanglement_scheduling
    topology:
      nodes: *own_qubits
      links: [{a: x, b: y, length: 2 km}, {a: y, b: z, length: 2 km}, {a: x, b: z, length: 9 km}]
    workload:
      kind: requests
      callers: [{arrival_rate: 1 Hz, duration: 1 s, size: 1}]
  defaults: {topology.length: [1 km, 50 km], topology.communication_qubits: [1, 4]}
  restored_by: [{"topology.links[2].length": null, "topology.nodes[1]": {name: y}}]

quantum_tree:
  instance:
    problem: entanglement_scheduling
    topology:
      links:
        - {a: x, b: y, fidelity: 0.95, rate: 200 Hz, delay: 10 us}
        - {a: y, b: z, fidelity: 0.95, rate: 200 Hz, length: 2 km}
    workload: *one_demand
  defaults: {topology.length: [1 km, 900 km]}
  restored_by:
    - {"topology.links[0].delay": null}
    - {"topology.links[0].capabilities": null}
    # A cycle, beside a node without links.
    - {topology.nodes: [x, y, z, w], "topology.links[2]": {a: x, b: z, length: 9 km}}

experts:
  instance:
    problem: expert_placement
    objective: affinity
    model: {layers: 2, experts: 4}
    topology:
      gpus: 2
      nodes: 2
      distance: [[0, 3], [3, 0]]
    workload: {trace: [[[0], [1]], [[1], [2]], [[2], [3]], [[3], [0]], [[0], [2]], [[1], [1]], [[0], [3]]]}
  defaults: {topology.intra_node_cost: [1, 2], topology.inter_node_cost: [2, 9]}
  restored_by: [{topology.distance: null}, {objective: fan_out, runtime_model: hierarchical}]

model_placement:
  instance:
    problem: model_placement
    models:
      - {name: chat, size: 10 GB, rate: 1 Hz, load_time: 4 s}
      - {name: code, size: 10 GB, rate: 2 Hz, load_time: 3 s}
    nodes: [{name: gpu, memory: 15 GB, load_bandwidth: 1 GB/s}]
  defaults: {"nodes[*].load_bandwidth": [1 GB/s, 25 GB/s]}
  restored_by: [{"models[0].load_time": null}]

modes:
  instance:
    problem: rcpsp
    resources: [{name: crew, capacity: 3}]
    activities:
      - {name: dig, modes: [{duration: 2, demand: {crew: 2}}, {duration: 5, demand: {crew: 1}}]}
      - {name: saw, duration: 3, demand: {crew: 1}}
  defaults: {"activities[0].demand.crew": [1, 3]}
  restored_by: [{"activities[0].modes[0].demand": {}}]
