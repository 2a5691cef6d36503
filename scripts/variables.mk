# The variables of the Makefile: settings, flags for the go command, and which packages each target tests.

GO ?= go
# "make install" copies the binaries from BIN to $(DESTDIR)$(PREFIX)/bin.
BIN = bin
PREFIX ?= /usr/local
DESTDIR ?=
# Flags for "phonond dev" in "make demo", such as DEMO="--port 7000".
DEMO ?=

# Prints the version to build, derived from git unless it is set: make packages VERSION=1.0.0-rc1
FIND_VERSION = GOOS= GOARCH= $(GO) run ./scripts/version
# "make build DEBUG=1" builds for a debugger.
DEBUG =
DEBUGGING = $(filter 1,$(DEBUG))
# The variable GOFLAGS hides the value from "go env -w", so start from that.
override GOFLAGS := $(or $(GOFLAGS),$(shell $(GO) env GOFLAGS 2>/dev/null))
# go build embeds the git commit, and fails if git cannot read the checkout.
override GOFLAGS += $(shell git status >/dev/null 2>&1 || echo -buildvcs=false)
# With -trimpath, all clones share the build cache. Omitting debug information saves a quarter of the compile time,
# and fewer garbage collections in the compiler a sixth.
override GOFLAGS += $(if $(DEBUGGING),,-trimpath -gcflags=all=-dwarf=false) '-toolexec=env GOGC=600 GOMEMLIMIT=2GiB'
export GOFLAGS
# The go command for all modules in scripts/go.work together. The pattern "work" matches their packages.
GO_ALL = GOWORK='$(CURDIR)/scripts/go.work' $(GO)

# Packages whose tests run clusters of real processes and take minutes: "make test-processes".
# "make test" and "make test-long" share all other packages except those in APART, which have their own targets.
PROCESSES = ./scripts/lab/e2e ./cmd/internal/transfer ./scripts/lab/compat/commands $(KUBERNETES) ./docs/examples \
	./scripts/lab/e2e/snippets ./scripts/lab/e2e/exactlyonce/deploying $(MIXING)
MIXING = ./scripts/lab/e2e/exactlyonce/mixing
KUBERNETES = ./scripts/lab/e2e/kubernetes
PLANTED = ./cluster/test/sim/mutationtest
PUBLISHED = ./scripts/publishmodule/installtest
RELEASED_MANUAL = ./scripts/lab/e2e/releasedmanual
REGIONS = ./scripts/lab/e2e/regions
APART = $(PLANTED) $(PUBLISHED) $(RELEASED_MANUAL) $(REGIONS)
# The module of "make bench", which is outside the workspace.
COMPARE = ./scripts/lab/bench/compare
# Lists those other packages that match a pattern.
OTHERS = $(filter-out $(patsubst ./%,\%/%,$(PROCESSES) $(APART)),$(or $(shell $(GO_ALL) list $(1)),$(error go list found no packages)))
# The lab's own tests are left to "make test-long", which saves "make test" from compiling the lab.
LAB_TESTED = $(call OTHERS,./scripts/lab/... ./cluster/test/sim/...)
TESTED = $(LONGEST) $(filter-out $(LAB_TESTED),$(call OTHERS,work))
# The slowest packages of "make test". They start first, so that no CPU is idle at the end.
LONGEST = ./cluster/test/integration ./cluster/internal/mirrortoredis ./cmd/phonond ./cmd/phononctl ./fsm
# Tests spend much of their time waiting, so two packages run per CPU. "make lint" runs vet.
GO_TESTFLAGS = -count=1 -vet=off -timeout 30m -p $$((2 * $$(getconf _NPROCESSORS_ONLN)))
# Further flags for "go test", which override those.
TESTFLAGS =
# Prints the flag for the runtime in which SEED decides a run in virtual time.
OVERLAY = $(GO) run ./scripts/harness/replay/mkoverlay
# A test is long if the last line of its doc comment is "//test:long". go test selects by name in all packages, so a
# test that shares its name with a long one is long too.
GREP_TESTS = grep -r --include='*_test.go' --exclude-dir=bin --exclude-dir=.git
LONG_NAMES = $(shell $(GREP_TESTS) -h -A1 '^//test:long$$' . | awk -F '[ ()]' '/^func/ { print $$2 }' | paste -sd '|' -)
LONG_DIRS = $(dir $(shell $(GREP_TESTS) -lwE '^func ($(LONG_NAMES))' .))
LONG_TESTED = $(filter $(patsubst ./%/,\%/%,$(LONG_DIRS)),$(shell $(GO_ALL) list $(TESTED)))
# With -run or -skip in TESTFLAGS, the user selects among all tests.
SELECTED = $(filter -run -run=% -skip -skip=%,$(TESTFLAGS))
SHORT_TESTS = $(if $(SELECTED),,-skip '^($(LONG_NAMES))$$') $(TESTED)
LONG_TESTS = $(if $(SELECTED),$(TESTED),-run '^($(LONG_NAMES))$$' $(LONG_TESTED))
# gotestsum's own summary does not count the tests that passed. It counts a package that crashes as one more failure.
PRINT_TOTALS = sh -c "n=$$((TESTS_TOTAL - TESTS_FAILED - TESTS_SKIPPED)); \
	echo $$((n > 0 ? n : 0)) passed, $$TESTS_FAILED failed, $$TESTS_SKIPPED skipped"
GOTESTSUM = GOWORK=off $(GO) tool -modfile=scripts/tools.mod gotestsum --post-run-command '$(PRINT_TOTALS)' \
	--format $(if $(filter -v -bench -bench=%,$(TESTFLAGS)),standard-verbose,standard-quiet)
# Runs tests (1) with flags (2). The race detector needs the stock runtime.
RUN_TESTS = overlay=$(if $(filter -race -race=true,$(TESTFLAGS) $(GOFLAGS)),,$$($(OVERLAY))) && TEST_SEED=$(SEED) \
	$(GOTESTSUM) --raw-command -- env $(GO_ALL) test -json $(1) $$overlay $(GO_TESTFLAGS) $(2) $(TESTFLAGS)

# "make quick" tests PACKAGES. It only compiles those in which nearly every test is slow, and runs their SMOKE tests.
PACKAGES ?= $(shell scripts/changed-packages.sh 2>/dev/null || echo unknown)
SLOW = $(PROCESSES) $(APART) ./cluster/test/integration ./cluster/test/sim \
	./cluster/internal/commands/backup ./cluster/internal/control/migration
QUICK = $(filter-out $(SLOW) $(COMPARE),$(PACKAGES))
SMOKE = ^Test(EveryNodeServesEveryKey|IncrementsSurviveLeaderCrashes)$$

# Packages whose tests, with -update, regenerate files in docs.
GENERATE = ./cluster/config ./cluster/test/reference
# Saves compile time on the code for other systems, which "make lint" never runs.
UNOPTIMIZED = '-gcflags=all=-N -l -dwarf=false'
STATICCHECK = honnef.co/go/tools/cmd/staticcheck@v0.8.2

LIST_TARGETS = awk -F ':.*\#\# ' '/^[a-z-]+:.*\#\# / { printf "  make %-14s %s\n", $$1, $$2 } sub(/^\#\# /, "") { print }'
