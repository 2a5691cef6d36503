package node

import (
	"encoding/json"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"phonond/cluster/config"
)

func TestNodeRefusesRevocationThatIsOnlyInUsersFile(t *testing.T) {
	const (
		root  = "user root on >r ~* &* +@all\n"
		app   = "user app on >old ~app:* +get +set\n"
		later = "user later on >l ~* +get\n"
	)
	for name, tt := range map[string]struct {
		first, then string // the file at two starts, or "" for none
		cluster     string // the cluster's users
		refused     string // the users that the error names
	}{
		"user removed":            {root + app, root, root + app, "app"},
		"password changed":        {root + app, root + "user app on >new ~app:* +get +set", root + app, "app"},
		"permission removed":      {root + app, root + "user app on >old ~app:* +get", root + app, "app"},
		"user disabled":           {root + app, root + "user app off >old ~app:* +get +set", root + app, "app"},
		"first file":              {"", root + "user default off", "", "default"},
		"cluster changed as well": {root + app, root, root, ""},
		"disabled in the cluster": {root + app, root, root + "user app off >old ~app:* +get +set", ""},
		"only the cluster":        {root + app, root + app, root + app + later, ""},
		"comment added":           {root + app, "# users\n" + root + app, root + app + later, ""},
		"setting removed":         {root + app, "", root + app, ""},
	} {
		t.Run(name, func(t *testing.T) {
			g, old := oldCluster(t)
			load := func(users string) *config.Config {
				args := []string{"--data-dir=" + old.DataDir, "--region=eu", "--regions=eu=127.0.0.1:7379"}
				if users != "" {
					file := filepath.Join(t.TempDir(), "users.acl")
					mustSucceed(t, os.WriteFile(file, []byte(users), 0o600))
					args = append(args, "--resp-users-file="+file)
				}
				conf, err := config.Load(args, nil)
				mustSucceed(t, err)
				return conf
			}
			start := func(conf *config.Config) error {
				dir, err := openDataDir(Config{Config: conf, Log: slog.New(slog.DiscardHandler)})
				if err != nil {
					return err
				}
				defer dir.lock.Close()
				return dir.identity.Save(conf.DataDir)
			}

			server, err := idleServer(old)
			mustSucceed(t, err)
			defer server.Close()
			g.State.Users, err = initialUsers(server, load(tt.cluster))
			mustSucceed(t, err)
			genesis, err := json.Marshal(g)
			mustSucceed(t, err)
			mustSucceed(t, os.WriteFile(filepath.Join(old.DataDir, "cluster.json"), genesis, 0o600))
			mustSucceed(t, start(load(tt.first)))

			conf := load(tt.then)
			_, checked := CheckData(conf)
			for _, err := range []error{checked, start(conf), start(conf)} {
				if (err != nil) != (tt.refused != "") || err != nil && !strings.Contains(err.Error(), ": "+tt.refused+". ") {
					t.Errorf("error = %v, want a refusal of the users [%s]", err, tt.refused)
				}
			}
		})
	}
}

func mustSucceed(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
