# Six sites. Traffic from Frankfurt stays out of London, and Amsterdam's links keep headroom.
problem: flow_splitting
schema_version: 2
name: sovereign_wan
source: A made-up network.

topology:
  kind: graph
  link_rate: 100 Gbit/s
  links: [
    [ams, fra], [ams, lon], [ams, par], [lon, par], [fra, lon],
    [fra, mil], [par, mad], [mil, mad], [lon, mad]]
workload:
  demands:
    - {from: fra, to: par, rate: 70 Gbit/s}
    - {from: fra, to: mad, rate: 30 Gbit/s}
    - {from: ams, to: mad, rate: 40 Gbit/s}
    - {from: lon, to: mil, rate: 30 Gbit/s}

constraints:
  - {name: sovereign, sum: share, where: {source: fra, to: lon}, at_most: 0}
  - {name: headroom, sum: utilisation, where: {from: ams}, for_each: link, at_most: 40 %}
