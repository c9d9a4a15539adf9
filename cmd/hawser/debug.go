package main

import (
	"archive/tar"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proxy/inspect"
)

func debugCommand(a *app) *cobra.Command {
	cmd := group("debug", "Collect diagnostics", "")
	b := &debugBundle{env: a.newEnv(cmd), files: make(map[string][]byte), names: make(pseudonyms)}
	bundle := &cobra.Command{
		Use:   "bundle [FILE]",
		Short: "Save the status, settings, metrics and profiles of all nodes in one archive",
		Long: `Save the status, settings, events, usage and traffic of the cluster, and the metrics and profiles
of all nodes, in a .tar.gz archive. FILE must not exist; the default is hawser-debug-TIME.tar.gz.
The archive holds no values or secrets, and keys, users and tenants have pseudonyms. It does hold
the addresses of servers and clients. What cannot be collected is listed in its errors.txt.`,
		Args: cobra.MaximumNArgs(1),
		RunE: b.run,
	}
	bundle.Flags().Uint32Var(&b.cpuSeconds, "cpu-seconds", 5, "length of the CPU profiles; 0 for none")
	cmd.AddCommand(bundle)
	return cmd
}

func (b *debugBundle) run(cmd *cobra.Command, args []string) error {
	if b.cpuSeconds > adminpb.MaxProfileSeconds {
		return failf(exitUsage, "--cpu-seconds must be at most %d", adminpb.MaxProfileSeconds)
	}
	ctx, name := cmd.Context(), "hawser-debug-"+time.Now().UTC().Format("20060102-150405")+".tar.gz"
	if len(args) > 0 {
		name = args[0]
	}
	if _, err := os.Lstat(name); err == nil {
		return failf(exitUsage, "%s exists; choose another name", name)
	}
	nodes, err := ask(ctx, b.env, (*admin).ListNodes, &adminpb.ListNodesRequest{})
	if err != nil {
		return err
	}
	b.collect(ctx, nodes)
	defer b.writingFiles()()
	if ctx.Err() != nil {
		return failf(exitInterrupted, "interrupted; no file was written")
	}
	file, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	if err := errors.Join(b.write(file), file.Close()); err != nil {
		return errors.Join(err, os.Remove(name))
	}
	for _, missing := range b.missing {
		fmt.Fprintln(b.stderr, "Not collected:", missing)
	}
	b.out.line("Wrote %s", config.PlainText(name))
	return nil
}

// debugBundle is `debug bundle`, and its archive in the making.
type debugBundle struct {
	env
	cpuSeconds uint32

	calls sync.WaitGroup

	mu      sync.Mutex
	files   map[string][]byte
	missing []string
	names   pseudonyms
}

// add stores a file, or notes why it is missing.
func (b *debugBundle) add(name string, content []byte, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if err != nil {
		b.missing = append(b.missing, config.PlainText(name+": "+b.names.text(status.Convert(err).Message())))
		return
	}
	b.files[name] = content
}

// addJSON stores an answer with pseudonyms in place of its keys and names.
func (b *debugBundle) addJSON(name string, m proto.Message, err error) {
	var content []byte
	if err == nil {
		m = proto.Clone(m)
		b.mu.Lock()
		err = b.names.message(m.ProtoReflect())
		b.mu.Unlock()
	}
	if err == nil {
		content, err = protojson.MarshalOptions{Multiline: true, UseProtoNames: true, EmitDefaultValues: true}.Marshal(m)
	}
	b.add(name, content, err)
}

// addAnswer starts an admin call whose answer becomes a file.
func addAnswer[Req any, Resp proto.Message](ctx context.Context, b *debugBundle, name string, method adminCall[Req, Resp], req Req) {
	b.calls.Go(func() {
		resp, err := ask(ctx, b.env, method, req)
		b.addJSON(name, resp, err)
	})
}

// collect asks all servers at once, so that their profiles cover the same seconds.
func (b *debugBundle) collect(ctx context.Context, nodes *adminpb.ListNodesResponse) {
	b.addJSON("nodes.json", nodes, nil)
	addAnswer(ctx, b, "status.json", (*admin).ClusterStatus, &adminpb.ClusterStatusRequest{})
	addAnswer(ctx, b, "settings.json", (*admin).GetSettings, &adminpb.GetSettingsRequest{})
	addAnswer(ctx, b, "ranges.json", (*admin).ListRanges, &adminpb.ListRangesRequest{})
	addAnswer(ctx, b, "range-map.json", (*admin).RangeMap, &adminpb.RangeMapRequest{})
	addAnswer(ctx, b, "jobs.json", (*admin).ListJobs, &adminpb.ListJobsRequest{})
	addAnswer(ctx, b, "upgrade.json", (*admin).UpgradeStatus, &adminpb.UpgradeStatusRequest{})
	addAnswer(ctx, b, "events.json", (*admin).ListEvents, &adminpb.ListEventsRequest{Limit: inspect.MaxListedEvents})
	addAnswer(ctx, b, "top.json", (*admin).Top, &adminpb.TopRequest{Order: adminpb.TopRequest_ORDER_WORK, Limit: 100, WindowSeconds: 60})
	for _, n := range nodes.Nodes {
		b.calls.Go(func() { b.addServer(ctx, fmt.Sprintf("nodes/%s-%x", fileName(n.Name), n.NodeId), n.NodeId) })
	}
	if !slices.ContainsFunc(nodes.Nodes, func(n *adminpb.NodeInfo) bool { return n.NodeId == b.conn.srv.nodeID }) {
		b.calls.Go(func() { b.addServer(ctx, "proxy", 0) })
	}
	b.calls.Wait()
	// Measuring the usage is work, which must not show in the profiles.
	addAnswer(ctx, b, "usage.json", (*admin).Usage, &adminpb.UsageRequest{Depth: 3})
	b.calls.Wait()
	slices.Sort(b.missing)
	if len(b.missing) > 0 {
		b.files["errors.txt"] = []byte(strings.Join(b.missing, "\n") + "\n")
	}
}

func (b *debugBundle) addServer(ctx context.Context, dir string, nodeID uint64) {
	ctx, cancel := context.WithTimeout(ctx, 2*b.conn.srv.timeout+time.Duration(b.cpuSeconds)*time.Second)
	defer cancel()
	resp, err := b.conn.srv.Diagnose(ctx, &adminpb.DiagnoseRequest{NodeId: nodeID, CpuSeconds: b.cpuSeconds})
	if err != nil {
		b.add(dir, nil, err)
	}
	for _, f := range resp.GetFiles() {
		var failure error
		if f.Error != "" {
			failure = errors.New(f.Error)
		}
		b.add(dir+"/"+fileName(f.Name), f.Content, failure)
	}
}

var unsafeInFileName = regexp.MustCompile(`^[.-]|[^A-Za-z0-9._-]`)

// fileName makes one harmless path element of a name that a user or server chose.
func fileName(name string) string {
	name = unsafeInFileName.ReplaceAllString(name, "_")
	if name == "" {
		return "unnamed"
	}
	return name[:min(len(name), 64)]
}

func (b *debugBundle) write(w io.Writer) error {
	compressed := gzip.NewWriter(w)
	archive := tar.NewWriter(compressed)
	now := time.Now().Truncate(time.Second)
	for _, name := range slices.Sorted(maps.Keys(b.files)) {
		content := b.files[name]
		if err := archive.WriteHeader(&tar.Header{Name: "hawser-debug/" + name, Mode: 0o600, Size: int64(len(content)), ModTime: now}); err != nil {
			return err
		}
		if _, err := archive.Write(content); err != nil {
			return err
		}
	}
	return errors.Join(archive.Close(), compressed.Close())
}
