// Command informer runs client-go's informers on the RoleBindings of one namespace, and cuts their connections
// at random points while objects are added. For each line of its input, it prints their states as a JSON array.
// It ends with its input.
package main

import (
	"bufio"
	"context"
	"crypto/sha256"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"strings"
	"sync/atomic"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/metadata"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/client-go/util/connrotation"
)

// maxUncut is the most objects that one watch adds before its connection is cut.
const maxUncut = 1000

var roleBindings = schema.GroupVersionResource{Group: "rbac.authorization.k8s.io", Version: "v1", Resource: "rolebindings"}

// informer has a connection of its own.
type informer struct {
	cache.SharedInformer
	cuts, lists atomic.Int64
}

type state struct {
	Objects int
	// Digest is the SHA-256 of the sorted UIDs.
	Digest      string
	Cuts, Lists int64
}

func start(config rest.Config, namespace string, random *rand.Rand) *informer {
	dialer := connrotation.NewDialer(new(net.Dialer).DialContext)
	config.Dial = dialer.DialContext
	client := metadata.NewForConfigOrDie(&config).Resource(roleBindings).Namespace(namespace)
	in := new(informer)
	in.SharedInformer = cache.NewSharedInformer(&cache.ListWatch{
		ListWithContextFunc: func(ctx context.Context, o metav1.ListOptions) (runtime.Object, error) {
			in.lists.Add(1)
			return client.List(ctx, o)
		},
		WatchFuncWithContext: func(ctx context.Context, o metav1.ListOptions) (watch.Interface, error) {
			w, err := client.Watch(ctx, o)
			if err != nil {
				return nil, err
			}
			// A watch that begins with a list is not cut before the bookmark that ends the list.
			listing, left := o.SendInitialEvents != nil, 1+random.IntN(maxUncut)
			if listing {
				in.lists.Add(1)
			}
			return watch.Filter(w, func(e watch.Event) (watch.Event, bool) {
				if left == 0 {
					return e, false // It was on its way when the connection was cut.
				}
				if listing = listing && e.Type != watch.Bookmark; !listing && e.Type == watch.Added {
					if left--; left == 0 {
						in.cuts.Add(1)
						dialer.CloseAll()
					}
				}
				return e, true
			}), nil
		},
	}, new(metav1.PartialObjectMetadata), 0)
	go in.RunWithContext(context.Background())
	return in
}

func (in *informer) state() state {
	var uids []string
	for _, o := range in.GetStore().List() {
		uids = append(uids, string(o.(metav1.Object).GetUID()))
	}
	slices.Sort(uids)
	return state{len(uids), fmt.Sprintf("%x", sha256.Sum256([]byte(strings.Join(uids, "")))), in.cuts.Load(), in.lists.Load()}
}

func main() {
	kubeconfig := flag.String("kubeconfig", "", "file with the server's address and credentials")
	namespace := flag.String("namespace", "", "namespace of the RoleBindings")
	count := flag.Uint64("informers", 1, "number of informers")
	seed := flag.Uint64("seed", 0, "seed of the points at which connections are cut")
	flag.Parse()
	config, err := clientcmd.BuildConfigFromFlags("", *kubeconfig)
	if err != nil {
		log.Fatal(err)
	}
	var informers []*informer
	for i := range *count {
		informers = append(informers, start(*config, *namespace, rand.New(rand.NewPCG(*seed, i))))
	}
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		var states []state
		for _, in := range informers {
			states = append(states, in.state())
		}
		if err := json.NewEncoder(os.Stdout).Encode(states); err != nil {
			log.Fatal(err)
		}
	}
}
