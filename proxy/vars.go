package proxy

import (
	"encoding/json"
	"expvar"
	"net/http"
	"os"
	"strconv"
)

// raftStatus is the variable raft.status. It describes the meta group (etcd/S10).
type raftStatus struct {
	ID      string `json:"id"`
	Term    uint64 `json:"term"`
	Commit  uint64 `json:"commit"`
	Lead    string `json:"lead"`
	Applied uint64 `json:"applied"`
}

// serveVars answers /debug/vars. The server's own variables are not published through
// expvar, whose registry is shared by all servers of a process.
func (s *Server) serveVars(w http.ResponseWriter, _ *http.Request) {
	vars := map[string]any{}
	expvar.Do(func(kv expvar.KeyValue) { vars[kv.Key] = json.RawMessage(kv.Value.String()) })
	vars["cmdline"] = os.Args[:1] // The arguments may hold secrets, and this path needs no login.
	meta := s.cfg.Meta
	committed, applied := meta.Indexes()
	vars["raft.status"] = raftStatus{
		ID: strconv.FormatUint(s.cfg.MemberID, 16), Lead: strconv.FormatUint(meta.Leader(), 16),
		Term: meta.Term(), Commit: committed, Applied: applied,
	}
	if _, limit, err := fileDescriptors(); err == nil {
		vars["file_descriptor_limit"] = limit
	}
	body, err := json.Marshal(vars)
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "application/json; charset=utf-8")
	w.Write(body)
}
