package node

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"runtime"
	"runtime/pprof"
	"strings"
	"time"

	"github.com/prometheus/common/expfmt"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// collectTimeout is how long another member may take, apart from its CPU profile.
const collectTimeout = 30 * time.Second

// Diagnose implements proxy.Cluster.
func (p placementAdmin) Diagnose(ctx context.Context, r *adminpb.DiagnoseRequest) (*adminpb.DiagnoseResponse, error) {
	if r.NodeId == 0 || r.NodeId == p.NodeID {
		return p.process.collectDiagnostics(ctx, r.CpuSeconds), nil
	}
	req, resp := &adminpb.CollectRequest{ClusterId: p.ClusterID, CpuSeconds: r.CpuSeconds}, &adminpb.DiagnoseResponse{}
	if err := p.call(ctx, r.NodeId, adminpb.Diagnostics_Collect_FullMethodName, req, resp, collectTimeout+time.Duration(r.CpuSeconds)*time.Second); err != nil {
		return nil, status.Errorf(codes.Unavailable, "hawser: node %x does not answer: %v", r.NodeId, err)
	}
	return resp, nil
}

// Collect implements adminpb.DiagnosticsServer.
func (s peerServer) Collect(ctx context.Context, r *adminpb.CollectRequest) (*adminpb.DiagnoseResponse, error) {
	if err := placementpb.CheckCluster(s.core.ClusterID, r.ClusterId); err != nil {
		return nil, err
	}
	return s.n.collectDiagnostics(ctx, min(r.CpuSeconds, adminpb.MaxProfileSeconds)), nil
}

// collectDiagnostics describes this process. No file may hold a value or a secret, so there is no
// log, environment or command line, and no stack dump with function arguments.
func (n *process) collectDiagnostics(ctx context.Context, cpuSeconds uint32) *adminpb.DiagnoseResponse {
	resp := &adminpb.DiagnoseResponse{}
	add := func(name string, write func(io.Writer) error) {
		var content bytes.Buffer
		file := &adminpb.DiagnosticFile{Name: name}
		if err := write(&content); err != nil {
			file.Error = strings.ToValidUTF8(err.Error(), "?")
		} else {
			file.Content = content.Bytes()
		}
		resp.Files = append(resp.Files, file)
	}
	add("version.txt", func(w io.Writer) error {
		_, err := fmt.Fprintf(w, "%+v\nCPUs: %d, GOMAXPROCS: %d\n", config.ThisBuild(), runtime.NumCPU(), runtime.GOMAXPROCS(0))
		return err
	})
	add("flags.txt", func(w io.Writer) error {
		_, err := io.WriteString(w, n.cfg.Describe())
		return err
	})
	add("metrics.txt", n.writeMetrics)
	add("goroutines.txt", func(w io.Writer) error { return pprof.Lookup("goroutine").WriteTo(w, 1) })
	add("heap.pprof", func(w io.Writer) error { return pprof.Lookup("heap").WriteTo(w, 0) })
	if cpuSeconds > 0 {
		add("cpu.pprof", func(w io.Writer) error { return profileCPU(ctx, w, time.Duration(cpuSeconds)*time.Second) })
	}
	return resp
}

func (n *process) writeMetrics(w io.Writer) error {
	// As at /metrics, one failing collector does not hide the others.
	families, err := n.metrics.Registry().Gather()
	if len(families) == 0 {
		return err
	}
	for _, family := range families {
		if _, err := expfmt.MetricFamilyToText(w, family); err != nil {
			return err
		}
	}
	return nil
}

func profileCPU(ctx context.Context, w io.Writer, length time.Duration) error {
	if pprof.StartCPUProfile(w) != nil {
		return errors.New("another CPU profile is running; try again later")
	}
	defer pprof.StopCPUProfile()
	background.Sleep(ctx, length)
	return ctx.Err()
}
