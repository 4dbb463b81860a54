# SNDlib: NSF network, United States. Every edge is two arcs of capacity 1, so that the
# objective is the load of the busiest arc in the unit of the demands.

problem: flow_splitting
schema_version: 2
name: sndlib_nobel_us
source: 'SNDlib network `nobel-us` (Orlowski, Wessaely, Pioro, Tomaszewski: SNDlib 1.0 - Survivable
  Network Design Library, Networks 55, 2010), restated from the Python package topohub 1.5.1
  (MIT licence, Copyright (c) 2023 Piotr Jurkiewicz)'
units: normalised

topology:
  kind: graph
  nodes: [Palo-Alto, San-Diego, Boulder, Washington, Atlanta, Urbana-Champaign,
    Ann-Arbor, Lincoln, Princeton, Ithaca, Pittsburgh, Houston, Salt-Lake-City, Seattle]
  link_rate: 1
  links:
    - {a: Palo-Alto, b: San-Diego}
    - {a: Palo-Alto, b: Salt-Lake-City}
    - {a: Palo-Alto, b: Seattle}
    - {a: San-Diego, b: Houston}
    - {a: San-Diego, b: Seattle}
    - {a: Boulder, b: Lincoln}
    - {a: Boulder, b: Houston}
    - {a: Boulder, b: Salt-Lake-City}
    - {a: Washington, b: Princeton}
    - {a: Washington, b: Ithaca}
    - {a: Washington, b: Houston}
    - {a: Atlanta, b: Pittsburgh}
    - {a: Atlanta, b: Houston}
    - {a: Urbana-Champaign, b: Lincoln}
    - {a: Urbana-Champaign, b: Pittsburgh}
    - {a: Urbana-Champaign, b: Seattle}
    - {a: Ann-Arbor, b: Princeton}
    - {a: Ann-Arbor, b: Ithaca}
    - {a: Ann-Arbor, b: Salt-Lake-City}
    - {a: Princeton, b: Pittsburgh}
    - {a: Ithaca, b: Pittsburgh}

workload:
  demands:
    pairs:
      - {from: Palo-Alto, to: San-Diego, size: 52}
      - {from: Palo-Alto, to: Boulder, size: 18}
      - {from: Palo-Alto, to: Washington, size: 32}
      - {from: Palo-Alto, to: Atlanta, size: 64}
      - {from: Palo-Alto, to: Urbana-Champaign, size: 40}
      - {from: Palo-Alto, to: Ann-Arbor, size: 34}
      - {from: Palo-Alto, to: Lincoln, size: 14}
      - {from: Palo-Alto, to: Princeton, size: 16}
      - {from: Palo-Alto, to: Ithaca, size: 50}
      - {from: Palo-Alto, to: Pittsburgh, size: 40}
      - {from: Palo-Alto, to: Houston, size: 52}
      - {from: Palo-Alto, to: Salt-Lake-City, size: 22}
      - {from: Palo-Alto, to: Seattle, size: 24}
      - {from: San-Diego, to: Boulder, size: 26}
      - {from: San-Diego, to: Washington, size: 46}
      - {from: San-Diego, to: Atlanta, size: 94}
      - {from: San-Diego, to: Urbana-Champaign, size: 58}
      - {from: San-Diego, to: Ann-Arbor, size: 48}
      - {from: San-Diego, to: Lincoln, size: 20}
      - {from: San-Diego, to: Princeton, size: 22}
      - {from: San-Diego, to: Ithaca, size: 74}
      - {from: San-Diego, to: Pittsburgh, size: 56}
      - {from: San-Diego, to: Houston, size: 76}
      - {from: San-Diego, to: Salt-Lake-City, size: 30}
      - {from: San-Diego, to: Seattle, size: 32}
      - {from: Boulder, to: Washington, size: 22}
      - {from: Boulder, to: Atlanta, size: 44}
      - {from: Boulder, to: Urbana-Champaign, size: 30}
      - {from: Boulder, to: Ann-Arbor, size: 24}
      - {from: Boulder, to: Lincoln, size: 12}
      - {from: Boulder, to: Princeton, size: 10}
      - {from: Boulder, to: Ithaca, size: 34}
      - {from: Boulder, to: Pittsburgh, size: 26}
      - {from: Boulder, to: Houston, size: 40}
      - {from: Boulder, to: Salt-Lake-City, size: 16}
      - {from: Boulder, to: Seattle, size: 14}
      - {from: Washington, to: Atlanta, size: 122}
      - {from: Washington, to: Urbana-Champaign, size: 74}
      - {from: Washington, to: Ann-Arbor, size: 70}
      - {from: Washington, to: Lincoln, size: 22}
      - {from: Washington, to: Princeton, size: 60}
      - {from: Washington, to: Ithaca, size: 168}
      - {from: Washington, to: Pittsburgh, size: 194}
      - {from: Washington, to: Houston, size: 78}
      - {from: Washington, to: Salt-Lake-City, size: 24}
      - {from: Washington, to: Seattle, size: 26}
      - {from: Atlanta, to: Urbana-Champaign, size: 148}
      - {from: Atlanta, to: Ann-Arbor, size: 126}
      - {from: Atlanta, to: Lincoln, size: 44}
      - {from: Atlanta, to: Princeton, size: 54}
      - {from: Atlanta, to: Ithaca, size: 182}
      - {from: Atlanta, to: Pittsburgh, size: 144}
      - {from: Atlanta, to: Houston, size: 172}
      - {from: Atlanta, to: Salt-Lake-City, size: 46}
      - {from: Atlanta, to: Seattle, size: 52}
      - {from: Urbana-Champaign, to: Ann-Arbor, size: 102}
      - {from: Urbana-Champaign, to: Lincoln, size: 34}
      - {from: Urbana-Champaign, to: Princeton, size: 34}
      - {from: Urbana-Champaign, to: Ithaca, size: 114}
      - {from: Urbana-Champaign, to: Pittsburgh, size: 88}
      - {from: Urbana-Champaign, to: Houston, size: 102}
      - {from: Urbana-Champaign, to: Salt-Lake-City, size: 30}
      - {from: Urbana-Champaign, to: Seattle, size: 34}
      - {from: Ann-Arbor, to: Lincoln, size: 26}
      - {from: Ann-Arbor, to: Princeton, size: 32}
      - {from: Ann-Arbor, to: Ithaca, size: 110}
      - {from: Ann-Arbor, to: Pittsburgh, size: 86}
      - {from: Ann-Arbor, to: Houston, size: 84}
      - {from: Ann-Arbor, to: Salt-Lake-City, size: 26}
      - {from: Ann-Arbor, to: Seattle, size: 28}
      - {from: Lincoln, to: Princeton, size: 10}
      - {from: Lincoln, to: Ithaca, size: 34}
      - {from: Lincoln, to: Pittsburgh, size: 26}
      - {from: Lincoln, to: Houston, size: 38}
      - {from: Lincoln, to: Salt-Lake-City, size: 12}
      - {from: Lincoln, to: Seattle, size: 12}
      - {from: Princeton, to: Ithaca, size: 168}
      - {from: Princeton, to: Pittsburgh, size: 236}
      - {from: Princeton, to: Houston, size: 36}
      - {from: Princeton, to: Salt-Lake-City, size: 12}
      - {from: Princeton, to: Seattle, size: 12}
      - {from: Ithaca, to: Pittsburgh, size: 324}
      - {from: Ithaca, to: Houston, size: 122}
      - {from: Ithaca, to: Salt-Lake-City, size: 36}
      - {from: Ithaca, to: Seattle, size: 42}
      - {from: Pittsburgh, to: Houston, size: 94}
      - {from: Pittsburgh, to: Salt-Lake-City, size: 28}
      - {from: Pittsburgh, to: Seattle, size: 32}
      - {from: Houston, to: Salt-Lake-City, size: 40}
      - {from: Houston, to: Seattle, size: 42}
      - {from: Salt-Lake-City, to: Seattle, size: 16}
