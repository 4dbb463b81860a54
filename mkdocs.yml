site_name: topoplan
site_description: Optimisation planner for AI clusters and quantum networks
use_directory_urls: false
hooks: [docs/site_hooks.py]

theme:
  name: mkdocs
  color_mode: auto
  highlightjs: false

markdown_extensions:
  - pymdownx.arithmatex: {generic: true}
  - toc: {permalink: true}

validation:
  omitted_files: warn
  unrecognized_links: warn
  anchors: warn

# Paths start at the root of the repository; see docs/site_hooks.py.
nav:
  - Guides:
      - Overview: README.md
      - docs/tutorial.md
      - docs/tutorial_cluster.md
      - docs/tutorial_mixed.md
      - docs/tutorial_frontier.md
      - docs/tutorial_experts.md
      - docs/results.md
      - docs/clusters.md
      - docs/fabrics.md
      - docs/path_pinning.md
      - docs/models.md
      - docs/studies.md
      - docs/python.md
      - docs/formulations.md
      - docs/pictures.md
      - docs/service.md
      - docs/rules-of-thumb.md
  - Problems:
      - Training:
          - docs/training.md
          - docs/training_costs.md
          - docs/training_launch.md
          - docs/problems/heterogeneous_training.md
          - docs/problems/rank_placement.md
          - docs/problems/hierarchical_sharding.md
          - docs/problems/operator_sharding.md
          - docs/problems/wan_training.md
          - docs/problems/checkpoint_resharding.md
          - docs/problems/gradient_compression.md
      - Serving:
          - docs/problems/expert_placement.md
          - docs/problems/batch_overlap.md
          - docs/problems/model_placement.md
          - docs/problems/network_split.md
      - Networks:
          - docs/problems/flow_splitting.md
          - docs/problems/gossip_rates.md
          - docs/gossip_in_pytorch.md
          - docs/problems/entanglement_scheduling.md
      - Scheduling:
          - docs/problems/rcpsp.md
          - docs/problems/rcpsp_modes.md
          - docs/problems/job_scheduling.md
          - docs/problems/passing_order.md
  - Reference:
      - docs/cli.md
      - docs/api.md
      - docs/formats.md
      - docs/errors.md
      - instances/README.md
      - Input fields:
          - batch_overlap: docs/instances/batch_overlap.md
          - checkpoint_resharding: docs/instances/checkpoint_resharding.md
          - entanglement_scheduling: docs/instances/entanglement_scheduling.md
          - expert_placement: docs/instances/expert_placement.md
          - flow_splitting: docs/instances/flow_splitting.md
          - gossip_rates: docs/instances/gossip_rates.md
          - gradient_compression: docs/instances/gradient_compression.md
          - heterogeneous_training: docs/instances/heterogeneous_training.md
          - hierarchical_sharding: docs/instances/hierarchical_sharding.md
          - job_scheduling: docs/instances/job_scheduling.md
          - model_placement: docs/instances/model_placement.md
          - network_split: docs/instances/network_split.md
          - operator_sharding: docs/instances/operator_sharding.md
          - passing_order: docs/instances/passing_order.md
          - rank_placement: docs/instances/rank_placement.md
          - rcpsp: docs/instances/rcpsp.md
          - wan_training: docs/instances/wan_training.md
      - Benchmark results: benchmarks/results.md
  - Development:
      - benchmarks/README.md
      - docs/architecture.md
      - docs/adding-a-problem.md
      - CONTRIBUTING.md
      - CHANGELOG.md
