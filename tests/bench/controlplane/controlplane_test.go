package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"
)

func TestOptionsChooseTargets(t *testing.T) {
	for args, want := range map[string]string{
		"":                             "[{etcd etcd } {hawser hawser bin/hawser}]",
		"-faults -members 6 -hawser h": "[{hawser hawser h}]",
		"-targets old=a,new=b":         "[{old hawser a} {new hawser b}]",
	} {
		if o, err := parse(strings.Fields(args)); err != nil {
			t.Errorf("%q: %v", args, err)
		} else if got := fmt.Sprint(o.targets); got != want {
			t.Errorf("%q: got %s, want %s", args, got, want)
		}
	}
}

func TestBadOptionsAreRefused(t *testing.T) {
	for _, bad := range []string{"-targets redis", "-targets etcd,etcd", "-targets a=", "-faults -targets etcd", "-faults -members 1", "-nodes 1", "-rest 0", "-settle -1s", "1000"} {
		if _, err := parse(strings.Fields(bad)); err == nil {
			t.Errorf("%q is accepted", bad)
		}
	}
}

func TestAnUpdateFinishesWithItsLastPod(t *testing.T) {
	for name, c := range map[string]struct {
		version, observed, replicas, updated, available int
		want                                            bool
	}{
		"finished":           {1, 2, 10, 10, 10, true},
		"a stale cache":      {0, 2, 10, 10, 10, false},
		"a stale status":     {1, 1, 10, 10, 10, false},
		"an old pod is left": {1, 2, 11, 10, 10, false},
		"a pod is not ready": {1, 2, 10, 10, 9, false},
		"a pod is missing":   {1, 2, 9, 9, 9, false},
	} {
		var all deployments
		text := fmt.Appendf(nil, `[{"metadata": {"generation": 2}, "spec": {"template": {"spec": {"containers": [{"image": %q}]}}},
			"status": {"observedGeneration": %d, "replicas": %d, "updatedReplicas": %d, "availableReplicas": %d}}]`,
			image(c.version), c.observed, c.replicas, c.updated, c.available)
		if err := json.Unmarshal(text, &all); err != nil {
			t.Fatal(err)
		}
		if got := all.finished(10, 1); got != c.want {
			t.Errorf("%s: finished is %t", name, got)
		}
	}
}

func TestALostElectionIsNoticed(t *testing.T) {
	acquired := time.Unix(100, 0)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(object{"spec": leadership{"a", acquired, time.Now()}})
	}))
	defer server.Close()
	api := &apiClient{url: server.URL, http: server.Client()}
	before, err := awaitLeaders(t.Context(), api)
	if err != nil {
		t.Fatal(err)
	}
	if err := before.verify(t.Context(), api); err != nil {
		t.Errorf("the same leaders: %v", err)
	}
	for _, was := range []leadership{{HolderIdentity: "b", AcquireTime: acquired}, {HolderIdentity: "a"}} {
		before[controllers[0]] = was
		if err := before.verify(t.Context(), api); err == nil {
			t.Errorf("the change from %+v is accepted", was)
		}
	}
}

func TestCallsAreCountedByKind(t *testing.T) {
	got, err := parseCalls(`# TYPE etcd_requests_total counter
etcd_requests_total{group="",operation="create",resource="pods"} 1
etcd_requests_total{group="",operation="update",resource="pods"} 1e+06
etcd_requests_total{group="",operation="get",resource="pods"} 4
etcd_requests_total{group="",operation="listWithCount",resource="pods"} 8
etcd_request_errors_total{group="",operation="get",resource="pods"} 16
`)
	if want := (calls{writes: 1_000_001, gets: 4, lists: 8}); got != want || err != nil {
		t.Errorf("got %+v, %v; want %+v", got, err, want)
	}
	if _, err := parseCalls("other 1\n"); err == nil {
		t.Error("metrics without the counter are accepted")
	}
}

func TestRatiosAreTakenWithinARound(t *testing.T) {
	var results []result
	for round, seconds := range [][2]float64{{10, 20}, {40, 20}, {20, 30}} {
		results = append(results,
			result{Target: "etcd", Round: round, Update: period{Seconds: seconds[0]}},
			result{Target: "hawser", Round: round, Update: period{Seconds: seconds[1]}})
	}
	var out strings.Builder
	if err := report(&out, []target{{name: "etcd"}, {name: "hawser"}}, results); err != nil {
		t.Fatal(err)
	}
	if want := "20.0 s, 1.50x (0.50-2.00)"; !strings.Contains(out.String(), want) {
		t.Errorf("no %q in:\n%s", want, &out)
	}
}
