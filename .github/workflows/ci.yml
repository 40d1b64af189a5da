# Build the sdist first. The test jobs install it and run the tests that it contains.
# CONTRIBUTING.md has the estimates behind the time limits.
name: ci

on:
  push:
    branches: [main]
  pull_request:

permissions: {}

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: true

defaults:
  run:
    shell: bash

env:
  PIP_DISABLE_PIP_VERSION_CHECK: "1"

jobs:
  sdist:
    runs-on: ubuntu-latest
    timeout-minutes: 10
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
        with:
          python-version: "3.14"
      - run: python -m pip install build check-manifest twine uv validate-pyproject
      - run: python .ci/resolve
      - run: validate-pyproject pyproject.toml
      - run: check-manifest
      # This makes builds of one commit identical.
      - run: echo "SOURCE_DATE_EPOCH=$(git log -1 --format=%ct)" >>"$GITHUB_ENV"
      - run: python -m build --sdist
      - run: python -m twine check --strict dist/*
      - uses: actions/upload-artifact@043fb46d1a93c77aae656e7c1c64a875d1fc6a0a # v7.0.1
        with:
          name: sdist
          path: dist/*.tar.gz
          if-no-files-found: error

  checks:
    runs-on: ubuntu-latest
    timeout-minutes: 20
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
        with:
          python-version: "3.14"
      - run: go install github.com/rhysd/actionlint/cmd/actionlint@v1.7.12
      - run: PATH="$(go env GOPATH)/bin:$PATH" bash .ci/run checks

  embedded:
    needs: sdist
    name: embedded, ${{ matrix.python }}
    runs-on: ubuntu-latest
    timeout-minutes: 120
    strategy:
      fail-fast: false
      matrix:
        python: ["3.14", "3.15"]
    steps:
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
        with:
          python-version: ${{ matrix.python }}
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: sdist
          path: dist
      - run: tar -xzf dist/*.tar.gz --strip-components=1
      - run: python -m pip install "$(echo dist/*.tar.gz)[cli,test]"
      - run: python -m pytest -m alone
      - run: python -m pytest -m 'not alone' -n 6 --dist worksteal

  # Only these two folders are written for every system. Others import `resource`, or read /proc.
  other-systems:
    needs: sdist
    name: embedded, ${{ matrix.os }}, ${{ matrix.python }}
    runs-on: ${{ matrix.os }}
    timeout-minutes: 120
    strategy:
      fail-fast: false
      matrix:
        os: [macos-latest, windows-latest]
        python: ["3.14", "3.15"]
    steps:
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
        with:
          python-version: ${{ matrix.python }}
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: sdist
          path: dist
      - run: tar -xzf dist/*.tar.gz --strip-components=1
      - run: python -m pip install "pip>=25.1"
      - run: python -m pip install "$(echo dist/*.tar.gz)[cli,schedules]" --group wheel-tests
      - run: python -m pytest -m alone tests/unit tests/contract
      - run: python -m pytest -m 'not alone' -n auto --dist worksteal tests/unit tests/contract

  # These tests build earlier releases from git, so the jobs that have only the sdist skip them.
  releases:
    runs-on: ubuntu-latest
    timeout-minutes: 30
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
          fetch-depth: 0
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
        with:
          python-version: "3.14"
      - run: python -m pip install "setuptools>=80" "Cython>=3.3,<4" ".[cli,test,harel]"
      - run: python -m pytest -n auto --dist worksteal tests/moving

  oldest-dependencies:
    needs: sdist
    runs-on: ubuntu-latest
    timeout-minutes: 120
    steps:
      - uses: astral-sh/setup-uv@20cfd1bf945f4377ade1205e4dbc17946fc9a30d # v10.0.1
        with:
          enable-cache: false
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: sdist
          path: dist
      - run: tar -xzf dist/*.tar.gz --strip-components=1
      - run: uv venv --python 3.14 .venv
      # uv counts the dependencies of an sdist as indirect, and would install the newest ones.
      - run: .venv/bin/python .ci/requirements cli test > requirements.txt
      - run: uv pip install --resolution lowest-direct -r requirements.txt
      - run: uv pip install --no-deps dist/*.tar.gz
      - run: .venv/bin/python -m pytest -m alone
      - run: .venv/bin/python -m pytest -m 'not alone' -n 6 --dist worksteal
        env:
          # A test then fails if the resolver has chosen a newer pandas, polars or pyarrow.
          RQFAST_OLDEST: "1"

  # Check the newest releases of all dependencies for known vulnerabilities. Skip one that does not affect rqfast with
  # --ignore-vuln, and say why.
  audit:
    runs-on: ubuntu-latest
    timeout-minutes: 10
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
        with:
          python-version: "3.14"
      - run: python -m pip install "pip-audit>=2.9,<3"
      - run: python .ci/requirements cli django otel prometheus schedules starlette taskiq web > requirements.txt
      - run: python -m pip_audit --strict --desc on -r requirements.txt

  cluster:
    needs: sdist
    name: cluster, rqlite ${{ matrix.rqlite }}
    runs-on: ubuntu-latest
    timeout-minutes: 160
    strategy:
      fail-fast: false
      matrix:
        rqlite: ["8.43.4", "10.2.7", "10.5.2", "10.11.2"]
    env:
      RQFAST_RQLITED: /tmp/rqlite/rqlited
    steps:
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
        with:
          python-version: "3.14"
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: sdist
          path: dist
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
      - run: tar -xzf dist/*.tar.gz --strip-components=1
      - run: python -m pip install "$(echo dist/*.tar.gz)[cli,test]"
      - name: Install the proxies that tests/fault/test_proxies.py starts
        run: sudo apt-get install -qy nginx haproxy
      - run: python -m pytest -m alone
      - run: python -m pytest -m 'not alone' -n 4 --dist worksteal

  # These tests mount small file systems, which only root can do. The other jobs skip them.
  full-disk:
    needs: sdist
    runs-on: ubuntu-latest
    timeout-minutes: 20
    strategy:
      fail-fast: false
      matrix:
        # Since v10.4.0, a node exits if its database has no room.
        rqlite: ["10.2.7", "10.11.2"]
    env:
      RQFAST_RQLITED: /tmp/rqlite/rqlited
    steps:
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
        with:
          python-version: "3.14"
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: sdist
          path: dist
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
      - run: tar -xzf dist/*.tar.gz --strip-components=1
      - run: python -m pip install "$(echo dist/*.tar.gz)[cli,test]"
      - name: Run each module that mounts a disk, as root
        run: |
          mapfile -t modules < <(grep -rl --include='test_*.py' small_disk tests)
          sudo --preserve-env=RQFAST_RQLITED "$(command -v python)" -m pytest "${modules[@]}" | tee tests.log
      - name: Fail if one was skipped
        run: test "$(grep -cE '^SKIPPED.*(small disk|no rqlited)' tests.log)" = 0

  # Branch rules only need to require this job.
  check:
    if: always()
    needs: [sdist, checks, embedded, other-systems, releases, oldest-dependencies, audit, cluster, full-disk]
    runs-on: ubuntu-latest
    timeout-minutes: 5
    steps:
      - uses: re-actors/alls-green@05ac9388f0aebcb5727afa17fcccfecd6f8ec5fe # v1.2.2
        with:
          jobs: ${{ toJSON(needs) }}
