package client

import (
	"context"
	"errors"
	"fmt"
	"iter"

	"phonond/client/internal/logfile"
)

// LogLine is a line of a log. Pass its Source and its Position to [Aggregator.AddFrom].
type LogLine struct {
	// Text has no line ending and no byte order mark. Invalid UTF-8 is replaced.
	Text     string
	Source   string
	Position Position
}

// ReadLog yields the lines of a log that are not counted yet, up to its present end. Call it again for more.
//
//	for line, err := range views.ReadLog(ctx, "access.log") {
//		if err != nil {
//			return err
//		}
//		if err := views.AddFrom(ctx, line.Source, line.Position, line.Text, visits{N: 1}); err != nil {
//			return err
//		}
//	}
//
// The log includes its rotated files, such as access.log.1 and access.log-20270101.gz, oldest first. A file is known by
// its content. An unfinished last line waits.
//
// An error ends the sequence. It wraps [ErrConfig] for a rotated file that cannot be decompressed, for an unknown
// one with a name such as access.1.log, and if a program has counted the log under its own source names. It wraps
// [ErrRecord] for a line of more than 16 MiB, and [io/fs.ErrNotExist] if the log has no file.
func (a *Aggregator[K, V]) ReadLog(ctx context.Context, path string) iter.Seq2[LogLine, error] {
	return func(yield func(LogLine, error) bool) {
		err := logfile.Read(ctx, logLedger[K, V]{a}, path, func(line logfile.Line) bool {
			return yield(LogLine{Text: line.Text, Source: line.Source, Position: Offset(line.Position)}, nil)
		})
		switch {
		case errors.Is(err, logfile.ErrUnreadable), errors.Is(err, logfile.ErrOtherReader),
			errors.Is(err, logfile.ErrUnknownFile):
			err = fmt.Errorf("%w: %w", ErrConfig, err)
		case errors.Is(err, logfile.ErrLongLine):
			err = fmt.Errorf("%w: %w", ErrRecord, err)
		}
		if err != nil {
			yield(LogLine{}, err)
		}
	}
}

// logLedger is an aggregator as a [logfile.Ledger].
type logLedger[K comparable, V any] struct{ a *Aggregator[K, V] }

func (l logLedger[K, V]) Sources(ctx context.Context) ([]logfile.Listed, error) {
	if err := l.a.sender.flush(ctx); err != nil {
		return nil, err
	}
	states, err := l.a.listSources(ctx)
	listed := make([]logfile.Listed, len(states))
	for i, state := range states {
		listed[i] = logfile.Listed{Name: state.name, Position: state.position.Offset()}
		for _, sample := range state.head {
			listed[i].Head = append(listed[i].Head, sample.position.Offset())
		}
	}
	return listed, err
}

func (l logLedger[K, V]) Resume(ctx context.Context, source string) (position int64, counted bool, err error) {
	at, err := l.a.Position(ctx, source)
	if errors.Is(err, ErrSourceLost) {
		err = logfile.ErrChanged
	}
	if err == nil { // the log reader does resume there, and the lost lines may have been those of another file
		s := l.a.sender
		s.mu.Lock()
		defer s.mu.Unlock()
		s.sources[source].loss = loss[K]{}
	}
	return at.Offset(), !at.IsZero(), err
}

func (l logLedger[K, V]) Added(source string) int64 {
	s := l.a.sender
	s.mu.Lock()
	defer s.mu.Unlock()
	if src := s.sources[source]; src != nil {
		return src.counted.Offset()
	}
	return 0
}

func (l logLedger[K, V]) Reservations() *logfile.Reservations { return &l.a.reservations }

func (l logLedger[K, V]) Mark(ctx context.Context, source string, position int64) error {
	return l.a.AddManyFrom(ctx, source, Offset(position))
}
