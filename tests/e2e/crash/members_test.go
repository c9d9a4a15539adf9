package crash

import (
	"errors"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/certificates"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/processes"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// elastic is a cluster of processes with auth, whose members change under a strictLoad.
type elastic struct {
	*processes.Cluster
	t    *testing.T
	load *strictLoad
	ids  map[*processes.Member]uint64
	// admin makes the member calls.
	admin *clientv3.Client
}

func startElastic(t *testing.T, keys, ranges int, flags ...string) *elastic {
	// With a long election timeout a busy machine causes no election, and a step that waits for
	// that timeout stands out among the pauses.
	flags = append(flags, "--election-timeout", "5000", "--bcrypt-cost", "4")
	e := &elastic{t: t, ids: map[*processes.Member]uint64{}, Cluster: processes.Run(t, processes.Options{
		Binary: compat.HawserBinary(t), Dir: testcluster.Dir(t), Members: 1, Flags: flags,
	})}
	founder := e.Members[0]
	c, ctx := e.Client(t), within(t)
	check(t, errors.Join(
		second(c.UserAdd(ctx, "root", "root")), second(c.UserGrantRole(ctx, "root", "root")),
		second(c.RoleAdd(ctx, "app")),
		second(c.RoleGrantPermission(ctx, "app", appPrefix, clientv3.GetPrefixRangeEnd(appPrefix), clientv3.PermissionType(clientv3.PermReadWrite))),
		second(c.UserAdd(ctx, "app", "app")), second(c.UserGrantRole(ctx, "app", "app")),
		second(c.AuthEnable(ctx)),
	))
	e.admin = e.login(founder, "root")
	list, err := e.admin.MemberList(ctx)
	check(t, err)
	e.ids[founder] = list.Header.MemberId
	e.load = newStrictLoad(t, e.admin, keys, ranges)
	e.attach(founder)
	return e
}

// retry repeats a call while it fails with the error that means "not yet".
func (e *elastic) retry(what string, notYet error, call func() error) {
	e.t.Helper()
	var err error
	pace := time.NewTicker(20 * time.Millisecond)
	defer pace.Stop()
	await(e.t, what, func() bool {
		<-pace.C
		check(e.t, e.Ended())
		err = call()
		return !errors.Is(err, notYet)
	})
	if err != nil {
		e.t.Fatalf("%s: %v", what, err)
	}
}

// login waits until the member serves. As in etcd, it hears of its promotion after the caller does.
func (e *elastic) login(m *processes.Member, user string) (c *clientv3.Client) {
	e.t.Helper()
	e.retry("login on "+m.Name, rpctypes.Error(rpctypes.ErrGRPCNotSupportedForLearner), func() (err error) {
		c, err = clientv3.New(clientv3.Config{
			Endpoints: []string{m.ClientURL()}, Username: user, Password: user, DialTimeout: tooLong, Logger: zap.NewNop(),
			DialOptions: deadline.DialOptions(e.t, m.DialOptions()...),
		})
		return err
	})
	e.t.Cleanup(func() { _ = c.Close() }) // nothing is under way
	return c
}

func (e *elastic) attach(m *processes.Member) {
	e.t.Helper()
	e.load.attach(m.Name, e.login(m, "app"), e.login(m, "root"))
}

// step runs a change beside a split, and logs how long clients had to wait.
func (e *elastic) step(name string, change func()) {
	e.t.Helper()
	e.load.pauses()
	e.load.splitsDue.Store(1)
	began := time.Now()
	change()
	took := time.Since(began).Round(time.Millisecond)
	e.load.settle()
	e.t.Logf("%s %s: took %v, %s", began.Format(time.StampMilli), name, took, e.load.pauses())
}

// outage is a step during which requests may fail as unavailable.
func (e *elastic) outage(name string, change func()) {
	e.t.Helper()
	e.load.outages.Add(1)
	e.step(name+" (outage)", change)
	e.load.outages.Add(1)
}

// grow adds a learner, promotes it and gives it a client.
func (e *elastic) grow(peerTLS bool) *processes.Member {
	e.t.Helper()
	m, err := e.NewMember()
	check(e.t, err)
	m.PeerTLS = peerTLS
	e.step("add and promote "+m.Name, func() {
		var added *clientv3.MemberAddResponse
		e.retry("add "+m.Name, rpctypes.ErrUnhealthy, func() (err error) {
			added, err = e.admin.MemberAddAsLearner(within(e.t), []string{m.PeerURL()})
			return err
		})
		e.ids[m] = added.Member.ID
		check(e.t, m.Join(added.Members))
		e.retry("promote "+m.Name, rpctypes.ErrMemberLearnerNotReady, func() error { return second(e.admin.MemberPromote(within(e.t), e.ids[m])) })
	})
	e.attach(m)
	return m
}

func (e *elastic) remove(m *processes.Member) {
	e.t.Helper()
	e.retry("remove "+m.Name, rpctypes.ErrUnhealthy, func() error { return second(e.admin.MemberRemove(within(e.t), e.ids[m])) })
}

// lead moves the sequencer to a member, so that the next change hits it.
func (e *elastic) lead(m *processes.Member) {
	e.t.Helper()
	e.step("move the sequencer to "+m.Name, func() {
		e.load.await(m.Name+" to lead", func() bool {
			for _, c := range e.load.clients {
				if _, err := c.root.MoveLeader(within(e.t), e.ids[m]); err == nil {
					return true // only the leader accepts the call
				}
			}
			return false
		})
	})
}

// TestGrowAndShrinkUnderLoad goes from one member to five and back to one that is no founder.
// HAWSER_CRASH_KEYS sets the size. The pauses are logged and not judged: they depend on the machine.
func TestGrowAndShrinkUnderLoad(t *testing.T) {
	if testing.Short() {
		t.Skip("make test-long runs it")
	}
	keys, ranges := 2000, 4
	if text := os.Getenv("HAWSER_CRASH_KEYS"); text != "" {
		var err error
		keys, err = strconv.Atoi(text)
		check(t, err)
		ranges = 20
	}
	e := startElastic(t, keys, ranges)
	e.load.awaitExpiry = ranges == 20
	n1, n2, n3, n4, n5 := e.Members[0], e.grow(false), e.grow(false), e.grow(false), e.grow(false)
	e.admin = e.login(n5, "root")

	e.lead(n2)
	e.load.detach(n2.Name)
	e.load.detach(n3.Name)
	e.outage("kill n2 and n3", func() { n2.Kill(); n3.Kill() })
	for _, m := range []*processes.Member{n2, n3} {
		e.step("remove dead "+m.Name, func() { e.remove(m); check(t, m.Wipe()) })
	}

	e.lead(n1)
	e.load.detach(n1.Name)
	e.step("remove n1, which exits", func() {
		e.remove(n1)
		code, err := n1.AwaitExit(within(t))
		if err != nil || code != 0 || !strings.Contains(n1.Log(1<<20), "permanently removed from the cluster") {
			t.Fatalf("the removed member must log why and exit with 0: exit code %d, %v", code, err)
		}
		check(t, n1.Wipe())
	})

	// The last voter must not need another message from the removed one.
	e.lead(n4)
	e.load.detach(n4.Name)
	e.step("remove n4, kill and wipe it at once", func() { e.remove(n4); n4.Kill(); check(t, n4.Wipe()) })

	e.load.finish()
	n5.Kill()
	check(t, n5.Start())
	e.load.verifyStored(e.login(n5, "app"))
}

// TestPeerURLsChangeToHTTPS switches one member at a time. Between the update and the restart, a
// member listens at a URL that its peers no longer know.
func TestPeerURLsChangeToHTTPS(t *testing.T) {
	if testing.Short() {
		t.Skip("make test-long runs it")
	}
	start := func(t *testing.T) *elastic {
		ca := certificates.NewAuthority(t)
		pair := ca.Issue(t, "peer", nil)
		return startElastic(t, 400, 4,
			"--peer-cert-file", pair.Cert, "--peer-key-file", pair.Key, "--peer-trusted-ca-file", ca.File, "--peer-client-cert-auth")
	}
	update := func(e *elastic, m *processes.Member) {
		m.PeerTLS = true
		e.step("update "+m.Name, func() { check(e.t, second(e.admin.MemberUpdate(within(e.t), e.ids[m], []string{m.PeerURL()}))) })
	}
	restart := func(e *elastic, m *processes.Member) {
		check(e.t, m.Terminate(within(e.t)))
		check(e.t, m.Start())
		e.admin = e.login(m, "root")
		check(e.t, second(e.admin.Get(within(e.t), appPrefix)))
	}

	t.Run("alone, then growing", func(t *testing.T) {
		e := start(t)
		m := e.Members[0]
		update(e, m)
		e.outage("restart n1", func() { restart(e, m) })
		e.grow(true)
		e.load.finish()
	})
	t.Run("two members, then three", func(t *testing.T) {
		e := start(t)
		n1, n2 := e.Members[0], e.grow(false)
		update(e, n2) // both members are needed for a quorum
		e.outage("restart n2", func() { restart(e, n2) })
		for _, m := range []*processes.Member{e.grow(false), n1} {
			update(e, m)
			e.load.detach(m.Name)
			e.step("restart "+m.Name, func() { restart(e, m) })
			e.attach(m)
		}
		e.load.finish()
	})
}
