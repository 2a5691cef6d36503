package transfer

import (
	"context"
	"slices"

	"phonond/cluster/shared/bulk"
)

// The work that a node has with any key, and with any pair of elements, expressed in bytes: see [bulk.Split].
const (
	keyCost  = 768
	pairCost = 256
)

// eachBatch passes the items of a page to visit in batches, which are small if the target has active clients.
func (c *Copier) eachBatch(ctx context.Context, p page, items []item, visit func([]item) error) error {
	cost := func(it item) int { return keyCost + int(it.size) }
	step := func(batch []item) error {
		err := visit(batch)
		if err == nil {
			p.part.Add(int64(len(batch)))
		}
		return err
	}
	for _, batch := range batches(items) {
		pacer := c.o.Pacer
		if batch[0].large {
			pacer = nil // its chunks are paced instead
		}
		if err := bulk.Split(ctx, pacer, batch, cost, step); err != nil {
			return err
		}
	}
	return nil
}

// chunkFunc receives the chunks of a large value: see [source].
type chunkFunc = func(at int64, elems []string) error

// readPacedChunks is like the source's readChunks, but splits the chunks further if the target has active clients.
func (c *Copier) readPacedChunks(ctx context.Context, db int, it item, most int64, take chunkFunc) error {
	return c.from.readChunks(ctx, db, it, most, func(at int64, elems []string) error {
		if it.kind == "string" {
			return bulk.Split(ctx, c.o.Pacer, []byte(elems[0]), func(byte) int { return 1 }, func(part []byte) error {
				offset := at
				at += int64(len(part))
				return take(offset, []string{string(part)})
			})
		}
		pairs := slices.Collect(slices.Chunk(elems, 2)) // a field must stay with its value, and a member with its score
		return bulk.Split(ctx, c.o.Pacer, pairs, costOfPair, func(pairs [][]string) error {
			part := slices.Concat(pairs...)
			offset := at
			at += int64(len(part))
			return take(offset, part)
		})
	})
}

func costOfPair(pair []string) int {
	cost := pairCost
	for _, e := range pair {
		cost += len(e)
	}
	return cost
}
