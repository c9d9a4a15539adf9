package ui

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

// TestPictureForTheManual writes docs/console.png to the path in HAWSER_UI_PICTURE. It shows three nodes under
// a light load, of which one was killed and has returned. It takes a minute, to fill the charts.
func TestPictureForTheManual(t *testing.T) {
	path := os.Getenv("HAWSER_UI_PICTURE")
	if path == "" {
		t.Skip("HAWSER_UI_PICTURE must name the file")
	}
	cluster, ctx := startCluster(t), t.Context()
	c, admin := cluster.Client(t, cluster.Members...), adminOf(t, cluster)
	events := adminpb.NewEventsClient(c.ActiveConnection())
	change(t, func() error { // so that the election stands before the splits
		resp, err := events.ListEvents(ctx, &adminpb.ListEventsRequest{Kinds: []string{"election"}})
		if err == nil && len(resp.Events) == 0 {
			return status.Error(codes.Unavailable, "no election is logged yet")
		}
		return err
	})
	fill(t, c, admin)
	value := strings.Repeat("v", 500)
	repeat(t, 40*time.Millisecond, func(ctx context.Context, i int) {
		_, _ = c.Get(ctx, fmt.Sprint("/registry/", resources[i*i%17%len(resources)], "/item-1"))
	})
	repeat(t, 100*time.Millisecond, func(ctx context.Context, i int) { _, _ = c.Put(ctx, fmt.Sprint("/registry/leases/item-", i%5), value) })
	repeat(t, 500*time.Millisecond, func(ctx context.Context, _ int) { _, _ = c.Get(ctx, "/registry/nodes/", clientv3.WithPrefix()) })
	go func() {
		for range c.Watch(ctx, "/registry/pods/", clientv3.WithPrefix()) {
		}
	}()
	// after returns when the load has run for so long.
	began := time.Now()
	after := func(d time.Duration) {
		for tick := time.Tick(time.Second); time.Since(began) < d; {
			<-tick
		}
	}

	after(5 * time.Second)
	stop := repeat(t, 25*time.Millisecond, func(ctx context.Context, i int) { _, _ = c.Put(ctx, fmt.Sprint("/registry/events/item-", i%30), value) })
	after(20 * time.Second)
	stop()
	for _, m := range cluster.Members {
		if st, err := c.Status(ctx, m.ClientURL()); err == nil && st.Leader == st.Header.MemberId {
			m.Kill()
			after(28 * time.Second)
			must(t)(nil, m.Start())
			must(t)(nil, cluster.Await(ctx, m))
			break
		}
	}
	change(t, func() error {
		_, err := admin.SetSettings(ctx, &adminpb.SetSettingsRequest{Settings: &adminpb.ClusterSettings{RepairAfterMs: new(uint64(600_000))}})
		return err
	})
	after(35 * time.Second)
	repeat(t, 20*time.Millisecond, func(ctx context.Context, i int) { _, _ = c.Put(ctx, fmt.Sprint("/registry/pods/item-", i%3), value) })
	after(60 * time.Second)

	p := newPage(t)
	p.open(cluster.Members[0])
	p.await(allLoaded)
	p.choose("#heat-window", "60")
	p.do(chromedp.Click(chromedp.CSS("#usage td button")))
	p.await(shows("#health", "Healthy") + "&&" + shows("#events td", "answers again") + "&&" + shows("#usage td", "/registry/pods/") + "&&" + painted("#ranges", "accent"))
	p.await(shows("#busiest tbody tr:first-child", "/registry/pods/"))
	p.saveAs(path)
}
