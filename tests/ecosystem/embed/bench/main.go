// Command bench runs the programs etcd and hawser of its own directory in turns, and prints their medians
// with the spread of their ratios.
package main

import (
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"slices"

	"example.com/outside/probe"
)

func main() {
	runs := flag.Int("runs", 11, "runs of each program; flags after -- are theirs")
	stored := flag.Int("stored", 0, "restart on a directory with so many keys, instead of starting on an empty one")
	flag.Parse()
	if *runs < 1 {
		log.Fatal("-runs must be at least 1")
	}
	dir := filepath.Dir(probe.Must(os.Executable()))
	values := map[string]map[string][]float64{"etcd": {}, "hawser": {}}
	data := probe.Must(os.MkdirTemp("", "embed"))
	defer os.RemoveAll(data)
	run := func(program string, args ...string) []byte {
		cmd := exec.Command(filepath.Join(dir, program), append([]string{"-dir", filepath.Join(data, program)}, args...)...)
		cmd.Stderr = os.Stderr
		return probe.Must(cmd.Output())
	}
	var figures []probe.Figure
	for i := range *runs {
		for _, program := range []string{"etcd", "hawser"} {
			if *stored == 0 {
				probe.Must(0, os.RemoveAll(filepath.Join(data, program)))
			} else if i == 0 {
				run(program, "-fill", fmt.Sprint(*stored))
			}
			probe.Must(0, json.Unmarshal(run(program, flag.Args()...), &figures))
			for _, f := range figures {
				values[program][f.Name] = append(values[program][f.Name], f.Value)
			}
		}
	}
	fmt.Println("| | etcd | Hawser | Ratio |\n|---|---|---|---|")
	for _, f := range figures {
		printRow(f.Name, values["etcd"][f.Name], values["hawser"][f.Name])
	}
	size := func(program string) float64 {
		return float64(probe.Must(os.Stat(filepath.Join(dir, program))).Size()) / (1 << 20)
	}
	added := func(program string) []float64 { return []float64{size(program) - size("client")} }
	printRow("Added to a stripped binary that has the client, MiB", added("etcd"), added("hawser"))
}

// printRow prints the medians of a figure and of its ratios within rounds, with the spread of those.
func printRow(name string, etcd, hawser []float64) {
	ratios := make([]float64, len(etcd))
	for round := range ratios {
		ratios[round] = hawser[round] / etcd[round]
	}
	spread := ""
	if len(ratios) > 1 {
		spread = fmt.Sprintf(" (%.2f–%.2f)", slices.Min(ratios), slices.Max(ratios))
	}
	fmt.Printf("| %s | %.1f | %.1f | %.2fx%s |\n", name, probe.Median(etcd), probe.Median(hawser), probe.Median(ratios), spread)
}
