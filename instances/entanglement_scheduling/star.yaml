problem: entanglement_scheduling
schema_version: 2
name: star
description: Three end nodes at one repeater; the load exceeds the capacity of its one communication qubit.
source: Networks of arXiv 2111.13124, own demands; links have the figures of the profile `nv`.

topology:
  kind: star
  size: 3
  length: 5 km

hardware: {links: nv}

# As in arXiv 2111.13124, for comparison with it: decoherence is reported but not enforced.
protocols: {fidelity: ideal}

workload:
  kind: random
  load: 20 Hz
  min_fidelity: 0.55
  seed: 1
