package ui

import (
	"context"
	"crypto/rand"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

const (
	markup      = "<img src=x onerror=document.title='injected'>"
	secretValue = "a-value-that-must-not-show"
)

var resources = []string{"configmaps", "deployments", "endpoints", "events", "leases", "nodes", "pods", "secrets", "services"}

// fill writes a small Kubernetes-like keyspace, with a range for each resource.
func fill(t *testing.T, c *clientv3.Client, admin adminpb.AdminClient) {
	for i, resource := range resources {
		prefix := "/registry/" + resource + "/"
		must(t)(admin.SplitRange(t.Context(), &adminpb.SplitRangeRequest{At: &adminpb.SplitRangeRequest_Key{Key: []byte(prefix)}}))
		var puts []clientv3.Op
		for k := range 20 + i*37%100 {
			puts = append(puts, clientv3.OpPut(fmt.Sprint(prefix, "item-", k), strings.Repeat(secretValue, 40+i*53%200)))
		}
		must(t)(c.Txn(t.Context()).Then(puts...).Commit())
	}
}

// repeat calls request every interval until stop is called or the test ends. Its errors do not
// matter: the test looks at the page.
func repeat(t *testing.T, interval time.Duration, request func(ctx context.Context, i int)) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		for i, tick := 0, time.Tick(interval); ctx.Err() == nil; i++ {
			request(ctx, i)
			<-tick
		}
	})
	stop = func() {
		cancel()
		running.Wait()
	}
	t.Cleanup(stop)
	return stop
}

// change repeats an admin call that fails because the cluster is still busy with the previous one.
func change(t *testing.T, call func() error) {
	t.Helper()
	for deadline, again := time.Now().Add(patience), time.Tick(200*time.Millisecond); ; <-again {
		err := call()
		if code := status.Code(err); code != codes.FailedPrecondition && code != codes.Unavailable || time.Now().After(deadline) {
			must(t)(nil, err)
			return
		}
	}
}

// TestConsole is one story, because each step needs the cluster that the previous one leaves.
func TestConsole(t *testing.T) {
	// The slowest snapshot rate keeps a move visible.
	cluster := startCluster(t, "--bcrypt-cost=4", "--snapshot-rate-bytes=65536", "--election-timeout=2000", "--heartbeat-interval=200", "--accept-proxies")
	p, ctx := newPage(t), t.Context()
	c := cluster.Client(t, cluster.Members[0])
	fill(t, c, adminOf(t, cluster))
	proxy, err := cluster.StartProxy(ctx)
	must(t)(nil, err)
	must(t)(c.UserAdd(ctx, "root", "secret"))
	must(t)(c.UserAdd(ctx, "alice", "secret"))
	must(t)(c.UserGrantRole(ctx, "root", "root"))
	must(t)(c.AuthEnable(ctx))
	c, err = clientv3.New(clientv3.Config{Endpoints: c.Endpoints(), Username: "root", Password: "secret", Logger: zap.NewNop()})
	must(t)(nil, err)
	defer c.Close()
	admin := adminpb.NewAdminClient(c.ActiveConnection())
	repeat(t, 100*time.Millisecond, func(ctx context.Context, i int) {
		_, _ = c.Get(ctx, fmt.Sprint("/registry/", resources[i*i%17%len(resources)], "/item-1"))
	})

	t.Log("login")
	p.open(cluster.Members[0])
	p.signIn("root", "wrong")
	p.await(shows("#login-error", "password is wrong"))
	p.screenshot("login")
	p.signIn("alice", "secret")
	p.await(shows("#login-error", "lacks the root role"))
	if p.holds(`document.querySelector('#nodes td')`) {
		t.Error("the page has data before root has signed in")
	}
	p.signIn("root", "secret")
	p.await(allLoaded)
	p.await(shows("#health", "Healthy") + "&&" + shows("#survives", "1 failure") + "&&" + shows("#range-count", "10"))

	p.await(shows("#events td", `was split off at "/registry/services/"`) + "&&" + shows("#events td", "was elected to run the sequencer"))
	p.await(shows("#calls td", " ms") + "&&" + shows("#nodes td", " ms") + `&& /^\d+\.\d+/.test(document.querySelector('#nodes td.version').innerText)`)

	t.Log("errors are shown by their code")
	stopErrors := repeat(t, 100*time.Millisecond, func(ctx context.Context, _ int) { _, _ = c.Get(ctx, "/registry/", clientv3.WithRev(1<<40)) })
	p.await(shows("#calls .bad", "OutOfRange") + "&&" + `document.querySelector('#nodes .number .bad')`)
	stopErrors()

	t.Log("a hot prefix appears")
	stopWrites := repeat(t, 20*time.Millisecond, func(ctx context.Context, i int) {
		_, _ = c.Put(ctx, fmt.Sprint("/registry/leases/item-", i%5), secretValue)
	})
	p.choose("#heat-window", "120")
	p.await(shows("#busiest tbody tr:first-child", "/registry/leases/"))
	p.choose("#heat-kind", "writes")
	p.await(shows("#heat .detail", "dark red is"))
	p.choose("#heat-kind", "all")
	p.do(chromedp.Click(chromedp.CSS("#usage td button")))
	p.await(shows("#usage td", "/registry/pods/") + "&&" + painted("#ranges", "accent"))
	p.screenshot("healthy")
	stopWrites()

	t.Log("keys stay text")
	stopWrites = repeat(t, 50*time.Millisecond, func(ctx context.Context, _ int) {
		_, _ = c.Put(ctx, markup, secretValue)
		_, _ = c.Put(ctx, "\x1b[2J\xff\u202e\u3164\\é", secretValue)
	})
	must(t)(c.Put(ctx, "x"+strings.Repeat("😀", 170), secretValue))
	must(t)(adminpb.NewQuotasClient(c.ActiveConnection()).SetQuota(ctx, &adminpb.SetQuotaRequest{Prefix: []byte(markup), Keys: new(int64(9))}))
	p.await(shows("#top td", "(no prefix)") + "&&" + shows("#events td", markup))
	p.choose("#top-kind", "keys")
	p.await(shows("#top td", markup) + "&&" + shows("#top td", `\x1b[2J\xff\u{202e}\u{3164}\\é`))
	p.do(chromedp.Click(chromedp.CSS("#usage nav button")))
	p.await(shows("#usage td", markup) + "&&" + shows("#usage td", "😀…😀"))
	if p.holds(`document.querySelector('main img') || document.title === 'injected'`) || strings.Contains(p.text(), secretValue) {
		t.Errorf("the page has markup from a key, or a value:\n%s", p.text())
	}
	p.screenshot("keys")
	stopWrites()

	t.Log("a proxy serves the console")
	p.open(proxy)
	p.signIn("root", "secret")
	p.await(allLoaded + "&&" + shows("#nodes-up", "3 of 3 up"))
	proxy.Kill()
	p.await(shows("#health", "Unknown") + "&&" + shows("#summary", "This server does not answer"))
	p.open(cluster.Members[0])
	p.await(allLoaded)

	t.Log("a move shows progress")
	// A move needs a node without the range, and data that takes a while to copy.
	must(t)(admin.SetSettings(ctx, &adminpb.SetSettingsRequest{Settings: &adminpb.ClusterSettings{Replicas: new(uint32(2))}}))
	blob := make([]byte, 1<<20)
	_, _ = rand.Read(blob) // never fails
	must(t)(c.Put(ctx, "/registry/services/blob", string(blob)))
	change(t, func() error {
		list, err := admin.ListRanges(ctx, &adminpb.ListRangesRequest{})
		if err != nil {
			return err
		}
		d := list.Ranges[len(list.Ranges)-1].Desc
		for target := range list.Nodes {
			if d.ReplicaOn(target) == nil {
				_, err := admin.MoveRange(ctx, &adminpb.MoveRangeRequest{RangeId: d.RangeId, FromNodeId: d.Replicas[0].NodeId, ToNodeId: target})
				return err
			}
		}
		return status.Error(codes.FailedPrecondition, "the range is still on every node")
	})
	p.await(shows("#jobs .job:has(progress)", "Step 1 of 2: copying") + "&&" + painted("#ranges", "learner"))
	p.screenshot("move")
	p.await(shows("#jobs", "No jobs are running") + "&&" + shows("#events td", " moved from n"))
	p.choose("#events-kinds", "setting")
	p.await(shows("#events td", "The setting replicas is now 2.") + "&& !" + shows("#events td", " moved from n"))
	p.choose("#events-kinds", "")

	t.Log("a killed node turns red")
	cluster.Members[2].Kill()
	p.await(shows("#nodes tr.down", "n3") + "&&" + shows("#nodes-up", "2 of 3 up") + "&&" + shows("#survives", "0 failures"))
	p.await(`getComputedStyle(document.querySelector('#nodes tr.down')).color === 'rgb(198, 40, 40)'`)
	// Its ranges have two replicas, so they have lost their quorum.
	p.await(shows("#problems p", "It cannot be removed while range") + "&&" + shows("#problems code", "hawser range describe"))
	p.await(shows("#top .notice", "n3") + "&&" + painted("#ranges", "lost"))
	p.await(shows("#nodes tr.down", "down since") + "&&" + shows("#events td", "n3 stopped answering. Noticed by n1, n2."))
	p.screenshot("node-down")

	t.Log("without a quorum the rest of the page works")
	cluster.Members[1].Kill()
	p.do(chromedp.Reload())
	p.await(shows("#health", "No quorum") + "&&" + shows("#jobs .notice", "without a quorum") + "&&" + shows("#nodes tr.down", "n2"))
	p.await(shows("#problems .critical", "The meta group has no quorum") + "&&" + shows("#problems .critical", "Start the nodes that are down"))
	for _, section := range []string{"#ranges", "#heat", "#top", "#usage", "#events"} {
		p.await(fmt.Sprintf(`document.querySelector('%s[data-loaded=true]')`, section))
	}
	p.await(shows("#events td", "n2 stopped answering.") + "&&" + shows("#events td", "n3 stopped answering."))
	p.screenshot("no-quorum")
}
