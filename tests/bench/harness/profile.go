package harness

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"github.com/hawser-kv/hawser/tests/support/processes"
)

// SaveProfile saves /debug/pprof/query of a member that has --enable-pprof. Collecting it takes d.
func SaveProfile(ctx context.Context, m *processes.Member, query string, d time.Duration, file string) error {
	ctx, cancel := context.WithTimeout(ctx, d+30*time.Second)
	defer cancel()
	status, profile, err := m.Get(ctx, "/debug/pprof/"+query)
	if err != nil {
		return err
	}
	if status != http.StatusOK {
		return fmt.Errorf("profile of %s: status %d", m.Name, status)
	}
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		return err
	}
	return os.WriteFile(file, []byte(profile), 0o644)
}
