problem: passing_order
schema_version: 2
name: four_agents
source: Paths on a 5 x 5 grid, made for this project and imported with mapf-paths

swaps: false

# With 0 s a robot may enter a cell while another leaves it.
clearance: 0 s

robots:
  - name: agent0
    start: 0 s
    starts_inside: true
    ends_inside: true
    path:
      - places: ['1_0']
        time: 1 s
        planned: 0 s
      - places: ['1_1']
        time: 1 s
        planned: 1 s
      - places: ['1_2']
        time: 1 s
        planned: 2 s
      - places: ['1_3']
        time: 1 s
        planned: 3 s
      - places: ['1_4']
        time: 0 s
        planned: 4 s
  - name: agent1
    start: 0 s
    starts_inside: true
    ends_inside: true
    path:
      - places: ['0_2']
        time: 1 s
        planned: 0 s
      - places: ['1_2']
        time: 1 s
        planned: 3 s
      - places: ['2_2']
        time: 1 s
        planned: 4 s
      - places: ['3_2']
        time: 1 s
        planned: 5 s
      - places: ['4_2']
        time: 0 s
        planned: 6 s
  - name: agent2
    start: 0 s
    starts_inside: true
    ends_inside: true
    path:
      - places: ['3_4']
        time: 1 s
        planned: 0 s
      - places: ['3_3']
        time: 1 s
        planned: 1 s
      - places: ['3_2']
        time: 1 s
        planned: 2 s
      - places: ['3_1']
        time: 1 s
        planned: 3 s
      - places: ['3_0']
        time: 0 s
        planned: 4 s
  - name: agent3
    start: 0 s
    starts_inside: true
    ends_inside: true
    path:
      - places: ['4_1']
        time: 1 s
        planned: 0 s
      - places: ['3_1']
        time: 1 s
        planned: 1 s
      - places: ['2_1']
        time: 1 s
        planned: 2 s
      - places: ['1_1']
        time: 1 s
        planned: 3 s
      - places: ['0_1']
        time: 0 s
        planned: 4 s
