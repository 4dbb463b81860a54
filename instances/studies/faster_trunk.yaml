study: 1
name: Is a faster trunk worth it?
description: Three sites reach 98.7 % utilisation at 2 Gbit/s, so more bandwidth gains little; without offload even 64 Gbit/s leaves four sites at 43 %.
instance: ../wan_training/three_sites.yaml
axes:
  link.bandwidth: {from: 0.5 Gbit/s, to: 64 Gbit/s, factor: 2}
  offer:
    three sites: {link.participants: 3, offload: true}
    four sites without offload: {link.participants: 4, offload: false}
skip: [{link.bandwidth: 0.5 Gbit/s, offer: three sites}]
show: {rows: link.bandwidth, columns: offer, value: utilisation}
limits: {time: 30 s}
