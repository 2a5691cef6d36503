//go:build unix

package examples

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"testing"

	"phonond/client"
)

// cutting opens connections that cut the parameter "abcd" on its way to the database.
type cutting struct{ d *database }

func (c cutting) Driver() driver.Driver { return c.d.Driver() }

func (c cutting) Connect(context.Context) (driver.Conn, error) {
	conn, err := c.Driver().Open(c.d.source)
	if err != nil {
		return nil, err
	}
	return cuttingConn{conn, conn.(driver.ConnBeginTx)}, nil
}

type cuttingConn struct {
	driver.Conn
	driver.ConnBeginTx
}

func (cuttingConn) CheckNamedValue(v *driver.NamedValue) error {
	if v.Value != "abcd" {
		return driver.ErrSkip
	}
	v.Value = "abc"
	return nil
}

func TestValueThatIsCutOnItsWayFailsTheWrite(t *testing.T) {
	type visit struct {
		N   int64  `aggregate:"n,sum"`
		Who string `aggregate:"who,last"`
	}
	for key, who := range map[string]string{"abcd": "x", "abc": "abcd", "new": "abcd"} {
		d := newSQLite(t)
		d.exec(t, "CREATE TABLE totals (k TEXT PRIMARY KEY, n BIGINT, who TEXT)",
			"INSERT INTO totals VALUES ('abc', 1, 'ann')")
		db := sql.OpenDB(cutting{d})
		defer db.Close()
		a := startTable(t, d, func(o *client.AggregatorOptions[string, visit]) { o.DB = db })
		wantError(t, a.add(key, visit{1, who}).Close(t.Context()), client.ErrPending, "does not keep what is written")
		check(t, equal(d.text(t, "SELECT group_concat(k || n || who) FROM totals"), "abc1ann"))
		d.wantWaiting(t, 1, 0)
	}
}
