# SNDlib: Abilene, United States. Every exchange costs 1: the objective counts messages.

problem: gossip_rates
schema_version: 2
name: abilene
source: 'SNDlib network `abilene` (Orlowski, Wessaely, Pioro, Tomaszewski: SNDlib 1.0 - Survivable
  Network Design Library, Networks 55, 2010), restated from the Python package topohub 1.5.1
  (MIT licence, Copyright (c) 2023 Piotr Jurkiewicz)'

topology:
  kind: graph
  nodes: [ATLAM5, ATLAng, CHINng, DNVRng, HSTNng, IPLSng, KSCYng, LOSAng, NYCMng, SNVAng, STTLng,
    WASHng]
  edges:
    - {a: ATLAM5, b: ATLAng}
    - {a: ATLAng, b: HSTNng}
    - {a: ATLAng, b: IPLSng}
    - {a: ATLAng, b: WASHng}
    - {a: CHINng, b: IPLSng}
    - {a: CHINng, b: NYCMng}
    - {a: DNVRng, b: KSCYng}
    - {a: DNVRng, b: SNVAng}
    - {a: DNVRng, b: STTLng}
    - {a: HSTNng, b: KSCYng}
    - {a: HSTNng, b: LOSAng}
    - {a: IPLSng, b: KSCYng}
    - {a: LOSAng, b: SNVAng}
    - {a: NYCMng, b: WASHng}
    - {a: SNVAng, b: STTLng}
algorithm: a2cid2
