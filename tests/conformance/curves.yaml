# Each entry varies one field `along` ever better hardware, once for each of its `objectives`.
# Only problems with a field `objective` list them. `data` is the instance without that field.
# With `changes_conditions`, all cases may be marked as not comparable.

- problem: flow_splitting
  along: {cluster.fabrics.eth.spines: [1, 2, 3, 4, 8]}
  data:
    cluster:
      pools: [{name: a, nodes: 4, gpu: H100, nics: [{fabric: eth, profile: RoCE-400, count: 8}]}]
      fabrics: {eth: {kind: leaf_spine, leaves: 2, spines: 8, link_rate: 400 Gbit/s}}
    workload: {collective: {operation: all_reduce, size: 256 MB}}
- problem: flow_splitting
  along: {"cluster.pools[0].nics[0].count": [2, 4, 8, 16, 32]}
  data:
    cluster:
      pools: [{name: a, nodes: 4, gpu: H100, nics: [{fabric: eth, profile: RoCE-200}]}]
    workload: {collective: {operation: all_gather, size: 16 MB}}
- problem: flow_splitting
  along: {topology.link_rate: [50 Gbit/s, 100 Gbit/s, 200 Gbit/s, 400 Gbit/s]}
  data:
    topology: {kind: graph, links: [[a, b], [b, c], [c, d], [d, a]]}
    workload: {demands: {uniform: 20 Gbit/s}}

- problem: heterogeneous_training
  along: {"cluster.pools[1].nics[0].bandwidth": [10 Gbit/s, 25 Gbit/s, 100 Gbit/s, 400 Gbit/s]}
  data:
    cluster:
      pools:
        - {name: new, nodes: 1, gpus_per_node: 2, gpu: H100-80G, nics: [{fabric: eth, profile: RoCE-400}]}
        - {name: old, nodes: 1, gpus_per_node: 2, gpu: A100-80G, nics: [{fabric: eth, profile: RoCE-400}]}
    model: qwen3-1.7b
    job: {sequence: 2048, global_batch: 32}
    search: {micro_batch: 1, interleave: 1, context: 1, recompute: none, sharding: optimizer}
- problem: heterogeneous_training
  along: {"scattered.regions[0].bandwidth[0]": [1 Gbit/s, 2 Gbit/s, 5 Gbit/s, 20 Gbit/s]}
  data:
    scattered:
      regions:
        - {name: east, devices: 4, latency: [5 ms, 60 ms], bandwidth: [2 Gbit/s, 1 Gbit/s]}
        - {name: west, devices: 2, latency: [60 ms, 5 ms], bandwidth: [1 Gbit/s, 20 Gbit/s]}
      stages: 3
      replicas: 2
      gradients: 600 MB
      activations: 500 MB
- problem: heterogeneous_training
  along: {graph.bandwidth: [1 GB/s, 3 GB/s, 10 GB/s, 100 GB/s]}
  data:
    graph:
      devices: 4
      memory: 16 GB
      micro_batches: 48
      layers:
        - {name: body, variants: [{time: 90 ms, weights: 1 GB, memory: 6 GB, activations: 2 GB}]}
        - name: head
          inputs: {body: 50 MB}
          variants: [{time: 30 ms, weights: 1 GB, memory: 4 GB, activations: 1 GB}]

- problem: hierarchical_sharding
  objectives: [step_time, communication_time]
  along: {"cluster.pools[0].nics[0].bandwidth": [25 Gbit/s, 100 Gbit/s, 200 Gbit/s, 400 Gbit/s]}
  data:
    cluster:
      pools: [{name: a, nodes: 2, gpu: A100-80G, nics: [{fabric: ib, profile: NDR}]}]
    model: llama-2-7b
    job: {sequence: 2048, global_batch: 64}

- problem: expert_placement
  objectives: [load, step_load, activated_experts]
  along: &nvlink {"cluster.pools[0].gpu": [H800, H100, B200]}
  data:
    model: {base: mixtral-8x7b, layers: 2}
    cluster: &two_nodes
      pools: [{name: a, nodes: 2, gpus_per_node: 2, gpu: H100, nics: [{fabric: ib, profile: NDR, count: 2}]}]
    workload:
      tokens_per_pass: 512
      loads:
        - [[61, 8, 35, 17, 44, 23, 12, 50], [5, 70, 9, 33, 28, 14, 41, 50]]
        - [[38, 11, 58, 15, 27, 40, 14, 47], [7, 49, 12, 52, 19, 16, 44, 51]]
- &traffic
  problem: expert_placement
  objectives: [affinity, max_link, distance]
  along: &nic {"cluster.pools[0].nics[0].bandwidth": [50 Gbit/s, 100 Gbit/s, 200 Gbit/s, 400 Gbit/s]}
  data:
    runtime_model: context_coherent
    cluster: *two_nodes
    workload:
      transitions: [[[10, 5, 60, 25], [5, 10, 20, 45], [50, 20, 10, 10], [15, 40, 5, 10]]]
- {<<: *traffic, along: *nvlink, changes_conditions: true}  # Costs count hops within a node.
- &fan_out
  problem: expert_placement
  objectives: [fan_out]
  along: *nic
  data:
    runtime_model: hierarchical
    model: {experts: 4}
    cluster: *two_nodes
    workload:
      trace: [[[0, 1]], [[0, 2]], [[1, 3]], [[2, 3]], [[0, 3]], [[0, 1]]]
- {<<: *fan_out, along: *nvlink, changes_conditions: true}

- problem: gossip_rates
  objectives: [fastest_mixing, gradient_rate, total_resistance, fdla, fmmc]
  along: {topology.bandwidth: [0.5 Gbit/s, 1 Gbit/s, 3 Gbit/s, 10 Gbit/s]}
  data:
    topology: &four_sites
      kind: graph
      edges:
        - {a: ams, b: fra, latency: 7 ms}
        - {a: ams, b: par, latency: 8 ms}
        - {a: fra, b: par, latency: 8 ms}
        - {a: par, b: nyc, latency: 40 ms}
    message_size: 45 Mbit
    budget: {node: 1}
- problem: gossip_rates
  objectives: [fewest_messages]
  along: {"topology.edges[2].cost": [8, 4, 2, 1]}
  data:
    topology: *four_sites
- problem: gossip_rates
  objectives: [edge_selection]
  along: {"topology.edges[3].max_rate": [1, 2, 4, 8]}
  data:
    topology:
      kind: graph
      edges:
        - {a: ams, b: fra, max_rate: 5}
        - {a: ams, b: par, max_rate: 3}
        - {a: fra, b: par, max_rate: 2}
        - {a: par, b: nyc, max_rate: 4}
    budget: {edges: 3}

- problem: entanglement_scheduling
  objectives: [throughput, demands, weight, goodput]
  along: {"hardware.capabilities[0].rate": [25 Hz, 50 Hz, 100 Hz, 400 Hz]}
  data:
    topology: {length: 10 km, communication_qubits: 2, storage_qubits: 0, links: [[a, r], [r, b], [r, c]]}
    hardware: {capabilities: [{fidelity: 0.97, rate: 200 Hz}]}
    workload:
      demands:
        - {from: a, to: b, min_fidelity: 0.85, rate: 5 Hz}
        - {from: a, to: c, min_fidelity: 0.85, rate: 20 Hz, weight: 3}
- problem: entanglement_scheduling
  objectives: [latency]
  along: {hardware.communication_time: [100 ms, 300 ms, 1 s, 2 s]}
  changes_conditions: true  # The planner chooses the chance that an attempt succeeds.
  data: &one_repeater
    topology: {length: 10 km, communication_qubits: 2, storage_qubits: 0, links: [[a, r], [r, b]]}
    hardware: {capabilities: [{fidelity: 0.97, rate: 200 Hz}]}
    workload: {demands: [{from: a, to: b, min_fidelity: 0.9, rate: 10 Hz}]}
- problem: entanglement_scheduling
  objectives: [latency]
  along: {"hardware.capabilities[0].rate": [200 Hz, 300 Hz, 500 Hz, 1000 Hz]}
  data: *one_repeater
