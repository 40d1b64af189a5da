# A tag like v1.2.3 on a commit of main builds, tests and publishes all wheels. PyPI trusts this file, this repository
# and the environment `pypi`, so no token is stored.
name: release

on:
  push:
    tags: ["v*"]

permissions: {}

concurrency:
  group: release-${{ github.ref }}
  cancel-in-progress: false

jobs:
  commit:
    runs-on: ubuntu-latest
    timeout-minutes: 5
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          fetch-depth: 0
          persist-credentials: false
      - name: The tag must be on a commit of main
        run: git merge-base --is-ancestor HEAD origin/main

  wheels:
    needs: commit
    uses: ./.github/workflows/wheels.yml # zizmor: ignore[self-repository] actionlint refuses the new form
    permissions:
      contents: read

  tag:
    needs: wheels
    runs-on: ubuntu-latest
    timeout-minutes: 5
    steps:
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: dist-sdist
          path: dist
      - name: The tag must name the version of the package
        run: ls "dist/rqfast-${GITHUB_REF_NAME#v}.tar.gz"

  # List the packages that come with the wheel, with version and licence, as CycloneDX.
  sbom:
    needs: tag
    runs-on: ubuntu-latest
    timeout-minutes: 15
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
        with:
          python-version: "3.14"
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: dist-ubuntu-latest
          path: wheelhouse
      - run: python -m venv installed
      - run: installed/bin/python -m pip install wheelhouse/rqfast-*-cp314-*manylinux*_x86_64.whl
      - run: python -m pip install --require-hashes -r .ci/tools/sbom.txt
      - run: cyclonedx-py environment --output-reproducible --output-file rqfast.cdx.json installed/bin/python
      - uses: actions/upload-artifact@043fb46d1a93c77aae656e7c1c64a875d1fc6a0a # v7.0.1
        with:
          name: sbom
          path: rqfast.cdx.json
          if-no-files-found: error

  publish:
    needs: [wheels, tag, sbom]
    runs-on: ubuntu-latest
    timeout-minutes: 15
    environment:
      name: pypi
      url: https://pypi.org/project/rqfast/
    permissions:
      id-token: write
    steps:
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          pattern: dist-*
          path: dist
          merge-multiple: true
      - uses: pypa/gh-action-pypi-publish@dc37677b2e1c63e2034f94d8a5b11f265b73ba33 # v1.14.2
        with:
          attestations: true

  notes:
    needs: publish
    runs-on: ubuntu-latest
    timeout-minutes: 5
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: sbom
          path: sbom
      - env:
          GH_TOKEN: ${{ github.token }}
          REPOSITORY: ${{ github.repository }}
        run: gh release create "$GITHUB_REF_NAME" sbom/rqfast.cdx.json --repo "$REPOSITORY" --verify-tag --generate-notes
