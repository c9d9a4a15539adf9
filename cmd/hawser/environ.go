package main

import "strings"

// lookupEnv returns a variable of an environment as of os.Environ.
func lookupEnv(environ []string, name string) string {
	for _, kv := range environ {
		if key, value, ok := strings.Cut(kv, "="); ok && key == name {
			return value
		}
	}
	return ""
}
