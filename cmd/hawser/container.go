package main

import (
	"os"
	"path"
	"slices"

	"github.com/spf13/pflag"
	"golang.org/x/sys/unix"

	"github.com/hawser-kv/hawser/cmd/config"
)

// imageDataDirVariable is set by the container image, to a directory in its volume.
const imageDataDirVariable = "HAWSER_IMAGE_DATA_DIR"

// withoutProgramName drops a leading "etcd". etcd's image has no entry point, so the commands
// written for it begin with the program.
func withoutProgramName(args []string) []string {
	if len(args) > 0 && path.Base(args[0]) == "etcd" && args[0][0] != '-' {
		return args[1:]
	}
	return args
}

// withImageDefaults adds the container image's defaults to a server's configuration. It also uses the image's data
// directory in place of a default one that cannot be created.
func withImageDefaults(load loadFunc, flags *pflag.FlagSet) loadFunc {
	// This is the image's default argument. Ordinary flags would conflict with ETCD_* variables.
	defaults := flags.Bool("image-defaults", false, "use the container image's defaults for unset variables")
	flags.Lookup("image-defaults").Hidden = true
	return func(environ []string) (config.Config, []string, error) {
		dataDir := lookupEnv(environ, imageDataDirVariable)
		if *defaults && lookupEnv(environ, "ETCD_CONFIG_FILE") == "" {
			if lookupEnv(environ, "ETCD_LISTEN_CLIENT_URLS") == "" {
				environ = withDefault(environ, "ETCD_LISTEN_CLIENT_URLS", "http://0.0.0.0:2379")
				environ = withDefault(environ, "ETCD_ADVERTISE_CLIENT_URLS", "http://127.0.0.1:2379")
			}
			environ = withDefault(environ, "ETCD_DATA_DIR", dataDir)
		}
		c, warnings, err := load(environ)
		if dataDir != "" && c.DataDir == c.Name+".hawser" && cannotCreate(c.DataDir) {
			c.DataDir = dataDir
		}
		return c, warnings, err
	}
}

func withDefault(environ []string, name, value string) []string {
	if lookupEnv(environ, name) != "" {
		return environ
	}
	return append(slices.Clip(environ), name+"="+value)
}

func cannotCreate(dir string) bool {
	_, err := os.Lstat(dir)
	return os.IsNotExist(err) && unix.Access(path.Dir(dir), unix.W_OK) != nil
}
