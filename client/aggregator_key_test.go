package client_test

import (
	"cmp"
	"slices"
	"testing"

	"phonond/client"
)

// greatestKey compiles only if every [client.Key] is ordered, and is a key of rows.
func greatestKey[K client.Key, V any](rows []client.Row[K, V]) K {
	return slices.MaxFunc(rows, func(x, y client.Row[K, V]) int { return cmp.Compare(x.Key, y.Key) }).Key
}

func TestGenericCodeCanOrderKeys(t *testing.T) {
	if got := greatestKey([]client.Row[int, visit]{{Key: 9}, {Key: 10}, {Key: -1}}); got != 10 {
		t.Errorf("got %d", got)
	}
}
