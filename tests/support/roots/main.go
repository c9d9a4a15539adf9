// Command roots calls the API of embed and embedtest, so that deadcode counts what they use as alive. It is never run.
package main

import (
	"context"
	"fmt"

	"github.com/hawser-kv/hawser/embed"
	"github.com/hawser-kv/hawser/embed/embedtest"
)

func main() {
	// deadcode takes the exported methods of a printed value as called.
	fmt.Println(embed.ConfigFromFile(""))
	fmt.Println(embed.Start(context.Background(), embed.NewConfig()))
	fmt.Println(embedtest.Start(nil), embedtest.StartCluster(nil, 0))
}
