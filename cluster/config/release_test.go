package config

import (
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"
)

// Configuration files written for the first release must mean the same in this one.
func TestReleasedConfigFilesKeepTheirMeaning(t *testing.T) {
	mirror := Mirror{
		Addresses:    []string{"redis.east.example.com", "10.0.0.9:6380"},
		Username:     "phonond",
		Password:     "m1",
		PasswordFile: "mirror-password",
		TLS:          MirrorTLS{Enabled: true, CA: "redis-ca.crt", Cert: "mirror.crt", Key: "mirror.key", ServerName: "redis.example.com"},
		Databases:    map[int]int{1: 0, 2: 3},
		Include:      []string{"User.*", "*.*"},
		Exclude:      []string{"*.tmp"},
		Prefix:       "live:",
		RateLimit:    5000,
	}
	for file, want := range map[string]Config{
		"0.1.0.yaml": {
			Node: "east-a", Region: "east", DataDir: "/var/lib/phonond", LogStore: "wal",
			Regions: Regions{
				{Name: "east", Hosts: []string{"10.0.0.1:7379", "10.0.0.2:7400"}}, {
					Name:  "west",
					Hosts: []string{"10.1.0.1:7379", "10.1.0.2:7379"},
				},
				{Name: "north", Hosts: []string{"10.2.0.1:7379"}},
			},
			WitnessRegions: []string{"north"}, SurvivalGoal: GoalRegion,
			PlacementRules: Rules{{Prefix: "eu:", Region: "west"}, {Prefix: "eu:special:", Region: "east"}},
			RequestTimeout: 7 * time.Second, MaxMemory: 4 << 30, Mirror: Mirrors{"east": mirror},
			RESP: RESP{
				Listen: "0.0.0.0:6400", Advertise: "east-a.example.com", Password: "p1", PasswordFile: "password",
				TLS:        RESPTLS{Cert: "resp.crt", Key: "resp.key", ClientCA: "clients-ca.crt"},
				MaxClients: 2000, IdleTimeout: 5 * time.Minute, OutputBuffer: 16 << 20, PubsubBuffer: 8 << 20, MaxBuffers: 256 << 20,
				WriteTimeout: 30 * time.Second, QueryBuffer: 32 << 20, MaxBulk: 8 << 20, MaxKey: 1 << 10, MaxTracked: 1e6, Debug: "local",
			},
			Cluster: Cluster{
				Name:      "production",
				Listen:    "0.0.0.0:7379",
				Advertise: "10.0.0.1",
				TLS:       ClusterTLS{Cert: "node.crt", Key: "node.key", CA: "cluster-ca.crt"},
			},
			Gossip:   Gossip{Listen: "0.0.0.0:7950", Advertise: "10.0.0.1:7951", Keys: Secrets{testKey}, KeysFile: "gossip.keys"},
			Raft:     Raft{ElectionTimeout: 2 * time.Second},
			Snapshot: Snapshot{Interval: 10 * time.Minute, Entries: 100_000, Bytes: 128 << 20},
			Disk:     Disk{Low: 1 << 30, Reserve: 32 << 20},
			Log:      Log{Level: "warn", Format: "json"},
		},
		// Settings missing from this file keep the first release's defaults. The exceptions are log_store, whose
		// new default, auto, keeps an existing store, and a mirror's include, which widens no existing copy unasked.
		"0.1.0-secrets.yaml": {
			Region: "east", DataDir: "/data", LogStore: LogStoreAuto, Regions: Regions{{Name: "east", Hosts: []string{"127.0.0.1:7379"}}},
			SurvivalGoal: GoalNode, RequestTimeout: 10 * time.Second,
			Mirror: Mirrors{"east": {Addresses: []string{"127.0.0.2"}, Password: "mirror #1", Include: []string{"*"}}},
			RESP: RESP{
				Listen:       "127.0.0.1:6379",
				Password:     "clients: 'all'",
				MaxClients:   10_000,
				OutputBuffer: 32 << 20,
				PubsubBuffer: 32 << 20,
				MaxBuffers:   128 << 20,
				WriteTimeout: time.Minute,
				QueryBuffer:  63 << 20,
				MaxBulk:      16 << 20,
				MaxKey:       64 << 10,
				MaxTracked:   1e6,
				Debug:        "no",
			},
			Cluster:  Cluster{Name: "phonond", Listen: "127.0.0.1:7379"},
			Gossip:   Gossip{Listen: "127.0.0.1:7946", Keys: Secrets{"AAECAwQFBgcICQoLDA0ODw==", testKey}},
			Raft:     Raft{ElectionTimeout: time.Second},
			Snapshot: Snapshot{Interval: 2 * time.Minute, Entries: 65_536, Bytes: 64 << 20},
			Disk:     Disk{Low: 256 << 20, Reserve: 64 << 20},
			Log:      Log{Level: "info", Format: "text"},
		},
	} {
		t.Run(file, func(t *testing.T) {
			path, err := filepath.Abs(filepath.Join("testdata", file))
			if err != nil {
				t.Fatal(err)
			}
			t.Chdir(t.TempDir())
			for name, text := range map[string]string{"password": "p1\n", "mirror-password": "m1\n", "gossip.keys": testKey + "\n"} {
				writeFile(t, name, text, 0o600)
			}
			got, err := Load([]string{"--config", path}, nil)
			if err != nil {
				t.Fatal(err)
			}
			compare(t, "", reflect.ValueOf(want), reflect.ValueOf(*got))
		})
	}
}

// compare reports settings whose values differ. It skips those that are zero in want: they are unset, or newer
// than the release.
func compare(t *testing.T, at string, want, got reflect.Value) {
	t.Helper()
	if want.Kind() != reflect.Struct {
		if !want.IsZero() && !reflect.DeepEqual(want.Interface(), got.Interface()) {
			t.Errorf("%s = %#v, but the release had %#v", strings.TrimPrefix(at, "."), got, want)
		}
		return
	}
	for i := range want.NumField() {
		if f := want.Type().Field(i); f.IsExported() {
			compare(t, at+"."+f.Name, want.Field(i), got.Field(i))
		}
	}
}
