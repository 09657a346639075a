package task

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/client/repair"
)

// To verify a source, the connector compares the rows of a table with the records in its topic. The two are not
// directly comparable, because a transform may have renamed a column and a converter may have changed its type. So each
// row goes through the running task's transforms and converters as if it were to be produced, and is then decoded in
// the same way as the topic's records.

// describeSource lets a verification read tables through the source's task.
func (v *verifier) describeSource(ctx context.Context, hooks *connect.Verification) error {
	v.pipeline.steps = nil // the task has already applied the transforms
	tables, absent, err := v.options.Capture.listTables(ctx)
	if err != nil {
		return err
	}
	v.absent = absent
	byName := map[string]repair.Table{}
	for _, table := range tables {
		hooks.Tables = append(hooks.Tables, table.String())
		byName[table.String()] = table
	}
	hooks.ReadTable = func(ctx context.Context, read connect.TableRead) error {
		return v.readTable(ctx, byName[read.Table], read)
	}
	// Queue all reads at once, because an idle source takes up to a second to notice each new read.
	hooks.ReadTables = func(ctx context.Context, reads []connect.TableRead) []error {
		errs := make([]error, len(reads))
		var waiting sync.WaitGroup
		for i, read := range reads {
			waiting.Go(func() { errs[i] = hooks.ReadTable(ctx, read) })
		}
		waiting.Wait()
		return errs
	}
	return nil
}

func (v *verifier) readTable(ctx context.Context, table repair.Table, read connect.TableRead) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	copiesInput := v.pipeline.copiesInput()
	return v.options.Capture.Read(ctx, ReadOptions{
		Table:      table,
		RemoveGone: read.RemoveGone,
		// Both callbacks run on the source's goroutine, so they recover from panics, which would fail the task.
		Start: func(topic string, rows int64) {
			if err := Protect(func() error { return read.Start(topic, rows) }); err != nil {
				cancel(err)
			}
		},
		Each: func(in *kgo.Record) (write bool, err error) {
			defer recoverTo(&err)
			if !copiesInput { // the task reuses the record, but read.Each may retain its values
				in = withOwnBytes(in)
			}
			out := &connect.SinkRecord{Origin: origin(in)}
			if _, failure := v.pipeline.decode(ctx, in, out); failure != nil {
				return false, fmt.Errorf("%s cannot read what it has written: %w", failure.Class, failure.Err)
			}
			return read.Each(out)
		},
	})
}

func withOwnBytes(in *kgo.Record) *kgo.Record {
	out := *in
	out.Key = slices.Clone(in.Key)
	out.Value = slices.Clone(in.Value)
	out.Headers = slices.Clone(in.Headers)
	for i, h := range in.Headers {
		out.Headers[i].Value = slices.Clone(h.Value)
	}
	return &out
}
