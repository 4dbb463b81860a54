# SNDlib: Poland. Every exchange costs 1: the objective counts messages.

problem: gossip_rates
schema_version: 2
name: polska
source: 'SNDlib network `polska` (Orlowski, Wessaely, Pioro, Tomaszewski: SNDlib 1.0 - Survivable
  Network Design Library, Networks 55, 2010), restated from the Python package topohub 1.5.1
  (MIT licence, Copyright (c) 2023 Piotr Jurkiewicz)'

topology:
  kind: graph
  nodes: [Gdansk, Bydgoszcz, Kolobrzeg, Katowice, Krakow, Bialystok, Lodz, Poznan, Rzeszow,
    Szczecin, Warsaw, Wroclaw]
  edges:
    - {a: Gdansk, b: Warsaw}
    - {a: Gdansk, b: Kolobrzeg}
    - {a: Gdansk, b: Bialystok}
    - {a: Bydgoszcz, b: Kolobrzeg}
    - {a: Bydgoszcz, b: Poznan}
    - {a: Bydgoszcz, b: Warsaw}
    - {a: Kolobrzeg, b: Szczecin}
    - {a: Katowice, b: Krakow}
    - {a: Katowice, b: Lodz}
    - {a: Katowice, b: Wroclaw}
    - {a: Krakow, b: Rzeszow}
    - {a: Krakow, b: Warsaw}
    - {a: Bialystok, b: Rzeszow}
    - {a: Bialystok, b: Warsaw}
    - {a: Lodz, b: Warsaw}
    - {a: Lodz, b: Wroclaw}
    - {a: Poznan, b: Szczecin}
    - {a: Poznan, b: Wroclaw}
algorithm: a2cid2
