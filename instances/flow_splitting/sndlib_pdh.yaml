# SNDlib: a German PDH network. Every edge is two arcs of capacity 1, so that the
# objective is the load of the busiest arc in the unit of the demands.

problem: flow_splitting
schema_version: 2
name: sndlib_pdh
source: 'SNDlib network `pdh` (Orlowski, Wessaely, Pioro, Tomaszewski: SNDlib 1.0 - Survivable
  Network Design Library, Networks 55, 2010), restated from the Python package topohub 1.5.1
  (MIT licence, Copyright (c) 2023 Piotr Jurkiewicz)'
units: normalised

topology:
  kind: graph
  nodes: [N1, N2, N3, N4, N5, N6, N7, N8, N9, N10, N11]
  link_rate: 1
  links:
    - {a: N1, b: N9}
    - {a: N1, b: N10}
    - {a: N1, b: N7}
    - {a: N1, b: N8}
    - {a: N2, b: N10}
    - {a: N2, b: N11}
    - {a: N2, b: N3}
    - {a: N2, b: N4}
    - {a: N2, b: N5}
    - {a: N2, b: N6}
    - {a: N2, b: N8}
    - {a: N2, b: N9}
    - {a: N3, b: N10}
    - {a: N3, b: N11}
    - {a: N3, b: N4}
    - {a: N3, b: N5}
    - {a: N3, b: N6}
    - {a: N4, b: N5}
    - {a: N4, b: N6}
    - {a: N5, b: N6}
    - {a: N5, b: N7}
    - {a: N5, b: N8}
    - {a: N6, b: N8}
    - {a: N6, b: N9}
    - {a: N7, b: N10}
    - {a: N7, b: N11}
    - {a: N7, b: N8}
    - {a: N7, b: N9}
    - {a: N8, b: N10}
    - {a: N8, b: N11}
    - {a: N8, b: N9}
    - {a: N9, b: N10}
    - {a: N9, b: N11}
    - {a: N10, b: N11}

workload:
  demands:
    pairs:
      - {from: N1, to: N7, size: 138}
      - {from: N1, to: N9, size: 258}
      - {from: N1, to: N10, size: 115}
      - {from: N2, to: N3, size: 278}
      - {from: N2, to: N4, size: 237}
      - {from: N2, to: N5, size: 144}
      - {from: N2, to: N6, size: 237}
      - {from: N2, to: N8, size: 160}
      - {from: N3, to: N4, size: 215}
      - {from: N3, to: N5, size: 124}
      - {from: N4, to: N5, size: 105}
      - {from: N5, to: N6, size: 95}
      - {from: N5, to: N8, size: 108}
      - {from: N6, to: N8, size: 115}
      - {from: N7, to: N8, size: 212}
      - {from: N9, to: N2, size: 384}
      - {from: N9, to: N7, size: 247}
      - {from: N9, to: N8, size: 100}
      - {from: N9, to: N10, size: 263}
      - {from: N9, to: N11, size: 160}
      - {from: N10, to: N3, size: 197}
      - {from: N10, to: N11, size: 364}
      - {from: N11, to: N2, size: 266}
      - {from: N11, to: N3, size: 99}
