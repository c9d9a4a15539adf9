package processes_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"

	"github.com/hawser-kv/hawser/tests/support/etcdtools"
	"github.com/hawser-kv/hawser/tests/support/processes"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// tooLong bounds what must happen at all.
const tooLong = 2 * time.Minute

func within(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), tooLong)
	t.Cleanup(cancel)
	return ctx
}

// insist tries until a request is answered: one that meets the end of a leader is not, and here
// it may be done twice.
func insist(t *testing.T, what string, request func(ctx context.Context) error) {
	t.Helper()
	ctx := within(t)
	for {
		err := request(ctx)
		if err == nil {
			return
		}
		var refused rpctypes.EtcdError
		if !errors.As(err, &refused) || refused.Code() != codes.Unavailable {
			t.Fatalf("%s: %v", what, err)
		}
	}
}

func put(t *testing.T, c *clientv3.Client, key, value string) {
	t.Helper()
	insist(t, "put "+key, func(ctx context.Context) error {
		_, err := c.Put(ctx, key, value)
		return err
	})
}

func get(t *testing.T, c *clientv3.Client, key string) string {
	t.Helper()
	var resp *clientv3.GetResponse
	insist(t, "get "+key, func(ctx context.Context) (err error) {
		resp, err = c.Get(ctx, key)
		return err
	})
	if len(resp.Kvs) == 0 {
		return ""
	}
	return string(resp.Kvs[0].Value)
}

// TestMembersComeAndGo does to a member of a real etcd everything that can be done.
func TestMembersComeAndGo(t *testing.T) {
	c := processes.Run(t, processes.Options{Binary: etcdtools.Server.Path(t), Dir: testcluster.Dir(t), Flags: []string{"--log-level", "error"}})
	first, others := c.Members[0], c.Client(t, c.Members[1:]...)
	for i, m := range c.Members {
		put(t, c.Client(t, m), fmt.Sprint(i), "v")
	}
	for name, fault := range map[string]struct{ begin, end func() error }{
		"killed":     {func() error { first.Kill(); return nil }, first.Start},
		"terminated": {func() error { return first.Terminate(within(t)) }, first.Start},
		"paused":     {first.Pause, first.Resume},
	} {
		if err := fault.begin(); err != nil {
			t.Fatal(err)
		}
		put(t, others, "with a member "+name, name)
		if err := fault.end(); err != nil {
			t.Fatal(err)
		}
		if err := c.Await(within(t), first); err != nil {
			t.Fatal(err)
		}
		if got := get(t, c.Client(t, first), "with a member "+name); got != name {
			t.Errorf("a member that was %s has %q", name, got)
		}
	}
	// Nobody gets the address of a member that is down.
	first.Kill()
	if l, err := net.Listen("tcp", first.Client); err != nil {
		t.Errorf("the member itself could not listen: %v", err)
	} else {
		_ = l.Close() // nobody connected
	}
	if err := first.Wipe(); err != nil {
		t.Fatal(err)
	}
	if err := c.Ended(); err != nil {
		t.Errorf("a member that was killed counts as ended by itself: %v", err)
	}
}

// TestWhatEndsByItselfIsTold: nobody takes a member that died for one that was stopped.
func TestWhatEndsByItselfIsTold(t *testing.T) {
	_, err := processes.Start(within(t), processes.Options{Binary: etcdtools.Server.Path(t), Dir: testcluster.Dir(t), Flags: []string{"--no-such-flag"}})
	if err == nil || !strings.Contains(err.Error(), "no-such-flag") {
		t.Errorf("the reason is not in the error: %v", err)
	}
}
