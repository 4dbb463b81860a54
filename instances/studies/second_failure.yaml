study: 1
name: Which second failure hurts most?
description: Only a second failure on the same leaf matters, and adds 7.1 %. ECMP takes more than four times as long in every case.
instance: ../flow_splitting/one_failure_16x16.yaml
axes:
  failure: {scenario: single_link_failures}
methods: [auto, ecmp]
options: {draws: 200}
baseline: {failure: none, method: auto}
