# Each target is one line that can be pasted.
.PHONY: setup quick check test test-slow test-alone test-all test-systemd test-macos wine test-wine node eslint javascript javascript-types test-long test-oldest lint format workflows types layers sim fault fault-layouts bench docs site demo
# `.ci/run` gives `make quick` another environment.
VENV = .venv
LAST_RELEASE = $(shell $(VENV)/bin/python -c 'from tests.releases import RELEASES; print(list(RELEASES)[-1])')
QUICK_FILES = tests/unit/test_project.py tests/unit/cli/test_commands.py \
	$(addprefix tests/documents/,test_pages.py test_generated_files.py test_every_block.py test_promises.py test_private_interfaces.py)
QUICK_SURFACE = tests/surface/test_started_code.py \
	'tests/surface/test_releases.py::test_nothing_of_a_release_is_missing_or_incompatible[$(LAST_RELEASE)]' \
	'tests/surface/test_request_fields.py::test_each_released_field_is_known_and_has_its_default[$(LAST_RELEASE)]'
setup: ; python3 -m venv .venv && .venv/bin/pip install -q -e '.[dev,bench]'
demo: ; .venv/bin/majula demo
quick: lint layers eslint ; $(VENV)/bin/python -m pytest -q -n2 $(QUICK_SURFACE) $(QUICK_FILES)
check: lint layers ; .venv/bin/python -m tests.systems.check_types linux && .venv/bin/python -m pytest tests benchmarks/tests --quick-half
test: ; .venv/bin/python -m pytest
test-slow: ; .venv/bin/python -m pytest -m 'slow and not long' tests/unit benchmarks/tests/unit $(addprefix --ignore=,$(WITHOUT))
test-alone: ; .venv/bin/python -m pytest -n0 benchmarks/tests/test_routine.py
test-all: test-slow test-alone ; .venv/bin/python -m pytest tests benchmarks/tests --ignore=tests/unit --ignore=benchmarks/tests/unit --ignore=tests/cluster/test_main_path.py --ignore=benchmarks/tests/test_routine.py --ignore=tests/systems --ignore=tests/installed/test_systemd.py $(addprefix --ignore=,$(WITHOUT))
test-systemd: ; .venv/bin/python -m pytest tests/installed/test_systemd.py
test-macos: ; .venv/bin/python -m pytest tests/systems/test_main_path.py -k macos
wine: ; .ci/wine
test-wine: wine ; .venv/bin/python -m pytest tests/systems/test_main_path.py -k windows
node: ; .ci/node
api/javascript/node_modules: ; .ci/node
eslint: api/javascript/node_modules ; export PATH="$$PWD/build/node/bin:$$PATH" && cd api/javascript && npm run lint
javascript: eslint ; export PATH="$$PWD/build/node/bin:$$PATH" && cd api/javascript && npm run types && npm test
javascript-types: ; PATH="$$PWD/build/node/bin:$$PATH" .venv/bin/python -m tests.javascript.operation_types
test-long: ; .venv/bin/python -m pytest tests benchmarks/tests -m long --hypothesis-profile=long
test-oldest: ; tests/versions.sh
lint: ; $(VENV)/bin/ruff check . && $(VENV)/bin/ruff format --check .
format: ; .venv/bin/ruff check --fix-only . && .venv/bin/ruff format .
workflows: ; actionlint
types: ; .venv/bin/python -m tests.systems.check_types
layers: ; $(VENV)/bin/lint-imports
sim: ; .venv/bin/python -m tests.simulation tables --runs 200
fault: ; .venv/bin/python -m pytest tests/actors tests/cluster benchmarks/tests --ignore=benchmarks/tests/unit
fault-layouts: ; .venv/bin/python -m pytest tests/cluster/faults/test_layout_faults.py -m long
bench: ; .venv/bin/python -m benchmarks peers
docs: ; .venv/bin/python -m tests.documents.pages
	$(MAKE) site
site: ; .venv/bin/python packaging/build_site.py
