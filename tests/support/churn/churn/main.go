// Command churn runs package churn against a server until it is signalled, for tests in other
// modules and by hand:
//
//	churn HOST:PORT [SPLIT_KEY...]
package main

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/churn"
)

func main() {
	if len(os.Args) < 2 {
		fmt.Fprintln(os.Stderr, "usage: churn HOST:PORT [SPLIT_KEY...]")
		os.Exit(2)
	}
	if err := run(os.Args[1], os.Args[2:]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(endpoint string, keys []string) error {
	conn, err := grpc.NewClient(endpoint, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return err
	}
	defer conn.Close()
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	driver := churn.New(adminpb.NewAdminClient(conn), uint64(time.Now().UnixNano()))
	for _, key := range keys {
		driver.Offer([]byte(key))
	}
	err = driver.Run(ctx)
	fmt.Println(driver.Counts())
	return err
}
