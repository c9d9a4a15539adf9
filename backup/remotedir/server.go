// Package remotedir lets a recovery read the data directory of a stopped node over HTTP, so that the directory stays on its machine.
//
// It never changes the directory, and serves no file but the engine's. Who may read those is the caller's concern.
package remotedir

import (
	"crypto/rand"
	"encoding/json"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"github.com/hawser-kv/hawser/range/engine"
)

// listingPath has the listing. Each file is below it, at SESSION/NAME.
const listingPath = "/hawser/recovery/v1/"

// listing describes a directory for as long as one server keeps it locked.
type listing struct {
	// Session differs for each server, because the node may have run in between.
	Session string `json:"session"`
	// Files has the size of each file, by its path in the directory.
	Files map[string]int64 `json:"files"`
}

// Handler serves a directory, which must stay open meanwhile.
func Handler(dir *engine.Stopped) (http.Handler, error) {
	files, err := dir.Files()
	if err != nil {
		return nil, err
	}
	l, mux := listing{Session: rand.Text(), Files: files}, http.NewServeMux()
	mux.HandleFunc("GET "+listingPath+"{$}", func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(l) // The client notices a broken answer.
	})
	mux.HandleFunc("GET "+listingPath+"{session}/{name...}", func(w http.ResponseWriter, r *http.Request) {
		name := r.PathValue("name")
		if _, listed := l.Files[name]; !listed || r.PathValue("session") != l.Session {
			http.Error(w, "'hawser recover serve' was restarted, or has no such file", http.StatusGone)
			return
		}
		file, err := os.Open(filepath.Join(dir.Dir(), name))
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		defer file.Close()
		w.Header().Set("Content-Type", "application/octet-stream")
		http.ServeContent(w, r, "", time.Time{}, file)
	})
	return mux, nil
}
