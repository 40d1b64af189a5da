# `make` alone lists the targets. Requires CPython 3.14+, GNU make 3.81+ and a C compiler.
VENV = .venv
BIN = $(VENV)/bin
CORE = $(wildcard src/_core.pyx src/core/*/*.pxi)
META = pyproject.toml setup.py
# Extra arguments for the program: make unit ARGS="-k claim -x"
ARGS =
# setup.py keeps each build of the core here, so that all targets share it.
export RQFAST_BUILDS ?= $(CURDIR)/build/core

.PHONY: help test test-all test-stalls test-packaged test-windows test-arm test-musl test-cross check demo build unit contract model soak sanitize bench bench-short bench-against lint docs clean

help:
	@echo 'make demo       20,000 messages through the queue, with a worker killed on the way'
	@echo 'make test       builds the wheel and runs the quick tests of every package'
	@echo 'make test-all   all that must pass: make test, checks, other tests; RQFAST_ALL_TESTS=1 adds all combinations'
	@echo 'make check      lint, types, and the quick tests on the source tree, without rqlited'
	@echo 'make build      development environment in $(VENV), extension built in place'
	@echo 'make unit       the tests in tests/unit'
	@echo 'make contract   the rules of the queue on each engine; rqlited from PATH or RQFAST_RQLITED'
	@echo 'make model      a million random steps against the model of the queue, and 500 simulations of workers'
	@echo 'make soak       30 minutes of load while nodes, network and processes fail; ARGS="--minutes 5"'
	@echo 'make sanitize   tests of the core built with -fsanitize=address,undefined (gcc or clang on Linux)'
	@echo 'make test-stalls    the quick tests and those of workers, paused for 0.7 s of every second'
	@echo 'make test-packaged  builds programs with PyInstaller, shiv and pex, and runs them'
	@echo 'make test-windows   tests/unit and tests/contract on Python for Windows, under Wine'
	@echo 'make test-arm       the tests of the core on aarch64, under qemu-user'
	@echo 'make test-musl      the demo and the tests of a wheel, on a Python for musl'
	@echo 'make test-cross     compiles and links the core for each platform of the wheels'
	@echo 'make bench      all measurements, and the pages that show them; ARGS="--nodes 1": one node only'
	@echo 'make bench-short    rqfast against the pure-Python transport, in about three minutes: pytest bench/'
	@echo 'make bench-against  the working tree against an older commit: COMMIT=main'
	@echo 'make lint       ruff and mypy'
	@echo 'make docs       the pages, built into build/site; a warning fails it'
	@echo 'make clean      removes what was built; $(VENV) stays'

test:
	@bash .ci/quick $(ARGS)

test-all:
	@bash .ci/run

# Each process runs for less than a third of the time, so more of them share the cores.
test-stalls:
	@bash .ci/quick -p tests.support.stalls -m 'quick or workers' -n 12 -o timeout=1000 $(ARGS)

check: build lint
	@$(BIN)/python -m pytest -m 'quick and not cluster' -n 3 --dist worksteal -q $(ARGS)

demo: $(VENV)/.rqfast-demo
	@$(BIN)/rqfast demo $(ARGS)

build: $(VENV)/.rqfast-dev
	@$(BIN)/python setup.py -q build_ext --inplace

unit: build
	@$(BIN)/python -m pytest tests/unit $(ARGS)

contract: build
	@$(BIN)/python -m pytest tests/contract $(ARGS)

# Takes over an hour of CPU time. Each test runs in its own process.
model: build
	@RQFAST_MODEL_STEPS=1000000 RQFAST_SIMULATIONS=500 RQFAST_PIPELINE_SEEDS=5000 $(BIN)/python -m pytest tests/model/test_model.py tests/model/test_hub.py tests/model/test_pipeline.py tests/model/test_link.py tests/simulation -n auto $(ARGS)

soak: build
	@$(BIN)/python -m tests.soak $(ARGS)

sanitize: $(VENV)/.rqfast-dev
	@PYTHON=$(BIN)/python bash .ci/sanitize $(ARGS)

test-packaged:
	@bash .ci/packaged $(ARGS)

test-windows:
	@bash .ci/windows $(ARGS)

test-arm:
	@bash .ci/arm $(ARGS)

test-musl:
	@bash .ci/musl $(ARGS)

test-cross:
	@bash .ci/cross $(ARGS)

BENCH = $(BIN)/python -m pytest -p no:cacheprovider
COMMIT = HEAD

# Status 1 means that some benchmarks failed. The page then names them, and shows the others.
bench: build
	@$(BENCH) bench -v --results=build/bench.json $(ARGS); status=$$?; \
	if [ $$status -le 1 ]; then $(BIN)/python -m bench.render build/bench.json || exit; fi; exit $$status

bench-short: build
	@$(BENCH) bench $(ARGS)

bench-against: build
	@$(BENCH) bench/test_programs.py bench/test_producers.py bench/test_workers.py bench/test_fleet.py -v -k 'not 4KB' --against=$(COMMIT) $(ARGS)

lint: $(VENV)/.rqfast-dev
	@$(BIN)/ruff check .
	@$(BIN)/ruff format --check .
	@$(BIN)/mypy

# The docs have their own environment without the package. Signatures and docstrings are read from the source.
docs: build/docs-env/.ready
	@NO_MKDOCS_2_WARNING=1 build/docs-env/bin/mkdocs build --quiet $(ARGS)
	@echo 'build/site/index.html'

clean:
	@rm -rf build dist wheelhouse src/rqfast.egg-info src/_core.c src/_core.html
	@rm -f src/rqfast/_core*.so $(VENV)/.rqfast-demo $(VENV)/.rqfast-dev
	@rm -rf .pytest_cache .mypy_cache .ruff_cache .hypothesis .benchmarks
	@find src tests bench -name __pycache__ -prune -exec rm -rf {} + 2>/dev/null || true

build/docs-env/.ready: pyproject.toml
	@echo 'Preparing build/docs-env ...'
	@bash .ci/env build/docs-env --group docs
	@touch $@

# The package is installed in editable mode, so reinstall only when the build itself changes.
$(VENV)/.rqfast-demo: $(META) $(CORE)
	@echo 'Building rqfast in $(VENV) ...'
	@bash .ci/env $(VENV) -e '.[cli]'
	@touch $@

$(VENV)/.rqfast-dev: $(META)
	@echo 'Building rqfast in $(VENV) ...'
	@bash .ci/env $(VENV) 'setuptools>=80' 'Cython>=3.3,<4'
	@bash .ci/env $(VENV) --no-build-isolation -e '.[cli,test,harel,bench]' --group lint
	@touch $@
