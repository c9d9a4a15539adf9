package s3

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"regexp"
	"strings"

	"github.com/aws/aws-sdk-go-v2/config"
)

// profile is what AWS's shared files seem to say about the chosen profile. The SDK silently skips a
// file, a section or a key that it cannot read, and then turns to Amazon or to another identity. It
// also skips the keys below "s3 =", which only the AWS CLI knows.
type profile struct {
	// keys are in lower case. An indented one is named "parent.child".
	keys map[string]string
	// names are those of the keys, and of the keys in sections that were probably meant as the profile.
	names []string
	// unreadable is why the config file was skipped.
	unreadable error
}

var (
	markPattern    = regexp.MustCompile("^(?:\ufeff|\ufffd\ufffd)") // The two bytes of UTF-16's mark are invalid.
	titlePattern   = regexp.MustCompile(`^\s*\[\s*(?:(profile|services)\s+)?["']?(.*?)["']?\s*\]`)
	settingPattern = regexp.MustCompile(`^(\s*)([\w.-]+)\s*[=:]\s*["']?(.*?)["']?(?:\s+[#;].*)?\s*$`)
)

// sharedFiles returns the paths that the SDK reads.
func sharedFiles() (configFile, credentialsFile string) {
	configFile = cmp.Or(os.Getenv("AWS_CONFIG_FILE"), config.DefaultSharedConfigFiles[0])
	credentialsFile = cmp.Or(os.Getenv("AWS_SHARED_CREDENTIALS_FILE"), config.DefaultSharedCredentialsFiles[0])
	return configFile, credentialsFile
}

// readProfile scans the files that the SDK has read.
func (c *settings) readProfile() (profile, error) {
	p, name := profile{keys: make(map[string]string)}, cmp.Or(c.env.SharedConfigProfile, "default")
	if name != "default" && c.shared.Profile == "" {
		return p, fmt.Errorf("AWS's shared files have no profile %q", name)
	}
	configFile, credentialsFile := sharedFiles()
	for i, path := range []string{configFile, credentialsFile} {
		content, err := os.ReadFile(path)
		_, absent := os.Stat(path) // A service often cannot enter its home directory.
		switch named := path == c.env.SharedConfigFile || path == c.env.SharedCredentialsFile; {
		case named && err != nil && !errors.Is(err, fs.ErrNotExist):
			return p, err
		case i == 0 && (named || absent == nil):
			p.unreadable = err
		}
		if markPattern.Match(content) {
			return p, fmt.Errorf("%s begins with a byte order mark, which AWS's tools cannot read; save it as UTF-8 without one", path)
		}
		p.scan(string(content), name, c.shared.ServicesSectionName)
	}
	return p, nil
}

// scan adds the keys of a profile and of its services section.
func (p *profile) scan(text, name, services string) {
	exact, similar, parent, parentIndent := false, true, "", 0
	for _, line := range strings.FieldsFunc(text, func(c rune) bool { return c == '\r' || c == '\n' }) {
		if m := titlePattern.FindStringSubmatch(line); m != nil && m[1] == "services" {
			exact, similar, parent = m[2] == services, m[2] == services, ""
		} else if m != nil {
			exact, similar, parent = m[2] == name, strings.EqualFold(m[2], name) || m[2] == "DEFAULT", ""
		} else if m := settingPattern.FindStringSubmatch(line); m != nil && similar {
			key := strings.ToLower(m[2])
			if parent != "" && len(m[1]) > parentIndent {
				key = parent + "." + key
			} else if parent, parentIndent = "", len(m[1]); m[3] == "" || m[3][0] == '#' || m[3][0] == ';' {
				parent = key
				continue
			}
			if p.names = append(p.names, key); exact {
				p.keys[key] = m[3]
			}
		}
	}
}
