problem: entanglement_scheduling
schema_version: 2
name: backbone
description: Twenty demands for delivered pairs on the Dutch research network, with three qubits per city.
source: >
  Topology and great-circle lengths: SURFnet of the Internet Topology Zoo (Knight et al. 2011), as in
  the example `surfnet`. The demands and the hardware are assumed: a link makes 500 pairs per second,
  less a loss of 0.2 dB/km on the way to its midpoint.

objective: demands
topology:
  communication_qubits: 3
  storage_qubits: 0
  links:
    - {a: westerbork, b: dwingeloo, length: 16.1 km, fidelity: 0.99, rate: 345 Hz}
    - {a: dwingeloo, b: amsterdam, length: 112.3 km, fidelity: 0.99, rate: 38 Hz}
    - {a: dwingeloo, b: assen, length: 22.2 km, fidelity: 0.99, rate: 300 Hz}
    - {a: amsterdam, b: alkmaar, length: 30.2 km, fidelity: 0.99, rate: 249 Hz}
    - {a: amsterdam, b: lelystad, length: 42.4 km, fidelity: 0.99, rate: 188 Hz}
    - {a: amsterdam, b: leiden, length: 36.1 km, fidelity: 0.99, rate: 218 Hz}
    - {a: amsterdam, b: schiphol_rijk, length: 12.6 km, fidelity: 0.99, rate: 374 Hz}
    - {a: amsterdam, b: delft, length: 54.7 km, fidelity: 0.99, rate: 142 Hz}
    - {a: amsterdam, b: zwolle, length: 83.1 km, fidelity: 0.99, rate: 74 Hz}
    - {a: amsterdam, b: hilversum, length: 25.7 km, fidelity: 0.99, rate: 277 Hz}
    - {a: amsterdam, b: utrecht, length: 35.3 km, fidelity: 0.99, rate: 222 Hz}
    - {a: amsterdam, b: breukelen, length: 23.5 km, fidelity: 0.99, rate: 291 Hz}
    - {a: assen, b: groningen, length: 24.8 km, fidelity: 0.99, rate: 283 Hz}
    - {a: assen, b: hoogeveen, length: 31.0 km, fidelity: 0.99, rate: 245 Hz}
    - {a: groningen, b: winschoten, length: 32.3 km, fidelity: 0.99, rate: 238 Hz}
    - {a: groningen, b: leeuwarden, length: 50.5 km, fidelity: 0.99, rate: 156 Hz}
    - {a: winschoten, b: emmen, length: 41.5 km, fidelity: 0.99, rate: 192 Hz}
    - {a: leeuwarden, b: den_helder, length: 75.1 km, fidelity: 0.99, rate: 89 Hz}
    - {a: hoogeveen, b: emmen, length: 29.7 km, fidelity: 0.99, rate: 253 Hz}
    - {a: hoogeveen, b: meppel, length: 19.2 km, fidelity: 0.99, rate: 321 Hz}
    - {a: alkmaar, b: haarlem, length: 28.9 km, fidelity: 0.99, rate: 257 Hz}
    - {a: alkmaar, b: den_helder, length: 36.5 km, fidelity: 0.99, rate: 216 Hz}
    - {a: haarlem, b: leiden, length: 26.6 km, fidelity: 0.99, rate: 271 Hz}
    - {a: lelystad, b: zwolle, length: 41.9 km, fidelity: 0.99, rate: 190 Hz}
    - {a: zwolle, b: enschede, length: 63.5 km, fidelity: 0.99, rate: 116 Hz}
    - {a: zwolle, b: deventer, length: 29.0 km, fidelity: 0.99, rate: 256 Hz}
    - {a: zwolle, b: meppel, length: 21.5 km, fidelity: 0.99, rate: 305 Hz}
    - {a: leiden, b: den_haag, length: 16.1 km, fidelity: 0.99, rate: 345 Hz}
    - {a: leiden, b: delft, length: 19.3 km, fidelity: 0.99, rate: 321 Hz}
    - {a: leiden, b: oegstgeest, length: 2.9 km, fidelity: 0.99, rate: 468 Hz}
    - {a: schiphol_rijk, b: lisse, length: 13.9 km, fidelity: 0.99, rate: 363 Hz}
    - {a: delft, b: utrecht, length: 53.3 km, fidelity: 0.99, rate: 147 Hz}
    - {a: delft, b: rotterdam, length: 12.6 km, fidelity: 0.99, rate: 374 Hz}
    - {a: delft, b: den_haag, length: 8.7 km, fidelity: 0.99, rate: 409 Hz}
    - {a: hilversum, b: utrecht, length: 15.2 km, fidelity: 0.99, rate: 352 Hz}
    - {a: utrecht, b: houten, length: 7.6 km, fidelity: 0.99, rate: 419 Hz}
    - {a: utrecht, b: wageningen, length: 39.6 km, fidelity: 0.99, rate: 201 Hz}
    - {a: utrecht, b: eindhoven, length: 76.3 km, fidelity: 0.99, rate: 86 Hz}
    - {a: utrecht, b: gouda, length: 29.5 km, fidelity: 0.99, rate: 254 Hz}
    - {a: utrecht, b: nieuwegen, length: 7.4 km, fidelity: 0.99, rate: 421 Hz}
    - {a: utrecht, b: breukelen, length: 12.4 km, fidelity: 0.99, rate: 376 Hz}
    - {a: oss, b: den_bosch, length: 16.4 km, fidelity: 0.99, rate: 342 Hz}
    - {a: den_bosch, b: eindhoven, length: 31.1 km, fidelity: 0.99, rate: 244 Hz}
    - {a: den_bosch, b: nieuwegen, length: 39.8 km, fidelity: 0.99, rate: 200 Hz}
    - {a: eindhoven, b: maasbracht, length: 44.0 km, fidelity: 0.99, rate: 182 Hz}
    - {a: eindhoven, b: tilburg, length: 29.6 km, fidelity: 0.99, rate: 253 Hz}
    - {a: wageningen, b: nijmegen, length: 19.1 km, fidelity: 0.99, rate: 322 Hz}
    - {a: nijmegen, b: arnhem, length: 15.8 km, fidelity: 0.99, rate: 347 Hz}
    - {a: nijmegen, b: enschede, length: 82.7 km, fidelity: 0.99, rate: 74 Hz}
    - {a: nijmegen, b: venlo, length: 56.9 km, fidelity: 0.99, rate: 135 Hz}
    - {a: arnhem, b: zutphen, length: 26.5 km, fidelity: 0.99, rate: 271 Hz}
    - {a: arnhem, b: deventer, length: 35.1 km, fidelity: 0.99, rate: 223 Hz}
    - {a: venlo, b: heerlen, length: 55.6 km, fidelity: 0.99, rate: 139 Hz}
    - {a: heerlen, b: maastricht, length: 20.9 km, fidelity: 0.99, rate: 309 Hz}
    - {a: maastricht, b: maasbracht, length: 35.2 km, fidelity: 0.99, rate: 222 Hz}
    - {a: tilburg, b: breda, length: 22.1 km, fidelity: 0.99, rate: 301 Hz}
    - {a: yerseke, b: bergen_op_zoom, length: 16.7 km, fidelity: 0.99, rate: 340 Hz}
    - {a: yerseke, b: vlissingen, length: 33.5 km, fidelity: 0.99, rate: 231 Hz}
    - {a: bergen_op_zoom, b: breda, length: 35.0 km, fidelity: 0.99, rate: 223 Hz}
    - {a: bergen_op_zoom, b: zierikzee, length: 31.0 km, fidelity: 0.99, rate: 245 Hz}
    - {a: vlissingen, b: middelburg, length: 7.0 km, fidelity: 0.99, rate: 426 Hz}
    - {a: middelburg, b: zierikzee, length: 26.9 km, fidelity: 0.99, rate: 269 Hz}
    - {a: gouda, b: rotterdam, length: 18.9 km, fidelity: 0.99, rate: 324 Hz}
    - {a: rotterdam, b: dordrecht, length: 18.3 km, fidelity: 0.99, rate: 328 Hz}
    - {a: breda, b: dordrecht, length: 25.8 km, fidelity: 0.99, rate: 276 Hz}
    - {a: oegstgeest, b: lisse, length: 10.7 km, fidelity: 0.99, rate: 391 Hz}
    - {a: zutphen, b: apeldoorn, length: 17.7 km, fidelity: 0.99, rate: 332 Hz}
    - {a: deventer, b: apeldoorn, length: 14.2 km, fidelity: 0.99, rate: 361 Hz}
hardware: {communication_time: 2 s}
workload:
  demands:
    - {from: winschoten, to: zutphen, min_fidelity: 0.8, rate: 5 Hz}
    - {from: rotterdam, to: emmen, min_fidelity: 0.8, rate: 10 Hz}
    - {from: amsterdam, to: vlissingen, min_fidelity: 0.8, rate: 5 Hz}
    - {from: zwolle, to: leiden, min_fidelity: 0.8, rate: 5 Hz}
    - {from: winschoten, to: zwolle, min_fidelity: 0.8, rate: 5 Hz}
    - {from: venlo, to: meppel, min_fidelity: 0.8, rate: 20 Hz}
    - {from: wageningen, to: emmen, min_fidelity: 0.8, rate: 20 Hz}
    - {from: arnhem, to: emmen, min_fidelity: 0.8, rate: 5 Hz}
    - {from: oss, to: gouda, min_fidelity: 0.8, rate: 10 Hz}
    - {from: haarlem, to: bergen_op_zoom, min_fidelity: 0.8, rate: 20 Hz}
    - {from: groningen, to: hoogeveen, min_fidelity: 0.8, rate: 5 Hz}
    - {from: venlo, to: bergen_op_zoom, min_fidelity: 0.8, rate: 10 Hz}
    - {from: dwingeloo, to: lelystad, min_fidelity: 0.8, rate: 20 Hz}
    - {from: den_bosch, to: heerlen, min_fidelity: 0.8, rate: 5 Hz}
    - {from: houten, to: middelburg, min_fidelity: 0.8, rate: 20 Hz}
    - {from: westerbork, to: winschoten, min_fidelity: 0.8, rate: 5 Hz}
    - {from: wageningen, to: gouda, min_fidelity: 0.8, rate: 10 Hz}
    - {from: zwolle, to: middelburg, min_fidelity: 0.8, rate: 10 Hz}
    - {from: den_helder, to: bergen_op_zoom, min_fidelity: 0.8, rate: 20 Hz}
    - {from: lisse, to: emmen, min_fidelity: 0.8, rate: 5 Hz}
