package embed_test

import (
	"context"
	"fmt"
	"log"
	"os"
	"path/filepath"

	"github.com/hawser-kv/hawser/embed"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

func Example() {
	ctx := context.Background()
	dir, err := os.MkdirTemp("", "example")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)

	cfg := embed.NewConfig()
	cfg.Dir, cfg.LogLevel = dir, "error"
	s, err := embed.Start(ctx, cfg)
	if err != nil {
		log.Fatal(err)
	}
	defer s.Close()

	if _, err := s.Client().Put(ctx, "greeting", "hello"); err != nil {
		log.Fatal(err)
	}
	resp, err := s.Client().Get(ctx, "greeting")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("%s\n", resp.Kvs[0].Value)
	// Output: hello
}

// This server takes its settings from a file, and is administered through its client's connection.
func ExampleConfigFromFile() {
	ctx := context.Background()
	dir, err := os.MkdirTemp("", "example")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)
	path := filepath.Join(dir, "etcd.yaml")
	if err := os.WriteFile(path, []byte("name: edge\nlog-level: error\nlisten-client-urls: http://127.0.0.1:0\n"), 0o600); err != nil {
		log.Fatal(err)
	}

	cfg, err := embed.ConfigFromFile(path)
	if err != nil {
		log.Fatal(err)
	}
	cfg.Dir = filepath.Join(dir, "data")
	s, err := embed.Start(ctx, cfg)
	if err != nil {
		log.Fatal(err)
	}
	defer s.Close()

	resp, err := adminpb.NewAdminClient(s.Client().ActiveConnection()).ListNodes(ctx, &adminpb.ListNodesRequest{})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(resp.Nodes[0].Name)
	// Output: edge
}
