# The form of each core problem, by label. `forms.FormField` documents the keys.
# A goal names a metric or the label of a field. Its text has the metric's label in a study's table.
flow_splitting:
  Servers: {path: "cluster.pools[0].nodes", is_count: true, hint: Each has 8 GPUs.}
  NICs per server: {path: "cluster.pools[0].nics[0].count", is_count: true}
  NIC rate:
    path: cluster.pools[0].nics[0].profile
    choices: {400 Gbit/s: RoCE-400, 200 Gbit/s: RoCE-200, 100 Gbit/s: RoCE-100}
  Leaves: {path: cluster.fabrics.eth.leaves, hint: The servers fill them in order.}
  Spines: {path: cluster.fabrics.eth.spines, hint: Each has one link to every leaf.}
  Leaf-spine link rate: {path: cluster.fabrics.eth.link_rate}
  Operation:
    path: workload.collective.operation
    choices: {All-reduce: all_reduce, All-gather: all_gather, Reduce-scatter: reduce_scatter, All-to-all: all_to_all}
  Buffer size: {path: workload.collective.size, hint: The full buffer of one GPU.}
  Second job:  # The paths below `second` name the arguments of `form_workloads`.
    path: second.operation
    choices: {None: null, All-reduce: all_reduce, All-gather: all_gather, Reduce-scatter: reduce_scatter, All-to-all: all_to_all}
    hint: It runs at the same time as the first.
  Servers of second job:
    path: second.servers
    value: "5"
    is_count: true
    hint: The last ones; the first job has the others.
    unless: &one_job {Second job: [None]}
  Buffer size of second job: {path: second.size, value: 1 GB, unless: *one_job}
  Rails:
    path: cluster.fabrics.eth.rails
    choices: {None: null, One per NIC: true}
  Failed links:
    path: cluster.fabrics.eth.failed_links
    aliases: [failed_links, topology.failed_links]
    is_adverse: true
    choices:
      None: []
      One: [[leaf0, spine0]]
      Two on one leaf: [[leaf0, spine0], [leaf0, spine1]]
      Two on different leaves: [[leaf0, spine0], [leaf1, spine1]]
    choices_unless:
      Two on different leaves: &two_jobs {Second job: [All-reduce, All-gather, Reduce-scatter, All-to-all]}
    hint: Of the first leaves. With two jobs, every leaf loses them, so that no job is spared.
  Routing: {path: workload.routes, choices: {BGP routes and ECMP: per_target_or_ecmp, One route per NIC (BGP): per_target, Split flows: per_flow}}
  Goal:
    path: choose
    choices: {None: null, Fewest cables: {minimise: cables}, Fewest switches: {minimise: switches},
      Lowest price: {minimise: {}}, Highest bus bandwidth: {maximise: bus_bandwidth}}
    choices_unless:
      Highest bus bandwidth: *two_jobs
    hint: Each design is judged by the worst of its failed links.
  Price per switch:
    path: choose.minimise.switches
    blank: such as 32000
    hint: For each leaf and spine.
    unless: &unpriced {Goal: [None, Fewest cables, Fewest switches, Highest bus bandwidth]}
  Price per cable: {path: choose.minimise.cables, blank: such as 1950, hint: Between leaves and spines., unless: *unpriced}
  Time of first job at most: {path: choose.at_most.job_times.first, unit: s, blank: such as 12 ms, unless: *one_job}
  Time of second job at most: {path: choose.at_most.job_times.second, unit: s, blank: such as 30 ms, unless: *one_job}
  Total time at most: {path: choose.at_most.alpha_beta_time, unit: s, blank: such as 12 ms}
  Bus bandwidth at least: {path: choose.at_least.bus_bandwidth, unit: B/s, blank: such as 200 GB/s, unless: *two_jobs}
  Cables at most: {path: choose.at_most.cables, blank: optional, hint: Between leaves and spines.}
  Switch ports at most: {path: choose.at_most.switch_ports, blank: such as 64, hint: Of the largest switch.}

heterogeneous_training:  # These paths name the arguments of `form_training`.
  Question: {path: is_sizing, choices: {Plan for my GPUs: null, "Which GPUs, how many?": true}}
  Model: {path: model, catalog: models, takes_file: true}
  Training method: {path: adapter, choices: {Full training: null, LoRA: lora, QLoRA: qlora}}
  LoRA rank: {path: rank, value: "16", unless: {Training method: [Full training]}}
  GPU type: {path: gpu1, catalog: gpus, value: H100-80G}
  GPU count: {path: count1, value: "16", hint: 16x4 is 16 nodes of 4.}
  Up to: {path: most, value: "128", hint: GPUs of each type; the types are alternatives., unless: &plan {Question: [Plan for my GPUs]}}
  Deadline: {path: deadline, blank: such as 30 d, unless: *plan}
  Price per GPU-hour: {path: price1, aliases: [--price], blank: optional, hint: For every GPU type or for none.}
  Second GPU type: {path: gpu2, choices: {None: null}, catalog: gpus}
  GPUs of second type: {path: count2, value: "16", unless: &one_type {Second GPU type: [None]}}
  Price of second type: {path: price2, blank: optional, unless: *one_type}
  Global batch size: {path: batch, aliases: [job.global_batch, --batch], value: "512", hint: Sequences per step.}
  Sequence length: {path: sequence, aliases: [job.sequence, --sequence], value: "4096", hint: Tokens.}
  Training tokens: {path: tokens, aliases: [job.tokens, --tokens], blank: such as 50M or 2T}
  Network:
    path: has_rooms
    choices: {Two rooms: true, One room with the usual NICs: null}
    hint: In two rooms, the first type has InfiniBand and the others RoCE, joined by 100 Gbit/s Ethernet.
    unless: {Second GPU type: [None], Question: ["Which GPUs, how many?"]}
  Framework:
    path: framework
    aliases: [job.framework, --framework]
    is_folded: true
    choices: {Automatic: null, Megatron-LM: megatron, TorchTitan: torchtitan, Transformers (TRL): transformers,
      DeepSpeed (TRL): deepspeed, Composer: composer, NeMo AutoModel: automodel, Nanotron: nanotron, Other: other}
  Optimizer: {path: optimizer, aliases: [job.optimizer], is_folded: true, choices: {AdamW: null, 8-bit AdamW: adamw_8bit, Muon: muon}}
  Precision: {path: precision, aliases: [job.precision], is_folded: true, choices: {BF16: bf16, FP8: fp8, MXFP8: mxfp8, NVFP4: nvfp4}}
  Loss: {path: loss, aliases: [job.loss], is_folded: true, choices: {Automatic: null, Full: full, In place: in_place, Chunked: chunked, Fused: fused}}
  Kernels: {path: kernels, aliases: [job.kernels], is_folded: true, choices: {Automatic: null, Eager: eager, Fused: fused}}
  Offload: {path: offload, aliases: [job.offload], is_folded: true, choices: {None: null, Optimizer state: optimizer}}
  Third GPU type: {path: gpu3, is_folded: true, choices: {None: null}, catalog: gpus, unless: *one_type}
  GPUs of third type: {path: count3, is_folded: true, value: "16", unless: &two_types {Third GPU type: [None]}}
  Price of third type: {path: price3, is_folded: true, blank: optional, unless: *two_types}
  Goal:
    path: choose
    choices: {None: null, Lowest cost: {minimise: cost}, Fewest GPU-hours: {minimise: gpu_hours},
      Shortest duration: {minimise: duration}, Fewest GPUs: {minimise: gpus}}
    hint: Duration and GPU-hours need Training tokens, and the cost also needs prices.
  Duration at most: {path: choose.at_most.duration, unit: s, blank: such as 30 d}
  Cost at most: {path: choose.at_most.cost, blank: optional, hint: In the currency of the prices.}
  Step time at most: {path: choose.at_most.iteration_time, unit: s, blank: such as 10 s}

hierarchical_sharding:
  Model: {path: model, catalog: models}
  Cluster: {path: cluster.base, catalog: clusters}
  Nodes: {path: cluster.nodes}
  Global batch size: {path: job.global_batch, hint: Sequences per step; a multiple of the number of GPUs.}
  Sequence length: {path: job.sequence, hint: Tokens.}
  Framework:
    path: policy.frameworks
    choices: {The fastest: [fsdp2, deepspeed, megatron_fsdp], FSDP2: [fsdp2], DeepSpeed: [deepspeed], Megatron-FSDP: [megatron_fsdp]}
  Goal:
    path: choose
    choices: {None: null, Fewest nodes: {minimise: Nodes}, Highest throughput: {maximise: tokens_per_second}}
  Throughput at least: {path: choose.at_least.tokens_per_second, unit: tokens/s, blank: such as 50000 tokens/s}
  Step time at most: {path: choose.at_most.step_time, unit: s, blank: such as 10 s}
  Memory at most: {path: choose.at_most.memory, unit: B, blank: such as 60 GiB, hint: Per GPU.}

expert_placement:
  Model: {path: model.base, catalog: moe_models}
  Cluster: {path: cluster.base, catalog: clusters, hint: Sets the GPUs per node and their memory.}
  Nodes: {path: cluster.nodes, hint: They form one expert-parallel group.}
  Spare slots: {path: limits.extra_slots, hint: "For replicas, per GPU and layer."}
  Phase: {path: workload.phase, choices: {Prefill and decoding: null, Decoding alone: decode, Prefill alone: prefill}}
  Tokens per pass:
    path: workload.tokens_per_pass
    value: ""
    blank: 16384; in decoding, the requests
    hint: Of one forward pass, over all GPUs.
  Requests: {path: workload.requests, blank: optional, hint: "That run at once, over all GPUs. The KV cache must hold them."}
  Request length: {path: workload.context, blank: such as 4096, hint: Tokens of the prompt and the output.}
  Load skew: {path: workload.synthetic.skew, hint: Standard deviation of the log load between experts; DeepSeek-V3 has about 0.7.}
  Load drift: {path: workload.synthetic.drift, hint: "The same between steps. To deploy a plan, drop a recording into the page."}
  Weights: {path: model.weight_format, aliases: [model.bytes_per_weight], alias_values: {BF16: 2, FP8: 1}, is_folded: true, choices: {As published: null, BF16: BF16, FP8: FP8}}
  Cache format: {path: model.bytes_per_cached_value, is_folded: true, choices: {BF16: null, FP8: 1}}
  Goal:
    path: choose
    choices: {None: null, Fewest nodes: {minimise: Nodes}, Fewest spare slots: {minimise: Spare slots}}
  Max/mean load at most: {path: choose.at_most.max_to_mean, blank: such as 1.2}
  Tokens in the KV cache at least: {path: choose.at_least.cache_tokens, blank: optional}

gossip_rates:
  Algorithm:
    path: algorithm
    choices: {A2CiD2: a2cid2, DADAO: dadao, D-SGD: dsgd, Gradient tracking: gradient_tracking, DIMAT: dimat}
    hint: A2CiD2 and DADAO are asynchronous and get rates; the others get mixing weights.
  Network:
    path: topology
    choices:
      Abilene backbone: null
      Ring: {kind: family, family: cycle}
      Line: {kind: family, family: path}
      Star: {kind: family, family: star}
      Full mesh: {kind: family, family: complete}
      Grid: {kind: family, family: grid}
  Workers: {path: "topology.size[0]", value: "16", unless: {Network: [Abilene backbone, Grid]}}
  Rows: {path: "topology.size[0]", value: "4", unless: &no_grid {Network: [Abilene backbone, Ring, Line, Star, Full mesh]}}
  Columns: {path: "topology.size[1]", value: "6", unless: *no_grid}
  Link bandwidth: {path: topology.bandwidth}
  Link latency: {path: topology.latency, value: 1 ms, unless: {Network: [Abilene backbone]}}
  Message size: {path: message_size, hint: The model's weights; ResNet-18 has 47 MB in FP32.}
  Concurrent exchanges: {path: budget.node, hint: Per worker., unless: {Algorithm: [D-SGD, Gradient tracking, DIMAT]}}
  Goal:
    path: choose
    choices: {None: null, Lowest link bandwidth: {minimise: Link bandwidth},
      Shortest time to agree: {minimise: consensus_time}}
  Time to agree at most: {path: choose.at_most.consensus_time, unit: s, blank: such as 2 s}

entanglement_scheduling:
  Network:
    path: topology
    hint: It joins five laboratories, a to e.
    choices:
      Two repeaters: null
      One hub: {links: [[a, hub], [b, hub], [c, hub], [d, hub], [e, hub]]}
      Ring: {links: [[a, b], [b, c], [c, d], [d, e], [e, a]]}
  Workload: {path: workload, choices: {Seven steady demands: null, Random requests: {kind: requests}}}
  Memories: {path: topology.qubit_budget, value: "300", hint: To divide among the nodes., unless: &steady {Workload: [Seven steady demands]}}
  Memories per request: {path: "workload.callers[0].size", blank: from 10 to 24, unless: *steady}
  Holding time: {path: "workload.callers[0].duration", value: 15 s, unless: *steady}
  Link length: {path: topology.length, unless: &random {Workload: [Random requests]}}
  Rate per demand: {path: "workload.demands[*].rate", blank: "3, 4 or 12 Hz, by demand", unless: *random}
  Minimum fidelity: {path: "workload.demands[*].min_fidelity", blank: "0.7 or 0.8, by demand", unless: *random}
  Communication qubits: {path: topology.communication_qubits, value: "1", hint: Per node. A reservation holds two at each repeater., unless: *random}
  Sharing: {path: mode, choices: {Whichever serves more: auto, Timetable: timetable, Reservations: reservations}, unless: *random}
  Communication coherence time: {path: hardware.communication_time, value: 1.46 s, unless: *random}
  Storage coherence time: {path: hardware.storage_time, hint: Only timetables use storage qubits., unless: {Sharing: [Reservations]}}
  Fibre cuts: {path: axes.cut, choices: {None: null, Each in turn: single_link_failures}, unless: *random}
  Goal:
    path: choose
    choices: {None: null, Fewest communication qubits: {minimise: Communication qubits},
      Fewest memories: {minimise: Memories}, Longest link length: {maximise: Link length}}
    choices_unless: {Fewest communication qubits: *random, Fewest memories: *steady, Longest link length: *random}
  Throughput at least: {path: choose.at_least.throughput, unit: ebit/s, blank: such as 30 ebit/s, unless: *random}
  Admitted demands at least: {path: choose.at_least.admitted, blank: 7 for all, unless: *random}
  Grants at least: {path: choose.at_least.grants, unit: requests/h, blank: such as 500 requests/h, unless: *steady}
