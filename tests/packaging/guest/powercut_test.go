package guest

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// The package's node keeps every write that it has acknowledged. A second node, the control, runs without
// fsync. It must lose some, or the cut has proved nothing.
func TestPowerCut(t *testing.T) {
	const (
		service, control = "http://127.0.0.1:2379", "http://127.0.0.1:12379"
		startControl     = "systemd-run --service-type notify hawser --unsafe-no-fsync --data-dir /var/lib/control" +
			" --listen-client-urls " + control + " --listen-peer-urls http://127.0.0.1:12380\n"
		enough = 100
	)
	s := newStage(t)
	s.installPackage()
	s.run(unitState+"; stat -c '%U %a' /var/lib/hawser", "ActiveState=inactive.*hawser 700")
	s.run("systemctl enable --now --no-block hawser\n"+startControl, "")
	s.await(unitState, "ActiveState=active")
	s.run("hawser range split m; sync; sysctl vm.dirty_writeback_centisecs=0", "")

	s.startWriter("service", service)
	s.startWriter("control", control)
	poll, end := time.Tick(100*time.Millisecond), time.Now().Add(hangLimit)
	for min(len(s.acknowledged("service")), len(s.acknowledged("control"))) < enough {
		if (<-poll).After(end) {
			t.Fatalf("fewer than %d writes were acknowledged", enough)
		}
	}
	s.cutPower()

	s.boot()
	s.await(unitState, `ActiveState=active MainPID=\d+ NRestarts=0`)
	if lost := s.lost("service", service); lost > 0 {
		t.Errorf("the service lost %d acknowledged writes", lost)
	}
	s.run(startControl, "")
	if s.lost("control", control) == 0 {
		t.Error("the control lost nothing")
	}
}

// keysOf returns what the writer's i-th transaction puts. Every second one spans two ranges.
func keysOf(i int) []string {
	return []string{fmt.Sprint("a/", i), fmt.Sprint("z/", i)}[:1+i%2]
}

func encode(key string) string { return base64.StdEncoding.EncodeToString([]byte(key)) }

// startWriter sends transactions in turn, and records the answers on the host, where the cut cannot reach them.
func (s *stage) startWriter(name, url string) {
	var requests []string
	for i := range 2000 {
		var puts []string
		for _, key := range keysOf(i) {
			puts = append(puts, fmt.Sprintf(`{"request_put":{"key":"%s","value":"%[1]s"}}`, encode(key)))
		}
		requests = append(requests, fmt.Sprintf("url %s/v3/kv/txn\nfail\nno-buffer\ndata {\"success\":[%s]}\n", url, strings.Join(puts, ",")))
	}
	s.write(name+".requests", strings.Join(requests, "next\n"))
	s.write(name+".answers", "")
	s.run(fmt.Sprintf("curl -s --fail-early -K /host/%s.requests >>/host/%[1]s.answers &", name), "")
}

// answer is a response of the JSON gateway.
type answer struct {
	Header struct {
		Revision int64 `json:",string"`
	}
	Kvs []struct {
		Key, Value []byte
		Revision   int64 `json:"mod_revision,string"`
	}
}

// acknowledged returns the revisions of a writer's transactions so far.
func (s *stage) acknowledged(name string) (revisions []int64) {
	answers, err := os.Open(filepath.Join(s.shared, name+".answers"))
	check(s.t, err)
	defer answers.Close()
	for decoder := json.NewDecoder(answers); ; {
		var a answer
		if decoder.Decode(&a) != nil {
			return revisions
		}
		revisions = append(revisions, a.Header.Revision)
	}
}

// lost counts a writer's acknowledged transactions that a node does not have whole, at their revision.
func (s *stage) lost(name, url string) (lost int) {
	var all answer
	check(s.t, json.Unmarshal([]byte(s.run("curl -sSf "+url+`/v3/kv/range -d '{"key":"AA==","range_end":"AA=="}'`, ".*")), &all))
	stored := map[string]int64{}
	for _, kv := range all.Kvs {
		if string(kv.Key) == string(kv.Value) {
			stored[string(kv.Key)] = kv.Revision
		}
	}
	revisions := s.acknowledged(name)
	for i, revision := range revisions {
		if keys := keysOf(i); stored[keys[0]] != revision || stored[keys[len(keys)-1]] != revision {
			lost++
		}
	}
	s.t.Logf("the %s lost %d of %d acknowledged writes", name, lost, len(revisions))
	return lost
}
