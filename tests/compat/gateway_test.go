package compat

import (
	"encoding/base64"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/genproto/googleapis/api/annotations"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/etcdtools"
)

func startGatewayPair(t *testing.T, ranges ...string) *gatewayPair {
	t.Helper()
	settings := ReadSettings(t)
	servers := [2]Server{Etcd{}.Start(t), settings.Target.Start(t)}
	var keys [][]byte
	for _, key := range ranges {
		keys = append(keys, []byte(key))
	}
	if err := servers[1].Split(deadline.Context(t), keys); err != nil {
		t.Fatal(err)
	}
	return newGatewayPair(t, servers)
}

// b64 is a key or a value as JSON has it.
func b64(s string) string { return base64.StdEncoding.EncodeToString([]byte(s)) }

// gatewayPaths returns all paths of the gateway: what the definition of the API says, and those of the services that etcd defines
// beside it.
func gatewayPaths(t *testing.T) []string {
	paths := []string{
		"/v3/lock/lock", "/v3/lock/unlock", "/v3/election/campaign", "/v3/election/proclaim", "/v3/election/leader",
		"/v3/election/observe", "/v3/election/resign",
	}
	services := pb.File_rpc_proto.Services()
	for i := range services.Len() {
		methods := services.Get(i).Methods()
		for j := range methods.Len() {
			rule, ok := proto.GetExtension(methods.Get(j).Options(), annotations.E_Http).(*annotations.HttpRule)
			if !ok || rule == nil {
				continue // RangeStream
			}
			for _, binding := range append(rule.AdditionalBindings, rule) {
				paths = append(paths, binding.GetPost())
			}
		}
	}
	if len(paths) < 50 {
		t.Fatalf("only %d paths: %v", len(paths), paths)
	}
	return paths
}

// TestGatewayAnswersAsEtcds sends the same to both gateways (etcd/G1 to etcd/G4): every path, with what is right and what is not.
func TestGatewayAnswersAsEtcds(t *testing.T) {
	t.Parallel()
	p := startGatewayPair(t, "b", "k/5")
	put := func(key, value string) {
		p.same("/v3/kv/put", fmt.Sprintf(`{"key":%q,"value":%q}`, b64(key), b64(value)))
	}
	for i := range 10 {
		put(fmt.Sprintf("k/%d", i), strings.Repeat("v", i))
	}
	for _, step := range []struct {
		path, body string
		local      []string
	}{
		// What is read of a request.
		{path: "/v3/kv/put", body: `{"key":"a2V5","value":"dmFsdWU=","prev_kv":true}`},
		{path: "/v3/kv/put", body: `{"key":"a2V5","value":"dmFsdWU=","prevKv":true}`},
		{path: "/v3/kv/put", body: `{"key":"a2V5","value":"-_-_","prevKv":true}`}, // base64 for URLs
		{path: "/v3/kv/put", body: `{"key":"a2V5","value":"YQ"}`},                 // without padding
		{path: "/v3/kv/put", body: `{"key":"a2V5","value":"!"}`},
		{path: "/v3/kv/put", body: `{"key":"a2V5","lease":"12"}`},
		{path: "/v3/kv/put", body: `{"key":"a2V5","lease":12}`},
		{path: "/v3/kv/put", body: `{"key":"a2V5","lease":"twelve"}`},
		{path: "/v3/kv/put", body: `{"key":"a2V5","lease":99999999999999999999}`},
		{path: "/v3/kv/put", body: `{"key":"a2V5","unknown":{"a":[1,null]},"value":null}`},
		{path: "/v3/kv/put", body: `{"key":"a2V5","key":"a2V5"}`},
		{path: "/v3/kv/put", body: `{"key":"a2V5"} and more`},
		{path: "/v3/kv/put", body: `{"key":"a2V5"`},
		{path: "/v3/kv/put", body: `["a2V5"]`},
		{path: "/v3/kv/put", body: `"a2V5"`},
		{path: "/v3/kv/put", body: `null`},
		{path: "/v3/kv/put", body: `{}`},
		{path: "/v3/kv/put", body: ``},
		{path: "/v3/kv/put", body: "\x00\xff"},
		{path: "/v3/kv/put", body: `{"key":"a2V5","value":"` + b64(strings.Repeat("v", 1600_000)) + `"}`}, // more than etcd writes
		{path: "/v3/kv/put", body: `{"key":"a2V5","value":"` + b64(strings.Repeat("v", 3<<20)) + `"}`},    // more than gRPC takes
		{path: "/v3beta/kv/range", body: `{"key":"a2V5"}`},
		{path: "/v3alpha/kv/range", body: `{"key":"a2V5"}`},
		{path: "/v3/kv/range/", body: `{"key":"a2V5"}`},
		{path: "/v3/kv/nothing", body: `{}`},
		{path: "/v3/", body: `{}`},

		{path: "/v3/kv/range", body: `{"key":"ay8=","range_end":"azA=","limit":3}`},
		{path: "/v3/kv/range", body: `{"key":"ay8=","rangeEnd":"azA=","limit":"3","sortOrder":"DESCEND","sort_target":"KEY"}`},
		{path: "/v3/kv/range", body: `{"key":"ay8=","range_end":"azA=","sort_order":2,"sort_target":4,"keys_only":true}`},
		{path: "/v3/kv/range", body: `{"key":"ay8=","range_end":"azA=","sort_order":"SIDEWAYS"}`},
		{path: "/v3/kv/range", body: `{"key":"ay8=","range_end":"azA=","sort_order":17}`},
		{path: "/v3/kv/range", body: `{"key":"ay8=","range_end":"azA=","countOnly":true,"serializable":true}`},
		{path: "/v3/kv/range", body: `{"key":"bm9uZQ=="}`},
		{path: "/v3/kv/range", body: `{"key":"ay8=","revision":"1000000"}`},
		{path: "/v3/kv/txn", body: `{"compare":[{"key":"a2V5","target":"VERSION","result":"GREATER","version":"0"}],
			"success":[{"request_put":{"key":"a2V5","value":"MQ=="}},{"request_range":{"key":"a2V5"}}],"failure":[{"request_delete_range":{"key":"a2V5"}}]}`},
		{path: "/v3/kv/txn", body: `{"compare":[{"key":"a2V5","target":3,"result":3,"value":"MQ=="}],"success":[{"requestDeleteRange":{"key":"a2V5","prevKv":true}}],
			"failure":[{"requestTxn":{"failure":[{"requestRange":{"key":"YQ==","rangeEnd":"AA=="}}]}}]}`},
		{path: "/v3/kv/txn", body: `{"compare":[{"key":"a2V5","target":"VALUE","value":"MQ==","version":"1"}]}`}, // two of one
		{path: "/v3/kv/txn", body: `{"success":[{}]}`},
		{path: "/v3/kv/txn", body: `{"success":[{"request_put":{"key":"eA=="}},{"request_put":{"key":"eA=="}}]}`},
		{path: "/v3/kv/txn", body: ``},
		{path: "/v3/kv/deleterange", body: `{"key":"ay8=","range_end":"ay81","prev_kv":true}`},
		{path: "/v3/kv/compaction", body: `{"revision":"5","physical":true}`},
		{path: "/v3/kv/compaction", body: `{"revision":"5"}`},
		{path: "/v3/kv/range", body: `{"key":"ay8=","revision":"3"}`},

		{path: "/v3/lease/grant", body: `{"TTL":"600","ID":"7"}`},
		{path: "/v3/lease/grant", body: `{"TTL":900,"ID":8,"ttl":5,"id":9}`}, // the last two are no names
		{path: "/v3/lease/grant", body: `{"TTL":"600","ID":"7"}`},
		{path: "/v3/kv/put", body: `{"key":"bGVhc2Vk","lease":"7"}`},
		{path: "/v3/lease/keepalive", body: `{"ID":"7"}`},
		{path: "/v3/lease/keepalive", body: `{"ID":"7"} {"ID":12345}
			{"ID":"7"}`},
		{path: "/v3/lease/keepalive", body: `{"ID":"7"} {"ID":`},
		{path: "/v3/lease/keepalive", body: ``},
		{path: "/v3/lease/timetolive", body: `{"ID":"7","keys":true}`, local: []string{"TTL"}},
		{path: "/v3/kv/lease/timetolive", body: `{"ID":"9"}`},
		{path: "/v3/lease/leases", body: `{}`},
		{path: "/v3/kv/lease/leases", body: ``},
		{path: "/v3/lease/revoke", body: `{"ID":"7"}`},
		{path: "/v3/kv/lease/revoke", body: `{"ID":"7"}`},

		{path: "/v3/cluster/member/list", body: `{}`, local: []string{"ID", "peerURLs", "clientURLs"}},
		{path: "/v3/cluster/member/list", body: `{"linearizable":true}`, local: []string{"ID", "peerURLs", "clientURLs"}},
		{path: "/v3/maintenance/alarm", body: `{"action":"GET"}`},
		{path: "/v3/maintenance/alarm", body: `{"action":"ACTIVATE","alarm":"NOSPACE","memberID":"77"}`},
		{path: "/v3/kv/put", body: `{"key":"a2V5"}`},
		{path: "/v3/maintenance/alarm", body: `{"action":2,"alarm":1,"memberID":77}`},
		{path: "/v3/maintenance/status", body: `{}`, local: []string{"dbSize", "dbSizeInUse", "dbSizeQuota", "leader", "raftIndex", "raftTerm", "raftAppliedIndex", "storageVersion"}},
		{path: "/v3/maintenance/defragment", body: `{}`},
		{path: "/v3/maintenance/hash", body: `{}`, local: []string{"hash"}},
		{path: "/v3/maintenance/hashkv", body: `{}`},
		{path: "/v3/maintenance/transfer-leadership", body: `{"targetID":"1"}`},

		{path: "/v3/lock/lock", body: `{"name":"bG9jaw=="}`, local: []string{"key"}},
		{path: "/v3/lock/lock", body: `{"name":`},
		{path: "/v3/lock/unlock", body: `{"key":"bm9uZQ=="}`},
		{path: "/v3/lock/unlock", body: ``},
		{path: "/v3/election/leader", body: `{"name":"dm90ZQ=="}`},
		{path: "/v3/election/campaign", body: `{"name":"dm90ZQ==","value":"bWU="}`, local: []string{"key", "lease"}},
		{path: "/v3/election/leader", body: `{"name":"dm90ZQ=="}`, local: []string{"key", "lease"}},
		{path: "/v3/election/proclaim", body: `{}`},
		{path: "/v3/election/resign", body: `{}`},
		{path: "/v3/election/observe", body: `{`},

		{path: "/v3/auth/status", body: ``},
		{path: "/v3/auth/enable", body: `{}`},
		{path: "/v3/auth/disable", body: `{}`},
		{path: "/v3/auth/authenticate", body: `{"name":"root","password":"pw"}`},
		{path: "/v3/auth/user/add", body: `{"name":"u","password":"pw"}`},
		{path: "/v3/auth/user/add", body: `{"name":"v","options":{"no_password":true}}`},
		{path: "/v3/auth/user/get", body: `{"name":"u"}`},
		{path: "/v3/auth/user/get", body: `{"name":"nobody"}`},
		{path: "/v3/auth/user/list", body: `{}`},
		{path: "/v3/auth/user/changepw", body: `{"name":"u","password":"other"}`},
		{path: "/v3/auth/role/add", body: `{"name":"r"}`},
		{path: "/v3/auth/role/grant", body: `{"name":"r","perm":{"permType":"READWRITE","key":"a2V5"}}`},
		{path: "/v3/auth/role/grant", body: `{"name":"r","perm":{"perm_type":1,"key":"a2V6"}}`},
		{path: "/v3/auth/role/get", body: `{"role":"r"}`},
		{path: "/v3/auth/role/list", body: `{}`},
		{path: "/v3/auth/role/revoke", body: `{"role":"r","key":"a2V5"}`},
		{path: "/v3/auth/user/grant", body: `{"user":"u","role":"r"}`},
		{path: "/v3/auth/user/revoke", body: `{"name":"u","role":"r"}`},
		{path: "/v3/auth/role/delete", body: `{"role":"r"}`},
		{path: "/v3/auth/user/delete", body: `{"name":"u"}`},
	} {
		p.same(step.path, step.body, step.local...)
	}
	p.same("/v3/cluster/member/add", `{"peerURLs":["nonsense"]}`)
	p.same("/v3/cluster/member/remove", `{"ID":"1"}`)
	p.same("/v3/cluster/member/update", `{"ID":"1","peerURLs":["unix:///nowhere"]}`)
	p.same("/v3/cluster/member/promote", `{"ID":"1"}`)
	p.asked["/v3/maintenance/snapshot"] = true
	if r := p.post(deadline.Context(t), 1, "/v3/maintenance/snapshot", `{}`, nil); !strings.HasPrefix(r.text, "200 OK") || !strings.Contains(r.text, `"blob"`) {
		t.Errorf("/v3/maintenance/snapshot: %.200s", r.text)
	}
	// What Hawser does not have (README).
	for path, body := range map[string]string{
		"/v3/maintenance/downgrade": `{"action":"CANCEL"}`,
	} {
		p.asked[path] = true
		if r := p.post(deadline.Context(t), 1, path, body, nil); !strings.HasPrefix(r.text, "501 Not Implemented, application/json") || !strings.Contains(r.text, `"code":12`) {
			t.Errorf("%s: %s", path, r.text)
		}
		if r := p.post(deadline.Context(t), 0, path, body, nil); strings.HasPrefix(r.text, "404 Not Found") && strings.Contains(r.text, `"Not Found"`) {
			t.Errorf("%s: etcd has no such path", path)
		}
	}
	for _, path := range gatewayPaths(t) {
		if !p.asked[path] && path != "/v3/watch" { // TestGatewayStreamsAsEtcds
			t.Errorf("%s was not asked for", path)
		}
	}
	if slices.Contains(gatewayPaths(t), "/v3/kv/rangestream") {
		t.Error("RangeStream has a path")
	}
}

// TestWebAccessAsEtcds: both answer pages of the same origins, and refuse the same names of hosts (etcd/H1, etcd/H2).
func TestWebAccessAsEtcds(t *testing.T) {
	t.Parallel()
	flags := []string{"--cors=http://a:81,https://b:82", "--host-whitelist=127.0.0.1,db.example"}
	p := newGatewayPair(t, [2]Server{etcdServer{etcdtools.StartEtcd(t, flags...)}, Hawser{Flags: flags}.Start(t)})
	seen := map[int]int{}
	for _, host := range []string{"", "db.example", "db.example:1", "evil.example", "evil.example:2379"} {
		for _, origin := range []string{"", "http://a:81", "http://a", "https://b:82", "null"} {
			for _, method := range []string{http.MethodGet, http.MethodPost, http.MethodOptions} {
				var got [2]string
				for i, endpoint := range p.endpoint {
					r, err := http.NewRequestWithContext(deadline.Context(t), method, "http://"+endpoint+"/v3/kv/range", strings.NewReader(`{"key":"YQ=="}`))
					if err != nil {
						t.Fatal(err)
					}
					r.Host = host
					if origin != "" {
						r.Header.Set("Origin", origin)
					}
					response, err := http.DefaultClient.Do(r)
					if err != nil {
						t.Fatal(err)
					}
					response.Body.Close()
					seen[response.StatusCode]++
					got[i] = fmt.Sprint(response.Status, response.Header["Access-Control-Allow-Origin"], response.Header["Access-Control-Allow-Methods"], response.Header["Access-Control-Allow-Headers"])
				}
				if got[0] != got[1] {
					t.Errorf("%s, host %q, origin %q: etcd %s, hawser %s", method, host, origin, got[0], got[1])
				}
			}
		}
	}
	if seen[200] == 0 || seen[421] == 0 || seen[501] == 0 {
		t.Errorf("answers: %v", seen)
	}
}
