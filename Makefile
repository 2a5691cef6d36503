# Builds, tests and packages phonond. "make" lists the targets in this file, and "make help-lab" lists
# those in scripts/lab/lab.mk: simulation, chaos tests, compatibility and benchmarks.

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
# "make test" and "make test-long" share all other packages except PLANTED and PUBLISHED, which have their own targets.
PROCESSES = ./scripts/lab/e2e ./cmd/internal/transfer ./scripts/lab/compat/commands $(KUBERNETES) ./docs/examples \
	./scripts/lab/e2e/snippets
KUBERNETES = ./scripts/lab/e2e/kubernetes
PLANTED = ./cluster/test/sim/mutationtest
PUBLISHED = ./scripts/publishmodule/installtest
# The module of "make bench", which is outside the workspace.
COMPARE = ./scripts/lab/bench/compare
# Lists those other packages that match a pattern.
OTHERS = $(filter-out $(patsubst ./%,\%/%,$(PROCESSES) $(PLANTED) $(PUBLISHED)),$(or $(shell $(GO_ALL) list $(1)),$(error go list found no packages)))
# The lab's own tests are left to "make test-long", which saves "make test" from compiling the lab.
LAB_TESTED = $(call OTHERS,./scripts/lab/... ./cluster/test/sim/...)
TESTED = $(LONGEST) $(filter-out $(LAB_TESTED),$(call OTHERS,work))
# The slowest packages of "make test". They start first, so that no CPU is idle at the end.
LONGEST = ./cmd/phononctl ./cluster/test/integration ./cluster/internal/mirrortoredis ./fsm
# Tests spend much of their time waiting, so two packages run per CPU. "make lint" runs vet.
TESTFLAGS = -count=1 -vet=off -timeout 30m -p $$((2 * $$(getconf _NPROCESSORS_ONLN)))

# "make quick" tests PACKAGES. It only compiles those in which nearly every test is slow, and runs their SMOKE tests.
PACKAGES ?= $(shell scripts/changed-packages.sh 2>/dev/null || echo unknown)
SLOW = $(PROCESSES) $(PLANTED) $(PUBLISHED) ./cluster/test/integration ./cluster/test/sim
QUICK = $(filter-out $(SLOW) $(COMPARE),$(PACKAGES))
SMOKE = ^Test(EveryNodeServesEveryKey|IncrementsSurviveLeaderCrashes)$$

# Packages whose tests, with -update, regenerate files in docs.
GENERATE = ./cluster/config ./cluster/test/reference
# Packages that start goroutines, and so run under the race detector: "make race" (and CI) runs the
# SHORT lists, "make check" the full ones. Tests in testing/synctest bubbles get one CPU, because
# with more the detector itself crashes occasionally (golang/go#78156).
RACE_SHORT = ./cluster/internal/mirrortoredis ./client/... ./redisproto/... ./cluster/internal/control/membership
RACE_SHORT_IN_BUBBLES = ./cluster/internal/group/... ./cluster/internal/route ./cluster/internal/route/sessionlease ./cluster/internal/peer/... \
	./cluster ./cluster/internal/node ./cluster/internal/commands/pubsub ./cluster/internal/control/replicamanager ./cluster/shared/bulk
RACE = $(RACE_SHORT) ./fsm/...
RACE_IN_BUBBLES = ./cluster/test/integration ./cluster/test/simnet/... ./cluster/test/simdisk $(RACE_SHORT_IN_BUBBLES)
# These tests take half of the time of the group and its components, so only "make check" runs them under the race detector.
RACE_SKIPPED = ^Test(BlockedPopsWriteNoLogEntries|ClusterClockNeverOutrunsRealTime|ReplicasStaggerTheirSnapshots|ChunkSizeGrowsWithQuorumRoundTrip|SessionKeepAlivesWriteNoLogEntries|OneXAddServesAllBlockedXReads|RenamedListServesOneWaiterPerElement|LargeScriptWritesAreSplitOverSeveralLogEntries|EveryCommandBehindSlowScriptIsSerializable)$$
STATICCHECK = honnef.co/go/tools/cmd/staticcheck@v0.8.2

LIST_TARGETS = awk -F ':.*\#\# ' '/^[a-z-]+:.*\#\# / { printf "  make %-14s %s\n", $$1, $$2 } sub(/^\#\# /, "") { print }'

.PHONY: help
help:
	@$(LIST_TARGETS) Makefile

.PHONY: build
build: ## Builds bin/phonond and bin/phononctl.
	@test -e $(BIN)/phonond || echo "The first build compiles all dependencies, which takes about six minutes of CPU time: three minutes or more on two CPUs."
	version=$$($(FIND_VERSION)) && $(GO) build -v -ldflags "$(if $(DEBUGGING),,-w) -X main.version=$$version" -o $(BIN)/ ./cmd/phonond ./cmd/phononctl

.PHONY: install
install: build ## Installs both binaries in PREFIX/bin (default /usr/local/bin), under DESTDIR if set.
	mkdir -p "$(DESTDIR)$(PREFIX)/bin"
	install -m 755 $(BIN)/phonond $(BIN)/phononctl "$(DESTDIR)$(PREFIX)/bin"

.PHONY: demo
demo: build ## Runs a local cluster of two regions with two nodes each, until Ctrl-C.
	$(BIN)/phonond dev $(DEMO)

.PHONY: test
test: linked ## Runs the unit and in-process cluster tests. Needs only Go, and skips a test that lacks a tool.
	@$(GO_ALL) run ./scripts/runtests $(TESTED) -- $(TESTFLAGS)

.PHONY: test-long
test-long: linked ## Runs what "make test" leaves out: the long scenarios, and the tests of the lab's tools.
	@$(GO_ALL) run ./scripts/runtests -long $(TESTED) -- $(TESTFLAGS)
	@$(GO_ALL) test $(TESTFLAGS) $(LAB_TESTED)

.PHONY: quick
quick: ## Runs the short tests of the packages that you changed, or of PACKAGES, and starts a cluster.
	$(if $(filter unknown,$(PACKAGES)),$(error git cannot tell what has changed: name the packages, as in PACKAGES=./fsm))
	$(if $(filter $(COMPARE),$(PACKAGES)),GOWORK=off $(GO) test -C $(COMPARE) .)
	$(if $(QUICK),$(GO_ALL) test -short $(TESTFLAGS) $(QUICK))
	$(GO_ALL) test $(TESTFLAGS) -run '$(SMOKE)' $(sort ./cluster/test/integration $(filter $(SLOW),$(PACKAGES)))

.PHONY: test-processes
test-processes: tools image-tools updates-tools snippets-tools linked ## Runs the end-to-end tests, which start real processes and take minutes. Installs their tools.
	$(GO_ALL) test -tags libsqlite3 $(TESTFLAGS) $(PROCESSES)

.PHONY: lint
lint: ## Runs gofmt, vet and staticcheck, and checks the Go API, file and archive sizes, imports and generated docs.
	scripts/check-files.sh
	@unformatted=$$(gofmt -l .); test -z "$$unformatted" || { echo "make fix would change:"; echo "$$unformatted"; exit 1; }
	$(GO_ALL) vet work
	GO='$(GO)' GOWORK='$(CURDIR)/scripts/go.work' scripts/check-archives.sh work
	GO='$(GO)' scripts/check-api.sh
	GOGC=400 GOMEMLIMIT=6GiB $(GO_ALL) run $(STATICCHECK) work
	cd $(COMPARE) && export GOWORK=off && $(GO) vet . && GOGC=400 GOMEMLIMIT=6GiB $(GO) run $(STATICCHECK) .
	$(GO) test -count=1 -short $(GENERATE) ./docs

.PHONY: race
race: ## Runs the shorter concurrent tests under the race detector.
	$(GO) test -race $(TESTFLAGS) $(RACE_SHORT)
	$(GO) test -race $(TESTFLAGS) -cpu 1 -skip '$(RACE_SKIPPED)' $(RACE_SHORT_IN_BUBBLES)

.PHONY: check
check: lint ## Runs lint, then all concurrent tests under the race detector.
	$(GO) test -race -timeout 7m $(RACE)
	GOGC=100 $(GO) test -race -timeout 15m -cpu 1 -parallel 1 $(RACE_IN_BUBBLES) # the detector multiplies the heap

.PHONY: fix
fix: ## Formats the code.
	gofmt -w .

.PHONY: gen
gen: ## Regenerates the reference pages in docs.
	$(GO) test $(GENERATE) -update

.PHONY: packages
packages: ## Builds the Debian package, the static archive, the image's CA bundle and the Python packages in bin.
	@scripts/install-tools.sh packages
	scripts/package/build.sh
	scripts/package/ca-bundle.sh
	scripts/package/python.sh

.PHONY: help-lab
help-lab: ## Lists the other targets: simulation, chaos tests, compatibility, benchmarks, releases.
	@$(LIST_TARGETS) scripts/lab/lab.mk

.PHONY: tools
tools: ## Installs redis-server and the other tools that tests need, with apt-get and, unless you are root, sudo.
	@scripts/install-tools.sh

# Links the binaries that tests start into the build cache, so that packages that start together do not each do it.
.PHONY: linked
linked:
	@echo "Compiling. The first time, this takes several minutes."
	@$(GO_ALL) run -exec true ./cmd/phonond && $(GO_ALL) run -exec true ./cmd/phononctl

# These targets install their tools first, so a tool that is still missing is an error.
test-processes compat import import-versions: export REQUIRE_TOOLS = 1

include scripts/lab/lab.mk
