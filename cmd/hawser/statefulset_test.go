package main

import (
	"bytes"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

func TestOnlyTheStatefulSetsPodsHaveAnOrdinal(t *testing.T) {
	set := statefulSet{name: "db", domain: "db-peers.a.svc"}
	for url, want := range map[string]int{
		"https://db-0.db-peers.a.svc:2380":  0,
		"http://db-12.db-peers.a.svc:2380":  12,
		"http://db-4.db-peers.b.svc:2380":   -1,
		"http://db-2-4.db-peers.a.svc:2380": -1,
		"http://db-04.db-peers.a.svc:2380":  -1,
		"http://db--4.db-peers.a.svc:2380":  -1,
		"http://4.db-peers.a.svc:2380":      -1,
		"http://db-4:2380":                  -1,
	} {
		if got, ours := set.ordinal([]string{"unix:///other", url}); ours != (want >= 0) || ours && got != want {
			t.Errorf("%s: ordinal %d, %t", url, got, ours)
		}
	}
}

// podsOf has a letter for each pod: v is a working voter, x one that is down, c one that is catching up,
// d one that is draining, e one that is drained, and l a learner. The surplus pods follow a slash.
func podsOf(letters string, replicas, survives uint32) (p podMembers) {
	p.status = &adminpb.ClusterStatusResponse{Settings: &adminpb.ClusterSettings{Replicas: &replicas}, FailuresSurvived: survives}
	for i, letter := range strings.Replace(letters, "/", "", 1) {
		n := &adminpb.NodeStatus{Name: fmt.Sprint(i), Role: "voter", Alive: letter != 'x', CatchingUp: letter == 'c', Draining: letter == 'd' || letter == 'e'}
		if letter == 'l' {
			n.Role = "learner"
		}
		if letter != 'e' {
			n.Replicas = 1
		}
		if p.status.Nodes = append(p.status.Nodes, n); i < strings.Index(letters+"/", "/") {
			p.staying = append(p.staying, podMember{n, i})
		} else {
			p.surplus = append(p.surplus, podMember{n, i})
		}
	}
	return p
}

func TestSurplusMembersAreDrainedBeforeAnyIsRemoved(t *testing.T) {
	for _, tc := range []struct {
		pods     string
		replicas uint32
		want     string
	}{
		{"vvv/vv", 3, "drain 4"}, {"vvv/vd", 3, "drain 3"}, {"vvv/de", 3, "wait 3"}, {"vvv/ee", 3, "remove 4"},
		{"vvv/vv", 5, "remove 4"}, {"vvv/vvvv", 5, "drain 6"}, {"vvv/vvde", 5, "wait 5"}, {"vvv/eevv", 5, "remove 4"},
		{"vvv/xv", 3, "remove 3"}, {"vvv/lv", 3, "remove 3"}, {"v/vv", 3, "remove 2"},
	} {
		m, drain, remove := podsOf(tc.pods, tc.replicas, 1).nextRemoval()
		if got := map[[2]bool]string{{true, false}: "drain", {false, true}: "remove", {}: "wait"}[[2]bool{drain, remove}] + " " + m.Name; got != tc.want {
			t.Errorf("%s with %d replicas: %s, want %s", tc.pods, tc.replicas, got, tc.want)
		}
	}
}

func TestHooksWaitOnlyWhereAChangeWouldDoHarm(t *testing.T) {
	for _, tc := range []struct {
		pods            string
		survives        uint32
		update, removal bool
	}{
		{"vvv", 1, true, true}, {"v", 0, true, true}, {"vvx", 0, true, true}, {"vlv", 0, true, true}, {"xvvvv", 1, true, true},
		{"xvv", 0, false, true}, {"vcv", 0, false, true},
		{"vvv/vx", 1, true, true}, {"vxv/vv", 1, true, false}, {"vvl/v", 1, true, false}, {"vvx/l", 0, true, true},
	} {
		p := podsOf(tc.pods, 5, tc.survives)
		if update, removal := p.checkRollingUpdate(), p.checkRemoval(); (update == nil) != tc.update || (removal == nil) != tc.removal {
			t.Errorf("%s: update: %v; removal: %v", tc.pods, update, removal)
		}
	}
}

func TestHooksOnAClusterThatDoesNotServe(t *testing.T) {
	endpoint := listen(t, func(s *grpc.Server) { adminpb.RegisterAdminServer(s, adminpb.UnimplementedAdminServer{}) })
	for _, tc := range []struct {
		args, current string
		code          int
		stderr        string
	}{
		{"prepare --replicas=3", "3", 0, "cannot check"},
		{"prepare --replicas=3 --check-health=false --timeout=100ms", "5", exitPrecondition, "not finished after 100ms"},
		{"prepare --replicas=3 --timeout=100ms", "", exitPrecondition, "not finished"},
		{"prepare --replicas=3", "many", exitUsage, "not a number"},
		{"prepare --replicas=3 planner=maybe", "3", exitUsage, "on or off"},
		{"prepare --replicas=3 backup-interval=1ms", "3", exitUsage, "at least 100ms"},
		{"prepare --replicas=3 --label=first:a=b", "3", exitUsage, "ORDINAL:KEY=VALUE"},
		{"prepare --replicas=3 --label=0:a=b --label=0:a=c", "3", exitUsage, "two values"},
		{"prepare --replicas=0", "3", exitUsage, "above zero"},
		{"reconcile --replicas=3 --timeout=100ms", "", exitPrecondition, "not finished"},
		{"reconcile --replicas=3 --enable-auth", "", exitUsage, rootPasswordVariable},
	} {
		var out bytes.Buffer
		a := &app{stdout: &out, stderr: &out, environ: []string{currentReplicasVariable + "=" + tc.current}}
		code := a.run(strings.Fields("statefulset " + tc.args + " --name=db --domain=peers --endpoints=" + endpoint))
		if code != tc.code || !strings.Contains(out.String(), tc.stderr) {
			t.Errorf("%s: exit code %d: %s", tc.args, code, &out)
		}
	}
}

// Argo CD runs the hook before the ConfigMap and the certificates exist.
func TestPrepareBeforeTheFirstInstallation(t *testing.T) {
	missing := filepath.Join(t.TempDir(), "missing")
	for current, want := range map[string]int{"": 0, "5": exitPrecondition} {
		var out bytes.Buffer
		a := &app{stdout: &out, stderr: &out, environ: []string{currentReplicasVariable + "=" + current, defaultReplicasVariable + "=0"}}
		timeout := map[int]string{0: "1m", exitPrecondition: "100ms"}[want]
		endpoint := listen(t, func(*grpc.Server) {})
		if code := a.run([]string{"statefulset", "prepare", "--name=db", "--domain=peers", "--replicas=3", "--timeout=" + timeout,
			"--endpoints=https://" + strings.TrimPrefix(endpoint, "http://"), "--cacert=" + missing, "--cert=" + missing, "--key=" + missing}); code != want {
			t.Errorf("%q current replicas: exit code %d: %s", current, code, &out)
		}
	}
}

func TestLeftoverHookUndoesNoLaterChange(t *testing.T) {
	numbered := func(letters string) podMembers {
		p := podsOf(letters, 3, 1)
		for _, members := range [][]podMember{p.staying, p.surplus} {
			for i := range members {
				members[i].NodeId = uint64(members[i].ordinal + 1)
			}
		}
		return p
	}
	p := numbered("ddv/vv").since(numbered("dvv/v"))
	if len(p.surplus) != 1 || p.surplus[0].ordinal != 3 || !p.staying[0].Draining || p.staying[1].Draining {
		t.Errorf("staying %v, surplus %v", p.staying, p.surplus)
	}
}
