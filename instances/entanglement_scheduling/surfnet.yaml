problem: entanglement_scheduling
schema_version: 2
name: surfnet
description: The Dutch research network with a quantum repeater in every city.
source: >
  Topology and great-circle lengths: SURFnet of the Internet Topology Zoo (Knight et al. 2011), as in
  the package topohub 1.5.1. Every link makes pairs of fidelity 0.999 at 1400 Hz, as in arXiv
  2111.13124.

topology:
  kind: graph
  nodes:
    - {name: westerbork}
    - {name: dwingeloo}
    - {name: groningen}
    - {name: assen}
    - {name: alkmaar}
    - {name: lelystad}
    - {name: leeuwarden}
    - {name: den_helder}
    - {name: amsterdam}
    - {name: haarlem}
    - {name: oss}
    - {name: den_bosch}
    - {name: houten}
    - {name: wageningen}
    - {name: nijmegen}
    - {name: venlo}
    - {name: heerlen}
    - {name: maastricht}
    - {name: maasbracht}
    - {name: eindhoven}
    - {name: yerseke}
    - {name: vlissingen}
    - {name: gouda}
    - {name: nieuwegen}
    - {name: tilburg}
    - {name: dordrecht}
    - {name: bergen_op_zoom}
    - {name: breda}
    - {name: middelburg}
    - {name: zierikzee}
    - {name: utrecht}
    - {name: breukelen}
    - {name: leiden}
    - {name: oegstgeest}
    - {name: lisse}
    - {name: schiphol_rijk}
    - {name: hilversum}
    - {name: rotterdam}
    - {name: delft}
    - {name: den_haag}
    - {name: emmen}
    - {name: winschoten}
    - {name: arnhem}
    - {name: apeldoorn}
    - {name: zutphen}
    - {name: enschede}
    - {name: deventer}
    - {name: zwolle}
    - {name: meppel}
    - {name: hoogeveen}
  links:
    - {a: westerbork, b: dwingeloo, length: 16.15 km}
    - {a: dwingeloo, b: amsterdam, length: 112.29 km}
    - {a: dwingeloo, b: assen, length: 22.23 km}
    - {a: groningen, b: winschoten, length: 32.29 km}
    - {a: groningen, b: assen, length: 24.75 km}
    - {a: groningen, b: leeuwarden, length: 50.54 km}
    - {a: assen, b: hoogeveen, length: 31.04 km}
    - {a: alkmaar, b: amsterdam, length: 30.21 km}
    - {a: alkmaar, b: haarlem, length: 28.91 km}
    - {a: alkmaar, b: den_helder, length: 36.51 km}
    - {a: lelystad, b: amsterdam, length: 42.4 km}
    - {a: lelystad, b: zwolle, length: 41.93 km}
    - {a: leeuwarden, b: den_helder, length: 75.07 km}
    - {a: amsterdam, b: leiden, length: 36.12 km}
    - {a: amsterdam, b: schiphol_rijk, length: 12.57 km}
    - {a: amsterdam, b: delft, length: 54.74 km}
    - {a: amsterdam, b: zwolle, length: 83.12 km}
    - {a: amsterdam, b: hilversum, length: 25.71 km}
    - {a: amsterdam, b: utrecht, length: 35.26 km}
    - {a: amsterdam, b: breukelen, length: 23.49 km}
    - {a: haarlem, b: leiden, length: 26.61 km}
    - {a: oss, b: den_bosch, length: 16.45 km}
    - {a: den_bosch, b: eindhoven, length: 31.14 km}
    - {a: den_bosch, b: nieuwegen, length: 39.79 km}
    - {a: houten, b: utrecht, length: 7.63 km}
    - {a: wageningen, b: utrecht, length: 39.61 km}
    - {a: wageningen, b: nijmegen, length: 19.08 km}
    - {a: nijmegen, b: arnhem, length: 15.81 km}
    - {a: nijmegen, b: enschede, length: 82.72 km}
    - {a: nijmegen, b: venlo, length: 56.89 km}
    - {a: venlo, b: heerlen, length: 55.64 km}
    - {a: heerlen, b: maastricht, length: 20.92 km}
    - {a: maastricht, b: maasbracht, length: 35.19 km}
    - {a: maasbracht, b: eindhoven, length: 43.96 km}
    - {a: eindhoven, b: tilburg, length: 29.65 km}
    - {a: eindhoven, b: utrecht, length: 76.33 km}
    - {a: yerseke, b: bergen_op_zoom, length: 16.74 km}
    - {a: yerseke, b: vlissingen, length: 33.47 km}
    - {a: vlissingen, b: middelburg, length: 6.98 km}
    - {a: gouda, b: rotterdam, length: 18.88 km}
    - {a: gouda, b: utrecht, length: 29.49 km}
    - {a: nieuwegen, b: utrecht, length: 7.43 km}
    - {a: tilburg, b: breda, length: 22.07 km}
    - {a: dordrecht, b: breda, length: 25.83 km}
    - {a: dordrecht, b: rotterdam, length: 18.3 km}
    - {a: bergen_op_zoom, b: breda, length: 35.02 km}
    - {a: bergen_op_zoom, b: zierikzee, length: 30.97 km}
    - {a: middelburg, b: zierikzee, length: 26.92 km}
    - {a: utrecht, b: hilversum, length: 15.19 km}
    - {a: utrecht, b: delft, length: 53.27 km}
    - {a: utrecht, b: breukelen, length: 12.41 km}
    - {a: leiden, b: den_haag, length: 16.09 km}
    - {a: leiden, b: delft, length: 19.31 km}
    - {a: leiden, b: oegstgeest, length: 2.9 km}
    - {a: oegstgeest, b: lisse, length: 10.71 km}
    - {a: lisse, b: schiphol_rijk, length: 13.87 km}
    - {a: rotterdam, b: delft, length: 12.63 km}
    - {a: delft, b: den_haag, length: 8.71 km}
    - {a: emmen, b: winschoten, length: 41.49 km}
    - {a: emmen, b: hoogeveen, length: 29.66 km}
    - {a: arnhem, b: zutphen, length: 26.54 km}
    - {a: arnhem, b: deventer, length: 35.12 km}
    - {a: apeldoorn, b: zutphen, length: 17.72 km}
    - {a: apeldoorn, b: deventer, length: 14.16 km}
    - {a: enschede, b: zwolle, length: 63.51 km}
    - {a: deventer, b: zwolle, length: 29.03 km}
    - {a: zwolle, b: meppel, length: 21.48 km}
    - {a: meppel, b: hoogeveen, length: 19.23 km}

hardware:
  capabilities:
    - {fidelity: 0.999, rate: 1400 Hz}

# As in arXiv 2111.13124, for comparison with it: decoherence is reported but not enforced.
protocols: {fidelity: ideal}

workload:
  kind: random
  load: 40 Hz
  min_fidelity: 0.98
  seed: 1
