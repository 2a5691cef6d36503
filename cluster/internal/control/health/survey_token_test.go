package health

import (
	"context"
	"errors"
	"testing"

	"phonond/cluster/internal/peer/rpc"
)

type noNodes struct{ rpc.Metadata }

func (noNodes) NodeIDs() []string { return nil }

func TestLastTokenFailsOnceTheNodeAwaitsNoAnswers(t *testing.T) {
	ctx, stop := context.WithCancel(t.Context())
	stop()
	s := Survey{Peers: rpc.New(rpc.Config{Ctx: ctx, Metadata: noNodes{}})}
	if token, err := s.LastToken(); !errors.Is(err, ErrStopping) {
		t.Errorf("LastToken = %d, %v; want ErrStopping", token, err)
	}
}
