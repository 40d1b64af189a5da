# Run what takes too long for each change: all combinations of test parameters, a soak with failing nodes, a million steps
# of the model, other event loops, stalls, packaged programs, prereleases, and the core under the sanitizers.
name: nightly

on:
  schedule:
    - cron: "17 3 * * *"
  workflow_dispatch:

permissions: {}

concurrency:
  group: nightly-${{ github.ref }}
  cancel-in-progress: true

defaults:
  run:
    shell: bash

env:
  PIP_DISABLE_PIP_VERSION_CHECK: "1"

jobs:
  all-tests:
    name: all tests, rqlite ${{ matrix.rqlite }}
    runs-on: ubuntu-latest
    timeout-minutes: 360
    permissions:
      contents: read
    strategy:
      fail-fast: false
      matrix:
        rqlite: ["8.43.4", "10.2.7", "10.11.2"]
    env:
      RQFAST_ALL_TESTS: "1"
      RQFAST_RQLITED: /tmp/rqlite/rqlited
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
          # Some tests build earlier releases, and run their workers next to new ones.
          fetch-depth: 0
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
        with:
          python-version: "3.14"
      # The tests start and kill nodes themselves, so they need the program, not a running container. The
      # image is based on Alpine, so its programs need musl's loader.
      - name: Take rqlited out of its image
        env:
          IMAGE: rqlite/rqlite:${{ matrix.rqlite }}
        run: |
          sudo apt-get update -q
          sudo apt-get install -qy musl
          mkdir -p /tmp/rqlite
          container=$(docker create "$IMAGE")
          docker cp "$container:/bin/rqlited" "$RQFAST_RQLITED"
          docker rm "$container"
          "$RQFAST_RQLITED" -version
      - name: Take the rqlited that the test of a rolling upgrade moves to
        if: matrix.rqlite != '10.11.2'
        run: |
          container=$(docker create rqlite/rqlite:10.11.2)
          sudo docker cp "$container:/bin/rqlited" /usr/local/bin/rqlited-next
          docker rm "$container"
      - run: python -m pip install "setuptools>=80" "Cython>=3.3,<4" ".[cli,test,harel]"
      - name: Install the proxies that tests/fault/test_proxies.py starts
        run: sudo apt-get install -qy nginx haproxy
      - run: python -m pytest -m alone
      - run: python -m pytest -m 'not alone' -n 4 --dist worksteal
      - run: python -m tests.soak --minutes 20 --hub

  model:
    runs-on: ubuntu-latest
    timeout-minutes: 180
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
        with:
          python-version: "3.14"
      - run: python -m pip install ".[cli,test]"
      - run: python -m pytest tests/model/test_model.py tests/model/test_hub.py tests/model/test_pipeline.py tests/model/test_link.py tests/simulation -n auto
        env:
          RQFAST_MODEL_STEPS: "1000000"
          RQFAST_SIMULATIONS: "500"
          RQFAST_PIPELINE_SEEDS: "5000"

  # The futures of the core and dispatch/producers/waiters.py rely on the internals of asyncio.
  loops:
    name: contract, ${{ matrix.loop }}
    runs-on: ubuntu-latest
    timeout-minutes: 60
    permissions:
      contents: read
    strategy:
      fail-fast: false
      matrix:
        loop: [uvloop, task-subclass]
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
        with:
          python-version: "3.14"
      - run: python -m pip install ".[cli,test]"
      - run: |
          python -m pytest -m alone tests/contract
          python -m pytest -m 'not alone' -n 4 --dist worksteal tests/contract
        env:
          RQFAST_LOOP: ${{ matrix.loop }}

  stalls:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
        with:
          python-version: "3.14"
      - run: make test-stalls

  packaged:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
        with:
          python-version: "3.14"
      - run: make test-packaged

  # rqfast uses undocumented parts of aiohttp. This job shows a change there before users install it.
  prereleases:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
        with:
          python-version: "3.14"
      - run: python .ci/requirements cli test > requirements.txt
      - run: python -m pip install "setuptools>=80" -r requirements.txt
      # aiohttp's first two alphas of version 4 are years old, and could hide each prerelease of version 3.
      - run: python -m pip install --upgrade --pre "aiohttp!=4.0.0a0,!=4.0.0a1" orjson Cython
      # Isolation would build with the released Cython, and rqfast's requirements could bring back older versions.
      - run: python -m pip install --no-build-isolation --no-deps .
      - run: python -m pytest -m 'quick or wheel' -n 4 --dist worksteal

  sanitize:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
        with:
          python-version: "3.14"
      - run: python -m pip install "setuptools>=80" "Cython>=3.3,<4" ".[cli,test]"
      - run: PYTHON=python bash .ci/sanitize
