package layering

import (
	"go/ast"
	"path"
	"slices"
	"strings"
	"testing"
)

// A node may run in another program's process, so only a main package changes what the process shares.
func TestLibrariesLeaveTheProcessAlone(t *testing.T) {
	forbidden := map[string]string{
		"signal": "Notify NotifyContext Ignore Reset", "debug": "SetGCPercent SetMemoryLimit SetMaxThreads FreeOSMemory", "runtime": "GC",
		"os": "Exit Setenv Chdir", "syscall": "Setrlimit Umask", "unix": "Setrlimit Umask", "http": "Handle HandleFunc", "expvar": "Publish",
		"grpclog": "SetLoggerV2", "experimental": "SetDefaultBufferPool", "raft": "SetLogger", "zap": "ReplaceGlobals RedirectStdLog L S",
		"otel": "SetTracerProvider SetTextMapPropagator SetErrorHandler SetLogger", "prometheus": "Register MustRegister",
		"encoding": "RegisterCodec RegisterCodecV2",
	}
	allowed := map[string]string{
		"internal/logging": "Exit",
		"range/transport":  "RegisterCodecV2", // under a name of its own
		// An embedded node does not run the tasks that call it.
		"range/compactor": "FreeOSMemory",
	}
	for _, f := range goFiles(t) {
		if f.isTest || f.syntax.Name.Name == "main" || strings.HasPrefix(f.name, "tests/") {
			continue
		}
		for _, spec := range f.syntax.Imports {
			if slices.Contains([]string{`"flag"`, `"net/http/pprof"`}, spec.Path.Value) {
				t.Errorf("%s: import %s only in cmd/hawser", f.position(spec), spec.Path.Value)
			}
		}
		ast.Inspect(f.syntax, func(n ast.Node) bool {
			if s, ok := n.(*ast.SelectorExpr); ok && allowed[path.Dir(f.name)] != s.Sel.Name {
				if pkg, ok := s.X.(*ast.Ident); ok && slices.Contains(strings.Fields(forbidden[pkg.Name]), s.Sel.Name) {
					t.Errorf("%s: %s.%s affects programs that embed Hawser: move it to cmd/hawser", f.position(s), pkg.Name, s.Sel.Name)
				}
			}
			return true
		})
	}
}
