# SNDlib: GEANT, Europe. Every exchange costs 1: the objective counts messages.

problem: gossip_rates
schema_version: 2
name: geant
source: 'SNDlib network `geant` (Orlowski, Wessaely, Pioro, Tomaszewski: SNDlib 1.0 - Survivable
  Network Design Library, Networks 55, 2010), restated from the Python package topohub 1.5.1
  (MIT licence, Copyright (c) 2023 Piotr Jurkiewicz)'

topology:
  kind: graph
  nodes: [at1.at, be1.be, ch1.ch, cz1.cz, de1.de, es1.es, fr1.fr, gr1.gr, hr1.hr, hu1.hu, ie1.ie,
    il1.il, it1.it, lu1.lu, nl1.nl, ny1.ny, pl1.pl, pt1.pt, se1.se, si1.si, sk1.sk, uk1.uk]
  edges:
    - {a: at1.at, b: ch1.ch}
    - {a: at1.at, b: de1.de}
    - {a: at1.at, b: hu1.hu}
    - {a: at1.at, b: ny1.ny}
    - {a: at1.at, b: si1.si}
    - {a: be1.be, b: fr1.fr}
    - {a: be1.be, b: lu1.lu}
    - {a: be1.be, b: nl1.nl}
    - {a: ch1.ch, b: fr1.fr}
    - {a: ch1.ch, b: it1.it}
    - {a: cz1.cz, b: de1.de}
    - {a: cz1.cz, b: pl1.pl}
    - {a: cz1.cz, b: sk1.sk}
    - {a: de1.de, b: fr1.fr}
    - {a: de1.de, b: gr1.gr}
    - {a: de1.de, b: ie1.ie}
    - {a: de1.de, b: it1.it}
    - {a: de1.de, b: nl1.nl}
    - {a: de1.de, b: se1.se}
    - {a: es1.es, b: fr1.fr}
    - {a: es1.es, b: it1.it}
    - {a: es1.es, b: pt1.pt}
    - {a: fr1.fr, b: lu1.lu}
    - {a: fr1.fr, b: uk1.uk}
    - {a: gr1.gr, b: it1.it}
    - {a: hr1.hr, b: hu1.hu}
    - {a: hr1.hr, b: si1.si}
    - {a: hu1.hu, b: sk1.sk}
    - {a: ie1.ie, b: uk1.uk}
    - {a: il1.il, b: it1.it}
    - {a: il1.il, b: nl1.nl}
    - {a: nl1.nl, b: uk1.uk}
    - {a: ny1.ny, b: uk1.uk}
    - {a: pl1.pl, b: se1.se}
    - {a: pt1.pt, b: uk1.uk}
    - {a: se1.se, b: uk1.uk}
algorithm: a2cid2
