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
		text, err := withSetting(path, "join", join)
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
	text, err := withSetting(path, "join", join)
	shared["join"] = yaml.Node{Kind: yaml.ScalarNode, Value: join}
	return append(changes, change{path, text}), changed, err
}

// withSetting returns a file of settings with one value set. It keeps the order of the others, and the comments.
func withSetting(path, key, value string) ([]byte, error) {
	text, err := textfile.Read(path, maxFileBytes)
	if err != nil {
		return nil, err
	}
	var document yaml.Node
	if err := yaml.Unmarshal(text, &document); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	pairs := document.Content[0] // readSettings has found a mapping.
	for i := 0; i < len(pairs.Content); i += 2 {
		if pairs.Content[i].Value == key {
			pairs.Content[i+1].SetString(value)
			return yaml.Marshal(&document)
		}
	}
	pairs.Content = append(pairs.Content, &yaml.Node{Kind: yaml.ScalarNode, Value: key}, &yaml.Node{Kind: yaml.ScalarNode, Value: value})
	return yaml.Marshal(&document)
}
