package config

import (
	"fmt"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

func (c *Config) labelOption() option {
	return repeatable(listOption("label", "KEY=VALUE, a property of this member for placement rules; may be repeated", &c.Labels, func(labels []string) error {
		_, err := placementpb.ParseNodeLabels(labels)
		return err
	}))
}

// repeatable lets each use of a flag add to its list.
func repeatable(o option) option {
	o.repeatable = true
	return o
}

// ApplyLabels gives a member the zone and the labels of a valid configuration.
func (c *Config) ApplyLabels(n *placementpb.Node) {
	labels, _ := placementpb.ParseNodeLabels(c.Labels) // Validate reports the error.
	n.Zone = c.Zone
	n.ChangeLabels(labels)
}

// checkLabels checks --label together with --zone.
func (c *Config) checkLabels() error {
	var n placementpb.Node
	c.ApplyLabels(&n)
	if c.Zone != "" && n.Zone != c.Zone {
		return fmt.Errorf("--zone=%s and --label=zone=%s differ; remove one of them", c.Zone, n.Zone)
	}
	if count := len(n.AllLabels()); count > placementpb.MaxLabels {
		return fmt.Errorf("--label: %d labels with the zone are more than the limit of %d", count, placementpb.MaxLabels)
	}
	return nil
}
