package embed_test

import (
	"fmt"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/embed"
	"github.com/hawser-kv/hawser/embed/embedtest"
)

func TestADirectCallGetsAWholePageBeyondTheBudget(t *testing.T) {
	const keys = 18
	client := embedtest.Start(t, func(c *embed.Config) { c.Flags = append(c.Flags, "--max-response-bytes=16777216") }).Client()
	value := strings.Repeat("v", 1<<20)
	for i := range keys {
		if _, err := client.Put(t.Context(), fmt.Sprint("k", i), value); err != nil {
			t.Fatal(err)
		}
	}
	page, err := client.Get(t.Context(), "k", clientv3.WithPrefix(), clientv3.WithLimit(keys+1))
	if err != nil {
		t.Fatal(err)
	}
	if len(page.Kvs) != keys || page.More || string(page.Kvs[keys-1].Value) != value {
		t.Errorf("%d keys, more %t", len(page.Kvs), page.More)
	}
}
