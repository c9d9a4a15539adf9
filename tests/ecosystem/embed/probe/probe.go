// Package probe measures an embedded server from within its process.
package probe

import (
	"context"
	"crypto/rand"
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

const valueBytes = 256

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
	idle := flag.Duration("idle", time.Second, "pause before memory is measured")
	keys := flag.Int("keys", 500, "keys to put once and to get twenty times")
	dir := flag.String("dir", "", "data directory")
	fill := flag.Int("fill", 0, "only store so many keys")
	flag.Parse()
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Minute)
	defer cancel()

	began := time.Now()
	client, stop := start(*dir)
	defer stop()
	value := strings.Repeat("v", valueBytes)
	Must(client.Put(ctx, "first", value))
	startMillis := time.Since(began).Seconds() * 1e3
	if *fill > 0 {
		store(ctx, client, *fill)
		return
	}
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

// store writes keys with random values, in transactions of the largest default size.
func store(ctx context.Context, client *clientv3.Client, keys int) {
	var ops []clientv3.Op
	value := make([]byte, valueBytes)
	for i := range keys {
		Must(rand.Read(value))
		if ops = append(ops, clientv3.OpPut(fmt.Sprintf("stored/%09d", i), string(value))); len(ops) == 128 || i == keys-1 {
			Must(client.Txn(ctx).Then(ops...).Commit())
			ops = nil
		}
	}
}
