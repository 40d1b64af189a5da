# `make docs` builds the pages into build/site; a warning fails it.
site_name: rqfast
site_description: A message queue for Python that keeps each group in order, on rqlite or SQLite
docs_dir: docs
site_dir: build/site
use_directory_urls: false
strict: true

theme:
  name: material
  font: false # load nothing from other sites
  features:
    - content.code.copy
    - navigation.footer
    - navigation.sections
    - navigation.top
    - search.highlight
    - toc.follow
  palette:
    - media: "(prefers-color-scheme)"
      primary: indigo
      toggle: { icon: material/brightness-auto, name: "System colors. Switch to light" }
    - media: "(prefers-color-scheme: light)"
      scheme: default
      primary: indigo
      toggle: { icon: material/brightness-7, name: "Light. Switch to dark" }
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      primary: indigo
      toggle: { icon: material/brightness-4, name: "Dark. Switch to system colors" }

extra:
  generator: false
extra_css: [style.css]

exclude_docs: |
  _*.py
  __pycache__/

hooks: [docs/_links.py]

plugins:
  - search
  - mkdocstrings:
      handlers:
        python:
          paths: [src]
          options:
            docstring_style: google
            extensions: [docs/_build.py]
            overloads_only: true
            docstring_section_style: list
            heading_level: 3
            inherited_members: false
            members_order: source
            merge_init_into_class: true
            separate_signature: true
            show_bases: false
            show_root_heading: true
            show_signature_annotations: true
            show_source: false
            show_symbol_type_heading: true
            show_symbol_type_toc: true
            signature_crossrefs: true

markdown_extensions:
  - admonition
  - md_in_html
  - tables
  - toc: { permalink: true, toc_depth: 4 }
  - pymdownx.highlight: { anchor_linenums: true, pygments_lang_class: true }
  - pymdownx.inlinehilite
  - pymdownx.superfences

validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

nav:
  - Start: index.md
  - When to use it: when.md
  - Installing: installing.md
  - Benchmarks: benchmarks.md
  - Guides:
      - The queue: guides/queue.md
      - Publishing a lot: guides/publishing.md
      - Workers: guides/workers.md
      - Inbox and outbox: guides/outbox.md
      - Periodic jobs: guides/schedules.md
      - Steps: guides/steps.md
      - Limit each customer: guides/tenants.md
      - Recipes: guides/recipes.md
      - Django: guides/django.md
      - FastAPI: guides/fastapi.md
      - taskiq: guides/taskiq.md
      - From the pure-Python transport: guides/moving-over.md
  - Operating:
      - Deploying: operating/deploying.md
      - Operating: operating/operating.md
      - Monitoring: operating/monitoring.md
      - Troubleshooting: operating/troubleshooting.md
      - Outages, crashes and full disks: operating/failures.md
      - Upgrading: operating/upgrading.md
  - Reference:
      - Guarantees: reference/guarantees.md
      - Sizes and timeouts: reference/limits.md
      - Command line: reference/cli.md
      - Python API: reference/api.md
      - All docstrings: reference/docstrings.md
      - Payloads: reference/payloads.md
      - Edge cases for producers: reference/producers.md
      - Edge cases for workers: reference/workers.md
      - Connections: reference/connections.md
      - Files, disks and backups: reference/storage.md
      - Security: SECURITY.md
      - Changelog: CHANGELOG.md
  - Internals:
      - Design: internals/design.md
      - The SQL: internals/sql.md
      - Tests of the promises: internals/proofs.md
      - All measurements: internals/measurements.md
