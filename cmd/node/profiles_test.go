package node

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestRecordingsNeedNoImportOfPprof(t *testing.T) {
	for name, magic := range map[string]string{"profile": "\x1f\x8b", "trace": "go 1."} {
		w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, profilesPath+name+"?seconds=0.01", nil)
		if _, pattern := http.DefaultServeMux.Handler(r); pattern != "" {
			t.Fatal("this test's program imports net/http/pprof")
		}
		if serveProfile(w, r); w.Code != http.StatusOK || !strings.HasPrefix(w.Body.String(), magic) {
			t.Errorf("%s: %d %.80q", name, w.Code, w.Body)
		}
	}
}
