package provision

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"phonond/client/endpoint"
	"phonond/cluster/config"
	"phonond/cmd/phononctl/backup/nightly"
)

const (
	configFile = "phonond.yaml"
	ctlFile    = endpoint.SettingsFile
	hostsFile  = endpoint.HostsFile
)

// nodeConfig returns the configuration file of a node.
func (p *plan) nodeConfig(n node) []byte {
	settings := map[string]string{
		"data_dir":           "/var/lib/phonond",
		"resp.listen":        n.addressOn("0.0.0.0"),
		"resp.password_file": installDir + "/password",
		"resp.tls.cert":      installDir + "/resp.crt",
		"resp.tls.key":       installDir + "/resp.key",
		"cluster.name":       p.Cluster,
		"cluster.listen":     "0.0.0.0:" + config.ClusterPort,
		"cluster.advertise":  n.Hosts[0],
		"cluster.tls.cert":   installDir + "/node.crt",
		"cluster.tls.key":    installDir + "/node.key",
		"cluster.tls.ca":     installDir + "/cluster-ca.crt",
		"gossip.listen":      "0.0.0.0:7946",
		"gossip.keys_file":   installDir + "/gossip.keys",
		"http.listen":        "0.0.0.0:8379",
	}
	maps.Copy(settings, p.Settings)
	maps.DeleteFunc(settings, func(key, _ string) bool { return strings.HasPrefix(key, backupPrefix) })
	for key, addr := range map[string]string{"resp.advertise": n.ClientAddress, sentinelAdvertise: n.SentinelAddress} {
		if addr != "" {
			settings[key] = addr
		}
	}

	var b bytes.Buffer
	fmt.Fprintf(&b, "node: %q\nregion: %q\nregions:\n", n.ID, n.Region)
	for _, region := range p.regions() {
		fmt.Fprintf(&b, "  %q: %s\n", region, p.list(region, func(n node) string { return n.Hosts[0] }))
	}
	for _, key := range slices.Sorted(maps.Keys(settings)) {
		fmt.Fprintf(&b, "%s: %q\n", key, settings[key])
	}
	return append([]byte(header(b.Bytes())+"\n"), b.Bytes()...)
}

// generatedConfigs are the files that start with a [header].
var generatedConfigs = []string{configFile, nightly.SettingsFile}

// header returns the first line of a configuration file. Its checksum detects manual edits, which the next run
// would overwrite.
func header(body []byte) string {
	sum := sha256.Sum256(body)
	return fmt.Sprintf(`# Do not edit: "phonond init --set SETTING=VALUE" changes this file. Checksum %x`, sum[:6])
}

// edited reports whether a configuration file was edited since init wrote it, ignoring line endings.
func edited(text []byte) bool {
	first, body, _ := bytes.Cut(bytes.ReplaceAll(text, []byte("\r\n"), []byte("\n")), []byte("\n"))
	return string(first) != header(body)
}

// list formats one address per node of a region as a list that is valid JSON and YAML.
func (p *plan) list(region string, address func(node) string) string {
	var items []string
	for _, n := range p.Nodes {
		if n.Region == region {
			items = append(items, strconv.Quote(address(n)))
		}
	}
	return "[" + strings.Join(items, ", ") + "]"
}

// clientHosts returns the RESP addresses by region, as JSON.
func (p *plan) clientHosts() []byte {
	var lines []string
	for _, region := range p.regions() {
		lines = append(lines, fmt.Sprintf("  %q: %s", region, p.list(region, node.clientAddr)))
	}
	return []byte("{\n" + strings.Join(lines, ",\n") + "\n}\n")
}

// needsClientCerts reports whether nodes accept only clients with a certificate.
func (p *plan) needsClientCerts() bool { return p.Settings["resp.tls.client_ca"] != "" }

// ctlConfig returns the connection settings for the node self, which is listed first. For a client, self is
// the zero node.
func (p *plan) ctlConfig(self node) []byte {
	var addrs []string
	if self.ID != "" {
		addrs = append(addrs, self.addressOn("127.0.0.1"))
	}
	for _, n := range p.Nodes {
		if self.ID == "" {
			addrs = append(addrs, n.clientAddr())
		} else if n.ID != self.ID { // a translated address often does not work from inside
			addrs = append(addrs, n.internalAddr())
		}
	}
	text := "addr=" + strings.Join(addrs, ",") + "\ncacert=clients-ca.crt\npassword-file=password\n"
	if p.needsClientCerts() {
		text += "cert=client.crt\nkey=client.key\n"
	}
	return []byte(text)
}

// checkNodeDir does what "phonond config check" would do if the files of dir were installed.
func checkNodeDir(dir string, existing config.DataCheck) (warnings []string, err error) {
	path := filepath.Join(dir, configFile)
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}

	// The configuration names files in installDir, where they are not yet. So check a temporary copy that names those
	// in dir, and translate the paths in the messages back.
	moved := path + ".check"
	quoted := strconv.Quote(dir + "/") // paths in the file are quoted too
	relocated := bytes.ReplaceAll(text, []byte(installDir+"/"), []byte(quoted[1:len(quoted)-1]))
	if err := os.WriteFile(moved, relocated, 0o600); err != nil {
		return nil, err
	}

	warnings, err = config.Check([]string{"--config", moved}, nil, existing)
	err = errors.Join(err, checkBackupConfig(dir))
	names := strings.NewReplacer(moved, configFile, dir, installDir)
	for i, w := range warnings {
		warnings[i] = names.Replace(w)
	}
	if err != nil {
		err = errors.New(names.Replace(err.Error()))
	}
	return warnings, errors.Join(err, os.Remove(moved))
}
