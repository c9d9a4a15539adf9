package compat

import (
	"fmt"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

// TestTokensAreGoodOnAllNodes: etcd's client sends its requests to all endpoints in turn,
// with the token that one of them gave (etcd/A3).
func TestTokensAreGoodOnAllNodes(t *testing.T) {
	t.Parallel()
	c := processes.Run(t, processes.Options{Binary: HawserBinary(t), Dir: t.TempDir(), Flags: []string{"--bcrypt-cost=4"}})
	open := c.Client(t)
	for _, err := range []error{
		second(open.UserAdd(deadline.Context(t), "root", "pw")), second(open.UserGrantRole(deadline.Context(t), "root", "root")), second(open.AuthEnable(deadline.Context(t))),
	} {
		if err != nil {
			t.Fatal(err)
		}
	}
	client, err := clientv3.New(clientv3.Config{Context: t.Context(), Logger: zap.NewNop(), Endpoints: open.Endpoints(), Username: "root", Password: "pw"})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	for i := range 30 {
		if _, err := client.Put(deadline.Context(t), "k", fmt.Sprint(i)); err != nil {
			t.Fatalf("request %d: %v", i, err)
		}
	}

	answer, err := client.Authenticate(deadline.Context(t), "root", "pw")
	if err != nil {
		t.Fatal(err)
	}
	for _, endpoint := range open.Endpoints() {
		one, err := clientv3.New(clientv3.Config{Context: t.Context(), Logger: zap.NewNop(), Endpoints: []string{endpoint}, Token: answer.Token})
		if err != nil {
			t.Fatal(err)
		}
		defer one.Close()
		if _, err := one.Get(deadline.Context(t), "k"); err != nil {
			t.Errorf("%s: %v", endpoint, err)
		}
	}
}

func second[T any](_ T, err error) error { return err }
