# SNDlib: NSF network, United States. Every exchange costs 1: the objective counts messages.

problem: gossip_rates
schema_version: 2
name: nobel_us
source: 'SNDlib network `nobel-us` (Orlowski, Wessaely, Pioro, Tomaszewski: SNDlib 1.0 - Survivable
  Network Design Library, Networks 55, 2010), restated from the Python package topohub 1.5.1
  (MIT licence, Copyright (c) 2023 Piotr Jurkiewicz)'

topology:
  kind: graph
  nodes: [Palo-Alto, San-Diego, Boulder, Washington, Atlanta, Urbana-Champaign, Ann-Arbor, Lincoln,
    Princeton, Ithaca, Pittsburgh, Houston, Salt-Lake-City, Seattle]
  edges:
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
algorithm: a2cid2
