// Package probe measures an embedded server from within its process.
package probe

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"os"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// Figure is one measurement.
type Figure struct {
	Name  string
	Value float64
}

// Must ends the program on an error.
func Must[T any](v T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return v
}

// Median sorts values and returns the middle one.
func Median(values []float64) float64 {
	slices.Sort(values)
	return values[len(values)/2]
}

// Main measures the server that start returns, and prints its figures as JSON.
func Main(start func(dir string) (_ *clientv3.Client, stop func())) {
	idle := flag.Duration("idle", 2*time.Second, "pause before memory is measured")
	keys := flag.Int("keys", 500, "keys to put once and to get twenty times")
	flag.Parse()
	dir := Must(os.MkdirTemp("", "embed"))
	defer os.RemoveAll(dir)
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Minute)
	defer cancel()

	began := time.Now()
	client, stop := start(dir)
	defer stop()
	value := strings.Repeat("v", 256)
	Must(client.Put(ctx, "first", value))
	startMillis := time.Since(began).Seconds() * 1e3
	<-time.After(*idle)
	var size, resident, mapped float64
	Must(fmt.Sscan(string(Must(os.ReadFile("/proc/self/statm"))), &size, &resident, &mapped))
	pageMiB := float64(os.Getpagesize()) / (1 << 20)

	latency := func(calls int, call func(key string)) float64 {
		micros := make([]float64, calls)
		for i := range micros {
			key := fmt.Sprint("key", i%*keys)
			began := time.Now()
			call(key)
			micros[i] = time.Since(began).Seconds() * 1e6
		}
		return Median(micros)
	}
	get := func(opts ...clientv3.OpOption) float64 {
		return latency(20**keys, func(key string) {
			if kvs := Must(client.Get(ctx, key, opts...)).Kvs; len(kvs) != 1 || string(kvs[0].Value) != value {
				log.Fatalf("%s: got %v", key, kvs)
			}
		})
	}
	Must(0, json.NewEncoder(os.Stdout).Encode([]Figure{
		{"Start to the first put, ms", startMillis},
		{"Idle resident memory, MiB", resident * pageMiB},
		{"The same without mapped files, MiB", (resident - mapped) * pageMiB},
		{"Put, µs", latency(*keys, func(key string) { Must(client.Put(ctx, key, value)) })},
		{"Get, µs", get()},
		{"Serializable get, µs", get(clientv3.WithSerializable())},
	}))
}
