package embed

import (
	"testing"
	"time"

	_ "go.etcd.io/etcd/server/v3/embed" // Both servers must initialize in one binary.
	"k8s.io/apiserver/pkg/storage"
	"k8s.io/apiserver/pkg/storage/feature"

	"github.com/hawser-kv/hawser/embed/embedtest"
)

func TestKubernetesUsesTheInProcessClient(t *testing.T) {
	checker := feature.DefaultFeatureSupportChecker
	checker.CheckClient(t.Context(), embedtest.Start(t).Client(), storage.RequestWatchProgress)
	for limit, tick := time.After(time.Minute), time.Tick(10*time.Millisecond); !checker.Supports(storage.RequestWatchProgress); {
		select {
		case <-limit:
			t.Fatal("Kubernetes did not detect the support of progress requests")
		case <-tick:
		}
	}
}
