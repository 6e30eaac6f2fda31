# Development tasks. A fresh machine needs make and Python 3.15 or later.
#
#   make demo    set up, then start a cluster, fail over, and explain the failover
#   make test    set up, then run the tests, including those against real servers
#
# PYTHON=/path/to/python3.15 make venv    chooses another interpreter.

# Prefer an interpreter that is installed for all users. PostgreSQL does not run as root, so some
# Regnal processes run as another user, who may be unable to read one in root's home directory.
PYTHON ?= $(firstword $(wildcard /usr/bin/python3.15 /usr/local/bin/python3.15) python3)
VENV := .venv
BIN := $(VENV)/bin
# Show only errors: pip's warnings are rarely relevant to the user.
PIP := $(BIN)/python -m pip --disable-pip-version-check --quiet --quiet
# Arguments for pytest and for the demo: make test-unit ARGS="-k election -x"
ARGS ?=
# One worker more than there are CPUs, because tests on real servers spend half of their time
# waiting. WORKERS=0 runs all tests sequentially in one process.
WORKERS ?= $(shell expr $$(nproc) + 1)
# For test-release: the number of one part. By default, all parts run.
PART ?=
# For test-release: other versions of PostgreSQL for parts 1 and 2, such as "12 18".
PG_VERSIONS ?=
# For soak: the duration.
MINUTES ?= 30
# For decisions: the commit whose decisions are recorded.
BASE ?= HEAD
PACKAGED_EXTRAS := etcd etcd3 consul zookeeper raft nats otel
# The daemons run as a user who cannot write bytecode, and would compile every module at each start.
COMPILE = $(BIN)/python -m compileall -q actors bridges journal messages regnal replay
PYTEST = $(BIN)/python -m pytest -n $(WORKERS)

# Allow bytecode caching: the tests start hundreds of Python processes.
unexport PYTHONDONTWRITEBYTECODE

.DEFAULT_GOAL := help
.PHONY: help deb packages venv check docs lint lint-types lint-style format test test-oldest test-features lock test-release soak decisions compare coverage servers conformance lists demo bench clean
.PHONY: test-unit test-heavy test-servers test-extended test-slow test-faults test-fuzz test-pg-versions check-model release-servers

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
	@$(COMPILE)

release-servers: venv
	@tools/setup-test-servers $(VENV) release
	@$(COMPILE)

test: servers  ## set up everything and run the tests that are not slow (30 minutes)
	$(PYTEST) -m "not slow" $(ARGS)

# PYTHONPATH puts these libraries before those of $(VENV), in the tests and in all that they start.
$(VENV)-oldest/.stamp: pyproject.toml | venv
	@echo "Installing the oldest supported libraries into $(@D) ..."
	@rm -rf $(@D)
	@$(BIN)/uv pip install --quiet --python $(BIN)/python --target $(@D) --compile-bytecode \
		--resolution lowest-direct --requirement pyproject.toml --extra all
	@touch $@

# One worker for each CPU, because every test runs a cluster.
test-oldest test-features: WORKERS = $(shell nproc)

test-oldest: servers $(VENV)-oldest/.stamp  ## run failovers and the commands with the oldest supported libraries (as root)
	PYTHONPATH=$(CURDIR)/$(VENV)-oldest $(BIN)/python -m tests.suites oldest -- -n $(WORKERS) $(ARGS)

test-features: servers  ## run a cluster scenario for every feature of the manual (as root; 20 minutes)
	$(BIN)/python -m tests.suites features -- -n $(WORKERS) $(ARGS)

test-release: release-servers  ## run all other tests, or one PART=3 of them (as root; 5 hours)
	$(BIN)/python -m tests.suites release $(if $(PART),--part $(PART)) -- -n $(WORKERS) $(ARGS)

soak: venv  ## simulate all fault profiles with new seeds for MINUTES=30, and check reports and forecasts
	$(BIN)/python -m tests.soak.campaign $(MINUTES)
	$(BIN)/python -m tests.oracle $$(date +%s)000 200
	$(BIN)/python -m tests.forecast $$(date +%s)000 500

decisions: venv  ## replay simulated journals of BASE=HEAD with the working tree, and list what differs
	$(BIN)/python -m tests.decisions $(BASE) $(ARGS)

compare: servers  ## run the same faults against Regnal and Patroni (as root; 75 minutes; resumable)
	$(BIN)/python -m tests.faults.comparison $(ARGS)

coverage: servers  ## measure the coverage of the tests that `make test` runs
	$(BIN)/coverage run -m pytest -m "not slow" $(ARGS)
	$(BIN)/coverage report

conformance: servers  ## run the same tests of keys, leases and watches on every DCS
	$(BIN)/python -m pytest tests/bridges/dcs/test_conformance.py -rs $(ARGS)

lists: venv  ## regenerate the parts of docs/ that are derived from the code and the tests
	$(BIN)/python tools/write-lists
	$(BIN)/python -m tests.option_list

demo: $(VENV)/.stamp-demo  ## start three members, fail over under load, and explain the failover
	$(BIN)/regnal demo $(ARGS)

lock: venv  ## update the libraries of the packages to match pyproject.toml; ARGS=--upgrade takes the newest
	$(BIN)/uv pip compile --quiet --universal --python-version 3.15 --generate-hashes --no-annotate \
		$(addprefix --extra=,$(PACKAGED_EXTRAS)) --custom-compile-command "make lock" \
		--output-file deploy/requirements.txt pyproject.toml $(ARGS)

deb:  ## build a package of HEAD for Debian and Ubuntu in dist/
	@tools/build-packages dist

packages:  ## build packages for Debian, Ubuntu and Red Hat, and a single file, in dist/
	@tools/build-packages dist deb rpm file

bench: servers  ## compare outages and idle cost with Patroni (about 30 minutes)
	$(BIN)/python -m benchmarks.compare_patroni --patroni $(VENV)-peer $(ARGS)

# Shorthands for subsets of the suites above, which `make help` omits.
test-unit: venv
	$(PYTEST) -m "not server and not heavy and not slow" --hypothesis-profile=brief $(ARGS)

test-heavy: venv
	$(PYTEST) -m "heavy and not server and not slow" $(ARGS)

test-servers: servers
	$(PYTEST) -m "server and not slow" $(ARGS)

test-extended test-slow: release-servers
	$(PYTEST) -m slow $(ARGS)

test-faults: WORKERS = 0
test-faults: servers
	$(PYTEST) -m slow $(if $(findstring tests/,$(ARGS)),,tests/faults) $(ARGS)

test-fuzz: venv
	$(PYTEST) tests/fuzzing --hypothesis-profile=thorough --timeout=3600 $(ARGS)

test-pg-versions:
	@$(MAKE) --no-print-directory test-release PART=1 PG_VERSIONS="$(or $(PG_VERSIONS),12 13 14 15 16 17 18 19)"

check-model: venv
	$(BIN)/python -m tests.model_checker $(ARGS)

clean:  ## remove build output, caches and .venv
	rm -rf $(VENV) $(VENV)-* build dist htmlcov .coverage .coverage.* .hypothesis .mypy_cache .pytest_cache .ruff_cache .import_linter_cache
	find . -name __pycache__ -type d -prune -exec rm -rf {} +
