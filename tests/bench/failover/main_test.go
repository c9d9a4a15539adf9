package main

import (
	"errors"
	"strings"
	"testing"
	"time"
)

func TestOptionsAreChecked(t *testing.T) {
	o, err := parse([]string{"-kinds", "SIGSTOP,kill -9", "-servers", "hawser", "-keys", "7"})
	if err != nil || o.Keys != 7 || len(o.Kinds) != 2 || len(o.Servers) != 1 {
		t.Errorf("%+v, %v", o, err)
	}
	for _, bad := range [][]string{{"-kinds", "SIGHUP"}, {"-servers", "zookeeper"}, {"-faults", "0"}, {"-keys", "-1"}, {"-every", "3s"}, {"-lag-mb", "0"}} {
		if _, err := parse(bad); err == nil {
			t.Errorf("%q is taken", bad)
		}
	}
}

// TestClientNoticesPauses: a pause is from the first put without a good answer to the next good one.
func TestClientNoticesPauses(t *testing.T) {
	c := &client{errors: map[string]int{}}
	c.sent()
	c.waiting = c.waiting.Add(-time.Minute) // it was sent long ago
	c.answered(errors.New("late"))
	c.sent()
	if c.wellSince(time.Now().Add(-time.Hour), 0) {
		t.Error("all is well while puts fail")
	}
	c.answered(nil)
	longest, errs := c.noticed()
	if longest < time.Minute || len(errs) != 1 {
		t.Errorf("%v, %v", longest, errs)
	}
	if !c.wellSince(time.Now().Add(-time.Hour), 0) || c.wellSince(time.Now().Add(-time.Hour), time.Minute) {
		t.Error("all is well from the answer on")
	}
	c.reset()
	if longest, errs := c.noticed(); longest != 0 || len(errs) != 0 {
		t.Errorf("after a reset: %v, %v", longest, errs)
	}
}

func TestReport(t *testing.T) {
	o := &options{Kinds: []string{"SIGTERM", "SIGSTOP"}, Servers: []string{"etcd", "hawser"}}
	r := &report{}
	for i := range 4 {
		r.add(&outcome{server: "hawser", kind: "SIGTERM", atLeader: i%2 == 0, any: time.Duration(i+1) * time.Second, errors: map[string]int{"late": 1}})
	}
	var out strings.Builder
	r.print(&out, o)
	for _, want := range []string{"| SIGTERM (4) | hawser | 3.00 / 3.00 / 3.00 / 3.00 | 4.00 / 4.00 / 4.00 / 4.00 | - | 1.0 |", "- 4 times hawser: late"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("%q is not in\n%s", want, out.String())
		}
	}
}

func TestLagReport(t *testing.T) {
	r := &lagReport{}
	for i, all := range []time.Duration{never, 9 * time.Second, 7 * time.Second} {
		r.outcomes = append(r.outcomes, &lagOutcome{
			server: "hawser", kind: "lagging-5", held: time.Duration(i) * time.Second, lacked: 4 * time.Second, all: all, snapshots: 5 - i, received: 1e9,
		})
	}
	var out strings.Builder
	r.print(&out, &options{Servers: []string{"etcd", "hawser"}})
	if want := "|\n| lagging-5 (3) | hawser | 1.00 / 2.00 | 4.00 / 4.00 | 9.00 / over 180 | 5 | 1000 |\n"; !strings.HasSuffix(out.String(), want) {
		t.Errorf("%q does not end\n%s", want, out.String())
	}
}
