// Command client measures the server at the URL in its argument. Its size is that of a program with
// etcd's client and no server.
package main

import (
	"flag"

	"example.com/outside/probe"
	clientv3 "go.etcd.io/etcd/client/v3"
)

func main() {
	probe.Main(func(string) (*clientv3.Client, func()) {
		client := probe.Must(clientv3.NewFromURL(flag.Arg(0)))
		return client, func() { client.Close() }
	})
}
