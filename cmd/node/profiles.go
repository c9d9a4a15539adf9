package node

import (
	"net/http"
	"runtime/pprof"
	"strconv"
	"strings"
)

const profilesPath = "/debug/pprof/"

// serveProfile serves /debug/pprof with the handlers of net/http/pprof, if the program imports it, and
// otherwise only the runtime's named profiles. An import here would publish profiles on the
// http.DefaultServeMux of every program that embeds a node.
func serveProfile(w http.ResponseWriter, r *http.Request) {
	get := r.Clone(r.Context())
	get.Method = http.MethodGet // The handlers are registered for GET, but go tool pprof also posts.
	if h, pattern := http.DefaultServeMux.Handler(get); strings.HasPrefix(strings.TrimPrefix(pattern, "GET "), profilesPath) {
		h.ServeHTTP(w, r)
		return
	}
	name, ok := strings.CutPrefix(r.URL.Path, profilesPath)
	if !ok {
		http.NotFound(w, r)
		return
	}
	profile := pprof.Lookup(name)
	if profile == nil {
		http.Error(w, "unknown profile; for the index, CPU profiles and traces, the program must import net/http/pprof", http.StatusNotFound)
		return
	}
	debug, _ := strconv.Atoi(r.FormValue("debug")) // 0 is the binary format
	_ = profile.WriteTo(w, debug)                  // The client has left.
}
