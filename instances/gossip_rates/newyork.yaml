# SNDlib: New York. Every exchange costs 1: the objective counts messages.

problem: gossip_rates
schema_version: 2
name: newyork
source: 'SNDlib network `newyork` (Orlowski, Wessaely, Pioro, Tomaszewski: SNDlib 1.0 - Survivable
  Network Design Library, Networks 55, 2010), restated from the Python package topohub 1.5.1
  (MIT licence, Copyright (c) 2023 Piotr Jurkiewicz)'

topology:
  kind: graph
  nodes: [N1, N2, N3, N4, N5, N6, N7, N8, N9, N10, N11, N12, N13, N14, N15, N16]
  edges:
    - {a: N1, b: N2}
    - {a: N1, b: N5}
    - {a: N1, b: N6}
    - {a: N1, b: N7}
    - {a: N1, b: N8}
    - {a: N1, b: N12}
    - {a: N1, b: N13}
    - {a: N1, b: N15}
    - {a: N2, b: N5}
    - {a: N2, b: N6}
    - {a: N2, b: N12}
    - {a: N2, b: N13}
    - {a: N2, b: N15}
    - {a: N3, b: N4}
    - {a: N3, b: N6}
    - {a: N3, b: N7}
    - {a: N3, b: N8}
    - {a: N3, b: N11}
    - {a: N4, b: N7}
    - {a: N4, b: N8}
    - {a: N4, b: N9}
    - {a: N4, b: N10}
    - {a: N4, b: N11}
    - {a: N5, b: N12}
    - {a: N5, b: N13}
    - {a: N5, b: N15}
    - {a: N6, b: N7}
    - {a: N6, b: N8}
    - {a: N7, b: N8}
    - {a: N7, b: N9}
    - {a: N7, b: N10}
    - {a: N7, b: N12}
    - {a: N7, b: N13}
    - {a: N7, b: N14}
    - {a: N7, b: N15}
    - {a: N9, b: N10}
    - {a: N9, b: N11}
    - {a: N9, b: N14}
    - {a: N9, b: N15}
    - {a: N9, b: N16}
    - {a: N10, b: N11}
    - {a: N10, b: N14}
    - {a: N10, b: N15}
    - {a: N12, b: N13}
    - {a: N12, b: N15}
    - {a: N13, b: N14}
    - {a: N13, b: N15}
    - {a: N14, b: N15}
    - {a: N14, b: N16}
algorithm: a2cid2
