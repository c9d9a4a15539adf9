package harness

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
)

// profile saves CPU profiles of five seconds from each member and proxy, until that stops for the first time.
func (c *Cluster) profile(ctx context.Context, dir string) {
	for _, m := range slices.Concat(c.Members, c.Proxies) {
		go func() {
			for n := 1; ; n++ {
				status, profile, err := m.Get(ctx, "/debug/pprof/profile?seconds=5")
				if err != nil || status != http.StatusOK {
					return
				}
				name := fmt.Sprintf("%s-%s-%03d.pb.gz", filepath.Base(c.Dir), m.Name, n)
				if err := os.WriteFile(filepath.Join(dir, name), []byte(profile), 0o644); err != nil {
					Say("%v", err)
					return
				}
			}
		}()
	}
}
