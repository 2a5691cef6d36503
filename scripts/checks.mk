# The targets to run before submitting or releasing, included by the Makefile and listed by "make help-lab".

## Longer tests and packages:

.PHONY: test-long
test-long: linked ## Runs what "make test" leaves out: the long scenarios, and the tests of the lab's tools.
	@$(call RUN_TESTS,$(LONG_TESTS))
	@$(GO_ALL) test $(GO_TESTFLAGS) $(TESTFLAGS) $(LAB_TESTED)

ROUNDS = 5

.PHONY: test-seeds
test-seeds: SEED ?= $$(date +%s)
test-seeds: linked ## Runs the tests of "make test" ROUNDS times, with seeds that have never been run.
	@$(call RUN_TESTS,$(SHORT_TESTS),-count=$(ROUNDS) -timeout=$(ROUNDS)0m)

.PHONY: test-processes
test-processes: tools image-tools updates-tools snippets-tools linked ## Runs the end-to-end tests, which start real processes and take minutes. Installs their tools.
	$(GO_ALL) test -tags libsqlite3 $(GO_TESTFLAGS) $(TESTFLAGS) $(PROCESSES)

# Packages that start goroutines, and so run under the race detector: "make race" runs the
# SHORT lists, "make check" the full ones. Tests in testing/synctest bubbles get one CPU, because
# with more the detector itself crashes occasionally (golang/go#78156).
RACE_SHORT = ./client/... ./redisproto/... ./cluster/internal/control/membership
RACE_SHORT_IN_BUBBLES = ./cluster/internal/group/... ./cluster/internal/route ./cluster/internal/route/sessionlease ./cluster/internal/peer/... \
	./cluster/internal/node ./cluster/internal/commands/pubsub ./cluster/internal/control/replicamanager ./cluster/shared/bulk
RACE = $(RACE_SHORT) ./cluster/internal/mirrortoredis ./fsm/...
RACE_IN_BUBBLES = ./cluster/test/integration ./cluster/internal/commands/admin ./cluster/internal/commands/backup \
	./cluster/internal/control/migration ./cluster/test/simnet/... ./cluster/test/simdisk $(RACE_SHORT_IN_BUBBLES)
# These packages and tests take most of the time, so only "make check" runs them under the race detector.
RACE_SKIPPED_PACKAGES = %/raftshim %/reads %/gossip
RACE_SKIPPED_TESTS = \
	BlockedPopsWriteNoLogEntries \
	ClusterClockNeverOutrunsRealTime \
	ReplicasStaggerTheirSnapshots \
	ChunkSizeGrowsWithQuorumRoundTrip \
	SessionKeepAlivesWriteNoLogEntries \
	OneXAddServesAllBlockedXReads \
	RenamedListServesOneWaiterPerElement \
	LargeScriptWritesAreSplitOverSeveralLogEntries \
	EveryCommandBehindSlowScriptIsSerializable
RACE_SKIPPED = ^Test($(subst $() ,|,$(RACE_SKIPPED_TESTS)))$$

.PHONY: race-clients
race-clients: ## Runs the tests of the Go client, the Redis server and membership under the race detector.
	$(GO) test -race $(GO_TESTFLAGS) $(TESTFLAGS) $(RACE_SHORT)

.PHONY: race
race: race-clients ## Runs the shorter concurrent tests under the race detector.
	$(GO) test -race $(GO_TESTFLAGS) $(TESTFLAGS) -cpu 1 -skip '$(RACE_SKIPPED)' \
		$(filter-out $(RACE_SKIPPED_PACKAGES),$(shell $(GO) list $(RACE_SHORT_IN_BUBBLES)))

.PHONY: check
check: lint ## Runs lint, then all concurrent tests under the race detector.
	$(GO) test -race -timeout 30m $(RACE)
	GOGC=100 $(GO) test -race -timeout 90m -cpu 1 -parallel 1 $(RACE_IN_BUBBLES) # the detector multiplies the heap

.PHONY: release-check
release-check: ## Runs all that a release needs, or the targets in CHECKS, and prints a table. A second run resumes.
	@scripts/release-check.sh $(CHECKS)

.PHONY: packages
packages: ## Builds the Debian package, the static archive, the image's CA bundle and the Python packages in bin.
	@scripts/install-tools.sh packages
	scripts/package/build.sh
	scripts/package/ca-bundle.sh
	scripts/package/python.sh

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
