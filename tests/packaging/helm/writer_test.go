package helm

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// writer puts new keys through Services for as long as a test runs, and remembers the acknowledged ones.
type writer struct {
	release *release
	stop    func()

	mu sync.Mutex
	// revisions has that of each acknowledged key.
	revisions map[string]int64
	// acknowledged counts by Service.
	acknowledged map[string]int
	failed       int
}

func startWriter(r *release, services ...string) *writer {
	w := &writer{release: r, revisions: map[string]int64{}, acknowledged: map[string]int{}}
	ctx, cancel := context.WithCancel(r.t.Context())
	var running sync.WaitGroup
	for _, service := range services {
		w.acknowledged[service] = 0
	}
	for _, service := range services {
		cfg := r.config(service)
		running.Go(func() {
			for n := 0; pause(ctx, pollInterval); {
				err := withClient(ctx, cfg, func(ctx context.Context, c *clientv3.Client) error {
					for range 40 {
						n++
						key := fmt.Sprintf("/written/%d/%s/%d", n%10, service, n)
						put, err := c.Put(ctx, key, key)
						if err != nil {
							return err
						}
						w.mu.Lock()
						w.revisions[key] = put.Header.Revision
						w.acknowledged[service]++
						w.mu.Unlock()
						pause(ctx, 20*time.Millisecond)
					}
					return nil
				})
				if err != nil && ctx.Err() == nil {
					w.mu.Lock()
					w.failed++
					w.mu.Unlock()
				}
			}
		})
	}
	w.stop = func() { cancel(); running.Wait() }
	r.t.Cleanup(func() {
		w.stop()
		r.t.Logf("%d writes were acknowledged, and %d attempts failed", len(w.revisions), w.failed)
	})
	return w
}

// verify waits for another write through each Service, and then finds all writes through each pod.
func (w *writer) verify() {
	t := w.release.t
	t.Helper()
	w.mu.Lock()
	for service := range w.acknowledged {
		w.acknowledged[service] = 0
	}
	w.mu.Unlock()
	await(t, func() error {
		w.mu.Lock()
		defer w.mu.Unlock()
		for service, count := range w.acknowledged {
			if count == 0 {
				return errors.New("no write succeeds through " + service)
			}
		}
		return nil
	})
	w.findAll(w.release)
}

// findAll reads the acknowledged writes through each pod of a release.
func (w *writer) findAll(r *release) {
	r.t.Helper()
	w.mu.Lock()
	want := maps.Clone(w.revisions)
	w.mu.Unlock()
	for _, p := range r.pods() {
		var got *clientv3.GetResponse
		r.do(p.Spec.Hostname+"."+p.Spec.Subdomain, func(ctx context.Context, c *clientv3.Client) (err error) {
			got, err = c.Get(ctx, "/written/", clientv3.WithPrefix())
			return err
		})
		missing := maps.Clone(want)
		for _, kv := range got.Kvs {
			if key := string(kv.Key); want[key] == kv.ModRevision && slices.Equal(kv.Value, kv.Key) {
				delete(missing, key)
			}
		}
		if len(missing) > 0 {
			r.t.Fatalf("%s lacks %d of %d acknowledged writes", p.Metadata.Name, len(missing), len(want))
		}
	}
}
