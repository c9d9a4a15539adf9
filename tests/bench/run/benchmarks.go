package main

// benchmarks are the subcommands. A new program in tests/bench/NAME needs only its name and summary.
var benchmarks = []benchmark{
	{name: "calls", summary: "CPU and rate of every call of the API through each interface, and the time of everyday commands, beside etcd (four minutes)"},
	{name: "catchup", summary: "write pauses in a rolling restart where each member misses 400 MB", flags: "-rolling -keys 250000 -value-bytes 4096 -away 100000 -span 4s"},
	{name: "cluster", summary: "the same load on three members of etcd and of Hawser", program: ".", flags: "-members 3 -conns 12"},
	{name: "failover", summary: "how long clients wait when a member fails, on etcd and on Hawser"},
	{name: "kube", summary: "the load of a large Kubernetes cluster, on etcd and on Hawser (under ten minutes)"},
	{name: "large", summary: "the cost of each operation on a store of KEYS keys", flags: `-keys "${KEYS:-2000000}"`},
	{name: "leases", summary: "100,000 leases that expire at once, and a failover with a million"},
	{name: "moves", summary: "a quiet tenant's latency and the peak memory while twenty etcds move in", program: "tenants", flags: "-parts moves -keys 5000 -value-bytes 1000"},
	{name: "overload", summary: "one node under more writes than it can take", flags: "-duration 4m -interval 1m"},
	{name: "roundtrips", summary: "latencies and rates with 10 ms between members, on etcd and on Hawser"},
	{name: "scale", summary: "grow from three nodes to six with 6 GB, drain and kill; then 3, 6 and 9 nodes (needs 40 GB of disk)"},
	{name: "smallrequests", summary: "saturated rates of small requests on 3 and 9 members with capped CPUs, beside etcd (half an hour; needs user namespaces)"},
	{name: "snapshot", summary: "snapshots and backups of 0.5 GB and 5 GB, on etcd and on Hawser (needs 30 GB of disk)"},
	{name: "splits", summary: "10,000 splits during puts, in several orders", program: ".", flags: "-targets hawser-1 -works split"},
	{name: "steady", summary: "CPU, sleeps, packets and syncs of three members that idle or take everyday rates, beside etcd (needs iproute2)"},
	{name: "stopped", summary: "what a client that has stopped reading its watch costs the writers", program: ".", flags: "-works stopped,stopped-beside -targets hawser-1,hawser-1+proxy"},
	{name: "tenants", summary: "1,000 tenants beside ten etcd clusters, the removal of a large one, and the cost of puts and history", needs: "bin/releases/e0529a7/hawser"},
	{name: "traffic", summary: "packets, bytes and idle CPU of each member, at several cluster sizes (needs iproute2)"},

	{name: "page", summary: "Hawser beside etcd; writes the benchmark page (an hour, and 25 GB of disk)", script: report + `-run all "$@"
		if [[ -n ${BENCH_STORES_MB:-}${BENCHCOUNT:-} ]]; then make bench-micro STATIC="${STATIC:-1}"; fi`},
	{name: "follow", summary: "CPU, lag and memory of a follower 50 ms from etcd; updates the page", script: report + `-run follow "$@"`},
	{name: "isolation", summary: "a quiet client beside heavy ones, a memory limit, and a misbehaving tenant; updates the page", script: report + `-run isolation,memory-limit "$@"
		go run ./tests/bench/tenants -parts neighbour`},
	{name: "six-members", summary: "the Kubernetes workload on three members and on six; updates the page", script: report + `-run six-members "$@"`},
	{name: "soak", summary: "30 minutes of the Kubernetes workload on one node with 30 GB; updates the page", script: report + `-run soak "$@"`},
	{name: "quick", summary: "check page, six-members and soak with tiny sizes; writes to bin/bench-quick", script: report + `-quick -run all,six-members,soak "$@"`},
	{name: "programs", summary: "only build the programs that measure for the page", script: buildPagePrograms},

	{name: "controlplane", summary: "Kubernetes' control plane with KWOK's nodes, on etcd and on Hawser (needs micromamba, or KUBE_APISERVER)", script: `make build
		apiserver=$(.ci/program KUBE_APISERVER kube-apiserver kubernetes-server=1.34)
		GOBIN=$PWD/bin/kwok-v0.7.0 go install sigs.k8s.io/kwok/cmd/kwok@v0.7.0
		go run ./tests/bench/controlplane -kubernetes "${apiserver%/*}" -kwok bin/kwok-v0.7.0/kwok "$@"`},
	{name: "embed", summary: "start, idle memory, latency and size of the committed package embed and of etcd's", script: `.ci/embed build "$PWD/bin/embed"
		bin/embed/bench "$@"`},
	{name: "micro", summary: "the Go benchmarks, BENCHCOUNT times each", script: `make build "$(pwd -P)/bin/tools/.bench"
		.ci/bench "${BENCHCOUNT:-6}"`},
	{name: "release", summary: "the README's benchmarks at small sizes, in turn with the latest release (needs root and iproute2)", script: `make build latest-release
		go build -o bin/benchmarks/ ./tests/bench/{.,isolation,kube,scaleout,regression}
		bin/benchmarks/regression -previous "$(make -s --no-print-directory latest-release)" "$@"`},
	{name: "scaleout", summary: "saturated rates on 3 to 12 members with capped links or disks, beside etcd (needs root and iproute2)", script: `make build
		go build -o bin/benchmarks/ ./tests/bench/scaleout/...
		bin/benchmarks/scaleout "$@"`},
	{name: "ui", summary: "page load of the web console on three nodes with 10,000 ranges (needs Chromium)", script: `make build
		HAWSER_BINARY=$PWD/bin/hawser HAWSER_UI_SCREENSHOTS=$PWD/bin/screenshots \
		go test -C tests/e2e/ui -count=1 -vet=off -timeout "${LONG_TIMEOUT:-4h}" -run '^$' -bench PageLoad -benchtime 10x "$@"`},
	{name: "undo", summary: "time and memory of an undo of a million deleted keys, beside a prefix restore", script: `make build
		HAWSER_BINARY=$PWD/bin/hawser go test ./tests/e2e/backup -v -vet=off -timeout "${LONG_TIMEOUT:-4h}" -run '^$' -bench '^BenchmarkUndo$' -benchtime 1x "$@"`},
	{name: "watches", summary: "watchers that replay, resume, stay live and reconnect, on etcd, on Hawser and through a proxy; WORKS selects", script: `make build
		works=,${WORKS:-replay,resume,prefixes,live,storm}
		others=${works/,storm}
		[[ -z $others ]] || go run ./tests/bench -works "${others#,}" -targets etcd,hawser-1,hawser-1+proxy "$@"
		[[ $works == "$others" ]] || go run ./tests/bench/isolation -scenarios storm -targets etcd,hawser,proxy -turns -duration 15s "$@"`},
}

const (
	// The page measures the binary of the packages, unless STATIC=0 is set.
	buildPagePrograms = `make build STATIC="${STATIC:-1}"
		go build -o bin/benchmarks/ ./tests/bench/{.,follow,isolation,kube,roundtrips,report}
		`
	// report is followed by the flags of tests/bench/report.
	report = buildPagePrograms + "bin/benchmarks/report "
)
