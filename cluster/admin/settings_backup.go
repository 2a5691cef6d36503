package admin

// ConfigValues returns those of the cluster's settings that CONFIG SET has stored. The others mark operations in
// progress, and mean nothing to another cluster.
func ConfigValues(settings map[string]string) map[string]string {
	names := []string{notifySetting}
	for _, p := range new(encodingLimits).params() {
		names = append(names, p.Name)
	}
	values := map[string]string{}
	for _, name := range names {
		if value, ok := settings[name]; ok {
			values[name] = value
		}
	}
	return values
}
