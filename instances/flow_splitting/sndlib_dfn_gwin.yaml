# SNDlib: German research network G-WiN. Every edge is two arcs of capacity 1, so that the
# objective is the load of the busiest arc in the unit of the demands.

problem: flow_splitting
schema_version: 2
name: sndlib_dfn_gwin
source: 'SNDlib network `dfn-gwin` (Orlowski, Wessaely, Pioro, Tomaszewski: SNDlib 1.0 - Survivable
  Network Design Library, Networks 55, 2010), restated from the Python package topohub 1.5.1
  (MIT licence, Copyright (c) 2023 Piotr Jurkiewicz)'
units: normalised

topology:
  kind: graph
  nodes: [Leipzig, Hamburg, Hannover, Stuttgart, Muenchen, Koeln, Erlangen, Berlin,
    Essen, Frankfurt, IP]
  link_rate: 1
  links:
    - {a: Leipzig, b: Berlin}
    - {a: Leipzig, b: Koeln}
    - {a: Leipzig, b: Muenchen}
    - {a: Leipzig, b: Essen}
    - {a: Leipzig, b: Erlangen}
    - {a: Leipzig, b: Stuttgart}
    - {a: Leipzig, b: Hannover}
    - {a: Leipzig, b: Hamburg}
    - {a: Leipzig, b: Frankfurt}
    - {a: Hamburg, b: Essen}
    - {a: Hamburg, b: Berlin}
    - {a: Hamburg, b: Erlangen}
    - {a: Hamburg, b: Stuttgart}
    - {a: Hamburg, b: Muenchen}
    - {a: Hamburg, b: Frankfurt}
    - {a: Hamburg, b: Koeln}
    - {a: Hamburg, b: Hannover}
    - {a: Hannover, b: Frankfurt}
    - {a: Hannover, b: Essen}
    - {a: Hannover, b: Koeln}
    - {a: Hannover, b: IP}
    - {a: Hannover, b: Berlin}
    - {a: Hannover, b: Erlangen}
    - {a: Hannover, b: Muenchen}
    - {a: Hannover, b: Stuttgart}
    - {a: Stuttgart, b: Essen}
    - {a: Stuttgart, b: Erlangen}
    - {a: Stuttgart, b: Koeln}
    - {a: Stuttgart, b: Frankfurt}
    - {a: Stuttgart, b: Berlin}
    - {a: Stuttgart, b: Muenchen}
    - {a: Muenchen, b: Essen}
    - {a: Muenchen, b: Berlin}
    - {a: Muenchen, b: Erlangen}
    - {a: Muenchen, b: Frankfurt}
    - {a: Muenchen, b: Koeln}
    - {a: Koeln, b: Erlangen}
    - {a: Koeln, b: Frankfurt}
    - {a: Koeln, b: Essen}
    - {a: Koeln, b: Berlin}
    - {a: Erlangen, b: Frankfurt}
    - {a: Erlangen, b: Essen}
    - {a: Erlangen, b: Berlin}
    - {a: Berlin, b: Essen}
    - {a: Berlin, b: Frankfurt}
    - {a: Essen, b: Frankfurt}
    - {a: Frankfurt, b: IP}

workload:
  demands:
    pairs:
      - {from: Leipzig, to: Hamburg, size: 20}
      - {from: Leipzig, to: Hannover, size: 45}
      - {from: Leipzig, to: Stuttgart, size: 14}
      - {from: Leipzig, to: Muenchen, size: 20}
      - {from: Leipzig, to: Koeln, size: 18}
      - {from: Leipzig, to: Erlangen, size: 16}
      - {from: Leipzig, to: Berlin, size: 32}
      - {from: Leipzig, to: Essen, size: 28}
      - {from: Leipzig, to: Frankfurt, size: 99}
      - {from: Leipzig, to: IP, size: 65}
      - {from: Hamburg, to: Leipzig, size: 10}
      - {from: Hamburg, to: Hannover, size: 10}
      - {from: Hamburg, to: Stuttgart, size: 77}
      - {from: Hamburg, to: Muenchen, size: 10}
      - {from: Hamburg, to: Koeln, size: 11}
      - {from: Hamburg, to: Erlangen, size: 21}
      - {from: Hamburg, to: Berlin, size: 12}
      - {from: Hamburg, to: Essen, size: 14}
      - {from: Hamburg, to: Frankfurt, size: 73}
      - {from: Hamburg, to: IP, size: 61}
      - {from: Hannover, to: Leipzig, size: 13}
      - {from: Hannover, to: Hamburg, size: 10}
      - {from: Hannover, to: Stuttgart, size: 7}
      - {from: Hannover, to: Muenchen, size: 10}
      - {from: Hannover, to: Koeln, size: 10}
      - {from: Hannover, to: Erlangen, size: 13}
      - {from: Hannover, to: Berlin, size: 13}
      - {from: Hannover, to: Essen, size: 19}
      - {from: Hannover, to: Frankfurt, size: 55}
      - {from: Hannover, to: IP, size: 33}
      - {from: Stuttgart, to: Leipzig, size: 6}
      - {from: Stuttgart, to: Hamburg, size: 4}
      - {from: Stuttgart, to: Hannover, size: 6}
      - {from: Stuttgart, to: Muenchen, size: 6}
      - {from: Stuttgart, to: Koeln, size: 4}
      - {from: Stuttgart, to: Erlangen, size: 4}
      - {from: Stuttgart, to: Berlin, size: 8}
      - {from: Stuttgart, to: Essen, size: 5}
      - {from: Stuttgart, to: Frankfurt, size: 35}
      - {from: Stuttgart, to: IP, size: 29}
      - {from: Muenchen, to: Leipzig, size: 15}
      - {from: Muenchen, to: Hamburg, size: 12}
      - {from: Muenchen, to: Hannover, size: 16}
      - {from: Muenchen, to: Stuttgart, size: 40}
      - {from: Muenchen, to: Koeln, size: 11}
      - {from: Muenchen, to: Erlangen, size: 32}
      - {from: Muenchen, to: Berlin, size: 24}
      - {from: Muenchen, to: Essen, size: 22}
      - {from: Muenchen, to: Frankfurt, size: 82}
      - {from: Muenchen, to: IP, size: 54}
      - {from: Koeln, to: Leipzig, size: 49}
      - {from: Koeln, to: Hamburg, size: 18}
      - {from: Koeln, to: Hannover, size: 30}
      - {from: Koeln, to: Stuttgart, size: 5}
      - {from: Koeln, to: Muenchen, size: 12}
      - {from: Koeln, to: Erlangen, size: 7}
      - {from: Koeln, to: Berlin, size: 12}
      - {from: Koeln, to: Essen, size: 36}
      - {from: Koeln, to: Frankfurt, size: 100}
      - {from: Koeln, to: IP, size: 63}
      - {from: Erlangen, to: Leipzig, size: 5}
      - {from: Erlangen, to: Hamburg, size: 4}
      - {from: Erlangen, to: Hannover, size: 4}
      - {from: Erlangen, to: Stuttgart, size: 19}
      - {from: Erlangen, to: Muenchen, size: 12}
      - {from: Erlangen, to: Koeln, size: 5}
      - {from: Erlangen, to: Berlin, size: 8}
      - {from: Erlangen, to: Essen, size: 5}
      - {from: Erlangen, to: Frankfurt, size: 29}
      - {from: Erlangen, to: IP, size: 23}
      - {from: Berlin, to: Leipzig, size: 63}
      - {from: Berlin, to: Hamburg, size: 12}
      - {from: Berlin, to: Hannover, size: 26}
      - {from: Berlin, to: Stuttgart, size: 7}
      - {from: Berlin, to: Muenchen, size: 26}
      - {from: Berlin, to: Koeln, size: 50}
      - {from: Berlin, to: Erlangen, size: 8}
      - {from: Berlin, to: Essen, size: 11}
      - {from: Berlin, to: Frankfurt, size: 93}
      - {from: Berlin, to: IP, size: 62}
      - {from: Essen, to: Leipzig, size: 48}
      - {from: Essen, to: Hamburg, size: 14}
      - {from: Essen, to: Hannover, size: 22}
      - {from: Essen, to: Stuttgart, size: 5}
      - {from: Essen, to: Muenchen, size: 38}
      - {from: Essen, to: Koeln, size: 48}
      - {from: Essen, to: Erlangen, size: 5}
      - {from: Essen, to: Berlin, size: 10}
      - {from: Essen, to: Frankfurt, size: 79}
      - {from: Essen, to: IP, size: 56}
      - {from: Frankfurt, to: Leipzig, size: 98}
      - {from: Frankfurt, to: Hamburg, size: 92}
      - {from: Frankfurt, to: Hannover, size: 67}
      - {from: Frankfurt, to: Stuttgart, size: 58}
      - {from: Frankfurt, to: Muenchen, size: 59}
      - {from: Frankfurt, to: Koeln, size: 92}
      - {from: Frankfurt, to: Erlangen, size: 65}
      - {from: Frankfurt, to: Berlin, size: 93}
      - {from: Frankfurt, to: Essen, size: 109}
      - {from: Frankfurt, to: IP, size: 23}
      - {from: IP, to: Leipzig, size: 82}
      - {from: IP, to: Hamburg, size: 79}
      - {from: IP, to: Hannover, size: 56}
      - {from: IP, to: Stuttgart, size: 33}
      - {from: IP, to: Muenchen, size: 44}
      - {from: IP, to: Koeln, size: 69}
      - {from: IP, to: Erlangen, size: 48}
      - {from: IP, to: Berlin, size: 85}
      - {from: IP, to: Essen, size: 98}
      - {from: IP, to: Frankfurt, size: 38}
