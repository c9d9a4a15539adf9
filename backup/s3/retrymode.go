package s3

import (
	"context"
	"fmt"
	"os"
	"regexp"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/config"
)

var legacyModePattern = regexp.MustCompile(`(?im)^([ \t]*retry_mode[ \t]*[=:][ \t]*["']?)legacy`)

// loadConfig is config.LoadDefaultConfig, but also takes files with the retry mode "legacy". The AWS CLI has that mode, and
// the SDK refuses all settings that name it, even if it is given a retryer. So it is shown "standard" instead.
func loadConfig(ctx context.Context, options ...func(*config.LoadOptions) error) (aws.Config, error) {
	configFile, credentialsFile := sharedFiles()
	for _, file := range []struct {
		path    string
		replace func([]string) config.LoadOptionsFunc
	}{{configFile, config.WithSharedConfigFiles}, {credentialsFile, config.WithSharedCredentialsFiles}} {
		content := readRegular(file.path)
		if !legacyModePattern.Match(content) {
			continue
		}
		pipe, name, err := pipeOf(legacyModePattern.ReplaceAll(content, []byte("${1}standard")))
		if err != nil {
			return aws.Config{}, fmt.Errorf("remove retry_mode from %s: %w", file.path, err)
		}
		defer pipe.Close()
		options = append(options, file.replace([]string{name}))
	}
	return config.LoadDefaultConfig(ctx, options...)
}

// readRegular returns nothing for a file that cannot be read, or only once. readProfile reports the former.
func readRegular(path string) []byte {
	info, err := os.Stat(path)
	if err != nil || !info.Mode().IsRegular() {
		return nil
	}
	content, _ := os.ReadFile(path)
	return content
}

// pipeOf gives content a file name, without putting its secrets on a disk. The caller closes the pipe.
func pipeOf(content []byte) (_ *os.File, name string, _ error) {
	r, w, err := os.Pipe()
	if err != nil {
		return nil, "", err
	}
	go func() {
		defer w.Close()
		_, _ = w.Write(content) // It fails once nobody reads.
	}()
	name = fmt.Sprint("/dev/fd/", r.Fd())
	if _, err := os.Stat(name); err != nil { // The SDK would skip it silently.
		_ = r.Close()
		return nil, "", err
	}
	return r, name, nil
}
