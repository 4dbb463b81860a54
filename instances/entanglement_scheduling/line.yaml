problem: entanglement_scheduling
schema_version: 1  # this problem's one example of version 1; write 2 in new files
name: line
description: Six nodes in a row, all of them end nodes.
source: Networks of arXiv 2111.13124, own demands; links have the figures of the profile `nv`.

topology:
  kind: line
  size: 6
  length: 5 km

# As in arXiv 2111.13124, for comparison with it: decoherence is reported but not enforced.
protocols: {fidelity: ideal}

workload:
  kind: random
  load: 20 Hz
  min_fidelity: 0.55
  seed: 2
