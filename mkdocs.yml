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
  _build.py
  __pycache__/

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
            heading_level: 2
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
  - attr_list
  - md_in_html
  - tables
  - toc: { permalink: true, toc_depth: 3 }
  - pymdownx.highlight: { anchor_linenums: true, pygments_lang_class: true }
  - pymdownx.inlinehilite
  - pymdownx.snippets: { base_path: ["."], check_paths: true }
  - pymdownx.superfences

validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

nav:
  - Start:
      - Start in five minutes: index.md
      - Installing: installing.md
      - Tutorial: tutorial.md
      - When to use rqfast: when.md
  - Guide:
      - Workers: guides/workers.md
      - Publishing a lot: guides/publishing.md
      - The queue: guides/queue.md
      - Guarantees: reference/guarantees.md
  - Common tasks:
      - Periodic jobs: guides/schedules.md
      - Handlers with several steps: guides/steps.md
      - Limit each customer: guides/tenants.md
      - Inbox and outbox: guides/outbox.md
      - Recipes: guides/recipes.md
  - Frameworks:
      - Django tasks: guides/django.md
      - FastAPI: guides/fastapi.md
      - taskiq: guides/taskiq.md
  - Operating:
      - Deploying: operating/deploying.md
      - Operating: operating/operating.md
      - SQLite files: reference/sqlite-files.md
      - Web page: operating/web.md
      - Monitoring: operating/monitoring.md
      - Troubleshooting: operating/troubleshooting.md
      - Many processes: operating/hub.md
      - Several clusters: operating/sharding.md
      - Upgrading: operating/upgrading.md
      - Security: security.md
  - Reference:
      - Overview: reference/index.md
      - Command line: reference/cli.md
      - Python API:
          - Queues: reference/transport.md
          - Values: reference/values.md
          - Errors: reference/errors.md
          - Workers: reference/worker.md
          - Payloads: reference/payloads.md
          - Inbox: reference/inbox.md
          - Testing and web frameworks: reference/testing.md
          - Metrics and tracing: reference/observe.md
      - Connections: reference/connections.md
      - Rules for workers: reference/workers.md
      - Rules for producers: reference/producers.md
      - Rules for steps: reference/steps.md
      - Sizes and timeouts: reference/limits.md
      - Benchmarks: benchmarks.md
      - Compare the transports: comparing.md
      - Development server: internals/dev-server.md
      - Soak: internals/soak.md
      - Changelog: changelog.md
  - Switch to rqfast:
      - From a Postgres queue: from-postgres.md
      - From SQS FIFO: from-sqs.md
      - From the pure-Python transport: guides/moving-over.md
  - For maintainers:
      - Design: internals/design.md
      - Tests of the promises: internals/proofs.md
