// Command catchup measures what clients notice of a member of three that was away while much was
// written, and catches up: latencies of puts at a steady rate before, beside its start until it
// has everything, and after. It starts etcd or Hawser by itself. With -rolling it restarts every
// member in turn, and prints the longest write pause.
//
//	go run ./tests/bench/catchup -server etcd
//	go run ./tests/bench/catchup
package main

import (
	"context"
	cryptorand "crypto/rand"
	"flag"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/tests/bench/harness"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

type options struct {
	server, binary, dir string
	away, keys, rate    int
	valueBytes          int
	span                time.Duration
	rolling             bool
}

func main() {
	var o options
	flag.StringVar(&o.server, "server", "hawser", "hawser or etcd")
	flag.StringVar(&o.binary, "hawser", filepath.Join("bin", "hawser"), "binary of hawser")
	flag.StringVar(&o.dir, "dir", "bin", "directory for the data, on a disk")
	flag.IntVar(&o.away, "away", 1_800_000, "puts while the member is away: an hour at 500 a second")
	flag.IntVar(&o.keys, "keys", 200_000, "keys in the store")
	flag.IntVar(&o.valueBytes, "value-bytes", 256, "size of a value, half of which is random")
	flag.IntVar(&o.rate, "rate", 500, "puts a second that are measured")
	flag.DurationVar(&o.span, "span", 20*time.Second, "how long is measured before and after")
	flag.BoolVar(&o.rolling, "rolling", false, "restart every member in turn, as the manual says")
	flag.Parse()
	if flag.NArg() > 0 || o.server != "hawser" && o.server != "etcd" {
		flag.Usage()
		os.Exit(2)
	}
	harness.Main("catchup", func(ctx context.Context, _ []string) error { return run(ctx, &o) })
}

func run(ctx context.Context, o *options) error {
	binary, err := harness.Binary(o.server, o.binary)
	if err != nil {
		return err
	}
	c, err := harness.Start(ctx, processes.Options{Binary: binary, Dir: o.dir, Flags: []string{"--quota-backend-bytes", "34359738368"}})
	if err != nil {
		return err
	}
	defer c.Stop()
	if o.rolling {
		return rollingRestart(ctx, c.Cluster, o)
	}
	away := c.Members[2]
	stay, err := client(c.Members[:2])
	if err != nil {
		return err
	}
	defer stay.Close()
	if err := load(ctx, stay, o); err != nil {
		return err
	}
	span := func() { <-time.After(o.span) }
	report("before", steady(ctx, stay, o, span))
	if err := away.Terminate(ctx); err != nil {
		return err
	}
	began := time.Now()
	if err := fill(ctx, stay, o, o.away); err != nil {
		return err
	}
	fmt.Printf("%s: %d puts while a member was away, in %s\n", o.server, o.away, time.Since(began).Round(time.Second))
	report("while it is away", steady(ctx, stay, o, span))
	began = time.Now()
	if err := away.Start(); err != nil {
		return err
	}
	there := make(chan struct{})
	var failed error // set before there is closed
	go func() {
		defer close(there)
		if failed = serves(ctx, away, c.Conns[2]); failed == nil {
			fmt.Printf("it serves a linearizable count of all keys after %s\n", time.Since(began).Round(100*time.Millisecond))
			failed = caughtUp(ctx, stay, away)
		}
	}()
	beside := steady(ctx, stay, o, func() { <-there })
	<-there
	if failed != nil {
		return failed
	}
	fmt.Printf("it has everything after %s\n", time.Since(began).Round(100*time.Millisecond))
	report("beside that", beside)
	report("after", steady(ctx, stay, o, span))
	usage, err := away.Usage()
	if err != nil {
		return err
	}
	fmt.Printf("it has written %d MB since its start\n", usage.WrittenBytes/1e6)
	return c.Ended()
}

// serves returns when the member has answered a read of every range.
func serves(ctx context.Context, m *processes.Member, conn *grpc.ClientConn) error {
	for {
		all := &pb.RangeRequest{Key: []byte("/catchup/"), RangeEnd: []byte("/catchup0"), CountOnly: true}
		if _, err := pb.NewKVClient(conn).Range(ctx, all); err == nil || !m.Running() || ctx.Err() != nil {
			return err
		}
		<-time.After(20 * time.Millisecond)
	}
}

var servedElsewhere = regexp.MustCompile(`(?m)^hawser_replicas_arriving [1-9]`)

// arriving reports whether other nodes still serve some of the member's ranges.
func arriving(m *processes.Member) bool {
	resp, err := http.Get(m.ClientURL() + "/metrics")
	if err != nil {
		return true
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	return err != nil || servedElsewhere.Match(text)
}

func client(members []*processes.Member) (*clientv3.Client, error) {
	var endpoints []string
	for _, m := range members {
		endpoints = append(endpoints, m.Client)
	}
	return clientv3.New(clientv3.Config{Endpoints: endpoints, DialTimeout: 10 * time.Second, Logger: zap.NewNop()})
}

func (o *options) value() string {
	b := make([]byte, o.valueBytes)
	_, _ = cryptorand.Read(b[:len(b)/2]) // never fails
	return string(b)
}

func keyOf(i int) string { return fmt.Sprintf("/catchup/%08d", i) }

func (o *options) key() string { return keyOf(rand.IntN(o.keys)) }

// load writes every key once, in transactions of neighbours.
func load(ctx context.Context, c *clientv3.Client, o *options) error {
	const batch = 64
	return harness.Each(ctx, 8, (o.keys+batch-1)/batch, func(ctx context.Context, _, n int) error {
		var puts []clientv3.Op
		for i := n * batch; i < min((n+1)*batch, o.keys); i++ {
			puts = append(puts, clientv3.OpPut(keyOf(i), o.value()))
		}
		_, err := c.Txn(ctx).Then(puts...).Commit()
		return err
	})
}

// fill puts random keys as fast as 64 clients can.
func fill(ctx context.Context, c *clientv3.Client, o *options, puts int) error {
	return harness.Each(ctx, 64, puts, func(ctx context.Context, _, _ int) error {
		_, err := c.Put(ctx, o.key(), o.value())
		return err
	})
}

// steady puts at a steady rate while wait runs, and returns how long each took from when it was due.
func steady(ctx context.Context, c *clientv3.Client, o *options, wait func()) harness.Latencies {
	var took harness.Samples
	sending, stop := context.WithCancel(ctx)
	go func() { wait(); stop() }()
	harness.AtRate(sending, o.rate, func(_ int, due time.Time) {
		if _, err := c.Put(ctx, o.key(), o.value()); err != nil {
			log.Print(err)
			return
		}
		took.Add(time.Since(due))
	})
	return took.Take()
}

// caughtUp returns when the member answers from its own data a revision that the others had
// when it was asked.
func caughtUp(ctx context.Context, stay *clientv3.Client, m *processes.Member) error {
	c, err := client([]*processes.Member{m})
	if err != nil {
		return err
	}
	defer c.Close()
	for {
		newest, err := stay.Get(ctx, "/catchup/")
		if err != nil {
			return err
		}
		own, err := c.Get(ctx, "/catchup/", clientv3.WithSerializable())
		if err == nil && own.Header.Revision >= newest.Header.Revision && !arriving(m) {
			return nil
		}
		<-time.After(200 * time.Millisecond)
	}
}

func report(what string, took harness.Latencies) {
	fmt.Printf("%-18s %6d puts, %s\n", what, len(took), took.Summary())
}
