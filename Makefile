# The way to build, test and look after phonond. "make" alone lists the targets.

GO ?= go
# "make packages VERSION=1.0.0-rc1" chooses the version of what is built. Else this program finds it.
FIND_VERSION = GOOS= GOARCH= $(GO) run ./scripts/version
# go build asks git for the commit, and fails where git will not answer.
GOFLAGS += $(shell git status >/dev/null 2>&1 || echo -buildvcs=false)
export GOFLAGS

# "make sim" runs SEEDS seeds, beginning with FIRST. With FOR=10m it runs seeds
# for ten minutes instead. FAULTS=cut,crash,... names the kinds of faults, by
# default all. SEED=n runs one seed ten times. ONLY="-store=wal -shape=2+2" narrows the clusters.
SEEDS ?= 200
FIRST ?= 1
FOR ?=
FAULTS ?=
ONLY ?=
SEED ?=
SIMFLAGS ?= $(if $(SEED),-first $(SEED) -seeds 1 -again 10,-first $(FIRST) $(if $(FOR),-for $(FOR),-seeds $(SEEDS))) $(if $(FAULTS),-faults $(FAULTS)) $(ONLY)
# Given to the torture of real processes by "make torture", such as
# TORTURE="-duration 10m -topology a=2,b=2,c=1": go run ./scripts/lab torture -help
TORTURE ?=
# Given to "make clients", such as CLIENTS="-only ioredis", or CLIENTS=-redis to try
# the checks themselves.
CLIENTS ?=
# Given to "make upgrade", such as UPGRADE="-from COMMIT": go run ./scripts/lab upgrade -help
UPGRADE ?=
# Given to "make updates", such as UPDATES="-servers b77a793": go run ./scripts/lab updates -help
UPDATES ?=
# Given to "make operations", such as OPERATIONS="-v -run TestOperationTable/import".
OPERATIONS ?=
# Given to "make pods", such as PODS="-max-memory 1gb -limit 2560".
PODS ?=
# Given to "make rollout", such as ROLLOUT="-short -data 16" for the part that "make test-processes" plays.
ROLLOUT ?=
# Given to the siege by "make hostile": go run ./scripts/lab hostile -help
HOSTILE ?=
# Given to the line of "make waiters", such as WAITERS="-waiters 1000 -killed 200".
WAITERS ?=
# Given to "make sessions", such as SESSIONS="-sessions 10000 -keep 30s".
SESSIONS ?=
# Given to "make mirror", such as MIRROR="-short chaos paused" for a slice of 45 s:
# go run ./scripts/lab mirror -help
MIRROR ?=

# How many keys "make import" moves.
IMPORT_KEYS ?= 1000000
# Which defects "make planted" plants, as a regular expression.
DEFECTS ?= .
# How long "make fuzz" runs each fuzz target.
FUZZTIME ?= 30s
# Given to "phonond dev" by "make demo", such as DEMO="--port 7000".
DEMO ?=
# Given to the comparison with redis-server by "make compat", such as
# COMPAT="-seed 7 -only multi": go run ./scripts/lab compat -help
COMPAT ?=
# A directory with a clean Debian for "make try-packages", which else makes one.
DEBIAN ?=
# Given to the programs of "make life", "make moves" and "make backups", each of
# which has a -help.
LIFE ?=
MOVES ?=
BACKUPS ?=
# Given to the comparison by "make bench", such as BENCHFLAGS="-work pair -beside /path/to/another/phonond".
BENCHFLAGS ?=

# Recorded conversations of phonon clients in full, where they lie beside the
# checkout. The tests come with the beginnings of them.
PHONOND_VECTORS ?= $(wildcard $(abspath ../shared/vectors))
export PHONOND_VECTORS

# The packages whose tests take minutes, because they break and fill clusters of real processes. "make test-processes"
# runs them. "make test" runs all others but PLANTED and PUBLISHED, which are for "make planted" and "make published".
PROCESSES = ./scripts/lab/proctest ./cmd/phononctl/transfer ./scripts/lab/compat ./scripts/lab/pods ./docs/examples/worker
PLANTED = ./scripts/lab/sim/planted
PUBLISHED = ./scripts/module/published
TESTED = $(or $(shell $(GO) list -f '{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}}{{end}}' ./...),$(error go list found no tests))
# The other packages whose tests take longest. They begin first, so that no processor is idle at the end.
LONGEST = ./cmd/phononctl ./scripts/lab/clustertest ./cluster/mirror ./fsm ./cluster/group
# Tests do not only compute, but also wait. So twice as many packages are tested at once as there are processors. Vet is
# left to "make lint".
TESTFLAGS = -count=1 -vet=off -timeout 30m -p $$((2 * $$(getconf _NPROCESSORS_ONLN)))

# The packages whose tests make files in docs when they get -update.
GENERATE = ./cluster/config ./docs
# The packages that the race detector looks at: those with goroutines of their own.
# Where tests run in bubbles of testing/synctest they get one processor: with more,
# the detector itself breaks down now and then (golang/go#78156).
# "make race", which CI runs, has the SHORT lists. "make check" has all.
RACE_SHORT = ./cluster/mirror ./client/... ./redisproto/... ./cluster/membership
RACE_SHORT_IN_BUBBLES = ./cluster/group ./cluster/route ./cluster ./cluster/gossip ./cluster/transport/... ./cluster/session
RACE = $(RACE_SHORT) ./fsm/...
RACE_IN_BUBBLES = ./scripts/lab/clustertest/... $(RACE_SHORT_IN_BUBBLES)
STATICCHECK = honnef.co/go/tools/cmd/staticcheck@v0.8.2

.PHONY: help
help: ## Lists the targets.
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  make %-14s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

.PHONY: build
build: ## Builds bin/phonond and bin/phononctl.
	@test -e bin/phonond || echo "The first build compiles all packages that phonond needs, which takes two or three minutes on two processors."
	version=$$($(FIND_VERSION)) && $(GO) build -v -ldflags "-X main.version=$$version" -o bin/ ./cmd/phonond ./cmd/phononctl

.PHONY: packages
packages: ## Makes a Debian package and a static archive in bin, and the packages for Python.
	@scripts/install-tools.sh packages
	scripts/package/build.sh
	scripts/package/python.sh

.PHONY: try-packages
try-packages: build packages ## Installs and upgrades the package on a clean Debian, and runs the archive and the image, as root.
	@scripts/install-tools.sh try-packages
	scripts/package/try.sh $(DEBIAN)
	scripts/package/try-python.sh

.PHONY: deploy
deploy: ## Follows docs/deploy.md to bring up a cluster with TLS in network namespaces, as root on Debian.
	@scripts/install-tools.sh deploy
	scripts/package/build.sh
	$(GO) run ./scripts/lab deploy -package "$$(ls -t bin/phonond_*.deb | head -1)"

.PHONY: test
test: tools ## Runs all tests that take seconds, and first installs the redis-server that some compare with.
	$(GO) test $(TESTFLAGS) $(LONGEST) $(filter-out $(patsubst ./%,\%/%,$(PROCESSES) $(PLANTED) $(PUBLISHED)),$(TESTED))

.PHONY: test-processes
test-processes: tools ## Runs the tests that take minutes: they break and fill clusters of real processes.
	$(GO) test $(TESTFLAGS) $(PROCESSES)

.PHONY: check
check: lint tools ## Does the same as lint, and looks for races in all tests that have goroutines.
	$(GO) test -race -timeout 7m $(RACE)
	$(GO) test -race -timeout 15m -cpu 1 $(RACE_IN_BUBBLES)

.PHONY: race
race: tools ## Looks for races in the packages whose tests are short: all of check but fsm and clustertest.
	$(GO) test -race $(TESTFLAGS) $(RACE_SHORT)
	$(GO) test -race $(TESTFLAGS) -cpu 1 $(RACE_SHORT_IN_BUBBLES)

.PHONY: lint
lint: ## Checks tracked files, format, vet, staticcheck, layers, and generated docs.
	scripts/check-files.sh
	@unformatted=$$(gofmt -l .); test -z "$$unformatted" || { echo "make fix would change:"; echo "$$unformatted"; exit 1; }
	$(GO) vet ./...
	$(GO) run $(STATICCHECK) ./...
	$(GO) test -count=1 $(GENERATE)

.PHONY: demo
demo: build ## Runs two regions of two nodes on loopback, until ctrl-C.
	bin/phonond dev $(DEMO)

.PHONY: bench
bench: tools build ## Compares a cluster with a redis-server and etcd: throughput and latency.
	cd scripts/lab/bench && $(GO) vet . && $(GO) test . && $(GO) build -o ../../../bin/ .
	exec bin/bench $(BENCHFLAGS)

.PHONY: microbench
microbench: ## Runs the benchmarks beside the code.
	$(GO) test -run '^$$' -bench . -benchmem ./...

.PHONY: sim
sim: ## Breaks simulated clusters by SEEDS seeds, and judges what their clients saw.
	$(GO) test -count=1 -v -timeout 24h ./scripts/lab/sim -run TestSeeds $(SIMFLAGS)

.PHONY: planted
planted: ## Plants known defects and counts the seeds it takes to find them.
	$(GO) test -count=1 -timeout 24h -v $(PLANTED) -planted '$(DEFECTS)'

.PHONY: torture
torture: tools ## Breaks a cluster of real processes for an hour, best as root.
	$(GO) build -o bin/ ./scripts/lab
	exec bin/lab torture $(TORTURE)

.PHONY: upgrade
upgrade: ## Takes clusters of each release to this version, node by node, under load.
	$(GO) run ./scripts/lab upgrade $(UPGRADE)

UPDATES_WORKER = $(CURDIR)/scripts/lab/updates/worker/worker.py

.PHONY: updates
updates: ## Injects faults at every step of a merge, and checks that each update is stored once.
	@scripts/install-tools.sh python
	cd client/python && /usr/bin/mypy $(UPDATES_WORKER) && /usr/bin/python3 -m flake8 $(UPDATES_WORKER)
	$(GO) run ./scripts/lab updates $(UPDATES)

.PHONY: pods
pods: ## Fills nodes that have the memory of the manifest for Kubernetes.
	$(GO) run ./scripts/lab pods $(PODS)

.PHONY: rollout
rollout: ## Creates, updates and adds nodes as Kubernetes does by the manifest, under load.
	$(GO) run ./scripts/lab rollout $(ROLLOUT)

.PHONY: life
life: ## Plays a month of an operator, and restores a backup elsewhere after each step.
	$(GO) run ./scripts/lab life $(LIFE)

.PHONY: operations
operations: ## Injects each fault at each step of each long operation, and runs the advice of status.
	$(GO) test -C cmd/phononctl -count=1 -timeout 4h -run TestOperationTable -table.sample 0 $(OPERATIONS)

.PHONY: moves
moves: ## Moves a million keys to another region while clients work on them.
	$(GO) run ./scripts/lab moves $(MOVES)

BROWSER = scripts/lab/console/browser

.PHONY: console
console: ## Opens every page of the console in a browser.
	@scripts/install-tools.sh console
	@$(MAKE) -s $(BROWSER)/node_modules
	$(GO) run ./scripts/lab console $(CONSOLE)

$(BROWSER)/node_modules: $(BROWSER)/package-lock.json
	cd $(BROWSER) && npm ci --ignore-scripts --no-audit --no-fund
	@touch $@

.PHONY: alerts
alerts: ## Breaks a cluster, and checks that the alerts of a real Prometheus fire.
	@scripts/install-tools.sh alerts
	$(GO) run ./scripts/lab alerts

.PHONY: hostile
hostile: ## Lays siege to a node: idle connections, clients that never read, garbage.
	$(GO) run ./scripts/lab hostile $(HOSTILE)

.PHONY: waiters
waiters: ## Has 10,000 clients wait for one lock, and kills 2,000 of them.
	$(GO) run ./scripts/lab waiters $(WAITERS)

.PHONY: sessions
sessions: ## Keeps 100,000 sessions in one group, then lets all end at once.
	$(GO) run ./scripts/lab sessions $(SESSIONS)

.PHONY: neighbours
neighbours: tools ## Measures how long clients wait while another one does large work, beside a redis-server.
	$(GO) run ./scripts/lab neighbours $(NEIGHBOURS)

.PHONY: mirror
mirror: tools ## Breaks clusters and the Redis of each region, and compares them.
	@$(if $(if $(filter chaos paused outage steady,$(MIRROR)),$(filter regions,$(MIRROR)),all),scripts/install-tools.sh alerts,true)
	$(GO) run ./scripts/lab mirror $(MIRROR)

.PHONY: backups
backups: tools ## Measures what a backup costs, beside BGSAVE of a redis-server.
	$(GO) run ./scripts/lab backups $(BACKUPS)

.PHONY: import
import: tools ## Imports IMPORT_KEYS keys of a Redis, interrupted half-way, and compares.
	$(GO) test -count=1 -timeout 1h -v ./cmd/phononctl/transfer -run TestManyKeys -keys $(IMPORT_KEYS)

.PHONY: fuzz
fuzz: ## Runs each fuzz target for FUZZTIME.
	scripts/fuzz.sh $(FUZZTIME)

.PHONY: compat
compat: tools ## Compares with a real redis-server, and replays what phonon clients said.
	$(GO) test -count=1 -run 'Redis|Transcript' ./fsm ./redisproto
	$(GO) test -count=1 -run 'RecordedConversations|Redis' ./scripts/lab/proctest
	$(GO) run ./scripts/lab compat $(COMPAT)

.PHONY: clients
clients: client-tools ## Runs what real clients do against two regions of two nodes.
	$(GO) run ./scripts/lab clients $(CLIENTS)

NODE_CLIENTS = scripts/lab/clients/node

.PHONY: python
python: build ## Checks the package for Python, and runs its tests against a cluster of its own. "make clients" runs them, too.
	@scripts/install-tools.sh python
	/usr/bin/python3 client/python/tests/run.py

.PHONY: client-tools
client-tools:
	@scripts/install-tools.sh clients
	@$(MAKE) -s $(NODE_CLIENTS)/node_modules

$(NODE_CLIENTS)/node_modules: $(NODE_CLIENTS)/package-lock.json
	cd $(NODE_CLIENTS) && npm ci --ignore-scripts --no-audit --no-fund
	@touch $@

.PHONY: module
module: ## Makes a branch to publish, with the module called MODULE: docs/publish.md.
	@$(GO) run ./scripts/module "$$MODULE"

.PHONY: published
published: ## Publishes the last commit to a repository on disk, and installs it from there.
	$(GO) test -count=1 -v -timeout 15m $(PUBLISHED)

.PHONY: gen
gen: ## Makes the generated files in docs again.
	$(GO) test $(GENERATE) -update

.PHONY: fix
fix: ## Formats the code.
	gofmt -w .

.PHONY: tools
tools:
	@scripts/install-tools.sh
