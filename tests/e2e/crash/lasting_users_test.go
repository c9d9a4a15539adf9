package crash

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/tests/support/history"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

const (
	// keptTTL outlasts a failover. shortTTL is the least that the cluster grants.
	keptTTL, shortTTL = 15, 3
	// Each straddling lease has a key under both prefixes, outside the recorded history.
	straddlingHealthy, straddlingLost = recordedEnd + "/", lastLostKey + "/"
	straddlingLeases                  = 200
)

// user is a client of one server that needs only the healthy ranges. Its writes are part of the
// load's history.
type user struct {
	server   *processes.Member
	client   *clientv3.Client
	recorded *loadClient
	// keptKey has a lease that the user keeps alive.
	keptKey []byte
}

func newUser(c *campaign, m *processes.Member) *user {
	u := &user{server: m, client: c.cluster.Client(c, m)}
	conn := (&endpoint{elsewhere: m.Dial}).conn(c)
	u.recorded = &loadClient{load: c.load, id: -2, conn: conn, kv: pb.NewKVClient(conn), known: map[string]int64{}}
	var lease clientv3.LeaseID
	var err error
	u.keptKey, lease, err = u.putWithLease(keptTTL)
	must(c.T, err)
	renewals, err := u.client.KeepAlive(c.Context(), lease)
	must(c.T, err)
	go func() { // ends with the test
		for range renewals {
		}
	}()
	return u
}

// eachUser takes a step with all users at once, and ends the test if it fails for one.
func eachUser(t *testing.T, users []*user, step func(*user) error) {
	t.Helper()
	errs := make([]error, len(users))
	var all sync.WaitGroup
	for i, u := range users {
		all.Go(func() {
			if err := step(u); err != nil {
				errs[i] = fmt.Errorf("on %s: %w", u.server.Name, err)
			}
		})
	}
	all.Wait()
	must(t, errors.Join(errs...))
}

func (u *user) ctx() context.Context { return within(u.recorded.tb) }

// poll repeats a check until it passes, and returns its last error if it never does.
func (u *user) poll(check func() error) error {
	ctx, pace := u.ctx(), time.Tick(100*time.Millisecond)
	for {
		if err := check(); err == nil || ctx.Err() != nil {
			return err
		}
		<-pace
	}
}

func (u *user) do(what string, op *history.Op) error {
	op.Client = u.recorded.id
	if u.recorded.do(op); op.Err != "" {
		return fmt.Errorf("%s: %s", what, op.Err)
	}
	return nil
}

// unique returns a text that no other request has.
func (u *user) unique() []byte {
	u.recorded.seq++
	return fmt.Appendf(nil, "%s-%d", u.server.Name, u.recorded.seq)
}

func (u *user) putWithLease(ttl int64) (key []byte, _ clientv3.LeaseID, _ error) {
	lease, err := u.client.Grant(u.ctx(), ttl)
	if err != nil {
		return nil, 0, fmt.Errorf("grant: %w", err)
	}
	l := u.recorded.load
	l.mu.Lock()
	l.mu.leases[int64(lease.ID)] = true
	l.mu.Unlock()
	key = append([]byte("l/"), u.unique()...)
	return key, lease.ID, u.do("put with a lease", &history.Op{Put: &pb.PutRequest{Key: key, Value: key, Lease: int64(lease.ID)}})
}

func (u *user) exists(key []byte) (bool, error) {
	resp, err := u.client.Get(u.ctx(), string(key))
	return err == nil && resp.Count == 1, err
}

func (u *user) awaitExpiry(ttl int64) error {
	key, _, err := u.putWithLease(ttl)
	if err != nil {
		return err
	}
	return u.poll(func() error {
		if found, err := u.exists(key); found || err != nil {
			return errors.Join(fmt.Errorf("the key of an expired lease, %s, is still there", key), err)
		}
		return nil
	})
}

// transact writes to all healthy ranges at once.
func (u *user) transact() error {
	txn := &pb.TxnRequest{}
	for i := 0; i < u.recorded.keys; i += 16 {
		txn.Success = append(txn.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: u.recorded.keyAt(i), Value: u.unique()}}})
	}
	return u.do("transaction", &history.Op{Txn: txn})
}

// watchProgress asks for the progress of a quiet key, as often as Kubernetes does for a
// consistent list, until it has reached the current revision. The load compacts within a second, which
// can overtake a new watcher on a server without a replica (docs/reference/differences.md). It then starts once more.
func (u *user) watchProgress() error {
	ctx, cancel := context.WithCancel(clientv3.WithRequireLeader(u.ctx()))
	defer cancel()
	now, err := u.client.Get(ctx, "k000/quiet")
	if err != nil {
		return err
	}
	responses := u.client.Watch(ctx, "k000/quiet")
	restarted := false
	for pace := time.Tick(100 * time.Millisecond); ; {
		select {
		case resp, open := <-responses:
			if resp.CompactRevision > 0 && !restarted {
				responses, restarted = u.client.Watch(ctx, "k000/quiet"), true
				continue
			}
			if !open || resp.Err() != nil {
				return fmt.Errorf("no progress to revision %d: %w", now.Header.Revision, errors.Join(resp.Err(), ctx.Err()))
			}
			if resp.Header.Revision >= now.Header.Revision {
				return nil
			}
		case <-pace:
			_ = u.client.RequestProgress(ctx) // a failure ends the watch
		}
	}
}

func (u *user) healthy() error {
	for _, path := range []string{"/readyz", "/health", "/livez"} {
		if code, body, err := u.server.Get(u.ctx(), path); code != http.StatusOK {
			return errors.Join(fmt.Errorf("%s: %d %s", path, code, body), err)
		}
	}
	// This is the read of `etcdctl endpoint health`.
	_, err := u.recorded.kv.Range(u.ctx(), &pb.RangeRequest{Key: []byte("health")})
	return err
}

// awaitService waits for the end of the failover.
func (u *user) awaitService() error {
	return u.poll(func() error { return errors.Join(u.transact(), u.healthy()) })
}

func (u *user) useEverything() error {
	return errors.Join(u.transact(), u.watchProgress(), u.awaitExpiry(shortTTL), u.healthy())
}

// outliveALease returns when a lease like the kept one has expired for want of keep-alives.
func (u *user) outliveALease() error { return u.awaitExpiry(keptTTL) }

func (u *user) stillHoldsItsLease() error {
	if found, err := u.exists(u.keptKey); !found {
		return errors.Join(errors.New("the lease that was kept alive has lost its key"), err)
	}
	return nil
}

// compact may also wait for the removal of the versions, which a lost range holds up (docs/reference/availability.md).
func (u *user) compact(physical bool) error {
	_, err := pb.NewKVClient(u.client.ActiveConnection()).Compact(u.ctx(), &pb.CompactionRequest{Revision: u.recorded.truth.position() - 1, Physical: physical})
	if err != nil && !errors.Is(rpctypes.Error(err), rpctypes.ErrCompacted) {
		return fmt.Errorf("compact: %w", err)
	}
	return nil
}

// grantStraddlingLeases grants leases that soon expire, each with a key in a healthy range and one
// in the last range. It returns the one that expires last.
func grantStraddlingLeases(t *testing.T, client *clientv3.Client) clientv3.LeaseID {
	grant := func(i int) (clientv3.LeaseID, error) {
		lease, err := client.Grant(within(t), 2*keptTTL)
		if err != nil {
			return 0, err
		}
		with := clientv3.WithLease(lease.ID)
		_, err = client.Txn(within(t)).Then(clientv3.OpPut(fmt.Sprint(straddlingHealthy, i), "", with), clientv3.OpPut(fmt.Sprint(straddlingLost, i), "", with)).Commit()
		return lease.ID, err
	}
	errs := make([]error, straddlingLeases)
	var all sync.WaitGroup
	const granters = 20
	for first := range granters {
		all.Go(func() {
			for i := 1 + first; i < straddlingLeases; i += granters {
				_, errs[i] = grant(i)
			}
		})
	}
	all.Wait()
	last, err := grant(0)
	must(t, errors.Join(append(errs, err)...))
	return last
}

// hammer keeps clients of every server at work on the ranges that may be lost, whatever they are
// answered. Their transactions latch keys of the load too, but never change them.
func hammer(c *campaign, servers []*processes.Member) (stop func()) {
	const clientsOfEachKind = 2
	ctx, cancel := context.WithCancel(c.Context())
	var running sync.WaitGroup
	for _, m := range servers {
		client := c.cluster.Client(c, m)
		client.Watch(ctx, firstLostKey, clientv3.WithRange(recordedStart))
		never := clientv3.Compare(clientv3.Value(firstLostKey), "=", "never")
		kinds := []func(lost, healthy string) clientv3.Op{
			func(lost, _ string) clientv3.Op { return clientv3.OpPut(lost, "v") },
			func(lost, _ string) clientv3.Op { return clientv3.OpGet(lost) },
			func(_, _ string) clientv3.Op {
				return clientv3.OpGet("", clientv3.WithPrefix(), clientv3.WithCountOnly())
			},
			func(lost, healthy string) clientv3.Op {
				return clientv3.OpTxn([]clientv3.Cmp{never}, []clientv3.Op{clientv3.OpPut(healthy, "never")}, []clientv3.Op{clientv3.OpPut(lost, "v")})
			},
			func(_, healthy string) clientv3.Op {
				never := clientv3.Compare(clientv3.Value(healthy), "=", "never")
				return clientv3.OpTxn([]clientv3.Cmp{never}, []clientv3.Op{clientv3.OpPut(healthy, "never")}, []clientv3.Op{clientv3.OpPut(lastLostKey, "v")})
			},
		}
		for i := range clientsOfEachKind * len(kinds) {
			running.Go(func() {
				// Half of the clients give up early and come again, and half wait for the server's answer.
				patience := []time.Duration{300 * time.Millisecond, tooLong}[i%2]
				for n, pace := 0, time.Tick(500*time.Millisecond); ctx.Err() == nil; n++ {
					attempt, cancel := context.WithTimeout(ctx, patience)
					_, _ = client.Do(attempt, kinds[i/clientsOfEachKind]([]string{firstLostKey, lastLostKey}[n%2], string(c.load.keyAt(7*n+i))))
					cancel()
					<-pace
				}
			})
		}
	}
	stop = func() {
		cancel()
		running.Wait()
	}
	c.Cleanup(stop)
	return stop
}
