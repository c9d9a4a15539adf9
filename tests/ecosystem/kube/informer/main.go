// Command informer runs client-go's informer on the ConfigMaps of one namespace, and prints a line for each
// thing that it does. It ends with its standard input.
//
// Usage: informer URL CA-FILE TOKEN NAMESPACE
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"
)

func main() {
	if len(os.Args) != 5 {
		log.Fatal("usage: informer URL CA-FILE TOKEN NAMESPACE")
	}
	client := dynamic.NewForConfigOrDie(&rest.Config{Host: os.Args[1], TLSClientConfig: rest.TLSClientConfig{CAFile: os.Args[2]}, BearerToken: os.Args[3]})
	configMaps := client.Resource(schema.GroupVersionResource{Version: "v1", Resource: "configmaps"}).Namespace(os.Args[4])
	informer := cache.NewSharedInformer(&cache.ListWatch{
		ListWithContextFunc: func(ctx context.Context, o metav1.ListOptions) (runtime.Object, error) {
			fmt.Println("list")
			return configMaps.List(ctx, o)
		},
		WatchFuncWithContext: func(ctx context.Context, o metav1.ListOptions) (watch.Interface, error) {
			fmt.Println("watch")
			return configMaps.Watch(ctx, o)
		},
	}, new(unstructured.Unstructured), 0)
	report := func(event string, object any) {
		if u, ok := object.(*unstructured.Unstructured); ok {
			fmt.Println(event, u.GetName(), u.GetUID(), u.Object["data"])
		}
	}
	_, err := informer.AddEventHandler(cache.ResourceEventHandlerFuncs{
		AddFunc:    func(object any) { report("add", object) },
		UpdateFunc: func(_, object any) { report("update", object) },
		DeleteFunc: func(object any) { report("delete", object) },
	})
	if err != nil {
		log.Fatal(err)
	}
	go informer.RunWithContext(context.Background())
	_, _ = io.Copy(io.Discard, os.Stdin)
}
