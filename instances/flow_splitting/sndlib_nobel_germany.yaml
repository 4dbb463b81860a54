# SNDlib: Germany. Every edge is two arcs of capacity 1, so that the
# objective is the load of the busiest arc in the unit of the demands.

problem: flow_splitting
schema_version: 2
name: sndlib_nobel_germany
source: 'SNDlib network `nobel-germany` (Orlowski, Wessaely, Pioro, Tomaszewski: SNDlib 1.0
  - Survivable Network Design Library, Networks 55, 2010), restated from the Python package
  topohub 1.5.1 (MIT licence, Copyright (c) 2023 Piotr Jurkiewicz)'
units: normalised

topology:
  kind: graph
  nodes: [Hannover, Frankfurt, Hamburg, Norden, Bremen, Berlin, Muenchen, Ulm, Nuernberg,
    Stuttgart, Karlsruhe, Mannheim, Essen, Dortmund, Duesseldorf, Koeln, Leipzig]
  link_rate: 1
  links:
    - {a: Hannover, b: Berlin}
    - {a: Hannover, b: Bremen}
    - {a: Hannover, b: Dortmund}
    - {a: Hannover, b: Frankfurt}
    - {a: Hannover, b: Hamburg}
    - {a: Hannover, b: Leipzig}
    - {a: Frankfurt, b: Koeln}
    - {a: Frankfurt, b: Leipzig}
    - {a: Frankfurt, b: Mannheim}
    - {a: Frankfurt, b: Nuernberg}
    - {a: Hamburg, b: Berlin}
    - {a: Hamburg, b: Bremen}
    - {a: Norden, b: Bremen}
    - {a: Norden, b: Dortmund}
    - {a: Berlin, b: Leipzig}
    - {a: Muenchen, b: Nuernberg}
    - {a: Muenchen, b: Ulm}
    - {a: Ulm, b: Stuttgart}
    - {a: Nuernberg, b: Leipzig}
    - {a: Nuernberg, b: Stuttgart}
    - {a: Stuttgart, b: Karlsruhe}
    - {a: Karlsruhe, b: Mannheim}
    - {a: Essen, b: Dortmund}
    - {a: Essen, b: Duesseldorf}
    - {a: Dortmund, b: Koeln}
    - {a: Duesseldorf, b: Koeln}

workload:
  demands:
    pairs:
      - {from: Hannover, to: Muenchen, size: 4}
      - {from: Hannover, to: Ulm, size: 4}
      - {from: Hannover, to: Nuernberg, size: 4}
      - {from: Hannover, to: Stuttgart, size: 6}
      - {from: Hannover, to: Karlsruhe, size: 2}
      - {from: Hannover, to: Mannheim, size: 4}
      - {from: Hannover, to: Koeln, size: 6}
      - {from: Hannover, to: Leipzig, size: 10}
      - {from: Frankfurt, to: Hannover, size: 14}
      - {from: Frankfurt, to: Hamburg, size: 12}
      - {from: Frankfurt, to: Norden, size: 50}
      - {from: Frankfurt, to: Muenchen, size: 10}
      - {from: Frankfurt, to: Ulm, size: 8}
      - {from: Frankfurt, to: Nuernberg, size: 10}
      - {from: Frankfurt, to: Stuttgart, size: 14}
      - {from: Frankfurt, to: Karlsruhe, size: 4}
      - {from: Frankfurt, to: Mannheim, size: 10}
      - {from: Frankfurt, to: Koeln, size: 12}
      - {from: Frankfurt, to: Leipzig, size: 18}
      - {from: Hamburg, to: Hannover, size: 10}
      - {from: Hamburg, to: Muenchen, size: 4}
      - {from: Hamburg, to: Ulm, size: 4}
      - {from: Hamburg, to: Nuernberg, size: 4}
      - {from: Hamburg, to: Stuttgart, size: 4}
      - {from: Hamburg, to: Karlsruhe, size: 2}
      - {from: Hamburg, to: Mannheim, size: 2}
      - {from: Hamburg, to: Koeln, size: 4}
      - {from: Hamburg, to: Leipzig, size: 8}
      - {from: Bremen, to: Hannover, size: 6}
      - {from: Bremen, to: Frankfurt, size: 6}
      - {from: Bremen, to: Hamburg, size: 6}
      - {from: Bremen, to: Muenchen, size: 2}
      - {from: Bremen, to: Ulm, size: 2}
      - {from: Bremen, to: Nuernberg, size: 2}
      - {from: Bremen, to: Stuttgart, size: 2}
      - {from: Bremen, to: Karlsruhe, size: 2}
      - {from: Bremen, to: Mannheim, size: 2}
      - {from: Bremen, to: Essen, size: 2}
      - {from: Bremen, to: Dortmund, size: 2}
      - {from: Bremen, to: Duesseldorf, size: 2}
      - {from: Bremen, to: Koeln, size: 2}
      - {from: Bremen, to: Leipzig, size: 4}
      - {from: Berlin, to: Hannover, size: 8}
      - {from: Berlin, to: Frankfurt, size: 12}
      - {from: Berlin, to: Hamburg, size: 8}
      - {from: Berlin, to: Bremen, size: 4}
      - {from: Berlin, to: Muenchen, size: 4}
      - {from: Berlin, to: Ulm, size: 4}
      - {from: Berlin, to: Nuernberg, size: 4}
      - {from: Berlin, to: Stuttgart, size: 6}
      - {from: Berlin, to: Karlsruhe, size: 2}
      - {from: Berlin, to: Mannheim, size: 2}
      - {from: Berlin, to: Essen, size: 4}
      - {from: Berlin, to: Dortmund, size: 4}
      - {from: Berlin, to: Duesseldorf, size: 4}
      - {from: Berlin, to: Koeln, size: 4}
      - {from: Berlin, to: Leipzig, size: 14}
      - {from: Muenchen, to: Ulm, size: 6}
      - {from: Muenchen, to: Nuernberg, size: 6}
      - {from: Muenchen, to: Stuttgart, size: 6}
      - {from: Nuernberg, to: Ulm, size: 4}
      - {from: Nuernberg, to: Stuttgart, size: 6}
      - {from: Stuttgart, to: Ulm, size: 8}
      - {from: Karlsruhe, to: Muenchen, size: 2}
      - {from: Karlsruhe, to: Ulm, size: 2}
      - {from: Karlsruhe, to: Nuernberg, size: 2}
      - {from: Karlsruhe, to: Stuttgart, size: 4}
      - {from: Karlsruhe, to: Mannheim, size: 2}
      - {from: Karlsruhe, to: Koeln, size: 2}
      - {from: Karlsruhe, to: Leipzig, size: 2}
      - {from: Mannheim, to: Muenchen, size: 2}
      - {from: Mannheim, to: Ulm, size: 2}
      - {from: Mannheim, to: Nuernberg, size: 2}
      - {from: Mannheim, to: Stuttgart, size: 4}
      - {from: Essen, to: Hannover, size: 4}
      - {from: Essen, to: Frankfurt, size: 8}
      - {from: Essen, to: Hamburg, size: 4}
      - {from: Essen, to: Muenchen, size: 2}
      - {from: Essen, to: Ulm, size: 2}
      - {from: Essen, to: Nuernberg, size: 2}
      - {from: Essen, to: Stuttgart, size: 4}
      - {from: Essen, to: Karlsruhe, size: 2}
      - {from: Essen, to: Mannheim, size: 2}
      - {from: Essen, to: Koeln, size: 6}
      - {from: Essen, to: Leipzig, size: 4}
      - {from: Dortmund, to: Hannover, size: 6}
      - {from: Dortmund, to: Frankfurt, size: 10}
      - {from: Dortmund, to: Hamburg, size: 4}
      - {from: Dortmund, to: Muenchen, size: 4}
      - {from: Dortmund, to: Ulm, size: 2}
      - {from: Dortmund, to: Nuernberg, size: 2}
      - {from: Dortmund, to: Stuttgart, size: 4}
      - {from: Dortmund, to: Karlsruhe, size: 2}
      - {from: Dortmund, to: Mannheim, size: 2}
      - {from: Dortmund, to: Essen, size: 8}
      - {from: Dortmund, to: Duesseldorf, size: 8}
      - {from: Dortmund, to: Koeln, size: 6}
      - {from: Dortmund, to: Leipzig, size: 6}
      - {from: Duesseldorf, to: Hannover, size: 6}
      - {from: Duesseldorf, to: Frankfurt, size: 12}
      - {from: Duesseldorf, to: Hamburg, size: 4}
      - {from: Duesseldorf, to: Muenchen, size: 4}
      - {from: Duesseldorf, to: Ulm, size: 2}
      - {from: Duesseldorf, to: Nuernberg, size: 4}
      - {from: Duesseldorf, to: Stuttgart, size: 4}
      - {from: Duesseldorf, to: Karlsruhe, size: 2}
      - {from: Duesseldorf, to: Mannheim, size: 2}
      - {from: Duesseldorf, to: Essen, size: 10}
      - {from: Duesseldorf, to: Koeln, size: 12}
      - {from: Duesseldorf, to: Leipzig, size: 6}
      - {from: Koeln, to: Muenchen, size: 4}
      - {from: Koeln, to: Ulm, size: 4}
      - {from: Koeln, to: Nuernberg, size: 4}
      - {from: Koeln, to: Stuttgart, size: 4}
      - {from: Koeln, to: Mannheim, size: 2}
      - {from: Koeln, to: Leipzig, size: 6}
      - {from: Leipzig, to: Muenchen, size: 8}
      - {from: Leipzig, to: Ulm, size: 6}
      - {from: Leipzig, to: Nuernberg, size: 6}
      - {from: Leipzig, to: Stuttgart, size: 8}
      - {from: Leipzig, to: Mannheim, size: 4}
