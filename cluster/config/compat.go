package config

// Up to 0.1.0: there was no HTTP port, so stored data (configuration files) may use its default address for another
// listener.

// legacyYieldHTTPPort turns the HTTP port off if another listener has its default address.
func (c *Config) legacyYieldHTTPPort() {
	for _, addr := range []string{c.RESP.Listen, c.Cluster.Listen, c.Gossip.Listen} {
		if c.HTTP.Listen == httpDefault && overlap(addr, httpDefault) {
			c.HTTP.Listen = Off
		}
	}
}
