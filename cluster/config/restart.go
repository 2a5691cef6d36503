package config

import "slices"

// notByRestart lists the settings for which a restart is pointless: they apply only at bootstrap or to one start,
// serve only to find the cluster, or are reloaded.
var notByRestart = []string{
	"regions", "witness_regions", "survival_goal", "default_placement", "placement_rules", "resp.users_file",
	"log.level", "resp.password_file", "gossip.keys_file", "resp.tls.key", "cluster.tls.key", "cluster.tls.ca",
	"resp.trusted_networks", "resp.trusted_user", "finish_upgrade",
}

// switchedByRestart lists the settings that a running node can change, but not turn on or off.
var switchedByRestart = []string{
	"resp.password", "resp.tls.cert", "resp.tls.client_ca", "cluster.tls.cert", "gossip.keys",
}

// AwaitingRestart returns the settings of next that a node started with c can apply only by restarting.
func (c *Config) AwaitingRestart(next *Config) (keys []string) {
	running := c.withoutMirrorCredentials().settings()
	for i, s := range next.withoutMirrorCredentials().settings() {
		was := running[i].value.String()
		is := s.value.String()
		reloaded := slices.Contains(switchedByRestart, s.Key) && was != "" && is != ""
		if was != is && !reloaded && !slices.Contains(notByRestart, s.Key) {
			keys = append(keys, s.Key)
		}
	}
	return keys
}

// withoutMirrorCredentials returns a copy of c without the mirror settings that are reloaded.
func (c *Config) withoutMirrorCredentials() *Config {
	bare := *c
	bare.Mirror = Mirrors{}
	for region, m := range c.Mirror {
		m.Username = ""
		m.Password = ""
		m.PasswordFile = ""
		m.TLS = MirrorTLS{}
		bare.Mirror[region] = m
	}
	return &bare
}
