# SNDlib: Poland. Every edge is two arcs of capacity 1, so that the
# objective is the load of the busiest arc in the unit of the demands.

problem: flow_splitting
schema_version: 2
name: sndlib_polska
source: 'SNDlib network `polska` (Orlowski, Wessaely, Pioro, Tomaszewski: SNDlib 1.0 - Survivable
  Network Design Library, Networks 55, 2010), restated from the Python package topohub 1.5.1
  (MIT licence, Copyright (c) 2023 Piotr Jurkiewicz)'
units: normalised

topology:
  kind: graph
  nodes: [Gdansk, Bydgoszcz, Kolobrzeg, Katowice, Krakow, Bialystok, Lodz, Poznan,
    Rzeszow, Szczecin, Warsaw, Wroclaw]
  link_rate: 1
  links:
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

workload:
  demands:
    pairs:
      - {from: Gdansk, to: Bydgoszcz, size: 195}
      - {from: Gdansk, to: Kolobrzeg, size: 158}
      - {from: Gdansk, to: Katowice, size: 174}
      - {from: Gdansk, to: Krakow, size: 101}
      - {from: Gdansk, to: Bialystok, size: 198}
      - {from: Gdansk, to: Lodz, size: 158}
      - {from: Gdansk, to: Poznan, size: 182}
      - {from: Gdansk, to: Rzeszow, size: 154}
      - {from: Gdansk, to: Szczecin, size: 175}
      - {from: Gdansk, to: Warsaw, size: 122}
      - {from: Gdansk, to: Wroclaw, size: 114}
      - {from: Bydgoszcz, to: Kolobrzeg, size: 179}
      - {from: Bydgoszcz, to: Katowice, size: 117}
      - {from: Bydgoszcz, to: Krakow, size: 105}
      - {from: Bydgoszcz, to: Bialystok, size: 159}
      - {from: Bydgoszcz, to: Lodz, size: 198}
      - {from: Bydgoszcz, to: Poznan, size: 189}
      - {from: Bydgoszcz, to: Rzeszow, size: 166}
      - {from: Bydgoszcz, to: Szczecin, size: 142}
      - {from: Bydgoszcz, to: Warsaw, size: 137}
      - {from: Bydgoszcz, to: Wroclaw, size: 163}
      - {from: Kolobrzeg, to: Katowice, size: 131}
      - {from: Kolobrzeg, to: Krakow, size: 159}
      - {from: Kolobrzeg, to: Bialystok, size: 164}
      - {from: Kolobrzeg, to: Lodz, size: 128}
      - {from: Kolobrzeg, to: Poznan, size: 195}
      - {from: Kolobrzeg, to: Rzeszow, size: 130}
      - {from: Kolobrzeg, to: Szczecin, size: 105}
      - {from: Kolobrzeg, to: Warsaw, size: 173}
      - {from: Kolobrzeg, to: Wroclaw, size: 157}
      - {from: Katowice, to: Krakow, size: 194}
      - {from: Katowice, to: Bialystok, size: 125}
      - {from: Katowice, to: Lodz, size: 110}
      - {from: Katowice, to: Poznan, size: 132}
      - {from: Katowice, to: Rzeszow, size: 159}
      - {from: Katowice, to: Szczecin, size: 109}
      - {from: Katowice, to: Warsaw, size: 126}
      - {from: Katowice, to: Wroclaw, size: 100}
      - {from: Krakow, to: Bialystok, size: 124}
      - {from: Krakow, to: Lodz, size: 106}
      - {from: Krakow, to: Poznan, size: 136}
      - {from: Krakow, to: Rzeszow, size: 144}
      - {from: Krakow, to: Szczecin, size: 168}
      - {from: Krakow, to: Warsaw, size: 119}
      - {from: Krakow, to: Wroclaw, size: 127}
      - {from: Bialystok, to: Lodz, size: 105}
      - {from: Bialystok, to: Poznan, size: 147}
      - {from: Bialystok, to: Rzeszow, size: 140}
      - {from: Bialystok, to: Szczecin, size: 198}
      - {from: Bialystok, to: Warsaw, size: 104}
      - {from: Bialystok, to: Wroclaw, size: 113}
      - {from: Lodz, to: Poznan, size: 169}
      - {from: Lodz, to: Rzeszow, size: 187}
      - {from: Lodz, to: Szczecin, size: 196}
      - {from: Lodz, to: Warsaw, size: 193}
      - {from: Lodz, to: Wroclaw, size: 151}
      - {from: Poznan, to: Rzeszow, size: 106}
      - {from: Poznan, to: Szczecin, size: 125}
      - {from: Poznan, to: Warsaw, size: 194}
      - {from: Poznan, to: Wroclaw, size: 194}
      - {from: Rzeszow, to: Szczecin, size: 123}
      - {from: Rzeszow, to: Warsaw, size: 181}
      - {from: Rzeszow, to: Wroclaw, size: 193}
      - {from: Szczecin, to: Warsaw, size: 181}
      - {from: Szczecin, to: Wroclaw, size: 195}
      - {from: Warsaw, to: Wroclaw, size: 141}
