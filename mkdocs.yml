site_name: topoplan
site_description: Optimisation planner for AI clusters and quantum networks
use_directory_urls: false
hooks: [docs/site_hooks.py]

theme:
  name: material
  font: false  # The site loads nothing from other hosts.
  features: [content.code.copy, navigation.footer, navigation.sections]
  palette:
    - {media: "(prefers-color-scheme: light)", scheme: default, primary: indigo}
    - {media: "(prefers-color-scheme: dark)", scheme: slate, primary: indigo}
extra_css: [docs/site.css]

markdown_extensions:
  - pymdownx.arithmatex: {generic: true}
  - pymdownx.highlight
  - pymdownx.superfences
  - toc: {permalink: true}

validation:
  omitted_files: warn
  unrecognized_links: warn
  anchors: warn

# The index of the recorded results links these pages.
not_in_nav: /benchmarks/results/*.md

# Paths start at the root of the repository; see docs/site_hooks.py.
nav:
  - Overview: README.md
  - First steps: docs/tutorials/first_steps.md
  - Contents: docs/README.md
  - Tutorials:
      - docs/tutorials/fine_tuning.md
      - docs/tutorials/mixed_clusters.md
      - docs/tutorials/sharding_on_frontier.md
      - docs/tutorials/balancing_experts.md
      - docs/tutorials/gossip_in_pytorch.md
      - docs/tutorials/quantum_network_simulation.md
  - Guides:
      - docs/guides/writing_input.md
      - docs/guides/constraints.md
      - docs/guides/reading_results.md
      - docs/guides/studies.md
      - docs/guides/studies_on_clusters.md
      - docs/guides/plots_and_reports.md
      - docs/guides/python.md
      - docs/guides/formulations.md
      - docs/guides/planning_training.md
      - docs/guides/training_on_fabrics.md
      - docs/guides/training_costs.md
      - docs/guides/importing_fabrics.md
      - docs/guides/path_pinning.md
      - docs/guides/quantum_memories.md
      - docs/guides/web_service.md
      - docs/guides/operating_the_service.md
      - docs/guides/upgrading.md
  - Core problems:
      - docs/problems/flow_splitting.md
      - docs/problems/heterogeneous_training.md
      - docs/problems/hierarchical_sharding.md
      - docs/problems/expert_placement.md
      - docs/problems/gossip_rates.md
      - docs/problems/entanglement_scheduling.md
  - Reference:
      - docs/reference/command_line.md
      - docs/reference/python_api.md
      - docs/reference/http_api.md
      - docs/reference/study_files.md
      - docs/reference/results.md
      - docs/reference/clusters_and_jobs.md
      - docs/reference/models.md
      - docs/reference/file_formats.md
      - docs/reference/exports.md
      - docs/reference/training_files.md
      - docs/reference/error_codes.md
      - docs/reference/schema_versions.md
      - docs/reference/instance_hooks.md
      - instances/README.md
      - Fields by problem:
          - entanglement_scheduling: docs/reference/problems/entanglement_scheduling.md
          - expert_placement: docs/reference/problems/expert_placement.md
          - flow_splitting: docs/reference/problems/flow_splitting.md
          - gossip_rates: docs/reference/problems/gossip_rates.md
          - heterogeneous_training: docs/reference/problems/heterogeneous_training.md
          - hierarchical_sharding: docs/reference/problems/hierarchical_sharding.md
  - Benchmarks:
      - Summary: benchmarks/README.md
      - benchmarks/results/README.md
      - benchmarks/data_sets.md
      - benchmarks/running.md
  - Development:
      - docs/development/architecture.md
      - Models: models/README.md
      - Solvers: solvers/README.md
      - docs/development/adding_a_problem.md
      - CONTRIBUTING.md
      - CHANGELOG.md
  - Appendix:
      - docs/problems/operator_sharding.md
      - docs/problems/rank_placement.md
      - docs/problems/wan_training.md
      - docs/problems/checkpoint_resharding.md
      - docs/problems/gradient_compression.md
      - docs/problems/batch_overlap.md
      - docs/problems/model_placement.md
      - docs/problems/network_split.md
      - docs/problems/rcpsp.md
      - docs/problems/job_scheduling.md
      - docs/problems/passing_order.md
      - docs/guides/rules_of_thumb.md
      - Fields by problem:
          - operator_sharding: docs/reference/problems/operator_sharding.md
          - rank_placement: docs/reference/problems/rank_placement.md
          - wan_training: docs/reference/problems/wan_training.md
          - checkpoint_resharding: docs/reference/problems/checkpoint_resharding.md
          - gradient_compression: docs/reference/problems/gradient_compression.md
          - batch_overlap: docs/reference/problems/batch_overlap.md
          - model_placement: docs/reference/problems/model_placement.md
          - network_split: docs/reference/problems/network_split.md
          - rcpsp: docs/reference/problems/rcpsp.md
          - job_scheduling: docs/reference/problems/job_scheduling.md
          - passing_order: docs/reference/problems/passing_order.md
