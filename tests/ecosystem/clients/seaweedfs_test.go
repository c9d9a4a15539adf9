//go:build linux

package clients

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/tests/support/ports"
)

// filer is the address of a SeaweedFS filer.
type filer string

// startFiler runs SeaweedFS with its metadata, and the content of small files, in an etcd store.
func startFiler(t *testing.T, weed, store string) (f filer) {
	args := []string{
		"-logtostderr", "server", "-dir=.", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false", "-master.peers=none",
		"-master.volumeSizeLimitMB=256", "-volume.minFreeSpace=64MiB", "-filer", "-filer.saveToFilerLimit=65536", "-filer.localSocket=filer.sock",
	}
	for _, service := range []string{"master", "volume", "filer"} {
		address := ports.Loopback(t)
		grpcPort := portOf(ports.Loopback(t))
		args = append(args, "-"+service+".port="+portOf(address), "-"+service+".port.grpc="+grpcPort)
		t.Cleanup(func() { _ = os.Remove("/tmp/seaweedfs-" + service + "-grpc-" + grpcPort + ".sock") }) // No flag moves it.
		if service == "filer" {
			f = filer(address)
		}
	}
	start(t, weed, "filer.toml", fmt.Sprintf("[etcd]\nenabled = true\nservers = %q\nkey_prefix = \"weed.\"\ntimeout = \"60s\"\n", store), args...)
	eventually(t, func() error {
		_, err := f.call(http.MethodPut, "/ready", []byte("ready"))
		return err
	})
	return f
}

func (f filer) call(method, path string, body []byte) ([]byte, error) {
	request, err := http.NewRequest(method, "http://"+string(f)+path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	request.Header.Set("Accept", "application/json")
	request.Close = true // After a slow request, the filer cancels all later ones on its connection.
	response, err := (&http.Client{Timeout: 5 * time.Minute}).Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if response.StatusCode >= 300 {
		err = fmt.Errorf("%s %s: %s: %.200q", method, path, response.Status, text)
	}
	return text, err
}

// SeaweedFS takes a page with fewer keys than its limit for the last. This directory exceeds the memory of responses.
func TestSeaweedFS(t *testing.T) {
	const files = 1000
	weed := binary(t, "HAWSER_WEED")
	cluster := startHawser(t, 1)
	store := cluster.Client(t, cluster.Members...)
	f := startFiler(t, weed, cluster.Members[0].Client)
	content := func(i int) []byte {
		b := make([]byte, 20<<10)
		_, _ = rand.NewChaCha8([32]byte{byte(i), byte(i >> 8)}).Read(b)
		return b
	}
	wantStored := func(dir string, want int64) {
		t.Helper()
		found, err := store.Get(t.Context(), "weed."+dir, clientv3.WithPrefix(), clientv3.WithCountOnly())
		check(t, err)
		if found.Count != want {
			t.Fatalf("%s has %d keys, want %d", dir, found.Count, want)
		}
	}
	wantListed := func(dir string) {
		t.Helper()
		wantStored(dir, files)
		text, err := f.call(http.MethodGet, fmt.Sprintf("%s/?limit=%d", dir, files), nil)
		check(t, err)
		var list struct {
			Entries []struct {
				FullPath string
				Content  []byte
			}
		}
		check(t, json.Unmarshal(text, &list))
		if len(list.Entries) != files {
			t.Fatalf("%s lists %d of %d files", dir, len(list.Entries), files)
		}
		for i, e := range list.Entries {
			if e.FullPath != fmt.Sprintf("%s/%04d", dir, i) || !bytes.Equal(e.Content, content(i)) {
				t.Fatalf("entry %d is %s with %d bytes, which is not that file", i, e.FullPath, len(e.Content))
			}
		}
	}
	for i := range files {
		_, err := f.call(http.MethodPut, fmt.Sprintf("/old/%04d", i), content(i))
		check(t, err)
	}
	wantListed("/old")

	_, err := f.call(http.MethodPost, "/new?mv.from=/old", nil)
	check(t, err)
	wantListed("/new")
	wantStored("/old", 0)

	_, err = f.call(http.MethodDelete, "/new?recursive=true", nil)
	check(t, err)
	wantStored("/new", 0)
}
