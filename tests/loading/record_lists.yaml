# Instances in which every list of records of the six core problems occurs.
- problem: flow_splitting
  topology:
    kind: fat_tree
    pods: 2
    leaves: 4
    hosts_per_leaf: 2
    cores_per_spine: 2
    nic_rate: 400G
    core_rate: 400G
    spine_groups: [{count: 2, link_rate: 400G}, {count: 1, link_rate: 200G}]
    link_overrides: [{leaf: leaf0, spine: spine1, up_rate: 100 Gbit/s}]
    failed_links: [{leaf: leaf1, spine: spine0, plane: 1}, {leaf: leaf2, spine: spine2, links: 1}]
    failed_core_links: [{pod: 0, spine: spine0, core: 1}]
    planes: {count: 2, failed_ports: [{host: host0, plane: 1}]}
  workload:
    flows: [{name: "007", from: host0, to: host5, size: 1.5 GB}, {from: host1, to: host7, size: 2 MiB}]
- problem: flow_splitting
  topology:
    links: [{a: "1.10", b: "1.1", rate: 100G, latency: 2 ms}, {a: "1.1", b: "007", rate: 40G}]
    arcs: [{from: "007", to: "7", rate: 10 Gbit/s}]
  workload:
    demands:
      pairs: [{from: "1.10", to: "7", rate: 2.5 Gbit/s}, {from: "007", to: "1.1", rate: 1 Gbit/s}]
- problem: flow_splitting
  topology: &servers {kind: leaf_spine, leaves: 2, spines: 2, hosts_per_leaf: 2, link_rate: 400G}
  workload:
    training: &training
      data_size: 1 GB
      other: [{name: context, pattern: ring, group: 2, size: 64 MB}]
      flows: {net: [{source: 0, target: 3, size: 1 MB}]}
- problem: flow_splitting
  topology: *servers
  workload:
    jobs:
      - {name: backup, flows: [{from: host0, to: host2, size: 1 GB}]}
      - {name: llm, training: *training}
- problem: gossip_rates
  objective: fastest_mixing
  budget: {node: 1}
  message_size: 1 MB
  topology:
    bandwidth: 10G
    edges: [{a: "1", b: "2", latency: 3 ms, cost: 0.5}, {a: "2", b: "3", bandwidth: 1G, max_rate: 4}]
    workers: [{node: "2", concurrency: 2, nic_rate: 5 Gbit/s}]
- problem: entanglement_scheduling
  topology:
    nodes: [{name: west, end_node: true}, {name: hub, end_node: false, storage_qubits: 2}, {name: east}]
    links:
      - {a: west, b: hub, length: 5 km, capabilities: [{fidelity: 0.95, rate: 100 Hz}]}
      - {a: hub, b: east}
  hardware:
    capabilities: [{fidelity: 0.9, rate: 300 Hz}, {fidelity: 0.97, rate: 50 Hz}]
  workload:
    demands: [{name: "1", from: west, to: east, min_fidelity: 0.8, rate: 4 Hz, mandatory: true}]
- problem: entanglement_scheduling
  topology: {kind: graph, nodes: [{name: memory, communication_qubits: 1, storage_qubits: 0}]}
  workload:
    kind: tasks
    tasks: [{name: a, period: 6, length: 2, busy: {memory-C0: [[0, 2]]}}]
- problem: entanglement_scheduling
  topology: {links: [{a: west, b: east}], qubit_budget: 60}
  workload:
    kind: requests
    callers: [{from: [west], size: [2, 6], duration: 10 s}]
- problem: heterogeneous_training
  clusters:
    - name: x
      nodes: 2
      gpus_per_node: 1
      gpu: A100-80G
      nics: [{fabric: net, profile: HDR, latency: 1 ms}]
      switches: {net: [{name: rack, gpus: 2, uplinks: 100G}]}
    - {name: y, nodes: 1, gpus_per_node: 1, gpu: A100-80G, nics: [{fabric: net, profile: HDR}]}
  links: [{a: x, b: y, latency: 4 ms}]
  profiles:
    - {gpu: x, layers: [{count: 2, forward: 1 s, backward: 2 s}]}
    - {gpu: y, layers: [{count: 2, forward: 1 s, backward: 3 s}]}
  training: {global_batch: 16}
- problem: heterogeneous_training
  clusters: [{name: x, nodes: 2, gpus_per_node: 1, gpu: A100-80G, nics: [{fabric: net, profile: HDR}]}]
  profiles: [{gpu: x, layers: [{count: 2, forward: 1 s, backward: 2 s}]}]
  training: {global_batch: 16}
  sailor_network: [{sender: x, senders: 1, receiver: x, receivers: 1, coefficients: [0, 0.5, 2]}]
- problem: heterogeneous_training
  cluster:
    pools: [{name: x, nodes: 1, gpus_per_node: 8, gpu: H100-80G, nics: [{fabric: net, profile: NDR}]}]
  model: llama-2-7b
  job: {global_batch: 16, sequence: 1024}
  measurements:
    - step_time: 2 s
      plan: {stages: [{layers: 32, tensor: 8, hosts: [{cluster: x}]}]}
- problem: heterogeneous_training
  scattered:
    regions:
      - {name: east, devices: 2, latency: [5 ms, 60 ms], bandwidth: [2 Gbit/s, 1 Gbit/s]}
      - {name: west, devices: 2, latency: [60 ms, 5 ms], bandwidth: [1 Gbit/s, 2 Gbit/s]}
    stages: 2
    replicas: 2
    gradients: 600 MB
    activations: 500 MB
- problem: heterogeneous_training
  graph:
    devices: 2
    memory: 16 GB
    bandwidth: 10 GB/s
    micro_batches: 4
    layers:
      - {name: body, variants: [{time: 90 ms, weights: 1.2 GB, memory: 9 GB, activations: 4 GB}]}
      - name: head
        inputs: {body: 50 MB}
        variants: [{time: 5 ms, weights: 0.5 GB, memory: 4 GB, activations: 1 GB}]
- problem: hierarchical_sharding
  topology:
    kind: hierarchy
    levels:
      - name: gpu
        fanout: 2
        unit_bandwidth: 200 GB/s
        efficiency: [{group: 2, points: [{size: 1 MB, efficiency: 0.3}, {size: 1 GB, efficiency: 0.9}]}]
      - {name: node, fanout: 2, unit_bandwidth: 25 GB/s, switches: [{name: rack, gpus: 4, uplinks: 100G}]}
  model: &classes
    classes: [{name: layer, count: 4, parameters: 3.0e+8}]
  training:
    collectives: flat_ring
    schedules: [{name: two, microbatches: 2, activations: 1 GB, forward: 10 ms, backward: 20 ms}]
  limits: {memory: 80 GB}
- problem: hierarchical_sharding
  topology: {kind: hierarchy, levels: [{name: gpu, fanout: 2, unit_bandwidth: 200 GB/s}]}
  model: *classes
  training:
    batch:
      sequences: 8
      backward: 20 ms
      activations: 1 GB
      forward: 10 ms
      recomputation: [{name: none, activations: 1, forward: 0}, {name: full, activations: 0.1, forward: 1}]
      speedups: [{size: 2, factor: 1.1}]
  limits: {memory: 80 GB}

- problem: gossip_rates
  topology: {kind: family, family: cycle, size: 4}
  constraints: [{name: none, sum: rate, terms: [{times: 2}, {times: -2}], equals: 0}]
- problem: hierarchical_sharding
  cluster: {base: dgx_h100, nodes: 1}
  model: llama-3-8b
  job: {sequence: 1024, global_batch: 8}
  constraints: [{name: few, sum: shards, terms: [{times: 2}], at_most: 64}]
- problem: flow_splitting
  topology: {kind: graph, link_rate: 100G, links: [{a: x, b: y}]}
  workload: {demands: [{from: x, to: y, rate: 1G}]}
  constraints: [{name: short, sum: share, terms: [{times: 2}], at_most: 400 %}]
- problem: entanglement_scheduling
  mode: reservations
  hardware: {capabilities: [{fidelity: 0.96, rate: 100 Hz}]}
  topology: {links: [{a: x, b: y}]}
  workload: {demands: [{from: x, to: y, min_fidelity: 0.7, rate: 2 Hz}]}
  constraints: [{name: one, sum: admitted, terms: [{times: 2}], at_most: 2}]
- problem: expert_placement
  topology: {gpus: 2}
  objective: load
  workload: {loads: [[3, 1]]}
  constraints: [{name: few, sum: copies, terms: [{times: 2}], at_most: 64}]
- problem: heterogeneous_training
  cluster: {base: dgx_h100, nodes: 1}
  model: llama-3-8b
  job: {sequence: 1024, global_batch: 8}
  constraints: [{name: few, sum: gpus, terms: [{times: 2}], at_most: 64}]
