problem: entanglement_scheduling
schema_version: 2
name: symmetric
description: Four end nodes, each at its own repeater; the repeaters are all linked.
source: Networks of arXiv 2111.13124, own demands; links have the figures of the profile `nv`.

topology:
  kind: symmetric
  length: 5 km

hardware: {links: nv}

# As in arXiv 2111.13124, for comparison with it: decoherence is reported but not enforced.
protocols: {fidelity: ideal}

workload:
  kind: random
  load: 12 Hz
  min_fidelity: 0.6
  seed: 5
