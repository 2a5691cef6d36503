//go:build unix

package kubernetes

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"phonond/scripts/harness/kubemanifest"
)

// dnsNames returns the names by which pods in a namespace find a service or pod of the manifest: its full name,
// and those that their search domains complete.
func dnsNames(name, namespace string) []string {
	qualified := name + "." + kubemanifest.Namespace
	names := []string{qualified + ".svc.cluster.local", qualified + ".svc", qualified}
	if namespace == kubemanifest.Namespace {
		names = append(names, name)
	}
	return names
}

func (s *statefulSet) hostsFile() string { return filepath.Join(s.dir, "hosts") }

// writeHosts writes the pods' /etc/hosts, which stands for the cluster's DNS.
func (s *statefulSet) writeHosts() error {
	hosts := "127.0.0.1 localhost\n"
	for _, p := range s.pods {
		hosts += fmt.Sprintln(p.ip, strings.Join(dnsNames(p.name+"."+s.Spec.ServiceName, kubemanifest.Namespace), " "))
	}
	return os.WriteFile(s.hostsFile(), []byte(hosts), 0o644)
}

// dialer connects a client in a namespace to the Service or one of the current pods. The certificate must be valid
// for the name that the client has dialled.
func (s *statefulSet) dialer(namespace string) func(ctx context.Context, network, addr string) (net.Conn, error) {
	service := dnsNames(s.Metadata.Name, namespace)
	pods := map[string]string{}
	for _, p := range s.pods {
		for _, name := range dnsNames(p.name+"."+s.Spec.ServiceName, namespace) {
			pods[name] = p.ip
		}
	}
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		host, port, err := net.SplitHostPort(addr)
		if err != nil {
			return nil, err
		}
		ip, ok := pods[host]
		if slices.Contains(service, host) {
			if ip, err = s.service.pick(); err != nil {
				return nil, err
			}
		} else if !ok {
			return nil, fmt.Errorf("%s does not resolve in the namespace %s", host, namespace)
		}
		d := tls.Dialer{Config: &tls.Config{RootCAs: s.roots, ServerName: host}}
		return d.DialContext(ctx, network, net.JoinHostPort(ip, port))
	}
}
