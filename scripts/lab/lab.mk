# The targets of the lab, included by the Makefile and listed by "make help-lab".
#
# Most run a subcommand of bin/lab, and pass it the flags in a variable named after the target:
# make upgrade UPGRADE=-short. "make upgrade UPGRADE=-help" lists the flags.

.PHONY: lab
lab:
	$(GO) build -C scripts/lab -o ../../bin/ .

%/node_modules: %/package-lock.json
	cd $* && npm ci --ignore-scripts --no-audit --no-fund
	@touch $@

## Simulation and fault injection:

# "make sim" runs SEEDS seeds, starting at FIRST, or with FOR=10m as many as fit in ten minutes.
# SEED=n runs one seed, and prints its trace. AGAIN=2 runs each seed twice, and compares the traces. COVER=1 reports
# the statements that no seed has reached. FAULTS=cut,crash,... selects kinds of faults (default: all), and
# ONLY="-store=wal -shape=2+2 -workload=commands" kinds of runs.
SEEDS ?= 200
FIRST ?= 1
SIMFLAGS ?= $(if $(SEED),-first $(SEED) -seeds 1,-first $(FIRST) $(if $(FOR),-for $(FOR),-seeds $(SEEDS))) $(if $(AGAIN),-exact -again $(AGAIN)) $(if $(FAULTS),-faults $(FAULTS)) $(ONLY)
SIM_COVERED = ./cluster/internal/group/...,./cluster/internal/route,./cluster/internal/peer/rpc,./fsm,./fsm/internal/datatype,./fsm/internal/dict,./fsm/internal/expiry,./fsm/internal/holder,./fsm/internal/object,./fsm/oplog,./fsm/internal/stream

.PHONY: sim
sim: ## Injects faults into simulated clusters for SEEDS seeds, and checks their logs and replies.
	overlay=$$($(OVERLAY)) && \
		$(GO_ALL) test -c -vet=off $$overlay $(if $(filter 1,$(COVER)),-coverpkg $(SIM_COVERED)) -o bin/sim ./cluster/test/sim
	exec bin/sim -test.run TestSeeds $(SIMFLAGS)

# Example: SEARCH="-search.faults 1 -search.clients 3"
SEARCH ?= -search.faults 2

.PHONY: search
search: ## Tries every interleaving of a small migration with clients' commands, cancellations and recoveries.
	$(GO) test -count=1 -vet=off -timeout 4h -v ./fsm -run InEveryInterleaving $(SEARCH)

# Example: MIXED="-first 7 -logs 1"
MIXED ?= -logs 2000

.PHONY: mixed
mixed: ## Applies generated logs with the state machines of releases and with today's, and compares them. Needs git history.
	$(GO_ALL) test -count=1 -vet=off -timeout 1h -v ./cluster/test/sim/mixedreleases $(MIXED)

# The first seeds have passed many times, so they find only regressions. The others start at the current time.
.PHONY: sim-release
sim-release: search mixed ## Runs the usual seeds and 2,000 new ones, after "make search" and "make mixed".
	$(MAKE) sim
	$(MAKE) sim FIRST=$$(date +%s) SEEDS=2000

# A regular expression that selects cases of "make links", such as 2-2-1/region/both.
LINKS ?= .

.PHONY: links
links: ## Fails each link and each cluster port of simulated clusters in turn, and checks that all nodes serve.
	$(GO_ALL) test -count=1 -vet=off -timeout 2h ./cluster/test/integration -run '(GroupWhileALinkFails|WhileAFirewallBlocksOne)/$(LINKS)' -all-links

.PHONY: regions
regions: ## Switches off each of two regions under real workers, recovers, and times that. Needs root.
	@scripts/install-tools.sh latency
	$(GO_ALL) test -count=1 -vet=off -v $(REGIONS)

# A regular expression that selects the defects to plant.
DEFECTS ?= .

.PHONY: planted
planted: ## Plants known defects in the code, and counts the seeds needed to find each.
	$(GO_ALL) test -count=1 -timeout 24h -v $(PLANTED) -run PlantedDefects -planted '$(DEFECTS)'

# Example: TORTURE="-duration 10m -topology a=2,b=2,c=1"
.PHONY: torture
torture: tools lab ## Runs the chaos test on real processes for an hour. Some faults need root.
	exec bin/lab torture $(TORTURE)

# Example: OPERATIONS="-v -run TestLongOperationsSurviveFaults/import"
.PHONY: operations
operations: ## Injects every fault at every step of each admin operation, then follows phononctl's advice.
	$(GO) test -C cmd/phononctl -count=1 -timeout 4h -run TestLongOperationsSurviveFaults -table.sample 0 $(OPERATIONS)

FUZZTIME ?= 30s

.PHONY: fuzz
fuzz: ## Runs each fuzz target for FUZZTIME.
	scripts/fuzz.sh $(FUZZTIME)

## End-to-end scenarios:

.PHONY: upgrade
upgrade: lab ## Runs a rolling upgrade from 0.7.0 to this version, under load.
	exec bin/lab upgrade $(UPGRADE)

UPDATES_WORKERS = $(addprefix $(CURDIR)/scripts/lab/,e2e/exactlyonce/worker \
	bench/newkeys/worker.py bench/aggregate/worker.py e2e/snippets/testdata/count_under_lock.py \
	e2e/exactlyonce/deploying/testdata/worker.py)

# Examples: UPDATES="-clients 0.7.0", UPDATES="-only aggregating", UPDATES="-only go/storing/outage"
.PHONY: updates
updates: updates-tools lab ## Injects faults into merges, databases and the cluster, and checks that each update is stored once.
	cd client/python && for worker in $(UPDATES_WORKERS); do /usr/bin/mypy $$worker || exit; done && /usr/bin/python3 -m flake8 $(UPDATES_WORKERS)
	exec bin/lab updates $(UPDATES)

# MIXUPS="-first 7" repeats a seed. DEFECTS selects the checks to switch off.
MIXUPS ?= -seeds 10

.PHONY: mixups
mixups: updates-tools ## Mixes up clusters, databases, tables, names and files. Then verifies that the test fails without each check.
	$(GO_ALL) test -count=1 -vet=off -timeout 1h $(MIXING) $(MIXUPS)
	$(GO_ALL) test -count=1 -vet=off -timeout 1h -v $(PLANTED) -run MixUps -planted '$(DEFECTS)'

.PHONY: updates-tools
updates-tools:
	@scripts/install-tools.sh updates

# Most tests wait more than they compute, so more workers than cores still help. Each worker starts its own cluster.
PYTEST_FLAGS = -q -n 3
PYTEST_PACKAGES = pytest pytest-timeout pytest-xdist

# Files in client/python/tests, without "test_aggregator_". TABLES=-short makes up five tables for each
# database in place of 500, and leaves out the second list.
TABLES_SHORT = columns.py property.py proof.py pools.py
TABLES_LONG = $(if $(filter -short,$(TABLES)),,table.py databases.py table_drivers.py)
# Runs tests (2) with a Python (1). A class stays in one worker, because its tests may share a database server.
TEST_TABLES = cd client/python && $(1) -m pytest $(PYTEST_FLAGS) --dist loadscope $(addprefix tests/test_aggregator_,$(2))

.PHONY: tables
tables: export PHONOND_GO_WORKER = $(CURDIR)/bin/tables
tables: export PHONOND_TABLES ?= $(if $(TABLES_LONG),500,5)
tables: build tables-tools ## Tests both clients' aggregators on made-up tables, with the newest databases and drivers. Needs micromamba.
	$(GO) build -C scripts/lab -tags libsqlite3 -o ../../bin/ ./e2e/tables
	export PHONOND_DATABASES='$(CURDIR)/bin/databases' && \
		$(call TEST_TABLES,../../bin/drivers/bin/python,$(TABLES_SHORT) $(TABLES_LONG))
	$(call TEST_TABLES,/usr/bin/python3,columns.py::MysqlTest property.py::MysqlTest proof.py::MysqlTest) # MariaDB

# conda-forge has no aiomysql for a current Python. Debian's is pure Python.
.PHONY: tables-tools
tables-tools: updates-tools bin/databases/bin/mysqld bin/drivers/bin/pytest
	@scripts/install-tools.sh python
	@cp -R /usr/lib/python3/dist-packages/aiomysql "$$(bin/drivers/bin/python -c 'import site; print(site.getsitepackages()[0])')"

# Remove bin/databases and bin/drivers to get newer versions.
bin/databases/bin/mysqld:
	micromamba create -q -y -p '$(CURDIR)/bin/databases' -c conda-forge postgresql mysql-server

bin/drivers/bin/pytest:
	micromamba create -q -y -p '$(CURDIR)/bin/drivers' -c conda-forge 'python>=3.13' redis-py django sqlalchemy greenlet \
		psycopg psycopg-pool psycopg2 asyncpg pg8000 mysql-connector-python mysqlclient pymysql aiosqlite mypy \
		$(PYTEST_PACKAGES)

.PHONY: snippets-tools
snippets-tools:
	@scripts/install-tools.sh snippets
	@$(MAKE) -s scripts/lab/compat/clients/node/node_modules

.PHONY: life
life: lab ## Grows, shrinks, moves and recovers a cluster, and restores a backup after each step.
	exec bin/lab life $(LIFE)

.PHONY: moves
moves: lab ## Migrates a million keys to another region while clients use them.
	exec bin/lab moves $(MOVES)

MIRROR_SCENARIOS = $(filter chaos paused readers outage steady regions,$(MIRROR))
# Remove bin/newest-redis and bin/newest-valkey to get newer versions.
MIRROR_SERVERS = bin/newest-redis/bin/redis-server bin/newest-valkey/bin/valkey-server
MIRROR_NEWEST = $(if $(MIRROR_SCENARIOS),,$(MIRROR_SERVERS))

# Example: MIRROR="-short chaos paused" takes 45 s. Only the scenario "regions" needs Prometheus.
.PHONY: mirror
mirror: $(MIRROR_NEWEST)
mirror: tools lab ## Injects faults into clusters and their Redis mirrors, and compares the two. Needs micromamba, unless scenarios are named.
	@$(if $(filter regions,$(or $(MIRROR_SCENARIOS),regions)),scripts/install-tools.sh alerts,true)
	for server in $(MIRROR_NEWEST); do bin/lab mirror -server "$(CURDIR)/$$server" -short chaos paused readers || exit; done
	exec bin/lab mirror $(MIRROR)

$(MIRROR_SERVERS):
	micromamba create -q -y -p '$(abspath $(@D)/..)' -c conda-forge $(@F)

IMPORT_KEYS ?= 1000000

.PHONY: import
import: tools ## Imports IMPORT_KEYS keys from Redis, interrupts and resumes the import, and compares a server with its RDB file.
	$(GO) test -count=1 -timeout 1h -v ./cmd/internal/transfer -run 'TestImportOfManyKeysResumesAfterKill|TestFileImportIsFastAndSmall' -keys $(IMPORT_KEYS) -file-keys $(IMPORT_KEYS)

# Example: IMPORT_VERSIONS=-update rewrites the golden RDB files.
.PHONY: import-versions
import-versions: tools ## Imports from several versions of Redis and Valkey, and from their RDB files. Needs micromamba.
	scripts/lab/import-versions.sh $(IMPORT_VERSIONS)

.PHONY: deploy
deploy: lab ## Runs the commands of the deployment guide, and tests the units, in containers with systemd. Needs root and Debian.
	@scripts/install-tools.sh deploy
	scripts/package/build.sh
	exec bin/lab deploy -package "$$(ls -t bin/phonond_*.deb | head -1)"

.PHONY: drill
drill: lab bin/s3/bin/weed ## Destroys such a cluster, and restores its nightly backup from an S3 bucket. Also needs micromamba.
	@scripts/install-tools.sh deploy
	scripts/package/build.sh
	PATH='$(CURDIR)/bin/s3/bin':"$$PATH" exec bin/lab drill -package "$$(ls -t bin/phonond_*.deb | head -1)"

bin/s3/bin/weed:
	micromamba create -q -y -p '$(CURDIR)/bin/s3' -c conda-forge rclone seaweedfs

# Example: PODS="-max-memory 1200mb -limit 2048"
.PHONY: pods
pods: lab ## Checks that full nodes stay within the memory limit of the Kubernetes manifest.
	exec bin/lab pods $(PODS)

# Example: ROLLOUT="-short -data 16" is what "make test-processes" runs.
.PHONY: rollout
rollout: image-tools lab ## Creates, updates and scales a cluster as Kubernetes would from the manifest, under load. Needs root.
	exec bin/lab rollout $(ROLLOUT)

# CHART=-update generates the manifest from the chart.
.PHONY: chart
chart: build bin/kubernetes/bin/helm ## Tests the Helm chart and its manual against Kubernetes' control plane. Needs micromamba.
	PATH='$(CURDIR)/bin/kubernetes/bin':"$$PATH" scripts/lab/chart.sh $(CHART)

bin/kubernetes/bin/helm:
	micromamba create -q -y -p '$(CURDIR)/bin/kubernetes' -c conda-forge kubernetes-helm kubernetes-server kubernetes-client etcd openssl

NEWEST_ARCHIVE = "$$(ls -t bin/phonond-*-linux-*.tar.gz | head -1)"

.PHONY: image
image: image-tools lab ## Runs compose.yaml and the rollout in the image of the static archive, from the manifest of 0.7.0. Needs root.
	@scripts/install-tools.sh packages
	scripts/package/build.sh
	bin/lab compose -archive $(NEWEST_ARCHIVE)
	exec bin/lab rollout -archive $(NEWEST_ARCHIVE) -from 0.7.0 -data 16 $(IMAGE)

.PHONY: image-tools
image-tools:
	@scripts/install-tools.sh image

.PHONY: console
console: console-tools lab ## Opens every page of the web console in a browser.
	exec bin/lab console $(CONSOLE)

.PHONY: console-tools
console-tools:
	@scripts/install-tools.sh console
	@$(MAKE) -s scripts/lab/e2e/console/browser/node_modules

.PHONY: alerts
alerts: lab ## Injects faults, and checks the alerts of a real Prometheus, and the pages of a real Alertmanager.
	@scripts/install-tools.sh alerts
	exec bin/lab alerts $(ALERTS)

.PHONY: hostile
hostile: lab ## Stresses a node with idle connections, clients that never read, and garbage.
	exec bin/lab hostile $(HOSTILE)

# Example: EXPENSIVE="-only ^hgetall$$"; -short is what "make test-processes" runs.
.PHONY: expensive
expensive: lab ## Sends the most expensive small input of every command to nodes with little memory.
	exec bin/lab expensive $(EXPENSIVE)

# Example: SIZES="-only ^lrem$$"
.PHONY: sizes
sizes: tools lab ## Times every command on a small and a large value, beside redis-server.
	exec bin/lab sizes $(SIZES)

# Example: WAITERS="-waiters 1000 -killed 200"
.PHONY: waiters
waiters: lab ## Queues 10,000 clients for one lock, and disconnects 2,000 of them.
	exec bin/lab waiters $(WAITERS)

# Example: SESSIONS="-sessions 10000 -keep 30s"
.PHONY: sessions
sessions: lab ## Keeps 100,000 sessions alive in one group, then lets them all expire together.
	exec bin/lab sessions $(SESSIONS)

## Compatibility:

# Example: COMPAT="-seed 7 -only multi"
.PHONY: compat
compat: tools lab ## Compares replies with a real redis-server, and replays recordings of phonon clients.
	$(GO) test -count=1 -run 'Redis|Transcript' ./fsm ./redisproto
	$(GO_ALL) test -count=1 -run Redis ./scripts/lab/e2e
	exec bin/lab compat $(COMPAT)

# Examples: CLIENTS="-only ioredis", CLIENTS="-only failover", CLIENTS=-short on a loaded machine, or
# CLIENTS=-redis to validate the checks against redis-server.
.PHONY: clients
clients: client-tools $(if $(filter -short,$(CLIENTS)),,bin/arq/bin/arq bin/redis-py/bin/celery)
clients: build lab ## Runs real client libraries and job queues against a cluster. Needs micromamba, unless -short.
	exec bin/lab clients $(CLIENTS)

.PHONY: client-tools
client-tools:
	@scripts/install-tools.sh clients
	@$(MAKE) -s scripts/lab/compat/clients/node/node_modules
	@scripts/lab/compat/clients/ruby/fetch-gems.sh

bin/arq/bin/arq:
	micromamba create -q -y -p '$(CURDIR)/bin/arq' -c conda-forge arq

# Remove bin/redis-py to get a newer redis-py.
bin/redis-py/bin/celery:
	micromamba create -q -y -p '$(CURDIR)/bin/redis-py' -c conda-forge redis-py celery

# Example: PYTHON_TESTS="-k lock -n 0"
.PHONY: python
python: build ## Lints and tests the Python package. "make clients" includes this.
	@scripts/install-tools.sh python
	cd client/python && /usr/bin/python3 -m pytest $(PYTEST_FLAGS) --dist loadgroup $(PYTHON_TESTS)

# Compiled drivers lag behind the newest Python, so "make tables" runs the tests that need them.
# PYTHON_NEWEST=-short leaves out the second list.
NEWEST_SHORT = client urls surface lock asyncio session
NEWEST_LONG = $(if $(filter -short,$(PYTHON_NEWEST)),,merge cache jobs aggregator aggregator_losses aggregator_rejections \
	aggregator_types edge_cases golden imports job_states names nodes outage permissions phonon phonon_examples pickles \
	progress reference retries update users versions)

.PHONY: python-newest
python-newest: build bin/newest-python/bin/pytest bin/drivers/bin/pytest ## Tests the Python package with the newest Python, redis-py and mypy. Needs micromamba.
	cd client/python && ../../bin/newest-python/bin/python -m pytest $(PYTEST_FLAGS) --dist loadgroup \
		$(patsubst %,tests/test_%.py,$(NEWEST_LONG) $(NEWEST_SHORT))
	cd client/python && ../../bin/drivers/bin/python -m pytest -q tests/test_types.py

# Remove bin/newest-python to get newer versions.
bin/newest-python/bin/pytest:
	micromamba create -q -y -p '$(CURDIR)/bin/newest-python' -c conda-forge 'python>=3.15' redis-py jedi aiosqlite \
		$(PYTEST_PACKAGES)

.PHONY: manual-released
manual-released: tools updates-tools snippets-tools ## Runs the programs and command lines of the manual of 0.7.0 against today's. Needs git history.
	@scripts/install-tools.sh python
	$(GO_ALL) test -count=1 -vet=off -timeout 20m $(TESTFLAGS) $(RELEASED_MANUAL)

## Benchmarks:

# Example: BENCHFLAGS="-work pair -beside /path/to/another/phonond"
.PHONY: bench
bench: tools build ## Compares throughput and latency with redis-server and etcd.
	@scripts/install-tools.sh python
	cd $(COMPARE) && export GOWORK=off && $(GO) test . && $(GO) build -o ../../../../bin/bench .
	exec bin/bench $(BENCHFLAGS)

# Examples: PERFORMANCE="-only throughput,memory", PERFORMANCE="-skip aggregators", PERFORMANCE=-redraw.
# PERFORMANCE=-dry-run writes no file.
.PHONY: performance
performance: tools build lab ## Runs the manual's benchmarks, and updates their tables and pictures. Needs an idle machine.
	exec bin/lab performance $(PERFORMANCE)

.PHONY: microbench
microbench: ## Runs the Go benchmarks of all packages.
	$(GO_ALL) test -run '^$$' -bench . -benchmem work

.PHONY: neighbours
neighbours: tools lab ## Measures latency while another client runs large commands, against redis-server's.
	exec bin/lab neighbours $(NEIGHBOURS)

.PHONY: backups
backups: tools lab ## Measures the cost of a backup, against that of BGSAVE in redis-server.
	exec bin/lab backups $(BACKUPS)

# Example: SNAPSHOTS="-keys 5000000 -cpuprofile cpu.out". For the latency that a cluster's clients see during
# snapshots, use BENCHFLAGS="-work snapshots".
.PHONY: snapshots
snapshots: lab ## Times a snapshot and a restart of one replica, phase by phase and without a network.
	exec bin/lab snapshots $(SNAPSHOTS)

## Releases:

# DEBIAN is a directory with a clean Debian root file system. By default, debootstrap creates one.
.PHONY: try-packages
try-packages: build packages ## Installs and upgrades the packages on a clean Debian, and runs the archive. Needs root.
	@scripts/install-tools.sh try-packages
	scripts/package/try.sh $(DEBIAN)
	scripts/package/try-python.sh

.PHONY: lint-packages
lint-packages: packages ## Checks the Debian packages with lintian. Warnings fail too.
	@scripts/install-tools.sh lint-packages
	lintian --fail-on error,warning "$$(ls -t bin/phonond_*.deb | head -1)" "$$(ls -t bin/python3-phonond_*.deb | head -1)"

.PHONY: module
module: ## Creates a branch for publishing, on which the Go module is named MODULE.
	@$(GO) run -C scripts/publishmodule . "$$MODULE"

.PHONY: published
published: ## Publishes the last commit to a local repository, and runs "go install" from there.
	$(GO_ALL) test -count=1 -v -timeout 15m $(PUBLISHED)
