# SNDlib: Abilene, United States. Every edge is two arcs of capacity 1, so that the
# objective is the load of the busiest arc in the unit of the demands.

problem: flow_splitting
schema_version: 2
name: sndlib_abilene
source: 'SNDlib network `abilene` (Orlowski, Wessaely, Pioro, Tomaszewski: SNDlib 1.0 - Survivable
  Network Design Library, Networks 55, 2010), restated from the Python package topohub 1.5.1
  (MIT licence, Copyright (c) 2023 Piotr Jurkiewicz)'
units: normalised

topology:
  kind: graph
  nodes: [ATLAM5, ATLAng, CHINng, DNVRng, HSTNng, IPLSng, KSCYng, LOSAng, NYCMng, SNVAng,
    STTLng, WASHng]
  link_rate: 1
  links:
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

workload:
  demands:
    pairs:
      - {from: ATLAM5, to: ATLAng, size: 1140}
      - {from: ATLAM5, to: CHINng, size: 3128}
      - {from: ATLAM5, to: DNVRng, size: 415}
      - {from: ATLAM5, to: HSTNng, size: 1754}
      - {from: ATLAM5, to: IPLSng, size: 789}
      - {from: ATLAM5, to: KSCYng, size: 630}
      - {from: ATLAM5, to: LOSAng, size: 1016}
      - {from: ATLAM5, to: NYCMng, size: 1149}
      - {from: ATLAM5, to: SNVAng, size: 233}
      - {from: ATLAM5, to: STTLng, size: 249}
      - {from: ATLAM5, to: WASHng, size: 5538}
      - {from: ATLAng, to: ATLAM5, size: 2146}
      - {from: ATLAng, to: CHINng, size: 6142}
      - {from: ATLAng, to: DNVRng, size: 3360}
      - {from: ATLAng, to: HSTNng, size: 56067}
      - {from: ATLAng, to: IPLSng, size: 9094}
      - {from: ATLAng, to: KSCYng, size: 2429}
      - {from: ATLAng, to: LOSAng, size: 69016}
      - {from: ATLAng, to: NYCMng, size: 8783}
      - {from: ATLAng, to: SNVAng, size: 2174}
      - {from: ATLAng, to: STTLng, size: 2604}
      - {from: ATLAng, to: WASHng, size: 37150}
      - {from: CHINng, to: ATLAM5, size: 2770}
      - {from: CHINng, to: ATLAng, size: 36737}
      - {from: CHINng, to: DNVRng, size: 31363}
      - {from: CHINng, to: HSTNng, size: 329673}
      - {from: CHINng, to: IPLSng, size: 14471}
      - {from: CHINng, to: KSCYng, size: 33734}
      - {from: CHINng, to: LOSAng, size: 385991}
      - {from: CHINng, to: NYCMng, size: 23882}
      - {from: CHINng, to: SNVAng, size: 3602}
      - {from: CHINng, to: STTLng, size: 5082}
      - {from: CHINng, to: WASHng, size: 21896}
      - {from: DNVRng, to: ATLAM5, size: 1642}
      - {from: DNVRng, to: ATLAng, size: 3424}
      - {from: DNVRng, to: CHINng, size: 14012}
      - {from: DNVRng, to: HSTNng, size: 7649}
      - {from: DNVRng, to: IPLSng, size: 7694}
      - {from: DNVRng, to: KSCYng, size: 4165}
      - {from: DNVRng, to: LOSAng, size: 7652}
      - {from: DNVRng, to: NYCMng, size: 6177}
      - {from: DNVRng, to: SNVAng, size: 22050}
      - {from: DNVRng, to: STTLng, size: 6470}
      - {from: DNVRng, to: WASHng, size: 10290}
      - {from: HSTNng, to: ATLAM5, size: 832}
      - {from: HSTNng, to: ATLAng, size: 26089}
      - {from: HSTNng, to: CHINng, size: 12913}
      - {from: HSTNng, to: DNVRng, size: 1454}
      - {from: HSTNng, to: IPLSng, size: 3337}
      - {from: HSTNng, to: KSCYng, size: 2026}
      - {from: HSTNng, to: LOSAng, size: 16437}
      - {from: HSTNng, to: NYCMng, size: 6840}
      - {from: HSTNng, to: SNVAng, size: 630}
      - {from: HSTNng, to: STTLng, size: 1745}
      - {from: HSTNng, to: WASHng, size: 15095}
      - {from: IPLSng, to: ATLAM5, size: 1992}
      - {from: IPLSng, to: ATLAng, size: 8016}
      - {from: IPLSng, to: CHINng, size: 27187}
      - {from: IPLSng, to: DNVRng, size: 10771}
      - {from: IPLSng, to: HSTNng, size: 14702}
      - {from: IPLSng, to: KSCYng, size: 4841}
      - {from: IPLSng, to: LOSAng, size: 22366}
      - {from: IPLSng, to: NYCMng, size: 18695}
      - {from: IPLSng, to: SNVAng, size: 2094}
      - {from: IPLSng, to: STTLng, size: 3580}
      - {from: IPLSng, to: WASHng, size: 13342}
      - {from: KSCYng, to: ATLAM5, size: 745}
      - {from: KSCYng, to: ATLAng, size: 2001}
      - {from: KSCYng, to: CHINng, size: 7815}
      - {from: KSCYng, to: DNVRng, size: 3962}
      - {from: KSCYng, to: HSTNng, size: 2893}
      - {from: KSCYng, to: IPLSng, size: 3800}
      - {from: KSCYng, to: LOSAng, size: 2783}
      - {from: KSCYng, to: NYCMng, size: 3823}
      - {from: KSCYng, to: SNVAng, size: 1213}
      - {from: KSCYng, to: STTLng, size: 1946}
      - {from: KSCYng, to: WASHng, size: 4507}
      - {from: LOSAng, to: ATLAM5, size: 1337}
      - {from: LOSAng, to: ATLAng, size: 44484}
      - {from: LOSAng, to: CHINng, size: 424969}
      - {from: LOSAng, to: DNVRng, size: 6459}
      - {from: LOSAng, to: HSTNng, size: 161581}
      - {from: LOSAng, to: IPLSng, size: 11906}
      - {from: LOSAng, to: KSCYng, size: 2766}
      - {from: LOSAng, to: NYCMng, size: 11969}
      - {from: LOSAng, to: SNVAng, size: 22906}
      - {from: LOSAng, to: STTLng, size: 9684}
      - {from: LOSAng, to: WASHng, size: 71197}
      - {from: NYCMng, to: ATLAM5, size: 1076}
      - {from: NYCMng, to: ATLAng, size: 17991}
      - {from: NYCMng, to: CHINng, size: 122327}
      - {from: NYCMng, to: DNVRng, size: 11677}
      - {from: NYCMng, to: HSTNng, size: 32998}
      - {from: NYCMng, to: IPLSng, size: 8773}
      - {from: NYCMng, to: KSCYng, size: 6894}
      - {from: NYCMng, to: LOSAng, size: 34167}
      - {from: NYCMng, to: SNVAng, size: 5169}
      - {from: NYCMng, to: STTLng, size: 8686}
      - {from: NYCMng, to: WASHng, size: 47980}
      - {from: SNVAng, to: ATLAM5, size: 646}
      - {from: SNVAng, to: ATLAng, size: 955}
      - {from: SNVAng, to: CHINng, size: 6961}
      - {from: SNVAng, to: DNVRng, size: 5128}
      - {from: SNVAng, to: HSTNng, size: 2883}
      - {from: SNVAng, to: IPLSng, size: 3338}
      - {from: SNVAng, to: KSCYng, size: 2006}
      - {from: SNVAng, to: LOSAng, size: 9589}
      - {from: SNVAng, to: NYCMng, size: 5447}
      - {from: SNVAng, to: STTLng, size: 6139}
      - {from: SNVAng, to: WASHng, size: 3962}
      - {from: STTLng, to: ATLAM5, size: 932}
      - {from: STTLng, to: ATLAng, size: 41339}
      - {from: STTLng, to: CHINng, size: 24371}
      - {from: STTLng, to: DNVRng, size: 7469}
      - {from: STTLng, to: HSTNng, size: 7754}
      - {from: STTLng, to: IPLSng, size: 29555}
      - {from: STTLng, to: KSCYng, size: 13517}
      - {from: STTLng, to: LOSAng, size: 36468}
      - {from: STTLng, to: NYCMng, size: 12889}
      - {from: STTLng, to: SNVAng, size: 26143}
      - {from: STTLng, to: WASHng, size: 16178}
      - {from: WASHng, to: ATLAM5, size: 1982}
      - {from: WASHng, to: ATLAng, size: 25503}
      - {from: WASHng, to: CHINng, size: 34597}
      - {from: WASHng, to: DNVRng, size: 16062}
      - {from: WASHng, to: HSTNng, size: 26779}
      - {from: WASHng, to: IPLSng, size: 10055}
      - {from: WASHng, to: KSCYng, size: 10130}
      - {from: WASHng, to: LOSAng, size: 44119}
      - {from: WASHng, to: NYCMng, size: 40069}
      - {from: WASHng, to: SNVAng, size: 6207}
      - {from: WASHng, to: STTLng, size: 7930}
