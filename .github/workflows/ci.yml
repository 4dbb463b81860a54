name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 3 * * 1"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  checks:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        python: ["3.13", "3.14"]
    env:
      # Otherwise uv would follow .python-version in every leg.
      UV_PYTHON: ${{ matrix.python }}
      # Point this repository variable at CPU builds of PyTorch, to save several GB of CUDA.
      PIP_FIND_LINKS: ${{ vars.PIP_FIND_LINKS }}
    steps:
      - uses: actions/checkout@v6
      - uses: actions/setup-python@v6
        with:
          # The last version is the default. The tests against SGLang need 3.13.
          python-version: |
            3.13
            ${{ matrix.python }}
      - run: .ci/run

  # This job has not been run yet; macOS was tested only through stand-ins on Linux.
  macos:
    runs-on: macos-15
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v6
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - run: pip install .
      - run: .ci/smoke

  slow:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v6
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - run: pip install -e '.[dev]'
      - run: pytest -q -m slow
