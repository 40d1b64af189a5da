# Build and test wheels for all platforms from the sdist. [tool.cibuildwheel] has the settings.
name: wheels

on:
  workflow_call:
  workflow_dispatch:
  pull_request:
    paths:
      - .ci/readme
      - .ci/tools/**
      - .github/workflows/wheels.yml
      - MANIFEST.in
      - pyproject.toml
      - setup.py
      - src/_core.pyx
      - src/core/**

permissions: {}

concurrency:
  group: wheels-${{ github.ref }}
  cancel-in-progress: true

defaults:
  run:
    shell: bash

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
      - run: python -m pip install --require-hashes -r .ci/tools/build.txt
      # This makes builds of one commit identical.
      - run: echo "SOURCE_DATE_EPOCH=$(git log -1 --format=%ct)" >>"$GITHUB_ENV"
      # PyPI cannot follow relative links. The wheels get this README from the sdist.
      - run: python .ci/readme
      # Isolation would install the newest setuptools and Cython.
      - run: python -m build --no-isolation --sdist
      - uses: actions/upload-artifact@043fb46d1a93c77aae656e7c1c64a875d1fc6a0a # v7.0.1
        with:
          name: dist-sdist
          path: dist/*.tar.gz
          if-no-files-found: error

  # Each runner builds only for its own processor, so that file names do not clash.
  wheels:
    needs: sdist
    name: wheels, ${{ matrix.os }}
    runs-on: ${{ matrix.os }}
    timeout-minutes: 150
    strategy:
      fail-fast: false
      matrix:
        os:
          - ubuntu-latest
          - ubuntu-24.04-arm
          - macos-latest
          - macos-15-intel
          - windows-latest
          - windows-11-arm
    steps:
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
        with:
          python-version: "3.14"
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: dist-sdist
          path: dist
      - run: tar -xzf dist/*.tar.gz --strip-components=1
      - run: echo "SOURCE_DATE_EPOCH=$(python -c 'import os; print(int(os.stat("PKG-INFO").st_mtime))')" >>"$GITHUB_ENV"
      # The cibuildwheel action would install the newest versions of its dependencies.
      - run: python -m pip install --require-hashes -r .ci/tools/wheels.txt
      - run: python -m cibuildwheel --output-dir wheelhouse
      - uses: actions/upload-artifact@043fb46d1a93c77aae656e7c1c64a875d1fc6a0a # v7.0.1
        with:
          name: dist-${{ matrix.os }}
          path: wheelhouse/*.whl
          if-no-files-found: error
      # The wheel of `test-skip`. This comes after the upload, because these tools are not pinned.
      - if: runner.os == 'Linux'
        uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
        with:
          python-version: "3.15"
      - if: runner.os == 'Linux'
        run: |
          bash .ci/env .venv "$(echo wheelhouse/*cp315*manylinux*.whl)[cli,schedules]" --group wheel-tests
          .venv/bin/python -m pytest -q -n auto --dist worksteal -m wheel tests/unit tests/contract tests/fault/test_lone_faults.py tests/fault/test_lone_signals.py
