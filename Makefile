# Builds and tests phonond. "make" lists the everyday targets, which are in this file, and "make help-lab" the others.

include scripts/variables.mk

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

.PHONY: quick
quick: ## Runs the short tests of the packages that you changed, or of PACKAGES, and starts a cluster.
	$(if $(filter unknown,$(PACKAGES)),$(error git cannot tell what has changed: name the packages, as in PACKAGES=./fsm))
	$(if $(filter $(COMPARE),$(PACKAGES)),GOWORK=off $(GO) test -C $(COMPARE) .)
	$(if $(QUICK),$(GO_ALL) test -short $(GO_TESTFLAGS) $(TESTFLAGS) $(QUICK))
	$(GO_ALL) test $(GO_TESTFLAGS) $(TESTFLAGS) -run '$(SMOKE)' $(sort ./cluster/test/integration $(filter $(SLOW),$(PACKAGES)))

.PHONY: test
test: linked ## Runs the unit and in-process cluster tests. Needs only Go, and skips a test that lacks a tool.
	@$(call RUN_TESTS,$(SHORT_TESTS),-timeout 10m)

.PHONY: lint
lint: ## Runs gofmt, vet and staticcheck, and checks macOS, Windows, sizes, imports and generated docs.
	scripts/check-files.sh
	@unformatted=$$(gofmt -l .); test -z "$$unformatted" || { echo "make fix would change:"; echo "$$unformatted"; exit 1; }
	$(GO_ALL) vet work
	GOOS=darwin GOARCH=arm64 $(GO) vet $(UNOPTIMIZED) ./...
	GOOS=windows GOARCH=amd64 $(GO) build $(UNOPTIMIZED) ./client/... ./cmd/phononctl
	GO='$(GO)' GOWORK='$(CURDIR)/scripts/go.work' scripts/check-archives.sh work
	GOGC=400 GOMEMLIMIT=6GiB $(GO_ALL) run $(STATICCHECK) work
	cd $(COMPARE) && export GOWORK=off && $(GO) vet . && GOGC=400 GOMEMLIMIT=6GiB $(GO) run $(STATICCHECK) .
	$(GO) test -count=1 -short $(GENERATE) ./docs/test ./scripts/boundaries

.PHONY: fix
fix: ## Formats the code.
	gofmt -w .

.PHONY: gen
gen: ## Regenerates the reference pages in docs.
	$(GO) test $(GENERATE) -update

.PHONY: help-lab
help-lab: ## Lists the other targets: longer tests, packages, simulation, chaos tests, benchmarks.
	@$(LIST_TARGETS) scripts/checks.mk scripts/lab/lab.mk

include scripts/checks.mk scripts/lab/lab.mk
