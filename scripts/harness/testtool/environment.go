package testtool

import (
	"os"
	"strings"
)

// userSettings are the prefixes of the variables that point a program to a developer's own cluster or repository. Git
// sets its own while it runs a hook.
var userSettings = []string{"PHONOND_", "PHONONCTL_", "REDISCLI_", "GIT_"}

// Isolate keeps this process and its children from using the developer's settings of phonond, phononctl, redis-cli
// and git. A package whose tests run those programs calls it from TestMain.
func Isolate() {
	for _, variable := range os.Environ() {
		name, _, _ := strings.Cut(variable, "=")
		for _, prefix := range userSettings {
			if strings.HasPrefix(name, prefix) {
				os.Unsetenv(name)
			}
		}
	}
	os.Setenv("PHONONCTL_CONFIG", "none") // this machine may be a node
	os.Setenv("GIT_CONFIG_GLOBAL", os.DevNull)
	os.Setenv("GIT_CONFIG_NOSYSTEM", "1")
}
