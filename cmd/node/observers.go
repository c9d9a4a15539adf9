package node

import (
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/proxy"
	"github.com/hawser-kv/hawser/proxy/audit"
)

// configureObservers gives a server the audit log and the tracing that the flags ask for.
func configureObservers(sc *proxy.Config, c *config.Config) error {
	if t := c.Tracing; t.Enabled {
		sc.Tracing = proxy.TracingConfig{Address: t.Address, ServiceName: t.ServiceName, InstanceID: t.InstanceID, SamplesPerMillion: t.SamplesPerMillion}
	}
	if c.Audit.Path == "" {
		return nil
	}
	file, err := c.Audit.File()
	if err != nil {
		return err
	}
	sc.Audit = audit.Config{Open: audit.Destination(file, sc.Logger), Reads: c.Audit.Reads}
	return nil
}
