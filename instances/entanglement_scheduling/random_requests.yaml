problem: entanglement_scheduling
schema_version: 2
name: random_requests
description: Nine routers around Chicago share 450 memories, and request them at random.
source: The network and the question of Wu et al., SeQUeNCe, arXiv 2009.12000, section 5.4.

topology:
  qubit_budget: 450
  links:
    - {a: NU, b: StarLight, length: 20 km}
    - {a: StarLight, b: UChicago_PME, length: 16 km}
    - {a: UChicago_PME, b: UChicago_HC, length: 2 km}
    - {a: StarLight, b: Fermilab_1, length: 66 km}
    - {a: Fermilab_1, b: Fermilab_2, length: 2 km}
    - {a: StarLight, b: Argonne_1, length: 54 km}
    - {a: UChicago_PME, b: Argonne_1, length: 42 km}
    - {a: Fermilab_1, b: Argonne_1, length: 53 km}
    - {a: Argonne_1, b: Argonne_2, length: 41.8 km}
    - {a: Argonne_1, b: Argonne_3, length: 100 m}

workload:
  kind: requests
  callers:                      # one at every router, calling any other
    - {size: [10, 24], duration: 15 s, retry: 1 s}
