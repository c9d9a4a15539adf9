package pki

import (
	"errors"
	"fmt"
	"net/url"
	"path/filepath"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/internal/textfile"
)

// growFromOne prepares the step from a single node to several. That node has had nobody to ask, and would bootstrap an
// empty cluster after the loss of its disk. So all nodes become the first ones, which bootstrap only together.
// It updates shared, and returns the changes of the files, and the node whose configuration is among them.
func (d *Directory) growFromOne(shared settings, peerURLs []string) (changes []change, changed []Node, _ error) {
	first := shared["join"].Value
	all := slices.Compact(slices.Sorted(slices.Values(append([]string{first}, peerURLs...))))
	if strings.Contains(first, ",") || len(all) == 1 {
		return nil, nil, nil
	}
	join := strings.Join(all, ",")
	for _, server := range d.servers {
		path := filepath.Join(d.root, server, ConfigFile)
		if !exists(path) {
			continue
		}
		s, err := readSettings(path)
		if err != nil {
			return nil, nil, err
		}
		knowsOthers := func(key string) bool { return s[key].Value != "" || len(s[key].Content) > 0 }
		if s[peerURLKey].Value != first || slices.ContainsFunc([]string{"join", "initial-cluster", "discovery-srv", "discovery-endpoints"}, knowsOthers) {
			continue
		}
		text, err := withSettings(path, "join", join)
		if err != nil {
			return nil, nil, err
		}
		peerURL, err := url.Parse(first)
		if err := errors.Join(err, config.CheckFile(d.relative(path), text)); err != nil {
			return nil, nil, err
		}
		changes = append(changes, change{path, text})
		changed = append(changed, Node{Name: server, Hosts: []string{peerURL.Hostname()}})
	}
	path := filepath.Join(d.operator, settingsFile)
	text, err := withSettings(path, "join", join)
	shared["join"] = yaml.Node{Kind: yaml.ScalarNode, Value: join}
	return append(changes, change{path, text}), changed, err
}

// withSettings returns a file of settings with some keys set, each followed by its value. It keeps the order of the
// others, and the comments.
func withSettings(path string, keysAndValues ...string) ([]byte, error) {
	text, err := textfile.Read(path, maxFileBytes)
	if err != nil {
		return nil, err
	}
	var document yaml.Node
	if err := yaml.Unmarshal(text, &document); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	for pair := range slices.Chunk(keysAndValues, 2) {
		setValue(document.Content[0], pair[0], pair[1]) // readSettings has found a mapping.
	}
	return yaml.Marshal(&document)
}

func setValue(mapping *yaml.Node, key, value string) {
	for i := 0; i < len(mapping.Content); i += 2 {
		if mapping.Content[i].Value == key {
			mapping.Content[i+1].SetString(value)
			return
		}
	}
	mapping.Content = append(mapping.Content, &yaml.Node{Kind: yaml.ScalarNode, Value: key}, &yaml.Node{Kind: yaml.ScalarNode, Value: value})
}
