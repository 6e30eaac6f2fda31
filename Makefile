# Development tasks. A fresh machine needs make and Python 3.11 or later.
#
#   make demo    set up, then start a cluster, fail over, and explain the failover
#   make test    set up, then run the tests, including those against real servers
#
# PYTHON=/path/to/python3.12 make venv    chooses another interpreter.

# Prefer the system interpreter. PostgreSQL does not run as root, so some Regnal processes run as
# another user, who may be unable to read an interpreter in root's home directory.
PYTHON ?= $(firstword $(wildcard $(addsuffix /python3.1[1-4],/usr/bin $(subst :, ,$(PATH)))) python3)
VENV := .venv
BIN := $(VENV)/bin
# Show only errors: pip's warnings are rarely relevant to the user.
PIP := $(BIN)/python -m pip --disable-pip-version-check --quiet --quiet
# Arguments for pytest and for the demo: make test-unit ARGS="-k election -x"
ARGS ?=
# One worker more than there are CPUs, because tests on real servers spend half of their time
# waiting. WORKERS=0 runs all tests sequentially in one process.
WORKERS ?= $(shell expr $$(nproc) + 1)
# For test-pg-versions: the installation directory (pg12, pg13 ...), the versions, and the tests.
PG_DIR ?= $(VENV)-postgresql
PG_VERSIONS ?= 12 13 14 15 16 17 18 19
PG_TESTS ?= tests/bridges/postgres $(addprefix tests/scenarios/test_,failover.py synchronous.py operation.py maintenance.py slots.py)

# Allow bytecode caching: the tests start hundreds of Python processes.
unexport PYTHONDONTWRITEBYTECODE

.DEFAULT_GOAL := help
.PHONY: help deb packages venv check docs lint lint-types lint-style format test test-extended test-unit test-heavy test-servers test-pg-versions test-slow test-fuzz test-faults test-release compare check-model coverage servers conformance lists demo bench bench-dcs clean

help:  ## show this list
	@sed -n 's/^\([a-z-]*\):.*## /  make \1	/p' $(MAKEFILE_LIST) | expand -t 26

# Separate stamp files, so that the demo does not need the test tools.
$(VENV)/bin/python:
	@tools/make-venv "$(PYTHON)" $(VENV)

$(VENV)/.stamp-demo: pyproject.toml | $(VENV)/bin/python
	@echo "Installing Regnal and the demo's dependencies into $(VENV) ..."
	@$(PIP) install --use-pep517 --editable '.[demo]'
	@touch $@

$(VENV)/.stamp-test: pyproject.toml | $(VENV)/bin/python
	@echo "Installing Regnal, every extra and the test tools into $(VENV) ..."
	@$(PIP) install --use-pep517 --editable '.[all,demo,test]'
	@touch $@ $(VENV)/.stamp-demo

venv: $(VENV)/.stamp-test  ## install the development environment in .venv

lint: venv  ## check formatting, lint, types, import contracts, wording and the manual
	@$(MAKE) --no-print-directory --jobs=2 --output-sync lint-types lint-style docs

lint-types: venv
	$(BIN)/mypy

lint-style: venv
	$(BIN)/ruff format --check .
	$(BIN)/ruff check .
	$(BIN)/lint-imports
	$(BIN)/python tools/check-wording

docs: venv  ## build the manual as a searchable site in build/site, and check its links
	$(BIN)/python -m mkdocs build --strict

check: lint test-unit  ## run lint and the fast tests; required for every commit

format: venv  ## format the code and apply ruff's automatic fixes
	$(BIN)/ruff format .
	$(BIN)/ruff check --fix .

servers: venv  ## check for the servers that the tests need (installs them when root)
	@tools/setup-test-servers $(VENV)

test: servers  ## set up everything and run all tests except extended, slow and fault injection tests
	$(BIN)/python -m pytest -n $(WORKERS) -m "not extended and not slow and not faults" $(ARGS)

test-extended: servers  ## run the tests of a few seconds each that do not fit into `make test`
	$(BIN)/python -m pytest -n $(WORKERS) -m "extended and not slow and not faults" $(ARGS)

test-unit: venv  ## run the fast tests that need no servers (after every change)
	$(BIN)/python -m pytest -n $(WORKERS) -m "not server and not heavy and not extended and not slow and not faults" --hypothesis-profile=brief $(ARGS)

test-heavy: venv  ## run cluster simulations and other CPU-heavy tests (after changing an actor)
	$(BIN)/python -m pytest -n $(WORKERS) -m "heavy and not server and not slow" $(ARGS)

test-servers: servers  ## run only the tests against real servers
	$(BIN)/python -m pytest -n $(WORKERS) -m "server and not slow and not faults" $(ARGS)

test-pg-versions: servers  ## run the PostgreSQL tests on each version; select with PG_VERSIONS="12 18"
	tools/on-each-postgresql "$(PG_DIR)" "$(PG_VERSIONS)" $(BIN)/python -m pytest -n $(WORKERS) -m "not slow" $(PG_TESTS) $(ARGS)

test-slow: venv  ## run the slow tests, and the property tests with more examples
	@tools/setup-test-servers $(VENV) slow
	$(BIN)/python -m pytest -n $(WORKERS) -m "slow or (hypothesis and not server and not faults)" --hypothesis-profile=thorough $(ARGS)

test-fuzz: venv  ## fuzz the parsers of external input; select with ARGS="-k dcs"
	$(BIN)/python -m pytest tests/fuzzing --hypothesis-profile=thorough --timeout=3600 $(ARGS)

test-faults: servers  ## inject real faults in network namespaces (as root; half an hour)
	$(BIN)/python -m pytest -m faults $(ARGS)

test-release: servers  ## run every slow suite, with a result for each (as root; hours; resumable)
	tools/test-release $(ARGS)

compare: servers  ## run the same faults against Regnal and Patroni (as root; 90 minutes; resumable)
	$(BIN)/python -m tests.faults.comparison $(ARGS)

check-model: venv  ## run the model checker on small configurations (a minute each)
	$(BIN)/regnal check-model $(ARGS)

coverage: servers  ## measure the coverage of the tests that `make test` and `make test-extended` run
	$(BIN)/coverage run -m pytest -m "not slow and not faults" $(ARGS)
	$(BIN)/coverage report

conformance: servers  ## run the DCS conformance tests and regenerate their table in docs/store-promises.md
	$(BIN)/python -m pytest tests/bridges/dcs/test_conformance.py --junitxml=$(VENV)/conformance.xml $(ARGS)
	$(BIN)/python tools/write-conformance $(VENV)/conformance.xml

lists: venv  ## regenerate the parts of docs/ that are derived from the code and the tests
	$(BIN)/python tools/write-lists
	$(BIN)/python -m tests.catalogue
	$(BIN)/python -m tests.option_list

demo: $(VENV)/.stamp-demo  ## start three members, fail over under load, and explain the failover
	$(BIN)/regnal demo $(ARGS)

deb:  ## build a package of HEAD for this system in dist/
	@tools/build-packages dist

packages:  ## build packages for Debian 12 and 13, Ubuntu 24.04 and Red Hat, and a single file, in dist/
	@tools/build-packages dist debian12 debian13 ubuntu24.04 rpm file

bench: servers  ## compare outages and idle cost with the last release and Patroni (about 10 minutes)
	$(BIN)/python -m benchmarks.compare_patroni --patroni $(VENV)-peer --etcd $$(command -v etcd) $(ARGS)

bench-dcs: servers  ## measure outage durations and request counts for each DCS
	$(BIN)/python -m benchmarks.compare_dcs $(ARGS)

clean:  ## remove build output, caches and .venv
	rm -rf $(VENV) $(VENV)-* build dist htmlcov .coverage .coverage.* .hypothesis .mypy_cache .pytest_cache .ruff_cache .import_linter_cache
	find . -name __pycache__ -type d -prune -exec rm -rf {} +
