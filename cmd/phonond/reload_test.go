package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"phonond/cluster/shared/pki"
)

// Rotating the RESP certificate and password must not disconnect existing clients.
func TestServerReloadsCertificateAndPassword(t *testing.T) {
	if testing.Short() {
		t.Skip("takes several seconds")
	}
	dir, port := t.TempDir(), freeDevPort(t)
	file := func(name string) string { return filepath.Join(dir, name) }
	put := func(name, text string) {
		if err := os.WriteFile(file(name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	certify := func() {
		a, _, err := pki.Open(file("ca"), "clients", pki.For(time.Hour))
		if err == nil {
			err = a.Server(file("resp"), []string{"127.0.0.1"}, pki.For(time.Hour))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	certify()
	put("password", "first\n")
	ctx, end := context.WithCancel(t.Context())
	ended := make(chan int, 1)
	go func() {
		ended <- run(ctx, []string{
			"server", "--node=a", "--region=east", "--regions=east=" + loopback(port+clusterPorts),
			"--data-dir=" + file("data"), "--disk-reserve=0",
			"--resp-listen=" + loopback(port), "--cluster-listen=" + loopback(port+clusterPorts),
			"--gossip-listen=" + loopback(port+gossipPorts), "--http-listen=off",
			"--resp-tls-cert=" + file("resp.crt"), "--resp-tls-key=" + file("resp.key"),
			"--resp-password-file=" + file("password"),
		}, nil, io.Discard, t.Output())
	}()
	defer func() {
		end()
		if code := <-ended; code != 0 {
			t.Errorf("exit code %d", code)
		}
	}()

	roots := x509.NewCertPool()
	pem, err := os.ReadFile(file("ca.crt"))
	if err != nil || !roots.AppendCertsFromPEM(pem) {
		t.Fatal(err)
	}
	// login opens a new connection and returns the serial number of the server's certificate.
	login := func(password string) (*redis.Client, string, error) {
		serial := ""
		client := redis.NewClient(&redis.Options{
			Addr:        loopback(port),
			Password:    password,
			MaxRetries:  -1,
			DialTimeout: time.Minute,
			ReadTimeout: time.Minute,
			TLSConfig: &tls.Config{RootCAs: roots, VerifyConnection: func(s tls.ConnectionState) error {
				serial = s.PeerCertificates[0].SerialNumber.String()
				return nil
			}},
		})
		t.Cleanup(func() { client.Close() })
		err := client.Ping(ctx).Err()
		return client, serial, err
	}
	eventually := func(what string, cond func() error) {
		t.Helper()
		for by := time.Now().Add(time.Minute); ; time.Sleep(20 * time.Millisecond) {
			if err := cond(); err == nil {
				return
			} else if time.Now().After(by) {
				t.Fatalf("waited for %s: %v", what, err)
			}
		}
	}
	var early *redis.Client
	eventually("the node", func() (err error) {
		early, _, err = login("first")
		if err == nil {
			err = early.Set(ctx, "k", "v", 0).Err()
		}
		return err
	})
	_, before, err := login("first")
	if err != nil {
		t.Fatal(err)
	}

	certify()
	put("password", "second\r\nfirst\r\n")
	eventually("the second password", func() error { _, _, err := login("second"); return err })
	if _, after, err := login("first"); err != nil || after == before {
		t.Errorf("login with the old password: %v; certificate serial = %s, want a new one", err, after)
	}
	put("password", "second\n")
	eventually("the old password to be rejected", func() error {
		if _, _, err := login("first"); err == nil {
			return errors.New("it is accepted")
		}
		return nil
	})
	if err := early.Get(ctx, "k").Err(); err != nil {
		t.Errorf("GET on the existing connection: %v", err)
	}

	// A node with a corrupt key file keeps running, but reports that it must not be restarted.
	for _, damaged := range []bool{false, true} {
		if damaged {
			put("resp.key", "cut off")
		}
		status, err := early.Do(ctx, "PHONON.STATUS").Result()
		// the failure appears twice: as a warning, and as a reason not to restart the node
		if n := strings.Count(fmt.Sprint(status), "config check fails on node a"); err != nil || damaged != (n == 2) {
			t.Errorf("corrupt key = %v: PHONON.STATUS = %v, %v", damaged, status, err)
		}
	}
}
