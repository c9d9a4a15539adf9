# Hawser's tasks. Needs Go, git, gcc and make; all other tools are built from
# the module in .ci/tools into bin/tools, at the versions pinned there.

SHELL     := /bin/bash
TOOLS     := $(CURDIR)/bin/tools
VERSION   := $(shell sed -n 's/^.Version = "\(.*\)"$$/\1/p' cmd/config/version.go)
COMMIT    := $(shell git describe --always --dirty --abbrev=12 --exclude '*' 2>/dev/null || echo unknown)
MODULE    := github.com/hawser-kv/hawser
VERSIONPKG := $(MODULE)/cmd/config
LDFLAGS   := -X $(VERSIONPKG).Version=$(VERSION) -X $(VERSIONPKG).Commit=$(COMMIT)

# What a caller may set: make fuzz FUZZTIME=10m, make test TESTFLAGS=-v ...
TESTFLAGS    ?=
BENCHFLAGS   ?=
# Per package, and far above what one needs: it ends what hangs, and a slow machine
# must not meet it.
TEST_TIMEOUT ?= 30m
LONG_TIMEOUT ?= 4h
# Packages of tests/ that test-long leaves out, such as crash,compat.
LONG_OMIT    ?=
# A regexp of tests that race-concurrent leaves out.
RACE_SKIP    ?=
# A regexp of stages that guest-stages leaves out.
GUEST_SKIP   ?=
FUZZTIME     ?= 20s
COMPAT_OPS   ?= 100000
BULK_TIME    ?= 10m
BULK_SEEDS   ?=
SIM_TIME     ?= 1h
SIM_SEEDS    ?=
SIMFLAGS     ?=
HUNT_MINUTES ?= 240
CRASH_KILLS  ?= 500
CRASH_FAULTS ?= 300
CRASH_KEYS   ?= 100000
MUTANTS      ?=
MUTANT_CPU   ?= 10m
STORE_MIB    ?= 4096
NODES        ?= 3
BENCHCOUNT   ?= 6
# A round-trip time between the members of test clusters, such as 2ms.
PEER_DELAY   ?= $(HAWSER_PEER_DELAY)
export HAWSER_PEER_DELAY := $(PEER_DELAY)
PLATFORMS    ?= linux/amd64 linux/arm64 darwin/arm64
# Every package outside tests/.
UNIT_TESTS   ?= $(filter-out $(MODULE)/tests/%,$(shell go list ./...))
KUBE_TESTS   ?= $(addprefix k8s.io/apiserver/pkg/,storage/etcd3 storage/cacher registry/generic/registry)

# INVARIANTS=1 builds everything with the checks of shortcuts, and fails if any process panics.
ifeq ($(INVARIANTS),1)
SHELL := $(CURDIR)/.ci/invariants
endif

.DEFAULT_GOAL := help

##@ Build and run

FIRST_TARGETS := build run cluster etcdctl unit test fmt lint generate sim ci help-all

.PHONY: help help-all
help: ## list the targets that a contributor needs first
	@for target in $(FIRST_TARGETS); do \
		awk -F ':.*## ' -v target=$$target '$$1 == target && NF > 1 { printf "  %-10s %s\n", $$1, $$2 }' $(MAKEFILE_LIST); done

help-all: ## list all targets, by purpose
	@awk -F ':.*## ' '/^##@ / { printf "\n%s\n", substr($$0, 5) } \
		/^[a-z0-9%-]+:.*## / { printf "  %-18s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

.PHONY: build
build: ## build bin/hawser; with STATIC=1, linked as in the packages
ifeq ($(STATIC),1)
	.ci/binary "$$(go env GOOS)/$$(go env GOARCH)" bin/hawser '$(LDFLAGS)'
else
	go build -ldflags '$(LDFLAGS)' -o bin/hawser ./cmd/hawser
endif

.PHONY: run
run: build ## build and start a one-node server on 127.0.0.1:2379, data in ./data
	@echo "Web console: http://127.0.0.1:2379/ui"
	./bin/hawser --data-dir data

.PHONY: cluster
cluster: build ## build and start a cluster of NODES nodes on this machine, data in ./data.cluster
	@.ci/cluster data.cluster '$(NODES)'

.PHONY: etcdctl
etcdctl: ## build bin/etcdctl, the client of etcd 3.7.3
	cd tests/support/etcd && go build -o $(CURDIR)/bin/etcdctl go.etcd.io/etcd/etcdctl/v3

##@ Tests

# The servers that tests start, built once for all packages: bin/hawser, and one for which a delete
# of three keys is a large delete.
TEST_SERVERS := HAWSER_BINARY=$(CURDIR)/bin/test/hawser HAWSER_SHIPPED_BINARY=$(CURDIR)/bin/hawser

.PHONY: test-servers
test-servers: build
	go build -ldflags '-w -X $(MODULE)/cmd/node.wideDeleteKeys=2' -o bin/test/hawser ./cmd/hawser

# -count=1: some tests run the built server, which the test cache does not see.
# -p, -parallel: the tests that start clusters spend much of their time waiting.
# -vet=off: `make lint` runs all of vet, which must first analyse every dependency.
SUITE_FLAGS = -count=1 -vet=off -p 4 -timeout $(TEST_TIMEOUT) $(TESTFLAGS)
# go test starts packages in the order given, and these take longest.
SLOWEST := $(addprefix $(MODULE)/tests/,simulation integration e2e/crash compat e2e/backup)

# The packages that `make test` runs whole. Each further one costs seconds to compile and link, however quick its tests are.
QUICK := $(addprefix $(MODULE)/,mvcc tests/layering placement/meta placement/sequencer proxy/router proxy/watch range/raftgroup range/replica)

# What `make test` takes from the suites: two seeds, each run twice, and a dozen tests of real clusters.
SAMPLE := SeedReplaysExactly ThreeNodesAreOneEtcd NodesWithoutReplicasServeAll DeadMemberIsReplaced MoveLeader StandaloneProxy \
	DeleteOverAllRangesIsOneRevision WatchOverAllRangesFromAnOldRevision ARevokeEndsTheKeysOfALeaseInOneRevision \
	MergeKeepsHistoryAndLeasesOverARestart RangesSplitByThemselves RevokedPermissionIsNeverUsed TenantsCompactAlone
SAMPLE_PATTERN := ^Test($(subst $() ,|,$(SAMPLE)))$$

.PHONY: test
test: ## before each commit: the core's unit tests, layering, and a sample of seeds and clusters
	go test -short -parallel 3 $(SUITE_FLAGS) $(QUICK)
	go test -short -parallel 3 -run '$(SAMPLE_PATTERN)' $(SUITE_FLAGS) ./tests/simulation ./tests/integration

.PHONY: test-suites
test-suites: test-servers ## all other packages, without the long runs
	$(TEST_SERVERS) go test -short -parallel 3 $(SUITE_FLAGS) $(SLOWEST) $(filter-out $(QUICK),$(shell go list ./...))

.PHONY: test-long
test-long: TEST_TIMEOUT = $(LONG_TIMEOUT)
test-long: test-servers ## the long runs that `make test test-suites` skip or shorten
	$(TEST_SERVERS) LONG_OMIT='$(LONG_OMIT)' .ci/long $(SUITE_FLAGS)

.PHONY: test-ui
test-ui: build ## the web console in headless Chromium (or CHROMIUM) on three nodes; screenshots in bin/screenshots
	cd tests/e2e/ui && HAWSER_BINARY=$(CURDIR)/bin/hawser HAWSER_UI_SCREENSHOTS=$(CURDIR)/bin/screenshots \
		go test -count=1 -vet=off -timeout $(TEST_TIMEOUT) $(TESTFLAGS)

.PHONY: test-alerts
test-alerts: ## check and test the Prometheus alert rules (needs promtool)
	promtool check rules packaging/monitoring/alerts.yaml
	promtool test rules packaging/monitoring/alerts_test.yaml

.PHONY: unit
unit: ## the tests beside the code, cached
	go test -short -timeout $(TEST_TIMEOUT) $(TESTFLAGS) $(UNIT_TESTS)

.PHONY: race-unit
race-unit: ## the tests beside the code under the race detector, without the long runs
	go test -race -short -count=1 -timeout $(TEST_TIMEOUT) $(TESTFLAGS) $(UNIT_TESTS)

# Neither these nor their tests start a goroutine, and they take minutes under the race detector.
SEQUENTIAL := $(addprefix $(MODULE)/,mvcc/spans placement/planner placement/sequencer range/raftgroup range/snapshot range/stats)
# The same holds for mvcc, but for this test.
CONCURRENT_MVCC_TEST := TestListsOverLongHistoriesEqualTheModel

.PHONY: race-concurrent
race-concurrent: ## race-unit without the slow packages that start no goroutine
	go test -race -short -count=1 -vet=off -timeout $(TEST_TIMEOUT) -skip '$(RACE_SKIP)' $(TESTFLAGS) \
		$(filter-out $(SEQUENTIAL) $(MODULE)/mvcc,$(UNIT_TESTS)) ./tests/support/bubble
	go test -race -short -count=1 -vet=off -timeout $(TEST_TIMEOUT) -run '^$(CONCURRENT_MVCC_TEST)$$' $(TESTFLAGS) ./mvcc

.PHONY: race-cluster
race-cluster: ## concurrent clients of three nodes, during splits and leader transfers, under the race detector
	go test -race -short -count=1 -vet=off -timeout $(TEST_TIMEOUT) -run '^TestConcurrentHistories$$' $(TESTFLAGS) ./tests/integration

.PHONY: test-invariants
test-invariants: explorer ## some seeds of the simulation in the build of `make sim`
	bin/explore -from 1 -count 30 -without outage >bin/explore.log || { cat bin/explore.log; exit 1; }

##@ Long suites

.PHONY: race
race: ## every test, the long runs included, under the race detector
	go test -race -count=1 -timeout $(LONG_TIMEOUT) $(TESTFLAGS) ./...

.PHONY: compat
compat: build ## COMPAT_OPS requests for each layout of ranges, beside a real etcd; then compat-bulk
	HAWSER_BINARY=$(CURDIR)/bin/hawser HAWSER_COMPAT_OPS=$(COMPAT_OPS) \
		go test -count=1 -v -timeout $(LONG_TIMEOUT) $(TESTFLAGS) ./tests/compat/...
	$(MAKE) compat-bulk

# -timeout 0: BULK_TIME may be days, and each call has its own limit.
.PHONY: compat-bulk
compat-bulk: build ## stores of 100,000 keys and more beside a real etcd: fresh seeds for BULK_TIME, or BULK_SEEDS of them
	HAWSER_BINARY=$(CURDIR)/bin/hawser $(if $(BULK_SEEDS),HAWSER_BULK_SEEDS=$(BULK_SEEDS),HAWSER_BULK_TIME=$(BULK_TIME)) \
		go test -count=1 -vet=off -v -timeout 0 -run '^TestLargeStores$$' $(TESTFLAGS) ./tests/compat/bulk

# It has the checks of all shortcuts, and the small constants of tests/mutants/thresholds.go.
.PHONY: explorer
explorer:
	go run ./tests/mutants -explorer bin/explore

.PHONY: sim
sim: explorer ## fresh seeds of the simulation for SIM_TIME, or SIM_SEEDS of them; shrinks a failure (SIMFLAGS=-h)
	bin/explore $(if $(SIM_SEEDS),-count $(SIM_SEEDS),-time $(SIM_TIME)) $(SIMFLAGS)

.PHONY: sim-long
sim-long: ## the simulation's part of test-long
	LONG_PACKAGES=./tests/simulation .ci/long -count=1 -vet=off -v -timeout $(LONG_TIMEOUT) $(TESTFLAGS)

.PHONY: sim-cover
sim-cover: ## the simulation's statement coverage of the serving packages
	@.ci/sim-cover -timeout $(LONG_TIMEOUT) $(TESTFLAGS)

.PHONY: crash
crash: build ## bin/hawser killed CRASH_KILLS times under load, and CRASH_FAULTS faults of a cluster, on a real disk
	HAWSER_BINARY=$(CURDIR)/bin/hawser HAWSER_CRASH_KILLS=$(CRASH_KILLS) HAWSER_CRASH_FAULTS=$(CRASH_FAULTS) HAWSER_CRASH_KEYS=$(CRASH_KEYS) \
		go test -count=1 -v -timeout $(LONG_TIMEOUT) $(TESTFLAGS) ./tests/e2e/crash/...

.PHONY: test-costs
test-costs: ## how the cost of each operation grows with the store, in an instrumented build
	go run ./tests/costs/instrument bin/costs
	go test -count=1 -vet=off -overlay bin/costs/overlay.json -timeout $(LONG_TIMEOUT) $(TESTFLAGS) ./tests/costs

.PHONY: mutants
mutants: ## the CPU time, up to MUTANT_CPU, until random seeds catch each wrong change of the product (MUTANTS is a regexp)
	go run ./tests/mutants -run '$(value MUTANTS)' -cpu $(MUTANT_CPU)

.PHONY: mutants-sample
mutants-sample: ## the same for the required mutants and one of each rule
	go run ./tests/mutants -sample -cpu $(MUTANT_CPU)

# The commit of the latest release, with which a cluster upgrades and rolls back. CHANGELOG.md gives its number.
RELEASE := 5904cc6
# The last release that serves below cluster version 7, beside which a member must refuse to start.
OLD_RELEASE := 0397d25

.PHONY: upgrade
upgrade: build bin/releases/$(RELEASE)/hawser bin/releases/$(OLD_RELEASE)/hawser ## rolling upgrade from the latest release, and rollback, under load
	HAWSER_BINARY=$(CURDIR)/bin/hawser HAWSER_RELEASES=$(CURDIR)/bin/releases \
		go test -count=1 -v -timeout $(LONG_TIMEOUT) $(TESTFLAGS) ./tests/e2e/upgrade/...

.PHONY: upgrade-latest
upgrade-latest: build bin/releases/$(RELEASE)/hawser ## a rolling upgrade of three nodes from the latest release, rollbacks, and a mixed start
	HAWSER_BINARY=$(CURDIR)/bin/hawser HAWSER_RELEASES=$(CURDIR)/bin/releases \
		go test -count=1 -vet=off -v -timeout $(TEST_TIMEOUT) -run '^Test(RollingUpgrade|Rollback|MixedStartOfANewCluster|MemberThatJoinsBeforeTheRaiseCanRollBack)$$' -skip '^TestRollingUpgrade$$/5' $(TESTFLAGS) ./tests/e2e/upgrade

.PHONY: many-members
many-members: build bin/releases/$(RELEASE)/hawser ## under load: grow to thirty members, kill two and shrink; upgrade and roll back twelve; 100,000 watchers (needs iproute2)
	HAWSER_BINARY=$(CURDIR)/bin/hawser HAWSER_RELEASES=$(CURDIR)/bin/releases HAWSER_MANY_MEMBERS=1 \
		go test -count=1 -v -p 1 -timeout $(LONG_TIMEOUT) -run '^Test(ThirtyMembers|ThirtyStarved|TwelveMembers|ManyWatchers)' $(TESTFLAGS) ./tests/bench/{kube,traffic} ./tests/e2e/upgrade ./tests/e2e/crash

.PHONY: large-stores
large-stores: build ## stores of STORE_MIB are loaded, grow, fill unequal volumes and catch up (needs user namespaces, and three times that in memory)
	HAWSER_BINARY=$(CURDIR)/bin/hawser HAWSER_STORE_MIB=$(STORE_MIB) \
		go test -count=1 -vet=off -v -exec 'unshare --map-root-user --mount' -timeout $(LONG_TIMEOUT) $(TESTFLAGS) ./tests/bench/scaling

REQUIRE_RELEASE = git cat-file -e '$*^{commit}' 2>/dev/null || { \
	echo "Release $* is not in this checkout's history. Use a full clone, or run 'git fetch --unshallow'." >&2; exit 1; }

bin/releases/%/src:
	@$(REQUIRE_RELEASE)
	set -eo pipefail; rm -rf $@.tmp; mkdir -p $@.tmp; git archive $* | tar -x -C $@.tmp; mv $@.tmp $@

bin/releases/%/hawser:
	@$(REQUIRE_RELEASE)
	set -eo pipefail; src=$$(mktemp -d); trap 'rm -rf "$$src"' EXIT; git archive $* | tar -x -C "$$src"; \
		go build -C "$$src" -ldflags '-X $(VERSIONPKG).Version=$* -X $(MODULE)/cmd/version.Version=$*' -o $(CURDIR)/$@ ./cmd/hawser

.PHONY: limits
limits: build ## the limit tests at full size and on three nodes
	.ci/limits $(TESTFLAGS)
	HAWSER_BINARY=$(CURDIR)/bin/hawser go test -count=1 -v -timeout $(TEST_TIMEOUT) -run ListsLarger $(TESTFLAGS) ./tests/ecosystem/clients
	HAWSER_BACKUP_DELETES=1000000 go test -count=1 -timeout $(LONG_TIMEOUT) -run ManyDeletes $(TESTFLAGS) ./tests/e2e/backup

.PHONY: fuzz
fuzz: ## every fuzz target for FUZZTIME each
	.ci/fuzz $(FUZZTIME)

##@ Suites with Kubernetes, etcd or an object store

# The first run downloads Kubernetes and compiles it, which takes some minutes.
.PHONY: kube
kube: build ## Kubernetes' own tests of its storage, on bin/hawser: one node, then three
	go build -o bin/delay ./tests/support/delay/delay
	cd tests/ecosystem/kube && for members in 1 3; do \
		HAWSER_BINARY=$(CURDIR)/bin/hawser HAWSER_KUBE_DELAY=$(CURDIR)/bin/delay HAWSER_KUBE_MEMBERS=$$members \
			go test -count=1 -p 1 -timeout $(TEST_TIMEOUT) $(TESTFLAGS) $(KUBE_TESTS) || exit 1; done

.PHONY: kube-schema
kube-schema: ## the table of Kubernetes' fields, from the k8s.io/api of tests/ecosystem/kube, checked against its samples
	go run -C tests/ecosystem/kube ./schema > internal/kubeobject/schema.txt
	HAWSER_KUBE_SAMPLES=$$(go list -C tests/ecosystem/kube -m -f '{{.Dir}}' k8s.io/api)/testdata/HEAD go test ./internal/kubeobject

.PHONY: kube-migration
kube-migration: build ## a kube-apiserver's data from etcd to three nodes and back (KUBE_APISERVER names the binary)
	HAWSER_BINARY=$(CURDIR)/bin/hawser .ci/kube-migration -timeout $(TEST_TIMEOUT) $(TESTFLAGS)

.PHONY: kube-undo
kube-undo: build ## deleted namespaces and workloads return under Kubernetes' controllers (KUBE_APISERVER names the binary)
	HAWSER_BINARY=$(CURDIR)/bin/hawser .ci/kube-migration -run '^TestKubernetes.*Undo' -timeout $(TEST_TIMEOUT) $(TESTFLAGS)

.PHONY: follow follow-old-etcd
follow: ## all tests of following and promotion: also lost nodes, a cut link, and 100,000 leases 50 ms away
	HAWSER_FOLLOW_LONG=1 go test -count=1 -v -timeout $(TEST_TIMEOUT) $(TESTFLAGS) ./tests/e2e/follow/...

follow-old-etcd: ## the same with etcd 3.4 from conda-forge as the source (HAWSER_SOURCE_ETCD names another binary)
	.ci/old-etcd -timeout $(TEST_TIMEOUT) $(TESTFLAGS)

.PHONY: kube-follow
kube-follow: build ## two kube-apiservers move from three etcd members to three nodes, under steady writes
	HAWSER_BINARY=$(CURDIR)/bin/hawser .ci/kube-migration -run '^TestKubernetesMovesWithoutDowntime$$' -timeout $(TEST_TIMEOUT) $(TESTFLAGS)

.PHONY: kube-rotation
kube-rotation: build ## both CAs and all certificates are replaced under two kube-apiservers and steady writes
	HAWSER_BINARY=$(CURDIR)/bin/hawser .ci/kube-migration -run '^TestKubernetesOutlivesItsCAs$$' -timeout $(TEST_TIMEOUT) $(TESTFLAGS)

.PHONY: kube-proxies
kube-proxies: build ## two proxies are restarted in turn and get new certificates, under a kube-apiserver and steady writes
	HAWSER_BINARY=$(CURDIR)/bin/hawser .ci/kube-migration -run '^TestKubernetesOutlivesItsProxies$$' -timeout $(TEST_TIMEOUT) $(TESTFLAGS)

.PHONY: kube-tenant-moves
kube-tenant-moves: build ## two kube-apiservers move from etcd into a tenant, and on to a cluster of their own
	HAWSER_BINARY=$(CURDIR)/bin/hawser .ci/kube-migration -run '^TestKubernetesMovesThroughATenant$$' -timeout $(TEST_TIMEOUT) $(TESTFLAGS)

POSTGRES_BIN ?= $(lastword $(wildcard /usr/lib/postgresql/*/bin))

.PHONY: patroni
patroni: build ## Patroni moves from etcd into a tenant (Debian: patroni, python3-etcd and postgresql)
	@command -v patroni >/dev/null && test -x "$(POSTGRES_BIN)/postgres" || { echo "put patroni in PATH, and PostgreSQL's directory in POSTGRES_BIN" >&2; exit 1; }
	HAWSER_BINARY=$(CURDIR)/bin/hawser HAWSER_POSTGRES_BIN=$(POSTGRES_BIN) go test -count=1 -v -run '^TestPatroni' -timeout $(TEST_TIMEOUT) $(TESTFLAGS) ./tests/e2e/backup

.PHONY: tenant-moves
tenant-moves: build ## a tenant moves between two shared clusters; the guides' commands; twenty etcds move in, untimed
	HAWSER_BINARY=$(CURDIR)/bin/hawser go test -count=1 -v -run '^Test(TenantMovesBetweenSharedClusters|Guides)$$' -timeout $(TEST_TIMEOUT) $(TESTFLAGS) ./tests/e2e/backup ./tests/e2e/manual
	go run ./tests/bench/tenants -parts moves -period 2s -max-slowdown 0

.PHONY: seaweedfs
seaweedfs: build ## a SeaweedFS filer lists and renames 1,000 files on a node with 256 MiB (HAWSER_WEED names the binary)
	weed=$$(.ci/program HAWSER_WEED weed 'seaweedfs>=4.18') && HAWSER_WEED=$$weed HAWSER_BINARY=$(CURDIR)/bin/hawser \
		go test -count=1 -v -timeout $(TEST_TIMEOUT) -run '^TestSeaweedFS$$' $(TESTFLAGS) ./tests/ecosystem/clients

.PHONY: coredns
coredns: build ## CoreDNS serves records from three members, which are killed in turn (HAWSER_COREDNS names the binary)
	coredns=$$(.ci/program HAWSER_COREDNS coredns coredns) && HAWSER_COREDNS=$$coredns HAWSER_BINARY=$(CURDIR)/bin/hawser \
		go test -count=1 -v -timeout $(TEST_TIMEOUT) -run '^TestCoreDNS$$' $(TESTFLAGS) ./tests/ecosystem/clients

.PHONY: vault
vault: build ## Vault stores its secrets through two proxies, which are restarted in turn (HAWSER_VAULT names the binary)
	vault=$$(.ci/program HAWSER_VAULT vault vault) && HAWSER_VAULT=$$vault HAWSER_BINARY=$(CURDIR)/bin/hawser \
		go test -count=1 -v -timeout $(TEST_TIMEOUT) -run '^TestVault' $(TESTFLAGS) ./tests/ecosystem/clients

# Debian's Python, which has Debian's modules.
PYTHON ?= /usr/bin/python3

.PHONY: python-clients
python-clients: build ## etcd3gw and python-etcd3 watch concurrent writers (Debian: python3-etcd3gw and python3-etcd3)
	@$(PYTHON) -c 'import etcd3, etcd3gw' || { echo "run .ci/debian python3-etcd3gw python3-etcd3, or name another Python in PYTHON" >&2; exit 1; }
	HAWSER_PYTHON=$$(command -v $(PYTHON)) HAWSER_BINARY=$(CURDIR)/bin/hawser \
		go test -count=1 -v -timeout $(TEST_TIMEOUT) -run '^TestPython' $(TESTFLAGS) ./tests/ecosystem/clients

.PHONY: reverse-proxies
reverse-proxies: build ## Traefik and HAProxy in front of a client port (HAWSER_TRAEFIK and HAWSER_HAPROXY name the binaries)
	traefik=$$(.ci/program HAWSER_TRAEFIK traefik traefik) && \
		{ haproxy=$${HAWSER_HAPROXY:-$$(PATH=$$PATH:/usr/sbin; command -v haproxy)} || { echo "run .ci/debian haproxy, or set HAWSER_HAPROXY" >&2; exit 1; }; } && \
		HAWSER_TRAEFIK=$$traefik HAWSER_HAPROXY=$$haproxy HAWSER_BINARY=$(CURDIR)/bin/hawser \
		go test -count=1 -v -timeout $(TEST_TIMEOUT) -run '^TestBehind' $(TESTFLAGS) ./tests/ecosystem/clients

.PHONY: s3
s3: build ## backups in a real object store, SeaweedFS on loopback (HAWSER_WEED names the binary)
	HAWSER_BINARY=$(CURDIR)/bin/hawser .ci/s3 -timeout $(TEST_TIMEOUT) $(TESTFLAGS)

.PHONY: embed
embed: ## the committed package embed in modules outside the checkout: without cgo, and beside Kubernetes and etcd's server
	.ci/embed -timeout $(TEST_TIMEOUT) $(TESTFLAGS)

.PHONY: helm
helm: build ## the Helm chart on Kubernetes' control plane, with its pods as processes (needs user namespaces and iproute2)
	HAWSER_BINARY=$(CURDIR)/bin/hawser .ci/helm -timeout $(TEST_TIMEOUT) $(TESTFLAGS)

.PHONY: kube-lists
kube-lists: build ## a kube-apiserver lists 180 MB of one resource from a node with 512 MiB, and from a proxy without a disk
	HAWSER_BINARY=$(CURDIR)/bin/hawser .ci/kube-migration -run '^TestKubernetesListsALargeResource$$' -timeout $(TEST_TIMEOUT) $(TESTFLAGS)

.PHONY: kube-quota
kube-quota: ## two kube-apiservers on one store, while the prefix of one is full
	.ci/kube-migration -run '^TestKubernetesWithAFullPrefix$$' -timeout $(TEST_TIMEOUT) $(TESTFLAGS)

.PHONY: kube-rules
kube-rules: build ## rules give a kube-apiserver's events and a custom resource nodes of their own
	HAWSER_BINARY=$(CURDIR)/bin/hawser .ci/kube-migration -run '^TestKubernetesWithNodesForBusyResources$$' -timeout $(TEST_TIMEOUT) $(TESTFLAGS)

.PHONY: kube-tenants
kube-tenants: ## three kube-apiservers as tenants of one store, each compacting by itself
	.ci/kube-migration -run '^TestKubernetesAsThreeTenants$$' -timeout $(TEST_TIMEOUT) $(TESTFLAGS)

.PHONY: kube-churn
kube-churn: build ## Kubernetes' storage tests through `hawser proxy`, while the ranges of four nodes split, move and merge
	go build -o bin/ ./tests/support/churn/churn ./tests/support/delay/delay
	cd tests/ecosystem/kube && HAWSER_BINARY=$(CURDIR)/bin/hawser HAWSER_KUBE_MEMBERS=4 HAWSER_KUBE_CHURN=$(CURDIR)/bin/churn \
		HAWSER_KUBE_DELAY=$(CURDIR)/bin/delay go test -count=1 -p 1 -timeout $(LONG_TIMEOUT) $(TESTFLAGS) $(KUBE_TESTS)

##@ Benchmarks

# A run rewrites these files, and must find the same binary when it resumes.
PUBLISHED := README.md docs/benchmarks docs/reference/benchmarks.md docs/internals/targets.md
BENCH_COMMIT = $(shell git rev-parse --short=12 HEAD; git diff --quiet HEAD -- . $(addprefix :!,$(PUBLISHED)) || echo -dirty)

# The binary of the packages, unless STATIC=0.
.PHONY: bench-programs
bench-programs:
	$(MAKE) build STATIC=$(or $(STATIC),1) COMMIT=$(subst $() ,,$(BENCH_COMMIT))
	go build -o bin/benchmarks/ ./tests/bench

.PHONY: bench bench-soak bench-large bench-work bench-kube-storm bench-quick bench-release bench-stores bench-neighbour bench-micro
bench: bench-programs ## measure and publish all figures but the next three; resumes if interrupted (needs root and iproute2)
	bin/benchmarks/bench $(BENCHFLAGS)

bench-soak: bench-programs ## measure and publish 30 minutes of the Kubernetes workload on one node with 30 GB
	bin/benchmarks/bench -run soak $(BENCHFLAGS)

bench-large: bench-programs ## measure and publish a store of 100 million keys (30 to 50 minutes)
	bin/benchmarks/bench -run hundred-million $(BENCHFLAGS)

WORK_SECTIONS := work-small-values,work-large-values,work-three-members,work-twenty-million
bench-work: bench-programs ## measure and publish loads, gets, puts and snapshots on large stores
	bin/benchmarks/bench -run $(WORK_SECTIONS) $(BENCHFLAGS)

bench-kube-storm: build ## measure other writes beside a storm of Kubernetes' events, with and without rules (15 minutes); publishes nothing
	HAWSER_BINARY=$(CURDIR)/bin/hawser .ci/kube-migration -run '^$$' -bench '^BenchmarkEventStorm$$' -benchtime 20x -timeout 30m $(TESTFLAGS)

bench-quick: bench-programs ## check those four with tiny sizes; writes to bin/bench-quick
	bin/benchmarks/bench -quick -again -out bin/bench-quick -run all,soak,hundred-million,$(WORK_SECTIONS) $(BENCHFLAGS)

bench-release: build bin/releases/$(RELEASE)/hawser ## the README's benchmarks at small sizes, in turn with the latest release (needs root and iproute2)
	go build -o bin/benchmarks/ ./tests/bench
	bin/benchmarks/bench -previous bin/releases/$(RELEASE)/hawser $(BENCHFLAGS)

bench-stores: ## the same for stores of 4 GiB: their rate of puts, a repair, and the pause when a quorum needs a lagging member
	$(MAKE) bench-release BENCHFLAGS='-run large-beside-tiny,repair,lagging-quorum,lagging-quorum-six $(BENCHFLAGS)'

bench-neighbour: build ## check a quiet tenant beside one that misbehaves
	go run ./tests/bench/tenants -parts neighbour $(BENCHFLAGS)

bench-micro: $(TOOLS)/.bench ## the Go benchmarks, BENCHCOUNT times each
	.ci/bench $(BENCHCOUNT)

##@ Checks and generated code

.PHONY: lint
lint: $(TOOLS)/.lint ## go vet, staticcheck and deadcode
	go vet ./...
	$(TOOLS)/staticcheck ./...
	@dead=$$($(TOOLS)/deadcode -tags hawser_invariants ./cmd/hawser ./tests/support/roots) || exit 1; \
	if [ -n "$$dead" ]; then echo "Neither the binary nor package embed reaches these. Delete them, or move them to their tests:"; echo "$$dead"; exit 1; fi
	cd .ci/tools && go vet ./... && $(TOOLS)/staticcheck ./...
	cd tests/e2e/ui && go vet ./... && $(TOOLS)/staticcheck ./...

.PHONY: fmt
fmt: $(TOOLS)/.lint ## format the Go files (gofmt, goimports; our imports last)
	.ci/gofiles | xargs -0 $(TOOLS)/goimports -local github.com/hawser-kv/hawser -w
	.ci/gofiles | xargs -0 gofmt -s -w

.PHONY: fmt-check
fmt-check: $(TOOLS)/.lint
	@bad=$$({ .ci/gofiles | xargs -0 $(TOOLS)/goimports -local github.com/hawser-kv/hawser -l; \
	          .ci/gofiles | xargs -0 gofmt -s -l; } | sort -u); \
	if [ -n "$$bad" ]; then echo "not formatted, run 'make fmt':"; echo "$$bad"; exit 1; fi

.PHONY: generate
generate: $(TOOLS)/.generate ## generate the Go code of proto/
	$(TOOLS)/protogen -plugins $(TOOLS) .

.PHONY: generate-check
generate-check: $(TOOLS)/.generate
	$(TOOLS)/protogen -check -plugins $(TOOLS) .

.PHONY: ci
ci: fmt-check lint generate-check build test test-suites test-invariants race-cluster upgrade-latest ## what a commit must pass: format, lint, generated code, tests, a cluster under the race detector, an upgrade

##@ Release

DIST_TOOLS := $(addprefix $(TOOLS)/,nfpm cyclonedx-gomod go-licenses umoci cacerts)

.PHONY: dist
dist: build $(DIST_TOOLS) ## archives, Debian packages, OCI images, SBOMs and checksums for PLATFORMS, in ./dist
	.ci/dist '$(VERSION)' '$(LDFLAGS)' $(PLATFORMS)

.PHONY: dist-test
dist-test: PLATFORMS = $(shell go env GOOS)/$(shell go env GOARCH)
dist-test: dist ## unpack this platform's packages and image outside the checkout and serve a put (needs bubblewrap)
	HAWSER_DIST=$(CURDIR)/dist go test -count=1 -run '^TestDist' $(TESTFLAGS) ./cmd/hawser

GUEST_RELEASE := bin/releases/$(RELEASE)/src

.PHONY: guest guest-stages
guest: PLATFORMS = linux/amd64
guest: dist ## the package, the images and the pods in a Debian guest (needs qemu-system-x86 and qemu-utils; its first build, root and debootstrap)
	$(MAKE) guest-stages

guest-stages: bin/guest/disk.img $(GUEST_RELEASE)/dist/SHA256SUMS $(TOOLS)/umoci ## the same with ./dist as it is; TESTFLAGS='-run Kubeadm' selects a stage
	helm=$$(.ci/program HAWSER_HELM helm kubernetes-helm) && apiserver=$$(.ci/program KUBE_APISERVER kube-apiserver kubernetes-server=1.34) && \
		HAWSER_HELM=$$helm KUBE_APISERVER=$$apiserver HAWSER_GUEST=$(CURDIR)/bin/guest \
		HAWSER_DIST=$(CURDIR)/dist HAWSER_RELEASE_DIST=$(CURDIR)/$(GUEST_RELEASE)/dist \
		go test -count=1 -vet=off -v -timeout $(LONG_TIMEOUT) -skip '$(GUEST_SKIP)' $(TESTFLAGS) ./tests/packaging/guest

bin/guest/disk.img: tests/packaging/guest/build
	tests/packaging/guest/build $(@D)

# The release is packaged by its own Makefile, with this checkout's tools.
$(GUEST_RELEASE)/dist/SHA256SUMS: | $(GUEST_RELEASE) $(DIST_TOOLS)
	mkdir -p $(GUEST_RELEASE)/bin && ln -sfn $(TOOLS) $(GUEST_RELEASE)/bin/tools
	$(MAKE) -C $(GUEST_RELEASE) dist PLATFORMS=linux/amd64 COMMIT=$(RELEASE)

# Suites that run side by side must not build or install the same file.
.PHONY: release-programs
release-programs: test-servers bin/releases/$(RELEASE)/hawser bin/releases/$(OLD_RELEASE)/hawser
	go build -o bin/ ./tests/support/churn/churn ./tests/support/delay/delay
	.ci/program KUBE_APISERVER kube-apiserver kubernetes-server kube
	.ci/program HAWSER_WEED weed 'seaweedfs>=4.18'

.PHONY: release-check
release-check: ## every suite of .ci/release-plan once for this commit, or RELEASE_SUITES; resumes if interrupted; RETRY=1 repeats failures
	@.ci/release-check $(RELEASE_SUITES)

.PHONY: hunt-sim
hunt-sim: ## fresh seeds for HUNT_MINUTES of CPU time on this commit; lists all failures; resumes if interrupted
	@.ci/hunt '$(HUNT_MINUTES)' $(SIMFLAGS)

.PHONY: hunt
hunt: ## the random suites at their full sizes, all mutants, and every test under the race detector (many hours)
	$(MAKE) --keep-going hunt-sim test-long crash limits many-members guest compat upgrade follow-old-etcd fuzz mutants race

$(TOOLS)/.generate: .ci/tools/go.mod .ci/tools/go.sum $(wildcard .ci/tools/protogen/*.go)
	mkdir -p $(TOOLS)
	cd .ci/tools && go build -o $(TOOLS)/ ./protogen google.golang.org/protobuf/cmd/protoc-gen-go google.golang.org/grpc/cmd/protoc-gen-go-grpc
	touch $@

$(TOOLS)/.lint: .ci/tools/go.mod .ci/tools/go.sum
	mkdir -p $(TOOLS)
	cd .ci/tools && go build -o $(TOOLS)/ honnef.co/go/tools/cmd/staticcheck golang.org/x/tools/cmd/goimports golang.org/x/tools/cmd/deadcode
	touch $@

# Pinned here and not in .ci/tools, which would inherit their many dependencies.
$(TOOLS)/nfpm:
	GOBIN=$(TOOLS) go install github.com/goreleaser/nfpm/v2/cmd/nfpm@v2.45.2

# It writes its own checksum into each SBOM, so its build must be reproducible too.
$(TOOLS)/cyclonedx-gomod:
	GOBIN=$(TOOLS) CGO_ENABLED=0 go install -trimpath github.com/CycloneDX/cyclonedx-gomod/cmd/cyclonedx-gomod@v1.10.0

$(TOOLS)/go-licenses:
	GOBIN=$(TOOLS) go install github.com/google/go-licenses/v2@v2.0.1

# go install refuses a module with a replace directive, so this is built in the module's own directory.
$(TOOLS)/umoci: UMOCI := github.com/opencontainers/umoci@v0.6.0
$(TOOLS)/umoci:
	go mod download $(UMOCI)
	go build -C "$$(go env GOMODCACHE)/$(UMOCI)" -buildvcs=false -o $@ ./cmd/umoci

$(TOOLS)/cacerts: .ci/tools/go.mod .ci/tools/go.sum .ci/tools/cacerts/main.go
	cd .ci/tools && go build -o $@ ./cacerts

$(TOOLS)/.bench: .ci/tools/go.mod .ci/tools/go.sum
	mkdir -p $(TOOLS)
	cd .ci/tools && go build -o $(TOOLS)/ golang.org/x/perf/cmd/benchstat
	touch $@
