package admin_test

import (
	"fmt"
	"strings"
	"testing"

	"phonond/cluster/test/clustertest"
	"phonond/scripts/harness/virtualtime"
)

func TestImportRecordOmitsPasswordsInURLs(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		c := clustertest.New(t, clustertest.Region{Name: "us", Nodes: 1})
		defer c.Close()
		c.StartAll()
		root := c.Client("us-1")
		defer root.Close()
		const patterns = ` --match 'sip://a:*@b' --exclude 'it'\''s http://x?pass=*'` // these select keys, so they must not change
		root.Do("PHONON.IMPORT", "BEGIN", "redis://joe:hunter2@host", "--from redis://joe:hunter2@host"+patterns)
		status := fmt.Sprint(root.Do("PHONON.STATUS"))
		if !strings.Contains(status, "phononctl import --from redis://joe:@host"+patterns) {
			t.Errorf("status lacks the command that continues the import: %s", status)
		}
		for name, text := range map[string]string{"status": status, "the log": c.Logs(), "the history": fmt.Sprint(root.Do("PHONON.HISTORY"))} {
			if strings.Contains(text, "hunter2") || !strings.Contains(text, "redis://joe:@host") {
				t.Errorf("%s does not show the URL without its password", name)
			}
		}
	})
}
