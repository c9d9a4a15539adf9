package node

import (
	"context"
	"errors"
	"io"
	"net/http"
	"os"
	"runtime"
	"runtime/pprof"
	"runtime/trace"
	"strconv"
	"strings"
	"time"

	"github.com/hawser-kv/hawser/internal/background"
)

const profilesPath = "/debug/pprof/"

// mutexSampling is etcd's: the mutex profile records one in so many contentions.
const mutexSampling = 5

// enableMutexProfile leaves a rate alone that the program has set.
func enableMutexProfile() {
	if runtime.SetMutexProfileFraction(-1) == 0 {
		runtime.SetMutexProfileFraction(mutexSampling)
	}
}

// serveProfile serves /debug/pprof with the handlers of net/http/pprof, if the program imports it, and
// otherwise only CPU profiles, traces and the runtime's named profiles. An import here would publish profiles
// on the http.DefaultServeMux of every program that embeds a node.
func serveProfile(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path == profilesPath+"cmdline" {
		_, _ = io.WriteString(w, os.Args[0]) // The arguments may hold secrets, and this path needs no login.
		return
	}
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
	switch name {
	case "profile":
		serveRecording(w, r, 30*time.Second, profileCPU)
		return
	case "trace":
		serveRecording(w, r, time.Second, traceExecution)
		return
	}
	profile := pprof.Lookup(name)
	if profile == nil {
		http.Error(w, "unknown profile; for the index, the program must import net/http/pprof", http.StatusNotFound)
		return
	}
	debug, _ := strconv.Atoi(r.FormValue("debug")) // 0 is the binary format
	_ = profile.WriteTo(w, debug)                  // The client has left.
}

// serveRecording records for the request's seconds, or else for length.
func serveRecording(w http.ResponseWriter, r *http.Request, length time.Duration, record func(context.Context, io.Writer, time.Duration) error) {
	if given, err := time.ParseDuration(r.FormValue("seconds") + "s"); err == nil && given > 0 {
		length = given
	}
	w.Header().Set("Content-Type", "application/octet-stream")
	if err := record(r.Context(), w, length); err != nil && r.Context().Err() == nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
	}
}

func traceExecution(ctx context.Context, w io.Writer, length time.Duration) error {
	if trace.Start(w) != nil {
		return errors.New("another trace is running; try again later")
	}
	defer trace.Stop()
	background.Sleep(ctx, length)
	return ctx.Err()
}
