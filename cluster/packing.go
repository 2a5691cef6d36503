package cluster

import (
	"context"
	"math"
	"strconv"
	"sync/atomic"

	"phonond/fsm"
	"phonond/redisproto"
)

// packing holds the sizes up to which Redis would store a value in its packed form. Only OBJECT
// ENCODING depends on them. The system group keeps them for all nodes.
type packing struct {
	hashEntries, hashValue, setEntries, zsetEntries, zsetValue atomic.Int64
	// These have no effect: Redis 7.0 has only one encoding for lists.
	listSize, listDepth atomic.Int64
}

// packingRow is one of these settings. Its Set changes only this node.
type packingRow struct {
	redisproto.Setting
	older string // the setting's name in Redis 6; "" if it has the same
	start int64  // the default
}

func (p *packing) rows() []packingRow {
	d := &fsm.DefaultPacking
	return []packingRow{
		{redisproto.Number("hash-max-listpack-entries", &p.hashEntries, 0, math.MaxInt64), "hash-max-ziplist-entries", d.HashEntries},
		{redisproto.Bytes("hash-max-listpack-value", &p.hashValue, 0, math.MaxInt64), "hash-max-ziplist-value", d.HashValue},
		{redisproto.Number("set-max-intset-entries", &p.setEntries, 0, math.MaxInt64), "", d.SetEntries},
		{redisproto.Number("zset-max-listpack-entries", &p.zsetEntries, 0, math.MaxInt64), "zset-max-ziplist-entries", d.ZSetEntries},
		{redisproto.Bytes("zset-max-listpack-value", &p.zsetValue, 0, math.MaxInt64), "zset-max-ziplist-value", d.ZSetValue},
		{redisproto.Number("list-max-listpack-size", &p.listSize, math.MinInt32, math.MaxInt32), "list-max-ziplist-size", -2},
		{redisproto.Number("list-compress-depth", &p.listDepth, 0, math.MaxInt32), "", 0},
	}
}

// sizes returns the sizes for the state machines of this node.
func (p *packing) sizes() *fsm.Packing {
	return &fsm.Packing{
		HashEntries: p.hashEntries.Load(), HashValue: p.hashValue.Load(), SetEntries: p.setEntries.Load(),
		ZSetEntries: p.zsetEntries.Load(), ZSetValue: p.zsetValue.Load(),
	}
}

// followPacking applies the sizes from the system group's state.
func (n *Node) followPacking(settings map[string]string) {
	for _, row := range n.packing.rows() {
		value, ok := settings[row.Name]
		if !ok {
			value = strconv.FormatInt(row.start, 10)
		}
		apply, err := row.Set(value)
		if err == nil {
			err = apply(n.ctx)
		}
		if err != nil {
			n.log.Error("this release does not know a value that the cluster has for a setting", "name", row.Name, "value", value, "error", err)
		}
	}
}

// packingRows returns the rows of CONFIG: for each setting one under its name, and one under its older
// name. Their Set changes all nodes.
func (n *Node) packingRows() (rows []redisproto.Setting) {
	for _, size := range fsm.FixedSizes {
		rows = append(rows, redisproto.Only(size.Name, strconv.Itoa(size.Value)))
	}
	for i, row := range n.packing.rows() {
		kept := row.Name
		shared := row.Setting
		shared.Set = func(value string) (func(context.Context) error, error) {
			// The cluster stores a plain number, because released nodes know fewer units.
			parsed := new(packing).rows()[i]
			parse, err := parsed.Set(value)
			if err != nil {
				return nil, err
			}
			return func(ctx context.Context) error {
				if err := parse(ctx); err != nil {
					return err
				}
				return n.changeSetting(ctx, kept, parsed.Get())
			}, nil
		}
		rows = append(rows, shared)
		if row.older != "" {
			shared.Name = row.older
			rows = append(rows, shared)
		}
	}
	return rows
}
