package console

import (
	"flag"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"

	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

const metricsPage = "docs/reference/metrics.md"

var rewrite = flag.Bool("rewrite", false, "regenerate the tables of "+metricsPage)

var (
	// metricsTable matches a generated table, and the prefixes of the metrics that belong in it.
	metricsTable = regexp.MustCompile(`(?s)<!-- begin metrics (.*?) -->\n.*?<!-- end metrics -->`)
	metricsRow   = regexp.MustCompile("(?m)^\\| (`[^|]*`) \\| (counter|gauge|histogram) \\|")
	quotedName   = regexp.MustCompile("`(\\w+)[^`]*`")
	// declaredName matches a metric's name in Go code. It misses names that are built from parts.
	declaredName = regexp.MustCompile(`(?:\(|Name: +)"((?:hawser|etcd|grpc_server)_\w*[a-z])",`)
)

// listedMetrics returns the type of each metric in the generated tables.
func listedMetrics(page string) map[string]string {
	types := make(map[string]string)
	for _, row := range metricsRow.FindAllStringSubmatch(page, -1) {
		for _, name := range quotedName.FindAllStringSubmatch(row[1], -1) {
			types[name[1]] = row[2]
		}
	}
	return types
}

// declaredMetrics returns the names in the server's code. Many have no series until something happens,
// so a scrape alone would not notice that a new one is missing.
func declaredMetrics(t *testing.T) (names []string) {
	must(t)(nil, filepath.WalkDir("../../..", func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		name := strings.TrimPrefix(path, "../../../")
		if name == "tests" || name == "bin" || strings.HasPrefix(entry.Name(), ".") && entry.IsDir() && path != "../../.." {
			return fs.SkipDir
		}
		if strings.HasSuffix(name, ".go") && !strings.HasSuffix(name, "_test.go") {
			for _, m := range declaredName.FindAllSubmatch(read(t, name), -1) {
				names = append(names, string(m[1]))
			}
		}
		return nil
	}))
	if !slices.Contains(names, "hawser_outage_range") || !slices.Contains(names, "hawser_tracing_failed_spans_total") {
		t.Fatalf("the code was not understood: %v", names)
	}
	return names
}

// catalog holds every metric that has been scraped, by name.
type catalog map[string]*dto.MetricFamily

// scrape adds the metrics of nodes, and returns their text.
func (c catalog) scrape(t *testing.T, nodes ...*testcluster.Node) (all string) {
	for _, n := range nodes {
		text := visitor{t: t, url: "http://" + n.Inside().ClientAddr()}.request("GET", "/metrics", "").body
		parser := expfmt.NewTextParser(model.LegacyValidation)
		families, err := parser.TextToMetricFamilies(strings.NewReader(text))
		must(t)(nil, err)
		maps.Copy(c, families)
		all += text
	}
	return all
}

// await scrapes nodes until all names have been seen.
func (c catalog) await(t *testing.T, names []string, nodes ...*testcluster.Node) {
	missing := slices.Clone(names)
	testcluster.Wait(t, func() string { return fmt.Sprintf("series of %v: make this test cause them", missing) }, func() bool {
		c.scrape(t, nodes...)
		missing = slices.DeleteFunc(missing, func(name string) bool { return c[name] != nil })
		return len(missing) == 0
	})
}

// fill regenerates the tables of a page. It also returns the metrics that belong in none.
func (c catalog) fill(page string) (_ string, unplaced []string) {
	unplaced = slices.Sorted(maps.Keys(c))
	page = metricsTable.ReplaceAllStringFunc(page, func(old string) string {
		prefixes := metricsTable.FindStringSubmatch(old)[1]
		var families []*dto.MetricFamily
		var rest []string
		for _, name := range unplaced {
			if hasAnyPrefix(name, prefixes) {
				families = append(families, c[name])
			} else {
				rest = append(rest, name)
			}
		}
		unplaced = rest
		render := tableByType // etcd documents its own metrics
		if strings.HasPrefix(prefixes, "hawser_") {
			render = tableWithHelp
		}
		return fmt.Sprintf("<!-- begin metrics %s -->\n\n%s\n<!-- end metrics -->", prefixes, render(families))
	})
	// The standard metrics vary with Go and the system.
	return page, slices.DeleteFunc(unplaced, func(name string) bool { return hasAnyPrefix(name, "go_ process_ promhttp_") })
}

func hasAnyPrefix(name, prefixes string) bool {
	return slices.ContainsFunc(strings.Fields(prefixes), func(p string) bool { return strings.HasPrefix(name, p) })
}

// sectionNotes removes the sentences of help texts that the page states once for a whole table.
var sectionNotes = strings.NewReplacer(" Busiest ranges only.", "", " Only on the sequencer's node.", "")

// tableWithHelp renders one row for each metric.
func tableWithHelp(families []*dto.MetricFamily) string {
	table := "| Metric | Type | Meaning |\n|---|---|---|\n"
	for _, f := range families {
		table += fmt.Sprintf("| %s | %s | %s |\n", nameWithLabels(f), typeName(f), sectionNotes.Replace(f.GetHelp()))
	}
	return table
}

// tableByType renders one row for each type of metric.
func tableByType(families []*dto.MetricFamily) string {
	names := make(map[string][]string)
	for _, f := range families {
		names[typeName(f)] = append(names[typeName(f)], nameWithLabels(f))
	}
	table := "| Metrics | Type |\n|---|---|\n"
	for _, kind := range slices.Sorted(maps.Keys(names)) {
		table += fmt.Sprintf("| %s | %s |\n", strings.Join(names[kind], ", "), kind)
	}
	return table
}

func typeName(f *dto.MetricFamily) string { return strings.ToLower(f.GetType().String()) }

// nameWithLabels returns a code span such as `name{a, b}`.
func nameWithLabels(f *dto.MetricFamily) string {
	name := f.GetName()
	var labels []string
	for _, label := range f.Metric[0].Label {
		labels = append(labels, label.GetName())
	}
	if len(labels) > 0 {
		name += "{" + strings.Join(labels, ", ") + "}"
	}
	return "`" + name + "`"
}

// startWithEveryFeature returns five members and a follower of them, which together export every
// metric that a healthy cluster can have.
func startWithEveryFeature(t *testing.T) (*testcluster.Cluster, *testcluster.Node) {
	collector, err := net.Listen("tcp", "127.0.0.1:0") // gets no spans, because no call is sampled
	must(t)(nil, err)
	t.Cleanup(func() { collector.Close() })
	backups := t.TempDir()
	cluster := testcluster.StartCluster(t, 5, testcluster.Options{Configure: func(c *config.Config) {
		c.Replicas, c.Audit.Path, c.Metrics = 3, os.DevNull, "extensive"
		c.Tracing.Enabled, c.Tracing.Address = true, collector.Addr().String()
		c.Backups.AllowedURLs = []string{backups}
	}})
	ctx, c := t.Context(), cluster.Nodes[0].Client()
	conn := c.ActiveConnection()
	put, err := c.Put(ctx, "key", "value")
	must(t)(nil, err)
	must(t)(adminpb.NewQuotasClient(conn).SetQuota(ctx, &adminpb.SetQuotaRequest{Prefix: []byte("key"), Keys: proto.Int64(1)}))
	testcluster.Wait(t, func() string { return "the quota to reject a put" }, func() bool {
		_, err := c.Put(ctx, "key2", "value")
		return err != nil
	})
	must(t)(adminpb.NewAdminClient(conn).SetSettings(ctx, &adminpb.SetSettingsRequest{Settings: &adminpb.ClusterSettings{BackupUrl: &backups}}))
	if _, err := c.MemberPromote(ctx, put.Header.MemberId); err == nil {
		t.Fatal("a voter was promoted")
	}
	stream, err := pb.NewKVClient(conn).RangeStream(ctx, &pb.RangeRequest{})
	must(t)(nil, err)
	if _, err := stream.Recv(); err == nil {
		t.Fatal("a stream without a key did not fail")
	}
	visitor{t: t, url: "http://" + cluster.Nodes[0].Inside().ClientAddr()}.request("GET", "/readyz", "")
	must(t)(pb.NewMaintenanceClient(conn).Alarm(ctx,
		&pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: put.Header.MemberId, Alarm: pb.AlarmType_NOSPACE}))

	follower := testcluster.Start(t, testcluster.Options{Configure: func(c *config.Config) {
		c.ClientAutoTLS, c.ListenMetricsURLs = true, []url.URL{{Scheme: "https", Host: "127.0.0.1:0"}} // for a certificate's metric
	}})
	testcluster.Wait(t, func() string { return fmt.Sprint("a follower: ", err) }, func() bool {
		_, err = adminpb.NewFollowClient(follower.Client().ActiveConnection()).StartFollowing(ctx,
			&adminpb.StartFollowingRequest{Source: &adminpb.FollowSource{Endpoints: []string{cluster.Nodes[0].Inside().ClientAddr()}}})
		return err == nil
	})
	return cluster, follower
}

func TestMetricsPageIsCurrent(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("the metrics of file descriptors need /proc")
	}
	page, seen := string(read(t, metricsPage)), catalog{}
	const needsOutage = "hawser_outage_range"
	names := slices.AppendSeq(declaredMetrics(t), maps.Keys(listedMetrics(page)))
	cluster, follower := startWithEveryFeature(t)
	seen.await(t, slices.DeleteFunc(names, func(name string) bool { return name == needsOutage }), append(slices.Clone(cluster.Nodes), follower, startWithATenant(t))...)

	onlyRange, live := cluster.Nodes[0].Inside().Core().Router.Directory().Lookup([]byte("key")), slices.Clone(cluster.Nodes)
	killReplica := func() {
		i := slices.IndexFunc(live, func(n *testcluster.Node) bool { return onlyRange.HasVoterOn(n.Inside().Core().NodeID) })
		live[i].Kill()
		live = slices.Delete(live, i, i+1)
	}
	killReplica()
	testcluster.Wait(t, func() string { return "metrics that show the dead node" }, func() bool {
		metrics := seen.scrape(t, live...)
		return strings.Count(metrics, "\nhawser_cluster_nodes{state=\"down\"} 1\n") == 1 &&
			strings.Contains(metrics, "\nhawser_cluster_ranges_under_replicated 1\n") && strings.Contains(metrics, "\nhawser_cluster_failures_survived 0\n")
	})
	killReplica()
	seen.await(t, []string{needsOutage}, live...)

	current, unplaced := seen.fill(page)
	if len(unplaced) > 0 {
		t.Fatalf("%s has no table for %v: add a prefix to one of its markers", metricsPage, unplaced)
	}
	if *rewrite {
		must(t)(nil, os.WriteFile("../../../"+metricsPage, []byte(current), 0o644))
	} else if current != page {
		t.Errorf("%s is out of date: run `go test ./tests/e2e/console -run %s -rewrite`", metricsPage, t.Name())
	}
}
