package main

import (
	"slices"
	"time"
)

// section is a command of a benchmark program, and the figures that the page takes from it.
type section struct {
	id, title string
	// program is a package below tests/bench, or empty for that package itself. quick follows args
	// in the quick form.
	program, args, quick string
	// limit ends a run that hangs.
	limit time.Duration
	// repeated is set if the program measures one round, so that it must run once for each. limit is for one run.
	repeated bool
	// optional sections are not part of `make bench`.
	optional bool
	// members is the cluster size that a recorded run must have, if not 0.
	members int
	// base and subject are the program's names of the targets that are compared.
	base, subject string
	rows          []row
}

// row is a line of a table. Its first column is shown with both values, and the others as ratios.
// It may lack the last columns of the table's first row.
type row struct {
	work, label string
	// subject replaces the section's, if not empty.
	subject string
	columns []column
}

// column is a quantity with a target for its ratio, or 0.
type column struct {
	quantity
	target float64
}

// quantity is something that a measurement has. value returns 0 if it is missing.
type quantity struct {
	name, unit string
	// higher is set if more is better.
	higher bool
	value  func(measurement) float64
}

func (q quantity) to(target float64) []column { return []column{{q, target}} }

const mebibyte = 1 << 20

var (
	rate    = quantity{"rate", "/s", true, func(m measurement) float64 { return divide(m.Operations, m.Seconds) }}
	cpu     = quantity{"CPU", " µs", false, func(m measurement) float64 { return m.ServerMicros }}
	p99     = quantity{"p99", " ms", false, func(m measurement) float64 { return m.P99Millis }}
	latency = quantity{"latency", " ms", false, func(m measurement) float64 { return m.Value }}

	distantRate = quantity{"rate", "/s", true, func(m measurement) float64 { return m.Value }}

	bytesWritten = quantity{"bytes written", " B", false, func(m measurement) float64 { return m.WrittenBytes }}

	peakMemory = quantity{"peak", " MiB", false, func(m measurement) float64 { return m.PeakMiB / 3 }}
	idleMemory = quantity{"idle", " MiB", false, func(m measurement) float64 { return m.Extra["resident MiB when idle"] / 3 }}

	highestRate = quantity{"highest rate", "/s", true, func(m measurement) float64 { return m.HighestRate }}
	busiestCPU  = quantity{"busiest", " µs", false, func(m measurement) float64 { return m.Fixed.BusiestMicrosPerWrite }}
	written     = quantity{"written", " KB", false, func(m measurement) float64 { return m.Fixed.WrittenBytesPerWrite / 1e3 }}
	disk        = quantity{"disk", " MB", false, func(m measurement) float64 { return m.Fixed.DiskBytes / 1e6 }}
	resident    = quantity{"memory", " MiB", false, func(m measurement) float64 { return m.Fixed.ResidentBytes / mebibyte }}
	anonymous   = quantity{"anonymous", " MiB", false, func(m measurement) float64 { return m.Fixed.AnonymousBytes / mebibyte }}
	writeP50    = quantity{"write p50", " ms", false, func(m measurement) float64 { return m.Fixed.WriteP50Millis }}
	writeP99    = quantity{"write p99", " ms", false, func(m measurement) float64 { return m.Fixed.WriteP99Millis }}
	eventP99    = quantity{"event p99", " ms", false, func(m measurement) float64 { return m.Fixed.EventP99Millis }}
	listP50     = quantity{"list p50", " ms", false, func(m measurement) float64 { return m.Fixed.ListP50Millis }}
	restart     = quantity{"restart", " ms", false, func(m measurement) float64 { return m.RestartSeconds * 1000 }}
)

// load returns the columns of a closed-loop load, with the targets of its rate and its CPU.
func load(rateTarget, cpuTarget float64) []column {
	return []column{{rate, rateTarget}, {cpu, cpuTarget}, {p99, 0}}
}

// writeLoad adds the bytes written to the columns of load.
func writeLoad() []column {
	return append(load(0, 0), column{bytesWritten, 0})
}

const (
	soakID          = "soak"
	quickKube       = "-size 8MB -common 50 -compact-every 1s -duration 2s -settle 1s -rounds 1"
	quickLoads      = "-rounds 1 -keys 1000 -ops 1000 -one-ops 500 -watch-puts 50 -turns 1 -settle 0"
	quickNeighbours = "-duration 1s -warmup 200ms -compact-every 300ms -list-size 3MB -writers 3 -listers 2 -pagers 2 -putters 4 -watchers 40 -watch-conns 4"
)

const metaLogLoads = "-works txn2,grant,grant-put -targets etcd,hawser-8 -conns 18 -keys 20000"

var metaLogRows = []row{
	{work: "txn2", label: "transaction over 2 ranges", columns: load(1, 0)},
	{work: "grant", label: "lease grant", columns: load(0, 0)},
	{work: "grant-put", label: "lease grant and put", columns: load(0, 0)},
}

// sections run in this order.
var sections = []section{
	{
		id: "kubernetes", title: "Kubernetes workload", program: "kube", limit: 90 * time.Minute, base: "etcd", subject: "hawser", members: 3,
		args: "-size 500MB -common 500 -compact-every 30s -duration 30s -step 10s -rounds 3", quick: quickKube + " -step 1s -rates 100,200",
		rows: []row{
			{work: "kube", label: "highest write rate", columns: highestRate.to(1.5)},
			{work: "kube", label: "CPU per write", columns: cpu.to(0.7)},
			{work: "kube", label: "bytes written per write", columns: written.to(0)},
			{work: "kube", label: "disk space", columns: disk.to(0.5)},
			{work: "kube", label: "resident memory", columns: resident.to(0)},
			{work: "kube", label: "memory without mapped files", columns: anonymous.to(0)},
			{work: "kube", label: "p99 of writes", columns: writeP99.to(0)},
			{work: "kube", label: "p99 of event delivery", columns: eventP99.to(0)},
			{work: "kube", label: "median list latency", columns: listP50.to(0)},
			{work: "kube", label: "restart of a member", columns: restart.to(0)},
			{work: "kube", label: "median write latency", columns: writeP50.to(0)},
		},
	},
	{
		id: "large-values", title: "Three nodes, 4 KB values", limit: 18 * time.Minute, base: "etcd", subject: "hawser-1", members: 3,
		args:  "-works objects -targets etcd,hawser-1 -members 3 -conns 12 -store-mb 1000 -object-time 15s -rounds 3",
		quick: "-store-mb 5 -object-time 1s -rounds 1",
		rows: []row{
			{work: "obj-put", label: "4 KB put", columns: writeLoad()},
			{work: "obj-update", label: "4 KB guarded update", columns: writeLoad()},
			{work: "obj-get", label: "4 KB get", columns: load(0, 0)},
			{work: "obj-list", label: "page of 500 keys", columns: load(0, 0)},
		},
	},
	{
		id: "ranges", title: "Three nodes, 256 B values", limit: 6 * time.Minute, repeated: true, base: "etcd", members: 3,
		args:  "-works random -targets etcd,hawser-1,hawser-4,hawser-64 -members 3 -conns 12 -keys 20000 -random-clients 16,256 -settle 35s",
		quick: quickLoads,
		rows: []row{
			{work: "random16", subject: "hawser-1", label: "put, 1 range", columns: load(0, 0)},
			{work: "random16", subject: "hawser-4", label: "put, 4 ranges", columns: load(0, 0)},
			{work: "random16", subject: "hawser-64", label: "put, 64 ranges", columns: load(0, 0)},
			{work: "random256", subject: "hawser-1", label: "256 clients, 1 range", columns: load(0, 0)},
			{work: "random256", subject: "hawser-4", label: "256 clients, 4 ranges", columns: load(0, 0)},
			{work: "random256", subject: "hawser-64", label: "256 clients, 64 ranges", columns: load(0, 0.95)},
		},
	},
	{
		id: "history", title: "Lists over history", limit: 18 * time.Minute, base: "etcd", subject: "hawser-1", members: 1,
		args: "-works list-versions,list-deleted -targets etcd,hawser-1 -rounds 3", quick: "-history-percent 1 -work-limit 1s -rounds 1",
		rows: []row{
			{work: "list-versions", label: "5,000 keys with 60 versions each", columns: load(0, 0)},
			{work: "list-deleted", label: "100 keys behind 300,000 deleted ones", columns: load(0, 0)},
		},
	},
	{
		id: "memory", title: "Memory of a small member", limit: 6 * time.Minute, repeated: true, base: "etcd", subject: "hawser-1", members: 3,
		args:  "-works random -targets etcd,hawser-1 -members 3 -conns 12 -keys 20000 -random-clients 16 -turns 16 -settle 0 -idle 130s",
		quick: quickLoads + " -idle 1s",
		rows: []row{
			{work: "random16", label: "peak under load", columns: peakMemory.to(0)},
			{work: "random16", label: "when idle", columns: idleMemory.to(0)},
		},
	},
	{
		id: "one-node", title: "One node", limit: 9 * time.Minute, base: "etcd", subject: "hawser-1", members: 1,
		args: "-works put,put1,get,cas,watch -targets etcd,hawser-1 -keys 50000 -ops 50000 -watch-puts 3000 -rounds 3", quick: quickLoads,
		rows: []row{
			{work: "put", label: "put", columns: writeLoad()},
			{work: "put1", label: "put, 1 client", columns: writeLoad()},
			{work: "get", label: "get", columns: load(0, 0)},
			{work: "cas", label: "compare-and-swap", columns: load(0, 0)},
			{work: "watch", label: "watch events", columns: load(0, 0)},
		},
	},
	{
		id: "round-trips", title: "Latency with 10 ms between members", program: "roundtrips", limit: 4 * time.Minute, repeated: true, base: "etcd, 3", subject: "3x8",
		args: "-layouts 3x8 -rows put,get,event,progress,txn-8,busy-put -span 3s", quick: "-span 200ms -settle 200ms",
		rows: []row{
			{work: "put", label: "put", columns: latency.to(1.15)},
			{work: "get", label: "get", columns: latency.to(0)},
			{work: "event", label: "put to event", columns: latency.to(0)},
			{work: "progress", label: "put to progress notification", columns: latency.to(0)},
			{work: "txn-8", label: "transaction over 8 ranges", columns: latency.to(0)},
			{work: "busy-put", label: "put beside 24 writers", columns: latency.to(0)},
		},
	},
	{
		id: "txn-rate", title: "Rate with 10 ms between members", program: "roundtrips", limit: 2 * time.Minute, repeated: true, base: "etcd, 3", subject: "3x8",
		args: "-layouts 3x8 -rows txn-rate -span 5s", quick: "-span 200ms -settle 200ms",
		rows: []row{{work: "txn-rate", label: "transactions over 2 ranges, 24 clients", columns: distantRate.to(0)}},
	},
	{
		id: "meta-log", title: "Meta log, three members", limit: 9 * time.Minute, base: "etcd", subject: "hawser-8", members: 3,
		args: metaLogLoads + " -members 3 -ops 40000 -rounds 3", quick: quickLoads, rows: metaLogRows,
	},
	{
		id: "meta-log-nine", title: "Meta log, nine members", limit: 24 * time.Minute, base: "etcd", subject: "hawser-8", members: 9,
		args: metaLogLoads + " -members 9 -ops 20000 -rounds 3", quick: quickLoads, rows: metaLogRows,
	},
	{
		id: "six-members", title: "Six members", program: "kube", limit: 60 * time.Minute, optional: true, base: "hawser-3", subject: "hawser-6",
		args: "-size 300MB -range-max 16MiB -members 3,6 -replicas 3 -common 150 -compact-every 10s -duration 40s -settle 5s -search=false -rounds 3", quick: quickKube + " -range-max 2MiB",
		rows: []row{
			{work: "kube", label: "busiest node's CPU per write", columns: busiestCPU.to(0.65)},
			{work: "kube", label: "CPU per write", columns: cpu.to(0)},
			{work: "kube", label: "p99 of writes", columns: writeP99.to(0)},
			{work: "kube", label: "median list latency", columns: listP50.to(0)},
		},
	},
	{
		id: soakID, title: "Soak", program: "kube", limit: 90 * time.Minute, optional: true,
		args: "-size 30GB -soak 30m -common 500 -compact-every 5m", quick: quickKube + " -soak 12s -report-every 2s",
	},
	{
		id: isolationID, title: "Isolation", program: "isolation", limit: 20 * time.Minute, repeated: true, optional: true, members: 3,
		quick: quickNeighbours,
	},
	{
		id: memoryLimitID, title: "Memory limit", program: "isolation", limit: 20 * time.Minute, optional: true, members: 3,
		args: "-memory -memory-limit-bytes 512MiB", quick: quickNeighbours,
	},
	{
		id: followID, title: "Following", program: "follow", limit: 10 * time.Minute, repeated: true, optional: true, members: 3,
		args: "-delay 50ms -memory-limit-bytes 256MiB", quick: "-duration 400ms -clients 8 -small-keys 2000 -large-keys 8000",
	},
	// The page has these only if they were recorded.
	{
		id: "few-clients", title: "One node, fewer clients", limit: 30 * time.Minute, optional: true, base: "etcd", subject: "hawser-1", members: 1,
		args: "-works put8,get1,ycsb-a,ycsb-b,ycsb-e -targets etcd,hawser-1 -keys 50000 -ops 40000 -one-ops 1000 -rounds 3", quick: quickLoads,
		rows: []row{
			{work: "put8", label: "put, 8 clients", columns: load(0, 0)},
			{work: "get1", label: "get, 1 client", columns: load(0, 0)},
			{work: "ycsb-a", label: "YCSB A", columns: load(0, 0)},
			{work: "ycsb-b", label: "YCSB B", columns: load(0, 0)},
			{work: "ycsb-e", label: "YCSB E", columns: load(0, 0)},
		},
	},
	{
		id: "three-nodes", title: "Three nodes, 256 clients", limit: 30 * time.Minute, optional: true, base: "etcd", subject: "hawser-1", members: 3,
		args: "-works get,sget,cas,watch -targets etcd,hawser-1 -members 3 -conns 12 -keys 60000 -watch-puts 3000 -rounds 3", quick: quickLoads,
		rows: []row{
			{work: "get", label: "get", columns: load(0, 0)},
			{work: "sget", label: "serializable get", columns: load(0, 0)},
			{work: "cas", label: "compare-and-swap", columns: load(0, 0)},
			{work: "watch", label: "watch events", columns: load(0, 0)},
		},
	},
}

// sectionNamed returns nil if there is no such section.
func sectionNamed(id string) *section {
	if i := slices.IndexFunc(sections, func(s section) bool { return s.id == id }); i >= 0 {
		return &sections[i]
	}
	return nil
}
