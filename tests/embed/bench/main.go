// Command bench runs the programs etcd and hawser of its own directory in turns, and prints their medians.
package main

import (
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"

	"example.com/outside/probe"
)

func main() {
	runs := flag.Int("runs", 7, "runs of each program; flags after -- are theirs")
	flag.Parse()
	if *runs < 1 {
		log.Fatal("-runs must be at least 1")
	}
	dir := filepath.Dir(probe.Must(os.Executable()))
	values := map[string]map[string][]float64{"etcd": {}, "hawser": {}}
	var figures []probe.Figure
	for range *runs {
		for _, program := range []string{"etcd", "hawser"} {
			cmd := exec.Command(filepath.Join(dir, program), flag.Args()...)
			cmd.Stderr = os.Stderr
			probe.Must(0, json.Unmarshal(probe.Must(cmd.Output()), &figures))
			for _, f := range figures {
				values[program][f.Name] = append(values[program][f.Name], f.Value)
			}
		}
	}
	row := func(name string, etcd, hawser float64) {
		fmt.Printf("| %s | %.1f | %.1f | %.2f |\n", name, etcd, hawser, hawser/etcd)
	}
	fmt.Println("| | etcd | Hawser | Ratio |\n|---|---|---|---|")
	for _, f := range figures {
		row(f.Name, probe.Median(values["etcd"][f.Name]), probe.Median(values["hawser"][f.Name]))
	}
	size := func(program string) float64 {
		return float64(probe.Must(os.Stat(filepath.Join(dir, program))).Size()) / (1 << 20)
	}
	row("Added to a stripped binary that has the client, MiB", size("etcd")-size("client"), size("hawser")-size("client"))
}
